"""What a user can do about workloads at risk: fix the cause, or accept the risk."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Sequence

from orchestrator.accepting import accept_flag
from orchestrator.maintenance.drain.forecast.facts import ApplicationForecast
from orchestrator.maintenance.drain.rules.params import AT_RISK
from orchestrator.messages.text import names

#: How many workloads an error lists, and how many a hint accepts by name.
MAX_LISTED = 10
_MAX_ACCEPTED = 5


def remedies(applications: Sequence[ApplicationForecast]) -> list[str]:
    """Return each hint once, with the workloads that it applies to."""
    by_remedy: dict[str, list[str]] = defaultdict(list)
    for each in applications:
        if each.worst_impact.remedy:
            by_remedy[each.worst_impact.remedy].append(each.name)
    return [f"{names(workloads, 2)}: {remedy}" for remedy, workloads in by_remedy.items()][:MAX_LISTED]


def accept_flags(blocking: Sequence[ApplicationForecast]) -> list[str]:
    """Return the flags that accept these workloads: by name, or by verdict if there are many."""
    if len(blocking) <= _MAX_ACCEPTED:
        workloads = ",".join(dict.fromkeys(each.name for each in blocking))
        return [accept_flag(AT_RISK, workloads)] if workloads else []
    verdicts = {impact.verdict_to_accept for each in blocking for impact in each.impacts if impact.verdict_to_accept}
    return sorted(accept_flag(AT_RISK, verdict.shown.replace(" ", "-")) for verdict in verdicts)
