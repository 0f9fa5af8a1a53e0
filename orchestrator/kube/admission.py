"""Interpret the API server's answer to a request that creates or changes a pod. Pure."""

from __future__ import annotations

import re
from dataclasses import dataclass
from enum import Enum, auto

from orchestrator.errors import ApiError
from orchestrator.kube.model import Pod
from orchestrator.kube.wire import quantity
from orchestrator.messages.text import without_preamble


class RefusedBy(Enum):
    """What rejects a pod."""

    RBAC = auto()  # the user lacks a permission, which says nothing about the pod
    QUOTA = auto()  # a ResourceQuota is full, until another pod is gone
    KUBERNETES = auto()  # a built-in admission plugin, whoever asks
    POLICY = auto()  # a webhook or an admission policy, which may give a controller a different answer
    OUTAGE = auto()  # a webhook does not respond, or the namespace is being deleted


#: Source: apiserver, `endpoints/handlers/responsewriters/errors.go` and `admission/plugin`: resourcequota, webhook and
#: namespace/lifecycle; Kubernetes, `plugin/pkg/admission`: security/podsecurity, serviceaccount, priority, runtimeclass
#: and limitranger.
_MESSAGES = (
    (RefusedBy.RBAC, r'cannot \w+ resource "'),
    (RefusedBy.POLICY, r"denied (the )?request"),
    (RefusedBy.QUOTA, r"exceeded quota"),
    (RefusedBy.OUTAGE, r"failed calling webhook|because it is being terminated|status unknown for quota"),
    (RefusedBy.KUBERNETES, r"violates PodSecurity|failed quota|(usage|ratio) per (Container|Pod) is"),
    (RefusedBy.KUBERNETES, r"error looking up service account|no PriorityClass with name|RuntimeClass .* not found"),
)


@dataclass(frozen=True, slots=True)
class Refusal:
    """Why a pod is rejected."""

    by: RefusedBy
    message: str

    @property
    def outlasts_old_pod(self) -> bool:
        """Whether a controller's new pod may still be refused once the pod that it replaces is gone."""
        if self.by is RefusedBy.QUOTA:
            return _is_over_quota(self.message)
        return self.by is not RefusedBy.RBAC  # the controller has its own permissions


@dataclass(frozen=True, slots=True)
class NewPod:
    """The pod that a controller would create now."""

    pod: Pod | None = None  # None if its template could not be read
    refusal: Refusal | None = None
    admitted: bool = False  # `pod` is the result of a dry run. Otherwise, it lacks what admission would add or change
    claim_templates: tuple[str, ...] = ()  # of a StatefulSet. The first `pod.claims` stand for them


def _is_over_quota(message: str) -> bool:
    """Return whether a ResourceQuota is exceeded even without the new pod, as after its limits were lowered."""
    # Source: apiserver, `admission/plugin/resourcequota/controller.go`: "used: cpu=2,pods=3, limited: cpu=1,pods=3".
    match = re.search(r"used: (\S+), limited: (\S+)", message)
    if match is None:
        return False
    used = _parse_amounts(match[1])
    limits = _parse_amounts(match[2])
    return any(quantity(amount) > quantity(limits.get(resource, amount)) for resource, amount in used.items())


def _parse_amounts(text: str) -> dict[str, str]:
    """Parse a list such as `cpu=2,pods=3`."""
    return dict(re.findall(r"([^,=]+)=([^,]+)", text))


def read_refusal(message: str) -> Refusal:
    """Interpret a message of the API server."""
    by = next((by for by, pattern in _MESSAGES if re.search(pattern, message)), RefusedBy.POLICY)
    return Refusal(by, without_preamble(message))


def is_refusal(err: ApiError) -> bool:
    """Return whether to give up on changing a pod: the error is permanent, or admission has an outage."""
    return not err.retryable or read_refusal(str(err)).by is RefusedBy.OUTAGE
