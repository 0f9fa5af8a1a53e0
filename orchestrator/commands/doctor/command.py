"""Check this machine, the kubeconfig and the cluster for `doctor`. Nothing is changed.

A failed check is a finding. Checks that depend on it are skipped.
"""

from __future__ import annotations

import os
import stat
import sys
from collections.abc import Iterator, Sequence
from dataclasses import replace
from typing import Any

from orchestrator import features, suggest
from orchestrator.cluster.connection import Connection
from orchestrator.commands.doctor import checks
from orchestrator.engine import runs
from orchestrator.errors import BadUsage, OrchestratorError
from orchestrator.kube import kubeconfig, permissions, rancher
from orchestrator.kube.failures import RENEWAL_BY_RESTART
from orchestrator.kube.kubeconfig import Choice
from orchestrator.kube.lease import KubeLeases
from orchestrator.kube.server_info import ServerInfo
from orchestrator.maintenance.findings import Finding
from orchestrator.text import elapsed, names

#: Runs in these states wait for `resume` or `undo`.
UNFINISHED = ("stopped", "failed", "damaged")
#: Short, so that `doctor` quickly reports a server that is down.
RETRY_TIMEOUT_S = 5.0


def chosen(commands: Sequence[str] | None) -> tuple[str, ...]:
    """Return the names of the permission sets for the values of `--for`; by default, all of them."""
    return tuple(dict.fromkeys(map(_permission_set, commands or features.permissions())))


def _permission_set(command: str) -> str:
    name, known = checks.PERMISSION_ALIASES.get(command, command), features.permissions()
    if name not in known:
        raise BadUsage(
            f'invalid --for "{command}": not a command that needs permissions',
            remedy=f"use one of: {', '.join(map(checks.current_name, known))}",
        )
    return name


def roles(commands: Sequence[str] | None) -> list[dict[str, Any]]:
    """Return the RBAC roles that these commands need, as API objects; by default, those for all commands.

    A command can include flags that need extra permissions, such as `drain --disable-eviction`.
    """
    manifests = []
    for command in commands or chosen(None):
        typed, *flags = command.split() or [""]
        name = _permission_set(typed)
        known = dict.fromkeys(rule.flag for rule in features.permissions()[name] if rule.flag)
        if others := [flag for flag in flags if flag not in known]:
            these = f"; only these do: {', '.join(known)}" if known else ""
            raise BadUsage(
                f'invalid --for "{command}": {others[0]} needs no extra permission', remedy=f"leave it out{these}"
            )
        manifests += permissions.manifests(" ".join([name, *flags]))
    return manifests


def examine(app: Connection, commands: Sequence[str]) -> tuple[Finding, ...]:
    """Run all checks, in the order in which commands depend on them."""
    return tuple(_findings(app, commands))


def _findings(app: Connection, commands: Sequence[str]) -> Iterator[Finding]:
    yield checks.python(sys.version_info[:3])
    yield from _state()
    try:
        choice = kubeconfig.choose(app.settings.kubeconfig, app.settings.context)
    except OrchestratorError as err:
        yield _failure("kubeconfig", err)
        return
    yield from _kubeconfig(choice)
    try:
        info = app.server_info()
        answer = info.server()
    except OrchestratorError as err:
        yield _failure("connection", err)
        yield from _expiry(app, "")
        return
    answer = info.server()  # the first request also opened the connection
    yield checks.connection(app.session.server, answer)
    yield checks.clock(answer.ahead_s)
    yield checks.server_version(answer.version)
    yield from _expiry(app, answer.version)
    yield from _permissions(info, commands)
    yield _lock(app)


def _failure(check: str, err: OrchestratorError) -> Finding:
    notes = getattr(err, "__notes__", ())
    return checks.failed(check, "; ".join([str(err), *notes]), err.remedy)


def _state() -> Iterator[Finding]:
    """Check the state directory, and look for unfinished runs."""
    root = runs.root()
    place = next(p for p in (root, *root.parents) if p.exists())
    if not place.is_dir():
        remedy = f"move {place} away, or set XDG_STATE_HOME to a directory"
        yield checks.failed("state directory", f"{place} is not a directory", remedy)
        return
    if not os.access(place, os.W_OK | os.X_OK):
        yield checks.failed("state directory", f"{place} is not writable", f"chown or chmod {place}")
        return
    if place != root:
        yield checks.passed("state directory", f"{root} will be created by the first run")
        return
    yield checks.mode("state directory", str(root), stat.S_IMODE(root.stat().st_mode), directory=True)
    unfinished = [r for r in runs.listing() if r.state in UNFINISHED]
    if unfinished:
        named = names([f"{r.id} ({r.state})" for r in unfinished])
        run = unfinished[0].id
        remedy = f"to continue: {suggest.orchestrator('resume', run)}\nto undo: {suggest.orchestrator('undo', run)}"
        if unfinished[0].state == "damaged":
            remedy = f"inspect {runs.directory(run)}, and delete it if you no longer need it"
        yield checks.warning("unfinished runs", named, remedy)
    else:
        yield checks.passed("unfinished runs", "none")


def _kubeconfig(choice: Choice) -> Iterator[Finding]:
    for path in choice.files:
        if os.access(path, os.R_OK):
            yield checks.mode("kubeconfig", str(path), stat.S_IMODE(path.stat().st_mode), directory=False)
        else:
            yield checks.failed("kubeconfig", f"{path} cannot be read", f"chown or chmod {path}")
    named = f"{choice.context}: cluster {choice.cluster}, user {choice.user}" if choice.context else "in-cluster"
    if choice.login and choice.login.as_user:
        named += f", impersonating {choice.login.as_user}"
    yield checks.passed("context", named)


def _expiry(app: Connection, version: str) -> Iterator[Finding]:
    """Check when credentials and certificates expire. This may explain why the server is unreachable.

    `version` is the server's version, or "" if it is unknown.
    """
    now = app.clock.wall()
    try:
        info = app.server_info()
        credentials = info.credentials()
    except OrchestratorError:
        return  # already reported: without credentials there is no connection
    server_expires = info.serving_certificate_expiry()
    found = rancher.of_version(version)
    remedy = found.renewal if found else f"with kubeadm: {suggest.orchestrator('certificates renew')}"
    if not version:
        remedy += f"\n{RENEWAL_BY_RESTART}"
    together = remedy if found or (server_expires is not None and server_expires <= now) else ""
    encrypted = app.session.server.startswith("https://")
    yield checks.credentials(credentials, now, encrypted=encrypted, remedy=together)
    yield checks.expiry("server certificate", "certificate", server_expires, now, remedy)


def _permissions(info: ServerInfo, commands: Sequence[str]) -> Iterator[Finding]:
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
    yield from checks.permissions(lacking)


def _lock(app: Connection) -> Finding:
    try:
        record = KubeLeases(app.session).read()
    except OrchestratorError as err:
        return _failure("run lock", err)
    if record is None:
        return checks.passed("run lock", "not held")
    now = app.clock.wall()
    held = f"held by {record.holder} for run {record.run or 'unknown'}"
    if now < record.renewed + record.duration_s:
        text = f"{held}, acquired {elapsed(now - record.acquired)} ago"
        return checks.warning("run lock", text, "wait for that run to finish, or ask its owner")
    text = f"{held}, not renewed for {elapsed(now - record.renewed)}; the next run will take it over"
    resume = suggest.orchestrator("resume", record.run)
    remedy = f"on the machine that started that run: {resume}" if record.run else ""
    return checks.warning("run lock", text, remedy)
