"""The certificates on a host, and which of its files a renewal or a new CA changes. Pure.

A replacement stages the old and the new CAs in a directory of each control plane node, and then goes through the phases
in `Phase`. The `cross` certificate is the new cluster CA signed by the old one, for clients that only trust the old.
"""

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

from orchestrator.cluster.facts.manifest import Manifest
from orchestrator.cluster.facts.sections import Sections, sections
from orchestrator.errors import FactUnreadable, Refused
from orchestrator.formats.addresses import join_host_port
from orchestrator.kube.pem import load_certificates
from orchestrator.maintenance.kubeadm.api_port import api_port
from orchestrator.messages import suggest

ADMIN_CONF = "/etc/kubernetes/admin.conf"
CONTROLLER_MANAGER = "/etc/kubernetes/manifests/kube-controller-manager.yaml"
#: As in paths.sh.
STAGE_DIRECTORY = "/etc/kubernetes/next-authorities"
BACKUP_DIRECTORY = "/etc/kubernetes/tmp"
#: The certificate with which the controller manager signs while `ca.crt` has two CAs.
#: Source: `pkg/controller/certificates/signer/ca_provider.go`: "expected 1 certificate"; kubernetes/kubeadm#1350.
SIGNER_FILE = "ca-signer.crt"
SIGNER_FLAG = "cluster-signing-cert-file"
#: Source: client-go `util/certificate`, `jitteryDuration`: a kubelet renews after 70 to 90 % of the lifetime.
ROTATED_AFTER = 0.9
#: `renew` replaces a kubelet's self-signed certificate after this fraction of its lifetime. The kubelet never does.
_REGENERATED_AFTER = 0.5
NODE_PREFIX = "system:node:"
#: Source: minikube, `vmpath.GuestKubernetesCertsDir`; `bootstrapper/certs.go`, `SetupCerts`: each `minikube start`
#: copies these files there from ~/.minikube, where all profiles share the CAs.
MINIKUBE_PKI = "/var/lib/minikube/certs"
MINIKUBE_FILES = ("ca.crt", "apiserver.crt", "proxy-client-ca.crt", "proxy-client.crt")


class CaKind(StrEnum):
    """What can be replaced. The service accounts have a key pair, and no certificate."""

    CLUSTER = "cluster"
    ETCD = "etcd"
    FRONT_PROXY = "front-proxy"
    SERVICE_ACCOUNTS = "service-accounts"

    @property
    def key_file(self) -> str:
        """The file of the private key, relative to the certificate directory."""
        stem = {"cluster": "ca", "etcd": "etcd/ca", "front-proxy": "front-proxy-ca", "service-accounts": "sa"}[self]
        return f"{stem}.key"

    @property
    def public_file(self) -> str:
        """The file of the certificate, or of the public key, relative to the certificate directory."""
        return self.key_file.removesuffix("key") + ("pub" if self is CaKind.SERVICE_ACCOUNTS else "crt")

    @property
    def staged_key_file(self) -> str:
        """The file of the new private key, relative to STAGE_DIRECTORY."""
        return f"{self}.key"


class Phase(StrEnum):
    """The phases of a replacement, in order."""

    TRUST = "trust"  # both are trusted, the old one signs
    SWITCH = "switch"  # both are trusted, everything is signed by the new one
    PODS = "pods"  # pods get new tokens, and read the CAs again
    DROP = "drop"  # only the new one is trusted


@dataclass(frozen=True, slots=True)
class PemCertificate:
    """One certificate."""

    pem: str
    fingerprint: str
    name: str  # the common name of its subject
    issuer: str  # the common name of its issuer
    valid_from: float
    expires: float
    is_ca: bool
    parsed: x509.Certificate = field(compare=False, repr=False)

    def is_issued_by(self, ca: PemCertificate) -> bool:
        """Return whether the CA has signed this certificate."""
        try:
            self.parsed.verify_directly_issued_by(ca.parsed)
        except ValueError, TypeError, InvalidSignature, UnsupportedAlgorithm:
            return False
        return True

    def shares_key_with_any(self, others: Iterable[PemCertificate]) -> bool:
        """Return whether one of the others has the same key. People extend a CA's lifetime that way."""
        return any(other.parsed.public_key() == self.parsed.public_key() for other in others)

    @property
    def is_serving(self) -> bool:
        """Whether this is a serving certificate."""
        usages = (e.value for e in self.parsed.extensions if isinstance(e.value, x509.ExtendedKeyUsage))
        return any(ExtendedKeyUsageOID.SERVER_AUTH in usage for usage in usages)

    @property
    def alternative_names(self) -> tuple[str, ...]:
        """The DNS names, in lower case, and the IP addresses for which the certificate is valid."""
        extensions = (e.value for e in self.parsed.extensions if isinstance(e.value, x509.SubjectAlternativeName))
        return tuple(str(name.value).lower() for name in next(extensions, ()))

    def is_valid(self, now: float) -> bool:
        """Return whether the certificate is neither expired nor dated in the future."""
        return self.valid_from <= now < self.expires

    def lifetime_used(self, now: float) -> float:
        """Return the fraction of the lifetime that has passed."""
        return (now - self.valid_from) / max(1.0, self.expires - self.valid_from)


def parse_certificates(text: str) -> tuple[PemCertificate, ...]:
    """Return the certificates in PEM text; none if one of them is damaged."""
    try:
        return tuple(map(_certificate, load_certificates(text.encode())))
    except ValueError, x509.DuplicateExtension:
        return ()


def _certificate(parsed: x509.Certificate) -> PemCertificate:
    def common_name(name: x509.Name) -> str:
        attributes = name.get_attributes_for_oid(x509.NameOID.COMMON_NAME)
        return str(attributes[0].value) if attributes else ""

    return PemCertificate(
        pem=parsed.public_bytes(serialization.Encoding.PEM).decode(),
        fingerprint=parsed.fingerprint(hashes.SHA256()).hex(),
        name=common_name(parsed.subject),
        issuer=common_name(parsed.issuer),
        valid_from=parsed.not_valid_before_utc.timestamp(),
        expires=parsed.not_valid_after_utc.timestamp(),
        is_ca=any(isinstance(e.value, x509.BasicConstraints) and e.value.ca for e in parsed.extensions),
        parsed=parsed,
    )


@dataclass(frozen=True, slots=True)
class CertificateFile:
    """A certificate with its chain, or a list of trusted CAs. A kubeconfig can have one of each."""

    path: str
    chain: tuple[PemCertificate, ...]
    key_path: str = ""  # the file of the private key, which may be the same; "" if it is not known
    embedded: bool = False  # the file is a kubeconfig
    used_by: tuple[str, ...] = ()  # the components that refer to the file

    @property
    def first(self) -> PemCertificate:
        """The certificate itself, or the first CA."""
        return self.chain[0]

    def is_valid(self, now: float) -> bool:
        """Return whether the certificate is valid. For a list of CAs, one valid CA is enough."""
        candidates = self.chain if self.first.is_ca else self.chain[:1]
        return any(certificate.is_valid(now) for certificate in candidates)

    @property
    def rotates(self) -> bool:
        """Whether the kubelet renews the certificate by itself."""
        return self.path.endswith(("/kubelet-client-current.pem", "/kubelet-server-current.pem"))

    @property
    def is_kubelet_generated(self) -> bool:
        """Whether the kubelet created the certificate because it started without one. It never renews those."""
        # Source: client-go `util/cert`, `GenerateSelfSignedCertKey`.
        return self.path.endswith("/kubelet.crt") and bool(re.fullmatch(r".+-ca@\d+", self.first.issuer))


@dataclass(frozen=True, slots=True)
class StagedReplacement:
    """The CA replacement that is in progress on a control plane node."""

    pems: Mapping[str, str]  # `KIND.old`, `KIND.new` and `cluster.cross` -> PEM
    key_hashes: Mapping[str, str]  # `KIND.key` -> SHA-256 of the new private key's file
    phase_starts: Mapping[str, str]  # phase -> when it began, in RFC 3339

    @property
    def cas(self) -> tuple[CaKind, ...]:
        """What is replaced; nothing if no replacement is in progress."""
        return tuple(ca for ca in CaKind if f"{ca}.new" in self.pems)

    def certificate(self, ca: CaKind, which: str) -> PemCertificate:
        """Return the `old`, the `new` or the `cross` certificate."""
        return parse_certificates(self.pems[f"{ca}.{which}"])[0]

    def old_and_new(self, ca: CaKind) -> tuple[PemCertificate, ...]:
        """Return both certificates of a CA. The service accounts have none."""
        return parse_certificates(self.pems[f"{ca}.old"] + self.pems[f"{ca}.new"])

    def trusted(self, ca: CaKind, phase: Phase) -> tuple[str, ...]:
        """Return the PEMs that a phase trusts. The one that signs is first: kubeadm assumes that it matches the key."""
        old = self.pems[f"{ca}.old"]
        new = self.pems[f"{ca}.new"]
        if phase is Phase.TRUST:
            return (old, new)
        if phase is Phase.DROP:
            return (new,)
        return (new, old)


@dataclass(frozen=True, slots=True)
class HostCertificates:
    """The certificates of one host."""

    node: str
    clock: float
    pki: str  # the certificate directory
    directories: Mapping[str, str]  # directory of certificates -> its path without symbolic links
    files: tuple[CertificateFile, ...]
    damaged: tuple[str, ...]  # files that should contain a certificate, but do not
    static_pod_flags: Mapping[str, Mapping[str, str]]  # static pod -> its flags
    key_hashes: Mapping[str, str]  # path of a CA's private key -> its SHA-256
    token_keys: str  # the public keys of service accounts, in PEM
    rancher_distribution: str  # `k3s`, `rke2` or ""
    replacement: StagedReplacement

    @property
    def is_control_plane(self) -> bool:
        """Whether the host has an API server as kubeadm sets it up."""
        return "kube-apiserver" in self.static_pod_flags

    @property
    def leaves(self) -> tuple[CertificateFile, ...]:
        """The files with a server or client certificate."""
        return tuple(file for file in self.files if not file.first.is_ca)

    @property
    def cas_with_key(self) -> tuple[CertificateFile, ...]:
        """The CAs whose private key is here."""
        return tuple(file for file in self.files if file.first.is_ca and file.key_path and not file.embedded)

    @property
    def kubelet_name(self) -> str:
        """The node name in the kubelet's certificate; "" without one."""
        names = (file.first.name for file in self.leaves if "kubelet" in file.used_by)
        return next((name.removeprefix(NODE_PREFIX) for name in names if name.startswith(NODE_PREFIX)), "")

    @property
    def api_server(self) -> str:
        """`ADDRESS:PORT` of the host's API server."""
        flags = self.static_pod_flags["kube-apiserver"]
        return join_host_port(flags.get("advertise-address", ""), api_port(flags))

    @property
    def service_address(self) -> str:
        """The address of the `kubernetes` Service: the first in the first range, or "" if the manifest has none."""
        try:
            ranges = self.static_pod_flags["kube-apiserver"]["service-cluster-ip-range"]
            return str(ipaddress.ip_network(ranges.partition(",")[0], strict=False)[1])
        except KeyError, ValueError:
            return ""

    def file(self, path: str) -> CertificateFile | None:
        """Return the certificates in a file. For a kubeconfig, return the client certificate."""
        # A kubeconfig has up to two entries in `files`: first its CAs, then its client certificate.
        return next((file for file in reversed(self.files) if self.is_same_file(file.path, path)), None)

    def ca(self, ca: CaKind) -> PemCertificate:
        """Return the CA that signs. Raise Refused if its file is missing."""
        path = self.in_pki(ca.public_file)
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
        """Return a path without its well-known directory."""
        for directory in (self.pki, "/etc/kubernetes", "/var/lib/kubelet/pki"):
            path = path.removeprefix(f"{directory}/")
        return path

    def trusts(self, cas: Sequence[PemCertificate]) -> bool:
        """Return whether one of these CAs is trusted on this host."""
        ca_files = [file for file in self.files if file.first.is_ca]
        return any(trusted.shares_key_with_any(cas) for file in ca_files for trusted in file.chain)

    def has_invalid_server_certificate(self) -> bool:
        """Return whether a certificate that the API server or etcd needs has expired, or is not valid yet."""
        vital = (file for file in self.files if {"etcd", "kube-apiserver"} & set(file.used_by))
        return not all(file.is_valid(self.clock) for file in vital)


def parse_replacement(answer: Sections) -> StagedReplacement:
    """Return the replacement in an answer to `STAGE` or `CERTIFICATES`."""
    return StagedReplacement(
        pems={section.fields[0]: f"{section.text}\n" for section in answer.get("staged", ())},
        key_hashes=_heading_pairs(answer, "staged-key"),
        phase_starts=_heading_pairs(answer, "began"),
    )


def _heading_pairs(answer: Sections, name: str) -> dict[str, str]:
    """Return the keys and values of the sections with the heading `NAME KEY VALUE`."""
    return {section.fields[0]: section.fields[1] for section in answer.get(name, ())}


def parse_host_certificates(node: str, text: str) -> HostCertificates:
    """Parse the answer to `CERTIFICATES`."""
    answer = sections(text)
    if "pki" not in answer:
        raise FactUnreadable(
            f"{node}: cannot read the list of certificates", remedy=suggest.orchestrator("hosts check", node)
        )
    files, damaged = _parse_files(answer)
    flags = {
        section.fields[0]: dict(Manifest(section.fields[0], section.text).flags)
        for section in answer.get("manifest", ())
    }
    return HostCertificates(
        node=node,
        clock=float(answer["clock"][0].fields[0]),
        pki=answer["pki"][0].fields[0],
        directories=_heading_pairs(answer, "directory"),
        files=tuple(files),
        damaged=tuple(damaged),
        static_pod_flags=flags,
        key_hashes=_heading_pairs(answer, "key"),
        token_keys=f"{answer.text('public')}\n".lstrip(),  # ends with a newline, unless it is empty
        rancher_distribution=answer["rancher"][0].fields[0] if "rancher" in answer else "",
        replacement=parse_replacement(answer),
    )


def _parse_files(answer: Sections) -> tuple[list[CertificateFile], list[str]]:
    """Return the certificate files and kubeconfigs of a host, and the paths of the damaged ones.

    The headings are `file PATH REAL_PATH [KEY_PATH]`, `embedded PATH REAL_PATH` for a kubeconfig, and
    `uses COMPONENT REAL_PATH`. REAL_PATH has no symbolic links.
    """
    uses = [section.fields for section in answer.get("uses", ())]
    files = []
    damaged = []
    for kind in ("file", "embedded"):
        embedded = kind == "embedded"
        for section in answer.get(kind, ()):
            path, real_path, *optional_key = section.fields
            if chain := parse_certificates(section.text):
                users = sorted({user for user, used_path in uses if used_path == real_path})
                separate_key_path = optional_key[0] if optional_key else ""
                key_path = path if embedded else separate_key_path  # a kubeconfig contains its key
                files.append(CertificateFile(path, chain, key_path, embedded=embedded, used_by=tuple(users)))
            elif section.text or not embedded:  # a kubeconfig does not have to embed a certificate
                damaged.append(path)
    return files, damaged


# ---- what changes ----------------------------------------------------------------------------------------------------


class FileEdit(StrEnum):
    """What happens to a file."""

    #: A new key, and a certificate for the same names. `value` is the issuing CA: its path in a renewal, and its
    #: `CaKind` in a replacement.
    ISSUE = "issue"
    REMOVE = "remove"  # the certificate and its key are deleted
    PUT = "put"  # `value` is the new text
    EMBED = "embed"  # `value` contains the CAs that a kubeconfig trusts
    COPY = "copy"  # `value` is the path of the new private key on the source node
    SET_SIGNER_FLAG = "point"  # `value` is the certificate with which the controller manager signs


@dataclass(frozen=True, slots=True)
class FileChange:
    """One change of a file."""

    path: str
    edit: FileEdit
    value: str = ""  # the argument of `edit`, as described in `FileEdit`


def should_renew(file: CertificateFile, now: float) -> bool:
    """Return whether `renew` renews a certificate. A kubelet restarts only if its own certificates need it."""
    if not file.is_valid(now):
        return True
    if file.rotates:
        return file.first.lifetime_used(now) > ROTATED_AFTER
    if file.is_kubelet_generated:
        return file.first.lifetime_used(now) > _REGENERATED_AFTER
    return True  # all others are renewed regardless of their age


def renewal_of(file: CertificateFile, cas_with_key: Iterable[CertificateFile]) -> FileChange | None:
    """Return the change that renews a certificate; None if its key or its CA's key is elsewhere."""
    if file.is_kubelet_generated:
        # The kubelet creates a new one when it restarts.
        return FileChange(file.path, FileEdit.REMOVE)
    issuer = next((ca for ca in cas_with_key if file.first.is_issued_by(ca.first)), None)
    return FileChange(file.path, FileEdit.ISSUE, issuer.path) if issuer and file.key_path else None


def trust_bundle_for(chain: Iterable[PemCertificate], replacement: StagedReplacement, phase: Phase) -> str:
    """Return the PEM text that a bundle of trusted CAs must have in a phase. CAs that are not replaced stay."""
    trusted = list(chain)
    for ca in replacement.cas:
        old_and_new = replacement.old_and_new(ca)
        if any(certificate.shares_key_with_any(old_and_new) for certificate in trusted):
            others = [certificate for certificate in trusted if not certificate.shares_key_with_any(old_and_new)]
            trusted_in_phase = parse_certificates("".join(replacement.trusted(ca, phase)))
            trusted = [*trusted_in_phase, *others]
    return "".join(certificate.pem for certificate in trusted)


def replacement_changes(host: HostCertificates, replacement: StagedReplacement, phase: Phase) -> tuple[FileChange, ...]:
    """Return what a phase still has to change on a host, in the order in which the files are replaced."""
    changes = list(_trust_bundle_changes(host, replacement, phase))
    for ca in replacement.cas:
        if host.is_control_plane:
            changes += _key_changes(host, replacement, ca, phase)
        if ca is not CaKind.SERVICE_ACCOUNTS and phase is not Phase.TRUST:
            changes += _certificate_changes(host, replacement, ca, phase)
    signer_changes = list(_signer_changes(host, replacement, phase))
    # The controller manager may start at any time, and cannot sign with a file of two certificates. So it is pointed
    # away from `ca.crt` before that gets a second CA, and back only after the old CA is dropped.
    return (*changes, *signer_changes) if phase is Phase.DROP else (*signer_changes, *changes)


def _trust_bundle_changes(host: HostCertificates, replacement: StagedReplacement, phase: Phase) -> Iterator[FileChange]:
    bundles = [file for file in host.files if file.first.is_ca and file.path != host.in_pki(SIGNER_FILE)]
    for bundle in bundles:
        current = "".join(certificate.pem for certificate in bundle.chain)
        wanted = trust_bundle_for(bundle.chain, replacement, phase)
        if current != wanted:
            yield FileChange(bundle.path, FileEdit.EMBED if bundle.embedded else FileEdit.PUT, wanted)


def _key_changes(
    host: HostCertificates, replacement: StagedReplacement, ca: CaKind, phase: Phase
) -> Iterator[FileChange]:
    """Update the public keys of service accounts, and install the new private key once the new CA signs."""
    trusted = "".join(replacement.trusted(ca, phase))
    if ca is CaKind.SERVICE_ACCOUNTS and host.token_keys != trusted:
        yield FileChange(host.in_pki(ca.public_file), FileEdit.PUT, trusted)
    key_path = host.in_pki(ca.key_file)
    new_ca_signs = phase is not Phase.TRUST
    if new_ca_signs and host.key_hashes.get(key_path) != replacement.key_hashes[ca.staged_key_file]:
        yield FileChange(key_path, FileEdit.COPY, f"{STAGE_DIRECTORY}/{ca.staged_key_file}")


def _certificate_changes(
    host: HostCertificates, replacement: StagedReplacement, ca: CaKind, phase: Phase
) -> Iterator[FileChange]:
    """Reissue the certificates from the old CA and, in the last phase, those with the cross-signed CA in the chain."""
    old = replacement.certificate(ca, "old")
    for file in host.leaves:
        has_cross_certificate = any(link.pem == replacement.pems.get(f"{ca}.cross") for link in file.chain)
        has_outdated_chain = has_cross_certificate and phase is Phase.DROP
        if file.key_path and (file.first.is_issued_by(old) or has_outdated_chain):
            yield FileChange(file.path, FileEdit.ISSUE, ca)


def _signer_changes(host: HostCertificates, replacement: StagedReplacement, phase: Phase) -> Iterator[FileChange]:
    """Point the controller manager at `SIGNER_FILE` while `ca.crt` has two CAs, and back at `ca.crt` afterwards."""
    current_path = host.static_pod_flags.get("kube-controller-manager", {}).get(SIGNER_FLAG)
    if not current_path or CaKind.CLUSTER not in replacement.cas:
        return
    signing_pem = replacement.trusted(CaKind.CLUSTER, phase)[0]
    needs_signer_file = phase is not Phase.DROP
    if needs_signer_file:
        signer = host.file(host.in_pki(SIGNER_FILE))
        if not signer or signer.first.pem != signing_pem:
            yield FileChange(host.in_pki(SIGNER_FILE), FileEdit.PUT, signing_pem)

    wanted_name = SIGNER_FILE if needs_signer_file else CaKind.CLUSTER.public_file
    # The flag keeps its directory: a link to it may not exist in the container.
    wanted_path = posixpath.join(posixpath.dirname(current_path), wanted_name)
    if current_path != wanted_path:
        yield FileChange(CONTROLLER_MANAGER, FileEdit.SET_SIGNER_FLAG, wanted_path)
