"""The document of `upgrade plan`."""

from __future__ import annotations

import msgspec

from orchestrator.cluster.unfinished.schema import TrialShape
from orchestrator.output.run_result import HostUpdatesShape, UpgradeFinding
from orchestrator.output.schema import Document, FleetRow, Shape


class HopShape(Shape):
    """One version on the upgrade path."""

    to: str  # The version.
    workers: bool  # Whether workers get this version, too.
    chores: list[str] = msgspec.field(default_factory=list)  # What else the upgrade does for it, in words.
    blocked_by: list[str] = msgspec.field(default_factory=list)  # The checks whose findings begin to block here.


class PlannedStep(Shape):
    """A step of a plan."""

    wave: int  # Starts at 1. The steps of a wave run on several nodes at the same time.
    node: str  # The node.
    action: str  # As in [Step](#step).
    id: str  # As in [Step](#step).
    #: Seconds that the step last took on this node, or on another with the same role. Null if there is no earlier run.
    last_took_s: float | None = msgspec.field(name="lastTookS")


class RecognisedService(Shape):
    """A component that runs as a systemd service."""

    host: str  # A node, or the name of another host.
    component: str  # `etcd`, `kube-apiserver`, `kube-controller-manager`, `kube-scheduler`, `kubelet` or `kube-proxy`.
    unit: str  # The systemd unit.
    state: str  # As systemd reports it, such as `active (running)`.
    version: str  # The version of the process, or else of the binary. Empty if unknown.
    program: str  # The path of the binary.
    user: str  # The user that the process runs as.
    files: list[str]  # The unit's files, and the component's configuration file.
    flags: dict[str, str]  # Flags without dashes; for etcd, also its environment or config file. Secrets are `***`.


class UpgradePlan(Document):
    """The result of `upgrade plan`."""

    current: str  # The version of the oldest API server.
    hops: list[HopShape]  # The upgrade path, in order. Empty if there is nothing to do.
    strategy: str  # `rolling`, `all-at-once` or `replace`.
    strategy_why: str  # Why `--strategy auto` chose this strategy. Otherwise empty.
    behind: list[str]  # If there is nothing to do: older nodes that were not selected, with their versions.
    findings: list[UpgradeFinding]  # The findings of the preflight checks, most severe first.
    steps: list[PlannedStep]  # The steps in the order in which they may start.
    #: The systemd services, if etcd or the API servers run as such. Otherwise empty.
    services: list[RecognisedService] = msgspec.field(default_factory=list)
    #: The upgrade path of etcd, if it runs as a service. It is upgraded before Kubernetes.
    etcd_hops: list[str] = msgspec.field(default_factory=list)
    #: With `--try-data`: an entry for each new version. Otherwise empty.
    tried_data: list[TriedData] = msgspec.field(default_factory=list)
    #: With `--os-packages` or `--reboot`: the OS updates and reboots. Otherwise null.
    hosts: list[HostUpdatesShape] | None = None
    trial: TrialShape | None = None  # The trial in progress. Null if there is none.
    #: The provider or distribution, if the cluster has to be upgraded with another tool. There are no steps then.
    managed_by: str = ""
    unchecked: list[str] = msgspec.field(default_factory=list)  # With `managedBy`: what could not be checked.
    diff: str = ""  # What `--diff` prints: the changes to kubeadm's files and objects, without secrets.


class FleetUpgradeRow(FleetRow):
    """The upgrade plan of one cluster of a fleet."""

    current: str = ""  # The version of the API server.
    target: str = ""  # The version after the upgrade. Empty if there is nothing to do.
    managed_by: str = ""  # As in `UpgradePlan`.
    blocking: list[str] = msgspec.field(default_factory=list)  # The names of the checks that block the upgrade.
    warnings: list[str] = msgspec.field(default_factory=list)  # The names of the checks that warn.


class FleetUpgradePlan(Document):
    """The result of `upgrade plan --fleet` and `upgrade plan --contexts`."""

    clusters: list[FleetUpgradeRow]  # In the order in which they were given.


class ObjectProblem(Shape):
    """A problem that an API server reports for a stored object."""

    check: str  # The finding that it belongs to, such as `DataUnreadable`.
    kind: str  # Such as `Secret`, or `widgets.example.com` for a custom resource.
    namespace: str  # Empty for a cluster-scoped object.
    name: str  # The object's name.
    key: str  # The object's key in etcd.
    field: str  # Such as `spec.replicas`. Empty if the server reports no field.
    message: str  # The server's message. For a Secret, quoted values are removed.


class TriedData(Shape):
    """The result of the data check for one version."""

    version: str  # The version of the API server.
    node: str  # The control plane node that ran the check.
    objects: int  # The number of objects in the copy. 0 if the check could not run.
    failure: str  # Why the check could not run. Empty if it ran.
    problems: list[ObjectProblem]  # Excludes problems already reported for an earlier version of the upgrade.
