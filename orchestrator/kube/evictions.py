"""Build pod eviction and deletion requests, and interpret the responses."""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import Any
from urllib.parse import quote

from orchestrator.kube.failures import message, missing_permission_remedy, retry_after
from orchestrator.kube.model import Pod
from orchestrator.kube.protocols import BudgetExhausted, Denied, Evicted, EvictionAnswer, Gone, TryLater
from orchestrator.kube.wire import Status, read_status
from orchestrator.messages import suggest

BUDGET_CAUSE = "DisruptionBudget"
NAMESPACE_CAUSE = "NamespaceTerminating"
SEVERAL_BUDGETS = "more than one PodDisruptionBudget"
_BUDGET_NAME = re.compile(r"disruption budget (\S+) ")
#: Who denied a request although the user has the permission. Source: apiserver, admission
#: `webhook/errors/statuserror.go` and `policy/validating/dispatcher.go`.
_DENIED_BY = re.compile(r"""(admission webhook "[^"]+"|ValidatingAdmissionPolicy '[^']+').* denied (the )?request""")
#: Source: `eviction.go`, checkAndDecrement: the disruption controller is more than 2000 evictions behind.
_UNSEEN_EVICTIONS = "DisruptedPods map too big"


def pod_path(pod: Pod) -> str:
    """Return the API path of a pod."""
    return f"/api/v1/namespaces/{quote(pod.namespace)}/pods/{quote(pod.name)}"


def request(pod: Pod, *, grace_s: int | None, evict: bool, dry_run: bool) -> tuple[str, str, dict[str, Any]]:
    """Return method, path and body of an eviction or a deletion. The UID protects a new pod of the same name."""
    # Source: policy/v1 Eviction; the dry run goes into its deleteOptions, not into the query.
    path = pod_path(pod)
    options: dict[str, Any] = {"preconditions": {"uid": pod.uid}}
    if grace_s is not None:
        options["gracePeriodSeconds"] = grace_s
    if dry_run:
        options["dryRun"] = ["All"]
    if not evict:
        return "DELETE", path, {"apiVersion": "v1", "kind": "DeleteOptions", **options}
    metadata = {"name": pod.name, "namespace": pod.namespace}
    body = {"apiVersion": "policy/v1", "kind": "Eviction", "metadata": metadata, "deleteOptions": options}
    return "POST", f"{path}/eviction", body


def read(  # noqa: PLR0911  a table with one row for each outcome
    status: int, headers: Mapping[str, str], body: bytes, pod: Pod
) -> EvictionAnswer:
    """Interpret the response to an eviction or a deletion of `pod`."""
    # Source: `pkg/registry/core/pod/storage/eviction.go` of Kubernetes 1.37:
    # - 409: a conflict on the PDB object
    # - 429 with the cause `DisruptionBudget`: the PDB is exhausted, or not processed yet (`Retry-After: 10`)
    # - 429 with another cause: a webhook needs more time for this pod
    # - 429 in plain text: priority and fairness (`priority-and-fairness.go`, tooManyRequests)
    if status < 300:
        return Evicted()
    status_object = read_status(body)
    text = message(status_object, status)
    retry_after_s = retry_after(headers, status_object)
    causes = _causes(status_object)
    match status:
        case 404:
            return _read_not_found(status_object, text)
        case 409:
            name_was_reused = "precondition" in text.lower() and "uid" in text.lower()
            return Gone() if name_was_reused else TryLater(text, retry_after_s)
        case 429 if BUDGET_CAUSE in causes:
            name = _BUDGET_NAME.search(causes[BUDGET_CAUSE])
            return BudgetExhausted(causes[BUDGET_CAUSE], name[1] if name else "", retry_after_s)
        case 429 if status_object is None:
            return TryLater("the API server is throttling requests", retry_after_s, overloaded=True)
        case 403 if NAMESPACE_CAUSE in causes:
            return TryLater(f"namespace {pod.namespace} is terminating", retry_after_s)
        case 403 if _UNSEEN_EVICTIONS in text:
            return TryLater(text, retry_after_s)
        case 500 if SEVERAL_BUDGETS in text:
            return TryLater(text, retry_after_s, overlapping=True)
        case 429 | 500 | 502 | 503 | 504:
            return TryLater(text, retry_after_s)
        case _:
            return Denied(text, _remedy(status, text, pod))


def _causes(status_object: Status | None) -> dict[str, str]:
    """Return the message of each cause, by its reason."""
    if status_object is None or status_object.details is None:
        return {}
    return {cause.reason: cause.message for cause in status_object.details.causes or ()}


def _remedy(status: int, text: str, pod: Pod) -> str:
    if denied := _DENIED_BY.search(text):
        return f"ask the owner of {denied[1]} to allow the eviction, or wait until it does"
    if status == 401:
        return f"the credentials are invalid or expired; log in again, then run: {suggest.orchestrator('resume last')}"
    if status == 403:
        return missing_permission_remedy()
    return f"inspect the pod: {suggest.kubectl('get pod -n', pod.namespace, pod.name, '-o', 'yaml')}"


def _read_not_found(status_object: Status | None, text: str) -> EvictionAnswer:
    """Interpret a 404: either the pod is gone, or there is no eviction API."""
    # If the pod's namespace is gone too, the NamespaceLifecycle admission plugin reports that instead of the pod.
    if status_object and status_object.details and status_object.details.kind in ("pods", "namespaces"):
        return Gone()
    return Denied(text, "the eviction API was not found; check any proxy in front of the API server")
