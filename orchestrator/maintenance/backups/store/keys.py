"""age and SSH keys: recipients (public keys) encrypt files, and identities (private keys) decrypt them."""

from __future__ import annotations

import os
from collections.abc import Sequence
from pathlib import Path

import pyrage  # type: ignore[import-untyped]
lazy from cryptography.hazmat.primitives import serialization

from orchestrator.errors import BadUsage, SnapshotInvalid
from orchestrator.messages.text import decode_text

#: The beginning of encrypted files. Source: age-encryption.org/v1, "The header" and "ASCII armor".
AGE_HEADERS = (b"age-encryption.org/v1\n", b"-----BEGIN AGE ENCRYPTED FILE-----")
_AGE_IDENTITY_PREFIX = "AGE-SECRET-KEY-1"
_PKCS8 = b"-----BEGIN PRIVATE KEY-----"
_PRIVATE_KEY_PREFIXES = ("AGE-SECRET-KEY-", "AGE-PLUGIN-", "-----BEGIN")
#: The longest identity file, with an RSA key of 16384 bits, has 13 KB.
_MAX_IDENTITY_BYTES = 1 << 20


#: pyrage's public and private keys. pyrage has no type hints.
type Recipient = object
type Identity = object


def resolve_recipients(texts: Sequence[str]) -> tuple[str, ...]:
    """Return the public keys, without duplicates and without the comments of SSH keys.

    Args:
        texts: age recipients (`age1…`), public SSH keys (`ssh-ed25519 …`, `ssh-rsa …`), or `@FILE` for a file with
            one recipient per line, where empty lines and lines that begin with # are ignored.
    """
    keys: list[str] = []
    for text in texts:
        if text.startswith("@"):
            keys += _read_recipients(Path(text[1:]))
        else:
            keys.append(_check_recipient(text, "--recipient"))
    return tuple(dict.fromkeys(keys))


def parse_recipient(text: str) -> Recipient:
    return (pyrage.ssh if text.startswith("ssh-") else pyrage.x25519).Recipient.from_str(text)


def _check_recipient(text: str, where: str) -> str:
    fields = text.split()
    if text.strip().startswith(_PRIVATE_KEY_PREFIXES):
        raise BadUsage(
            f"{where}: this is a private key, but a recipient must be a public key",
            remedy="use the output of `age-keygen -y FILE`, or the .pub file of an SSH key",
        )
    shown = " ".join(fields)[:40]
    key = " ".join(fields)
    if key.startswith("ssh-"):
        key = " ".join(fields[:2])  # type and key, without the comment
    if key.isupper():  # Source: BIP 173 (Bech32, the encoding of age keys): upper or lower case, never both
        key = key.lower()
    try:
        parse_recipient(key)
    except pyrage.RecipientError as err:
        raise BadUsage(
            f"{where}: invalid recipient `{shown}`: {err}",
            remedy="use an age public key (age1…), an ssh-ed25519 or ssh-rsa public key, or @FILE with such keys",
        ) from err
    return key


def _read_recipients(path: Path) -> list[str]:
    try:
        lines = enumerate(decode_text(path.read_bytes()).splitlines(), 1)
    except (OSError, UnicodeDecodeError) as err:
        raise BadUsage(
            f"cannot read --recipient @{path}: {err}", remedy="use a text file with one public key per line"
        ) from err
    keys = [
        _check_recipient(line, f"--recipient @{path}, line {number}")
        for number, line in lines
        if line.strip() and not line.lstrip().startswith("#")
    ]
    if not keys:
        raise BadUsage(f"--recipient @{path} contains no keys", remedy="add one public key per line")
    return keys


def read_identities(source: Path, paths: Sequence[Path]) -> list[Identity]:
    """Read the private keys in `paths`. `source` is the encrypted file, for the error message."""
    if not paths:
        raise SnapshotInvalid(
            f"{source} is encrypted, but no identity was given",
            remedy="pass the private key of one of its recipients with --identity FILE",
        )
    return [identity for path in paths for identity in _identities_in(path)]


def _identities_in(path: Path) -> list[Identity]:
    content = _normalize_text(_read_secret(path))
    if content.startswith(AGE_HEADERS):
        raise BadUsage(
            f"{path} is itself encrypted", remedy=f"decrypt it into memory first: age -d {path} >/dev/shm/id"
        )
    try:
        if content.startswith(b"-----BEGIN"):
            return [_parse_pem_identity(content)]
        identities = _parse_age_identities(content)
    except (pyrage.IdentityError, ValueError, TypeError) as err:  # the last two come from `_to_openssh`
        raise BadUsage(
            f"cannot use the identity in {path}: {err}",
            remedy="use an age key (AGE-SECRET-KEY-1…), or an ed25519 or RSA SSH key, without a passphrase",
        ) from err
    if not identities:
        raise BadUsage(f"{path} contains no identity", remedy="use a key file from age-keygen, or an SSH private key")
    return identities


def _normalize_text(content: bytes) -> bytes:
    """Convert to UTF-8 with Unix line endings, which an editor may have changed. Leave binary content as it is."""
    try:
        lines = decode_text(content).strip().splitlines()
    except UnicodeDecodeError:
        return content
    return "".join(f"{line}\n" for line in lines).encode()


def _parse_age_identities(content: bytes) -> list[Identity]:
    lines = [line.strip() for line in content.decode("ascii", errors="replace").splitlines()]
    return [pyrage.x25519.Identity.from_str(line) for line in lines if line.startswith(_AGE_IDENTITY_PREFIX)]


def _parse_pem_identity(content: bytes) -> Identity:
    if content.startswith(_PKCS8):
        content = _to_openssh(content)
    return pyrage.ssh.Identity.from_buffer(content)


def _to_openssh(content: bytes) -> bytes:
    """Convert a key from PKCS #8, as `openssl genpkey` writes it, to OpenSSH's format, which pyrage reads."""
    key = serialization.load_pem_private_key(content, password=None)
    form = serialization.PrivateFormat.OpenSSH
    plain = serialization.NoEncryption()
    return key.private_bytes(serialization.Encoding.PEM, form, plain)


def is_mounted_secret(status: os.stat_result, mount_flags: int) -> bool:
    """Return whether a file looks like a Secret mounted with `fsGroup`, which a non-root pod needs to read it."""
    # Source: Kubernetes, `pkg/volume/volume_linux.go`: root stays the owner, and `fsGroup` adds the mode 0440.
    is_for_own_group = status.st_uid == 0 and status.st_gid == os.getegid()
    has_fs_group_mode = status.st_mode & 0o777 == 0o440
    is_read_only_mount = bool(mount_flags & os.ST_RDONLY)
    return is_for_own_group and has_fs_group_mode and is_read_only_mount


def _read_secret(path: Path) -> bytes:
    """Read a file, and refuse it if other users can read it."""
    try:
        with path.open("rb") as file:
            status = os.fstat(file.fileno())
            is_owner_only = not status.st_mode & 0o077
            is_private = is_owner_only or is_mounted_secret(status, os.fstatvfs(file.fileno()).f_flag)
            content = file.read(_MAX_IDENTITY_BYTES)
    except OSError as err:
        raise BadUsage(f"cannot read {path}: {err.strerror}", remedy=f"ls -l {path}") from err
    if not is_private:
        raise BadUsage(
            f"{path} contains a private key, but other users can access it (mode {status.st_mode & 0o777:04o})",
            remedy=f"chmod 600 {path}",
        )
    return content
