"""Judge the deprecated APIs that clients request, as the API server's metrics list them. Pure."""

from __future__ import annotations

from orchestrator.kube.versions import Version, minor, parse
from orchestrator.maintenance.kubeadm import removed_apis
from orchestrator.maintenance.kubeadm.shared_checks import REMOVED_APIS
from orchestrator.maintenance.preflight import CLUSTER, Check, Finding, Severity

DEPRECATED_APIS = Check(
    "DeprecatedApis", Severity.WARNING, "clients use an API that a later version removes", also=(Severity.NOTE,)
)


def requested_api_finding(request: str, current: Version, target: Version) -> Finding:
    """Return the finding for an API that clients request: `GROUP/VERSION/RESOURCE@RELEASE`."""
    # RELEASE is the version that removes the API, if the server knows it. The core group is empty.
    name, _, release = request.removeprefix("/").rpartition("@")
    removed = removed_apis.apis([name], target)
    since = removed[0].since if removed else release
    instead = removed[0].instead if removed else ""
    find_clients = "to find the clients, search the audit log for k8s.io/deprecated"
    remedy = f"use {instead or 'its newer version'}; {find_clients}"
    removed_in = parse(since)
    if removed_in is None:
        text = f"clients request {name}, which is deprecated; its removal is not scheduled yet"
        return DEPRECATED_APIS.finding(CLUSTER, text, remedy, severity=Severity.NOTE)
    own_until = removed_apis.requested_by_kubernetes_until(name)
    if own_until and current.minor <= own_until:
        text = f"Kubernetes {minor(current)} itself requests {name}, which hides any other clients; {since} removes it"
        return DEPRECATED_APIS.finding(CLUSTER, text, find_clients, severity=Severity.NOTE)
    if own_until and current.minor == own_until + 1:
        # An API server is upgraded before the controllers, and remembers their requests until it restarts.
        text = f"clients request {name}, which {since} removes; this may only date from the upgrade to {minor(current)}"
        return DEPRECATED_APIS.finding(CLUSTER, text, remedy)
    if removed_in.major_minor <= target.major_minor:
        text = f"clients request {name}, which was removed in {since}"
        return REMOVED_APIS.finding(CLUSTER, text, remedy)
    text = f"clients request {name}, which will be removed in {since}; {minor(target)} still serves it"
    return DEPRECATED_APIS.finding(CLUSTER, text, remedy)
