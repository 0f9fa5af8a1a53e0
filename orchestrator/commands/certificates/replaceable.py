"""Decide whether a CA can be replaced. It has to be kubeadm's own, and must not sign anything out of our reach.

`source` is the control plane node that has the CAs.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Sequence

from cryptography import x509

from orchestrator.commands.certificates.facts import (
    SIGNER_FILE,
    SIGNER_FLAG,
    CaKind,
    CertificateFile,
    HostCertificates,
    PemCertificate,
)
from orchestrator.maintenance.preflight import CLUSTER, Check, Finding, Severity

UNREPLACEABLE_CA = Check(
    "UnreplaceableCa",
    Severity.FORBIDDEN,
    "something other than kubeadm manages a CA, or depends on it; `--only` replaces the others",
)
NO_CROSS_SIGNING = Check(
    "NoCrossSigning",
    Severity.ERROR,
    "the cluster CA has `pathlen:0`, so pods would [lose API access](certificate-details.md#limits) until they restart",
)
#: The flags that have to point to kubeadm's files, for each CA that is replaced: CA, component, flag, allowed files.
_FLAGS = (
    (CaKind.CLUSTER, "kube-apiserver", "client-ca-file", (CaKind.CLUSTER.public_file,)),
    (CaKind.CLUSTER, "kube-controller-manager", SIGNER_FLAG, (CaKind.CLUSTER.public_file, SIGNER_FILE)),
    (CaKind.CLUSTER, "kube-controller-manager", "root-ca-file", (CaKind.CLUSTER.public_file,)),
    (CaKind.ETCD, "etcd", "trusted-ca-file", (CaKind.ETCD.public_file,)),
    (CaKind.FRONT_PROXY, "kube-apiserver", "requestheader-client-ca-file", (CaKind.FRONT_PROXY.public_file,)),
    (CaKind.SERVICE_ACCOUNTS, "kube-apiserver", "service-account-key-file", ("sa.pub",)),
    (CaKind.SERVICE_ACCOUNTS, "kube-apiserver", "service-account-signing-key-file", ("sa.key",)),
)
_BY_HAND = "to do it by hand: https://kubernetes.io/docs/tasks/tls/manual-rotation-of-ca-certificates/"
_BY_MINIKUBE = "minikube creates a new CA after `minikube delete --all --purge`, which deletes all of its clusters"


def default_cas(source: HostCertificates) -> tuple[CaKind, ...]:
    """Return all CAs, except that of an etcd which kubeadm does not run."""
    return tuple(ca for ca in CaKind if ca is not CaKind.ETCD or "etcd" in source.static_pod_flags)


def check_replaceable(
    hosts: Collection[HostCertificates], source: HostCertificates, cas: Sequence[CaKind]
) -> Iterator[Finding]:
    """Report the CAs that cannot be replaced."""
    for ca in cas:
        if why := _first_obstacle(hosts, source, ca):
            replaceable = [other for other in default_cas(source) if not _first_obstacle(hosts, source, other)]
            remedies = [f"to replace the others, pass --only {','.join(replaceable)}"] if replaceable else []
            by_minikube = source.is_copied_by_minikube(source.in_pki(ca.public_file))
            remedies.append(_BY_MINIKUBE if by_minikube else _BY_HAND)
            yield UNREPLACEABLE_CA.finding(CLUSTER, f"the {ca} CA cannot be replaced: {why}", "\n".join(remedies))


def check_can_cross_sign(source: HostCertificates, cas: Sequence[CaKind]) -> Iterator[Finding]:
    """Report if clients that trust only the old cluster CA would reject the new one."""
    if CaKind.CLUSTER not in cas or _allows_intermediates(source.ca(CaKind.CLUSTER)):
        return
    remedies = ["if you accept that downtime, omit --keep-old"]
    if others := [ca for ca in cas if ca is not CaKind.CLUSTER]:
        remedies.append(f"to replace the others, pass --only {','.join(others)}")
    yield NO_CROSS_SIGNING.finding(
        CLUSTER,
        "the cluster CA cannot cross-sign a new CA, because it has pathlen:0. "
        "Pods, including kube-proxy, would lose API access until they restart",
        "\n".join(remedies),
    )


def _allows_intermediates(ca: PemCertificate) -> bool:
    # Source: RFC 5280, 4.2.1.9. Go's crypto/x509 also applies the limit to a root CA. kubeadm's own CAs have none.
    return x509.BasicConstraints(ca=True, path_length=0) not in [each.value for each in ca.parsed.extensions]


def _first_obstacle(hosts: Collection[HostCertificates], source: HostCertificates, ca: CaKind) -> str:
    return next(_obstacles(hosts, source, ca), "")


def _obstacles(hosts: Collection[HostCertificates], source: HostCertificates, ca: CaKind) -> Iterator[str]:
    if source.is_copied_by_minikube(source.in_pki(ca.public_file)):
        yield "all minikube profiles share it, and `minikube start` would restore the old one"
    for host in hosts:
        if host.is_control_plane:
            yield from _unusual_flags(host, ca)
    if source.in_pki(ca.key_file) not in source.key_hashes:
        yield f"{source.node} has no {source.in_pki(ca.key_file)}, so it is an external CA"
    if ca is not CaKind.SERVICE_ACCOUNTS:
        yield from _other_uses(hosts, source, ca)


def _unusual_flags(host: HostCertificates, ca: CaKind) -> Iterator[str]:
    for flag_ca, component, flag, usual in _FLAGS:
        if flag_ca is not ca:
            continue
        value = host.static_pod_flags.get(component, {}).get(flag, "")
        if component not in host.static_pod_flags:
            yield f"{component} is not a static pod on {host.node}"
        elif not any(host.is_same_file(value, host.in_pki(name)) for name in usual):
            yield f"--{flag} of {component} on {host.node} is {value or 'missing'}, not {host.in_pki(usual[0])}"


def _other_uses(hosts: Collection[HostCertificates], source: HostCertificates, ca: CaKind) -> Iterator[str]:
    """Yield the signs that something other than kubeadm manages the CA, or depends on it."""
    file = source.file(source.in_pki(ca.public_file))
    if not file or len(file.chain) > 1 or not _is_root_ca(file.first):
        yield f"{source.in_pki(ca.public_file)} on {source.node} is not a single self-signed certificate"
        return
    ca_certificate = file.first
    for host in hosts:
        for leaf in host.leaves:
            if leaf.used_by and leaf.first.is_issued_by(ca_certificate) and not _can_reissue(host, leaf, ca):
                yield f"it has also issued {leaf.path} on {host.node}, which kubeadm does not manage"
    etcd_ca_file = source.file(source.static_pod_flags["kube-apiserver"].get("etcd-cafile", ""))
    etcd_is_external = "etcd" not in source.static_pod_flags
    if etcd_is_external and etcd_ca_file and ca_certificate.shares_key_with_any(etcd_ca_file.chain):
        yield "an external etcd also uses it"


def _can_reissue(host: HostCertificates, leaf: CertificateFile, ca: CaKind) -> bool:
    used_by_etcd_service = "etcd" in leaf.used_by and "etcd" not in host.static_pod_flags
    if used_by_etcd_service or not leaf.key_path:
        return False
    if host.is_control_plane:
        return True
    is_worker = bool(host.kubelet_name)
    return is_worker and ca is CaKind.CLUSTER


def _is_root_ca(certificate: PemCertificate) -> bool:
    return certificate.is_issued_by(certificate)
