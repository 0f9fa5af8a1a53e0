"""Evaluate what `doctor` has read. Each finding has evidence and a hint. Pure."""

from __future__ import annotations

import math
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from enum import StrEnum

from orchestrator import suggest
from orchestrator.kube import versions
from orchestrator.kube.server_info import Credentials, ServerAnswer

PYTHON_FROM = (3, 11)
#: The supported minor versions of Kubernetes 1.
SUPPORTED = range(31, 39)
#: A slower response makes every command slow.
SLOW_S = 1.0
#: The largest harmless difference between clocks. Leases and certificates depend on the time.
CLOCK_S = 5.0
#: Certificates that expire sooner should be renewed now.
SOON_S = 30 * 86400.0
#: Commands whose permissions keep an older name in JSON and in role names -> that name.
PERMISSION_ALIASES = {"undo": "release"}
PERMISSIONS_PREFIX = "permissions: "


class Level(StrEnum):
    """The severity of a finding."""

    OK = "ok"
    WARNING = "warning"
    FAILED = "failed"


@dataclass(frozen=True, slots=True)
class CheckResult:
    """The result of one check."""

    check: str  # the name of the check
    level: Level
    evidence: str  # what was found
    remedy: str = ""  # what to do; "" for nothing


def worst(findings: Iterable[CheckResult]) -> Level:
    """Return the worst level of the findings."""
    order = list(Level)
    return max((f.level for f in findings), key=order.index, default=Level.OK)


def python(version: Sequence[int]) -> CheckResult:
    """Check the version of Python."""
    text = ".".join(str(n) for n in version[:3])
    if tuple(version[:2]) >= PYTHON_FROM:
        return CheckResult("python", Level.OK, text)
    wanted = ".".join(str(n) for n in PYTHON_FROM)
    return CheckResult("python", Level.FAILED, text, f"install Python {wanted} or later")


def mode(check: str, path: str, mode: int, *, directory: bool) -> CheckResult:
    """Check that other users cannot access a file or a directory."""
    evidence = f"{path} (mode {mode:04o})"
    if not mode & 0o077:
        return CheckResult(check, Level.OK, evidence)
    remedy = f"chmod {'0700' if directory else '0600'} {path}"
    return CheckResult(check, Level.WARNING, f"{evidence}: other users on this machine can access it", remedy)


def connection(server: str, answer: ServerAnswer) -> CheckResult:
    """Check the API server's response time."""
    evidence = f"{server} responds in {answer.took_s * 1000:.0f} ms"
    if answer.took_s <= SLOW_S:
        return CheckResult("connection", Level.OK, evidence)
    return CheckResult("connection", Level.WARNING, evidence, "check the network, any proxy, and the API server's load")


def clock(ahead_s: float | None) -> CheckResult:
    """Compare this machine's clock with the server's."""
    if ahead_s is None:
        return CheckResult("clock", Level.WARNING, "unknown: the API server's response has no Date header")
    if abs(ahead_s) <= CLOCK_S:
        return CheckResult("clock", Level.OK, f"within {math.ceil(abs(ahead_s))}s of the API server")
    side = "behind" if ahead_s > 0 else "ahead of"
    text = f"{abs(ahead_s):.0f}s {side} the API server, which affects locks and certificate checks"
    return CheckResult("clock", Level.WARNING, text, "synchronize this machine's clock; check it with timedatectl")


def server_version(text: str) -> CheckResult:
    """Check whether the server's version is supported."""
    version = versions.parse(text)
    known = f"supported: 1.{SUPPORTED[0]} to 1.{SUPPORTED[-1]}"
    if version is None:
        return CheckResult("server version", Level.WARNING, f"unknown ({text or 'not reported'}); {known}")
    if version.major != 1 or version.minor not in SUPPORTED:
        remedy = "try it on a test cluster first, or use a release of this tool that supports it"
        return CheckResult("server version", Level.WARNING, f"{text} is not supported; {known}", remedy)
    return CheckResult("server version", Level.OK, f"{text}; {known}")


def expiry(check: str, subject: str, at: float | None, now: float, remedy: str) -> CheckResult:
    """Check when something expires. `remedy` says how to renew it."""
    if at is None:
        return CheckResult(check, Level.WARNING, f"{subject}: expiry date unknown")
    if at <= now:
        return CheckResult(check, Level.FAILED, f"{subject} expired {_days(now - at)} ago", remedy)
    evidence = f"{subject} expires in {_days(at - now)}"
    if at - now < SOON_S:
        return CheckResult(check, Level.WARNING, evidence, remedy)
    return CheckResult(check, Level.OK, evidence)


def credentials(found: Credentials, now: float, *, encrypted: bool = True, remedy: str = "") -> CheckResult:
    """Check the user's credentials. They are not sent over plain HTTP. `remedy` replaces the default hint."""
    if not encrypted:
        return CheckResult("credentials", Level.WARNING, "none are sent, because the server URL is plain http")
    renew = suggest.orchestrator("certificates renew")
    remedy = remedy or f"get a new kubeconfig, or log in again; for a copy of kubeadm's admin.conf: {renew}"
    if found.kind == "none":
        return CheckResult("credentials", Level.WARNING, "none: every request is anonymous", remedy)
    if found.renews:
        return CheckResult("credentials", Level.OK, f"{found.kind}, renewed automatically")
    if found.kind == "token" and found.expires is not None and now < found.expires < now + SOON_S:
        # Tokens are short-lived on purpose: only an expired one is a problem.
        return CheckResult("credentials", Level.OK, f"token expires in {_days(found.expires - now)}")
    return expiry("credentials", found.kind, found.expires, now, remedy)


def permissions(commands: Mapping[str, Mapping[str, str]]) -> tuple[CheckResult, ...]:
    """Report which permissions each command lacks.

    `commands` maps each command to its missing permissions. Each of those maps to the flag that needs it, to
    `optional`, or to "" if the command always needs it.
    """
    return tuple(_permission(command, missing) for command, missing in commands.items())


def current_name(command: str) -> str:
    """Return the name that users type for a set of permissions."""
    return next((name for name, old in PERMISSION_ALIASES.items() if old == command), command)


def _permission(command: str, missing: Mapping[str, str]) -> CheckResult:
    check = PERMISSIONS_PREFIX + command
    if not missing:
        return CheckResult(check, Level.OK, "granted")
    rules = "; ".join(f"{rule} ({flag})" if flag else rule for rule, flag in missing.items())
    level = Level.WARNING if all(missing.values()) else Level.FAILED
    roles = suggest.orchestrator("doctor --for", current_name(command), "--roles")
    return CheckResult(check, level, f"missing: {rules}", f"to print the RBAC roles that grant them: {roles}")


def _days(seconds: float) -> str:
    for unit, size in (("days", 86400), ("hours", 3600), ("minutes", 60)):
        if seconds >= 2 * size:
            return f"{seconds // size:.0f} {unit}"  # rounded down, as in `status`
    return f"{seconds:.0f}s"
