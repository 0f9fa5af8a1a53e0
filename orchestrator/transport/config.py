"""The SSH route to a host, from the user's own SSH settings: jump hosts, addresses, keys and files.

Source: ssh_config(5). `StrictHostKeyChecking` is ignored: host keys are always checked.
"""

from __future__ import annotations

import contextlib
import functools
import os
import platform
import re
import shlex
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, replace
from pathlib import Path

from orchestrator.errors import BadUsage
from orchestrator.formats.addresses import join_host_port
from orchestrator.local.paths import exists
from orchestrator.transport.known_hosts import SSH_PORT, known_name
from orchestrator.transport.locate import SshLocation, format_destination, parse_destination
from orchestrator.transport.settings import (
    SYSTEM_FILE,
    USER_FILE,
    VALID_HOST_NAME,
    SettingsReader,
    SshSettings,
    account_home,
    local_user,
    on_stderr,
)

CONNECT_S = 10.0
#: The maximum depth of nested ProxyJump settings.
MAX_HOPS = 8
_USER = re.compile(r"[A-Za-z0-9_.@\\$+-]+")


@dataclass(frozen=True, slots=True)
class Hop:
    """One SSH server on the route to a host."""

    alias: str  # the host's name for the operator
    address: str  # the address to connect to
    port: int
    user: str
    known_hosts_name: str
    key_files: tuple[Path, ...]  # private keys, or their public halves, in ssh's order; they need not exist
    certificate_files: tuple[Path, ...]  # certificates, besides those next to the keys
    agent: str  # the agent's socket, or ""
    identities_only: bool  # use only those of the agent's keys that are also in `key_files`
    known_files: tuple[Path, ...]
    file_for_new_keys: Path | None
    revoked_keys: Path | None  # the file of revoked host keys, or None
    hash_names: bool  # hash new names in known_hosts
    proxy_command: str  # the command that makes the connection; "" for a direct one
    debug_command: str  # the ssh command that helps to debug a problem
    connect_s: float
    fallback: Hop | None = None  # the same host at its next address, to try if this one does not respond
    destination: str = ""  # the argument for `hosts trust`: the alias, with the port unless the settings have it

    def __str__(self) -> str:
        server = self.address if self.port == SSH_PORT else join_host_port(self.address, self.port)
        return f"{self.user}@{server}"


#: The jump hosts in order, then the host itself.
Route = tuple[Hop, ...]


class SshConfig:
    """The SSH settings of the user. `log` is called with a message if there is no ssh program to read them."""

    def __init__(
        self,
        user_file: Path = USER_FILE,
        system_file: Path | None = SYSTEM_FILE,
        *,
        program: str = "ssh",
        log: Callable[[str], None] = on_stderr,
    ) -> None:
        self._read = functools.cache(SettingsReader(user_file, system_file, program, log).read)

    def route(
        self, alias: str, address: str = "", user: str = "", port: int = 0, *, fallback_addresses: Sequence[str] = ()
    ) -> Route:
        """Return the route to a host.

        `address` applies unless the settings have a HostName; `fallback_addresses` are tried if it does not respond.
        `user` and `port` override the settings, unless they are "" and 0.
        """
        addresses = (address, *fallback_addresses) if address else ()
        return self._route(alias.strip("[]"), addresses, user, port, depth=0)

    def _route(self, alias: str, addresses: Sequence[str], user: str, port: int, depth: int) -> Route:
        if depth >= MAX_HOPS:
            raise BadUsage(
                f"{alias}: ProxyJump is nested more than {MAX_HOPS} times, or forms a loop",
                remedy="fix ProxyJump in ~/.ssh/config",
            )
        settings = self._settings(alias, next(iter(addresses), ""), user, port)
        target = _hop_with_fallbacks(settings, alias, addresses, port_override=port)
        if not (jump := settings.one("proxyjump")):
            return (target,)
        # As in ssh, the first jump host can have its own ProxyJump. Each later one is reached through the previous one.
        first, *later = (_parse_jump(word) for word in jump.split(","))
        hops = list(self._route(first.alias, addresses=(), user=first.user, port=first.port, depth=depth + 1))
        for host in later:
            host_settings = self._read(host.alias, host.user, host.port)
            hops.append(_hop_with_fallbacks(host_settings, host.alias, addresses=(), port_override=host.port))
        return (*hops, target)

    def _settings(self, alias: str, address: str, user: str, port: int) -> SshSettings:
        """Return the settings of `ssh NAME` if the name has a block or a HostName, otherwise those of `ssh ADDRESS`."""
        if not address or address == alias:
            return self._read(alias, user, port)
        # If ssh rejects the name, try the address. An invalid config file raises its error again there.
        with contextlib.suppress(BadUsage):
            by_name = self._read(alias, user, port)
            if by_name.has_own_block or _sets_hostname(by_name, asked_for=[alias]):
                return by_name
        return self._read(address, user, port)


def _sets_hostname(settings: SshSettings, *, asked_for: Sequence[str]) -> bool:
    """Return whether there is a HostName setting. Without one, ssh repeats the name that it was asked for."""
    return settings.one("hostname") not in asked_for


def _hop_with_fallbacks(settings: SshSettings, alias: str, addresses: Sequence[str], port_override: int) -> Hop:
    """Return the hop at the host's first address, with the other addresses chained to it as fallbacks.

    A HostName setting replaces `addresses`. `settings` already include `port_override`; `Hop.destination` repeats it.
    """
    if not addresses or _sets_hostname(settings, asked_for=[alias, addresses[0]]):
        addresses = (settings.one("hostname"),)
    first, *others = (_hop_at(settings, alias, address.strip("[]")) for address in addresses)
    # Each hop points to the next, so start with the last. All are the same host, and must present the same key.
    fallback = None
    for hop in reversed(others):
        fallback = replace(hop, known_hosts_name=first.known_hosts_name, fallback=fallback)
    return replace(first, fallback=fallback, destination=format_destination(alias, port_override))


def _hop_at(settings: SshSettings, alias: str, address: str) -> Hop:
    user = settings.one("user")
    port = _port(settings, alias)
    _check_usable(settings, alias, user, address)
    key_alias = settings.one("hostkeyalias").lower()
    tokens = _tokens(settings, user, address, port, key_alias)
    user_files = _paths(settings.one("userknownhostsfile"), tokens)
    system_files = _paths(settings.one("globalknownhostsfile"), tokens)
    revoked = settings.one("revokedhostkeys")
    timeout = settings.one("connecttimeout")
    # `settings.one` returns "" both for `none` and for no setting, but here the two differ.
    agent_setting = settings.values.get("identityagent", ("SSH_AUTH_SOCK",))[0]
    return Hop(
        alias=alias,
        address=address,
        port=port,
        user=user,
        known_hosts_name=key_alias or known_name(address, port),
        key_files=tuple(_path(file, tokens) for file in settings.all("identityfile")),
        certificate_files=tuple(_path(file, tokens) for file in settings.all("certificatefile")),
        agent=_agent(agent_setting, tokens),
        identities_only=settings.yes("identitiesonly"),
        known_files=(*user_files, *system_files),
        file_for_new_keys=next(iter(user_files), None),
        revoked_keys=_path(revoked, tokens) if revoked else None,
        hash_names=settings.yes("hashknownhosts"),
        proxy_command=_expand(settings.one("proxycommand"), tokens),
        debug_command=_debug_command(settings, user, address, port),
        connect_s=float(timeout) if timeout.isdigit() and int(timeout) else CONNECT_S,
    )


def _port(settings: SshSettings, alias: str) -> int:
    digits = settings.one("port") or str(SSH_PORT)
    port = int(digits) if digits.isdecimal() else 0
    if not 0 < port < 65536:  # paramiko's parser does not check this
        raise BadUsage(f'{alias}: invalid Port "{digits}": must be 1 to 65535', remedy="fix it in ~/.ssh/config")
    return port


def _check_usable(settings: SshSettings, alias: str, user: str, address: str) -> None:
    has_valid_characters = VALID_HOST_NAME.fullmatch(address) and _USER.fullmatch(user)
    looks_like_option = address.startswith("-") or user.startswith("-")
    if not has_valid_characters or looks_like_option:
        raise BadUsage(f'{alias}: invalid host or user "{user}@{address}"', remedy=f"see {alias} in ~/.ssh/config")
    if settings.yes("proxyusefdpass"):
        raise BadUsage(
            f"{alias}: ProxyUseFdpass is not supported",
            remedy=f"use a ProxyCommand that relays, such as nc, for {alias}",
        )


def _tokens(settings: SshSettings, user: str, address: str, port: int, key_alias: str) -> dict[str, str]:
    """Return the values of ssh_config's tokens, such as `%h`, by their letters."""
    return {
        "%": "%",
        "h": address,
        "n": settings.name,
        "k": key_alias or settings.name,
        "p": str(port),
        "r": user,
        "u": local_user(),
        "i": str(os.getuid()),
        "d": str(Path.home()),
        "l": platform.node(),
        "L": platform.node().partition(".")[0],
    }


def _debug_command(settings: SshSettings, user: str, address: str, port: int) -> str:
    words = ["ssh", "-v"]
    if port != SSH_PORT:
        words += ["-p", str(port)]
    if address != settings.one("hostname"):
        words += ["-o", f"HostName={address}"]
    words.append(shlex.quote(f"{user}@{settings.name}"))
    return " ".join(words)


def _parse_jump(word: str) -> SshLocation:
    if not (jump := parse_destination(word.strip())):
        raise BadUsage(f'invalid ProxyJump "{word}": must be [user@]host[:port]', remedy="fix it in ~/.ssh/config")
    return jump


def _agent(setting: str, tokens: Mapping[str, str]) -> str:
    """Return the agent's socket. Source: ssh_config(5), IdentityAgent: `none`, `SSH_AUTH_SOCK`, `$NAME`, or a path."""
    if setting.lower() == "none":
        return ""
    if setting == "SSH_AUTH_SOCK":
        return os.environ.get("SSH_AUTH_SOCK", "")
    if re.fullmatch(r"\$\w+", setting):
        return os.environ.get(setting[1:], "")
    return str(_path(setting, tokens))


def _expand(text: str, tokens: Mapping[str, str]) -> str:
    """Replace tokens such as %h. Source: ssh_config(5), TOKENS."""
    return re.sub("%(.)", lambda match: tokens.get(match[1], match[0]), text)


def _paths(text: str, tokens: Mapping[str, str]) -> tuple[Path, ...]:
    """Split a list of files. `ssh -G` separates them by spaces, without quotes, even if names have spaces."""
    # So split only before a character that can start a path.
    return tuple(_path(file, tokens) for file in re.split(r' (?=["/~$%])', text) if file)


def _path(text: str, tokens: Mapping[str, str]) -> Path:
    """Return the path of a file. Source: ssh_config(5), TOKENS and ENVIRONMENT VARIABLES."""
    text = re.sub(r"\$\{(\w+)\}", lambda match: os.environ.get(match[1], ""), text.strip('"'))
    return _rebase_on_home(Path(_expand(text, tokens)).expanduser())


def _rebase_on_home(path: Path) -> Path:
    """Make `~` mean $HOME. `ssh -G` has already expanded it to the home directory in /etc/passwd."""
    passwd_home = account_home()
    if not path.is_relative_to(passwd_home):
        return path
    if Path.home().is_relative_to(passwd_home) and path.is_relative_to(Path.home()):
        return path  # it is already in a $HOME such as /home/me/ci
    if exists(path) and not path.is_relative_to(passwd_home / ".ssh"):
        return path  # the user probably wrote the full path, not `~`
    return Path.home() / path.relative_to(passwd_home)
