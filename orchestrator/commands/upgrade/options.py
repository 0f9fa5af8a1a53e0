"""The options of an upgrade.

In a trial, the control plane runs the new version but emulates the old one, so that a rollback loses no data.
"""

from __future__ import annotations

import re
from dataclasses import dataclass, field
from enum import StrEnum

from orchestrator.commands.upgrade.timeouts import KUBEADM_S
from orchestrator.errors import BadUsage
from orchestrator.kube.versions import Version, WorkerOrder, is_version, parse
from orchestrator.maintenance.drain.rules.params import DrainParams
from orchestrator.maintenance.health.custom.settings import RollSettings
from orchestrator.maintenance.hook_steps import NO_HOOKS, NodeHooks
from orchestrator.maintenance.kubeadm.edits.patches import SAVED_PATCH_DIR
from orchestrator.maintenance.nodes.updates.options import HostOptions
from orchestrator.maintenance.rolling.plan import GATE_S
from orchestrator.maintenance.rolling.provisioning import NO_MACHINES, Machines
from orchestrator.maintenance.rolling.strategy import check_strategy

PAUSES = ("first-control-plane", "control-planes", "first-worker")
#: The repositories of the minor versions are below this URL, as `v1.36`.
DEFAULT_REPOSITORY = "https://pkgs.k8s.io/core:/stable:"


class TrialPhase(StrEnum):
    """What a command does with a trial."""

    NONE = ""
    BEGIN = "begin"
    FINISH = "finish"


@dataclass(frozen=True, slots=True)
class UpgradeOptions:
    """What the user asked of `upgrade plan`, `apply` or `finish`. What follows for a cluster is in `UpgradeFacts`."""

    name: str  # the name of the plan, also in files on hosts
    owner: str  # the owner of the cordons
    drain_params: DrainParams
    drain_timeout_s: float | None
    nodes: tuple[str, ...] = ()  # nodes and other hosts to upgrade; () means all
    to: str = ""  # a minor or a patch version; "" for the newest patch of the next minor version
    skipped: tuple[str, ...] = ()  # nodes and other hosts to leave out
    files: tuple[str, ...] = ()  # where to find the binaries for hosts without packages
    accept: tuple[str, ...] = ()  # names of checks that may fail, including kubeadm's
    strategy: str = "rolling"  # for workers; one of `STRATEGIES`, which include `auto`
    machines: Machines = NO_MACHINES  # for the strategy `replace`
    max_unavailable: int = 1  # workers out of service at once
    canary: int = 0  # how many workers go first; the rest follow once the cluster has been healthy for `soak_s`
    soak_s: float = 0.0
    gate_s: float | None = GATE_S  # how long the cluster may take to recover; None for no limit
    hooks: NodeHooks = NO_HOOKS
    settings: RollSettings = field(default_factory=RollSettings)  # what the user has configured
    workers: WorkerOrder = WorkerOrder.EACH_HOP
    pause_after: str = ""  # one of `PAUSES`, or ""
    host_updates: HostOptions | None = None  # OS updates and reboots; None for neither
    patches: str = ""  # a directory on the nodes with the user's kubeadm patches
    keep_edits_requested: bool = False  # carry manual edits over with patches
    renews_certificates: bool = True  # kubeadm renews certificates
    close_connections: bool = True  # close connections to an API server or etcd that is shutting down
    kubeadm_timeout_s: float = KUBEADM_S  # kubeadm is killed after this time
    trial_phase: TrialPhase = TrialPhase.NONE
    trusted_keys: tuple[str, ...] = ()  # fingerprints of new signing keys of the package repository
    repository: str = DEFAULT_REPOSITORY  # where hosts with the legacy package repository are moved to
    redirect_api_clients: bool = True  # in a trial, redirect new connections while an API server restarts
    #: The flags that the user typed. The options that a trial has saved do not override them.
    explicit_flags: frozenset[str] = frozenset()

    @property
    def keeps_edits(self) -> bool:
        """Whether `--keep-edits` was given, or `--patches` is where an earlier upgrade saved the edits."""
        return self.keep_edits_requested or self.patches == SAVED_PATCH_DIR


def check_strategy_and_pause(strategy: str, pause_after: str) -> None:
    """Validate two options before the cluster is read."""
    check_strategy(strategy)
    if pause_after not in ("", *PAUSES):
        raise BadUsage(f'invalid --pause-after "{pause_after}"', remedy=f"use one of {', '.join(PAUSES)}")


def workers_mode(text: str) -> WorkerOrder:
    """Parse `--workers`."""
    try:
        return WorkerOrder(text)
    except ValueError as err:
        raise BadUsage(f'invalid --workers "{text}"', remedy="use each-hop or last") from err


def parse_repository(text: str) -> str:
    """Parse `--repository` into the form of `DEFAULT_REPOSITORY`. The path of pkgs.k8s.io is optional."""
    if "@" in text:  # the URL would show in process lists and in the journal
        raise BadUsage(
            "--repository must not contain a user name or password",
            remedy="put them into /etc/apt/auth.conf.d on the nodes, or configure the mirror there manually",
        )
    if not re.fullmatch(r"(https?://[\w\[]|file:/)[\w.:/%~+\[\]-]*", text, re.ASCII):
        raise BadUsage(f'invalid --repository "{text}"', remedy="use a URL such as https://mirror.example/kubernetes")
    # Some mirrors leave out the colons.
    with_path = re.match(r".*/core:?/stable:?(?=/|$)", text)
    return with_path[0] if with_path else f"{text.rstrip('/')}/core:/stable:"


def parse_target(to: str, current: Version) -> Version:
    """Parse `--to`. Without one, the target is the next minor version."""
    if not to:
        return Version(current.major, current.minor + 1, 0)
    wanted = parse(to)
    if wanted is None or not is_version(to):
        raise BadUsage(f'invalid --to "{to}"', remedy="use a minor or patch version, such as 1.37 or 1.37.2")
    return wanted
