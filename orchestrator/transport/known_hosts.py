"""Read and update OpenSSH's known_hosts files, and check host keys.

A host has two names here: `alias` is what the operator calls it, such as `node-1`, and `name` is what known_hosts files
call it, such as `[10.0.0.1]:2222`.

Source: sshd(8), "SSH_KNOWN_HOSTS FILE FORMAT", OpenSSH 9.
"""

from __future__ import annotations

import base64
import binascii
import codecs
import fcntl
import hashlib
import hmac
import os
import re
import stat
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from enum import Enum
from pathlib import Path

from orchestrator.accepting import accept_flag
from orchestrator.errors import BadUsage, HostKeyChanged, HostKeyUnknown, Refused
from orchestrator.local import child_process
from orchestrator.local.paths import exists, is_file, replace_file
from orchestrator.messages import suggest

SSH_PORT = 22
_HASHED_PREFIX = "|1|"
_REVOKED_HINT = "do not connect: anyone who has this key can impersonate the host. Generate new host keys"
_OWN_FILE_HINT = (
    "set UserKnownHostsFile for this host in ~/.ssh/config to a file of your own, such as ~/.ssh/known_hosts"
)


@dataclass(frozen=True, slots=True)
class HostKey:
    """A public key of a host: its type, such as `ssh-ed25519`, and the key in SSH's wire format."""

    kind: str
    blob: bytes

    @property
    def fingerprint(self) -> str:
        """The fingerprint as ssh shows it. Source: ssh-keygen(1): SHA-256, base64 without padding."""
        return "SHA256:" + base64.b64encode(hashlib.sha256(self.blob).digest()).decode().rstrip("=")

    @property
    def line(self) -> str:
        """The key in the format of known_hosts files."""
        return f"{self.kind} {base64.b64encode(self.blob).decode()}"

    def __str__(self) -> str:
        return f"{self.kind} {self.fingerprint}"


@dataclass(frozen=True, slots=True)
class KnownHost:
    """One line of a known_hosts file."""

    marker: str  # "", `@revoked` or `@cert-authority`
    names: str  # the patterns, or one hashed name
    key: HostKey
    where: str  # `file:line`

    def covers(self, name: str) -> bool:
        return covers(self.names, name)


def known_name(host: str, port: int) -> str:
    """Return the name of a host in known_hosts: `[host]:port`, or `host` for port 22."""
    return host.lower() if port == SSH_PORT else f"[{host.lower()}]:{port}"


def _without_port(name: str) -> str:
    """Return `host` for `[host]:port`, and "" for other names."""
    host, bracket, _ = name.rpartition("]:")
    return host.removeprefix("[") if bracket else ""


def covers(names: str, name: str) -> bool:
    """Return whether the first field of a line matches a name."""
    # Source: sshd(8): patterns with `*` and `?`, separated by commas; `!` excludes. Or `|1|salt|hash`, by HMAC-SHA1.
    if names.startswith(_HASHED_PREFIX):
        return _matches_hash(names, name)
    patterns = names.lower().split(",")
    is_included = any(_matches(pattern, name) for pattern in patterns if not pattern.startswith("!"))
    excluding_patterns = (pattern.removeprefix("!") for pattern in patterns if pattern.startswith("!"))
    return is_included and not any(_matches(pattern, name) for pattern in excluding_patterns)


def _matches_hash(hashed_name: str, name: str) -> bool:
    try:
        salt_base64, digest_base64 = hashed_name.removeprefix(_HASHED_PREFIX).split("|")
        salt = base64.b64decode(salt_base64, validate=True)
        digest = base64.b64decode(digest_base64, validate=True)
    except ValueError, binascii.Error:
        return False
    return hmac.compare_digest(hmac.digest(salt, name.encode(), "sha1"), digest)


def _matches(pattern: str, name: str) -> bool:
    """Match `*` and `?` only: the brackets of `[host]:port` have no special meaning, as they would have for fnmatch."""
    wildcards = {"*": ".*", "?": "."}
    regex = "".join(wildcards.get(char, re.escape(char)) for char in pattern)
    return re.fullmatch(regex, name) is not None


def hashed(name: str, salt: bytes) -> str:
    """Return a name as ssh writes it with HashKnownHosts. The salt has 20 random bytes."""
    parts = (salt, hmac.digest(salt, name.encode(), "sha1"))
    return _HASHED_PREFIX + "|".join(base64.b64encode(part).decode() for part in parts)


def parse(text: str, where: str) -> tuple[KnownHost, ...]:
    """Return the entries of a file. As ssh does, skip invalid lines."""
    entries = []
    for number, line in enumerate(text.split("\n"), start=1):
        fields = line.split()
        marker = fields.pop(0) if fields and fields[0].startswith("@") else ""
        if len(fields) < 3 or line.lstrip().startswith("#"):
            continue
        try:
            blob = base64.b64decode(fields[2], validate=True)
        except ValueError, binascii.Error:
            continue
        entries.append(KnownHost(marker, fields[0], HostKey(fields[1], blob), f"{where}:{number}"))
    return tuple(entries)


def load(files: Iterable[Path]) -> tuple[KnownHost, ...]:
    """Return the entries of all files that exist."""
    entries: list[KnownHost] = []
    for path in files:
        try:
            content = path.read_bytes() if is_file(path) else b""  # no devices, directories or pipes
        except OSError as err:
            raise BadUsage(
                f"cannot read {path}: {err.strerror}", remedy=f"check its owner and mode: ls -l {path}"
            ) from err
        if content.startswith((codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE)):
            raise BadUsage(
                f"{path} is encoded in UTF-16 (PowerShell's default), which ssh cannot read",
                remedy=f"save it as UTF-8: iconv -f utf-16 -t utf-8 {path}",
            )
        entries += parse(content.decode(errors="replace"), str(path))
    return tuple(entries)


# ---- check keys -----------------------------------------------------------------------------------------------


class HostKeyVerdict(Enum):
    """The result of looking up a key in the known_hosts files."""

    KNOWN = "known"
    UNKNOWN = "unknown"
    CHANGED = "changed"
    REVOKED = "revoked"


def evaluate_key(entries: Sequence[KnownHost], name: str, key: HostKey) -> tuple[HostKeyVerdict, tuple[KnownHost, ...]]:
    """Return the verdict on a key, and the entries that it is based on.

    For an unknown key, these are the host's `@cert-authority` lines, which its error mentions.
    """
    matching = [entry for entry in entries if entry.covers(name)]
    if revoked := tuple(entry for entry in matching if entry.marker == "@revoked" and entry.key == key):
        return HostKeyVerdict.REVOKED, revoked
    plain_entries = [entry for entry in matching if not entry.marker]
    if same := tuple(entry for entry in plain_entries if entry.key == key):
        return HostKeyVerdict.KNOWN, same
    if plain_entries:
        # Even a key of a new type counts as changed. A connection asks for the known types first, so the host presents
        # another type only if it has lost the known keys.
        same_kind = [entry for entry in plain_entries if entry.key.kind == key.kind]
        return HostKeyVerdict.CHANGED, tuple(same_kind or plain_entries)
    # Source: sshconnect.c, `check_host_key`: "checking without port identifier".
    if host := _without_port(name):
        verdict, matching_entries = evaluate_key(entries, host, key)
        if verdict in (HostKeyVerdict.KNOWN, HostKeyVerdict.REVOKED):
            return verdict, matching_entries
    return HostKeyVerdict.UNKNOWN, tuple(entry for entry in matching if entry.marker == "@cert-authority")


def known_key_types(entries: Iterable[KnownHost], name: str) -> tuple[str, ...]:
    """Return the types of the host's known keys, which a connection asks for first."""
    plain_entries = [entry for entry in entries if not entry.marker]
    names = [host for host in (name, _without_port(name)) if host]
    return tuple(dict.fromkeys(entry.key.kind for host in names for entry in plain_entries if entry.covers(host)))


def check_not_revoked(file: Path | None, alias: str, key: HostKey) -> None:
    """Check a key against the file of RevokedHostKeys."""
    # Source: ssh_config(5), RevokedHostKeys: a text file with one public key per line, or a KRL from ssh-keygen. If the
    # file cannot be read, ssh rejects all keys.
    if file is None:
        return
    try:
        content = file.read_bytes()
        if content.startswith(b"SSHKRL"):
            argv = ["ssh-keygen", "-Q", "-f", str(file), "/dev/stdin"]
            revoked = child_process.run(argv, input=key.line.encode(), capture_output=True).returncode != 0
        else:
            lines = content.decode(errors="replace").split("\n")
            # Each line has the type, the key, and an optional comment.
            listed_keys = [line.split()[:2] for line in lines]
            revoked = key.line.split() in listed_keys
    except OSError as err:
        raise HostKeyChanged(
            f"{alias}: cannot read RevokedHostKeys {file}: {err.strerror}; ssh rejects every host in that case",
            remedy=f"fix {file}, or remove it from ~/.ssh/config",
        ) from err
    if revoked:
        raise HostKeyChanged(f"the host key of {alias} is revoked in {file}: {key}", remedy=_REVOKED_HINT)


def check_known(entries: Sequence[KnownHost], alias: str, name: str, key: HostKey, why_not_writable: str = "") -> None:
    """Check that a host's key is known.

    `why_not_writable` says why `hosts trust` could not store the key; "" if it could.
    """
    verdict, matching_entries = evaluate_key(entries, name, key)
    if verdict is not HostKeyVerdict.KNOWN:
        raise _key_error(verdict, matching_entries, alias, name, key, why_not_writable=why_not_writable)


def _key_error(
    verdict: HostKeyVerdict,
    matching_entries: Sequence[KnownHost],
    alias: str,
    name: str,
    key: HostKey,
    *,
    why_not_writable: str = "",
) -> HostKeyChanged | HostKeyUnknown:
    """Return the error for a key that is revoked, changed or unknown."""
    locations = ", ".join(entry.where for entry in matching_entries)
    host = alias if alias.lower() == name else f"{alias} ({name})"
    if verdict is HostKeyVerdict.REVOKED:
        return HostKeyChanged(f"the host key of {host} is revoked in {locations}: {key}", remedy=_REVOKED_HINT)
    family = _key_family(key)
    verify_hint = f"verify the key on the host's console with `ssh-keygen -lf /etc/ssh/ssh_host_{family}_key.pub`"
    if verdict is HostKeyVerdict.CHANGED:
        known = ", ".join(str(entry.key) for entry in matching_entries)
        replace_key = suggest.orchestrator("hosts trust", alias, *accept_flag("HostKeyChanged").split())
        return HostKeyChanged(
            f"the host key of {host} has changed: it is now {key}, but {locations} has {known}",
            remedy=f"if the host was reinstalled, {verify_hint}\nif it matches, run: {replace_key}",
        )
    # For an unknown key, `matching_entries` has only the `@cert-authority` lines that match the host.
    by_ca = f" ({locations} trusts a CA, but host certificates are not supported)" if matching_entries else ""
    fix_file_hint = f"{_OWN_FILE_HINT} ({why_not_writable}), then " if why_not_writable else ""
    return HostKeyUnknown(
        f"the host key of {host} is not known: {key}{by_ca}",
        remedy=f"{verify_hint}\nif it matches, {fix_file_hint}run: {suggest.orchestrator('hosts trust', alias)}",
    )


def _key_family(key: HostKey) -> str:
    """Return the key's type as it appears in the names of sshd's key files."""
    if "rsa" in key.kind:
        return "rsa"
    return "ecdsa" if key.kind.startswith("ecdsa") else key.kind.removeprefix("ssh-")


def key_states(
    entries: Sequence[KnownHost], alias: str, name: str, keys: Sequence[HostKey], *, replace: bool
) -> dict[HostKey, str]:
    """Return `known`, `new` or `changed` for each key that a host presents.

    Raise an error for a revoked key, and for a changed one unless `replace` is set.
    """
    stored = _stored_keys(entries, name, presented=keys)
    states = {key: _state_of(key, stored, presented=keys) for key in keys}
    for key, state in states.items():
        verdict, matching_entries = evaluate_key(entries, name, key)
        if verdict is HostKeyVerdict.REVOKED or (state == "changed" and not replace):
            raise _key_error(verdict, matching_entries, alias, name, key)
    return states


def _state_of(key: HostKey, stored: set[HostKey], presented: Sequence[HostKey]) -> str:
    """Classify one of a host's keys. A key of an additional type is `new`, as long as a stored key still matches.

    `evaluate_key` reports such a key as CHANGED, because a login does not see the host's other keys.
    """
    if key in stored:
        return "known"
    outdated = stored - set(presented)
    all_outdated = bool(stored) and outdated == stored
    replaces_outdated_key = any(old.kind == key.kind for old in outdated)
    return "changed" if all_outdated or replaces_outdated_key else "new"


def _stored_keys(entries: Sequence[KnownHost], name: str, presented: Sequence[HostKey]) -> set[HostKey]:
    """Return the host's keys in known_hosts.

    As in `evaluate_key`, entries for `host` only count if there are none for `[host]:port`. Even then they can only
    confirm a presented key: a different key may belong to the server on port 22.
    """
    plain_entries = [entry for entry in entries if not entry.marker]
    exact_keys = {entry.key for entry in plain_entries if entry.covers(name)}
    bare_host = _without_port(name)
    if exact_keys or not bare_host:
        return exact_keys
    return {entry.key for entry in plain_entries if entry.covers(bare_host) and entry.key in presented}


# ---- change files ---------------------------------------------------------------------------------------------


def add_keys(text: str, where: str, name: str, keys: Sequence[HostKey], *, replace: bool, salt: bytes = b"") -> str:
    """Return the text of a known_hosts file, with `keys` added for the host `name`.

    With `replace`, other keys of the host are removed. With a `salt`, new names are hashed. Errors name `where`.
    """
    lines = text.removesuffix("\n").split("\n") if text else []
    if replace:
        edited = (_remove_name_if_outdated(line, where, name, keys) for line in lines)
        lines = [line for line in edited if line is not None]
    present = {entry.key for entry in parse("\n".join(lines), where) if not entry.marker and entry.covers(name)}
    new_name = hashed(name, salt) if salt else name
    lines += [f"{new_name} {key.line}" for key in keys if key not in present]
    return "".join(f"{line}\n" for line in lines)


def _remove_name_if_outdated(line: str, where: str, name: str, keys: Sequence[HostKey]) -> str | None:
    """Remove `name` from a line whose key is not one of `keys`. Return the line, or None if it has no name left."""
    entries = parse(line, where)
    if not entries:
        return line
    (entry,) = entries
    is_outdated = not entry.marker and entry.covers(name) and entry.key not in keys
    if not is_outdated:
        return line
    names = entry.names.split(",")
    rest = [pattern for pattern in names if pattern.lower() != name]
    if entry.names.startswith(_HASHED_PREFIX) or not rest:
        return None
    still_matches_by_wildcard = covers(",".join(rest), name)
    if still_matches_by_wildcard:
        raise Refused(
            f"{where} has a different key for {name} on a line that covers several hosts: {entry.names}",
            remedy=f"edit that line in {where}, then try again",
        )
    return line.replace(entry.names, ",".join(rest), 1)


def why_cannot_store_keys(path: Path | None) -> str:
    """Return why keys cannot be stored in a file; "" if they can. Only regular files are replaced."""
    if path is None:
        return "UserKnownHostsFile is none"
    real = Path(os.path.realpath(path))
    if _links_outside_own_directories(path, real):
        return f"cannot store keys in {path}: it is a link to {real}"
    if os.path.exists(real) and not stat.S_ISREG(real.stat().st_mode):  # noqa: PTH110  ignores errors
        return f"cannot store keys in {path}: it is not a regular file"
    directory = _nearest_existing_parent(real)  # `trust` creates the missing ones
    if not os.access(directory, os.W_OK | os.X_OK):
        return f"cannot store keys in {path}: {directory} is not writable"
    return ""


def _links_outside_own_directories(path: Path, target: Path) -> bool:
    """Return whether a symlink leaves both its own directory and $HOME. `trust` would replace the file out there."""
    directory = Path(os.path.realpath(path.parent))
    home = Path(os.path.realpath(Path.home()))
    is_link = target != directory / path.name
    return is_link and not target.is_relative_to(directory) and not target.is_relative_to(home)


def _nearest_existing_parent(path: Path) -> Path:
    return next(parent for parent in path.parents if os.path.exists(parent))  # noqa: PTH110  ignores errors


def check_writable(alias: str, path: Path | None) -> Path:
    """Return `path`, or raise BadUsage if the keys of a host cannot be stored there."""
    problem = why_cannot_store_keys(path)
    if path is None or problem:
        raise BadUsage(f"{alias}: {problem}", remedy=_OWN_FILE_HINT)
    return path


def trust(path: Path, name: str, keys: Sequence[HostKey], *, replace: bool, hash_names: bool = False) -> None:
    """Store a host's keys in a file, atomically and under a lock."""
    check_writable(name, path)
    real = Path(os.path.realpath(path))
    real.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
    lock = os.open(real.parent, os.O_RDONLY | os.O_CLOEXEC)
    try:
        fcntl.flock(lock, fcntl.LOCK_EX)
        before = real.read_bytes().decode(errors="surrogateescape") if exists(real) else ""
        mode = real.stat().st_mode & 0o777 if exists(real) else 0o600
        salt = os.urandom(20) if hash_names else b""
        after = add_keys(before, str(path), name, keys, replace=replace, salt=salt)
        if after != before:
            replace_file(real, after.encode(errors="surrogateescape"), mode)
    except OSError as err:  # for example if the file itself is mounted into a container
        raise BadUsage(f"{name}: cannot store keys in {path}: {err.strerror}", remedy=_OWN_FILE_HINT) from err
    finally:
        os.close(lock)
