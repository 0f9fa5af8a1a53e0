"""The pod that runs a playbook, and the PVC for its journals and backups."""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any

CONTAINER = "orchestrator"
#: The UID of the image's user; see the Dockerfile in this directory.
USER = 10001
#: Where `PlaybookPod.config_map` and `PodSettings.secret` are mounted.
FILES_DIRECTORY = "/etc/orchestrator"
#: Where `PlaybookPod.ssh_secret` is mounted.
SSH_DIRECTORY = "/home/orchestrator/.ssh"
#: The key `kubeconfig` of the SSH Secret, for the Jobs of a rollout.
KUBECONFIG = f"{SSH_DIRECTORY}/kubeconfig"
SETTINGS_FILE = "settings"
_STATE_HOME = "/var/lib"
#: On the PVC, because a run that resumes in a new pod needs its downloads again.
CACHE = "/var/cache"
#: Where the built-in playbooks put backups by default.
BACKUPS = "/var/backups"
#: Source: Kubernetes, "Object Names and IDs": RFC 1123 labels and subdomains.
DNS_LABEL = re.compile(r"[a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?")
DNS_SUBDOMAIN = re.compile(rf"{DNS_LABEL.pattern}(\.{DNS_LABEL.pattern})*")
IMAGE = re.compile(r"[a-zA-Z0-9][a-zA-Z0-9._:/@-]*")


@dataclass(frozen=True, slots=True)
class PodSettings:
    """The user's configuration of orchestrator, passed to the pod as files and environment variables."""

    files: Mapping[str, str] = field(default_factory=dict)  # the contents of each, by its name in `FILES_DIRECTORY`
    variables: Mapping[str, str] = field(default_factory=dict)
    secret: str = ""  # the Secret with the files and variables; without one, the files are in the ConfigMap


@dataclass(frozen=True, slots=True, kw_only=True)
class PlaybookPod:
    """The input of `pod_spec`: what the pod runs, and the names of the objects that it mounts."""

    image: str
    arguments: Sequence[str]  # the command line, without the program
    config_map: str  # mounted at `FILES_DIRECTORY`
    claim: str  # the name of the PVC
    environment: Mapping[str, str] = field(default_factory=dict)
    ssh_secret: str = ""  # mounted at `SSH_DIRECTORY`; "" for none
    env_secrets: Sequence[str] = ()  # Secrets whose keys become environment variables
    waits_for_secrets: bool = False  # the pod does not start while one of `env_secrets` is missing
    settings: PodSettings = field(default_factory=PodSettings)


def claim_spec(storage_class: str) -> dict[str, Any]:
    """Return the spec of the PVC. Without a `storage_class`, the cluster's default is used."""
    spec: dict[str, Any] = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "10Gi"}}}
    if storage_class:
        spec["storageClassName"] = storage_class
    return spec


def pod_spec(pod: PlaybookPod) -> dict[str, Any]:
    """Return the spec of the pod. It meets the restricted Pod Security Standard."""
    mounts, volumes = _volumes(pod)
    secrets = [{"secretRef": {"name": name, "optional": not pod.waits_for_secrets}} for name in pod.env_secrets]
    env_from = {"envFrom": secrets} if secrets else {}
    return {
        "restartPolicy": "Never",
        # A run that is told to stop finishes what must not be interrupted.
        "terminationGracePeriodSeconds": 600,
        "securityContext": {
            "runAsNonRoot": True,
            "runAsUser": USER,
            "runAsGroup": USER,
            "fsGroup": USER,
            # Source: Kubernetes, `pkg/volume/volume_linux.go`: otherwise, the kubelet would make all files on the PVC
            # group-readable at each start.
            "fsGroupChangePolicy": "OnRootMismatch",
            "seccompProfile": {"type": "RuntimeDefault"},
        },
        "containers": [
            {
                "name": CONTAINER,
                "image": pod.image,
                "args": [_escape_dollars(arg) for arg in pod.arguments],
                "env": _variables(pod),
                **env_from,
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


def _variables(pod: PlaybookPod) -> list[dict[str, Any]]:
    settings = pod.settings
    values = {"XDG_STATE_HOME": _STATE_HOME, "XDG_CACHE_HOME": CACHE, "ORCHESTRATOR_SSH": "true", **pod.environment}
    if SETTINGS_FILE in settings.files:
        values["ORCHESTRATOR_CONFIG"] = f"{FILES_DIRECTORY}/{SETTINGS_FILE}"
    variables: list[dict[str, Any]] = [
        {"name": name, "value": _escape_dollars(value)} for name, value in values.items()
    ]
    for name, value in settings.variables.items():
        if settings.secret:
            variables.append({"name": name, "valueFrom": {"secretKeyRef": {"name": settings.secret, "key": name}}})
        else:
            variables.append({"name": name, "value": _escape_dollars(value)})
    return variables


def _escape_dollars(text: str) -> str:
    # Source: Kubernetes, "Define a Command and Arguments": `$(NAME)` is a variable, and `$$` stands for `$`.
    return text.replace("$", "$$")


def _files_source(pod: PlaybookPod) -> dict[str, Any]:
    config_map = {"configMap": {"name": pod.config_map}}
    if pod.settings.secret:
        return {"projected": {"sources": [config_map, {"secret": {"name": pod.settings.secret}}]}}
    return config_map


def _volumes(pod: PlaybookPod) -> tuple[list[dict[str, Any]], list[dict[str, Any]]]:
    """Return the container's `volumeMounts` and the pod's `volumes`."""
    mounts: list[dict[str, Any]] = [
        {"name": "files", "mountPath": FILES_DIRECTORY, "readOnly": True},
        {"name": "runs", "mountPath": f"{_STATE_HOME}/orchestrator", "subPath": "runs"},
        {"name": "runs", "mountPath": BACKUPS, "subPath": "backups"},
        {"name": "runs", "mountPath": CACHE, "subPath": "cache"},
        {"name": "tmp", "mountPath": "/tmp"},  # noqa: S108  the pod's own
    ]
    volumes: list[dict[str, Any]] = [
        {"name": "files", **_files_source(pod)},
        {"name": "runs", "persistentVolumeClaim": {"claimName": pod.claim}},
        {"name": "tmp", "emptyDir": {}},
    ]
    if pod.ssh_secret:
        mounts.append({"name": "ssh", "mountPath": SSH_DIRECTORY, "readOnly": True})
        # Without its Secret, a pod would wait forever. So it starts, and the error is in its log.
        secret = {"secretName": pod.ssh_secret, "defaultMode": 0o440, "optional": True}
        volumes.append({"name": "ssh", "secret": secret})
    return mounts, volumes
