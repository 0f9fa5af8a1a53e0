"""Report clients and objects that use deprecated or removed API versions. Pure."""

from __future__ import annotations

from collections.abc import Iterator

from orchestrator.commands.upgrade.facts import UpgradeFacts
from orchestrator.kube.versions import Version
from orchestrator.maintenance.kubeadm import removed_apis
from orchestrator.maintenance.kubeadm.shared_checks import APIS_UNREAD
from orchestrator.maintenance.preflight import CLUSTER, Check, Finding, Severity
from orchestrator.messages import suggest

WRITTEN_IN_REMOVED_APIS = Check("WrittenInRemovedApis", Severity.WARNING, "objects were written with a removed API")
UNREADABLE_OBJECTS = Check(
    "UnreadableObjects", Severity.ERROR, "the new version cannot read objects of this kind; delete them first"
)

#: The field managers of Kubernetes itself, which change their API versions with the upgrade.
#: Source: `managedFields` in new clusters; k8s.io/apiserver, `ConfigConsumerAsFieldManager`.
_KUBERNETES_MANAGERS = (
    "api-priority-and-fairness-config-",
    "kube-apiserver",
    "kube-controller-manager",
    "kube-scheduler",
)


def forbidden_reads(facts: UpgradeFacts) -> Iterator[Finding]:
    """Report what cannot be checked, because the user may not read it."""
    inputs = {
        "the deprecated APIs that clients request (/metrics of the API server)": facts.deprecated_requests,
        "the API versions in which objects were written (list permission)": facts.removed_api_uses,
        "the number of objects that the new version cannot read (/metrics)": facts.unreadable_objects,
    }
    forbidden_inputs = [description for description, facts in inputs.items() if facts is None]
    for description in forbidden_inputs:
        text = f"cannot check for removed APIs: you are not allowed to read {description}"
        remedy = f"`{suggest.orchestrator('help rbac')}` lists the permission"
        yield APIS_UNREAD.finding(CLUSTER, text, remedy)


def unreadable_objects(facts: UpgradeFacts, target: Version) -> Iterator[Finding]:
    """Report stored objects that `target`, or a version on the way, cannot read."""
    for kind, count in facts.unreadable_objects or ():
        if not kind.applies_to(target):
            continue
        text = f"there are {count} {kind.name}, which {kind.since} cannot read"
        delete = suggest.kubectl("delete", kind.name, "--all", "--all-namespaces")
        remedy = f"delete them now, and recreate them after the upgrade: {delete}"
        yield UNREADABLE_OBJECTS.finding(CLUSTER, text, remedy)


def written_in_removed_apis(facts: UpgradeFacts, target: Version) -> Iterator[Finding]:
    """Report objects that were written in an API version that `target` does not serve."""
    # Only a warning: the objects are still served in other versions, but their client's next write would fail.
    for use in facts.removed_api_uses or ():
        if use.manager.startswith(_KUBERNETES_MANAGERS):
            continue
        for removed in removed_apis.apis([use.api], target):
            text = (
                f"{use.manager or 'a client'} wrote {use.count} objects as {use.api}, which was removed in "
                f"{removed.since}: {use.example}{' and others' if use.count > 1 else ''}"
            )
            remedy = f"change its manifests to {removed.instead or 'a version that is served'}"
            yield WRITTEN_IN_REMOVED_APIS.finding(CLUSTER, text, remedy)
