"""Log in to an SSH server, with keys and if necessary with a one-time code or a password."""

from __future__ import annotations

import contextlib
from collections.abc import Sequence

import paramiko

from orchestrator.errors import HostAuthFailed, HostError, HostUnreachable
from orchestrator.transport.config import Hop
from orchestrator.transport.keyring import AGENT_SIGN_S, Keyring
from orchestrator.transport.machine import NO_GREETING
from orchestrator.transport.secrets import Secrets
from orchestrator.transport.ssh_channel import BROKEN

AUTH_S = 20.0
#: Time to type a code. Source: sshd_config(5), LoginGraceTime: 2 minutes.
PERSON_S = 120.0
_REFUSED_OR_BROKEN = (paramiko.AuthenticationException, *BROKEN)


def error_text(err: BaseException) -> str:
    """Return an error of paramiko or of the operating system in plain words."""
    if isinstance(err, TimeoutError):
        return str(err) or "timed out"
    if isinstance(err, OSError) and err.strerror:
        return err.strerror
    if "protocol banner" in str(err) or "protocol version" in str(err):  # another service, or closed at once
        return NO_GREETING
    return " ".join(str(err).split())[:256] or "the connection was closed"


def log_in(transport: paramiko.Transport, hop: Hop, keyring: Keyring) -> None:
    """Log in with one of the user's keys."""
    tried: list[str] = []  # the keys that were offered to the host
    unusable: list[HostAuthFailed] = []  # the errors of keys that could not be loaded
    last_error = ""
    with contextlib.closing(keyring.keys_for(hop)) as keys:
        for name, key in keys:
            if isinstance(key, HostAuthFailed):
                unusable.append(key)
                continue
            try:
                more_methods = _try_key(transport, hop, key)
            except _REFUSED_OR_BROKEN as err:
                last_error = str(err)
                tried.append(name)
            else:  # the key was accepted, but the host may require more
                if "publickey" in more_methods:
                    tried.append(f"{name}, but a second key is required")
                elif more_methods:
                    _answer_questions(transport, hop, keyring.secrets, more_methods)
            if transport.is_authenticated():
                return
            host_stopped_responding = not transport.is_active() or "timeout" in last_error.lower()
            if host_stopped_responding:
                break
    raise _login_failed(hop, tried, unusable, last_error, closed=not transport.is_active())


def _try_key(transport: paramiko.Transport, hop: Hop, key: paramiko.PKey) -> Sequence[str]:
    """Offer a key. If the host accepts it, return the authentication methods that it still requires."""
    transport.auth_timeout = AGENT_SIGN_S if isinstance(key, paramiko.AgentKey) else AUTH_S
    try:
        more_methods: Sequence[str] = transport.auth_publickey(hop.user, key)
    except paramiko.BadAuthenticationType as err:
        raise HostAuthFailed(
            f"{_error_prefix(hop)}: the host does not accept keys, only {', '.join(err.allowed_types)}",
            remedy=f"allow keys for {hop.user}: see PubkeyAuthentication in the sshd_config of {hop.alias}",
        ) from err
    return more_methods


def _error_prefix(hop: Hop) -> str:
    return f"{hop.alias}: cannot log in to {hop.address} as {hop.user}"


def _login_failed(
    hop: Hop, tried: Sequence[str], unusable: Sequence[HostAuthFailed], last_error: str, *, closed: bool
) -> HostError:
    """Return the error after all keys: `tried` on the host, or `unusable` on this machine."""
    if closed and len(tried) <= 1:  # too few attempts to blame MaxAuthTries
        return HostUnreachable(
            f"{hop.alias} ({hop}) closed the connection during the login: {last_error}",
            remedy=f"there may be too many connections at once; check MaxStartups and the sshd log on {hop.alias}",
        )
    if unusable and not tried:
        remedies = "\n".join(dict.fromkeys(err.remedy for err in unusable))
        return HostAuthFailed(f"{_error_prefix(hop)}: {'; '.join(map(str, unusable))}", remedy=remedies)
    headline = f"{_error_prefix(hop)}: no key was accepted ({_describe_tried_keys(hop, tried)})"
    key_problems = [str(err) for err in unusable]
    if closed:
        reason = f"it closed the connection after {len(tried)} keys: see MaxAuthTries in its sshd_config"
        return HostAuthFailed(
            "; ".join([headline, reason, *key_problems]),
            remedy=f"set IdentityFile for {hop.alias} in ~/.ssh/config to its key, and IdentitiesOnly yes",
        )
    # paramiko reports a rejected key as "Authentication failed", which adds nothing.
    if last_error and "failed" not in last_error.lower():
        headline += f"; {last_error}"
    return HostAuthFailed(
        "; ".join([headline, *key_problems]),
        remedy=f"set User and IdentityFile for {hop.alias} in ~/.ssh/config, and check `ssh-add -l`\n"
        f"to debug: {hop.debug_command}",
    )


def _describe_tried_keys(hop: Hop, tried: Sequence[str]) -> str:
    if tried:
        return f"tried {', '.join(tried)}"
    files = f", and {hop.key_files[0]} does not exist" if hop.key_files else ""
    return f"none to try: no agent has a key{files}"


def _answer_questions(transport: paramiko.Transport, hop: Hop, secrets: Secrets, methods: Sequence[str]) -> None:
    """Continue a login that needs more than a key, such as a one-time code."""
    # Source: sshd_config(5), AuthenticationMethods; RFC 4256: several questions at a time, several times, or none.

    def answer(title: str, instructions: str, questions: Sequence[tuple[str, bool]]) -> list[str]:
        intro = "".join(f"{text}\n" for text in (title, instructions) if text.strip())
        return [
            secrets.ask_every_time(f"{intro}{hop.alias}: {question.strip().rstrip(':')}") for question, _ in questions
        ]

    problem = f"{_error_prefix(hop)}: the key was accepted, but the host also requires {', '.join(methods)}"
    control_master = (
        f"for a jump host, let ssh keep the connection with ControlMaster and `ProxyCommand ssh -W %h:%p {hop.alias}`"
    )
    if not {"keyboard-interactive", "password"} & set(methods):
        raise HostAuthFailed(f"{problem}, which is not supported", remedy=control_master)
    if not secrets.can_prompt:
        raise HostAuthFailed(
            f"{problem}, and there is no terminal to ask on",
            remedy=f"run this command in a terminal; or {control_master}",
        )
    transport.auth_timeout = PERSON_S
    try:
        if "keyboard-interactive" in methods:
            transport.auth_interactive(hop.user, answer)
        else:
            transport.auth_password(
                hop.user, secrets.ask_every_time(f"{hop.alias}: password for {hop.user}"), fallback=False
            )
    except BROKEN as err:
        raise HostAuthFailed(
            f"{problem}: the answer was rejected ({error_text(err)})", remedy="try again with a new code"
        ) from err
