"""Steps that permanently remove a node: its etcd member, Kubernetes on its host, and its Node object."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace

import msgspec

from orchestrator import suggest
from orchestrator.cluster.facts import queries
from orchestrator.cluster.facts.host import parse_api
from orchestrator.cluster.facts.sections import define, sections
from orchestrator.cluster.nodes import find_node
from orchestrator.cluster.protocols import ClusterReader, ClusterWriter, JobId
from orchestrator.engine.host import check_result
from orchestrator.engine.parallel import attempt_all
from orchestrator.engine.plan import Blocked, Decision, Done, Facts, Needed, Params, Previous, Step
from orchestrator.engine.runner import StepContext
from orchestrator.errors import FactUnreadable
from orchestrator.maintenance.etcd.member_changes import (
    ETCDCTL,
    MemberListStep,
    MemberParams,
    change_members,
    without_quorum,
)
from orchestrator.maintenance.etcd.membership import lacks_quorum_after
from orchestrator.maintenance.etcd.quorum import ask_members
from orchestrator.maintenance.eviction.cordon_steps import RestoreScheduling, RestoreSchedulingParams
from orchestrator.maintenance.packages.steps import job_status, run_job
from orchestrator.maintenance.poll import poll_until_clear
from orchestrator.shell import script

#: Kubernetes files and processes on a host: none after a reset. No arguments.
LEFT = define("left", script(__file__, "list_left.sh"), 30.0)
#: Where the host's kubelet reaches the API. No arguments.
SERVER = define("kubelet-server", script(__file__, "kubelet_server.sh"), 30.0)
#: How long to wait for volumes. Those of DaemonSets stay attached until the reset.
DETACH_S = 120.0
#: The file that makes a kubelet a node's. Source: kubeadm's documentation, "Implementation details".
KUBELET = "/etc/kubernetes/kubelet.conf"
#: Stops the API server before its etcd member is removed, so that it does not keep clients waiting. A kubelet would
#: start it again. Source: kube-apiserver, on SIGTERM, leaves the endpoints of the Service `kubernetes`.
STOP_API_SERVER = script(__file__, "stop_api_server.sh")
START_KUBELET = ("systemctl", "start", "kubelet")
RESET = script(__file__, "reset_host.sh")


def repair_api_hint() -> str:
    """Return the hint for a removal that would leave no working API server."""
    return f"fix another API server first: {suggest.orchestrator('doctor')}"


def ask_api_servers(reader: ClusterReader, names: Sequence[str]) -> tuple[str, list[str]]:
    """Return why none of these nodes has a working API server, or "", and which hosts are reachable."""
    answers = attempt_all(names, lambda name: parse_api(reader.ask(name, queries.API, "0"))[0])
    problems = [f"{answer.item}: {answer.error or answer.value}" for answer in answers if answer.error or answer.value]
    listed = "; ".join(problems) or "there is no other control plane node"
    why = f"no working API server would be left: {listed}" if len(problems) == len(names) else ""
    return why, [answer.item for answer in answers if not answer.error]


class DetachParams(Params, frozen=True):
    """No parameters: the step waits for all volumes of its node."""

    ACTION = "remove.detach"


class WaitForVolumes:
    """Wait until the volumes of evicted pods are detached, while the kubelet can still unmount them."""

    params = DetachParams
    only_waits = True

    def __init__(self) -> None:
        self._waited: set[str] = set()  # ids of the steps that waited long enough in this process

    def probe(self, reader: ClusterReader, step: Step[DetachParams]) -> Facts:
        return {"attached": list(reader.node(step.node).attached_volumes)}

    def decide(self, facts: Facts, step: Step[DetachParams], previous: Previous) -> Decision:
        """Done without volumes, or after the wait."""
        if not facts:
            return Needed("wait until volumes are detached")
        if not facts["attached"]:
            return Done("no volume is attached")
        why = f"attached: {', '.join(facts['attached'][:5])}"
        return Done(f"{why}; the reset unmounts them") if step.id in self._waited else Needed(why)

    def apply(self, writer: ClusterWriter, step: Step[DetachParams], facts: Facts, run: StepContext) -> None:
        def attached() -> str:
            return ", ".join(writer.node(step.node).attached_volumes)

        poll_until_clear(run, attached, DETACH_S)
        self._waited.add(step.id)


class LeaveEtcdParams(MemberParams, frozen=True):
    """The node's member. `old` has its ids when the plan was made; `others` is not used."""

    ACTION = "remove.member"

    unreachable: bool = False  # the host is down


class LeaveEtcd(MemberListStep):
    """Remove the node's member from the etcd cluster, while it still runs: two members need each other to agree."""

    params = LeaveEtcdParams

    def probe(self, reader: ClusterReader, step: Step[LeaveEtcdParams]) -> Facts:
        asked = _asking_others(reader, step)
        _, facts = ask_members(reader, asked.params.others)
        leaders = {f"{status.leader:x}" for status in facts.statuses}
        voters = {m.id for m in facts.members if not m.learner and f"{m.id:x}" not in step.params.old}
        heirs = sorted((s for s in facts.statuses if s.id in voters), key=lambda s: -s.raft_applied)
        return {
            **super().probe(reader, asked),
            "risk": lacks_quorum_after(facts, step.params.old) if facts.members else "",
            "last_api": ask_api_servers(reader, asked.params.others)[0],
            "leads": bool(leaders & set(step.params.old)),
            "heir": f"{heirs[0].id:x}" if heirs else "",
        }

    def decide(self, facts: Facts, step: Step[LeaveEtcdParams], previous: Previous) -> Decision:
        """Blocked if the remaining members would have no healthy majority, or no API server would work."""
        if blocked := without_quorum(facts):
            return blocked
        if not facts["old"]:
            return Done("the node has no etcd member")
        if facts["risk"]:
            return Blocked(
                f"{step.node} cannot leave etcd: {facts['risk']}",
                f"fix etcd first: {suggest.orchestrator('etcd status')}",
            )
        if facts["last_api"]:
            return Blocked(facts["last_api"], repair_api_hint())
        lead = "transfer leadership, then " if facts["leads"] else ""
        return Needed(f"{lead}remove member {', '.join(facts['old'])}", again=True)

    def apply(self, writer: ClusterWriter, step: Step[LeaveEtcdParams], facts: Facts, run: StepContext) -> None:
        asked = _asking_others(writer, step)
        if facts["leads"]:
            run.guard()
            host = writer.host(step.node)  # only the leader can transfer leadership
            argv = ["sh", "-c", ETCDCTL, "sh", "20s", "move-leader", facts["heir"]]
            check_result(
                host,
                host.run(argv, timeout_s=60.0),
                remedy=f"check `{suggest.orchestrator('etcd status')}`, then resume",
            )
        for name in asked.params.others:
            writer.host(name)  # drops cached facts
        facts = self.probe(writer, step)
        if isinstance(self.decide(facts, step, {}), Needed) and not facts["leads"]:
            if not step.params.unreachable:
                run.guard()
                writer.host(step.node).run(["sh", "-c", STOP_API_SERVER], timeout_s=60.0, repeatable=True)
            for member in facts["old"]:
                change_members(writer, asked, facts, run, "remove", member)


def _asking_others(reader: ClusterReader, step: Step[LeaveEtcdParams]) -> Step[LeaveEtcdParams]:
    """Return the step with the cluster's current control plane nodes, because some may have joined or left."""
    others = _other_control_planes(reader, step.node)
    return replace(step, params=msgspec.structs.replace(step.params, others=others))


def _other_control_planes(reader: ClusterReader, node: str) -> tuple[str, ...]:
    return tuple(n.name for n in reader.nodes() if n.control_plane and n.name != node)


class ResetHostParams(Params, frozen=True):
    """`drained`: the id of the step that drains the node."""

    ACTION = "remove.reset"

    drained: str


class ResetHost:
    """Run `kubeadm reset` on the host, and remove what that leaves."""

    params = ResetHostParams

    def probe(self, reader: ClusterReader, step: Step[ResetHostParams]) -> Facts:
        answer, job = sections(reader.ask(step.node, LEFT)), job_status(reader, step)
        if "end" not in answer:
            raise FactUnreadable(f"{step.node}: the output is incomplete", remedy=f"check {step.node}, then resume")
        left = [section.words[0] for section in answer.get("left", ())]
        serves = "kube-apiserver" in left  # with etcd on other machines, no earlier step has stopped it
        return {
            "left": left,
            "last_api": ask_api_servers(reader, _other_control_planes(reader, step.node))[0] if serves else "",
            "trace": job.state,
            "rc": job.rc,
            "unschedulable": reader.node(step.node).unschedulable,
        }

    def decide(self, facts: Facts, step: Step[ResetHostParams], previous: Previous) -> Decision:
        """Blocked while the node is schedulable, or has the last working API server."""
        finished = facts["trace"] == "absent" or (facts["trace"] == "ended" and facts["rc"] == 0)
        if finished and not facts["left"]:
            return Done("the host is clean")
        why = "also removes network rules, CNI configuration and kubeconfigs"
        if not facts["unschedulable"]:
            return Blocked(
                f"{step.node} is not cordoned", "resume the run, which drains it", until=step.params.drained, then=why
            )
        if facts["last_api"]:
            return Blocked(facts["last_api"], repair_api_hint())
        return Needed(f"{why}; left: {', '.join(facts['left'][:5])}" if previous and facts["left"] else why)

    def apply(self, writer: ClusterWriter, step: Step[ResetHostParams], facts: Facts, run: StepContext) -> None:
        run.guard()
        # A successful reset is repeated if Kubernetes files or processes came back.
        done = run_job(writer, step, ["sh", "-c", RESET], run, restart=facts["trace"] == "ended")
        remedy = f"find out why `kubeadm reset` fails on {step.node}, then resume"
        check_result(writer.host(step.node), done, remedy=remedy)


class DeleteNodeParams(Params, frozen=True):
    """No parameters: the step's node is deleted."""

    ACTION = "remove.node"
    CONFIRMED = True
    RESULT = "removed"


class DeleteNode:
    """Delete the Node object. The control plane then deletes its lease, its pods and their volume attachments."""

    params = DeleteNodeParams

    def probe(self, reader: ClusterReader, step: Step[DeleteNodeParams]) -> Facts:
        node = find_node(reader, step.node)
        return {"uid": node.uid if node else ""}

    def decide(self, facts: Facts, step: Step[DeleteNodeParams], previous: Previous) -> Decision:
        """Done when it is gone, even if another node has since joined under its name."""
        before = previous.get(step.id, facts)
        if not facts["uid"] or facts["uid"] != before["uid"]:
            return Done("deleted")
        return Needed("delete the Node object", again=True)

    def apply(self, writer: ClusterWriter, step: Step[DeleteNodeParams], facts: Facts, run: StepContext) -> None:
        run.guard()
        writer.delete_node(writer.node(step.node))


class ReturnNodeParams(RestoreSchedulingParams, frozen=True):
    """What the run has started and cannot undo: the IDs of the node's member, and of the step that resets the host."""

    ACTION = "remove.return"
    EXPLAINS = True  # nodes that the run removed cannot return to service

    old: tuple[str, ...] = ()
    reset: str = ""
    halted: bool = False  # the run may have stopped the kubelet


class ReturnNode:
    """Undo the run's cordon, unless the node is already partly removed."""

    params = ReturnNodeParams

    def __init__(self) -> None:
        self._cordon = RestoreScheduling()

    def probe(self, reader: ClusterReader, step: Step[ReturnNodeParams]) -> Facts:
        if lost := _lost_part(reader, step):
            return {"lost": lost}
        halted = step.params.halted and "halted" in sections(reader.ask(step.node, LEFT))
        return {"lost": "", "halted": halted, **self._cordon.probe(reader, step)}

    def decide(self, facts: Facts, step: Step[ReturnNodeParams], previous: Previous) -> Decision:
        """Leave a partly removed node alone."""
        if facts["lost"]:
            return Done(f"cannot be undone: {facts['lost']}")
        if facts["halted"]:
            return Needed("start the kubelet, which that run stopped")
        return self._cordon.decide(facts, step.read(RestoreSchedulingParams), previous)

    def apply(self, writer: ClusterWriter, step: Step[ReturnNodeParams], facts: Facts, run: StepContext) -> None:
        if facts["halted"]:
            run.guard()
            host = writer.host(step.node)
            check_result(
                host, host.run(START_KUBELET, timeout_s=60.0), remedy=f"check `journalctl -u kubelet` on {step.node}"
            )
            facts = self.probe(writer, step)
        if isinstance(self.decide(facts, step, {}), Needed):
            self._cordon.apply(writer, step, facts, run)


def _lost_part(reader: ClusterReader, step: Step[ReturnNodeParams]) -> str:
    """Return which part of the node was removed, and what to do next; "" if it is intact."""
    node, p = step.node, step.params
    if not find_node(reader, node):
        return f"it has left the cluster; to join it again: {suggest.orchestrator('node add HOST --role ROLE')}"
    remedy = f"; to complete the removal: {suggest.orchestrator('node remove', node)}"
    if p.reset:
        left = sections(reader.ask(node, LEFT)).get("left", ())
        started = reader.job_status(node, JobId(p.plan, p.reset)).state != "absent"
        if started or KUBELET not in {section.words[0] for section in left}:
            return f"its host was reset{remedy}"
    if p.old:
        _, facts = ask_members(reader, _other_control_planes(reader, node))
        if not set(p.old) <= {f"{m.id:x}" for m in facts.members}:
            return f"its etcd member was removed{remedy}"
    return ""
