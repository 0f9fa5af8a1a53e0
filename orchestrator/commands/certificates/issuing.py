"""Create keys and certificates. On this machine, private keys exist only in memory.

`kubeadm certs renew` is not enough: it skips the kubelets, and writes only one CA into each kubeconfig.
Source: kubeadm 1.36, `phases/certs/renewal/readwriter.go`.
"""

from __future__ import annotations

import ipaddress
from collections.abc import Sequence
from dataclasses import dataclass, field
from datetime import UTC, datetime

from cryptography import x509
from cryptography.exceptions import UnsupportedAlgorithm
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec, rsa
from cryptography.hazmat.primitives.asymmetric.types import CertificatePublicKeyTypes, PublicKeyTypes

from orchestrator.commands.certificates.configuration import CA_VALIDITY_S, DAY_S, YEAR_S, IssuingPolicy, KeyAlgorithm
from orchestrator.commands.certificates.facts import CaKind, PemCertificate
from orchestrator.errors import Refused

#: Source: kubeadm's constants: `CertificateBackdate`.
BACKDATE_S = 300.0

PrivateKey = rsa.RSAPrivateKey | ec.EllipticCurvePrivateKey
_PEM = serialization.Encoding.PEM
_RSA_EXPONENT = 65537
_RSA_BITS = {KeyAlgorithm.RSA_2048: 2048, KeyAlgorithm.RSA_3072: 3072, KeyAlgorithm.RSA_4096: 4096}
_CURVES = {KeyAlgorithm.ECDSA_P256: ec.SECP256R1(), KeyAlgorithm.ECDSA_P384: ec.SECP384R1()}


@dataclass(frozen=True, slots=True)
class Issuer:
    """A CA with its private key."""

    certificate: PemCertificate
    key: PrivateKey = field(repr=False)

    def reissue(
        self,
        old: PemCertificate,
        now: float,
        policy: IssuingPolicy,
        *,
        added_sans: Sequence[str] = (),
        expires: float | None = None,
    ) -> tuple[bytes, bytes]:
        """Return a certificate with the names and usages of `old` and with `added_sans`, and its new key.

        Unless `expires` or the policy overrides it, it is valid for a year, or as long as `old` was if that is longer.
        It never outlives the issuer.
        """
        key = new_key(old.parsed.public_key(), policy.algorithm)
        old_validity_days = (old.expires - old.valid_from) // DAY_S
        validity_s = policy.validity_s or max(YEAR_S, old_validity_days * DAY_S)
        expires = expires or now + validity_s
        certificate = self.certify(old.parsed, key.public_key(), now, expires, added_sans)
        return certificate, private_pem(key)

    def certify(
        self,
        template: x509.Certificate,
        key: CertificatePublicKeyTypes,
        now: float,
        expires: float,
        added_sans: Sequence[str] = (),
    ) -> bytes:
        """Return a certificate for a key, with the subject and the extensions of `template`, and with more names."""
        ca = self.certificate.parsed
        builder = _builder(template.subject, ca.subject, key, now, min(expires, self.certificate.expires))
        # The template's key identifiers are only right for its own key and issuer. The issuer's is added below.
        same_key = key == template.public_key()
        for extension in _extensions_with_sans(template, added_sans):
            is_old_subject_key_id = isinstance(extension.value, x509.SubjectKeyIdentifier) and not same_key
            is_old_authority_key_id = isinstance(extension.value, x509.AuthorityKeyIdentifier)
            if not (is_old_subject_key_id or is_old_authority_key_id):
                builder = builder.add_extension(extension.value, extension.critical)
        for extension in ca.extensions:
            if isinstance(extension.value, x509.SubjectKeyIdentifier):
                authority_key_id = x509.AuthorityKeyIdentifier.from_issuer_subject_key_identifier(extension.value)
                builder = builder.add_extension(authority_key_id, critical=False)
        return builder.sign(self.key, hashes.SHA256()).public_bytes(_PEM)


def load_issuer(certificate: PemCertificate, key_pem: bytes, where: str) -> Issuer:
    """Return a CA with its key. `where` describes the key file for error messages."""
    remedy = "copy the right key there from another control plane node or a recovery set"
    try:
        key = serialization.load_pem_private_key(key_pem, None)
    except ValueError, TypeError, UnsupportedAlgorithm:
        key = None  # the library's error may quote the file
    if not isinstance(key, PrivateKey):
        raise Refused(f"{where} is not an RSA or ECDSA key without a password", remedy=remedy)
    if key.public_key() != certificate.parsed.public_key():
        raise Refused(f"{where} is not the key of the CA {certificate.name}", remedy=remedy)
    return Issuer(certificate, key)


def new_key(template: PublicKeyTypes, algorithm: KeyAlgorithm | None) -> PrivateKey:
    """Return a new key of this algorithm, or else of the same kind and size."""
    if algorithm in _CURVES:
        return ec.generate_private_key(_CURVES[algorithm])
    if algorithm:
        return rsa.generate_private_key(_RSA_EXPONENT, _RSA_BITS[algorithm])
    if isinstance(template, ec.EllipticCurvePublicKey):
        return ec.generate_private_key(template.curve)
    old_bits = template.key_size if isinstance(template, rsa.RSAPublicKey) else 0
    return rsa.generate_private_key(_RSA_EXPONENT, max(2048, old_bits))


def private_pem(key: PrivateKey) -> bytes:
    """Return a key as kubeadm writes it."""
    return key.private_bytes(_PEM, serialization.PrivateFormat.TraditionalOpenSSL, serialization.NoEncryption())


def next_ca(ca: CaKind, old: Issuer, now: float, policy: IssuingPolicy) -> dict[str, bytes]:
    """Return the files of a new CA by name, for the staging directory of a replacement.

    The old cluster CA also cross-signs the new one. Servers present that certificate until the old CA is removed, so
    that clients that know only the old CA still trust them. Source: RFC 4210, 4.4, "NewWithOld".
    """
    key = new_key(old.key.public_key(), policy.algorithm)
    name = _next_ca_subject(old.certificate, now)
    usage = x509.KeyUsage(
        digital_signature=True,
        key_cert_sign=True,
        key_encipherment=isinstance(key, rsa.RSAPrivateKey),
        crl_sign=False,
        content_commitment=False,
        data_encipherment=False,
        key_agreement=False,
        encipher_only=False,
        decipher_only=False,
    )
    new = (
        _builder(name, name, key.public_key(), now, now + (policy.ca_validity_s or CA_VALIDITY_S))
        .add_extension(usage, critical=True)
        .add_extension(x509.BasicConstraints(ca=True, path_length=None), critical=True)
        .add_extension(x509.SubjectKeyIdentifier.from_public_key(key.public_key()), critical=False)
        .sign(key, hashes.SHA256())
    )
    files = {"old": old.certificate.pem.encode(), "new": new.public_bytes(_PEM), "key": private_pem(key)}
    if ca is CaKind.CLUSTER and old.certificate.is_valid(now):
        files["cross"] = old.certify(new, key.public_key(), now, old.certificate.expires)
    return {f"{ca}.{which}": content for which, content in files.items()}


def _next_ca_subject(old: PemCertificate, now: float) -> x509.Name:
    """Return the old subject with a timestamp, as in `CN=kubernetes@1767225600`.

    It has to differ, because some clients look up an issuer by its name alone.
    """
    base_name, _, _old_timestamp = old.name.partition("@")
    common_name = f"{base_name[:50]}@{now:.0f}"  # a common name has at most 64 characters
    other_attributes = [part for part in old.parsed.subject if part.oid != x509.NameOID.COMMON_NAME]
    return x509.Name([*other_attributes, x509.NameAttribute(x509.NameOID.COMMON_NAME, common_name)])


def next_token_key(old: str, policy: IssuingPolicy) -> dict[str, bytes]:
    """Return the files to stage for a new service account key. `old` contains the current public keys."""
    key = new_key(serialization.load_pem_public_key(old.encode()), policy.algorithm)
    new = key.public_key().public_bytes(_PEM, serialization.PublicFormat.SubjectPublicKeyInfo)
    files = {"old": old.encode(), "new": new, "key": private_pem(key)}
    return {f"{CaKind.SERVICE_ACCOUNTS}.{which}": content for which, content in files.items()}


def _extensions_with_sans(template: x509.Certificate, added: Sequence[str]) -> list[x509.Extension[x509.ExtensionType]]:
    """Return the extensions of a certificate, with more subject alternative names."""
    extensions = {extension.oid: extension for extension in template.extensions}
    if added:
        oid = x509.SubjectAlternativeName.oid
        old = extensions.get(oid)
        old_names = list(old.value) if old else []
        names = x509.SubjectAlternativeName(dict.fromkeys([*old_names, *map(_general_name, added)]))
        extensions[oid] = x509.Extension(oid, bool(old and old.critical), names)
    return list(extensions.values())


def _general_name(name: str) -> x509.GeneralName:
    try:
        return x509.IPAddress(ipaddress.ip_address(name))
    except ValueError:
        return x509.DNSName(name)


def _builder(
    subject: x509.Name, issuer: x509.Name, key: CertificatePublicKeyTypes, now: float, expires: float
) -> x509.CertificateBuilder:
    valid_from = datetime.fromtimestamp(min(now, expires) - BACKDATE_S, UTC)
    valid_until = datetime.fromtimestamp(expires, UTC)
    return (
        x509.CertificateBuilder()
        .issuer_name(issuer)
        .subject_name(subject)
        .public_key(key)
        .serial_number(x509.random_serial_number())
        .not_valid_before(valid_from)
        .not_valid_after(valid_until)
    )
