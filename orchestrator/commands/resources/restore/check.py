"""Ask the API server whether it would accept an object, before anything is changed."""

from __future__ import annotations

import re
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass, replace
from typing import Any

from orchestrator.commands.resources.restore.cluster import TargetCluster
from orchestrator.commands.resources.restore.records import Entry
from orchestrator.commands.resources.restore.rename import without_cluster_ip, without_node_ports
from orchestrator.commands.resources.restore.steps import MANAGER, describe_refusal
from orchestrator.errors import ApiError
from orchestrator.kube.objects import ApiObjects, is_refusal

#: Only used in dry runs: nothing is stored under it.
_SUBSTITUTE_NAME = "orchestrator-restore-check"
#: Refusals that can depend on the name or the namespace.
_ADMISSION_ERROR = re.compile("admission webhook|ValidatingAdmissionPolicy")
#: Refusals of a name, such as that of an IPAddress. A CRD validation rule that reads the name has the path `<nil>`.
_NAME_ERROR = re.compile(r"metadata\.name|<nil>")
#: Source: Kubernetes, `apiserver/pkg/admission/plugin/webhook/errors`, NewDryRunUnsupportedErr.
_NO_DRY_RUN = "does not support dry run"
_FORBIDDEN = 403


@dataclass(frozen=True, slots=True)
class Validation:
    """Whether the API server would accept an object."""

    problem: str | None = None  # why it would not
    is_conclusive: bool = True


_INCONCLUSIVE = Validation(is_conclusive=False)


def validate(api: ApiObjects, cluster: TargetCluster, entry: Entry, existing: str) -> Validation:
    """Validate an object with a server-side dry run.

    The API server rejects a dry run in a namespace that does not exist, so such an object is checked in `default`.
    It gets a substitute name if its own is taken there, and so does an object that will be recreated.
    `existing` says what to do with objects that exist: `skip`, `update` or `recreate`.
    """
    manifest = entry.manifest
    if cluster.is_kind_added_by_restore(manifest):
        return _INCONCLUSIVE
    if problem := cluster.why_not_served(manifest):
        return Validation(problem)
    namespace = manifest["metadata"].get("namespace", "")
    is_namespace_missing = bool(namespace) and namespace not in cluster.namespaces
    is_recreated = entry.existed and existing == "recreate"
    if not is_namespace_missing and not is_recreated:
        return _dry_run(api, entry.path, manifest, exists=entry.existed)
    return _dry_run_substitute(api, cluster, entry, in_default_namespace=is_namespace_missing)


def _dry_run_substitute(
    api: ApiObjects, cluster: TargetCluster, entry: Entry, *, in_default_namespace: bool
) -> Validation:
    """Validate a copy of the object that does not collide with anything in the cluster."""
    manifest = entry.manifest
    metadata = dict(manifest["metadata"])
    resource = cluster.kind_of(manifest)
    if in_default_namespace:
        metadata["namespace"] = "default"
    if metadata["name"] in cluster.existing_metadata(resource, metadata.get("namespace", "")):
        metadata["name"] = _SUBSTITUTE_NAME
    manifest = {**manifest, "metadata": metadata}
    if entry.existed and resource.full_name == "services":
        # The existing Service still holds its cluster IP and node ports, so the substitute cannot have them.
        with suppress(AttributeError, TypeError):  # a malformed spec is left for the API server to reject
            manifest = without_cluster_ip(without_node_ports(manifest))
    resource = replace(resource, version=manifest["apiVersion"].rpartition("/")[2])
    path = resource.path(metadata.get("namespace", ""), metadata["name"])
    return _dry_run(api, path, manifest, substitute=True)


def _dry_run(
    api: ApiObjects, path: str, manifest: Mapping[str, Any], *, exists: bool = False, substitute: bool = False
) -> Validation:
    """Send the dry run. `substitute` means that the object's name or namespace was replaced for it."""
    try:
        api.write(path, manifest, manager=MANAGER, skip_create=exists, dry_run=True)
    except ApiError as err:
        if not is_refusal(err):
            raise
        if _may_only_affect_dry_run(err, manifest, substitute=substitute):
            return _INCONCLUSIVE
        return Validation(describe_refusal(err))
    return Validation()


def _may_only_affect_dry_run(refusal: ApiError, manifest: Mapping[str, Any], *, substitute: bool) -> bool:
    """Return whether the real restore might succeed despite this refusal."""
    text = str(refusal)
    is_forbidden = refusal.status == _FORBIDDEN
    if substitute and (is_forbidden or _ADMISSION_ERROR.search(text)):
        return True  # permissions, quotas and policies may differ for a substitute
    if is_forbidden and manifest["kind"] == "Pod":
        return True  # it may need a ServiceAccount or a priority class that is restored before it
    if manifest["metadata"]["name"] == _SUBSTITUTE_NAME and _NAME_ERROR.search(text):
        return True
    return _NO_DRY_RUN in text
