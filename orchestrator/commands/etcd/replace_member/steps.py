"""Steps that remove a node's etcd member from the cluster and add a new one.

Nothing is deleted: manifests are moved next to the kubelet's directory, and data next to the data directory. The member
list comes from the other members, because the old one may respond as a cluster of its own.

A step may be blocked only because an earlier one has not run yet. It names that step in `unblocked_by`, and a preview
then shows it as needed, with `preview_reason`.
"""

from __future__ import annotations

from typing import Any

import msgspec

from orchestrator.cluster.commands import drop_cached_facts
from orchestrator.cluster.facts.etcd_config import ETCD_CONFIGS, joining_config, parse_etcd_configs
from orchestrator.cluster.facts.sections import define, sections
from orchestrator.cluster.layouts import ask_privately
from orchestrator.cluster.protocols import ClusterReader, ClusterWriter
from orchestrator.commands.etcd.restore.steps import WaitForQuorum
from orchestrator.engine.actions import StepContext
from orchestrator.engine.plan import Blocked, Decision, Done, History, Needed, Step, StepEffect
from orchestrator.errors import FactUnreadable, Refused
from orchestrator.maintenance.etcd.member_changes import (
    MemberListFacts,
    MemberListStep,
    MemberParams,
    blocked_if_no_quorum,
    change_members,
    read_member_list,
)
from orchestrator.maintenance.etcd.members import MAX_RAFT_LAG
from orchestrator.maintenance.etcd.membership import (
    manifest_for_join,
    manifest_joins_cluster,
)
from orchestrator.maintenance.kubeadm.components import static_pod_steps as static_pods
from orchestrator.maintenance.kubeadm.components.static_pod_steps import Arguments, StaticPodFacts
from orchestrator.messages import suggest
from orchestrator.messages.text import size
from orchestrator.shell import script

#: Reads `MemberHostFacts`. Arguments: `static_pods.query_args(params)`.
MEMBER_HOST = define("member", script(__file__, "describe_member.sh"), 30.0)
#: Seconds to read or write a small file on a host.
FILE_S = 30.0
_JOIN_FLAGS = "--initial-cluster with all members, --initial-cluster-state=existing"


class MemberHostFacts(StaticPodFacts, frozen=True, kw_only=True):
    """The host of a member that is being replaced."""

    has_data_dir: bool = msgspec.field(name="there", default=False)  # the data directory exists
    manifest: str = ""  # the text of etcd.yaml
    manifest_stat: list[str] = msgspec.field(name="place", default_factory=list)  # its path, mode and owner
    #: What the member needs, but the host does not have.
    missing_files: list[str] = msgspec.field(name="lacks", default_factory=list)
    #: The `--initial-cluster` in the drop-in of etcd's unit.
    drop_in_members: str = msgspec.field(name="joins", default="")
    #: Only read by the steps that need it.
    member_list: MemberListFacts = msgspec.field(default_factory=MemberListFacts, name="listed")


def read_member_host(reader: ClusterReader, step: Step[Any]) -> MemberHostFacts:
    output = sections(reader.ask(step.node, MEMBER_HOST, *static_pods.query_args(step.params)))
    if "whole" not in output:  # the last section
        raise FactUnreadable(f"{step.node}: the output is incomplete", remedy=f"check {step.node}, then resume")
    manifest = output.get("etcd", [])
    return MemberHostFacts(
        **msgspec.structs.asdict(static_pods.parse_static_pods(output)),
        has_data_dir="there" in output,
        manifest=manifest[0].text if manifest else "",
        manifest_stat=list(manifest[0].fields) if manifest else [],
        missing_files=sorted({section.fields[0] for section in output.get("lacks", ())}),
        drop_in_members=output.text("joins"),
    )


def etcd_unit(params: MemberParams) -> str | None:
    """Return the systemd unit of the member; None for a static pod."""
    unit_by_component = dict(pair.split("=", 1) for pair in params.units)
    return unit_by_component.get("etcd")


def _is_preview(history: History) -> bool:
    """In a preview, the facts still describe the old member, and not what the earlier steps will leave behind."""
    return not history.has_started


class MemberHostStep(static_pods.HostStep):
    undo_hint = ""  # errors do not suggest an undo, which is impossible once the old member is removed

    def probe(self, reader: ClusterReader, step: Step[Any]) -> MemberHostFacts:
        return read_member_host(reader, step)


class WaitForMemberQuorum(WaitForQuorum):
    """Wait until every member responds, except those that are lost."""

    name = "member.quorum"
    label = "wait for all etcd members"

    class Params(WaitForQuorum.Params, frozen=True):
        LOCK_LOCATION = "api"  # the run's lock is only in the API, which stays up


class StopComponents(MemberHostStep, static_pods.StopStaticPods):
    """Stop components on the member's host: etcd, or the API server and its clients."""

    name = "member.stop"
    label = "stop components"
    undo_hint = static_pods.HostStep.undo_hint  # the old member is not removed yet, so an undo still works
    kill_after_s = 4  # longer than in a restore: the cluster keeps its data, so requests in flight should finish

    class Params(MemberParams, frozen=True):
        names: tuple[str, ...]
        # The base class reads these two, but only a restore sets them.
        by_kubelet: bool = False
        only_if_old_data_saved: bool = msgspec.field(default=False, name="back")


class SetDataAside(MemberHostStep):
    """Move the old member's data aside, and leave an empty directory in its place."""

    name = "member.aside"
    label = "move the old data aside"
    script_text = script(__file__, "set_data_aside.sh")

    class Params(MemberParams, frozen=True):
        CHANGES = StepEffect.MEMBER_DATA

        stop_step_id: str = msgspec.field(name="stopped")

    def decide(self, facts: MemberHostFacts, step: Step[Params], history: History) -> Decision:
        is_empty = facts.has_data_dir and not facts.has_member_dir
        if is_empty and facts.old_data_saved:
            return Done("the old data was moved aside")
        if is_empty and not _is_preview(history):  # until it is stopped, etcd may still create data
            return Done("there is no old data")
        return static_pods.needed_or_blocked(
            facts, step, f"move {step.params.data_dir} aside", "etcd", stop_step_id=step.params.stop_step_id
        )


class RemoveMember(MemberListStep):
    """Remove the members that were listed as the node's when the plan was made."""

    name = "member.remove"
    label = "remove the old member"

    class Params(MemberParams, frozen=True):
        CHANGES = StepEffect.MEMBER

        stop_step_id: str = msgspec.field(name="stopped")

    class Facts(MemberListFacts, frozen=True, kw_only=True):
        etcd_may_run: bool = msgspec.field(default=False, name="runs")  # it is running on the node, or may start

    def probe(self, reader: ClusterReader, step: Step[Params]) -> Facts:
        host = read_member_host(reader, step)
        etcd_may_run = "etcd" in host.processes or "etcd" in host.enabled_components
        return self.Facts(**msgspec.structs.asdict(read_member_list(reader, step)), etcd_may_run=etcd_may_run)

    def decide(self, facts: Facts, step: Step[Params], history: History) -> Decision:
        """Require healthy other members, and a stopped old one.

        If the old member ran after its removal, it would continue as a cluster of its own.
        """
        if blocked := blocked_if_no_quorum(facts):
            return blocked
        if not facts.old_ids_still_listed:
            return Done("already removed from the etcd cluster")
        if facts.obstacles:
            return Blocked("; ".join(facts.obstacles), str(suggest.orchestrator("etcd status")))
        planned_action = f"remove member {', '.join(facts.old_ids_still_listed)}"
        if facts.etcd_may_run:
            return Blocked(
                f"{step.node}: etcd is running",
                "resume the run",
                unblocked_by=step.params.stop_step_id,
                preview_reason=planned_action,
            )
        return Needed(planned_action, again=True)

    def apply(self, writer: ClusterWriter, step: Step[Params], facts: Facts, run: StepContext) -> None:
        """Remove them, after a last check: the facts may be a second or two old."""
        drop_cached_facts(writer, step.node, *step.params.others)
        facts = self.probe(writer, step)
        decision = self.decide(facts, step, History())
        if isinstance(decision, Blocked):
            raise Refused(decision.why, remedy=decision.remedy)
        for member in facts.old_ids_still_listed:
            change_members(writer, step, facts, run, "remove", member)


class AddLearner(MemberListStep):
    """Add a member with the node's peer URL, as a learner."""

    name = "member.add"
    label = "add a learner"

    class Params(MemberParams, frozen=True):
        remove_step_id: str = msgspec.field(name="removed")

    def decide(self, facts: MemberListFacts, step: Step[Params], history: History) -> Decision:
        if blocked := blocked_if_no_quorum(facts):
            return blocked
        if facts.new_id:
            return Done(f"member {facts.new_id} is listed")
        planned_action = f"add a learner for {step.node}"
        if facts.old_ids_still_listed:
            why = f"member {', '.join(facts.old_ids_still_listed)} is still listed"
            return Blocked(
                why, "resume the run", unblocked_by=step.params.remove_step_id, preview_reason=planned_action
            )
        return Needed(planned_action, again=True)

    def apply(self, writer: ClusterWriter, step: Step[Params], facts: MemberListFacts, run: StepContext) -> None:
        urls = ",".join(step.params.peers)
        change_members(writer, step, facts, run, "add", step.params.member, "--learner", f"--peer-urls={urls}")


def _blocked_until_added(node: str, add_step_id: str) -> Blocked:
    why = f"{node} is not in the member list"
    return Blocked(why, "resume the run, which adds it first", unblocked_by=add_step_id, preview_reason=_JOIN_FLAGS)


class UpdateManifest(MemberHostStep):
    """Change etcd.yaml so that the member joins the others. A copy of the old manifest is kept next to it."""

    name = "member.manifest"
    label = "update etcd.yaml"
    script_text = script(__file__, "copy_manifest.sh")

    class Params(MemberParams, frozen=True):
        stop_step_id: str = msgspec.field(name="stopped")
        add_step_id: str = msgspec.field(name="added")

    def probe(self, reader: ClusterReader, step: Step[Params]) -> MemberHostFacts:
        return msgspec.structs.replace(read_member_host(reader, step), member_list=read_member_list(reader, step))

    def decide(self, facts: MemberHostFacts, step: Step[Params], history: History) -> Decision:
        if blocked := blocked_if_no_quorum(facts.member_list):
            return blocked
        if not facts.manifest:
            return Blocked(f"{step.node} has no etcd.yaml", f"look in /etc/kubernetes/orchestrator-* on {step.node}")
        if not facts.member_list.new_id:
            return _blocked_until_added(step.node, step.params.add_step_id)
        if not _is_preview(history) and manifest_joins_cluster(facts.manifest, facts.member_list.initial_cluster):
            return Done("etcd.yaml lists all members")
        if "etcd" in facts.enabled_components:
            why = f"{step.node}: etcd.yaml is in the kubelet's directory"
            return Blocked(
                why,
                "resume the run, which stops etcd first",
                unblocked_by=step.params.stop_step_id,
                preview_reason=_JOIN_FLAGS,
            )
        return Needed(_JOIN_FLAGS, again=True)

    def apply(self, writer: ClusterWriter, step: Step[Params], facts: MemberHostFacts, run: StepContext) -> None:
        path, mode, owner = facts.manifest_stat
        host = writer.host(step.node)
        text = manifest_for_join(host.read(path, timeout_s=FILE_S).decode(), facts.member_list.initial_cluster)
        super().apply(writer, step, facts, run)  # runs `script_text`, which keeps the copy
        host.write(path, text.encode(), mode=int(mode, 8), owner=owner, timeout_s=FILE_S)
        drop_cached_facts(writer, step.node)


class JoinByUnit(MemberHostStep):
    """Give etcd's unit a drop-in, so that the member joins the others."""

    name = "member.join"
    label = "add a systemd drop-in"
    script_text = script(__file__, "join_by_unit.sh")

    class Params(MemberParams, frozen=True):
        add_step_id: str = msgspec.field(name="added")

    def probe(self, reader: ClusterReader, step: Step[Params]) -> MemberHostFacts:
        return msgspec.structs.replace(read_member_host(reader, step), member_list=read_member_list(reader, step))

    def decide(self, facts: MemberHostFacts, step: Step[Params], history: History) -> Decision:
        if blocked := blocked_if_no_quorum(facts.member_list):
            return blocked
        if not facts.member_list.new_id:
            return _blocked_until_added(step.node, step.params.add_step_id)
        if not _is_preview(history) and facts.drop_in_members == facts.member_list.initial_cluster:
            return Done("a drop-in lists all members")
        return Needed(_JOIN_FLAGS, again=True)

    def arguments(self, step: Step[Params], facts: MemberHostFacts) -> Arguments:
        return {"cluster": facts.member_list.initial_cluster}

    def stdin(self, writer: ClusterWriter, step: Step[Params], facts: MemberHostFacts) -> bytes:
        """Return the edited copy of etcd's --config-file, if the service has one."""
        configs = parse_etcd_configs(ask_privately(writer.host(step.node), ETCD_CONFIGS))
        unit = etcd_unit(step.params)
        text = configs.get(unit) if unit else None
        return joining_config(text, facts.member_list.initial_cluster).encode() if text else b""


class RemoveJoinFiles(MemberHostStep):
    """Remove the drop-in again. The member keeps running: it has its data now."""

    name = "member.joined"
    label = "remove the drop-in"
    script_text = script(__file__, "remove_join_files.sh")

    class Params(MemberParams, frozen=True):
        """No parameters."""

    def decide(self, facts: MemberHostFacts, step: Step[Params], history: History) -> Decision:
        if facts.drop_in_members or _is_preview(history):  # a preview comes before the drop-in is added
            return Needed("the member no longer needs it")
        return Done("no drop-in is left")


class StartComponents(MemberHostStep, static_pods.StartStaticPods):
    """Start components on the member's host: etcd, or the API server and its clients."""

    name = "member.start"
    label = "start components"
    releases_leases = False  # the other control plane nodes already hold the leader election Leases

    class Params(MemberParams, frozen=True):
        names: tuple[str, ...]  # static pods
        set_aside_step_id: str = msgspec.field(name="aside")  # "" for static pods other than etcd

    def decide(self, facts: StaticPodFacts, step: Step[Any], history: History) -> Decision:
        """Blocked if the new member would find data."""
        is_about_to_start_etcd = "etcd" in step.params.names and "etcd" not in facts.enabled_components
        if not _is_preview(history) and is_about_to_start_etcd and facts.has_member_dir:
            why = f"{step.node}: {step.params.data_dir} contains data again, because somebody started etcd there"
            return Blocked(
                why, "resume the run, which also moves that data aside", unblocked_by=step.params.set_aside_step_id
            )
        return super().decide(facts, step, history)


class PromoteLearner(MemberListStep):
    """Promote the new member to a voter."""

    # Source: etcd's documentation, "Learner": etcd allows it once the learner has 90 % of the leader's log. With a long
    # log, the rest is a lot, so this step waits until the learner is as close as a healthy follower.

    name = "member.promote"
    label = "promote the learner"

    class Params(MemberParams, frozen=True):
        """No parameters."""

    def decide(self, facts: MemberListFacts, step: Step[Params], history: History) -> Decision:
        if blocked := blocked_if_no_quorum(facts):
            return blocked
        if facts.is_voter:
            return Done(f"member {facts.new_id} votes")
        if _is_preview(history):
            return Needed("once the new member is in sync")
        if not facts.new_id:
            return Blocked(
                f"{step.node} is not in the member list",
                "somebody removed it, so this run cannot finish\n"
                f"on {step.node}, move any /etc/kubernetes/orchestrator-{step.params.plan}/kube-*.yaml back to the "
                "kubelet's manifest directory\n"
                f"then start again: {suggest.orchestrator('etcd replace-member', step.node)}",
            )
        why = "promote it to a voter"
        if facts.lag_entries is None:
            unit = etcd_unit(step.params)
            log = f"`journalctl -u {unit}`" if unit else "etcd's log with `crictl logs`"
            why = f"the new member does not respond: check {log} on {step.node}"
        elif facts.lag_entries > MAX_RAFT_LAG:
            why = f"the new member is {facts.lag_entries} entries behind"
        return Needed(why, again=True)

    def apply(self, writer: ClusterWriter, step: Step[Params], facts: MemberListFacts, run: StepContext) -> None:
        """Promote the learner if it has caught up. Otherwise the runner calls this again, with fresh facts."""
        is_in_sync = facts.lag_entries is not None and facts.lag_entries <= MAX_RAFT_LAG
        if facts.new_id and is_in_sync:
            change_members(writer, step, facts, run, "promote", facts.new_id)
        drop_cached_facts(writer, step.node, facts.responding_node)


class RequireListedMember(MemberListStep):
    """Check that the list of members has not changed, so that the old member can start again."""

    name = "member.listed"
    label = "check the member list"

    class Params(MemberParams, frozen=True):
        """No parameters."""

    def decide(self, facts: MemberListFacts, step: Step[Params], history: History) -> Decision:
        if blocked := blocked_if_no_quorum(facts):
            return blocked
        still_listed = facts.old_ids_still_listed
        removed = [member for member in step.params.old_ids if member not in still_listed]
        if removed or facts.new_id:
            change = f"member {', '.join(removed)} was removed" if removed else f"member {facts.new_id} was added"
            return Blocked(
                f"{change}: the old data on {step.node} no longer belongs to a member, so it cannot be used again",
                f"this run can only be completed: {suggest.orchestrator('resume', step.params.undone_run)}",
            )
        return Done("the list of members has not changed")

    def apply(self, writer: ClusterWriter, step: Step[Params], facts: MemberListFacts, run: StepContext) -> None:
        """Do nothing: this step is Done or Blocked."""


class PutMemberDataBack(MemberHostStep):
    name = "member.back"
    label = "put the old data back"
    script_text = script(__file__, "put_data_back.sh")

    class Params(MemberParams, frozen=True):
        """No parameters."""

    def decide(self, facts: MemberHostFacts, step: Step[Params], history: History) -> Decision:
        if not facts.old_data_saved:
            return Done("the old data is in place")
        return static_pods.needed_or_blocked(facts, step, "put the old data back", "etcd")


class ReturnStaticPods(MemberHostStep):
    """Give the manifests back to the kubelet. Do not wait for the pods: they may have been broken before."""

    name = "member.return"
    label = "start components"
    script_text = script(__file__, "return_static_pods.sh")

    class Params(MemberParams, frozen=True):
        names: tuple[str, ...]

    def decide(self, facts: MemberHostFacts, step: Step[Params], history: History) -> Decision:
        if still_stopped := [name for name in step.params.names if name in facts.stopped_by_run]:
            return Needed(f"start {', '.join(still_stopped)}")
        if facts.kubelet_stopped:
            return Needed("start the kubelet")
        return Done("no unit is kept stopped" if step.params.units else "the manifests are in place")

    def arguments(self, step: Step[Params], facts: MemberHostFacts) -> Arguments:
        return {"names": step.params.names}


class ForgetMemberData(MemberHostStep):
    """Delete the old data, for `etcd cleanup`."""

    name = "member.forget"
    label = "delete the old data"
    script_text = script(__file__, "delete_old_data.sh")

    class Params(MemberParams, frozen=True):
        NEEDS_CONFIRMATION = True  # the operator must confirm the plan, even for a single node

    def decide(self, facts: MemberHostFacts, step: Step[Params], history: History) -> Decision:
        if not facts.old_data_saved:
            return Done("there is no old data")
        if "etcd" not in facts.processes:
            return Blocked(f"{step.node}: etcd is not running", str(suggest.orchestrator("etcd status")))
        return Needed(f"delete the old data ({size(facts.old_data_bytes)})")
