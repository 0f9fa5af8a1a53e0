"""The preflight check of the control plane's certificates. Pure.

A hop is one version on the upgrade path; workers may skip it.
"""

from __future__ import annotations

from collections.abc import Iterator

from orchestrator.cluster.facts.emulation import trial_in_manifests
from orchestrator.cluster.facts.host import HostFacts
from orchestrator.cluster.facts.kubeadm import Certificate
from orchestrator.cluster.facts.limits import (
    CA_EXPIRY_WARNING_S,
    CERTIFICATE_EXPIRY_WARNING_S,
)
from orchestrator.commands.upgrade.facts import UpgradeFacts
from orchestrator.maintenance.preflight import Check, Finding, Severity
from orchestrator.messages import suggest

CERTIFICATES_UNREAD = Check("CertificatesUnread", Severity.ERROR, "the certificates' expiry dates cannot be read")
CERTIFICATE_EXPIRED = Check("CertificateEnded", Severity.FORBIDDEN, "a certificate has expired")
CERTIFICATE_EXPIRES = Check(
    "CertificateEnds", Severity.WARNING, "a certificate expires within 30 days, and will not be renewed"
)
CA_EXPIRED = Check("AuthorityEnded", Severity.FORBIDDEN, "a CA has expired")
CA_EXPIRES = Check("AuthorityEnds", Severity.WARNING, "a CA expires within a year")


def certificates(facts: UpgradeFacts) -> Iterator[Finding]:
    """Find control plane certificates that have expired, or expire soon without being renewed."""
    for host in facts.control_plane_hosts:
        if host.certificates_error:
            text = f"cannot read the certificates' expiry dates: {host.certificates_error}"
            remedy = f"check the files: {suggest.orchestrator('certificates')}"
            yield CERTIFICATES_UNREAD.finding(host.node, text, remedy)
        # Source: kubeadm 1.36, `upgradeComponent`: certificates are renewed only with a changed manifest.
        manifests_change = _manifests_change(facts, host)
        for certificate in host.certificates:
            remaining_s = certificate.expires - facts.now
            renewed = manifests_change and _kubeadm_renews(facts, certificate)
            yield from _certificate(host.node, certificate, remaining_s, renewed=renewed)


def _kubeadm_renews(facts: UpgradeFacts, certificate: Certificate) -> bool:
    """Return whether kubeadm renews a certificate when it changes the node's manifests."""
    is_renewable = not certificate.is_ca and not certificate.external
    # Source: kubeadm 1.34, `renewCertsByComponent`: etcd's are renewed only if etcd is upgraded.
    is_skipped = facts.skips_etcd and certificate.name.startswith("etcd-")
    return facts.renews_certificates and is_renewable and not is_skipped


def _manifests_change(facts: UpgradeFacts, host: HostFacts) -> bool:
    is_upgraded = bool(facts.hops) and host.node in facts.upgrading
    version_changes = any(hop.to != host.api_server_version for hop in facts.hops)
    # In a trial, the new version already runs, and emulates the old one. Finishing it changes the manifests.
    finishes_trial = trial_in_manifests(host.manifests.values()) is not None
    return is_upgraded and (version_changes or finishes_trial)


def _certificate(node: str, certificate: Certificate, remaining_s: float, *, renewed: bool) -> Iterator[Finding]:
    """Report a certificate that has expired, or that expires soon and is not `renewed` by the upgrade."""
    name = certificate.name
    if certificate.is_ca:
        expired_check, expiring_check = CA_EXPIRED, CA_EXPIRES
        warning_s = CA_EXPIRY_WARNING_S
        text = f"the CA {name}"
        remedy = str(suggest.orchestrator("certificates replace-ca"))
    else:
        expired_check, expiring_check = CERTIFICATE_EXPIRED, CERTIFICATE_EXPIRES
        warning_s = CERTIFICATE_EXPIRY_WARNING_S
        text = f"the certificate {name}"
        remedy = str(suggest.orchestrator("certificates renew"))
        if certificate.external:
            remedy = f"have your external CA renew {name} on {node}; kubeadm does not have the CA's key"
    if remaining_s <= 0:
        text += f" expired {-remaining_s / 86400:.0f} days ago"
        yield expired_check.finding(node, text, remedy)
    elif remaining_s < warning_s and not renewed:
        text += f" expires in {remaining_s / 86400:.0f} days, and this upgrade does not renew it"
        yield expiring_check.finding(node, text, remedy)
