"""Work out the manifest that a static pod gets in a rollback: the older version, with the current settings. Pure.

Everything in the current manifest counts as a setting, except the image, the marks of a trial, and what kubeadm itself
writes differently from one version to the next. Source for the latter: kubeadm 1.30 to 1.38, `phases/controlplane`
and `phases/etcd/local.go`.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass
from typing import Any

import yaml

from orchestrator.cluster.facts import emulation
from orchestrator.kube.versions import Version
from orchestrator.maintenance.manifests.compare import compare_objects
from orchestrator.text import without_passwords

Pod = dict[str, Any]

_PROBES = ("livenessProbe", "readinessProbe", "startupProbe")
#: Since 1.34, probes refer to their port by this name, and manifests have no empty creationTimestamp.
_PROBE_PORT, _NAMED_PORTS_SINCE = "probe-port", (1, 34)
#: The controller manager had this volume until 1.35.
_FLEXVOLUME = "flexvolume-dir"
#: The prefix of an etcd 3.6 flag -> its equivalent in etcd 3.5.
_ETCD_3_5_FLAGS = {
    "--feature-gates=InitialCorruptCheck=": "--experimental-initial-corrupt-check=",
    "--watch-progress-notify-interval=": "--experimental-watch-progress-notify-interval=",
}
#: etcd reads these only at its first start, and each upgrade rewrites them.
_ETCD_BOOTSTRAP_FLAGS = ("--initial-cluster=", "--initial-cluster-state=")


@dataclass(frozen=True, slots=True)
class OlderManifest:
    """The manifest of a static pod for the version before an upgrade."""

    text: str
    image: str
    flags: tuple[str, ...]  # such as `--v=2`
    changes: tuple[str, ...]  # how its settings differ from kubeadm's copy, one per line; () if there is no copy


def with_current_settings(current: str, copy: str) -> OlderManifest:
    """Combine the current manifest with kubeadm's copy of the older one. Raise ValueError if one is not a pod.

    If no setting differs, the text is exactly that of the copy.
    """
    pod, old = _load(current), _load(copy)
    _end_trial(pod)
    container, old_container = _container(pod), _container(old)
    container["image"] = old_container["image"]
    if not any(port.get("name") == _PROBE_PORT for port in old_container.get("ports", ())):
        _use_port_numbers(container)
    _use_old_probe_paths(container, old_container)
    _use_old_etcd_flags(container, old_container)
    _restore_flexvolume(pod, old)
    pod["metadata"].pop("creationTimestamp", None)
    if "creationTimestamp" in old["metadata"]:
        pod["metadata"]["creationTimestamp"] = None
    changes = tuple(_describe_changes(old, pod))
    return OlderManifest(emulation.dump_as_kubeadm(pod) if changes else copy, container["image"], _flags(pod), changes)


def without_copy(current: str, version: Version) -> OlderManifest:
    """Convert the current manifest to an older Kubernetes version. Raise ValueError if it is not a pod."""
    pod = _load(current)
    _end_trial(pod)
    container = _container(pod)
    container["image"] = f"{container['image'].rpartition(':')[0]}:{version}"
    if version.line < _NAMED_PORTS_SINCE:
        _use_port_numbers(container)
        pod["metadata"]["creationTimestamp"] = None
    return OlderManifest(emulation.dump_as_kubeadm(pod), container["image"], _flags(pod), ())


def _load(text: str) -> Pod:
    # Parse errors quote the text, which may contain a password.
    try:
        pod: Pod = yaml.safe_load(text)
        container = _container(pod)
        words = [container["image"], *container["command"], *container.get("args", ())]
        valid = isinstance(pod.setdefault("metadata", {}), dict) and all(isinstance(word, str) for word in words)
        lists = (container.get(key) or () for key in ("env", "ports", "volumeMounts"))
        valid = valid and all(
            isinstance(each, dict) for items in (*lists, pod["spec"].get("volumes") or ()) for each in items
        )
    except (yaml.YAMLError, LookupError, TypeError):
        valid = False
    if not valid:
        raise ValueError("it is not a valid pod with a command and an image")
    return pod


def _container(pod: Pod) -> dict[str, Any]:
    """Return the component's container, which comes before any sidecar."""
    container: dict[str, Any] = pod["spec"]["containers"][0]
    return container


def _flags(pod: Pod) -> tuple[str, ...]:
    container = _container(pod)
    return (*container["command"][1:], *container.get("args", ()))


def _set_list(parent: dict[str, Any], key: str, items: list[Any]) -> None:
    """Set a list, or leave it out if it is empty, as kubeadm does."""
    parent.pop(key, None)
    if items:
        parent[key] = items


def _end_trial(pod: Pod) -> None:
    container = _container(pod)
    container["command"] = [word for word in container["command"] if not word.startswith(f"--{emulation.FLAG}=")]
    _set_list(container, "env", [each for each in container.get("env") or () if each.get("name") != emulation.SINCE])


def _http_probes(container: dict[str, Any]) -> dict[str, dict[str, Any]]:
    return {name: request for name in _PROBES if (request := (container.get(name) or {}).get("httpGet"))}


def _use_port_numbers(container: dict[str, Any]) -> None:
    ports = container.get("ports") or ()
    numbers = [port.get("containerPort") for port in ports if port.get("name") == _PROBE_PORT]
    for request in _http_probes(container).values():
        if numbers and request.get("port") == _PROBE_PORT:
            request["port"] = numbers[0]
    _set_list(container, "ports", [port for port in ports if port.get("name") != _PROBE_PORT])


def _use_old_probe_paths(container: dict[str, Any], old: dict[str, Any]) -> None:
    """Undo the change from /healthz to /livez and /readyz, which older schedulers and etcds do not serve."""
    old_requests = _http_probes(old)
    if not old_requests.get("livenessProbe", {}).get("path", "").startswith("/health"):
        return
    for name, request in _http_probes(container).items():
        if request.get("path") not in ("/livez", "/readyz"):
            continue
        if name in old_requests:
            request["path"] = old_requests[name].get("path")
        else:
            del container[name]


def _use_old_etcd_flags(container: dict[str, Any], old: dict[str, Any]) -> None:
    words = [word for word in container["command"] if not word.startswith(_ETCD_BOOTSTRAP_FLAGS)]
    words += [word for word in old["command"] if word.startswith(_ETCD_BOOTSTRAP_FLAGS)]
    for new_start, old_start in _ETCD_3_5_FLAGS.items():
        if any(word.startswith(old_start) for word in old["command"]):
            # With more gates than kubeadm's, the flag stays, and the flag check reports it.
            words = [word if "," in word else word.replace(new_start, old_start) for word in words]
    container["command"] = words


def _restore_flexvolume(pod: Pod, old: Pod) -> None:
    for parent, old_parent, key in (
        (pod["spec"], old["spec"], "volumes"),
        (_container(pod), _container(old), "volumeMounts"),
    ):
        present = parent.get(key) or []
        dropped = [each for each in old_parent.get(key) or () if each.get("name") == _FLEXVOLUME]
        if dropped and not any(each.get("name") == _FLEXVOLUME for each in present):
            parent[key] = sorted([*present, *dropped], key=lambda each: str(each.get("name")))


def _describe_changes(old: Pod, new: Pod) -> Iterator[str]:
    """List flags with their values, and other fields without: variables may contain passwords."""
    old_flags, new_flags = _flags(old), _flags(new)
    yield from (f"- {without_passwords(flag)}" for flag in old_flags if flag not in new_flags)
    yield from (f"+ {without_passwords(flag)}" for flag in new_flags if flag not in old_flags)
    for change in compare_objects(_without_flags(old), _without_flags(new), secret=False):
        sign = "+" if change.before is None else "-" if change.after is None else "~"
        yield f"{sign} {change.path.removeprefix('spec.')}"


def _without_flags(pod: Pod) -> Pod:
    container = _container(pod)
    bare = {**container, "command": container["command"][:1], "args": []}
    return {**pod, "spec": {**pod["spec"], "containers": [bare, *pod["spec"]["containers"][1:]]}}
