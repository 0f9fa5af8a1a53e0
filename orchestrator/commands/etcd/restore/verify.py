"""Inspect a cluster after a restore: which objects changed, and which problems remain."""

from __future__ import annotations

from collections.abc import Callable, Iterable

from orchestrator.cluster.connection import Connection
from orchestrator.cluster.protocols import ClusterReader
from orchestrator.commands.etcd.restore.checks import RestoredCluster, findings, renewed_leases
from orchestrator.commands.etcd.restore.kubeadm_version_steps import KeepKubeadmVersion
from orchestrator.commands.etcd.restore.output import KEY_FILE, report
from orchestrator.commands.etcd.restore.steps import (
    CompareStates,
    DeleteOldData,
    StageData,
    comparison_path,
)
from orchestrator.engine.parallel import run_all
from orchestrator.engine.plan import Plan
from orchestrator.errors import ApiError, HostError
from orchestrator.kube.model import LeaseRenewal
from orchestrator.kube.permissions import LEADERS
from orchestrator.kube.versions import parse
from orchestrator.local.paths import is_file
from orchestrator.maintenance.backups.format import diff
from orchestrator.maintenance.backups.snapshot_steps import encrypted_snapshot
from orchestrator.maintenance.kubeadm.components.addons import outdated_addons
from orchestrator.maintenance.preflight import CLUSTER, Finding, Severity
from orchestrator.messages import suggest
from orchestrator.output.run_result import OldDataShape, RestoreReportShape

#: How long to wait for temporary problems. Seen: leaders after 20 s, kubelets within 10 s, pods within 30 s.
SETTLE_S = 90.0
#: The cluster must be healthy for this long, because for a few seconds the API returns the snapshot's state.
STABLE_S = 5.0
#: Until then, even a healthy cluster may not have renewed a Lease. Source: a kubelet renews its Lease every 10 s.
FIRST_HEARTBEAT_S = 15.0
PAUSE_S = 1.0


def inspect_cluster(app: Connection, run: str, plan: Plan, say: Callable[[str], None]) -> RestoreReportShape:
    """Report the state after a completed restore. First wait for temporary problems to resolve themselves."""
    changes = diff.RestoreDiff(unknown="there is no comparison, or `etcd cleanup` has deleted it")
    snapshot = ""
    diff_command = ""
    skipped_nodes: tuple[str, ...] = ()
    if step := next(plan.steps_of(CompareStates.Params), None):
        path = comparison_path(app.read_client, step.params.plan)
        if is_file(path):
            changes = diff.decode(path.read_bytes(), str(path))
        snapshot = step.params.snapshot_name
        diff_command = _diff_command(app.read_client, step.params, backup_name=changes.before)
        skipped_nodes = step.params.skipped_nodes
    problems = _findings_after_settling(app, run, changes, skipped_nodes, say)
    problems += _outdated_addons(app.read_client, plan)
    return report(run, snapshot, changes, diff_command, problems, _old_data(app, plan))


def _diff_command(reader: ClusterReader, comparison: CompareStates.Params, backup_name: str) -> str:
    """Return the command that compares the pre-restore backup with the restored snapshot; "" if one is unknown."""
    snapshot_args = comparison.diff_args
    if not snapshot_args or not backup_name:
        return ""
    needs_key = "-i" not in snapshot_args and encrypted_snapshot(reader, comparison.backup_file)
    key_args = ("-i", KEY_FILE) if needs_key else ()
    return str(suggest.orchestrator("etcd diff", backup_name, *snapshot_args, *key_args))


def delete_comparison(app: Connection, plan: Plan) -> None:
    """Delete the comparison of the restore whose old data this plan deletes."""
    for name in {s.params.plan for s in plan.steps_of(DeleteOldData.Params)}:
        comparison_path(app.read_client, name).unlink(missing_ok=True)


def _outdated_addons(reader: ClusterReader, plan: Plan) -> tuple[Finding, ...]:
    """Report the add-ons that came back with an older version's snapshot."""
    step = next(plan.steps_of(KeepKubeadmVersion.Params), None)
    if step is None:
        return ()
    if step.params.emulated:  # a trial upgrade emulates the previous minor version, and keeps its add-ons on purpose
        return ()
    version = parse(step.params.version)
    if version is None:
        return ()
    try:
        outdated = outdated_addons(reader, version)
    except ApiError:  # already reported as ApiUnread
        return ()
    if not outdated:
        return ()
    return (Finding("OutdatedAddons", Severity.WARNING, CLUSTER, str(outdated), outdated.remedy),)


def _findings_after_settling(
    app: Connection, run: str, changes: diff.RestoreDiff, skipped_nodes: tuple[str, ...], say: Callable[[str], None]
) -> tuple[Finding, ...]:
    """Return the problems that remain after `SETTLE_S`, or earlier if none of them is temporary."""
    probe = _ClusterProbe(app.read_client, changes, skipped_nodes)
    clock = app.clock
    deadline = clock.now() + SETTLE_S
    reports_from = clock.now() + FIRST_HEARTBEAT_S
    stable_since = clock.now()
    last_reported = ""
    say("Checking the restored cluster")
    while True:
        try:
            current = findings(probe.read())
        except ApiError as err:
            remedy = f"to print this report again: {suggest.orchestrator('resume', run)}"
            text = f"the cluster could not be read: {err}"
            current = (Finding("ApiUnread", Severity.WARNING, CLUSTER, text, remedy, temporary=err.retryable),)
        temporary = [finding.text for finding in current if finding.temporary]
        if temporary:
            stable_since = clock.now()
            if temporary[0] != last_reported and clock.now() >= reports_from:
                last_reported = temporary[0]
                say(f"Waiting for the cluster to recover: {last_reported}")
        wait_until = deadline if temporary else stable_since + STABLE_S
        if clock.now() >= wait_until:
            return current
        clock.sleep(PAUSE_S)


class _LeaseRenewals:
    """Tracks which Leases have been renewed since they were first read. Those are not read again.

    The snapshot contains Leases too, so only a renewal proves that a holder is running.
    """

    def __init__(self, read: Callable[[str], LeaseRenewal | None]) -> None:
        self._read = read
        self.renewed: frozenset[str] = frozenset()
        self.initial_renew_times: dict[str, float | None] = {}  # by Lease; None if it did not exist

    def poll(self, names: Iterable[str]) -> None:
        leases = {name: self._read(name) for name in names if name not in self.renewed}
        times = {name: lease.at if lease else None for name, lease in leases.items()}
        for name, renewed_at in times.items():
            self.initial_renew_times.setdefault(name, renewed_at)
        self.renewed |= renewed_leases(self.initial_renew_times, times)


class _ClusterProbe:
    """Reads the cluster repeatedly."""

    def __init__(self, reader: ClusterReader, changes: diff.RestoreDiff, skipped_nodes: tuple[str, ...]) -> None:
        self._reader = reader
        self._changes = changes
        self._skipped_nodes = skipped_nodes
        self._kubelets = _LeaseRenewals(reader.kubelet_lease)
        self._leaders = _LeaseRenewals(reader.leader_lease)

    def read(self) -> RestoredCluster:
        reader = self._reader
        node_changes = self._changes.nodes
        volume_changes = self._changes.volumes
        nodes = reader.nodes()
        kubelets = [node.name for node in nodes if node.name not in self._skipped_nodes]
        self._kubelets.poll(kubelets)
        self._leaders.poll(LEADERS)
        unresponsive = [name for name in kubelets if name not in self._kubelets.renewed]
        # A component that runs without leader election has no Lease.
        with_lease = [name for name in LEADERS if self._leaders.initial_renew_times[name] is not None]
        leaderless = [name for name in with_lease if name not in self._leaders.renewed]
        return RestoredCluster(
            nodes=nodes,
            pods=reader.pods(),
            workloads=reader.workloads(),
            unresponsive=frozenset(unresponsive),
            leaderless=tuple(leaderless),
            skipped_nodes=self._skipped_nodes,
            nodes_removed=node_changes.get(diff.LOST, ()),
            nodes_recreated=node_changes.get(diff.BACK, ()),
            volumes_removed=volume_changes.get(diff.LOST, ()),
            volumes_recreated=volume_changes.get(diff.BACK, ()),
        )


def _old_data(app: Connection, plan: Plan) -> Iterable[OldDataShape]:
    """Ask each etcd host where it keeps the data from before the restore, and how large that is."""
    steps = {s.node: s for s in plan.steps_of(StageData.Params)}

    def read(node: str) -> OldDataShape:
        try:
            facts = StageData().probe(app.read_client, steps[node])
        except HostError as err:
            return OldDataShape(node, path=None, size_bytes=None, why=str(err))
        if not facts.old_data_path:
            return OldDataShape(node, path=None, size_bytes=None, why="")
        return OldDataShape(node, path=facts.old_data_path, size_bytes=facts.old_data_bytes, why="")

    return run_all(list(steps), read).values()
