"""The drain options that the settings file, playbooks and command lines share."""

from __future__ import annotations

import re

from orchestrator.errors import BadUsage

#: Key in the settings file -> environment variable. A key sets each option that has this `envvar`, whatever its flag is
#: called: `force-drain` sets `--force`.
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
#: The impacts that `--accept ApplicationsAtRisk=` takes. Runs store the old spellings, which users may still type.
_STORED_IMPACTS = {"blocked": "never", "data-loss": "lost", "never": "never", "lost": "lost"}
_NAMESPACE_AND_NAME = re.compile(r"[^/\s]+/[^/\s]+")


def risk_subject(stored: str) -> str:
    """Return the SUBJECT that `parse_risk` turns into this stored value."""
    return next((subject for subject, impact in _STORED_IMPACTS.items() if impact == stored), stored)


def parse_risk(subject: str, *, error_prefix: str) -> tuple[str, ...]:
    """Return what runs store for `--accept ApplicationsAtRisk=SUBJECT`, which drains despite a bad forecast.

    The subject is one workload (`shop/db`), all workloads with an impact (`data-loss`), or "" for every impact.
    """
    if not subject:
        return tuple(_STORED_IMPACTS.values())
    if subject in _STORED_IMPACTS:
        return (_STORED_IMPACTS[subject],)
    if not _NAMESPACE_AND_NAME.fullmatch(subject):
        remedy = "pass a workload such as shop/db, or blocked or data-loss for all workloads with that impact"
        raise BadUsage(f'invalid {error_prefix}"{subject}"', remedy=remedy)
    return (subject,)
