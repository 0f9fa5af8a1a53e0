"""Parse and compare how the new and the current API server responded to a copy of the data. Pure.

Each object is sent as a dry-run `update`, and if that passes, as a dry-run `create`. Only rejections are reported, and
the current server only gets the objects that the new one rejected.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence
from typing import NamedTuple

import msgspec

from orchestrator.cluster.facts.sections import Sections, sections
from orchestrator.commands.upgrade.schema import ObjectProblem, TriedData
from orchestrator.commands.upgrade.try_data.rejections import Rejection, RejectionCause, parse_rejection
from orchestrator.maintenance.backups.format.contents import ROOT, parse_key
from orchestrator.maintenance.preflight import CLUSTER, Check, Finding, Severity
from orchestrator.messages import suggest
from orchestrator.output.text import count

UNREADABLE = Check("DataUnreadable", Severity.ERROR, "the new API server cannot read stored objects")
REFUSED = Check("DataRefused", Severity.ERROR, "the new API server rejects stored objects")
NOT_CREATABLE = Check("DataNotCreatable", Severity.WARNING, "objects could not be created again with the new version")
DAMAGED = Check("DataDamaged", Severity.WARNING, "objects are already invalid")
NOT_TRIED = Check("DataNotTried", Severity.WARNING, "[the data check](../concepts/testing-first.md) could not run")
TRIED = Check("DataTried", Severity.NOTE, "[the data check](../concepts/testing-first.md) ran", always_shown=True)

HELP = suggest.orchestrator("help testing-first")
#: Check -> the templates of its text and its hint.
_FINDINGS = {
    UNREADABLE: (
        "{version} cannot read {objects}; one such object breaks listing its whole kind",
        "rewrite or delete each object. See: {help}",
    ),
    REFUSED: (
        "{version} rejects {objects} that the current version accepts",
        "fix these fields (for a Pod, in its controller's template), or delete the objects",
    ),
    NOT_CREATABLE: (
        "{version} keeps serving {objects}, but would refuse to recreate them from Git or an export",
        "fix these fields in your manifests",
    ),
    DAMAGED: (
        "neither {version} nor the current version accepts {objects}",
        "fix or delete them. See: {help}",
    ),
    NOT_TRIED: ("{objects} could not be checked with {version}", ""),
}
#: Only 40 lines of a finding's details are printed, and the last one says how many more there are.
_MAX_LINES = 39
_MAX_CHARACTERS = 400  # of one message
#: Source: k8s.io/apimachinery 1.36, `runtime/error.go`: these two errors quote the whole stored value.
_STORED_VALUE = re.compile(r"(is missing) in \\?'.*", re.DOTALL)
_NOISE = re.compile(r'^Internal error occurred: | in scheme "[^"]*"')
#: Everything from the first quote or bracket to the last one, or to the end if it is not closed.
_QUOTED = re.compile(r"""["'`{\[](.*["'`}\]]|.*)""", re.DOTALL)
#: The header of a klog error line, such as `E0102 15:04:05.000000 1 run.go:72] `, or `Error: `.
_ERROR_PREFIX = re.compile(r"^[EF]\d{4} [^]]*\] |^[Ee]rror: ")
#: What `try_data.sh` calls the two API servers.
_NEW_SERVER = "new"
_CURRENT_SERVER = "present"
_STAGE_FAILURES = {
    "snapshot": "could not take an etcd snapshot",
    "restore": "could not restore the snapshot",
    "start": "the temporary etcd is not responding",
    "keys": "could not read the EncryptionConfiguration",
}


class _Verdict(NamedTuple):
    """How to report a rejected object."""

    check: Check
    causes: tuple[RejectionCause, ...]  # each becomes one problem


def not_tried(version: str, node: str, why: str) -> TriedData:
    """Return the result of a data check that could not run."""
    return TriedData(version, node, objects=0, failure=why, problems=[])


def parse_data_check(version: str, node: str, answer: str) -> TriedData:
    """Parse the answer of `try_data.sh`."""
    parts = sections(answer)
    # The script prints `asked SERVER` once it has sent all objects to that server.
    finished_servers = {section.fields[0] for section in parts.get("asked", ())}
    if _NEW_SERVER not in finished_servers:
        return not_tried(version, node, _failure(parts))
    # It prints `unready SERVER` if the server did not register all CRDs and API groups in time.
    servers_with_incomplete_discovery = {section.fields[0] for section in parts.get("unready", ())}
    new_rejections = dict(map(parse_rejection, parts.get(_NEW_SERVER, ())))
    current_rejections = dict(map(parse_rejection, parts.get(_CURRENT_SERVER, ())))
    object_count, etcd_prefix = parts["objects"][0].fields
    problems = []
    for key, rejection in new_rejections.items():
        verdict = _classify(rejection, current_rejections.get(key), is_pod=key.startswith("pods/"))
        if verdict is None:
            continue
        verdict = _mark_inconclusive(
            verdict,
            kind_may_be_undiscovered=rejection.is_unserved and _NEW_SERVER in servers_with_incomplete_discovery,
            was_compared=_CURRENT_SERVER in finished_servers,
        )
        problems += _problems_of(key, verdict, etcd_prefix)
    return TriedData(version, node, objects=int(object_count), failure="", problems=problems)


def _problems_of(key: str, verdict: _Verdict, etcd_prefix: str) -> list[ObjectProblem]:
    identity = parse_key(f"{ROOT}{key}".encode())
    return [
        ObjectProblem(
            check=verdict.check.name,
            kind=identity.kind,
            namespace=identity.namespace,
            name=identity.name,
            key=etcd_prefix + key,
            field=field,
            message=_safe_line(text, identity.kind),
        )
        for field, text in verdict.causes
    ]


def _mark_inconclusive(verdict: _Verdict, *, kind_may_be_undiscovered: bool, was_compared: bool) -> _Verdict:
    """Turn a verdict into NOT_TRIED if one of the two servers did not do all of its work."""
    if kind_may_be_undiscovered:
        return _Verdict(NOT_TRIED, (RejectionCause("", "the server did not list all of its kinds"),))
    if not was_compared:  # the copy may be at fault, or the current version may reject the object too
        return _Verdict(NOT_TRIED, _with_remark(verdict.causes, "could not compare with the current version"))
    return verdict


def _classify(new_rejection: Rejection, current_rejection: Rejection | None, *, is_pod: bool) -> _Verdict | None:
    """Judge a rejection by the new server. Return None if there is nothing to report.

    `current_rejection` is None if the current server accepted the object.
    """
    if new_rejection.is_unserved:
        # Keys that no server has a kind for are left over from removed kinds, or belong to aggregated APIs.
        if current_rejection and current_rejection.is_unserved:
            return None
        return _Verdict(UNREADABLE, (RejectionCause("", "this version does not serve the kind"),))
    if not new_rejection.is_conclusive:
        return _Verdict(NOT_TRIED, new_rejection.causes)
    if current_rejection and not current_rejection.is_conclusive:
        return _Verdict(NOT_TRIED, current_rejection.causes)
    if new_rejection.request == "create":
        return _classify_create(new_rejection, current_rejection, is_pod=is_pod)
    return _classify_update(new_rejection, current_rejection)


def _classify_create(new_rejection: Rejection, current_rejection: Rejection | None, *, is_pod: bool) -> _Verdict | None:
    """Judge an object that the new server serves, but would not create. Only newly rejected fields count."""
    # Many stored objects never could be created as they are, such as Pods with ephemeral containers. Fields are
    # compared, because versions phrase their messages differently.
    known_causes = current_rejection.causes if current_rejection and current_rejection.request == "create" else ()
    known_fields = {cause.field for cause in known_causes}
    causes = tuple(cause for cause in new_rejection.causes if cause.field not in known_fields)
    # A drain evicts each Pod, and its controller has to create it again.
    check = REFUSED if is_pod else NOT_CREATABLE
    return _Verdict(check, causes) if causes else None


def _classify_update(new_rejection: Rejection, current_rejection: Rejection | None) -> _Verdict:
    """Judge a stored object that the new server either cannot read, or finds invalid."""
    if current_rejection and _is_already_damaged(new_rejection, current_rejection):
        return _Verdict(DAMAGED, new_rejection.causes)
    if new_rejection.failed_validation:
        return _Verdict(REFUSED, new_rejection.causes)
    if current_rejection and current_rejection.is_unserved:
        return _Verdict(UNREADABLE, _with_remark(new_rejection.causes, "only etcdctl can access it"))
    return _Verdict(UNREADABLE, new_rejection.causes)


def _is_already_damaged(new_rejection: Rejection, current_rejection: Rejection) -> bool:
    """Return whether the upgrade makes nothing worse for an object. Unreadable is worse than invalid."""
    already_invalid = current_rejection.request == "update" and current_rejection.failed_validation
    stays_invalid = already_invalid and new_rejection.failed_validation
    return current_rejection.unreadable or stays_invalid


def _with_remark(causes: Sequence[RejectionCause], remark: str) -> tuple[RejectionCause, ...]:
    return tuple(RejectionCause(cause.field, f"{cause.message}; {remark}") for cause in causes)


def _safe_line(message: str, kind: str = "") -> str:
    """Return a server's message as one short line, without stored values."""
    message = _STORED_VALUE.sub(r"\1", message)  # `'Kind' is missing in '{…}'` -> `'Kind' is missing`
    message = _NOISE.sub("", message)
    if kind == "Secret":
        message = _QUOTED.sub("…", message)
    if "conversion webhook for " in message:
        message = "it needs a conversion webhook, which the copy does not call"
    printable = "".join(c if c.isprintable() else " " for c in message)
    line = " ".join(printable.split())
    return line if len(line) <= _MAX_CHARACTERS else f"{line[: _MAX_CHARACTERS - 1]}…"


def _failure(parts: Sections) -> str:
    """Return why the data check could not run."""
    if missing := parts.get("missing"):
        tool = missing[0].fields[0]
        return f"the host has no {tool}"
    if failed := parts.get("failed"):
        stage = failed[0].fields[0]
        last_line = failed[0].text.strip().rpartition("\n")[2]
        return f"{_STAGE_FAILURES[stage]}: {last_line}" if stage in _STAGE_FAILURES else last_line
    message = _ERROR_PREFIX.sub("", parts.text("ended"))
    return f"the API server stopped: {_safe_line(message)}" if message else "the API server did not respond"


def without_known(tried: TriedData, earlier: Sequence[TriedData]) -> TriedData:
    """Leave out the problems that earlier versions have, too."""
    known = {(problem.check, problem.key, problem.field) for each in earlier for problem in each.problems}
    return msgspec.structs.replace(
        tried, problems=[p for p in tried.problems if (p.check, p.key, p.field) not in known]
    )


def findings(tried: TriedData) -> Iterator[Finding]:
    """Return the findings of a data check. If it could not run, that is only a warning."""
    if tried.failure:
        text = f"the data check for {tried.version} could not run: {tried.failure}"
        yield NOT_TRIED.finding(tried.node, text, f"see its requirements: {HELP}")
        return
    text = f"{tried.version} was checked against a copy of {count(tried.objects, 'object')}"
    yield TRIED.finding(tried.node, text, remedy="")
    for check, (text_template, remedy_template) in _FINDINGS.items():
        if problems := [problem for problem in tried.problems if problem.check == check.name]:
            objects = count(len({problem.key for problem in problems}), "object")
            message = text_template.format(version=tried.version, objects=objects)
            yield check.finding(CLUSTER, message, remedy_template.format(help=HELP), detail=_detail(problems))


def _detail(problems: Sequence[ObjectProblem]) -> str:
    lines = []
    for problem in problems[:_MAX_LINES]:
        name = f"{problem.namespace}/{problem.name}".lstrip("/")
        lines.append(": ".join(filter(None, (f"{problem.kind} {name}", problem.field, problem.message))))
    if more := len(problems) - len(lines):
        lines.append(f"and {more} more: {suggest.orchestrator('upgrade plan --try-data -o json').keeping_options()}")
    return "\n".join(lines)
