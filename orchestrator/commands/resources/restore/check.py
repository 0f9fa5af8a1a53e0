"""Ask the API server whether it would accept an object, before anything is changed."""

from __future__ import annotations

import re
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import replace
from typing import Any

from orchestrator.commands.resources.restore.cluster import TargetCluster
from orchestrator.commands.resources.restore.records import Entry
from orchestrator.commands.resources.restore.rename import without_address, without_node_ports
from orchestrator.commands.resources.restore.steps import MANAGER, describe_refusal
from orchestrator.errors import ApiError
from orchestrator.kube.objects import ApiObjects, is_refusal

#: A name for checks. Nothing is stored under it.
_CHECK_NAME = "orchestrator-restore-check"
#: Refusals that can depend on the name or the namespace.
_BY_ADMISSION = re.compile("admission webhook|ValidatingAdmissionPolicy")
#: Refusals of a name, such as that of an IPAddress; a CRD validation rule that reads the name has no path.
_BY_NAME = re.compile(r"metadata\.name|<nil>")
#: Source: Kubernetes, `apiserver/pkg/admission/plugin/webhook/errors`, NewDryRunUnsupportedErr.
_NO_DRY_RUN = "does not support dry run"
_FORBIDDEN = 403


def why_refused(api: ApiObjects, cluster: TargetCluster, entry: Entry, existing: str) -> str | None:
    """Return why the API server would refuse an object, "" if it would not, or None if that cannot be known.

    The API server rejects a dry run in a namespace that does not exist, so such an object is checked in `default`.
    It gets a substitute name if its own is taken there, and so does an object that will be recreated.
    `existing` says what to do with objects that exist: `skip`, `update` or `recreate`.
    """
    manifest, metadata = entry.manifest, entry.manifest["metadata"]
    if (why := cluster.why_not_served(manifest)) != "":
        return why
    namespace = metadata.get("namespace", "")
    place = {"namespace": "default"} if namespace and namespace not in cluster.namespaces else {}
    if not place and not (entry.uid and existing == "recreate"):
        return _dry_run(api, entry.path, manifest, exists=bool(entry.uid))
    known = cluster.kind_of(manifest)
    taken = metadata["name"] in cluster.stored(known, place.get("namespace", namespace))
    metadata = {**metadata, **place, **({"name": _CHECK_NAME} if taken else {})}
    manifest = {**manifest, "metadata": metadata}
    if entry.uid and known.full_name == "services":
        with suppress(AttributeError, TypeError):  # the API server refuses fields of a wrong type
            manifest = without_address(without_node_ports(manifest))  # the Service that is to be deleted has them
    known = replace(known, version=manifest["apiVersion"].rpartition("/")[2])
    path = known.path(metadata.get("namespace", ""), metadata["name"])
    return _dry_run(api, path, manifest, substitute=True)


def _dry_run(
    api: ApiObjects, path: str, manifest: Mapping[str, Any], *, exists: bool = False, substitute: bool = False
) -> str | None:
    """Ask the API server, and return the same as `why_refused`. `substitute`: the name or namespace was replaced."""
    try:
        api.write(path, manifest, manager=MANAGER, exists=exists, dry_run=True)
    except ApiError as err:
        if not is_refusal(err):
            raise
        text, renamed = str(err), manifest["metadata"]["name"] == _CHECK_NAME
        # A Pod can need a ServiceAccount or a priority class that is restored before it.
        depends = err.status == _FORBIDDEN and (substitute or manifest["kind"] == "Pod")
        if depends or (substitute and _BY_ADMISSION.search(text)) or (renamed and _BY_NAME.search(text)):
            return None
        return None if _NO_DRY_RUN in text else describe_refusal(err)
    return ""
