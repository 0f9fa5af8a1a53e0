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

from orchestrator import features
from orchestrator.cluster.connection import Connection
from orchestrator.commands.doctor import checks
from orchestrator.engine import runs
from orchestrator.errors import BadUsage, OrchestratorError
from orchestrator.kube import kubeconfig, permissions, rancher
from orchestrator.kube.failures import RENEWAL_BY_RESTART
from orchestrator.kube.kubeconfig import Choice
from orchestrator.kube.lease import KubeLeases
from orchestrator.kube.server_info import ServerInfo
from orchestrator.local.paths import exists, is_dir
from orchestrator.maintenance.preflight import Finding
from orchestrator.messages import suggest
from orchestrator.messages.text import elapsed, names

#: Runs in these states wait for `resume` or `undo`.
UNFINISHED = ("stopped", "failed", "damaged")
#: Short, so that `doctor` quickly reports a server that is down.
RETRY_TIMEOUT_S = 5.0


def permission_sets(commands: Sequence[str] | None) -> tuple[str, ...]:
    """Return the names of the permission sets for the values of `--for`; by default, all of them."""
    return tuple(dict.fromkeys(map(_permission_set, commands or features.permissions())))


def _permission_set(command: str) -> str:
    name = checks.PERMISSION_ALIASES.get(command, command)
    known = features.permissions()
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
    for command in commands or features.permissions():
        words = command.split()
        name = _permission_set(words[0] if words else "")
        flags = words[1:]
        _check_flags_need_permissions(command, flags, features.permissions()[name])
        manifests += permissions.manifests(" ".join([name, *flags]))
    return manifests


def _check_flags_need_permissions(command: str, flags: Sequence[str], rules: Sequence[features.Rule]) -> None:
    flags_with_permissions = dict.fromkeys(rule.needed_for for rule in rules if rule.needed_for)
    for flag in flags:
        if flag not in flags_with_permissions:
            alternatives = f"; only these do: {', '.join(flags_with_permissions)}" if flags_with_permissions else ""
            raise BadUsage(
                f'invalid --for "{command}": {flag} needs no extra permission', remedy=f"leave it out{alternatives}"
            )


def examine(app: Connection, commands: Sequence[str]) -> tuple[Finding, ...]:
    """Run all checks, in the order in which commands depend on them."""
    return tuple(_findings(app, commands))


def _findings(app: Connection, commands: Sequence[str]) -> Iterator[Finding]:
    yield checks.python(sys.version_info[:3])
    try:
        yield from _check_state()
    except OSError as err:
        remedy = "check the permissions along that path, or set XDG_STATE_HOME to another directory"
        yield checks.failed("state directory", f"cannot read {err.filename or runs.root()}: {err.strerror}", remedy)
    try:
        choice = kubeconfig.choose(app.settings.kubeconfig, app.settings.context)
    except OrchestratorError as err:
        yield _failure("kubeconfig", err)
        return
    yield from _check_kubeconfig(choice, app.settings.requests.as_user)
    try:
        info = app.server_info()
        info.server()
        answer = info.server()  # time a second request, because the first one also opened the connection
    except OrchestratorError as err:
        yield _failure("connection", err)
        yield from _check_expiry(app, version="")
        return
    yield checks.connection(app.session.server, answer)
    yield checks.clock(answer.ahead_s)
    yield checks.server_version(answer.version)
    yield from _check_expiry(app, answer.version)
    yield from _check_permissions(info, commands)
    yield _check_lock(app)


def _failure(check: str, err: OrchestratorError) -> Finding:
    notes = getattr(err, "__notes__", ())
    return checks.failed(check, "; ".join([str(err), *notes]), err.remedy)


def _check_state() -> Iterator[Finding]:
    """Check the state directory, and look for unfinished runs."""
    root = runs.root()
    nearest_existing = next(path for path in (root, *root.parents) if exists(path))
    if not is_dir(nearest_existing):
        remedy = f"move {nearest_existing} away, or set XDG_STATE_HOME to a directory"
        yield checks.failed("state directory", f"{nearest_existing} is not a directory", remedy)
        return
    if not os.access(nearest_existing, os.W_OK | os.X_OK):
        yield checks.failed(
            "state directory", f"{nearest_existing} is not writable", f"chown or chmod {nearest_existing}"
        )
        return
    if nearest_existing != root:
        yield checks.passed("state directory", f"{root} will be created by the first run")
        return
    yield checks.file_mode("state directory", str(root), stat.S_IMODE(root.stat().st_mode), directory=True)
    yield _check_unfinished_runs()


def _check_unfinished_runs() -> Finding:
    unfinished = [run for run in runs.listing() if run.state in UNFINISHED and not run.abandoned]
    unfinished = [run for run in unfinished if not (run.scheduled and run.superseded)]
    if not unfinished:
        return checks.passed("unfinished runs", "none")
    first = unfinished[0]
    if first.state == "damaged":
        remedy = f"inspect {runs.directory(first.id)}, and delete it if you no longer need it"
    elif first.superseded:
        remedy = f"it is superseded; to clean up: {suggest.orchestrator('undo', first.id, '--abandon')}"
    else:
        resume = suggest.orchestrator("resume", first.id)
        remedy = f"to continue: {resume}\nto undo: {suggest.orchestrator('undo', first.id)}"
    return checks.warning("unfinished runs", names([f"{run.id} ({run.state})" for run in unfinished]), remedy)


def _check_kubeconfig(choice: Choice, as_user: str) -> Iterator[Finding]:
    for path in choice.files:
        if os.access(path, os.R_OK):
            yield checks.file_mode("kubeconfig", str(path), stat.S_IMODE(path.stat().st_mode), directory=False)
        else:
            yield checks.failed("kubeconfig", f"{path} cannot be read", f"chown or chmod {path}")
    description = f"{choice.context}: cluster {choice.cluster}, user {choice.user}" if choice.context else "in-cluster"
    if as_user := as_user or (choice.user_entry.as_user if choice.user_entry else ""):
        description += f", impersonating {as_user}"
    yield checks.passed("context", description)


def _check_expiry(app: Connection, version: str) -> Iterator[Finding]:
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
    server_expired = server_expires is not None and server_expires <= now
    is_k3s_or_rke2 = rancher.of_version(version) is not None
    renewal = _renewal_remedy(version)
    encrypted = app.session.server.startswith("https://")
    # Renewing the server's certificates also renews the admin's.
    one_renewal_fixes_both = is_k3s_or_rke2 or server_expired
    credentials_remedy = renewal if one_renewal_fixes_both else ""  # "" selects the default hint
    yield checks.credentials(credentials, now, encrypted=encrypted, remedy=credentials_remedy)
    yield checks.expiry("server certificate", "certificate", server_expires, now, renewal)


def _renewal_remedy(version: str) -> str:
    """Say how to renew the certificate of a server with this version."""
    if distribution := rancher.of_version(version):
        return distribution.renewal
    with_kubeadm = f"with kubeadm: {suggest.orchestrator('certificates renew')}"
    if not version:  # the distribution is unknown too, so it may not be kubeadm
        return f"{with_kubeadm}\n{RENEWAL_BY_RESTART}"
    return with_kubeadm


def _check_permissions(info: ServerInfo, commands: Sequence[str]) -> Iterator[Finding]:
    try:
        distinct = dict.fromkeys(_without_flag(rule) for rule in permissions.of(commands))
        denied = {rule for rule in distinct if info.why_denied(rule)}
    except OrchestratorError as err:
        yield _failure("permissions", err)
        return
    lacking = {}
    for command in commands:
        rules = features.permissions()[command]
        lacking[command] = {str(rule): _when_needed(rule) for rule in rules if _without_flag(rule) in denied}
    yield from checks.permissions(lacking)


def _without_flag(rule: features.Rule) -> features.Rule:
    """Return the bare permission. One command may always need what another needs only with a flag."""
    return replace(rule, needed_for="")


def _when_needed(rule: features.Rule) -> str:
    if rule.needed_for:
        return rule.needed_for
    return checks.OPTIONAL if rule.optional else checks.ALWAYS


def _check_lock(app: Connection) -> Finding:
    try:
        record = KubeLeases(app.session).read()
    except OrchestratorError as err:
        return _failure("run lock", err)
    if record is None:
        return checks.passed("run lock", "not held")
    now = app.clock.wall()
    held = f"held by {record.holder} for run {record.run or 'unknown'}"
    if now < record.renewed + record.duration_s and not runs.has_stopped_here(record.run):
        text = f"{held}, acquired {elapsed(now - record.acquired)} ago"
        return checks.warning("run lock", text, "wait for that run to finish, or ask its owner")
    text = f"{held}, not renewed for {elapsed(now - record.renewed)}; the next run will take it over"
    resume = suggest.orchestrator("resume", record.run)
    remedy = f"on the machine that started that run: {resume}" if record.run else ""
    return checks.warning("run lock", text, remedy)
