"""The pod that runs a playbook, and the PVC for its journals and backups."""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any

CONTAINER = "orchestrator"
#: The user of the image; see the Dockerfile in this directory.
USER = 10001
#: Where the ConfigMap and the Secret are mounted.
FILES = "/etc/orchestrator"
SSH_DIRECTORY = "/home/orchestrator/.ssh"
_STATE = "/var/lib"
#: Where the built-in playbooks put backups by default.
_BACKUPS = "/var/backups"
#: Source: Kubernetes, "Object Names and IDs": RFC 1123 labels and subdomains.
LABEL = re.compile(r"[a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?")
NAME = re.compile(rf"{LABEL.pattern}(\.{LABEL.pattern})*")
IMAGE = re.compile(r"[a-zA-Z0-9][a-zA-Z0-9._:/@-]*")


@dataclass(frozen=True, slots=True, kw_only=True)
class PlaybookPod:
    """What differs between the pods."""

    image: str
    arguments: Sequence[str]  # the command line, without the program
    config_map: str  # mounted at `FILES`
    claim: str
    environment: Mapping[str, str] = field(default_factory=dict)
    ssh_secret: str = ""  # mounted at `SSH_DIRECTORY`; "" for none
    secrets: Sequence[str] = ()  # Secrets whose keys become environment variables


def claim_spec(storage_class: str) -> dict[str, Any]:
    """Return the spec of the PVC. Without a `storage_class`, the cluster's default is used."""
    return {
        "accessModes": ["ReadWriteOnce"],
        "resources": {"requests": {"storage": "10Gi"}},
        **({"storageClassName": storage_class} if storage_class else {}),
    }


def pod_spec(pod: PlaybookPod) -> dict[str, Any]:
    """Return the spec of the pod. It meets the restricted Pod Security Standard."""
    mounts, volumes = _volumes(pod)
    environment = {"XDG_STATE_HOME": _STATE, "ORCHESTRATOR_SSH": "true", **pod.environment}
    secrets = [{"secretRef": {"name": name, "optional": True}} for name in pod.secrets]
    return {
        "restartPolicy": "Never",
        # A run that is told to stop finishes what must not be interrupted.
        "terminationGracePeriodSeconds": 600,
        "securityContext": {
            "runAsNonRoot": True,
            "runAsUser": USER,
            "runAsGroup": USER,
            "fsGroup": USER,
            "seccompProfile": {"type": "RuntimeDefault"},
        },
        "containers": [
            {
                "name": CONTAINER,
                "image": pod.image,
                "args": [_literal(word) for word in pod.arguments],
                "env": [{"name": name, "value": _literal(value)} for name, value in environment.items()],
                **({"envFrom": secrets} if secrets else {}),
                "resources": {"requests": {"cpu": "100m", "memory": "256Mi"}, "limits": {"memory": "1Gi"}},
                "securityContext": {
                    "allowPrivilegeEscalation": False,
                    "readOnlyRootFilesystem": True,
                    "capabilities": {"drop": ["ALL"]},
                },
                "volumeMounts": mounts,
            }
        ],
        "volumes": volumes,
    }


def _literal(text: str) -> str:
    # Source: Kubernetes, "Define a Command and Arguments": `$(NAME)` is a variable, and `$$` stands for `$`.
    return text.replace("$", "$$")


def _volumes(pod: PlaybookPod) -> tuple[list[dict[str, Any]], list[dict[str, Any]]]:
    """Return where the container has its volumes, and the volumes."""
    mounts: list[dict[str, Any]] = [
        {"name": "files", "mountPath": FILES, "readOnly": True},
        {"name": "runs", "mountPath": f"{_STATE}/orchestrator", "subPath": "runs"},
        {"name": "runs", "mountPath": _BACKUPS, "subPath": "backups"},
        {"name": "tmp", "mountPath": "/tmp"},  # noqa: S108  the pod's own
    ]
    volumes: list[dict[str, Any]] = [
        {"name": "files", "configMap": {"name": pod.config_map}},
        {"name": "runs", "persistentVolumeClaim": {"claimName": pod.claim}},
        {"name": "tmp", "emptyDir": {}},
    ]
    if pod.ssh_secret:
        mounts.append({"name": "ssh", "mountPath": SSH_DIRECTORY, "readOnly": True})
        # Without its Secret, a pod would wait forever. So it starts, and the error is in its log.
        secret = {"secretName": pod.ssh_secret, "defaultMode": 0o440, "optional": True}
        volumes.append({"name": "ssh", "secret": secret})
    return mounts, volumes
