"""Steps that permanently remove a node: its etcd member, Kubernetes on its host, and its Node object."""

from __future__ import annotations

import re
from collections.abc import Sequence
from dataclasses import replace
from typing import Any, NamedTuple

import msgspec

from orchestrator.cluster.commands import drop_cached_facts, run_command
from orchestrator.cluster.facts import queries
from orchestrator.cluster.facts.host import parse_api
from orchestrator.cluster.facts.kubeadm import load_yaml_mapping
from orchestrator.cluster.facts.sections import Sections, define, sections
from orchestrator.cluster.nodes import find_node
from orchestrator.cluster.protocols import ClusterReader, ClusterWriter, JobId
from orchestrator.engine.actions import Converge, StepContext, Tools
from orchestrator.engine.host import check_result
from orchestrator.engine.parallel import attempt_all
from orchestrator.engine.plan import (
    Blocked,
    Decision,
    Done,
    History,
    Needed,
    Step,
    StepEffect,
    StepFacts,
    StepParams,
    recorded,
)
from orchestrator.errors import FactUnreadable
from orchestrator.maintenance.drain.cordon_steps import CordonFacts, UndoCordon
from orchestrator.maintenance.etcd.member_changes import (
    ETCDCTL,
    MemberListFacts,
    MemberListStep,
    MemberParams,
    blocked_if_no_quorum,
    change_members,
    read_member_list,
)
from orchestrator.maintenance.etcd.members import EtcdFacts
from orchestrator.maintenance.etcd.membership import why_removal_loses_quorum
from orchestrator.maintenance.etcd.quorum import first_responding_member_list
from orchestrator.maintenance.kubeadm.api_address.steps import start_keepalived
from orchestrator.maintenance.kubeadm.api_address.survey import read_addresses
from orchestrator.maintenance.kubeadm.packages.steps import job_status, run_job
from orchestrator.maintenance.kubeadm.site.survey import list_paths
from orchestrator.maintenance.rolling.volume_steps import GRACE_S, AwaitDetach
from orchestrator.messages import suggest
from orchestrator.shell import invocation, script

#: Kubernetes files and processes on a host: none after a reset. No arguments.
LEFTOVERS = define("left", script(__file__, "list_left.sh"), 30.0)
#: Where the host's kubelet reaches the API. No arguments.
SERVER = define("kubelet-server", script(__file__, "kubelet_server.sh"), 30.0)
#: Exists as long as the host is joined. Source: kubeadm's documentation, "Implementation details".
KUBELET_KUBECONFIG = "/etc/kubernetes/kubelet.conf"
#: Stops the API server before its etcd member is removed, so that it does not keep clients waiting. Also stops the
#: kubelet, which would restart it.
#: Source: kube-apiserver, on SIGTERM, leaves the endpoints of the Service `kubernetes`.
STOP_API_SERVER = script(__file__, "stop_api_server.sh")
START_KUBELET = ("systemctl", "start", "kubelet")
RESET = script(__file__, "reset_host.sh")
DELETE_FILES = script(__file__, "delete_files.sh")
#: Captures the flag's value, on a line that is not commented out.
_CRI_SOCKET_FLAG = re.compile(r"""^[^#\n]*--container-runtime-endpoint[= ]([^\s"']+)""", re.MULTILINE)


def repair_api_hint() -> str:
    """Return the hint for a removal that would leave no working API server."""
    return f"fix another API server first: {suggest.orchestrator('doctor')}"


class ApiServers(NamedTuple):
    """The state of the API servers that remain after a removal."""

    problem: str  # why none of them works; "" if one does
    reachable_hosts: list[str]


def check_api_servers(reader: ClusterReader, names: Sequence[str]) -> ApiServers:
    """Check that at least one of these nodes has a working API server."""

    def read_problem(name: str) -> str:
        problem, _version = parse_api(reader.ask(name, queries.API, queries.CHECK_ONCE))
        return problem

    outcomes = attempt_all(names, read_problem)
    reachable = [outcome.item for outcome in outcomes if not outcome.error]
    # The error of the connection to the host, or else its API server's problem.
    problems = {outcome.item: outcome.error or outcome.value for outcome in outcomes}
    one_works = any(not problem for problem in problems.values())
    if one_works:
        return ApiServers(problem="", reachable_hosts=reachable)
    details = "; ".join(f"{name}: {problem}" for name, problem in problems.items())
    reason = details or "there is no other control plane node"
    return ApiServers(problem=f"no working API server would be left: {reason}", reachable_hosts=reachable)


class WaitForVolumes(AwaitDetach):
    """Wait until the volumes of evicted pods are detached, but not for long: the reset unmounts what is left."""

    name = "remove.detach"

    class Params(StepParams, frozen=True):
        """No parameters: the step waits for all volumes of its node."""

    def decide(self, facts: AwaitDetach.Facts, step: Step[Any], history: History) -> Decision:
        """Done without volumes, or after the wait."""
        if not facts.attached:
            return Done("no volume is attached")
        why = f"attached: {', '.join(facts.attached[:5])}"
        return Done(f"{why}; the reset unmounts them") if facts.waited_s >= GRACE_S else Needed(why)


class LeaveEtcd(MemberListStep):
    """Remove the node's member while it still runs: in a two-member cluster, the removal needs both votes."""

    name = "remove.member"
    label = "remove the etcd member"

    class Params(MemberParams, frozen=True):
        """The node's member. `old_ids` has its ids when the plan was made; `others` is filled in at run time."""

        CHANGES = StepEffect.MEMBER

        unreachable: bool = False  # the host is down
        drain_step_id: str = ""  # "" if the node is not drained, and in the journals of 0.3.0 and earlier

    class Facts(MemberListFacts, frozen=True, kw_only=True):
        is_in_service: bool = False  # the node should be drained, but is schedulable
        quorum_problem: str = msgspec.field(default="", name="risk")  # why the others would have no quorum
        api_problem: str = msgspec.field(default="", name="last_api")  # why no API server would be left
        is_leader: bool = msgspec.field(default=False, name="leads")  # the node's member is the leader
        next_leader: str = msgspec.field(default="", name="heir")  # the ID of the member that should lead next

    def probe(self, reader: ClusterReader, step: Step[Params]) -> Facts:
        step = _with_current_control_planes(reader, step)
        ids_to_remove = step.params.old_ids
        _, etcd = first_responding_member_list(reader, step.params.others)
        drained_node = find_node(reader, step.node) if step.params.drain_step_id else None
        return self.Facts(
            **msgspec.structs.asdict(read_member_list(reader, step)),
            is_in_service=drained_node is not None and not drained_node.unschedulable,
            quorum_problem=why_removal_loses_quorum(etcd, ids_to_remove) if etcd.members else "",
            api_problem=check_api_servers(reader, step.params.others).problem,
            is_leader=any(f"{status.leader:x}" in ids_to_remove for status in etcd.statuses),
            next_leader=_next_leader(etcd, ids_to_remove),
        )

    def decide(self, facts: Facts, step: Step[Params], history: History) -> Decision:
        return self._decide_removal(facts, step)

    def _decide_removal(self, facts: Facts, step: Step[Params]) -> Decision:
        """Blocked if the remaining members would have no healthy majority, or no API server would work."""
        if blocked := blocked_if_no_quorum(facts):
            return blocked
        still_listed_ids = facts.old_ids_still_listed
        if not still_listed_ids:
            return Done("the node has no etcd member")
        if facts.quorum_problem:
            return Blocked(
                f"{step.node} cannot leave etcd: {facts.quorum_problem}",
                f"fix etcd first: {suggest.orchestrator('etcd status')}",
            )
        if facts.api_problem:
            return Blocked(facts.api_problem, repair_api_hint())
        lead = "transfer leadership, then " if facts.is_leader else ""
        description = f"{lead}remove member {', '.join(still_listed_ids)}"
        return _not_cordoned(step, description) if facts.is_in_service else Needed(description, again=True)

    def apply(self, writer: ClusterWriter, step: Step[Params], facts: Facts, run: StepContext) -> None:
        step = _with_current_control_planes(writer, step)
        if facts.is_leader:
            run.guard()
            _transfer_leadership(writer, step.node, facts.next_leader)

        # A removal cannot be undone, so check again right before it. After an early return, the runner decides again.
        drop_cached_facts(writer, *step.params.others)
        fresh_facts = self.probe(writer, step)
        if fresh_facts.is_leader:  # the transfer has not taken effect yet
            return
        is_safe_and_needed = isinstance(self._decide_removal(fresh_facts, step), Needed)
        if is_safe_and_needed:
            self._remove_member(writer, step, fresh_facts, run)

    def _remove_member(self, writer: ClusterWriter, step: Step[Params], facts: Facts, run: StepContext) -> None:
        """Stop the node's API server, and remove its member."""
        if not step.params.unreachable:
            run.guard()
            # The result is ignored: this only spares clients a wait, and the removal does not depend on it.
            writer.host(step.node).run(invocation(STOP_API_SERVER), timeout_s=60.0, repeatable=True)
        for member_id in facts.old_ids_still_listed:
            change_members(writer, step, facts, run, "remove", member_id)


def _transfer_leadership(writer: ClusterWriter, leader_node: str, next_leader_id: str) -> None:
    """Run etcdctl on the leader's node, because only the leader can transfer leadership."""
    argv = invocation(ETCDCTL, timeout="20s", arguments=["move-leader", next_leader_id])
    remedy = f"check `{suggest.orchestrator('etcd status')}`, then resume"
    run_command(writer, leader_node, argv, timeout_s=60.0, remedy=remedy, repeatable=False)


def _not_cordoned(step: Step[Any], description: str) -> Blocked:
    """Block a step until the node is drained. A preview shows `description` if the drain is still to come."""
    return Blocked(
        f"{step.node} is not cordoned",
        "resume the run, which drains it",
        unblocked_by=step.params.drain_step_id,
        preview_reason=description,
    )


def _next_leader(etcd: EtcdFacts, ids_to_remove: Sequence[str]) -> str:
    """Return the hex ID of the remaining voter that is most up to date; "" if none responds."""
    voters = {member.id: member for member in etcd.members if not member.learner and member.hex_id not in ids_to_remove}
    statuses = [status for status in etcd.statuses if status.id in voters]
    if not statuses:
        return ""
    most_current = max(statuses, key=lambda status: status.raft_applied)
    return voters[most_current.id].hex_id


def _with_current_control_planes(reader: ClusterReader, step: Step[LeaveEtcd.Params]) -> Step[LeaveEtcd.Params]:
    """Return the step with the cluster's current control plane nodes, because some may have joined or left."""
    others = _other_control_planes(reader, step.node)
    return replace(step, params=msgspec.structs.replace(step.params, others=others))


def _other_control_planes(reader: ClusterReader, node: str) -> tuple[str, ...]:
    return tuple(n.name for n in reader.nodes() if n.control_plane and n.name != node)


class ResetHost(Converge):
    """Run `kubeadm reset` on the host, and remove what that leaves."""

    name = "remove.reset"
    label = "kubeadm reset"

    class Params(StepParams, frozen=True):
        drain_step_id: str = msgspec.field(name="drained")

        def data_loss(self) -> str:
            """Return what the step discards."""
            return "what Kubernetes has stored on the nodes that are reset"

    class Facts(StepFacts, frozen=True, kw_only=True):
        left: list[str] = []  # the files and processes of Kubernetes on the host
        api_problem: str = msgspec.field(default="", name="last_api")  # why no API server would be left
        job_state: str = msgspec.field(default="absent", name="trace")  # the `JobStatus.state` of the reset
        rc: int = 0
        unschedulable: bool = False
        socket: str = ""  # of the kubelet's container runtime

    def probe(self, reader: ClusterReader, step: Step[Params]) -> Facts:
        output = sections(reader.ask(step.node, LEFTOVERS))
        job = job_status(reader, step)
        if "end" not in output:
            raise FactUnreadable(f"{step.node}: the output is incomplete", remedy=f"check {step.node}, then resume")
        leftovers = _leftovers_in(output)
        api_problem = ""
        if "kube-apiserver" in leftovers:  # with an external etcd, no earlier step has stopped it
            api_problem = check_api_servers(reader, _other_control_planes(reader, step.node)).problem
        return self.Facts(
            left=leftovers,
            api_problem=api_problem,
            job_state=job.state,
            rc=job.rc,
            unschedulable=reader.node(step.node).unschedulable,
            socket=cri_socket(output),
        )

    def decide(self, facts: Facts, step: Step[Params], history: History) -> Decision:
        """Blocked while the node is schedulable, or has the last working API server."""
        has_no_job = facts.job_state == "absent"
        job_succeeded = facts.job_state == "ended" and facts.rc == 0
        if (has_no_job or job_succeeded) and not facts.left:
            return Done("the host is clean")
        description = "also removes network rules and CNI configuration"  # follows the label
        if not facts.unschedulable:
            return _not_cordoned(step, description)
        if facts.api_problem:
            return Blocked(facts.api_problem, repair_api_hint())
        if history.has_started and facts.left:
            return Needed(f"{description}; left: {', '.join(facts.left[:5])}")
        return Needed(description)

    def apply(self, writer: ClusterWriter, step: Step[Params], facts: Facts, run: StepContext) -> None:
        run.guard()
        # A resume must use the same arguments to find the job, but by then the reset may have deleted the kubelet's
        # configuration. So use the socket from before the first attempt.
        socket = run.first_facts(facts).socket
        argv = invocation(RESET, socket=socket) if socket else invocation(RESET)
        # A successful reset is repeated if Kubernetes files or processes came back.
        done = run_job(writer, step, argv, run, restart=facts.job_state == "ended")
        remedy = f"find out why `kubeadm reset` fails on {step.node}, then resume"
        check_result(writer.host(step.node), done, remedy=remedy)


def _leftovers_in(output: Sections) -> list[str]:
    """Return the files and processes in the answer to `LEFTOVERS`."""
    return [section.fields[0] for section in output.get("left", ())]


def cri_socket(output: Sections) -> str:
    """Return the socket of the kubelet's container runtime from the answer to `LEFTOVERS`; "" if it is not set."""
    # Source: kubeadm, `DetectCRISocket`. Old versions write a flag of the kubelet, new ones its configuration.
    flags = "\n".join(section.text for section in output.get("kubelet-flags", ()))
    sockets = _CRI_SOCKET_FLAG.findall(flags)
    for section in output.get("kubelet-config", ()):
        sockets.append((load_yaml_mapping(section.text) or {}).get("containerRuntimeEndpoint"))
    return str(next(filter(None, sockets), ""))


class DeleteSiteFiles(Converge):
    """Delete the files that administrators added and `kubeadm reset` leaves, such as keys for encryption at rest."""

    name = "remove.files"
    label = "delete the site's files"

    class Params(StepParams, frozen=True):
        """`files`: those of which a remaining control plane node had an identical copy."""

        files: tuple[str, ...]

    class Facts(StepFacts, frozen=True, kw_only=True):
        left: list[str] = []

    def probe(self, reader: ClusterReader, step: Step[Params]) -> Facts:
        return self.Facts(left=list(list_paths(reader, step.node, step.params.files).existing))

    def decide(self, facts: Facts, step: Step[Params], history: History) -> Decision:
        return Needed(f"delete {', '.join(facts.left)}") if facts.left else Done("deleted")

    def apply(self, writer: ClusterWriter, step: Step[Params], facts: Facts, run: StepContext) -> None:
        run.guard()
        remedy = f"delete {', '.join(facts.left)} on {step.node}, then resume"
        run_command(writer, step.node, invocation(DELETE_FILES, files=facts.left), timeout_s=60.0, remedy=remedy)


class DeleteNode(Converge):
    """Delete the Node object. The control plane then deletes its lease, its pods and their volume attachments."""

    name = "remove.node"
    label = "delete the Node object"

    class Params(StepParams, frozen=True):
        """No parameters: the step's node is deleted."""

        CHANGES = StepEffect.NODE_DELETED

        NEEDS_CONFIRMATION = True  # the user must confirm the plan, even for a single node
        RESULT_VERB = "removed"  # what the run reports for this node

    class Facts(StepFacts, frozen=True, kw_only=True):
        uid: str = ""  # of the Node object; "" without one

    def probe(self, reader: ClusterReader, step: Step[Params]) -> Facts:
        node = find_node(reader, step.node)
        return self.Facts(uid=node.uid if node else "")

    def decide(self, facts: Facts, step: Step[Params], history: History) -> Decision:
        """Done when it is gone, even if another node has since joined under its name."""
        before = recorded(history, step.id, self.Facts) or facts
        if not facts.uid or facts.uid != before.uid:
            return Done("deleted")
        return Needed("delete the Node object", again=True)

    def apply(self, writer: ClusterWriter, step: Step[Params], facts: Facts, run: StepContext) -> None:
        run.guard()
        writer.delete_node(writer.node(step.node))


class ReturnNode(Converge):
    """Undo the run's cordon, unless the node is already partly removed."""

    name = "remove.return"
    label = "return to service"

    class Params(UndoCordon.Params, frozen=True):
        """What the removal had started, so that `probe` can tell whether it is reversible."""

        SHOWS_DONE_REASON = True  # the reason of Done, such as "cannot be undone", becomes the node's result

        member_ids: tuple[str, ...] = msgspec.field(name="old", default=())
        #: The ID of the reset step; "" if it has not started.
        reset_step_id: str = msgspec.field(name="reset", default="")
        may_have_stopped_kubelet: bool = msgspec.field(name="halted", default=False)
        may_have_stopped_keepalived: bool = msgspec.field(name="keepalived", default=False)

    class Facts(CordonFacts, frozen=True, kw_only=True):
        why_irreversible: str = msgspec.field(default="", name="lost")  # what is gone, and what to do next
        kubelet_stopped: bool = msgspec.field(name="halted", default=False)
        keepalived_stopped: bool = msgspec.field(name="paused", default=False)

    def __init__(self, tools: Tools | None = None) -> None:
        super().__init__(tools)
        self._cordon = UndoCordon(tools)

    def probe(self, reader: ClusterReader, step: Step[Params]) -> Facts:
        if why := _why_irreversible(reader, step):
            return self.Facts(why_irreversible=why)
        params = step.params
        kubelet_stopped = params.may_have_stopped_kubelet and "halted" in sections(reader.ask(step.node, LEFTOVERS))
        keepalived_stopped = params.may_have_stopped_keepalived and read_addresses(reader, step.node).keepalived_paused
        return self.Facts(
            **msgspec.structs.asdict(self._cordon.probe(reader, step)),
            kubelet_stopped=kubelet_stopped,
            keepalived_stopped=keepalived_stopped,
        )

    def decide(self, facts: Facts, step: Step[Params], history: History) -> Decision:
        """Leave a partly removed node alone."""
        if facts.why_irreversible:
            return Done(f"cannot be undone: {facts.why_irreversible}")
        if facts.kubelet_stopped:
            return Needed("start the kubelet, which that run stopped")
        if facts.keepalived_stopped:
            return Needed("start keepalived, which that run stopped")
        return self._cordon.decide(facts, step.with_typed_params(UndoCordon.Params), history)

    def apply(self, writer: ClusterWriter, step: Step[Params], facts: Facts, run: StepContext) -> None:
        if facts.kubelet_stopped:
            run.guard()
            remedy = f"check `journalctl -u kubelet` on {step.node}"
            run_command(writer, step.node, START_KUBELET, timeout_s=60.0, remedy=remedy)
            facts = self.probe(writer, step)
        if facts.keepalived_stopped:
            run.guard()
            start_keepalived(writer, step.node)
            facts = self.probe(writer, step)
        # With the services running again, only the cordon can be left to undo.
        needs_uncordon = isinstance(self.decide(facts, step, History()), Needed)
        if needs_uncordon:
            self._cordon.apply(writer, step, facts, run)


def _why_irreversible(reader: ClusterReader, step: Step[ReturnNode.Params]) -> str:
    """Return which part of the node was removed, and what to do next; "" if it is intact."""
    node = step.node
    params = step.params
    if not find_node(reader, node):
        return f"it has left the cluster; to join it again: {suggest.orchestrator('node add HOST --role ROLE')}"
    remedy = f"; to complete the removal: {suggest.orchestrator('node remove', node)}"
    if params.reset_step_id:
        leftovers = _leftovers_in(sections(reader.ask(node, LEFTOVERS)))
        started = reader.job_status(node, JobId(params.plan, params.reset_step_id)).state != "absent"
        if started or KUBELET_KUBECONFIG not in leftovers:
            return f"its host was reset{remedy}"
    if params.member_ids:
        _, etcd = first_responding_member_list(reader, _other_control_planes(reader, node))
        if not etcd.members:
            raise FactUnreadable(
                f"cannot tell whether {node} is still an etcd member: no other member responds",
                remedy=f"fix etcd first: {suggest.orchestrator('etcd status')}",
            )
        missing_ids = set(params.member_ids) - {member.hex_id for member in etcd.members}
        if missing_ids:
            return f"its etcd member was removed{remedy}"
    return ""
