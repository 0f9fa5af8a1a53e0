"""Steps that defragment and compact etcd, and clear its alarm."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

import msgspec

from orchestrator.cluster.commands import drop_cached_facts, run_command
from orchestrator.cluster.protocols import ClusterReader, ClusterWriter
from orchestrator.engine.actions import Converge, StepContext
from orchestrator.engine.plan import (
    Blocked,
    Decision,
    Done,
    History,
    Needed,
    Step,
    StepFacts,
    StepParams,
    recorded,
)
from orchestrator.maintenance.etcd.hosts import parse_hash, parse_host
from orchestrator.maintenance.etcd.member_changes import ETCDCTL
from orchestrator.maintenance.etcd.members import CORRUPT, NOSPACE, find_problems
from orchestrator.maintenance.etcd.queries import ETCD_HASH, ETCD_HOST
from orchestrator.maintenance.etcd.quorum import read_members
from orchestrator.messages import suggest
from orchestrator.messages.text import size
from orchestrator.shell import invocation, script

#: If more of the quota than this is in use, etcd raises the alarm again immediately.
MAX_QUOTA_USAGE = 0.95

_LATEST_REVISION = "0"
_DEFRAGMENT = script(__file__, "defragment.sh")


class Defragment(Converge):
    """Defragment the member on the node."""

    # Source: etcd's documentation, "Maintenance": the member serves no requests until it has finished.

    name = "etcd.defragment"
    label = "defragment etcd"

    class Params(StepParams, frozen=True):
        # A member is only defragmented if its unused space exceeds both thresholds.
        min_unused_fraction: float = msgspec.field(name="share")
        min_unused_bytes: int = msgspec.field(name="bytes")
        always: bool  # ignore both thresholds
        members: tuple[str, ...]  # the nodes of all members

    class Facts(StepFacts, frozen=True, kw_only=True):
        size_bytes: int | None = msgspec.field(default=None, name="size")  # None if the member does not respond
        in_use_bytes: int | None = msgspec.field(default=None, name="in_use")
        defragmented_at: float | None = msgspec.field(default=None, name="at")
        problems: list[str] = msgspec.field(default_factory=list, name="troubles")  # those that block the step

    def probe(self, reader: ClusterReader, step: Step[Params]) -> Facts:
        host = parse_host(step.node, reader.ask(step.node, ETCD_HOST))
        status = host.status
        return self.Facts(
            size_bytes=status.db_size_bytes if status else None,
            in_use_bytes=status.in_use_bytes if status else None,
            defragmented_at=host.defragmented_at,
            problems=_problems_that_block_defragmenting(reader, step.params.members),
        )

    def decide(self, facts: Facts, step: Step[Params], history: History) -> Decision:
        """Block while another member is unhealthy, because this one will be unavailable for a while."""
        if facts.size_bytes is None or facts.in_use_bytes is None:
            return _not_responding(step.node)
        unused = facts.size_bytes - facts.in_use_bytes
        before = recorded(history, step.id, self.Facts)
        defragmented_by_this_run = before is not None and before.defragmented_at != facts.defragmented_at
        if defragmented_by_this_run:  # whatever the thresholds: a busy member has unused pages again at once
            return Done(f"{size(facts.size_bytes)} now")
        threshold_bytes = max(step.params.min_unused_fraction * facts.size_bytes, step.params.min_unused_bytes)
        if not step.params.always and unused <= threshold_bytes:
            return Done(f"{size(unused)} of {size(facts.size_bytes)} unused")
        if facts.problems:
            problems = "; ".join(facts.problems)
            return Blocked(f"etcd is not healthy: {problems}", str(suggest.orchestrator("etcd status")))
        return Needed(f"{size(unused)} of {size(facts.size_bytes)} unused")

    def apply(self, writer: ClusterWriter, step: Step[Params], facts: Facts, run: StepContext) -> None:
        run.guard()
        _etcdctl(writer, step, _DEFRAGMENT, ("defrag",), step.params.members)
        after = parse_host(step.node, writer.ask(step.node, ETCD_HOST)).status
        run.emit("etcd.defragmented", before_bytes=facts.size_bytes, after_bytes=after.db_size_bytes if after else None)


def _problems_that_block_defragmenting(reader: ClusterReader, member_nodes: Sequence[str]) -> list[str]:
    etcd = read_members(reader, member_nodes)
    if len(etcd.members) > 1:
        # NOSPACE does not block, because defragmenting is the fix for it.
        return [problem for problem in find_problems(etcd) if not _is_only_nospace(problem)]
    if not etcd.members and len(member_nodes) > 1:
        return ["no member lists the others"]
    return []  # a single member has no others that must keep serving in the meantime


def _is_only_nospace(problem: str) -> bool:
    return NOSPACE in problem and CORRUPT not in problem


class Compact(Converge):
    name = "etcd.compact"
    label = "compact etcd"

    class Params(StepParams, frozen=True):
        revision: int  # older revisions are dropped

    class Facts(StepFacts, frozen=True, kw_only=True):
        compacted: int | None  # the revision of the last compaction; None if the member does not respond

    def probe(self, reader: ClusterReader, step: Step[Params]) -> Facts:
        response = parse_hash(reader.ask(step.node, ETCD_HASH, _LATEST_REVISION))
        return self.Facts(compacted=response.compact_revision if response else None)

    def decide(self, facts: Facts, step: Step[Params], history: History) -> Decision:
        if facts.compacted is None:
            return _not_responding(step.node)
        if facts.compacted >= step.params.revision:
            return Done(f"compacted at {facts.compacted}")
        return Needed(f"revisions before {step.params.revision} (last compacted at {facts.compacted})")

    def apply(self, writer: ClusterWriter, step: Step[Params], facts: Facts, run: StepContext) -> None:
        run.guard()
        _etcdctl(writer, step, ETCDCTL, ("compact", "--physical=true", str(step.params.revision)))


class DisarmAlarms(Converge):
    name = "etcd.disarm"
    label = "clear etcd's alarms"

    class Params(StepParams, frozen=True):
        LOCK_LOCATION = "host"  # the run's lock is on a host's disk, because the API cannot store it

        members: tuple[str, ...]  # the nodes of all members
        after: str  # the ID of the step that must run first
        only_nospace: bool = False  # block on any other alarm, because etcdctl clears them all at once

    class Facts(StepFacts, frozen=True, kw_only=True):
        alarms: list[str] | None  # None if no member responds
        quota_used: float = msgspec.field(name="share")  # the fraction of the quota that the fullest member uses

    def probe(self, reader: ClusterReader, step: Step[Params]) -> Facts:
        facts = read_members(reader, step.params.members)
        quota_used = max((status.quota_usage for status in facts.statuses), default=0.0)
        return self.Facts(alarms=list(facts.alarms) if facts.members else None, quota_used=quota_used)

    def decide(self, facts: Facts, step: Step[Params], history: History) -> Decision:
        """Block if an alarm must stay, or if etcd would raise NOSPACE again immediately."""
        if facts.alarms is None:
            return Needed("no etcd member responds", again=True)
        if not facts.alarms:
            return Done("no alarm")
        other_alarms = [alarm for alarm in facts.alarms if not alarm.startswith(NOSPACE)]
        if step.params.only_nospace and other_alarms:
            return Blocked(
                f"etcd raised the alarm {', '.join(other_alarms)}: the members' data differs",
                str(suggest.orchestrator("etcd status")),
            )
        is_out_of_space = any(alarm.startswith(NOSPACE) for alarm in facts.alarms)
        if is_out_of_space and facts.quota_used > MAX_QUOTA_USAGE:
            return Blocked(
                f"{facts.quota_used:.0%} of the quota is in use, so etcd would raise the alarm again immediately",
                "delete objects, or raise --quota-backend-bytes in etcd's manifest or unit\n"
                f"to see what uses the space: {suggest.orchestrator('etcd verify last --deep')}",
                unblocked_by=step.params.after,  # a preview is not blocked while that step is still to be done
            )
        return Needed(", ".join(facts.alarms), again=True)

    def apply(self, writer: ClusterWriter, step: Step[Params], facts: Facts, run: StepContext) -> None:
        if facts.alarms is None:  # no member responds yet; the runner tries again
            return
        run.guard()
        _etcdctl(writer, step, ETCDCTL, ("alarm", "disarm"), step.params.members)


def _not_responding(node: str) -> Blocked:
    return Blocked(f"the etcd member on {node} does not respond", str(suggest.orchestrator("etcd status")))


def _etcdctl(
    writer: ClusterWriter, step: Step[Any], shell: str, args: Sequence[str], member_nodes: Sequence[str] = ()
) -> None:
    timeout_s = step.timeout_s or 0.0
    argv = invocation(shell, timeout=f"{timeout_s:.0f}s", arguments=args)
    remedy = f"check etcd's log on {step.node} with crictl logs or journalctl -u etcd"
    run_command(writer, step.node, argv, timeout_s=timeout_s, remedy=remedy)
    drop_cached_facts(writer, *member_nodes)  # each one's cached answer includes the status of this member
