"""What kubeadm itself writes differently into a static pod from one version to the next. Pure.

Manual edits are found by comparing a node's manifest with what kubeadm would write. If an older kubeadm wrote that
manifest, its different defaults would look like edits. So these functions convert a new pod to the older form.
A rollback also uses them, to write the manifest for the older version.

Source: kubeadm 1.24 to 1.38, `phases/controlplane`, `phases/etcd/local.go` and `util/staticpod`.
"""

from __future__ import annotations

import copy
from collections.abc import Mapping, Sequence
from typing import Any

from orchestrator.kube.versions import Version
from orchestrator.maintenance.kubeadm.edits.settings import command_and_args, component_container

Pod = dict[str, Any]

_PROBES = ("livenessProbe", "readinessProbe", "startupProbe")
#: Since 1.34, probes refer to their port by this name, and manifests have no empty creationTimestamp.
_PROBE_PORT = "probe-port"
_NAMED_PORTS_SINCE = (1, 34)
#: The controller manager had this volume until 1.35.
_FLEXVOLUME = "flexvolume-dir"
_WATCH_PROGRESS = "--experimental-watch-progress-notify-interval="
#: The prefix of an etcd 3.6 flag -> its equivalent in etcd 3.5.
ETCD_3_5_FLAGS = {
    "--feature-gates=InitialCorruptCheck=": "--experimental-initial-corrupt-check=",
    "--watch-progress-notify-interval=": _WATCH_PROGRESS,
}
#: etcd reads these only at its first start, and each upgrade rewrites them.
_ETCD_BOOTSTRAP_FLAGS = ("--initial-cluster=", "--initial-cluster-state=")


def with_kubeadm_defaults_of(pod: Mapping[str, Any], old: Mapping[str, Any]) -> Pod:
    """Return a pod as the kubeadm that wrote `old` would have written it, apart from its image."""
    result = copy.deepcopy(dict(pod))
    container = component_container(result)
    old_container = component_container(old)
    if not _probe_ports(old_container):
        _use_port_numbers(container)
    elif not _probe_ports(container):  # the manifest is newer than kubeadm
        _use_port_name(container, _probe_ports(old_container)[0])
    _use_old_probe_paths(container, old_container)
    _use_old_etcd_flags(container, old_container)
    _use_etcd_settings_before_1_25(container, old_container)
    if "priority" not in old["spec"]:  # late patches of 1.25 added it
        result["spec"].pop("priority", None)
    _copy_flexvolume(result["spec"], old["spec"], "volumes")
    _copy_flexvolume(container, old_container, "volumeMounts")
    result.setdefault("metadata", {}).pop("creationTimestamp", None)
    if "creationTimestamp" in (old.get("metadata") or {}):
        result["metadata"]["creationTimestamp"] = None
    return result


def with_kubeadm_defaults_of_version(pod: Mapping[str, Any], version: Version) -> Pod:
    """Like `with_kubeadm_defaults_of`, if only the older Kubernetes version is known."""
    result = copy.deepcopy(dict(pod))
    if version.major_minor < _NAMED_PORTS_SINCE:
        _use_port_numbers(component_container(result))
        result["metadata"]["creationTimestamp"] = None
    return result


def set_list(parent: dict[str, Any], key: str, items: list[Any]) -> None:
    """Set a list, or leave it out if it is empty, as kubeadm does."""
    parent.pop(key, None)
    if items:
        parent[key] = items


def _http_probes(container: dict[str, Any]) -> dict[str, dict[str, Any]]:
    """Return the `httpGet` of each probe that has one."""
    requests = {name: (container.get(name) or {}).get("httpGet") for name in _PROBES}
    return {name: request for name, request in requests.items() if request}


def _probe_ports(container: dict[str, Any]) -> list[dict[str, Any]]:
    return [port for port in container.get("ports") or () if port.get("name") == _PROBE_PORT]


def _use_port_name(container: dict[str, Any], port: dict[str, Any]) -> None:
    for request in _http_probes(container).values():
        if request.get("port") == port.get("containerPort"):
            request["port"] = _PROBE_PORT
    container["ports"] = [*(container.get("ports") or ()), dict(port)]


def _use_port_numbers(container: dict[str, Any]) -> None:
    ports = container.get("ports") or ()
    numbers = [port.get("containerPort") for port in _probe_ports(container)]
    for request in _http_probes(container).values():
        if numbers and request.get("port") == _PROBE_PORT:
            request["port"] = numbers[0]
    set_list(container, "ports", [port for port in ports if port.get("name") != _PROBE_PORT])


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
    old_args = command_and_args(old)
    args = [arg for arg in container["command"] if not arg.startswith(_ETCD_BOOTSTRAP_FLAGS)]
    args += [arg for arg in old_args if arg.startswith(_ETCD_BOOTSTRAP_FLAGS)]
    for new_prefix, old_prefix in ETCD_3_5_FLAGS.items():
        if _has_flag(old_args, old_prefix):
            args = [_as_3_5_flag(arg, new_prefix, old_prefix) for arg in args]
        elif _has_flag(old_args, new_prefix) and not _has_flag(args, new_prefix):
            # The manifest is newer than kubeadm: a rollback has left etcd at its version.
            args = [arg.replace(old_prefix, new_prefix) for arg in args]
    container["command"] = args


def _use_etcd_settings_before_1_25(container: dict[str, Any], old: dict[str, Any]) -> None:
    """Remove the queries of etcd's probes, and the flag that came with them. kubeadm may leave etcd as it is."""
    if _http_probes(old).get("livenessProbe", {}).get("path") != "/health":
        return
    for request in _http_probes(container).values():
        request["path"] = request["path"].partition("?")[0]
    if not _has_flag(command_and_args(old), _WATCH_PROGRESS):
        container["command"] = [arg for arg in container["command"] if arg != f"{_WATCH_PROGRESS}5s"]


def _has_flag(args: Sequence[str], prefix: str) -> bool:
    return any(arg.startswith(prefix) for arg in args)


def _as_3_5_flag(arg: str, new_prefix: str, old_prefix: str) -> str:
    # `--feature-gates=InitialCorruptCheck=true,Other=true` has no equivalent in etcd 3.5, so it stays as it is.
    has_other_feature_gates = "," in arg
    return arg if has_other_feature_gates else arg.replace(new_prefix, old_prefix)


def _copy_flexvolume(parent: dict[str, Any], old_parent: Mapping[str, Any], key: str) -> None:
    """Put the FlexVolume entry back into the list `key`, if only the old pod has it."""
    present = parent.get(key) or []
    dropped = [each for each in old_parent.get(key) or () if each.get("name") == _FLEXVOLUME]
    if dropped and not any(each.get("name") == _FLEXVOLUME for each in present):
        parent[key] = sorted([*present, *dropped], key=lambda each: str(each.get("name")))
