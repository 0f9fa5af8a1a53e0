"""Find the manual edits of static pods, kubelet configurations and addons by comparing parsed settings. Pure.

A `target` is the component that a document configures, such as `etcd`. Each setting has three values:

    current   what the node or addon has now
    planned   what kubeadm would write, with the cluster's configuration and patches
    default   what kubeadm would write without them

It is a manual edit if `current` differs from both others. If `current` is still the default, only the configuration has
changed, and the upgrade is meant to apply that.
"""

from __future__ import annotations

import hashlib
import json
import math
import re
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass
from typing import Any

from orchestrator.cluster.facts import emulation
from orchestrator.cluster.facts.kubeadm import STATIC_PODS
from orchestrator.cluster.facts.manifest import Manifest
from orchestrator.kube.durations import parse_duration
from orchestrator.kube.flags import parse_flags
from orchestrator.kube.wire import quantity
from orchestrator.text import without_passwords

Document = Mapping[str, Any]
#: The keys that lead to a setting. An item of a list is `[NAME]`. A flag has a one-element path: `("--v",)`.
SettingPath = tuple[str, ...]

#: The targets of edits are the static pods in `STATIC_PODS`, and these.
KUBELET = "kubelet"
COREDNS = "coredns"
KUBE_PROXY = "kube-proxy"
ADDONS = (COREDNS, KUBE_PROXY)
#: The path of the setting that holds the binary in a static pod's command.
COMMAND = ("command",)

#: etcd reads the `initial-cluster` flags and its name only on its first start, and must never start again with
#: `force-new-cluster`. Another check covers the data directory. Source: etcd, "Configuration options".
_IGNORED_ETCD_FLAGS = re.compile(r"--(name|data-dir|force-new-cluster|initial-cluster(-state|-token)?)")
_ETCD_DATA = "etcd-data"
#: kubeadm finds these on each host. Source: kubeadm 1.34, `componentconfigs/kubelet_unix.go` and `postupgrade.go`.
_IGNORED_KUBELET_KEYS = {"apiVersion", "kind", "containerRuntimeEndpoint"}
_SYSTEMD_RESOLV_CONF = "/run/systemd/resolve/resolv.conf"
#: Such as `[HTTP_PROXY]`, which kubeadm passes on from its own environment. Source: kubeadm 1.34, `GetProxyEnvVars`.
_PROXY_VARIABLE = re.compile(r"\[\w+_proxy]", re.IGNORECASE)
#: Left by `kubectl rollout restart`, and by this tool's trial of an upgrade with an emulated version.
_BOOKKEEPING_KEYS = {"kubectl.kubernetes.io/restartedAt", f"--{emulation.FLAG}", f"[{emulation.TRIAL_START_VARIABLE}]"}
#: kubeadm leaves these fields out if they are false. Source: Kubernetes' API, core/v1: booleans that are not pointers.
_FALSE_BY_DEFAULT = {"readOnly", "hostNetwork", "hostPID", "hostIPC", "stdin", "stdinOnce", "tty"}
#: In these mappings, an empty text is a value.
_LABELS = {"labels", "annotations", "nodeSelector", "matchLabels"}
_UNORDERED_FLAGS = {"--feature-gates", "--runtime-config", "--enable-admission-plugins", "--disable-admission-plugins"}
_TAG_AND_DIGEST = re.compile(r"(:[^:/@]+)?(@.*)?$")
_FREE_TEXT_KEYS = {"env", "command", "args", "annotations", "httpHeaders", "staticPodURLHeader"}
_SECRET_FLAG = re.compile(r"(password|secret|token)$")
_MAX_VALUE_LENGTH = 200


@dataclass(frozen=True, slots=True)
class Edit:
    """The value that one setting has on a node or in an addon, and that an upgrade may overwrite."""

    target: str
    path: SettingPath
    value: Any  # None if the setting was removed. A flag has a list of values
    kubeadm_value: Any = None  # what kubeadm would write; None for nothing

    @property
    def flag(self) -> str:
        """The flag, such as `--v`; "" for other settings."""
        return self.path[0] if self.path[0].startswith("--") else ""

    @property
    def digest(self) -> str:
        """Identifies the value without revealing it, because variables and flags may contain secrets."""
        return hashlib.sha256(_canonical_json(self.target, self.path, self.value).encode()).hexdigest()[:16]

    @property
    def name(self) -> str:
        """The setting as people write it."""
        return setting_name(self.target, self.path)

    def is_present_in(self, document: Document) -> bool:
        """Return whether a manifest, a kubelet configuration or an addon has this setting."""
        return setting_in(self.target, self.path, document).digest == self.digest


def setting_name(target: str, path: SettingPath) -> str:
    """Return a setting as people write it, such as `volumes[audit]`. The component's own container is implied."""
    keys = [key for key in path if key not in ("spec", "template")]
    is_inside_own_container = len(keys) > 2 and keys[:2] == ["containers", f"[{target}]"]
    if is_inside_own_container:
        keys = keys[2:]
    return "".join(key if _is_item_key(key) else f".{key}" for key in keys).removeprefix(".")


def setting_in(target: str, path: SettingPath, document: Document) -> Edit:
    """Return the edit that would give a setting the value that it has in `document`."""
    return Edit(target, path, _value_at(_settings(target, document), path))


def find_edits(target: str, current: Document, planned: Document, default: Document) -> list[Edit]:
    """Return the edits that kubeadm would overwrite with `planned`. `default` is what it writes without any options."""
    default_settings = _settings(target, default)
    edits = []
    for edit in _differences(target, (), _settings(target, current), _settings(target, planned)):
        default_value = _value_at(default_settings, edit.path)
        if not _are_equivalent(target, edit.path, edit.value, default_value):
            edits.append(edit)
    # Behind a wrapper such as `sh -c`, the flags are unknown, so only the changed command is reported.
    command_edits = [edit for edit in edits if edit.path == COMMAND]
    return command_edits or edits


def etcd_variable(flag: str) -> SettingPath:
    """Return the path of the variable that stands for one of etcd's flags. etcd exits if it gets both."""
    # Source: etcd, `pkg/flags`: "conflicting environment variable is shadowed by corresponding command-line flag".
    name = flag.removeprefix("--").replace("-", "_").upper()
    return ("spec", "containers", "[etcd]", "env", f"[ETCD_{name}]")


def as_manifest(target: str, pod: Document) -> Manifest:
    """Return a static pod that is not in a file."""
    return Manifest(target, json.dumps(pod, default=str))


def component_index(pod: Document, name: str = "") -> int:
    """Return the position of a static pod's own container among its sidecars.

    That is the container that has this `name` or the pod's name, or else the first.
    """
    manifest = as_manifest(name, pod)
    return list(manifest.spec["containers"]).index(manifest.container)


def component_container(pod: Document) -> dict[str, Any]:
    """Return a static pod's own container. Changing it changes the pod."""
    container: dict[str, Any] = pod["spec"]["containers"][component_index(pod)]
    return container


def command_and_args(container: Document) -> list[str]:
    """Return a container's whole command line."""
    command = container.get("command") or ()
    args = container.get("args") or ()
    return [str(arg) for arg in (*command, *args)]


def normalized_pod(pod: Document) -> Document:
    """Return a pod without the fields that mean "not set", and with its quantities as numbers. Only for comparisons.

    kubeadm rewrites such values: it drops `readOnly: false`, and turns `cpu: 0.5` into `500m`.
    """

    def normalize(path: SettingPath, value: Any) -> Any:
        if isinstance(value, dict):
            entries = {name: normalize((*path, str(name)), item) for name, item in value.items()}
            return {name: item for name, item in entries.items() if item is not None} or None
        if value and _is_list_of_objects(value):
            return [normalize((*path, "[*]"), item) or {} for item in value]
        return _normalized_scalar("", path, value)

    return normalize((), dict(pod)) or {}


def _settings(target: str, document: Document) -> Document:
    """Return the parts of a document that an upgrade replaces."""
    if target == KUBELET:
        return _kubelet_settings(document)
    if target in STATIC_PODS:
        return _static_pod_settings(target, document)
    return _addon_settings(document)


def _kubelet_settings(document: Document) -> Document:
    uses_systemd_resolved = document.get("resolvConf") == _SYSTEMD_RESOLV_CONF
    ignored = {*_IGNORED_KUBELET_KEYS, "resolvConf"} if uses_systemd_resolved else _IGNORED_KUBELET_KEYS
    return {key: value for key, value in document.items() if key not in ignored}


def _addon_settings(document: Document) -> Document:
    # kubeadm keeps the number of replicas. Source: kubeadm 1.34, `phases/addons`.
    return {"spec": {key: value for key, value in document["spec"].items() if key != "replicas"}}


def _static_pod_settings(target: str, document: Document) -> Document:
    """Turn the command line into keys: `{"command": "etcd", "--name": ["cp-1"], "metadata": …, "spec": …}`."""
    containers = list(document["spec"]["containers"])
    index = component_index(document, target)
    args = command_and_args(containers[index])
    container = {key: value for key, value in containers[index].items() if key not in ("command", "args")}
    container["name"] = target  # containers are compared by name, and this one may have been renamed
    # The tag is the version, which the upgrade is meant to change.
    container["image"] = _TAG_AND_DIGEST.sub("", str(container.get("image")), count=1)
    containers[index] = container

    flags: dict[str, list[str]] = {}
    for name, value in parse_flags(args):
        flags.setdefault(f"--{name}", []).append(value)
    binary_name = args[0].rpartition("/")[2] if args else ""
    return {
        "command": binary_name,
        **flags,
        "metadata": document.get("metadata"),
        "spec": {**document["spec"], "containers": containers},
    }


def _differences(target: str, path: SettingPath, current: Any, planned: Any) -> Iterator[Edit]:
    """Yield the smallest settings that differ, with both values. An added item of a list is one setting."""
    if _is_ignored(target, path, current) or _are_equivalent(target, path, current, planned):
        return
    if not _splits_into_children(target, path, current, planned):
        yield Edit(target, path, value=current, kubeadm_value=planned)
        return
    current_children = _children(current)
    planned_children = _children(planned)
    for key in {**current_children, **planned_children}:
        yield from _differences(target, (*path, key), current_children.get(key), planned_children.get(key))


def _splits_into_children(target: str, path: SettingPath, current: Any, planned: Any) -> bool:
    """Return whether a difference is one edit for each key or item, instead of a single edit."""
    was_removed = current is None
    was_added = planned is None
    if was_removed:  # a list splits, but a mapping, such as a probe, is a single edit
        return isinstance(planned, list) and _is_divisible(target, planned)
    if was_added:  # a new list item, such as a volume, is a single edit
        return _is_divisible(target, current) and not _is_item_key(path[-1])
    return _is_divisible(target, current) and _is_divisible(target, planned)


def _is_divisible(target: str, value: Any) -> bool:
    """Return whether a patch can change the parts of a value separately."""
    if _is_list_of_objects(value):
        return target != KUBELET  # the kubelet gets a merge patch, which can only replace a list as a whole
    return isinstance(value, dict)


def _is_ignored(target: str, path: SettingPath, current_value: Any) -> bool:
    if not path:
        return False
    key = path[-1]
    if key in _BOOKKEEPING_KEYS or _PROXY_VARIABLE.fullmatch(key):
        return True
    if target == "etcd" and _is_ignored_for_etcd(key, current_value):
        return True
    # A kubelet setting or a volume that the node lacks is not a manual removal. For example, kubeadm mounts only the CA
    # directories that exist at the time. Source: kubeadm 1.34, `getHostPathVolumesForTheControlPlane`.
    is_volume = len(path) > 1 and path[-2] in ("volumes", "volumeMounts")
    is_missing_on_node = current_value is None
    return is_missing_on_node and (target == KUBELET or is_volume)


def _is_ignored_for_etcd(key: str, value: Any) -> bool:
    is_data_volume = isinstance(value, dict) and value.get("name") == _ETCD_DATA
    return is_data_volume or bool(_IGNORED_ETCD_FLAGS.fullmatch(key))


def item_key(item: Mapping[str, Any]) -> str:
    """Return what identifies an item of a list: its mount path, its name, or else all that it contains."""
    contents = ",".join(f"{key}={value}" for key, value in sorted(item.items()))
    return f"[{item.get('mountPath') or item.get('name') or contents}]"


def _is_item_key(key: str) -> bool:
    return key.startswith("[")


def _is_list_of_objects(value: Any) -> bool:
    return isinstance(value, list) and all(isinstance(item, dict) for item in value)


def _children(value: Any) -> Mapping[str, Any]:
    """Return the entries of a mapping, or the items of a list by their keys. Other values have none."""
    if _is_list_of_objects(value):
        return {item_key(item): item for item in value}
    return value if isinstance(value, dict) else {}


def _value_at(settings: Document, path: SettingPath) -> Any:
    value: Any = settings
    for key in path:
        value = _children(value).get(key)
    return value


def _are_equivalent(target: str, path: SettingPath, first: Any, second: Any) -> bool:
    return _canonical_json(target, path, first) == _canonical_json(target, path, second)


def _canonical_json(target: str, path: SettingPath, value: Any) -> str:
    return json.dumps(_normalized(target, path, value), sort_keys=True, default=str)


def _normalized(target: str, path: SettingPath, value: Any) -> Any:
    """Return one spelling for all values that mean the same; None for those that mean "not set"."""
    key = path[-1] if path else ""
    if isinstance(value, dict):
        entries = {str(name): _normalized(target, (*path, str(name)), item) for name, item in value.items()}
        return {name: item for name, item in entries.items() if item is not None} or None
    if isinstance(value, list) and key in _UNORDERED_FLAGS:
        return sorted(item.strip() for listed in value for item in listed.split(","))
    if isinstance(value, list) and any(isinstance(item, dict) for item in value):
        # The order of the items does not matter. Mappings cannot be sorted, so serialize them first.
        item_path = (*path, "[*]")  # the same rules apply to every item
        return sorted(_canonical_json(target, item_path, item) for item in value)
    return _normalized_scalar(target, path, value)


def _normalized_scalar(target: str, path: SettingPath, value: Any) -> Any:
    is_label = len(path) > 1 and path[-2] in _LABELS
    is_empty = value == [] or (value == "" and not is_label)
    is_default_false = value is False and path[-1] in _FALSE_BY_DEFAULT
    if is_empty or is_default_false:
        return None
    may_be_duration = target == KUBELET and isinstance(value, str)
    seconds = parse_duration(value) if may_be_duration else None
    if seconds is not None:
        return seconds or None  # kubeadm writes `0s` for durations that are not set
    parent_path = path[:-1]
    is_resource_quantity = parent_path[-2:] in (("resources", "limits"), ("resources", "requests"))
    if is_resource_quantity:
        amount = quantity(str(value))
        return value if math.isnan(amount) else round(amount, 6)
    return value


# ---- text -----------------------------------------------------------------------------------------------------------


def describe(edits: Iterable[Edit]) -> list[str]:
    """List edits below the names of their targets."""
    by_target: dict[str, list[str]] = {}
    for edit in edits:
        by_target.setdefault(edit.target, []).append(f"  {describe_edit(edit)}")
    return [line for target, lines in by_target.items() for line in (target, *lines)]


def describe_edit(edit: Edit) -> str:
    """Return a setting with its value. Values that may be secret, or are too long to read, are left out."""
    if edit.value is None:
        return f"{edit.name} removed"
    value = _shown(edit, edit.value)
    kubeadm_value = _shown(edit, edit.kubeadm_value)
    if not value:
        return edit.name
    text = f"{edit.name}={value}" if edit.flag else f"{edit.name}: {value}"
    return f"{text} (kubeadm: {kubeadm_value})" if kubeadm_value else text


def _may_be_secret(edit: Edit) -> bool:
    is_free_text = any(key in _FREE_TEXT_KEYS for key in edit.path)
    return is_free_text or _SECRET_FLAG.search(edit.flag) is not None


def _shown(edit: Edit, value: Any) -> str:
    if value is None or _may_be_secret(edit):
        return ""
    if isinstance(value, list) and not any(isinstance(item, dict | list) for item in value):
        value = ",".join(map(str, value))
    if isinstance(value, dict | list):
        return ""
    is_plain_text = isinstance(value, str) and value != ""
    text = value if is_plain_text else json.dumps(value, default=str)
    return without_passwords(text) if len(text) <= _MAX_VALUE_LENGTH and text.isprintable() else ""
