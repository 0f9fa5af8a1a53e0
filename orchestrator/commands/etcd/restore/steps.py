"""Steps that restore a snapshot on every control plane node, undo the restore, and delete the old data.

Restored data is staged next to etcd's data directory, `params.data_dir`, and then swapped in. With
`params.new_data_dir`, it goes into that new directory instead, and etcd.yaml is changed to match.

Clients must never see the revision go back. So an undo may use a bumped copy: the old data, with a raised revision.
"""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path
from typing import Any, Literal

import msgspec

from orchestrator.cluster.commands import drop_cached_facts, run_command
from orchestrator.cluster.facts import kubeadm, pod_logs
from orchestrator.cluster.facts.sections import sections
from orchestrator.cluster.protocols import ClusterReader, ClusterWriter
from orchestrator.commands.etcd.restore.kubeadm_config import read_configuration, require_configuration
from orchestrator.commands.etcd.restore.new_manifest import manifest_for_target, write_manifest_for_target
from orchestrator.commands.etcd.steps import MAX_QUOTA_USAGE
from orchestrator.engine.actions import Converge, StepContext
from orchestrator.engine.host import plan_directory
from orchestrator.engine.plan import (
    Blocked,
    Decision,
    Done,
    History,
    Needed,
    Plan,
    Step,
    StepEffect,
    StepFacts,
    StepParams,
)
from orchestrator.errors import BackupError, FactUnreadable, HostError
from orchestrator.local.paths import is_file
from orchestrator.maintenance.backups.format import diff
from orchestrator.maintenance.backups.format.diff import RestoreDiff
from orchestrator.maintenance.backups.snapshot_steps import read_record, readable_snapshot
from orchestrator.maintenance.etcd.hosts import parse_hash
from orchestrator.maintenance.etcd.member_changes import ETCDCTL
from orchestrator.maintenance.etcd.members import NOSPACE, EtcdFacts, find_problems, keys_differ, serves_reads_despite
from orchestrator.maintenance.etcd.queries import ETCD_HASH
from orchestrator.maintenance.etcd.quorum import read_members
from orchestrator.maintenance.kubeadm.components.kubeadm_config import write_cluster_configuration
from orchestrator.maintenance.kubeadm.components.static_pod_steps import (
    Arguments,
    HostParams,
    HostStep,
    StaticPodFacts,
    needed_or_blocked,
)
from orchestrator.maintenance.run_steps import left_on_host
from orchestrator.messages import suggest
from orchestrator.messages.text import size
from orchestrator.shell import invocation, script

SEND_S = 1800.0
#: A step that replaces the data is Blocked while one of these runs.
_MUST_BE_STOPPED = ("etcd", "kube-apiserver")


class CollectManifests(HostStep):
    """Take over manifests that were moved away by hand, so that the run can start their components again."""

    name = "restore.collect"
    label = "collect moved manifests"
    script_text = script(__file__, "collect_manifests.sh")

    class Params(HostParams, frozen=True):
        manifests: tuple[tuple[str, str, str], ...]  # component, SHA-256 and path of each

    def decide(self, facts: StaticPodFacts, step: Step[Params], history: History) -> Decision:
        known = (*facts.enabled_components, *facts.stopped_by_run)  # in the kubelet's directory, or moved by this run
        paths = [path for component, _, path in step.params.manifests if component not in known]
        return Needed(f"move {', '.join(paths)} back") if paths else Done("no manifest is missing")

    def arguments(self, step: Step[Params], facts: StaticPodFacts) -> Arguments:
        return {"manifests": [value for manifest in step.params.manifests for value in manifest]}


class RestoredMemberParams(HostParams, frozen=True, kw_only=True):
    """How a snapshot becomes the data of a member."""

    initial_cluster: str = msgspec.field(name="cluster")  # all members, as for `etcdutl --initial-cluster`
    token: str  # the new etcd cluster's token
    bump: int  # what is added to the snapshot's revision
    trailer: bool  # the snapshot ends with its checksum
    # The plan builder fills in these two for each node.
    member_name: str = msgspec.field(default="", name="name")
    peer_url: str = msgspec.field(default="", name="peer")

    @property
    def arguments(self) -> Arguments:
        """The parameters of the scripts that restore the member's data."""
        member = {"name": self.member_name, "peer": self.peer_url, "cluster": self.initial_cluster, "token": self.token}
        return {**member, "bump": str(self.bump), "trailer": "yes" if self.trailer else "no"}


def _is_swapped_in(facts: StaticPodFacts) -> bool:
    """Return whether the staged data has taken the place of the old data."""
    return facts.old_data_saved and facts.has_member_dir and not facts.has_staged_data


class StageData(HostStep):
    """Restore the snapshot next to the live data, without touching it."""

    name = "restore.stage"
    label = "prepare the restored data"

    class Params(RestoredMemberParams, frozen=True, kw_only=True):
        NEEDS_CONFIRMATION = True  # the operator must confirm the plan, even for a single node

        file: str  # the decrypted snapshot on this machine
        link: str = ""  # the path in etcd.yaml, if it is a symlink to `data_dir`; plan builders fill it in

    def decide(self, facts: StaticPodFacts, step: Step[Params], history: History) -> Decision:
        if facts.has_staged_data or _is_swapped_in(facts):
            return Done("the restored data is ready")
        return Needed(f"restore the snapshot next to {step.params.data_dir}")

    def apply(self, writer: ClusterWriter, step: Step[Params], facts: StaticPodFacts, run: StepContext) -> None:
        if step.params.new_data_dir:  # if the manifest cannot be changed, fail while etcd is still up
            manifest_for_target(writer, step)
        _restore_data(self, writer, step, run, purpose="restore")


def _restore_data(
    action: HostStep, writer: ClusterWriter, step: Step[Any], run: StepContext, purpose: Literal["restore", "raise"]
) -> None:
    """Send the snapshot to the host, and restore it next to the live data.

    With "restore", the result is staged for `SwapData`. With "raise", it is the bumped copy for `PutOldDataBack`.
    """
    run.guard()
    params: StageData.Params = step.params
    path = writer.local_file(params.file)
    if path is None:
        raise FactUnreadable(f"{params.file} is missing", remedy="start a new restore")
    host = writer.host(step.node)
    directory = plan_directory(params.plan)
    run_command(writer, step.node, ["mkdir", "-p", "-m", "700", "--", directory], timeout_s=30.0)
    host.send(path, f"{directory}/snapshot.db", mode=0o600, owner="root:root", timeout_s=SEND_S)
    run.guard()
    restore = script(__file__, "restore_data.sh")
    action.run_script(writer, step, restore, purpose=purpose, snapshot=f"{directory}/snapshot.db", **params.arguments)


class SwapData(HostStep):
    """Replace the old data with the restored data, and keep the old data next to it."""

    name = "restore.swap"
    label = "swap the data directory"
    script_text = script(__file__, "swap_data.sh")

    class Params(HostParams, frozen=True):
        CHANGES = StepEffect.DATA

        stop_step_id: str = msgspec.field(name="stopped")  # the step that stopped etcd

        def data_loss(self) -> str:
            """Return what the step discards."""
            return "everything written to the cluster after the snapshot"

    def decide(self, facts: StaticPodFacts, step: Step[Params], history: History) -> Decision:
        if _is_swapped_in(facts) and facts.manifest_uses_restored_dir:
            return Done(f"swapped; the old data ({size(facts.old_data_bytes)}) is kept")
        why = "replace the old data with the restored data"
        return needed_or_blocked(facts, step, why, *_MUST_BE_STOPPED, stop_step_id=step.params.stop_step_id)

    def apply(self, writer: ClusterWriter, step: Step[Params], facts: StaticPodFacts, run: StepContext) -> None:
        if step.params.new_data_dir:
            run.guard()
            write_manifest_for_target(writer, step)
        super().apply(writer, step, facts, run)


class DeleteOldData(HostStep):
    """Delete the old data, for `etcd cleanup`."""

    name = "restore.forget"
    label = "delete the old data"
    script_text = script(__file__, "delete_old_data.sh")

    class Params(HostParams, frozen=True):
        NEEDS_CONFIRMATION = True  # the operator must confirm the plan, even for a single node

        def data_loss(self) -> str:
            """Return what the step discards."""
            return "etcd's data from before the restore"

    def decide(self, facts: StaticPodFacts, step: Step[Params], history: History) -> Decision:
        if not facts.old_data_saved and not facts.deletion_started:
            return Done("there is no old data")
        if "etcd" not in facts.processes or not facts.manifest_uses_restored_dir:
            return Blocked(
                f"{step.node}: etcd is not running on the restored data", str(suggest.orchestrator("etcd status"))
            )
        return Needed(f"delete the old data ({size(facts.old_data_bytes)})")


class WaitForQuorum(Converge):
    """Wait until every member responds and all have the same keys, then clear the alarms that came with the data."""

    name = "restore.quorum"
    label = "wait for all etcd members"

    class Params(StepParams, frozen=True):
        LOCK_LOCATION = "both"  # the run's lock is in the API and on a host's disk

        members: tuple[str, ...]  # the nodes of the members
        revision: int  # the revision that each member has to reach
        lost: tuple[str, ...] = ()  # ids, in hex, of members that are not waited for

    class Facts(StepFacts, frozen=True, kw_only=True):
        problems: list[str] = msgspec.field(name="wrong")
        alarms: list[str]
        quota_used: float = msgspec.field(name="share")  # the fraction of the quota that the fullest member uses

    def probe_for_preview(self, reader: ClusterReader, step: Step[Params], plan: Plan) -> Facts:
        """Read nothing for a preview: the members only start in earlier steps."""
        return self.Facts(problems=[], alarms=[], quota_used=0.0)

    def probe(self, reader: ClusterReader, step: Step[Params]) -> Facts:
        nodes = step.params.members
        try:
            facts = read_members(reader, nodes).without({int(member, 16) for member in step.params.lost})
            problems = _health_problems(reader, nodes, facts) or _data_problems(reader, step.params, facts)
        except (FactUnreadable, HostError) as err:
            return self.Facts(problems=[str(err)], alarms=[], quota_used=0.0)
        quota_used = max((s.quota_usage for s in facts.statuses), default=0.0)
        return self.Facts(problems=problems, alarms=list(facts.alarms), quota_used=quota_used)

    def decide(self, facts: Facts, step: Step[Params], history: History) -> Decision:
        is_preview = not history.has_started
        if is_preview:
            return Needed("until every member responds and has the same keys")
        if facts.problems:
            return Needed("; ".join(facts.problems[:3]), again=True)
        if facts.alarms:
            return Needed(f"alarms to clear: {', '.join(facts.alarms)}", again=True)
        return Done("all members agree")

    def apply(self, writer: ClusterWriter, step: Step[Params], facts: Facts, run: StepContext) -> None:
        """Clear the alarms once all members agree. Everything else resolves itself."""
        run.raise_if_stopping()
        members_agree = not facts.problems
        only_nospace = all(alarm.startswith(NOSPACE) for alarm in facts.alarms)
        alarm_would_return = only_nospace and facts.quota_used >= MAX_QUOTA_USAGE
        if members_agree and facts.alarms and not alarm_would_return:
            argv = invocation(ETCDCTL, timeout="5s", arguments=["alarm", "disarm"])
            run_command(writer, step.node, argv, timeout_s=30.0, remedy=f"check etcd's log on {step.node}")
        drop_cached_facts(writer, *step.params.members)


def _health_problems(reader: ClusterReader, nodes: Sequence[str], facts: EtcdFacts) -> list[str]:
    """Return why not all members serve. Alarms do not count, because they come with the snapshot."""
    problems = [problem for problem in find_problems(facts) if _blocks_reads(problem)]
    if len(facts.statuses) < len(nodes):
        problems.append(f"{len(facts.statuses)} of {len(nodes)} members respond")
    if not problems:
        return []
    return [*_crashes_of_etcd(reader, nodes), *problems]


def _blocks_reads(problem: str) -> bool:
    return not serves_reads_despite(problem)


def _data_problems(reader: ClusterReader, params: WaitForQuorum.Params, facts: EtcdFacts) -> list[str]:
    """Check that all members have reached the expected revision, and have the same keys."""
    revision = min(status.revision for status in facts.statuses)
    if revision < params.revision:
        return [f"revision is {revision}, expected {params.revision}"]
    hashes = {node: parse_hash(reader.ask(node, ETCD_HASH, str(revision))) for node in params.members}
    if without_hash := [node for node in hashes if hashes[node] is None]:
        return [f"{', '.join(without_hash)} did not return the hash of its keys"]
    return ["members have different keys"] if keys_differ(filter(None, hashes.values())) else []


def _crashes_of_etcd(reader: ClusterReader, nodes: Sequence[str]) -> list[str]:
    """Quote the last log line of each etcd that has exited."""
    lines = []
    for node in nodes:
        crashes = pod_logs.crashes(sections(reader.ask(node, pod_logs.CRASHES)))
        lines += [f"{node}: {crash}" for crash in crashes if crash.startswith("etcd ")]
    return lines


def comparison_path(reader: ClusterReader, plan: str) -> Path:
    """Return where a plan's comparison is stored, next to this user's snapshots."""
    return reader.local_path(f"restores/{plan}.json")


class CompareStates(Converge):
    """Compare the state before the restore with the restored one, from two snapshots on this machine."""

    name = "restore.compare"
    label = "compare with the previous state"

    class Params(HostParams, frozen=True):
        backup_file: str = msgspec.field(name="before")  # taken before the restore; "" if there is none
        restored_file: str = msgspec.field(name="file")
        trailer: bool  # that file ends with its checksum
        snapshot_name: str = msgspec.field(name="snapshot")
        diff_args: tuple[str, ...] = msgspec.field(name="shown")  # the arguments that identify it for `etcd diff`
        skipped_nodes: tuple[str, ...] = msgspec.field(name="dead")  # control plane nodes that are permanently gone
        has_other_ca: bool = False  # the snapshot has a different CA than the hosts
        accepted: tuple[str, ...] = ()  # the values of --accept, in case the restore has to start again

        def nodes_declared_down(self) -> tuple[str, ...]:
            """Return the nodes that are not restored."""
            return self.skipped_nodes

    class Facts(StepFacts, frozen=True, kw_only=True):
        compared: bool

    def probe(self, reader: ClusterReader, step: Step[Params]) -> Facts:
        return self.Facts(compared=is_file(comparison_path(reader, step.params.plan)))

    def decide(self, facts: Facts, step: Step[Params], history: History) -> Decision:
        return Done("compared") if facts.compared else Needed("compare the old state with the restored one")

    def apply(self, writer: ClusterWriter, step: Step[Params], facts: Facts, run: StepContext) -> None:
        """Compare them and store the result. If that is impossible, the result says why: the restore still succeeds."""
        run.guard()
        target = comparison_path(writer, step.params.plan)
        target.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
        part = target.with_suffix(".part")
        part.write_bytes(diff.encode(_compare(writer, step)))
        part.replace(target)


def _compare(reader: ClusterReader, step: Step[CompareStates.Params]) -> RestoreDiff:
    if not step.params.backup_file:
        return RestoreDiff(unknown="no etcd member responded before the restore")
    before = readable_snapshot(reader, step.params.backup_file)
    after = reader.local_file(step.params.restored_file)
    try:
        record = read_record(reader.local_path(step.params.backup_file))
    except BackupError as err:
        return RestoreDiff(unknown=str(err))
    if before is None or after is None or record is None:
        return RestoreDiff(unknown="one of the two snapshots is missing")
    try:
        changes = diff.compare(before, after, has_checksum=step.params.trailer)
        return diff.summarize(changes, record.name, record.revision)
    except BackupError as err:
        return RestoreDiff(before=record.name, before_revision=record.revision, unknown=str(err))


class UpdateKubeadmDataDir(Converge):
    """Write etcd's data directory into kubeadm's settings, so that an upgrade keeps it."""

    # Source: kubeadm 1.36 and 1.37: an upgrade rewrites etcd's manifest from `etcd.local.dataDir`.

    name = "restore.datadir"
    label = "update dataDir in kubeadm-config"

    class Params(HostParams, frozen=True):
        path: str  # etcd's data directory

    class Facts(StepFacts, frozen=True, kw_only=True):
        path: str | None  # in kubeadm-config, or None if that cannot be read

    def probe(self, reader: ClusterReader, step: Step[Params]) -> Facts:
        """Read the path in kubeadm-config: "" if there is none, None while no API server responds."""
        configuration = read_configuration(reader, step.node)
        return self.Facts(path=None if configuration is None else kubeadm.data_dir(configuration))

    def decide(self, facts: Facts, step: Step[Params], history: History) -> Decision:
        path = step.params.path
        if facts.path == "":
            return Done("kubeadm-config has no local etcd")
        if facts.path == path:
            return Done(f"kubeadm-config has {path}")
        return Needed(f"set etcd.local.dataDir to {path}")

    def apply(self, writer: ClusterWriter, step: Step[Params], facts: Facts, run: StepContext) -> None:
        run.guard()
        changed = kubeadm.with_data_dir(require_configuration(writer, step.node), step.params.path)
        write_cluster_configuration(writer, step.node, changed)


# ---- undo -------------------------------------------------------------------------------------------------------


class RequireKeptData(HostStep):
    """Check that the old data exists on the host. An operator may have deleted it, from any machine."""

    name = "restore.kept"
    label = "check the old data"

    class Params(HostParams, frozen=True):
        has_backup: bool = msgspec.field(name="snapshot")  # a snapshot was taken before the restore

    def decide(self, facts: StaticPodFacts, step: Step[Params], history: History) -> Decision:
        if facts.old_data_saved and not facts.deletion_started:
            return Done("the old data exists")
        if facts.old_data_put_back and not facts.deletion_started:
            return Done("the old data is already back in place")
        snapshot = "the pre-restore snapshot" if step.params.has_backup else "another snapshot"
        return Blocked(
            f"{step.node}: {step.params.undone_run} cannot be undone, because its old data was deleted; nothing was "
            "changed",
            f"restore {snapshot} instead. To find it: {suggest.orchestrator('etcd list')}",
        )

    def apply(self, writer: ClusterWriter, step: Step[Params], facts: StaticPodFacts, run: StepContext) -> None:
        """Do nothing: this step is Done or Blocked."""


class FetchOldData(HostStep):
    """Download the old database from one control plane node, to use it on all of them."""

    # Source: etcd's documentation, "Disaster recovery": a copy of `member/snap/db` has no checksum. Its log may have
    # entries that the database lacks: those of the last 100 ms before a kill. etcd was stopped after its API servers,
    # so none of their writes is missing from the copy.

    name = "restore.fetch"
    label = "download the old database"

    class Params(HostParams, frozen=True):
        file: str  # where the database is stored on this machine

    class Facts(StaticPodFacts, frozen=True, kw_only=True):
        downloaded: bool = msgspec.field(name="here", default=False)  # this machine has the old database

    def probe(self, reader: ClusterReader, step: Step[Params]) -> Facts:
        return self.Facts(
            **msgspec.structs.asdict(super().probe(reader, step)),
            downloaded=reader.local_file(step.params.file) is not None,
        )

    def decide(self, facts: Facts, step: Step[Params], history: History) -> Decision:
        if facts.downloaded:
            return Done("the old database was downloaded")
        if not facts.old_data_saved:
            return Done("no old database to download")
        return Needed("needed to raise its revision")

    def apply(self, writer: ClusterWriter, step: Step[Params], facts: Facts, run: StepContext) -> None:
        run.guard()
        writer.download(step.node, f"{facts.old_data_path}/member/snap/db", step.params.file, timeout_s=SEND_S)


class RaiseRevision(HostStep):
    """For an undo, make the bumped copy: the old data, with a revision above any that a client has seen."""

    # A client that watches from a future revision gets no events until etcd reaches it. With the old revision, kubelets
    # and controllers would start and stop nothing. Seen with kubelet 1.36 after an undo.

    name = "restore.raise"
    label = "raise the old data's revision"

    class Params(StageData.Params, frozen=True):
        """Like `StageData.Params`, for the old database."""

        NEEDS_CONFIRMATION = False  # a copy loses no data, so it needs no confirmation

    def decide(self, facts: StaticPodFacts, step: Step[Params], history: History) -> Decision:
        if facts.has_bumped_copy:
            return Done("the copy exists")
        if not facts.old_data_saved:
            return Done("there is no old data")
        return Needed(f"copy the old data with a higher revision, next to {step.params.data_dir}")

    def apply(self, writer: ClusterWriter, step: Step[Params], facts: StaticPodFacts, run: StepContext) -> None:
        _restore_data(self, writer, step, run, purpose="raise")


class PutOldDataBack(HostStep):
    """Put the old data back. Restored data that etcd ran on is kept next to it."""

    name = "restore.back"
    label = "put the old data back"
    script_text = script(__file__, "put_old_data_back.sh")

    class Params(HostParams, frozen=True):
        CHANGES = StepEffect.DATA
        ASKS_ON_A_TERMINAL = True

        stop_step_id: str = msgspec.field(name="stopped")  # the step that stopped etcd; "" if there is none
        use_bumped_copy: bool = msgspec.field(name="raised")  # the copy of the old data that has a higher revision
        etcd_was_started: bool = msgspec.field(name="served")  # on the restored data

        def data_loss(self) -> str:
            """Return what the step discards."""
            return "everything written to the cluster since the restore" if self.etcd_was_started else ""

    def decide(self, facts: StaticPodFacts, step: Step[Params], history: History) -> Decision:
        if not facts.old_data_saved and not facts.has_staging_dir:
            return Done("the old data is in place")
        if not facts.old_data_saved:
            return Needed("remove the restored copy")
        why = "put the old data back"
        return needed_or_blocked(facts, step, why, *_MUST_BE_STOPPED, stop_step_id=step.params.stop_step_id)

    def arguments(self, step: Step[Params], facts: StaticPodFacts) -> Arguments:
        return {
            "raised": "yes" if step.params.use_bumped_copy else "no",
            "served": "yes" if step.params.etcd_was_started else "no",
        }


class DiscardStagedData(HostStep):
    """Delete the restored data of a superseded run that has not swapped it in. A dead host must not block that."""

    name = "restore.discard"
    label = "delete the restored copy"
    script_text = PutOldDataBack.script_text

    class Params(HostParams, frozen=True):
        LOCK_LOCATION = "api"  # nothing stops, and the host that had the run's lock may be gone

    class Facts(StaticPodFacts, frozen=True, kw_only=True):
        connection_error: str = ""  # why the host is unreachable

    def probe(self, reader: ClusterReader, step: Step[Params]) -> Facts:
        try:
            return self.Facts(**msgspec.structs.asdict(super().probe(reader, step)))
        except HostError as err:
            return self.Facts(connection_error=str(err))

    def decide(self, facts: Any, step: Step[Params], history: History) -> Decision:
        if facts.connection_error:
            return left_on_host(step, f"a restored copy of {step.params.data_dir}", facts.connection_error)
        if facts.has_staging_dir and not facts.old_data_saved:
            return Needed("remove the restored copy")
        return Done("no restored copy is waiting")

    def arguments(self, step: Step[Params], facts: StaticPodFacts) -> Arguments:
        return {"raised": "no", "served": "no"}
