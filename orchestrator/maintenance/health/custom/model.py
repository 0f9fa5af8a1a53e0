"""A health check as plans store it, and its result. Pure.

Health checks say what must be healthy before the next node goes down. Users list them under `health-checks`. Each one
reads Kubernetes `objects`, queries an `alertmanager`, or runs a `command`.

Each problem is keyed by its subject: the object or alert that it is about. This lets a run tell new problems from
preexisting ones, which it tolerates.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field

import msgspec

from orchestrator.messages.text import names

#: How many problems of one check a message lists.
MAX_PROBLEMS = 3
#: The key in `CheckResult.problems` of a problem that is about no particular object or alert.
NO_SUBJECT = ""
#: The `source` of the checks that need no configuration.
BUILT_IN = "built in"


class HealthCheck(msgspec.Struct, frozen=True, omit_defaults=True):
    """One check. `file.KEYS` describes the fields that users write. Journals store them, so never rename one."""

    name: str
    source: str = ""  # `FILE:LINE`
    enabled: bool = True
    storage: bool = False  # it protects data, so a run refuses to start if it already fails
    stable_for_s: float | None = None  # how long it must pass after a node is back

    objects: str = ""  # `TYPE` or `TYPE/NAME`
    namespace: str = ""
    selector: str = ""
    wait_for: tuple[str, ...] = ()  # conditions, as for `kubectl wait --for`
    unless: tuple[str, ...] = ()  # objects that meet all of these conditions are ignored
    reasons: str = ""  # a JSONPath to the reasons why an object fails
    updated: str = ""  # a JSONPath to the time of an object's last status
    optional: bool = False  # it passes if the cluster has no such type or objects
    path: str = ""  # where the API server lists the objects; set when the plan is made

    alertmanager: str = ""
    matchers: tuple[str, ...] = ()
    #: Identify an alert by the labels that stay when its exporter moves. False in journals of older releases, which
    #: use the fingerprint.
    by_subject: bool = False
    needs_watchdog: bool = False  # the always-firing alert Watchdog was there before the run, so it has to stay

    command: str = ""
    directory: str = ""  # where the command runs

    #: The subjects that were failing before the run. The run does not wait for them.
    preexisting_subjects: tuple[str, ...] = msgspec.field(default=(), name="known")
    #: `CheckResult.severity_counts` before the run. A count that gets worse is a new problem.
    preexisting_counts: tuple[tuple[str, float], ...] = msgspec.field(default=(), name="known_numbers")


@dataclass(frozen=True, slots=True)
class CheckResult:
    """What a check found."""

    check: HealthCheck
    problems: Mapping[str, str] = field(default_factory=dict)  # subject, such as an object or an alert -> its problem
    error: str = ""  # why there is no result
    is_misconfigured: bool = False  # the error is a mistake in the check
    status_times: Mapping[str, str] = field(default_factory=dict)  # object -> its value of `updated`
    why_incomplete: str = ""  # why problems may still be missing
    #: Like `problems`, for objects in a normal transition.
    transient_problems: Mapping[str, str] = field(default_factory=dict)
    #: How bad the problems are, such as `{"rook-ceph/main OSD_DOWN osds": 2}`.
    severity_counts: Mapping[str, float] = field(default_factory=dict)
    fingerprints: Mapping[str, str] = field(default_factory=dict)  # an alert's fingerprint -> its subject
    has_watchdog: bool = False  # Alertmanager lists Watchdog, the alert that always fires

    @property
    def failure(self) -> str:
        """Why the check does not pass, without what was failing before the run; "" if it passes."""
        if self.error:
            return f"cannot be checked: {self.error}"
        return self._describe_new(self.problems)

    @property
    def why_undecided(self) -> str:
        """Why it is too early to take a node down, even if nothing fails; "" if it is not."""
        return self.why_incomplete or self._describe_new(self.transient_problems)

    def _describe_new(self, problems: Mapping[str, str]) -> str:
        preexisting = set(self.check.preexisting_subjects)
        new = [text for subject, text in problems.items() if subject not in preexisting]
        return names(list(dict.fromkeys(new)), MAX_PROBLEMS)


class OldProblems(msgspec.Struct, frozen=True):
    """What has become of the problems from before the run. The keys are `CHECK: SUBJECT`."""

    remaining: dict[str, str] = {}  # key -> the problem now
    resolved: tuple[str, ...] = ()


def old_problems(results: Iterable[CheckResult]) -> OldProblems:
    """Sort the problems from before the run by whether they are still there.

    An alert never counts as resolved. Source: Prometheus: when a drain moves its exporter, the alert is pending again,
    and so disappears for as long as its rule's `for`.
    """
    remaining = {}
    resolved = []
    for result in results:
        if result.error or result.why_incomplete:
            continue
        name = result.check.name
        problems = {**result.problems, **result.transient_problems}
        for subject in result.check.preexisting_subjects:
            if subject in problems:
                remaining[f"{name}: {subject}"] = f"{name}: {problems[subject]}"
            elif not result.check.alertmanager:
                resolved.append(f"{name}: {subject}")
    return OldProblems(remaining, tuple(resolved))


def check_names(checks: Iterable[HealthCheck]) -> str:
    """Return the names of the checks, for a message."""
    return ", ".join(check.name for check in checks)
