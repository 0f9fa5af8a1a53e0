"""Steps that defragment and compact etcd, and clear its alarm."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

from orchestrator import suggest
from orchestrator.cluster.protocols import ClusterReader, ClusterWriter
from orchestrator.engine.host import check_result
from orchestrator.engine.plan import Blocked, Decision, Done, Facts, Needed, Params, Previous, Step
from orchestrator.engine.runner import StepContext
from orchestrator.maintenance.etcd.hosts import parse_hash, parse_host
from orchestrator.maintenance.etcd.member_changes import ETCDCTL
from orchestrator.maintenance.etcd.members import CORRUPT, find_problems, serves
from orchestrator.maintenance.etcd.queries import ETCD_HASH, ETCD_HOST
from orchestrator.maintenance.etcd.quorum import read_members
from orchestrator.shell import script
from orchestrator.text import size

#: If more of the quota than this is in use, etcd raises the alarm again immediately.
FULL = 0.95

_DEFRAGMENT = script(__file__, "defragment.sh")


class DefragmentParams(Params, frozen=True):
    ACTION = "etcd.defragment"

    share: float  # the fraction of the file that may stay unused
    bytes: int  # skip the member if it has less unused space than this
    always: bool  # ignore both thresholds
    members: tuple[str, ...]  # the nodes of all members


class Defragment:
    """Defragment the member on the node."""

    # Source: etcd's documentation, "Maintenance": the member serves no requests until it has finished.

    params = DefragmentParams

    def probe(self, reader: ClusterReader, step: Step[DefragmentParams]) -> Facts:
        host = parse_host(step.node, reader.ask(step.node, ETCD_HOST))
        status, facts = host.status, read_members(reader, step.params.members)
        problems = find_problems(facts) if len(facts.members) > 1 else ()
        return {
            "size": status.db_size_bytes if status else None,
            "in_use": status.in_use_bytes if status else None,
            "at": host.defragmented_at,
            # NOSPACE does not block this step, because defragmenting is the fix for it.
            "troubles": [problem for problem in problems if not serves(problem) or CORRUPT in problem],
        }

    def decide(self, facts: Facts, step: Step[DefragmentParams], previous: Previous) -> Decision:
        """Block while another member is unhealthy, because this one will be unavailable for a while."""
        if facts["size"] is None:
            return _not_responding(step.node)
        unused = facts["size"] - facts["in_use"]
        done = step.id in previous and previous[step.id]["at"] != facts["at"]
        if step.params.always and done:
            return Done(f"{size(facts['size'])} now")
        if not step.params.always and unused <= max(step.params.share * facts["size"], step.params.bytes):
            return Done(f"{size(unused)} of {size(facts['size'])} unused")
        if facts["troubles"]:
            problems = "; ".join(facts["troubles"])
            return Blocked(f"etcd is not healthy: {problems}", str(suggest.orchestrator("etcd status")))
        return Needed(f"{size(unused)} of {size(facts['size'])} unused")

    def apply(self, writer: ClusterWriter, step: Step[DefragmentParams], facts: Facts, run: StepContext) -> None:
        run.guard()
        _etcdctl(writer, step, _DEFRAGMENT, ("defrag",))
        after = parse_host(step.node, writer.ask(step.node, ETCD_HOST)).status
        run.emit("etcd.defragmented", before_bytes=facts["size"], after_bytes=after.db_size_bytes if after else None)


class CompactParams(Params, frozen=True):
    ACTION = "etcd.compact"

    revision: int  # older revisions are dropped


class Compact:
    params = CompactParams

    def probe(self, reader: ClusterReader, step: Step[CompactParams]) -> Facts:
        known = parse_hash(reader.ask(step.node, ETCD_HASH, "0"))
        return {"compacted": known.compact_revision if known else None}

    def decide(self, facts: Facts, step: Step[CompactParams], previous: Previous) -> Decision:
        if facts["compacted"] is None:
            return _not_responding(step.node)
        if facts["compacted"] >= step.params.revision:
            return Done(f"compacted at {facts['compacted']}")
        return Needed(f"revisions before {step.params.revision} (last compacted at {facts['compacted']})")

    def apply(self, writer: ClusterWriter, step: Step[CompactParams], facts: Facts, run: StepContext) -> None:
        run.guard()
        _etcdctl(writer, step, ETCDCTL, ("compact", "--physical=true", str(step.params.revision)))


class DisarmParams(Params, frozen=True):
    ACTION = "etcd.disarm"
    LOCK = "host"

    members: tuple[str, ...]  # the nodes of all members
    after: str  # the ID of the step that must run first


class DisarmAlarms:
    params = DisarmParams

    def probe(self, reader: ClusterReader, step: Step[DisarmParams]) -> Facts:
        facts = read_members(reader, step.params.members)
        return {"alarms": list(facts.alarms), "share": max((s.full for s in facts.statuses), default=0.0)}

    def decide(self, facts: Facts, step: Step[DisarmParams], previous: Previous) -> Decision:
        """Block if etcd would raise the alarm again immediately."""
        if not facts["alarms"]:
            return Done("no alarm")
        if facts["share"] > FULL:
            return Blocked(
                f"{facts['share']:.0%} of the quota is in use, so etcd would raise the alarm again immediately",
                "delete objects, or raise --quota-backend-bytes in etcd's manifest or unit\n"
                f"to see what uses the space: {suggest.orchestrator('etcd verify last --deep')}",
                until=step.params.after,
            )
        return Needed(", ".join(facts["alarms"]))

    def apply(self, writer: ClusterWriter, step: Step[DisarmParams], facts: Facts, run: StepContext) -> None:
        run.guard()
        _etcdctl(writer, step, ETCDCTL, ("alarm", "disarm"))


def _not_responding(node: str) -> Blocked:
    return Blocked(f"the etcd member on {node} does not respond", str(suggest.orchestrator("etcd status")))


def _etcdctl(writer: ClusterWriter, step: Step[Any], script: str, words: Sequence[str]) -> None:
    host, timeout_s = writer.host(step.node), step.timeout_s or 0.0
    argv = ["sh", "-c", script, "sh", f"{timeout_s:.0f}s", *words]
    done = host.run(argv, timeout_s=timeout_s, repeatable=True)
    check_result(host, done, remedy=f"check etcd's log on {step.node} with crictl logs or journalctl -u etcd")
    for node in {step.node, *getattr(step.params, "members", ())}:
        writer.host(node)  # clears cached facts: every host reported on all members
