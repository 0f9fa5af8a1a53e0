"""Keys and certificates, generated separately for each control plane."""

from __future__ import annotations

import ipaddress
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from typing import TYPE_CHECKING, cast

from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID

if TYPE_CHECKING:
    from collections.abc import Sequence
    from pathlib import Path

_PEM = serialization.Encoding.PEM
_CA_VALIDITY = timedelta(days=3650)  # Source: kubeadm, `CACertificateValidityPeriod`
_BACKDATED = timedelta(minutes=5)  # clocks of one machine agree, but not to the second they were read in


@dataclass(frozen=True, slots=True)
class Pair:
    """Files of a certificate and its private key."""

    certificate: Path
    key: Path


class CertificateAuthority:
    """A CA, loaded from the directory if its files exist and generated otherwise."""

    def __init__(self, directory: Path, name: str = "orchestrator-lab") -> None:
        self._directory = directory
        self._name = _named(name)
        self.certificate = directory / "ca.crt"
        kept = directory / "ca.key"
        self.pair = Pair(self.certificate, kept)
        self._key: ec.EllipticCurvePrivateKey
        if kept.exists():
            self._key = cast("ec.EllipticCurvePrivateKey", serialization.load_pem_private_key(kept.read_bytes(), None))
        else:
            self._key = ec.generate_private_key(ec.SECP256R1())
            write_key(kept, self._key)
            self.certificate.write_bytes(self._own().public_bytes(_PEM))

    def _own(self) -> x509.Certificate:
        usage = x509.KeyUsage(
            digital_signature=True, key_cert_sign=True, crl_sign=True, content_commitment=False,
            key_encipherment=False, data_encipherment=False, key_agreement=False, encipher_only=False,
            decipher_only=False,
        )  # fmt: skip
        builder = _builder(self._name, self._name, self._key, _CA_VALIDITY)
        builder = builder.add_extension(x509.BasicConstraints(ca=True, path_length=None), critical=True)
        return builder.add_extension(usage, critical=True).sign(self._key, hashes.SHA256())

    def server(self, name: str, addresses: Sequence[str]) -> Pair:
        """Create a certificate for a server on `addresses`."""
        alternatives = x509.SubjectAlternativeName([x509.IPAddress(ipaddress.ip_address(a)) for a in addresses])
        return self._issue(name, _named(name), timedelta(days=365), [ExtendedKeyUsageOID.SERVER_AUTH], alternatives)

    def peer(self, name: str, hosts: Sequence[str], addresses: Sequence[str], groups: Sequence[str] = ()) -> Pair:
        """Create a certificate for a server that is a client, too."""
        names = [*map(x509.DNSName, hosts), *(x509.IPAddress(ipaddress.ip_address(a)) for a in addresses)]
        uses = [ExtendedKeyUsageOID.SERVER_AUTH, ExtendedKeyUsageOID.CLIENT_AUTH]
        return self._issue(name, _named(name, groups), timedelta(days=365), uses, x509.SubjectAlternativeName(names))

    def client(self, user: str, groups: Sequence[str] = (), *, valid: timedelta = timedelta(days=1)) -> Pair:
        """Create a certificate of a user; one whose time is over where `valid` is negative."""
        return self._issue(user, _named(user, groups), valid, [ExtendedKeyUsageOID.CLIENT_AUTH], None)

    def _issue(
        self,
        name: str,
        subject: x509.Name,
        valid: timedelta,
        uses: Sequence[x509.ObjectIdentifier],
        alternatives: x509.SubjectAlternativeName | None,
    ) -> Pair:
        key = ec.generate_private_key(ec.SECP256R1())
        builder = _builder(subject, self._name, key, valid)
        builder = builder.add_extension(x509.BasicConstraints(ca=False, path_length=None), critical=True)
        builder = builder.add_extension(x509.ExtendedKeyUsage(uses), critical=False)
        issuer = x509.AuthorityKeyIdentifier.from_issuer_public_key(self._key.public_key())
        builder = builder.add_extension(issuer, critical=False)
        if alternatives:
            builder = builder.add_extension(alternatives, critical=False)
        pair = Pair(self._directory / f"{name}.crt", self._directory / f"{name}.key")
        pair.certificate.write_bytes(builder.sign(self._key, hashes.SHA256()).public_bytes(_PEM))
        write_key(pair.key, key)
        return pair


def service_account_keys(directory: Path) -> Pair:
    """Create the keys that sign tokens of service accounts; the "certificate" is the bare public key."""
    key = ec.generate_private_key(ec.SECP256R1())
    pair = Pair(directory / "service-accounts.pub", directory / "service-accounts.key")
    public = key.public_key().public_bytes(_PEM, serialization.PublicFormat.SubjectPublicKeyInfo)
    pair.certificate.write_bytes(public)
    write_key(pair.key, key)
    return pair


def write_key(path: Path, key: ec.EllipticCurvePrivateKey) -> None:
    """Write a private key that only this user can read, from its first byte on."""
    text = key.private_bytes(_PEM, serialization.PrivateFormat.TraditionalOpenSSL, serialization.NoEncryption())
    path.touch(mode=0o600)
    path.write_bytes(text)


def _named(name: str, groups: Sequence[str] = ()) -> x509.Name:
    """Source: Kubernetes x509 client certificates: the common name is the user, organizations are the groups."""
    attributes = [x509.NameAttribute(NameOID.ORGANIZATION_NAME, group) for group in groups]
    return x509.Name([*attributes, x509.NameAttribute(NameOID.COMMON_NAME, name)])


def _builder(
    subject: x509.Name, issuer: x509.Name, key: ec.EllipticCurvePrivateKey, valid: timedelta
) -> x509.CertificateBuilder:
    now = datetime.now(UTC)
    begins = min(now, now + valid) - _BACKDATED
    builder = x509.CertificateBuilder().subject_name(subject).issuer_name(issuer).public_key(key.public_key())
    builder = builder.serial_number(x509.random_serial_number()).not_valid_before(begins).not_valid_after(now + valid)
    return builder.add_extension(x509.SubjectKeyIdentifier.from_public_key(key.public_key()), critical=False)
