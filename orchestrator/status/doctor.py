"""Check what this machine, the kubeconfig and the cluster lack. Nothing is changed.

A failed check is a finding. Checks that depend on it are skipped.
"""

from __future__ import annotations

import os
import stat
import sys
from collections.abc import Iterator, Sequence
from dataclasses import replace
from typing import Any

from orchestrator import features
from orchestrator.cluster.connection import Connection
from orchestrator.engine import runs
from orchestrator.errors import BadUsage, OrchestratorError
from orchestrator.kube import kubeconfig, permissions, rancher
from orchestrator.kube.failures import RENEWAL, RENEWAL_BY_RESTART
from orchestrator.kube.kubeconfig import Choice
from orchestrator.kube.lease import KubeLeases
from orchestrator.kube.server_info import ServerInfo
from orchestrator.status import checks as checkup
from orchestrator.status.checks import CheckResult, Level
from orchestrator.status.command import about
from orchestrator.text import names

#: Runs in these states wait for `resume` or `release`.
UNFINISHED = ("stopped", "failed", "damaged")
#: `doctor` should soon tell that a server is down.
PATIENCE_S = 5.0


def chosen(commands: Sequence[str] | None) -> tuple[str, ...]:
    """Return the commands whose permissions are checked; by default all."""
    known = features.permissions()
    for name in commands or ():
        if name not in known:
            raise BadUsage(f"--for={name}: no permissions are known for it", remedy=f"one of: {', '.join(known)}")
    return tuple(dict.fromkeys(commands or known))


def roles(commands: Sequence[str] | None) -> list[dict[str, Any]]:
    """Return the roles that grant the permissions of commands, as API objects; by default those of all commands.

    A command can have flags that need more, such as `drain --disable-eviction`.
    """
    for command in commands or ():
        name, *flags = command.split() or [""]
        chosen([name])
        known = dict.fromkeys(rule.flag for rule in features.permissions()[name] if rule.flag)
        if more := [flag for flag in flags if flag not in known]:
            these = f"; these do: {', '.join(known)}" if known else ""
            raise BadUsage(f"--for={command}: {more[0]} needs no further permission", remedy=f"leave it out{these}")
    return [role for command in commands or chosen(None) for role in permissions.manifests(command)]


def examine(app: Connection, commands: Sequence[str]) -> tuple[CheckResult, ...]:
    """Run all checks, in the order in which commands depend on them."""
    return tuple(_findings(app, commands))


def _findings(app: Connection, commands: Sequence[str]) -> Iterator[CheckResult]:
    yield checkup.python(sys.version_info[:3])
    yield from _state()
    try:
        choice = kubeconfig.choose(app.settings.kubeconfig, app.settings.context)
    except OrchestratorError as err:
        yield _failure("kubeconfig", err)
        return
    yield from _kubeconfig(choice)
    try:
        info = about(app)
        answer = info.server()
    except OrchestratorError as err:
        yield _failure("connection", err)
        yield from _ends(app, "")
        return
    answer = info.server()  # the first request also opened the connection
    yield checkup.connection(app.session.server, answer)
    yield checkup.clock(answer.ahead_s)
    yield checkup.server_version(answer.version)
    yield from _ends(app, answer.version)
    yield from _permissions(info, commands)
    yield _lock(app)


def _failure(check: str, err: OrchestratorError) -> CheckResult:
    notes = getattr(err, "__notes__", ())
    return CheckResult(check, Level.FAILED, "; ".join([str(err), *notes]), err.remedy)


def _state() -> Iterator[CheckResult]:
    """Check the directory of runs, and look for unfinished runs."""
    root = runs.root()
    place = next(p for p in (root, *root.parents) if p.exists())
    if not place.is_dir():
        remedy = f"move {place} away, or set XDG_STATE_HOME to a directory"
        yield CheckResult("state directory", Level.FAILED, f"{place} is not a directory", remedy)
        return
    if not os.access(place, os.W_OK | os.X_OK):
        yield CheckResult("state directory", Level.FAILED, f"{place} cannot be written to", f"chown or chmod {place}")
        return
    if place != root:
        yield CheckResult("state directory", Level.OK, f"{root} will be made by the first run")
        return
    yield checkup.mode("state directory", str(root), stat.S_IMODE(root.stat().st_mode), directory=True)
    unfinished = [r for r in runs.listing() if r.state in UNFINISHED]
    if unfinished:
        named = names([f"{r.id} ({r.state})" for r in unfinished])
        remedy = f"orchestrator resume {unfinished[0].id}, or release it"
        if unfinished[0].state == "damaged":
            remedy = f"look at {runs.directory(unfinished[0].id)}, and remove it when it is not wanted"
        yield CheckResult("unfinished runs", Level.WARNING, named, remedy)
    else:
        yield CheckResult("unfinished runs", Level.OK, "none")


def _kubeconfig(choice: Choice) -> Iterator[CheckResult]:
    for path in choice.files:
        if os.access(path, os.R_OK):
            yield checkup.mode("kubeconfig", str(path), stat.S_IMODE(path.stat().st_mode), directory=False)
        else:
            yield CheckResult("kubeconfig", Level.FAILED, f"{path} cannot be read", f"chown or chmod {path}")
    named = f"{choice.context}: cluster {choice.cluster}, user {choice.user}" if choice.context else "in-cluster"
    if choice.login and choice.login.as_user:
        named += f", who acts as {choice.login.as_user}"
    yield CheckResult("context", Level.OK, named)


def _ends(app: Connection, version: str) -> Iterator[CheckResult]:
    """Check when credentials and certificates expire. This may explain why the server does not answer.

    `version` is that of the server; "" if it is not known.
    """
    now = app.clock.wall()
    try:
        info = about(app)
        credentials = info.credentials()
    except OrchestratorError:
        return  # already reported: without credentials there is no connection
    server_end = info.serving_certificate_end()
    found = rancher.of_version(version)
    remedy = found.renewal if found else f"kubeadm: {RENEWAL}"
    if not version:
        remedy += f"\n{RENEWAL_BY_RESTART}"
    together = remedy if found or (server_end is not None and server_end <= now) else ""
    encrypted = app.session.server.startswith("https://")
    yield checkup.credentials(credentials, now, encrypted=encrypted, remedy=together)
    yield checkup.end("server certificate", "the API server's", server_end, now, remedy)


def _permissions(info: ServerInfo, commands: Sequence[str]) -> Iterator[CheckResult]:
    try:
        # One command may always need what another needs only with a flag.
        plain = dict.fromkeys(replace(rule, flag="") for rule in permissions.of(commands))
        missing = {rule for rule in plain if info.denied(rule)}
        denied = {rule for rule in permissions.of(commands) if replace(rule, flag="") in missing}
    except OrchestratorError as err:
        yield _failure("permissions", err)
        return
    lacking = {
        c: {str(r): r.flag or ("optional" if r.optional else "") for r in features.permissions()[c] if r in denied}
        for c in commands
    }
    yield from checkup.permissions(lacking)


def _lock(app: Connection) -> CheckResult:
    try:
        record = KubeLeases(app.session).read()
    except OrchestratorError as err:
        return _failure("run lock", err)
    if record is None:
        return CheckResult("run lock", Level.OK, "nobody holds it")
    now = app.clock.wall()
    held = f"held by {record.holder} for run {record.run or 'unknown'}"
    if now < record.renewed + record.duration_s:
        return CheckResult(
            "run lock", Level.WARNING, f"{held}, since {now - record.acquired:.0f} s", "wait, or ask them"
        )
    text = f"{held}, not renewed for {now - record.renewed:.0f} s: the next run takes it over"
    remedy = f"`orchestrator resume {record.run}` where that run was started" if record.run else ""
    return CheckResult("run lock", Level.WARNING, text, remedy)
