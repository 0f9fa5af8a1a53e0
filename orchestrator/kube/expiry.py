"""Read when certificates and tokens expire, in seconds since the epoch."""

from __future__ import annotations

import base64
import json

from orchestrator.kube.pem import load_certificates

#: The year 10000, the first that `datetime` cannot represent. A later `exp`, such as one in milliseconds, is ignored.
_YEAR_10000 = 253402300800.0


def of_certificate(encoded: bytes) -> float | None:
    """Return when a certificate in DER or PEM expires; None if it is not a certificate."""
    certificates = load_certificates(encoded)
    return certificates[0].not_valid_after_utc.timestamp() if certificates else None


def of_bundle(encoded: bytes) -> float | None:
    """Return when the last certificate of a CA bundle expires; None if it contains none."""
    return max((each.not_valid_after_utc.timestamp() for each in load_certificates(encoded)), default=None)


def of_token(token: str) -> float | None:
    """Return the `exp` of a JWT; None for other tokens, whose expiry only the server knows."""
    try:
        claims = token.split(".")[1]
        padding = "=" * (-len(claims) % 4)  # a JWT omits it
        expires = float(json.loads(base64.urlsafe_b64decode(claims + padding))["exp"])
    except IndexError, ValueError, KeyError, TypeError:
        return None
    return expires if 0 < expires < _YEAR_10000 else None
