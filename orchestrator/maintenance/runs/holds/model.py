"""A person's decision to pause, continue or give up maintenance, made with `hold`, `unhold` or `abandon`.

Decisions are stored in the cluster, so that a run on any machine sees them. `Records` are the annotations of a Lease in
kube-system, and `hold.SUBJECT` contains the latest decision about a subject, as JSON.
"""

from __future__ import annotations

import re
from collections.abc import Iterable
from datetime import UTC, datetime
from enum import StrEnum

import msgspec

from orchestrator.formats.decoding import decoder
from orchestrator.kube.records import Records
from orchestrator.messages import suggest
from orchestrator.messages.text import printable_line

#: The subject of a hold on the whole cluster. Any other subject is the ID of a run, or the key of a rollout.
CLUSTER = "cluster"


class HoldState(StrEnum):
    """What was decided. These values are stored, so they never change."""

    HELD = "held"
    CONTINUED = "continued"
    ABANDONED = "abandoned"  # final
    UNDONE = "undone"  # a rollout's finished run was undone later


class OperatorDecision(msgspec.Struct, frozen=True):
    """The latest decision about a subject. Never rename a field."""

    subject: str
    state: HoldState
    by: str
    at: float
    reason: str = ""
    #: For a hold on the cluster: the ID of a run that must pause even if it takes no nodes out of service.
    run: str = ""

    @property
    def blocks_work(self) -> bool:
        """Whether no further work may start."""
        return self.state is not HoldState.CONTINUED

    @property
    def unhold_command(self) -> suggest.Suggestion:
        """The command that lifts the hold."""
        if self.subject == CLUSTER:
            return suggest.orchestrator("unhold")
        return suggest.orchestrator("unhold", self.subject)

    def __str__(self) -> str:
        text = f"{self.state} by {self.by} on {datetime.fromtimestamp(self.at, UTC):%Y-%m-%d %H:%M} UTC"
        return printable_line(f"{text}: {self.reason}" if self.reason else text)


def decision_for(records: Records, subject: str) -> OperatorDecision | None:
    """Return the decision about a subject. One that cannot be read counts as HELD."""
    if (text := records.get(f"hold.{subject}")) is None:
        return None
    try:
        return decoder(OperatorDecision).decode(text)
    except msgspec.DecodeError:
        return OperatorDecision(subject, HoldState.HELD, by="somebody", at=0.0, reason="the record cannot be read")


def decisions_in(records: Records) -> tuple[OperatorDecision, ...]:
    """Return the decisions about all subjects."""
    subjects = (name.removeprefix("hold.") for name in records if name.startswith("hold."))
    return tuple(filter(None, (decision_for(records, subject) for subject in subjects)))


def blocking_decision(records: Records, subject: str) -> OperatorDecision | None:
    """Return the decision about a subject if it stops the work."""
    hold = decision_for(records, subject)
    return hold if hold and hold.blocks_work else None


def latest(holds: Iterable[OperatorDecision | None]) -> OperatorDecision | None:
    """Return the newest of several decisions about one subject. Abandoning is final, so it always wins."""
    return max(filter(None, holds), key=lambda hold: (hold.state is HoldState.ABANDONED, hold.at), default=None)


def superseding(hold: OperatorDecision, earlier: OperatorDecision | None) -> OperatorDecision:
    """Date a decision after the one that it replaces, whose author may have had a faster clock.

    Repeating a decision without a reason keeps the earlier reason.
    """
    if earlier is None:
        return hold
    if earlier.state is hold.state and not hold.reason:
        hold = msgspec.structs.replace(hold, reason=earlier.reason)
    return msgspec.structs.replace(hold, at=max(hold.at, earlier.at + 0.001))


def with_decision(hold: OperatorDecision, records: Records) -> Records:
    """Add a decision, unless there is a later one."""
    effective = latest([decision_for(records, hold.subject), hold])
    return {**records, f"hold.{hold.subject}": msgspec.json.encode(effective).decode()}


def abandoned_playbook(records: Records, since: float) -> OperatorDecision | None:
    """Return the decision to abandon a playbook's run after `since`, for callers that cannot know its ID."""
    # The ID of a playbook's run is `play-DATE-TIME-SUFFIX`.
    subjects = (name.removeprefix("hold.") for name in records if re.fullmatch(r"hold\.play-\d{8}-\d{4}-\w{4}", name))
    hold = latest(decision_for(records, subject) for subject in subjects)
    return hold if hold and hold.state is HoldState.ABANDONED and hold.at > since else None
