"""Evaluate what `doctor` has read. Each finding has evidence and a hint. Pure."""

from __future__ import annotations

import math
from collections.abc import Iterable, Mapping, Sequence

from orchestrator.kube import versions
from orchestrator.kube.server_info import Credentials, ServerAnswer
from orchestrator.maintenance.preflight import CLUSTER, Finding, Severity
from orchestrator.messages import suggest

MIN_PYTHON = (3, 15)
#: The supported minor versions of Kubernetes 1.
SUPPORTED = range(20, 39)
#: A slower response makes every command slow.
SLOW_S = 1.0
#: The largest harmless difference between clocks. Leases and certificates depend on the time.
MAX_CLOCK_SKEW_S = 5.0
#: Certificates that expire sooner should be renewed now.
EXPIRY_WARNING_S = 30 * 86400.0
#: Command -> the older name that its permissions keep in JSON and in role names.
PERMISSION_ALIASES = {"undo": "release", "unhold": "continue"}
PERMISSIONS_PREFIX = "permissions: "
#: A permission -> when a command needs it: `ALWAYS`, `OPTIONAL`, or with a flag such as `--disable-eviction`.
MissingPermissions = Mapping[str, str]
ALWAYS = ""
OPTIONAL = "optional"


def passed(check: str, evidence: str) -> Finding:
    """Report a check that has passed."""
    return Finding(check, Severity.NOTE, CLUSTER, evidence, "")


def warning(check: str, evidence: str, remedy: str = "") -> Finding:
    """Report something that works, but needs a look."""
    return Finding(check, Severity.WARNING, CLUSTER, evidence, remedy)


def failed(check: str, evidence: str, remedy: str = "") -> Finding:
    """Report something that makes commands fail."""
    return Finding(check, Severity.ERROR, CLUSTER, evidence, remedy)


def worst(findings: Iterable[Finding]) -> Severity:
    """Return the highest severity of the findings."""
    ascending = (Severity.NOTE, Severity.WARNING, Severity.ERROR, Severity.FORBIDDEN)
    return max((finding.severity for finding in findings), key=ascending.index, default=Severity.NOTE)


def python(version: Sequence[int]) -> Finding:
    """Check the version of Python."""
    text = ".".join(str(n) for n in version[:3])
    if tuple(version[:2]) >= MIN_PYTHON:
        return passed("python", text)
    wanted = ".".join(str(n) for n in MIN_PYTHON)
    return failed("python", text, f"install Python {wanted} or later")


def file_mode(check: str, path: str, mode_bits: int, *, directory: bool) -> Finding:
    """Check that other users cannot access a file or a directory."""
    evidence = f"{path} (mode {mode_bits:04o})"
    if not mode_bits & 0o077:
        return passed(check, evidence)
    remedy = f"chmod {'0700' if directory else '0600'} {path}"
    return warning(check, f"{evidence}: other users on this machine can access it", remedy)


def connection(server: str, answer: ServerAnswer) -> Finding:
    """Check the API server's response time."""
    evidence = f"{server} responds in {answer.took_s * 1000:.0f} ms"
    if answer.took_s <= SLOW_S:
        return passed("connection", evidence)
    return warning("connection", evidence, "check the network, any proxy, and the API server's load")


def clock(ahead_s: float | None) -> Finding:
    """Compare this machine's clock with the server's, which is `ahead_s` ahead of it."""
    if ahead_s is None:
        return warning("clock", "unknown: the API server's response has no Date header")
    if abs(ahead_s) <= MAX_CLOCK_SKEW_S:
        return passed("clock", f"within {math.ceil(abs(ahead_s))}s of the API server")
    side = "behind" if ahead_s > 0 else "ahead of"
    text = f"{abs(ahead_s):.0f}s {side} the API server, which affects locks and certificate checks"
    return warning("clock", text, "synchronize this machine's clock; check it with timedatectl")


def server_version(text: str) -> Finding:
    """Check whether the server's version is supported."""
    version = versions.parse(text)
    known = f"supported: 1.{SUPPORTED[0]} to 1.{SUPPORTED[-1]}"
    if version is None:
        return warning("server version", f"unknown ({text or 'not reported'}); {known}")
    if version.major != 1 or version.minor not in SUPPORTED:
        remedy = "try it on a test cluster first, or use a release of this tool that supports it"
        return warning("server version", f"{text} is not supported; {known}", remedy)
    if version.minor < versions.OLDEST_TESTED_UPGRADE.minor:
        evidence = f"{text}; {known}, but upgrades only from 1.{versions.OLDEST_TESTED_UPGRADE.minor}"
        return warning("server version", evidence, f"to see the options: {suggest.orchestrator('upgrade plan')}")
    return passed("server version", f"{text}; {known}")


def expiry(check: str, subject: str, at: float | None, now: float, remedy: str) -> Finding:
    """Check when something expires. `remedy` says how to renew it."""
    if at is None:
        return warning(check, f"{subject}: expiry date unknown")
    if at <= now:
        return failed(check, f"{subject} expired {_format_duration(now - at)} ago", remedy)
    evidence = f"{subject} expires in {_format_duration(at - now)}"
    if at - now < EXPIRY_WARNING_S:
        return warning(check, evidence, remedy)
    return passed(check, evidence)


def credentials(login: Credentials, now: float, *, encrypted: bool = True, remedy: str = "") -> Finding:
    """Check the user's credentials. They are not sent over plain HTTP. `remedy` replaces the default hint."""
    if not encrypted:
        return warning("credentials", "none are sent, because the server URL is plain http")
    renew = suggest.orchestrator("certificates renew")
    remedy = remedy or f"get a new kubeconfig, or log in again; for a copy of kubeadm's admin.conf: {renew}"
    if login.kind == "none":
        return warning("credentials", "none: every request is anonymous", remedy)
    if login.renews:
        return passed("credentials", f"{login.kind}, renewed automatically")
    if login.kind == "token" and login.expires is not None and now < login.expires < now + EXPIRY_WARNING_S:
        # Tokens are short-lived on purpose: only an expired one is a problem.
        return passed("credentials", f"token expires in {_format_duration(login.expires - now)}")
    return expiry("credentials", login.kind, login.expires, now, remedy)


def permissions(missing_by_command: Mapping[str, MissingPermissions]) -> tuple[Finding, ...]:
    """Report which permissions each command lacks."""
    return tuple(_permission(command, missing) for command, missing in missing_by_command.items())


def current_name(command: str) -> str:
    """Return the name that users type for a set of permissions, such as `undo` for `release`."""
    return next((name for name, old in PERMISSION_ALIASES.items() if old == command), command)


def _permission(command: str, missing: MissingPermissions) -> Finding:
    check = PERMISSIONS_PREFIX + command
    if not missing:
        return passed(check, "granted")
    rules = "; ".join(rule if when == ALWAYS else f"{rule} ({when})" for rule, when in missing.items())
    lacks_required = ALWAYS in missing.values()
    report = failed if lacks_required else warning
    roles = suggest.orchestrator("doctor --for", current_name(command), "--roles")
    return report(check, f"missing: {rules}", f"to print the RBAC roles that grant them: {roles}")


def _format_duration(seconds: float) -> str:
    for unit, size in (("days", 86400), ("hours", 3600), ("minutes", 60)):
        if seconds >= 2 * size:
            return f"{seconds // size:.0f} {unit}"  # rounded down, as in `status`
    return f"{seconds:.0f}s"
