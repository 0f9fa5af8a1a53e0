"""Verify that one OpenPGP key has signed another one, or itself.

Source: RFC 9580: algorithms (9.1, 9.5), curves (9.2), the numbers of keys (5.5.5) and of signatures (5.2.3).
"""

from __future__ import annotations

from cryptography.exceptions import InvalidSignature
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec, ed25519, padding, rsa, utils

from orchestrator.cluster.facts.openpgp import KeySignature, PgpKey

_RSA, _ECDSA, _EDDSA = (1, 3), 19, 22
#: Without SHA-1, whose signatures can be forged. apt 3 refuses them, too.
_HASHES = {8: hashes.SHA256(), 9: hashes.SHA384(), 10: hashes.SHA512(), 11: hashes.SHA224()}
_CURVES = {"2a8648ce3d030107": ec.SECP256R1(), "2b81040022": ec.SECP384R1(), "2b81040023": ec.SECP521R1()}


def is_genuine(key: PgpKey) -> bool:
    """Return whether a key's expiry date is signed by the key itself, and the key is not revoked."""
    return key.newest is not None and not key.revoked and _verifies(key, key.newest)


def has_signed(signer: PgpKey, key: PgpKey) -> bool:
    """Return whether a key that is not revoked vouches for another one."""
    return not signer.revoked and any(_verifies(signer, signature) for signature in key.certifications)


def _verifies(signer: PgpKey, signature: KeySignature) -> bool:
    try:
        digest, algorithm, material = _HASHES[signature.hash_algorithm], signer.body[5], signer.body[6:]
        numbers = _numbers(signature.numbers)
        if algorithm in _RSA:
            modulus, exponent = _numbers(material)
            key = rsa.RSAPublicNumbers(int.from_bytes(exponent), int.from_bytes(modulus)).public_key()
            key.verify(numbers[0].rjust(len(modulus), b"\0"), signature.signed, padding.PKCS1v15(), digest)
            return True
        curve, point = material[1 : 1 + material[0]].hex(), _numbers(material[1 + material[0] :])[0]
        if algorithm == _ECDSA:
            pair = utils.encode_dss_signature(int.from_bytes(numbers[0]), int.from_bytes(numbers[1]))
            public = ec.EllipticCurvePublicKey.from_encoded_point(_CURVES[curve], point)
            public.verify(pair, signature.signed, ec.ECDSA(digest))
        elif algorithm == _EDDSA:
            hashed = hashes.Hash(digest)
            hashed.update(signature.signed)
            pair = b"".join(number.rjust(32, b"\0") for number in numbers)
            ed25519.Ed25519PublicKey.from_public_bytes(point[1:]).verify(pair, hashed.finalize())
    except (InvalidSignature, ValueError, LookupError):
        return False
    return algorithm in (_ECDSA, _EDDSA)


def _numbers(content: bytes) -> list[bytes]:
    """Split numbers that each begin with their length in bits."""
    numbers = []
    while content:
        end = 2 + (int.from_bytes(content[:2]) + 7) // 8
        numbers.append(content[2:end])
        content = content[end:]
    return numbers
