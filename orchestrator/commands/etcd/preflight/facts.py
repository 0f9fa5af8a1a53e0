"""Decide what on a host would make a restore or a member replacement fail after it has stopped etcd. Pure."""

from __future__ import annotations

import re
from collections.abc import Iterator

from orchestrator.cluster.facts.sections import Sections, define, sections
from orchestrator.kube import expiry
from orchestrator.maintenance.etcd.hosts import EtcdHost
from orchestrator.maintenance.preflight import Check, Finding, Severity
from orchestrator.messages import suggest
from orchestrator.messages.text import shorten
from orchestrator.shell import script

FAILED_PREFLIGHT = Check(
    "FailedPreflight",
    Severity.ERROR,
    "the run would fail after stopping etcd: a binary or a kubeconfig is missing, the kubelet or the container runtime "
    "is down, or a certificate is invalid",
)

#: The kubelet, the container runtime, and the certificates for the API server's health check. Arguments: `BINARIES`.
PREREQUISITES = define("etcd-prerequisites", script(__file__, "describe_prerequisites.sh"), 60.0)

#: The binaries that the scripts need to stop components and move etcd's data, apart from the most basic ones.
_REQUIRED_BINARIES = ("awk", "chown", "df", "find", "flock", "mountpoint", "nice", "stat", "sync", "systemctl")
#: The health check of an API server needs one of these.
_API_CLIENTS = ("kubectl", "curl")
BINARIES = (*_REQUIRED_BINARIES, *_API_CLIENTS)

#: Errors of the health check that no data in etcd can cure. `Forbidden` is not among them: a restore brings RBAC back.
#: Source: Go's crypto/x509; kubectl's messages; curl(1), exit codes 58, 60 and 77.
_CLIENT_ERROR = re.compile(
    r"x509: |tls: (bad|expired|unknown) certificate|Unauthorized|must be logged in|error loading config"
    r"|curl: \((58|60|77)\)|returned error: 401"
)
_ERROR_CHARACTERS = 200


def _obstacle(node: str, reason: str, text: str, remedy: str) -> Finding:
    """Return why a later step would fail. `reason`, such as `MissingBinary`, is a prefix of the text.

    All obstacles share the finding name FailedPreflight, so one --accept skips them all.
    """
    return FAILED_PREFLIGHT.finding(node, f"{reason}: {text}", remedy)


def host_obstacles(host: EtcdHost, prerequisites_output: str, *, member_count: int, now: float) -> Iterator[Finding]:
    """Yield what prevents a run from restarting this host's components.

    `member_count` is the number of etcd members after the run.
    """
    node = host.node
    parts = sections(prerequisites_output)
    if missing := [name for name in _REQUIRED_BINARIES if name in _missing_binaries(parts)]:
        yield _obstacle(
            node, "MissingBinary", f"{node} has no {', '.join(missing)}", f"on {node}, install {' '.join(missing)}"
        )
    has_etcd = bool(host.start_method)
    has_api_server_pod = bool(host.api_server_etcd_urls) and "kube-apiserver" not in host.units
    has_etcd_pod = host.manifest is not None
    has_static_pods = has_etcd_pod or has_api_server_pod
    if has_static_pods:
        yield from _static_pod_obstacles(node, parts)
    if host.certificate_expires is not None and host.certificate_expires <= now and has_etcd:
        yield _obstacle(
            node, "ExpiredCertificate", f"etcd's certificate on {node} has expired", remedy=host.renewal_hint
        )
    # A single member is reached on loopback.
    if host.certificate_mismatch and member_count > 1:
        yield _obstacle(node, "CertificateAddress", host.certificate_mismatch, remedy=host.renewal_hint)


def _static_pod_obstacles(node: str, parts: Sections) -> Iterator[Finding]:
    # Source: systemctl(1): a service is in `auto-restart` between a crash and its next start. A stopped one is fine.
    for state in ("LoadState=masked", "LoadState=not-found", "SubState=auto-restart"):
        if state in parts.text("kubelet").split():
            text = f"the kubelet on {node} would not start static pods ({state})"
            yield _obstacle(node, "KubeletDown", text, f"on {node}: systemctl status kubelet; journalctl -u kubelet")
    if not parts.text("runtimes"):
        text = f"no container runtime is running on {node}"
        yield _obstacle(node, "RuntimeDown", text, f"on {node}: systemctl start containerd    # or crio, or docker")


def api_check_obstacles(
    node: str, prerequisites_output: str, current_health_error: str, *, now: float
) -> Iterator[Finding]:
    """Yield why the health check of this host's API server can never pass."""
    if not current_health_error:
        return
    parts = sections(prerequisites_output)
    expired = [section.fields[0] for section in parts.get("certificate", ()) if _has_expired(section.text, now)]
    cannot_check = f"the API server of {node} cannot be checked"
    if set(_API_CLIENTS) <= _missing_binaries(parts):
        yield _obstacle(
            node, "MissingBinary", f"{cannot_check}: there is no kubectl or curl", f"on {node}, install curl"
        )
    elif "no-kubeconfig" in parts:
        path = parts["no-kubeconfig"][0].fields[0]
        remedy = f"copy an admin kubeconfig to {path} on {node}; the recovery set contains one"
        yield _obstacle(node, "NoKubeconfig", f"{cannot_check}: {path} is missing", remedy)
    elif expired:
        yield _obstacle(
            node,
            "ExpiredCertificate",
            f"certificates on {node} have expired: {', '.join(expired)}",
            str(suggest.orchestrator("certificates renew")),
        )
    elif _CLIENT_ERROR.search(current_health_error):
        yield _obstacle(
            node,
            "ApiCheck",
            f"{cannot_check}: {shorten(current_health_error, _ERROR_CHARACTERS)}",
            str(suggest.orchestrator("certificates")),
        )


def _missing_binaries(parts: Sections) -> set[str]:
    return {section.fields[0] for section in parts.get("missing", ())}


def _has_expired(pem: str, now: float) -> bool:
    expires_at = expiry.of_certificate(pem.encode())
    return expires_at is not None and expires_at <= now
