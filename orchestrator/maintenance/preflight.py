"""The preflight of every command: checks, their findings, and the refusal. Pure.

A check is declared as a `Check` next to its code, and yields findings. A command passes all its findings to
`refuse_unaccepted`.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection, Iterable, Sequence
from dataclasses import dataclass
from enum import StrEnum

from orchestrator.accepting import FLAG as ACCEPT_FLAG
from orchestrator.accepting import is_among
from orchestrator.errors import Interrupted, OrchestratorError, Refused
from orchestrator.messages.suggest import Suggestion
from orchestrator.messages.text import names
from orchestrator.output.bodies import build
from orchestrator.output.run_result import UpgradeFinding
from orchestrator.output.text import wrap_to_terminal

#: `Finding.where` of findings about the whole cluster.
CLUSTER = "cluster"
_MAX_DETAIL_LINES = 40


class Severity(StrEnum):
    """What a finding means for the run, worst first."""

    FORBIDDEN = "forbidden"
    """Blocks the run, and `--accept` does not override it."""
    ERROR = "error"
    """Blocks the run until it is fixed, or accepted by name."""
    WARNING = "warning"
    NOTE = "note"


@dataclass(frozen=True, slots=True)
class Finding:
    """The result of a check: before a run, after a restore, or by `doctor`."""

    check: str  # the name of the check, for `--accept`; kubeadm's own checks keep their names
    severity: Severity
    where: str  # a node, or `cluster`
    text: str  # what is wrong, with numbers
    remedy: str  # "" if no action is needed
    detail: str = ""  # further lines, such as a diff
    workloads: tuple[str, ...] = ()  # the workloads that a forecast finding is about
    temporary: bool = False  # the problem may resolve itself within a minute
    #: Flags that resolve it instead of `--accept`, even if it is FORBIDDEN, such as `--delete-emptydir-data`.
    override_flags: tuple[str, ...] = ()
    suggested_flag: str = ""  # a flag that avoids the problem, such as `--keep-edits`; the remedy mentions it
    always_shown: bool = False  # see `Check`
    version: str = ""  # the hop of an upgrade that it is about, if it comes from trying that version


@dataclass(frozen=True, slots=True)
class Check:
    """The declaration of a check. docs/reference/checks.md and the values of `--accept` come from these."""

    name: str  # scripts pass it to `--accept` and find it in JSON, so it can never change
    severity: Severity  # that of its findings, unless they choose one of `also`
    meaning: str  # what a finding means, in Markdown, for docs/reference/checks.md
    also: tuple[Severity, ...] = ()
    subject: str = ""  # set if it is accepted for one object at a time, as `NAME=SUBJECT`; such as `NAMESPACE/NAME`
    always_shown: bool = False  # its notes are shown even without `-v`

    @property
    def severities(self) -> tuple[Severity, ...]:
        """All that its findings can have, worst first."""
        return tuple(each for each in Severity if each is self.severity or each in self.also)

    @property
    def can_be_accepted(self) -> bool:
        """Whether `--accept` can override it."""
        return Severity.ERROR in self.severities or bool(self.subject)

    def is_accepted(self, accepted: Iterable[str]) -> bool:
        """Return whether `--accept` names it, in any spelling.

        Only for a plan that depends on it, or to skip a check that may itself fail or hang. `refuse_unaccepted`
        applies `--accept` to findings.
        """
        return is_among(self.name, accepted)

    def finding(  # noqa: PLR0913  the fields of a finding
        self,
        where: str,
        text: str,
        remedy: str | Suggestion,
        *,
        severity: Severity | None = None,
        detail: str = "",
        workloads: tuple[str, ...] = (),
        temporary: bool = False,
        override_flags: tuple[str, ...] = (),
        suggested_flag: str = "",
    ) -> Finding:
        """Return a finding of this check."""
        severity = severity or self.severity
        if severity not in self.severities:
            raise ValueError(f"{self.name} does not declare the severity {severity}")
        return Finding(
            self.name,
            severity,
            where,
            text,
            str(remedy),
            detail,
            workloads,
            temporary,
            override_flags,
            suggested_flag,
            self.always_shown,
        )


CHECKS_STOPPED = Check(
    "ChecksStopped", Severity.FORBIDDEN, "this error ended the checks early, so there may be more problems"
)


def worst_first(findings: Iterable[Finding]) -> tuple[Finding, ...]:
    """Remove duplicates, and sort by severity, then by node. Cluster-wide findings come before those of nodes."""
    order = list(Severity)
    unique = dict.fromkeys(findings)
    return tuple(sorted(unique, key=lambda f: (order.index(f.severity), f.where != CLUSTER, f.where, f.check, f.text)))


def unaccepted(findings: Iterable[Finding], accepted: Collection[str]) -> tuple[Finding, ...]:
    """Return the findings that block the run. `accepted` contains check names."""
    return tuple(
        finding
        for finding in findings
        if finding.severity is Severity.FORBIDDEN
        or (finding.severity is Severity.ERROR and finding.check not in accepted)
    )


def finding_list(findings: Iterable[Finding], accepted: Collection[str]) -> list[UpgradeFinding]:
    """Return findings for a JSON document."""
    return [build(UpgradeFinding, finding, accepted=finding.check in accepted) for finding in findings]


def is_accepted(finding: Finding, accepted: Collection[str]) -> bool:
    """Return whether a finding would block the run, had the user not accepted it."""
    return finding.severity is Severity.ERROR and finding.check in accepted


def is_hidden_note(finding: Finding) -> bool:
    """Return whether a finding is a note that only `-v` shows."""
    return finding.severity is Severity.NOTE and not finding.always_shown


def group_findings(findings: Iterable[Finding]) -> list[list[Finding]]:
    """Group the findings that differ only in their node."""
    groups: defaultdict[tuple[str, ...], list[Finding]] = defaultdict(list)
    for finding in findings:
        groups[finding.severity, finding.check, finding.text, finding.remedy, finding.detail].append(finding)
    return list(groups.values())


def findings_text(
    findings: Sequence[Finding], accepted: Collection[str], *, verbose: bool = True, can_accept: bool = True
) -> str:
    """Return the findings with their hints. Identical findings on several nodes are shown once.

    Without `verbose`, notes, accepted errors and the details of warnings are left out. `can_accept` is false for
    commands that have no `--accept`.
    """
    lines = []
    for group in group_findings(findings):
        finding = group[0]
        waived = is_accepted(finding, accepted)
        if not verbose and (waived or is_hidden_note(finding)):
            continue
        name = f"{finding.check}, accepted" if waived else finding.check
        places = names([each.where for each in group])
        heading = f"{finding.severity.upper()}  {name} ({places}): {finding.text}"
        lines += wrap_to_terminal(heading, indent=4)
        if verbose or finding.severity is not Severity.WARNING:
            lines += [f"    | {line}" for line in _detail_lines(finding, verbose=verbose)]
        if waived:
            continue
        for number, line in enumerate(finding.remedy.splitlines()):
            lines.append(f"    hint: {line}" if number == 0 else f"      {line}")
        if can_accept and finding.severity is Severity.ERROR:
            lines.append(f"    to continue anyway: {_accept_flag(finding)}")
    return "\n".join(lines)


def _detail_lines(finding: Finding, *, verbose: bool) -> list[str]:
    lines = finding.detail.splitlines()
    if verbose or len(lines) <= _MAX_DETAIL_LINES:
        return lines
    return [*lines[:_MAX_DETAIL_LINES], f"... and {len(lines) - _MAX_DETAIL_LINES} more; use -v to see them"]


def accept_flags(blocking: Sequence[Finding]) -> tuple[str, ...]:
    """Return the flags that would let the run start; () if a finding cannot be accepted."""
    can_override_all = all(finding.severity is Severity.ERROR or finding.override_flags for finding in blocking)
    if not can_override_all:
        return ()
    flags: list[str] = []
    for finding in blocking:
        flags += finding.override_flags or [_accept_flag(finding)]
    return tuple(dict.fromkeys(flags))


def _accept_flag(finding: Finding) -> str:
    # `orchestrator.accepting.accept_flag` would drop the dashes from kubeadm's names, such as `Port-6443`.
    return f"{ACCEPT_FLAG} {finding.check}"


def refusal(blocking: Sequence[Finding], what: str = "the upgrade") -> tuple[str, str]:
    """Return the message and the hint for an upgrade, or another run, that preflight checks block."""
    message = f"preflight checks block {what}; nothing was changed\n{findings_text(blocking, accepted=())}"
    return message, "fix the problems above, then run the command again"


def refuse_unaccepted(findings: Iterable[Finding], accepted: Collection[str], what: str) -> tuple[Finding, ...]:
    """Collect the findings, and raise Refused with all that block the run. Otherwise return them, worst first.

    `what` names the run, such as `the reboot`. Pass a generator: if a check raises an error after an earlier one has
    found a problem, which may be the error's cause, the refusal lists both.
    """
    collected: list[Finding] = []
    stopped: tuple[Finding, ...] = ()
    try:
        for finding in findings:
            collected.append(finding)  # noqa: PERF402  keep those that come before an error
    except OrchestratorError as err:
        if isinstance(err, Interrupted) or not unaccepted(collected, accepted):
            raise
        notes = "\n".join(getattr(err, "__notes__", ()))  # such as the errors of other hosts
        stopped = (CHECKS_STOPPED.finding(CLUSTER, str(err), err.remedy, detail=notes, override_flags=err.with_flags),)
    found = worst_first(collected)
    if blocking := (*unaccepted(found, accepted), *stopped):
        why, remedy = refusal(blocking, what)
        raise Refused(why, remedy=remedy, with_flags=accept_flags(blocking))
    return found
