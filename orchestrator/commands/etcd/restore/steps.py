"""Steps that restore a snapshot on every control plane node, undo the restore, and delete the old data."""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path
from typing import Any

from orchestrator import suggest
from orchestrator.cluster.facts import kubeadm, pod_logs
from orchestrator.cluster.facts.sections import sections
from orchestrator.cluster.protocols import ClusterReader, ClusterWriter
from orchestrator.commands.etcd.restore.kubeadm_config import read_configuration, require_configuration
from orchestrator.commands.etcd.steps import FULL
from orchestrator.engine.host import STATE, check_result
from orchestrator.engine.plan import Blocked, Decision, Done, Facts, Needed, Params, Previous, Step
from orchestrator.engine.runner import StepContext
from orchestrator.errors import BackupError, FactUnreadable, HostError
from orchestrator.maintenance.backups.take_snapshot import read_record
from orchestrator.maintenance.components.kubeadm_config import write_cluster_configuration
from orchestrator.maintenance.components.static_pod_steps import HostParams, HostStep, needed_unless_running
from orchestrator.maintenance.etcd.hosts import parse_hash
from orchestrator.maintenance.etcd.member_changes import ETCDCTL
from orchestrator.maintenance.etcd.members import NOSPACE, find_problems, keys_differ, serves
from orchestrator.maintenance.etcd.queries import ETCD_HASH
from orchestrator.maintenance.etcd.quorum import read_members
from orchestrator.maintenance.snapshots import diff
from orchestrator.maintenance.snapshots.diff import RestoreDiff
from orchestrator.shell import script
from orchestrator.text import size

SEND_S = 1800.0


class CollectManifestsParams(HostParams, frozen=True):
    ACTION = "restore.collect"

    manifests: tuple[tuple[str, str, str], ...]  # component, SHA-256 and path of each


class CollectManifests(HostStep):
    """Take over manifests that were moved away by hand, so that the run can start their components again."""

    params = CollectManifestsParams
    shell = script(__file__, "collect_manifests.sh")

    def decide(self, facts: Facts, step: Step[CollectManifestsParams], previous: Previous) -> Decision:
        known = (*facts["manifests"], *facts["aside"])
        paths = [path for component, _, path in step.params.manifests if component not in known]
        return Needed(f"move {', '.join(paths)} back") if paths else Done("no manifest is missing")

    def words(self, step: Step[CollectManifestsParams], facts: Facts) -> Sequence[str]:
        return [word for manifest in step.params.manifests for word in manifest]


class RestoredMemberParams(HostParams, frozen=True, kw_only=True):
    """How a snapshot becomes the data of a member."""

    cluster: str  # all members, as for `etcdutl --initial-cluster`
    token: str  # the new etcd cluster's token
    bump: int  # what is added to the snapshot's revision
    trailer: bool  # the snapshot ends with its checksum
    name: str = ""  # the member; plan builders fill it in, and its peer URL
    peer: str = ""

    @property
    def words(self) -> tuple[str, ...]:
        return self.name, self.peer, self.cluster, self.token, str(self.bump), "yes" if self.trailer else "no"


class StageParams(RestoredMemberParams, frozen=True, kw_only=True):
    ACTION = "restore.stage"
    CONFIRMED = True

    file: str  # the decrypted snapshot on this machine


class StageData(HostStep):
    """Restore the snapshot next to the live data, without touching it."""

    params = StageParams

    def decide(self, facts: Facts, step: Step[StageParams], previous: Previous) -> Decision:
        if facts["staged"] or (facts["before"] and facts["member"]):
            return Done("the restored data is ready")
        return Needed(f"restore the snapshot next to {step.params.data}")

    def apply(self, writer: ClusterWriter, step: Step[StageParams], facts: Facts, run: StepContext) -> None:
        _restore_data(self, writer, step, run, "restore")


class RaiseParams(StageParams, frozen=True):
    """Like `StageParams`, for the old database."""

    ACTION = "restore.raise"
    CONFIRMED = False


class RaiseRevision(HostStep):
    """Copy the old data, with a revision above any that a client has seen."""

    # A client that watches from a future revision gets no events until etcd reaches it. With the old revision, kubelets
    # and controllers would start and stop nothing. Seen with kubelet 1.36 after an undo.

    params = RaiseParams

    def decide(self, facts: Facts, step: Step[RaiseParams], previous: Previous) -> Decision:
        if facts["raised"] or not facts["before"]:
            return Done("the copy exists" if facts["raised"] else "there is no old data")
        return Needed(f"copy the old data with a higher revision, next to {step.params.data}")

    def apply(self, writer: ClusterWriter, step: Step[RaiseParams], facts: Facts, run: StepContext) -> None:
        _restore_data(self, writer, step, run, "raise")


def _restore_data(action: HostStep, writer: ClusterWriter, step: Step[Any], run: StepContext, purpose: str) -> None:
    """Send the snapshot to the host, and restore it next to the live data. `purpose` is passed to the script."""
    run.guard()
    p: StageParams = step.params
    path = writer.local_file(p.file)
    if path is None:
        raise FactUnreadable(f"{p.file} is missing", remedy="start a new restore")
    host, directory = writer.host(step.node), f"{STATE}/{p.plan}"
    check_result(host, host.run(["mkdir", "-p", "-m", "700", "--", directory], timeout_s=30.0, repeatable=True))
    host.send(path, f"{directory}/snapshot.db", mode=0o600, owner="root:root", timeout_s=SEND_S)
    run.guard()
    words = (purpose, f"{directory}/snapshot.db", *p.words)
    action.run_script(writer, step, script(__file__, "restore_data.sh"), words)


class SwapParams(HostParams, frozen=True):
    ACTION = "restore.swap"

    stopped: str  # the id of the step that stopped etcd


class SwapData(HostStep):
    """Replace the old data with the restored data, and keep the old data next to it."""

    params = SwapParams
    shell = script(__file__, "swap_data.sh")

    def decide(self, facts: Facts, step: Step[SwapParams], previous: Previous) -> Decision:
        if facts["before"] and not facts["staged"] and facts["member"] and facts["pointed"]:
            return Done(f"swapped; the old data ({size(facts['before_bytes'])}) is kept")
        why = "replace the old data with the restored data"
        return needed_unless_running(facts, step, why, "etcd", "kube-apiserver", stopped=step.params.stopped)


class ForgetParams(HostParams, frozen=True):
    ACTION = "restore.forget"
    CONFIRMED = True


class ForgetOldData(HostStep):
    """Delete the old data, for `etcd cleanup`."""

    params = ForgetParams
    shell = script(__file__, "delete_old_data.sh")

    def decide(self, facts: Facts, step: Step[ForgetParams], previous: Previous) -> Decision:
        if not facts["before"] and not facts["forgotten"]:
            return Done("there is no old data")
        if "etcd" not in facts["processes"] or not facts["pointed"]:
            return Blocked(
                f"{step.node}: etcd is not running on the restored data", str(suggest.orchestrator("etcd status"))
            )
        return Needed(f"delete the old data ({size(facts['before_bytes'])})")


class QuorumParams(Params, frozen=True):
    ACTION = "restore.quorum"
    LOCK = "both"

    members: tuple[str, ...]  # the nodes of the members
    revision: int  # the revision that each member has to reach
    lost: tuple[str, ...] = ()  # ids, in hex, of members that are not waited for


class WaitForQuorum:
    """Wait until every member responds, all have the same keys, and no alarm is active."""

    params: type[Params] = QuorumParams

    only_waits = True

    def probe(self, reader: ClusterReader, step: Step[QuorumParams]) -> Facts:
        nodes = step.params.members
        try:
            facts = read_members(reader, nodes).without({int(member, 16) for member in step.params.lost})
            # Alarms are in the snapshot, so the restored members have them.
            wrong = [t for t in find_problems(facts) if not serves(t)]
            if len(facts.statuses) < len(nodes):
                wrong.append(f"{len(facts.statuses)} of {len(nodes)} members respond")
            if wrong:
                wrong = [*_crashes_of_etcd(reader, nodes), *wrong]
            revisions = [s.revision for s in facts.statuses]
            if not wrong and min(revisions) < step.params.revision:
                wrong.append(f"revision is {min(revisions)}, expected {step.params.revision}")
            if not wrong:
                known = {node: parse_hash(reader.ask(node, ETCD_HASH, str(min(revisions)))) for node in nodes}
                if silent := [node for node in nodes if known[node] is None]:
                    wrong.append(f"{', '.join(silent)} did not return the hash of its keys")
                elif keys_differ(filter(None, known.values())):
                    wrong.append("members have different keys")
        except (FactUnreadable, HostError) as err:
            return {"wrong": [str(err)], "alarms": [], "share": 0.0}
        share = max((s.full for s in facts.statuses), default=0.0)
        return {"wrong": wrong, "alarms": list(facts.alarms), "share": share}

    def decide(self, facts: Facts, step: Step[QuorumParams], previous: Previous) -> Decision:
        if not previous:
            return Needed("until every member responds and has the same keys")
        if facts["wrong"]:
            return Needed("; ".join(facts["wrong"][:3]))
        return (
            Needed(f"alarms to clear: {', '.join(facts['alarms'])}") if facts["alarms"] else Done("all members agree")
        )

    def apply(self, writer: ClusterWriter, step: Step[QuorumParams], facts: Facts, run: StepContext) -> None:
        # Alarms came with the snapshot. Everything else resolves itself.
        returns_at_once = facts["share"] >= FULL and all(alarm.startswith(NOSPACE) for alarm in facts["alarms"])
        if not facts["wrong"] and facts["alarms"] and not returns_at_once:
            run.guard()
            host = writer.host(step.node)
            done = host.run(["sh", "-c", ETCDCTL, "sh", "5s", "alarm", "disarm"], timeout_s=30.0)
            check_result(host, done, remedy=f"check etcd's log on {step.node}")
        for node in step.params.members:
            writer.host(node)


def _crashes_of_etcd(reader: ClusterReader, nodes: Sequence[str]) -> list[str]:
    """Quote the last log line of each etcd that has exited."""
    crashes = (
        (node, text) for node in nodes for text in pod_logs.crashes(sections(reader.ask(node, pod_logs.CRASHES)))
    )
    return [f"{node}: {text}" for node, text in crashes if text.startswith("etcd ")]


def comparison_path(reader: ClusterReader, plan: str) -> Path:
    """Return where a plan's comparison is stored, next to this user's snapshots."""
    return reader.local_path(f"restores/{plan}.json")


class CompareParams(HostParams, frozen=True):
    ACTION = "restore.compare"

    before: str  # the file of the snapshot that was taken before the restore; "" if there is none
    file: str  # the file of the restored snapshot
    trailer: bool  # that file ends with its checksum
    snapshot: str  # the name of the restored snapshot
    shown: tuple[str, ...]  # the arguments that identify it for `etcd diff`
    dead: tuple[str, ...]  # control plane nodes that are permanently gone


class CompareStates:
    """Compare the state before the restore with the restored one, from two snapshots on this machine."""

    params = CompareParams

    def probe(self, reader: ClusterReader, step: Step[CompareParams]) -> Facts:
        return {"compared": comparison_path(reader, step.params.plan).is_file()}

    def decide(self, facts: Facts, step: Step[CompareParams], previous: Previous) -> Decision:
        return Done("compared") if facts["compared"] else Needed("compare the old state with the restored one")

    def apply(self, writer: ClusterWriter, step: Step[CompareParams], facts: Facts, run: StepContext) -> None:
        """Compare them and store the result. If that is impossible, the result says why: the restore still succeeds."""
        run.guard()
        target = comparison_path(writer, step.params.plan)
        target.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
        part = target.with_suffix(".part")
        part.write_bytes(diff.encode(_compare(writer, step)))
        part.replace(target)


def _compare(reader: ClusterReader, step: Step[CompareParams]) -> RestoreDiff:
    if not step.params.before:
        return RestoreDiff(unknown="no etcd member responded before the restore")
    before, after = (reader.local_file(name) for name in (step.params.before, step.params.file))
    try:
        record = read_record(before)
    except BackupError as err:
        return RestoreDiff(unknown=str(err))
    if before is None or after is None or record is None:
        return RestoreDiff(unknown="one of the two snapshots is missing")
    try:
        changes = diff.compare(before, after, trailer=step.params.trailer)
        return diff.summarize(changes, record.name, record.revision)
    except BackupError as err:
        return RestoreDiff(before=record.name, before_revision=record.revision, unknown=str(err))


class DataDirParams(HostParams, frozen=True):
    ACTION = "restore.datadir"

    path: str  # etcd's data directory


class UpdateKubeadmDataDir:
    """Write etcd's data directory into kubeadm's settings, so that an upgrade keeps it."""

    # Source: kubeadm 1.36 and 1.37: an upgrade rewrites etcd's manifest from `etcd.local.dataDir`.

    params = DataDirParams

    def probe(self, reader: ClusterReader, step: Step[DataDirParams]) -> Facts:
        """Read the path in kubeadm-config: "" if there is none, None while no API server responds."""
        configuration = read_configuration(reader, step.node)
        return {"path": None if configuration is None else kubeadm.data_dir(configuration)}

    def decide(self, facts: Facts, step: Step[DataDirParams], previous: Previous) -> Decision:
        path = step.params.path
        if facts["path"] in ("", path):
            return Done(f"kubeadm-config has {path}" if facts["path"] else "kubeadm-config has no local etcd")
        return Needed(f"set etcd.local.dataDir to {path}")

    def apply(self, writer: ClusterWriter, step: Step[DataDirParams], facts: Facts, run: StepContext) -> None:
        run.guard()
        changed = kubeadm.with_data_dir(require_configuration(writer, step.node), step.params.path)
        write_cluster_configuration(writer, step.node, changed)


# ---- undo -------------------------------------------------------------------------------------------------------


class KeptParams(HostParams, frozen=True):
    ACTION = "restore.kept"

    snapshot: bool  # one was taken before the restore


class RequireKeptData(HostStep):
    """Check that the old data exists on the host. An operator may have deleted it, from any machine."""

    params = KeptParams

    def decide(self, facts: Facts, step: Step[KeptParams], previous: Previous) -> Decision:
        if facts["before"] and not facts["forgotten"]:
            return Done("the old data exists")
        if facts["released"] and not facts["forgotten"]:
            return Done("the old data is already back in place")
        snapshot = "the pre-restore snapshot" if step.params.snapshot else "another snapshot"
        return Blocked(
            f"{step.node}: {step.params.of_run} cannot be undone, because its old data was deleted; nothing was "
            "changed",
            f"restore {snapshot} instead. To find it: {suggest.orchestrator('etcd list')}",
        )

    def apply(self, writer: ClusterWriter, step: Step[KeptParams], facts: Facts, run: StepContext) -> None:
        """Do nothing: this step is Done or Blocked."""


class FetchOldDataParams(HostParams, frozen=True):
    ACTION = "restore.fetch"

    file: str  # where the database is stored on this machine


class FetchOldData(HostStep):
    """Download the old database from one control plane node, to use it on all of them."""

    # Source: etcd's documentation, "Disaster recovery": a copy of `member/snap/db` has no checksum. Its log may have
    # entries that the database lacks: those of the last 100 ms before a kill. etcd was stopped after its API servers.

    params = FetchOldDataParams

    def probe(self, reader: ClusterReader, step: Step[FetchOldDataParams]) -> Facts:
        return {**super().probe(reader, step), "here": reader.local_file(step.params.file) is not None}

    def decide(self, facts: Facts, step: Step[FetchOldDataParams], previous: Previous) -> Decision:
        done = facts["here"] or not facts["before"]
        return Done("the old database was downloaded") if done else Needed("needed to raise its revision")

    def apply(self, writer: ClusterWriter, step: Step[FetchOldDataParams], facts: Facts, run: StepContext) -> None:
        run.guard()
        writer.download(step.node, f"{facts['old']}/member/snap/db", step.params.file, timeout_s=SEND_S)


class PutOldDataBackParams(HostParams, frozen=True):
    ACTION = "restore.back"

    stopped: str  # the id of the step that stopped etcd; "" if there is none
    raised: bool  # use the copy of the old data that has a higher revision
    served: bool  # etcd ran on the restored data


class PutOldDataBack(HostStep):
    """Put the old data back. Restored data that etcd ran on is kept next to it."""

    params = PutOldDataBackParams
    shell = script(__file__, "put_old_data_back.sh")

    def decide(self, facts: Facts, step: Step[PutOldDataBackParams], previous: Previous) -> Decision:
        if not facts["before"] and not facts["beside"]:
            return Done("the old data is in place")
        if not facts["before"]:
            return Needed("remove the restored copy")
        why, stopped = "put the old data back", step.params.stopped
        return needed_unless_running(facts, step, why, "etcd", "kube-apiserver", stopped=stopped)

    def words(self, step: Step[PutOldDataBackParams], facts: Facts) -> Sequence[str]:
        return ["yes" if flag else "no" for flag in (step.params.raised, step.params.served)]
