"""Parse X.509 certificates. Every reader of certificates uses this module."""

from __future__ import annotations

import re
import warnings

lazy from cryptography import x509

_BLOCK = re.compile(rb"-----BEGIN CERTIFICATE-----.+?-----END CERTIFICATE-----", re.DOTALL)


def load_certificates(encoded: bytes) -> tuple[x509.Certificate, ...]:
    """Return the certificates in PEM text, or the one in DER. Return none if any of them is damaged."""
    if not encoded:
        return ()
    with warnings.catch_warnings():
        warnings.filterwarnings("ignore", "Parsed a .*serial number")  # older kubeadm gave its CAs the number 0
        try:
            if b"-----BEGIN" not in encoded:
                return (x509.load_der_x509_certificate(encoded),)
            return tuple(x509.load_pem_x509_certificate(block) for block in _BLOCK.findall(encoded))
        except ValueError, x509.InvalidVersion:
            return ()
