"""The document of `upgrade plan`."""

from __future__ import annotations

import msgspec

from orchestrator.output.schema import Document, Shape
from orchestrator.system.schema import HostUpdatesShape
from orchestrator.upgrade.trial.schema import TrialShape
from orchestrator.upgrade.try_data.schema import TriedData


class HopShape(Shape):
    """One of the versions of an upgrade."""

    to: str  # The version.
    workers: bool  # Whether workers get this version, too.


class UpgradeFinding(Shape):
    """The result of a preflight check."""

    check: str  # The name, which `--accept` takes.
    severity: str  # `forbidden`: cannot be accepted; `error`: has to be solved or accepted; `warning`; `note`.
    where: str  # A node, or `cluster`.
    text: str  # What was seen.
    remedy: str  # What to do.
    detail: str  # More about it, such as a diff. Often empty.
    accepted: bool  # Whether `--accept` named it.


class PlannedStep(Shape):
    """A step of a plan."""

    wave: int  # From 1. The steps of a wave run on several nodes at the same time.
    node: str  # The node.
    action: str  # As in [Step](#step).
    id: str  # As in [Step](#step).
    #: Seconds that the step last took on this node, or on another one of its kind. Null if this machine does not know.
    last_took_s: float | None = msgspec.field(name="lastTookS")


class RecognisedService(Shape):
    """A component that runs as a service of systemd."""

    host: str  # A node, or the name of another host.
    component: str  # `etcd`, `kube-apiserver`, `kube-controller-manager`, `kube-scheduler`, `kubelet` or `kube-proxy`.
    unit: str  # The unit of systemd.
    state: str  # As systemd says it, such as `active (running)`.
    version: str  # Of the process, or else of the program. Empty if it is not known.
    program: str  # The path of the program.
    user: str  # The user of the process.
    files: list[str]  # The unit's files, and the component's configuration file.
    flags: dict[str, str]  # The flags without dashes; of etcd also its variables or its file. Secrets are `***`.


class UpgradePlan(Document):
    """The result of `upgrade plan`."""

    current: str  # The version of the oldest API server.
    hops: list[HopShape]  # The versions in their order. Empty if there is nothing to do.
    strategy: str  # `rolling`, `all-at-once` or `replace`.
    strategy_why: str  # Why `--strategy auto` chose this strategy, else empty.
    behind: list[str]  # If there is nothing to do: older nodes that are not in the arguments, with their versions.
    findings: list[UpgradeFinding]  # The findings of the preflight checks, the worst first.
    steps: list[PlannedStep]  # The steps in the order in which they may start.
    #: What runs as a service, if etcd or the API servers do. Else empty.
    services: list[RecognisedService] = msgspec.field(default_factory=list)
    #: The versions that an etcd that is a service goes through, before Kubernetes.
    etcd_hops: list[str] = msgspec.field(default_factory=list)
    #: With `--try-data`: an entry for each new version. Else empty.
    tried_data: list[TriedData] = msgspec.field(default_factory=list)
    #: With `--os-packages` or `--reboot`: what else is done to the hosts. Else null.
    hosts: list[HostUpdatesShape] | None = None
    trial: TrialShape | None = None  # The trial that is on. Null without one.
