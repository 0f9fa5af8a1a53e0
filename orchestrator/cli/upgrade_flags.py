"""The flags that the `upgrade` commands share."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Annotated

import typer

from orchestrator.cli.completion import one_of
from orchestrator.cli.hook_flags import HookFlags
from orchestrator.cli.machine_flags import Files, Strategy
from orchestrator.cli.options import NODES, Accept
from orchestrator.maintenance.nodes.updates.options import RebootPolicy

VERSION = "Version"
STRATEGY = "Strategy"
OS = "Operating system"
ADVANCED = "Advanced"

To = Annotated[
    str,
    typer.Option(
        "--to", metavar="VERSION", rich_help_panel=VERSION, show_default="the next minor version",
        help="The target version: 1.37 for its latest patch, or an exact one such as 1.37.2.",
    ),
]  # fmt: skip
OnTrial = Annotated[
    bool,
    typer.Option(
        "--trial", rich_help_panel=VERSION,
        help="Upgrade only the control plane, and have it emulate the old version, so that you can roll back without "
        "losing data.",
    ),
]  # fmt: skip
TryData = Annotated[
    bool,
    typer.Option(
        "--try-data/--no-try-data", rich_help_panel=VERSION,
        help="Check that the new API server can read a copy of the cluster's data.",
    ),
]  # fmt: skip
NodeList = Annotated[
    str,
    typer.Option("--nodes", metavar="NODE,…", hidden=True, rich_help_panel=NODES, help="The old way to name nodes."),
]
WorkersWhen = Annotated[
    str,
    typer.Option(
        "--workers", metavar="WHEN", rich_help_panel=STRATEGY,
        autocompletion=one_of("each-hop", "last"),
        help="each-hop: upgrade workers at every minor version. last: only when the version skew policy requires it; "
        "this is the default for clusters older than 1.31.",
    ),
]  # fmt: skip
MaxUnavailable = Annotated[
    int,
    typer.Option(
        "--max-unavailable", metavar="N", min=1, rich_help_panel=STRATEGY,
        help="How many workers to upgrade at the same time.",
    ),
]  # fmt: skip
Canary = Annotated[
    int | None,
    typer.Option(
        "--canary", metavar="N", min=0, show_default="none", rich_help_panel=STRATEGY,
        help="Finish this many workers before starting on the rest.",
    ),
]  # fmt: skip
SoakTime = Annotated[
    str | None,
    typer.Option(
        "--soak", metavar="DURATION", show_default="none", rich_help_panel=STRATEGY,
        help="How long the cluster must stay healthy before the first worker, and again after the --canary workers.",
    ),
]  # fmt: skip
PauseAfter = Annotated[
    str,
    typer.Option(
        "--pause-after", metavar="STAGE", rich_help_panel=STRATEGY,
        autocompletion=one_of("first-control-plane", "control-planes", "first-worker"),
        help="Pause after first-control-plane, control-planes or first-worker. Continue with `resume`.",
    ),
]  # fmt: skip
OsPackages = Annotated[
    str,
    typer.Option(
        "--os-packages", metavar="PACKAGES", rich_help_panel=OS,
        autocompletion=one_of("all", "security"),
        help="Also update OS packages while each node is drained: all, security, or a comma-separated list.",
    ),
]  # fmt: skip
Reboot = Annotated[
    RebootPolicy | None,
    typer.Option(
        "--reboot", metavar="WHEN", rich_help_panel=OS, show_default="if-required with --os-packages, otherwise never",
        help="Reboot each node while it is drained: always, if-required or never.",
    ),
]  # fmt: skip
TrustKey = Annotated[
    list[str] | None,
    typer.Option(
        "--trust-key", metavar="FINGERPRINT", rich_help_panel=ADVANCED,
        help="Trust this new signing key of the package repository.",
    ),
]  # fmt: skip
Repository = Annotated[
    str,
    typer.Option(
        "--repository", metavar="URL", rich_help_panel=ADVANCED,
        help="Move nodes that still use the legacy package repository to this one, such as a mirror.",
    ),
]  # fmt: skip
Renewal = Annotated[
    bool,
    typer.Option(
        "--certificate-renewal/--no-certificate-renewal", rich_help_panel=ADVANCED,
        help="Let kubeadm renew the control plane's certificates.",
    ),
]  # fmt: skip
CloseConnections = Annotated[
    bool,
    typer.Option(
        "--close-connections/--no-close-connections", rich_help_panel=ADVANCED,
        help="Shorten API downtime: close connections to a stopping API server or etcd, and clear a kubelet's backoff.",
    ),
]  # fmt: skip
KubeadmTimeout = Annotated[
    str,
    typer.Option(
        "--kubeadm-timeout", metavar="DURATION", rich_help_panel=ADVANCED, help="Time limit for kubeadm on each node."
    ),
]  # fmt: skip
Patches = Annotated[
    str,
    typer.Option(
        "--patches", metavar="DIR", rich_help_panel=ADVANCED, help="A directory on the nodes with kubeadm patches."
    ),
]  # fmt: skip
KeepEdits = Annotated[
    bool,
    typer.Option(
        "--keep-edits", rich_help_panel=VERSION,
        help="Keep manual edits of static pods, kubelet configurations and CoreDNS, which kubeadm would overwrite.",
    ),
]  # fmt: skip
Detour = Annotated[
    bool,
    typer.Option(
        "--detour/--no-detour", rich_help_panel=ADVANCED,
        help="In a trial, redirect the clients of a restarting API server to another one.",
    ),
]  # fmt: skip


@dataclass(frozen=True, slots=True, kw_only=True)
class UpgradeFlags(HookFlags):
    """The options that `upgrade plan` and `upgrade apply` share."""

    accept: Accept = None
    to: To = ""
    keep_edits: KeepEdits = False
    node_list: NodeList = ""
    strategy: Strategy = "rolling"
    workers: WorkersWhen = "each-hop"
    max_unavailable: MaxUnavailable = 1
    canary: Canary = None
    soak: SoakTime = None
    pause_after: PauseAfter = ""
    os_packages: OsPackages = ""
    reboot: Reboot = None
    files: Files = None
    trust_key: TrustKey = None
    repository: Repository = "https://pkgs.k8s.io"
    certificate_renewal: Renewal = True
    close_connections: CloseConnections = True
    patches: Patches = ""
    kubeadm_timeout: KubeadmTimeout = "30m"


@dataclass(frozen=True, slots=True, kw_only=True)
class FinishFlags(UpgradeFlags):
    """The options of `upgrade finish`."""

    to: Annotated[
        str,
        typer.Option(
            "--to", metavar="VERSION", rich_help_panel=VERSION, show_default="the trial's version",
            help="A later patch of the trial's minor version.",
        ),
    ] = ""  # fmt: skip
