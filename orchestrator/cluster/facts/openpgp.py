"""OpenPGP public keys of package repositories. Neither this machine nor a host needs gpg. Pure.

Source: RFC 4880: packets (4.2), keys (5.5.2), signatures (5.2.3, 5.2.4), fingerprints (12.2), armor (6).
"""

from __future__ import annotations

import base64
import hashlib
import math
import re
import textwrap
from collections.abc import Iterable, Iterator
from dataclasses import dataclass

_SIGNATURE, _KEY, _USER, _SUBKEY, _ATTRIBUTE = 2, 6, 13, 14, 17
#: Types of signatures: on a user ID or on the key itself, and the key's revocation.
_CERTIFICATIONS, _DIRECT, _REVOCATION = (0x10, 0x11, 0x12, 0x13), 0x1F, 0x20
#: Types of subpackets.
_CREATED, _LIFETIME, _ISSUER, _ISSUER_FINGERPRINT = 2, 9, 16, 33
_BEGIN, _END = "-----BEGIN PGP PUBLIC KEY BLOCK-----", "-----END PGP PUBLIC KEY BLOCK-----"
_BLOCK = re.compile(f"{_BEGIN}(.*?){_END}", re.DOTALL)
_BASE64 = re.compile(r"^[ \t]*([A-Za-z0-9+/]+=*)[ \t\r]*$", re.MULTILINE)


@dataclass(frozen=True, slots=True)
class KeySignature:
    """A signature of version 4 on a key. Nothing has verified it."""

    kind: int
    issuer: bytes  # the last eight bytes of a fingerprint
    created: int
    lifetime_s: int  # of the key; 0 if it never expires
    hash_algorithm: int
    signed: bytes  # what is hashed
    numbers: bytes  # the signature itself


@dataclass(frozen=True, slots=True)
class PgpKey:
    """A primary key with its user IDs, subkeys and signatures."""

    body: bytes  # of the primary key's packet
    packets: bytes  # the whole key
    signatures: tuple[KeySignature, ...]  # on the primary key and its user IDs

    @property
    def fingerprint(self) -> str:
        """Forty hexadecimal digits."""
        return hashlib.sha1(_framed(self.body), usedforsecurity=False).hexdigest().upper()

    @property
    def own_signatures(self) -> tuple[KeySignature, ...]:
        """The signatures that name this key as their issuer."""
        return tuple(s for s in self.signatures if s.issuer.hex().upper() == self.fingerprint[-16:])

    @property
    def revoked(self) -> bool:
        """The key has a revocation."""
        return any(s.kind == _REVOCATION for s in self.own_signatures)

    @property
    def certifications(self) -> tuple[KeySignature, ...]:
        """The signatures that vouch for this key."""
        return tuple(s for s in self.signatures if s.kind in (*_CERTIFICATIONS, _DIRECT))

    @property
    def newest(self) -> KeySignature | None:
        """The self-signature that sets the key's expiry; None without one."""
        own = [s for s in self.own_signatures if s.kind in _CERTIFICATIONS]
        return max(own, key=lambda s: s.created, default=None)

    @property
    def expires(self) -> float:
        """When the key expires, in seconds since the epoch; infinite if never."""
        lifetime_s = self.newest.lifetime_s if self.newest else 0
        return int.from_bytes(self.body[1:5]) + lifetime_s if lifetime_s else math.inf

    def extends(self, copy: PgpKey) -> bool:
        """Return whether this copy of a key expires later than another, and is not older than it."""
        signed, before = (key.newest.created if key.newest else 0 for key in (self, copy))
        return self.expires > copy.expires and signed >= before and not copy.revoked


def parse_keys(content: bytes) -> tuple[PgpKey, ...]:
    """Parse a keyring, binary or armored. It has no keys if any part of it is something else."""
    try:
        groups: list[list[tuple[int, bytes, bytes]]] = []
        for packet in _packets(_dearmored(content)):
            if packet[0] == _KEY:
                groups.append([])
            # gpg records what it has verified in trust packets (12). They must not be copied from other sources.
            if packet[0] in (_SIGNATURE, _KEY, _USER, _SUBKEY, _ATTRIBUTE):
                groups[-1].append(packet)
            elif packet[0] != 12:
                return ()
        return tuple(map(_key, groups))
    except (ValueError, IndexError, OverflowError):
        return ()


def is_armored(content: bytes) -> bool:
    """Return whether a keyring is text."""
    return _BEGIN.encode() in content


def keyring(keys: Iterable[PgpKey], *, armored: bool) -> bytes:
    """Return the contents of a file with these keys."""
    packets = b"".join(key.packets for key in keys)
    if not armored:
        return packets
    checksum = 0xB704CE
    for byte in packets:
        checksum ^= byte << 16
        for _ in range(8):
            checksum = checksum << 1 ^ (0x1864CFB if checksum & 0x800000 else 0)
    lines = textwrap.wrap(base64.b64encode(packets).decode(), 64)
    return "\n".join([_BEGIN, "", *lines, f"={base64.b64encode(checksum.to_bytes(3)).decode()}", _END, ""]).encode()


def _dearmored(content: bytes) -> bytes:
    if not is_armored(content):
        return content
    blocks = _BLOCK.findall(content.decode(errors="replace"))
    return b"".join(base64.b64decode("".join(_BASE64.findall(block))) for block in blocks)


def _packets(content: bytes) -> Iterator[tuple[int, bytes, bytes]]:
    """Yield the tag and the body of each packet, and the whole packet."""
    at = 0
    while at < len(content):
        first = content[at]
        if first & 0xC0 == 0xC0:
            tag, (size, start) = first & 0x3F, _length(content, at + 1)
        else:
            tag, start = first >> 2 & 0x0F, at + 1 + (1 << (first & 3))
            size = int.from_bytes(content[at + 1 : start])
        if first < 0x80 or start + size > len(content):
            raise ValueError("no packet")
        yield tag, content[start : start + size], content[at : start + size]
        at = start + size


def _length(content: bytes, at: int) -> tuple[int, int]:
    """Return a length of one, two or five bytes, and where it ends."""
    first = content[at]
    if first < 192:
        return first, at + 1
    if first < 255:
        return (first - 192 << 8) + content[at + 1] + 192, at + 2
    return int.from_bytes(content[at + 1 : at + 5]), at + 5


def _framed(body: bytes) -> bytes:
    return b"\x99" + len(body).to_bytes(2) + body


def _key(packets: list[tuple[int, bytes, bytes]]) -> PgpKey:
    body, signatures = packets[0][1], []
    primary = _framed(body)
    subject = primary  # what the next signatures are on; nothing after a subkey or a photo
    for tag, content, _ in packets[1:]:
        if tag != _SIGNATURE:
            subject = primary + b"\xb4" + len(content).to_bytes(4) + content if tag == _USER else b""
        elif subject and content[0] == 4:
            signatures.append(_signature(content, subject))
    return PgpKey(body, b"".join(packet[2] for packet in packets), tuple(signatures))


def _signature(content: bytes, subject: bytes) -> KeySignature:
    hashed_end = 6 + int.from_bytes(content[4:6])
    end = hashed_end + 2 + int.from_bytes(content[hashed_end : hashed_end + 2])
    hashed, unhashed = _subpackets(content[6:hashed_end]), _subpackets(content[hashed_end + 2 : end])
    named = unhashed | hashed
    return KeySignature(
        kind=content[1],
        issuer=named.get(_ISSUER, named.get(_ISSUER_FINGERPRINT, b""))[-8:],
        created=int.from_bytes(hashed.get(_CREATED, b"")),
        lifetime_s=int.from_bytes(hashed.get(_LIFETIME, b"")[:4]),
        hash_algorithm=content[3],
        signed=subject + content[:hashed_end] + b"\x04\xff" + hashed_end.to_bytes(4),
        numbers=content[end + 2 :],
    )


def _subpackets(content: bytes) -> dict[int, bytes]:
    found, at = {}, 0
    while at < len(content):
        size, at = _length(content, at)
        found[content[at] & 0x7F] = content[at + 1 : at + size]
        at += size
    return found
