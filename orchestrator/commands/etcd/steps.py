"""Steps that defragment and compact etcd, and clear its alarm."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

from orchestrator import suggest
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
from orchestrator.maintenance.etcd.members import CORRUPT, find_problems, serves_reads_despite
from orchestrator.maintenance.etcd.queries import ETCD_HASH, ETCD_HOST
from orchestrator.maintenance.etcd.quorum import read_members
from orchestrator.shell import invocation, script
from orchestrator.text import size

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
        share: float  # the fraction of the file that may stay unused
        bytes: int  # skip the member if it has less unused space than this
        always: bool  # ignore both thresholds
        members: tuple[str, ...]  # the nodes of all members

    class Facts(StepFacts, frozen=True, kw_only=True):
        size: int | None = None  # of the database file, in bytes; None if the member does not respond
        in_use: int | None = None
        at: float | None = None  # when the member was last defragmented
        troubles: list[str] = []  # the health problems that block the step

    def probe(self, reader: ClusterReader, step: Step[Params]) -> Facts:
        host = parse_host(step.node, reader.ask(step.node, ETCD_HOST))
        status = host.status
        facts = read_members(reader, step.params.members)
        # A single member has no others that must keep serving in the meantime.
        problems = find_problems(facts) if len(facts.members) > 1 else ()
        if not facts.members and len(step.params.members) > 1:
            problems = ("no member lists the others",)
        return self.Facts(
            size=status.db_size_bytes if status else None,
            in_use=status.in_use_bytes if status else None,
            at=host.defragmented_at,
            # NOSPACE does not block this step, because defragmenting is the fix for it.
            troubles=[problem for problem in problems if not serves_reads_despite(problem) or CORRUPT in problem],
        )

    def decide(self, facts: Facts, step: Step[Params], history: History) -> Decision:
        """Block while another member is unhealthy, because this one will be unavailable for a while."""
        if facts.size is None or facts.in_use is None:
            return _not_responding(step.node)
        unused = facts.size - facts.in_use
        before = recorded(history, step.id, self.Facts)
        defragmented_by_this_run = before is not None and before.at != facts.at
        if step.params.always and defragmented_by_this_run:
            return Done(f"{size(facts.size)} now")
        if not step.params.always and unused <= max(step.params.share * facts.size, step.params.bytes):
            return Done(f"{size(unused)} of {size(facts.size)} unused")
        if facts.troubles:
            problems = "; ".join(facts.troubles)
            return Blocked(f"etcd is not healthy: {problems}", str(suggest.orchestrator("etcd status")))
        return Needed(f"{size(unused)} of {size(facts.size)} unused")

    def apply(self, writer: ClusterWriter, step: Step[Params], facts: Facts, run: StepContext) -> None:
        run.guard()
        _etcdctl(writer, step, _DEFRAGMENT, ("defrag",))
        after = parse_host(step.node, writer.ask(step.node, ETCD_HOST)).status
        run.emit("etcd.defragmented", before_bytes=facts.size, after_bytes=after.db_size_bytes if after else None)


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
    label = "clear the NOSPACE alarm"

    class Params(StepParams, frozen=True):
        LOCK_LOCATION = "host"  # the run's lock is on a host's disk, because the API cannot store it

        members: tuple[str, ...]  # the nodes of all members
        after: str  # the ID of the step that must run first

    class Facts(StepFacts, frozen=True, kw_only=True):
        alarms: list[str] | None  # None if no member responds
        share: float  # the fraction of the quota that the fullest member uses

    def probe(self, reader: ClusterReader, step: Step[Params]) -> Facts:
        facts = read_members(reader, step.params.members)
        share = max((status.quota_usage for status in facts.statuses), default=0.0)
        return self.Facts(alarms=list(facts.alarms) if facts.members else None, share=share)

    def decide(self, facts: Facts, step: Step[Params], history: History) -> Decision:
        """Block if etcd would raise the alarm again immediately."""
        if facts.alarms is None:
            return Needed("no etcd member responds", again=True)
        if not facts.alarms:
            return Done("no alarm")
        if facts.share > MAX_QUOTA_USAGE:
            return Blocked(
                f"{facts.share:.0%} of the quota is in use, so etcd would raise the alarm again immediately",
                "delete objects, or raise --quota-backend-bytes in etcd's manifest or unit\n"
                f"to see what uses the space: {suggest.orchestrator('etcd verify last --deep')}",
                unblocked_by=step.params.after,  # a preview is not blocked while that step is still to be done
            )
        return Needed(", ".join(facts.alarms), again=True)

    def apply(self, writer: ClusterWriter, step: Step[Params], facts: Facts, run: StepContext) -> None:
        if facts.alarms is None:  # no member responds yet; the runner tries again
            return
        run.guard()
        _etcdctl(writer, step, ETCDCTL, ("alarm", "disarm"))


def _not_responding(node: str) -> Blocked:
    return Blocked(f"the etcd member on {node} does not respond", str(suggest.orchestrator("etcd status")))


def _etcdctl(writer: ClusterWriter, step: Step[Any], script: str, args: Sequence[str]) -> None:
    timeout_s = step.timeout_s or 0.0
    argv = invocation(script, timeout=f"{timeout_s:.0f}s", arguments=args)
    remedy = f"check etcd's log on {step.node} with crictl logs or journalctl -u etcd"
    run_command(writer, step.node, argv, timeout_s=timeout_s, remedy=remedy)
    drop_cached_facts(writer, *getattr(step.params, "members", ()))  # every host reported on all members
