"""The drain options that the settings file, playbooks and command lines share."""

from __future__ import annotations

import re

from orchestrator.errors import BadUsage

#: The settings of drains. A setting applies to the options that have its variable, whatever their flags are called.
DRAIN_VARIABLES = {
    "force-drain": "ORCHESTRATOR_FORCE_DRAIN",
    "delete-emptydir-data": "ORCHESTRATOR_DELETE_EMPTYDIR_DATA",
    "grace-period": "ORCHESTRATOR_GRACE_PERIOD",
    "drain-timeout": "ORCHESTRATOR_DRAIN_TIMEOUT",
    "replacement-timeout": "ORCHESTRATOR_REPLACEMENT_TIMEOUT",
    "interrupt": "ORCHESTRATOR_INTERRUPT",
    "accept-at-risk": "ORCHESTRATOR_DESPITE",
    "move-first": "ORCHESTRATOR_MOVE_FIRST",
    "move-first-of": "ORCHESTRATOR_MOVE_FIRST_OF",
    "wait-for-jobs": "ORCHESTRATOR_WAIT_FOR_JOBS",
    "evict-last": "ORCHESTRATOR_EVICT_LAST",
    "eviction-requests": "ORCHESTRATOR_EVICTION_REQUESTS",
}
#: What `--accept ApplicationsAtRisk=` takes besides workloads, and the value that runs store for each.
_VERDICTS = {"blocked": "never", "data-loss": "lost", "never": "never", "lost": "lost"}


def parse_risk(flag: str, subject: str) -> tuple[str, ...]:
    """Return what runs store for an accepted workload or verdict; "" accepts all. Errors quote `flag`."""
    if not subject:
        return tuple(_VERDICTS.values())
    if subject not in _VERDICTS and not re.fullmatch(r"[^/\s]+/[^/\s]+", subject):
        remedy = "pass a workload such as shop/db, or blocked or data-loss for all workloads with that impact"
        raise BadUsage(f'invalid {flag}"{subject}"', remedy=remedy)
    return (_VERDICTS.get(subject, subject),)
