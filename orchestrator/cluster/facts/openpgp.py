"""OpenPGP public keys of package repositories. Sequoia reads and verifies them, so no machine needs gpg. Pure."""

from __future__ import annotations

import math
import re
from collections.abc import Iterable
from dataclasses import dataclass
from importlib.util import find_spec

lazy from pysequoia import ArmorKind, Cert, armor  # see `can_read_keys`

_BEGIN = b"-----BEGIN PGP PUBLIC KEY BLOCK-----"
_END = b"-----END PGP PUBLIC KEY BLOCK-----"
_BLOCK = re.compile(_BEGIN + b".*?" + _END, re.DOTALL)
#: Source: sources.list(5): the lines of a key in a stanza are indented, and an empty one is a dot.
_STANZA_INDENT = re.compile(rb"^[ \t]+(\.(?=\r?$))?", re.MULTILINE)


@dataclass(frozen=True, slots=True)
class PgpKey:
    """A primary key with its user IDs, subkeys and signatures."""

    fingerprint: str  # in upper case
    packets: bytes  # the whole key
    expires: float  # in seconds since the epoch; infinite if never, or if the key has no valid self-signature
    self_signed: bool
    revoked: bool

    @property
    def is_valid(self) -> bool:
        """Whether the key itself has signed its expiry date, and is not revoked. It may have expired."""
        return self.self_signed and not self.revoked

    def merged(self, other: PgpKey) -> PgpKey:
        """Combine two copies of a key. The newest self-signature applies, and no revocation is lost."""
        [ours] = _certificates(self.packets)
        [theirs] = _certificates(other.packets)
        return _key(ours.merge(theirs))

    def extends(self, copy: PgpKey) -> bool:
        """Return whether this copy of a key moves the expiry date of another copy forward."""
        merged = copy.merged(self)
        return merged.is_valid and merged.expires > copy.expires


def can_read_keys() -> bool:
    """Return whether pysequoia is installed. It has no wheel for Intel Macs."""
    return find_spec("pysequoia") is not None


def parse_keys(content: bytes) -> tuple[PgpKey, ...]:
    """Parse a keyring, binary or armored. It has no keys if any part of it is something else."""
    if not content or not can_read_keys():
        return ()
    blocks = [_STANZA_INDENT.sub(b"", block) for block in _BLOCK.findall(content)] or [content]
    certificates = []
    try:
        for block in blocks:
            certificates += _certificates(block)
    except RuntimeError:
        return ()
    return tuple(map(_key, certificates))


def is_armored(content: bytes) -> bool:
    """Return whether a keyring is text."""
    return _BEGIN in content


def keyring(keys: Iterable[PgpKey], *, armored: bool) -> bytes:
    """Return the contents of a file with these keys."""
    packets = b"".join(key.packets for key in keys)
    return armor(packets, ArmorKind.PublicKey).encode() if armored else packets


def _certificates(content: bytes) -> list[Cert]:
    return Cert.split_bytes(content)


def _key(certificate: Cert) -> PgpKey:
    try:
        expiration = certificate.expiration
        self_signed = True
    except RuntimeError:  # no self-signature verifies, or all of them use SHA-1
        expiration = None
        self_signed = False
    expires = expiration.timestamp() if expiration else math.inf
    return PgpKey(certificate.fingerprint.upper(), bytes(certificate), expires, self_signed, certificate.is_revoked)
