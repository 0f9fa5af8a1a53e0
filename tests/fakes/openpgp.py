"""OpenPGP keys without gpg: Ed25519, with real signatures. tests/hosts/test_apt_keys.py has gpg read them."""

import base64
import hashlib

from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey

CREATED = 1_000_000_000
_CURVE = bytes.fromhex("092b06010401da470f01")


def packet(tag, body):
    return bytes([0xC0 | tag, 255]) + len(body).to_bytes(4) + body


def _number(content):
    number = int.from_bytes(content)
    return number.bit_length().to_bytes(2) + content.lstrip(b"\0")


class Signer:
    """The owner of a key, derived from its name."""

    def __init__(self, name):
        self.name = name.encode()
        self._secret = Ed25519PrivateKey.from_private_bytes(hashlib.sha256(self.name).digest())
        point = _number(b"\x40" + self._secret.public_key().public_bytes_raw())
        self.body = b"\x04" + CREATED.to_bytes(4) + b"\x16" + _CURVE + point
        self.framed = b"\x99" + len(self.body).to_bytes(2) + self.body
        self.fingerprint = hashlib.sha1(self.framed, usedforsecurity=False).hexdigest().upper()

    def key(self, expires=None, *, revoked=False, signed=None):
        """The public key, with the given expiry. By default, a later expiry has a later signature."""
        signed = signed or CREATED + int(expires or 2**32) // 1000
        named = self.framed + b"\xb4" + len(self.name).to_bytes(4) + self.name
        lifetime = b"\x05\x09" + int(expires - CREATED).to_bytes(4) if expires else b""
        return b"".join([
            packet(6, self.body),
            self._sign(0x20, self.framed) if revoked else b"",
            packet(13, self.name),
            self._sign(0x13, named, lifetime, signed),
        ])  # fmt: skip

    def _sign(self, kind, subject, more=b"", at=CREATED + 1):
        subpackets = b"\x05\x02" + at.to_bytes(4) + more
        head = bytes([4, kind, 22, 8]) + len(subpackets).to_bytes(2) + subpackets
        digest = hashlib.sha256(subject + head + b"\x04\xff" + len(head).to_bytes(4)).digest()
        signed, issuer = self._secret.sign(digest), b"\x09\x10" + bytes.fromhex(self.fingerprint[-16:])
        numbers = _number(signed[:32]) + _number(signed[32:])
        return packet(2, head + len(issuer).to_bytes(2) + issuer + digest[:2] + numbers)


def section(heading, content):
    """A keyring, as the scripts of hosts print it."""
    return f"@@{heading}\n {base64.b64encode(content).decode()}\n"
