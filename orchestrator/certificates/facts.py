"""The certificates of a host, and which of its files a renewal or a new authority changes. Pure."""

from __future__ import annotations

import ipaddress
import posixpath
import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from enum import StrEnum

from cryptography import x509
from cryptography.exceptions import InvalidSignature, UnsupportedAlgorithm
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.x509.oid import ExtendedKeyUsageOID

from orchestrator.cluster.facts.sections import Sections, sections
from orchestrator.errors import FactUnreadable, Refused
from orchestrator.kube.pem import load_certificates

ADMIN_CONF = "/etc/kubernetes/admin.conf"
CONTROLLER_MANAGER = "/etc/kubernetes/manifests/kube-controller-manager.yaml"
#: As in places.sh.
STAGE_DIRECTORY, KEPT_DIRECTORY = "/etc/kubernetes/next-authorities", "/etc/kubernetes/tmp"
#: The certificate with which the controller manager signs while `ca.crt` has two.
#: Source: `pkg/controller/certificates/signer/ca_provider.go`: "expected 1 certificate"; kubernetes/kubeadm#1350.
SIGNER = "ca-signer.crt"
SIGNER_FLAG = "cluster-signing-cert-file"
#: Source: client-go `util/certificate`, `jitteryDuration`: a kubelet renews after 70 to 90 % of the lifetime.
ROTATED_AFTER = 0.9
NODE_PREFIX = "system:node:"
#: Source: minikube, `vmpath.GuestKubernetesCertsDir`; `bootstrapper/certs.go`, `SetupCerts`: each `minikube start`
#: copies these files there from ~/.minikube, where all profiles share the CAs.
MINIKUBE_PKI = "/var/lib/minikube/certs"
MINIKUBE_FILES = ("ca.crt", "apiserver.crt", "proxy-client-ca.crt", "proxy-client.crt")


class Authority(StrEnum):
    """What can be replaced. The service accounts have a key pair, and no certificate."""

    CLUSTER = "cluster"
    ETCD = "etcd"
    FRONT_PROXY = "front-proxy"
    SERVICE_ACCOUNTS = "service-accounts"

    @property
    def key(self) -> str:
        """The file of the private key, relative to the certificate directory."""
        stem = {"cluster": "ca", "etcd": "etcd/ca", "front-proxy": "front-proxy-ca", "service-accounts": "sa"}[self]
        return f"{stem}.key"

    @property
    def public(self) -> str:
        """The file of the certificate, or of the public key, relative to the certificate directory."""
        return self.key.removesuffix("key") + ("pub" if self is Authority.SERVICE_ACCOUNTS else "crt")


class Phase(StrEnum):
    """The parts of a replacement, in their order."""

    TRUST = "trust"  # both are trusted, the old one signs
    SWITCH = "switch"  # both are trusted, everything is signed by the new one
    PODS = "pods"  # pods get new tokens, and read the authorities again
    DROP = "drop"  # only the new one is trusted


@dataclass(frozen=True, slots=True)
class PemCertificate:
    """One certificate."""

    pem: str
    fingerprint: str
    name: str  # the common name of its subject
    issuer: str  # the common name of its issuer
    begins: float
    ends: float
    is_authority: bool
    parsed: x509.Certificate = field(compare=False, repr=False)

    def is_issued_by(self, authority: PemCertificate) -> bool:
        """Return whether the authority has signed this certificate."""
        try:
            self.parsed.verify_directly_issued_by(authority.parsed)
        except (ValueError, TypeError, InvalidSignature, UnsupportedAlgorithm):
            return False
        return True

    def is_among(self, others: Iterable[PemCertificate]) -> bool:
        """Return whether one of the others is for the same key. People prolong an authority that way."""
        return any(other.parsed.public_key() == self.parsed.public_key() for other in others)

    @property
    def is_of_server(self) -> bool:
        """Whether a server may show this certificate."""
        usages = (e.value for e in self.parsed.extensions if isinstance(e.value, x509.ExtendedKeyUsage))
        return any(ExtendedKeyUsageOID.SERVER_AUTH in usage for usage in usages)

    @property
    def alternative_names(self) -> tuple[str, ...]:
        """The DNS names, in lower case, and the IP addresses for which the certificate is valid."""
        found = (e.value for e in self.parsed.extensions if isinstance(e.value, x509.SubjectAlternativeName))
        return tuple(str(name.value).lower() for name in next(found, ()))

    def is_valid(self, now: float) -> bool:
        """Return whether the certificate is neither expired nor dated in the future."""
        return self.begins <= now < self.ends

    def used_up(self, now: float) -> float:
        """Return the part of the lifetime that is over."""
        return (now - self.begins) / max(1.0, self.ends - self.begins)


def parse_certificates(text: str) -> tuple[PemCertificate, ...]:
    """Return the certificates in PEM text; none if one of them is damaged."""
    try:
        return tuple(map(_certificate, load_certificates(text.encode())))
    except (ValueError, x509.DuplicateExtension):
        return ()


def _certificate(parsed: x509.Certificate) -> PemCertificate:
    def common_name(name: x509.Name) -> str:
        return "".join(str(part.value) for part in name.get_attributes_for_oid(x509.NameOID.COMMON_NAME)[:1])

    return PemCertificate(
        parsed.public_bytes(serialization.Encoding.PEM).decode(),
        parsed.fingerprint(hashes.SHA256()).hex(),
        common_name(parsed.subject),
        common_name(parsed.issuer),
        parsed.not_valid_before_utc.timestamp(),
        parsed.not_valid_after_utc.timestamp(),
        any(isinstance(e.value, x509.BasicConstraints) and e.value.ca for e in parsed.extensions),
        parsed,
    )


@dataclass(frozen=True, slots=True)
class CertificateFile:
    """A certificate with its chain, or a list of trusted authorities. A kubeconfig can have one of each."""

    path: str
    chain: tuple[PemCertificate, ...]
    key: str = ""  # the file of the private key, which may be the same; "" if it is not known
    embedded: bool = False  # the file is a kubeconfig
    users: tuple[str, ...] = ()  # the components that name the file

    @property
    def first(self) -> PemCertificate:
        """The certificate itself, or the first authority."""
        return self.chain[0]

    def is_valid(self, now: float) -> bool:
        """Return whether the certificate is valid; of a list of CAs, whether any is."""
        candidates = self.chain if self.first.is_authority else self.chain[:1]
        return any(certificate.is_valid(now) for certificate in candidates)

    @property
    def rotates(self) -> bool:
        """Whether the kubelet renews the certificate by itself."""
        return self.path.endswith(("/kubelet-client-current.pem", "/kubelet-server-current.pem"))

    @property
    def is_self_signed(self) -> bool:
        """Whether the kubelet made the certificate, as it does at a start without one. It never renews that one."""
        # Source: client-go `util/cert`, `GenerateSelfSignedCertKey`.
        return self.path.endswith("/kubelet.crt") and bool(re.fullmatch(r".+-ca@\d+", self.first.issuer))


@dataclass(frozen=True, slots=True)
class StagedReplacement:
    """The replacement of authorities that is in progress on a control plane."""

    public: Mapping[str, str]  # `AUTHORITY.old`, `AUTHORITY.new` and `cluster.cross` -> PEM
    keys: Mapping[str, str]  # `AUTHORITY.key` -> SHA-256 of the new private key's file
    began: Mapping[str, str]  # phase -> when it began, in RFC 3339

    @property
    def authorities(self) -> tuple[Authority, ...]:
        """What is replaced; nothing if no replacement is in progress."""
        return tuple(authority for authority in Authority if f"{authority}.new" in self.public)

    def certificate(self, authority: Authority, which: str) -> PemCertificate:
        """Return the `old`, the `new` or the `cross` certificate."""
        return parse_certificates(self.public[f"{authority}.{which}"])[0]

    def trusted(self, authority: Authority, phase: Phase) -> tuple[str, ...]:
        """Return what is trusted in a phase. kubeadm takes the first certificate of a file for that of the key."""
        order = {Phase.TRUST: ("old", "new"), Phase.DROP: ("new",)}.get(phase, ("new", "old"))
        return tuple(self.public[f"{authority}.{which}"] for which in order)


@dataclass(frozen=True, slots=True)
class HostCertificates:
    """The certificates of one host."""

    node: str
    clock: float
    pki: str  # the certificate directory
    directories: Mapping[str, str]  # directory of certificates -> its path without symbolic links
    files: tuple[CertificateFile, ...]
    damaged: tuple[str, ...]  # files that should have a certificate
    flags: Mapping[str, Mapping[str, str]]  # static pod -> its flags for files and addresses
    keys: Mapping[str, str]  # the private keys of authorities -> their SHA-256
    token_keys: str  # the public keys of service accounts, in PEM
    rancher: str  # `k3s`, `rke2` or ""
    replacement: StagedReplacement

    @property
    def is_control_plane(self) -> bool:
        """Whether the host has an API server as kubeadm sets it up."""
        return "kube-apiserver" in self.flags

    @property
    def leaves(self) -> tuple[CertificateFile, ...]:
        """The files with a certificate of a server or a client."""
        return tuple(file for file in self.files if not file.first.is_authority)

    @property
    def signers(self) -> tuple[CertificateFile, ...]:
        """The authorities whose private key is here."""
        return tuple(file for file in self.files if file.first.is_authority and file.key and not file.embedded)

    @property
    def kubelet_name(self) -> str:
        """The name of the node by its kubelet's certificate; "" without one."""
        names = (file.first.name for file in self.leaves if "kubelet" in file.users)
        return next((name.removeprefix(NODE_PREFIX) for name in names if name.startswith(NODE_PREFIX)), "")

    @property
    def api_server(self) -> str:
        """`ADDRESS:PORT` of the host's API server."""
        flags = self.flags["kube-apiserver"]
        address = flags.get("advertise-address", "")
        return f"{f'[{address}]' if ':' in address else address}:{flags.get('secure-port', '6443')}"

    @property
    def service_address(self) -> str:
        """The address of the Service `kubernetes`, the first of the first range; "" if the manifest has no range."""
        try:
            ranges = self.flags["kube-apiserver"]["service-cluster-ip-range"]
            return str(ipaddress.ip_network(ranges.partition(",")[0], strict=False)[1])
        except (KeyError, ValueError):
            return ""

    def file(self, path: str) -> CertificateFile | None:
        """Return the certificates in a file; of a kubeconfig, the client's."""
        return next((file for file in reversed(self.files) if self.is_same_file(file.path, path)), None)

    def ca(self, authority: Authority) -> PemCertificate:
        """Return the CA that signs. Raise Refused if its file is missing."""
        path = self.in_pki(authority.public)
        if file := self.file(path):
            return file.first
        raise Refused(f"{self.node} has no {path}", remedy="copy it from another control plane node")

    def in_pki(self, name: str) -> str:
        """Return the path of a file in the certificate directory."""
        return f"{self.pki}/{name}"

    def is_same_file(self, one: str, other: str) -> bool:
        """Return whether two paths are equal, or differ only by a link to the directory."""

        def resolved(path: str) -> tuple[str, str]:
            directory, name = posixpath.split(path)
            return self.directories.get(directory, directory), name

        return resolved(one) == resolved(other)

    def is_copied_by_minikube(self, path: str) -> bool:
        """Return whether `minikube start` overwrites the file."""
        return self.pki == MINIKUBE_PKI and path in map(self.in_pki, MINIKUBE_FILES)

    def short_path(self, path: str) -> str:
        """Return a path without the directories in which everybody looks for it."""
        for directory in (self.pki, "/etc/kubernetes", "/var/lib/kubelet/pki"):
            path = path.removeprefix(f"{directory}/")
        return path

    def trusts(self, authorities: Sequence[PemCertificate]) -> bool:
        """Return whether one of these authorities is trusted on this host."""
        return any(c.is_among(authorities) for file in self.files if file.first.is_authority for c in file.chain)

    def has_invalid_server(self) -> bool:
        """Return whether a certificate that the API server or etcd needs has expired, or is not valid yet."""
        vital = (file for file in self.files if {"etcd", "kube-apiserver"} & set(file.users))
        return not all(file.is_valid(self.clock) for file in vital)


def parse_replacement(answer: Sections) -> StagedReplacement:
    """Return the replacement in an answer to `STAGE` or `CERTIFICATES`."""
    return StagedReplacement(
        {section.words[0]: f"{section.text}\n" for section in answer.get("staged", ())},
        {section.words[0]: section.words[1] for section in answer.get("staged-key", ())},
        {section.words[0]: section.words[1] for section in answer.get("began", ())},
    )


def parse_host_certificates(node: str, text: str) -> HostCertificates:
    """Parse the answer to `CERTIFICATES`."""
    answer = sections(text)
    if "pki" not in answer:
        raise FactUnreadable(f"{node}: the list of certificates cannot be read", remedy="orchestrator hosts check")
    uses = [section.words for section in answer.get("uses", ())]
    files, damaged = [], []
    for embedded, section in ((kind == "embedded", s) for kind in ("file", "embedded") for s in answer.get(kind, ())):
        path, real, *key = section.words
        if chain := parse_certificates(section.text):
            users = tuple(sorted({user for user, used in uses if used == real}))
            files.append(CertificateFile(path, chain, path if embedded else "".join(key), embedded, users))
        elif section.text or not embedded:
            damaged.append(path)
    flags = {
        section.words[0]: dict(line.split("=", 1) for line in section.text.splitlines())
        for section in answer.get("manifest", ())
    }
    return HostCertificates(
        node,
        float(answer["clock"][0].words[0]),
        answer["pki"][0].words[0],
        {section.words[0]: section.words[1] for section in answer.get("directory", ())},
        tuple(files),
        tuple(damaged),
        flags,
        {section.words[0]: section.words[1] for section in answer.get("key", ())},
        f"{answer.text('public')}\n".lstrip(),
        "".join(section.words[0] for section in answer.get("rancher", ())),
        parse_replacement(answer),
    )


# ---- what changes ----------------------------------------------------------------------------------------------------


class Edit(StrEnum):
    """What happens to a file."""

    ISSUE = "issue"  # a new key, and a certificate for the same names; `value` tells the authority
    REMOVE = "remove"  # the certificate and its key go
    PUT = "put"  # `value` is the new text
    EMBED = "embed"  # `value` has the authorities that a kubeconfig trusts
    COPY = "copy"  # `value` is the path of the new private key on the control plane that has the authorities
    POINT = "point"  # `value` is the certificate with which the controller manager signs


@dataclass(frozen=True, slots=True)
class FileChange:
    """One change of a file."""

    path: str
    edit: Edit
    value: str = ""


def is_due(file: CertificateFile, now: float) -> bool:
    """Return whether `renew` renews a certificate. A kubelet restarts only if its own certificates need it."""
    if not file.is_valid(now):
        return True
    if file.rotates:
        return file.first.used_up(now) > ROTATED_AFTER
    return not file.is_self_signed or file.first.used_up(now) > 1 / 2


def renewal_of(file: CertificateFile, signers: Iterable[CertificateFile]) -> FileChange | None:
    """Return the change that renews a certificate; None if its key or that of its authority is elsewhere."""
    if file.is_self_signed:
        return FileChange(file.path, Edit.REMOVE)
    signer = next((signer for signer in signers if file.first.is_issued_by(signer.first)), None)
    return FileChange(file.path, Edit.ISSUE, signer.path) if signer and file.key else None


def with_trust(chain: Iterable[PemCertificate], replacement: StagedReplacement, phase: Phase) -> str:
    """Return a list of trusted authorities as it has to be in a phase. Authorities that are not replaced stay."""
    listed = list(chain)
    for authority in replacement.authorities:
        both = parse_certificates("".join(replacement.trusted(authority, Phase.TRUST)))
        others = [certificate for certificate in listed if not certificate.is_among(both)]
        if others != listed:
            listed = [*parse_certificates("".join(replacement.trusted(authority, phase))), *others]
    return "".join(certificate.pem for certificate in listed)


def replacement_changes(host: HostCertificates, replacement: StagedReplacement, phase: Phase) -> tuple[FileChange, ...]:
    """Return what a phase still has to change on a host, in the order in which the files are replaced."""
    changes = []
    for file in host.files:
        if file.first.is_authority and file.path != host.in_pki(SIGNER):
            wanted = with_trust(file.chain, replacement, phase)
            if wanted != "".join(certificate.pem for certificate in file.chain):
                changes.append(FileChange(file.path, Edit.EMBED if file.embedded else Edit.PUT, wanted))
    for authority in replacement.authorities:
        if host.is_control_plane:
            changes += _key_changes(host, replacement, authority, phase)
        if authority is not Authority.SERVICE_ACCOUNTS and phase is not Phase.TRUST:
            changes += _certificate_changes(host, replacement, authority, phase)
    signing = list(_signer_changes(host, replacement, phase))
    # A controller manager that starts in between never signs with a file of two certificates.
    return (*changes, *signing) if phase is Phase.DROP else (*signing, *changes)


def _key_changes(
    host: HostCertificates, replacement: StagedReplacement, authority: Authority, phase: Phase
) -> Iterator[FileChange]:
    trusted = "".join(replacement.trusted(authority, phase))
    if authority is Authority.SERVICE_ACCOUNTS and host.token_keys != trusted:
        yield FileChange(host.in_pki(authority.public), Edit.PUT, trusted)
    key = host.in_pki(authority.key)
    if phase is not Phase.TRUST and host.keys.get(key) != replacement.keys[f"{authority}.key"]:
        yield FileChange(key, Edit.COPY, f"{STAGE_DIRECTORY}/{authority}.key")


def _certificate_changes(
    host: HostCertificates, replacement: StagedReplacement, authority: Authority, phase: Phase
) -> Iterator[FileChange]:
    old = replacement.certificate(authority, "old")
    for file in host.leaves:
        crossed = any(link.pem == replacement.public.get(f"{authority}.cross") for link in file.chain)
        if file.key and (file.first.is_issued_by(old) or (crossed and phase is Phase.DROP)):
            yield FileChange(file.path, Edit.ISSUE, authority)


def _signer_changes(host: HostCertificates, replacement: StagedReplacement, phase: Phase) -> Iterator[FileChange]:
    named = host.flags.get("kube-controller-manager", {}).get(SIGNER_FLAG)
    if not named or Authority.CLUSTER not in replacement.authorities:
        return
    signing, file = replacement.trusted(Authority.CLUSTER, phase)[0], host.file(host.in_pki(SIGNER))
    if phase is not Phase.DROP and (not file or file.first.pem != signing):
        yield FileChange(host.in_pki(SIGNER), Edit.PUT, signing)
    # The flag keeps its directory: a link to it may not exist in the container.
    wanted = posixpath.join(posixpath.dirname(named), Authority.CLUSTER.public if phase is Phase.DROP else SIGNER)
    if named != wanted:
        yield FileChange(CONTROLLER_MANAGER, Edit.POINT, wanted)
