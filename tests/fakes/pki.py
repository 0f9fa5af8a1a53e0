"""Certificates, keys and kubeconfigs, as kubeadm makes them."""

import base64
import ipaddress
import re
from datetime import UTC, datetime

from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec

from orchestrator.commands.certificates.issuing import private_pem
from tests.fakes.time import FakeClock

DAY_S = 86400
NOW = FakeClock().wall()
PKI = "/etc/kubernetes/pki"
MANIFESTS = "/etc/kubernetes/manifests"
KUBELET = "/var/lib/kubelet/pki"
CLIENT = f"{KUBELET}/kubelet-client-current.pem"
#: Nothing listens there.
SERVER = "https://127.0.0.1:1"
_PEM = serialization.Encoding.PEM


class Pair:
    """A key with its certificate. Without an issuer, it is a CA. `days` count from `now`."""

    def __init__(
        self,
        name,
        issuer=None,
        *,
        days=(-165, 200),
        server=False,
        ca=None,
        key=None,
        address="",
        now=NOW,
        path_length=None,
    ):
        self.private = key or ec.generate_private_key(ec.SECP256R1())
        self.subject = x509.Name([x509.NameAttribute(x509.NameOID.COMMON_NAME, name)])
        signer = issuer or self
        valid_from, expires = (datetime.fromtimestamp(now + day * DAY_S, UTC) for day in days)
        builder = x509.CertificateBuilder(
            signer.subject, self.subject, self.private.public_key(), 1, valid_from, expires
        )
        is_ca = issuer is None if ca is None else ca
        builder = builder.add_extension(x509.BasicConstraints(is_ca, path_length), critical=True)
        if server:
            names = [x509.DNSName("api.example"), x509.IPAddress(ipaddress.ip_address(address or "198.18.0.9"))]
            builder = builder.add_extension(x509.SubjectAlternativeName(names), critical=False)
            builder = builder.add_extension(x509.ExtendedKeyUsage([x509.OID_SERVER_AUTH]), critical=False)
        self.pem = builder.sign(signer.private, hashes.SHA256()).public_bytes(_PEM)
        self.key = private_pem(self.private)

    @property
    def public_key(self):
        return self.private.public_key().public_bytes(_PEM, serialization.PublicFormat.SubjectPublicKeyInfo)

    def files(self, stem):
        return {f"{stem}.crt": self.pem, f"{stem}.key": self.key}


def encoded(content):
    return base64.b64encode(content).decode()


def kubeconfig_text(ca, user=None):
    login = f"client-certificate: {CLIENT}\n    client-key: {CLIENT}"
    if user:
        login = f"client-certificate-data: {encoded(user.pem)}\n    client-key-data: {encoded(user.key)}"
    return (
        "# prod\ncurrent-context: prod\ncontexts:\n- name: prod\n  context: {cluster: prod, user: me}\n"
        f"clusters:\n- name: prod\n  cluster:\n    certificate-authority-data: {encoded(ca)}\n"
        f"    server: {SERVER}\nusers:\n- name: me\n  user:\n    {login}\n"
    ).encode()


def embedded(text, field):
    return b"".join(map(base64.b64decode, re.findall(rf"{field}-data: (\S+)".encode(), text)))
