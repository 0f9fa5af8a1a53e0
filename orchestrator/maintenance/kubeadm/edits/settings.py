"""Compare the parsed settings of the files and objects that an upgrade writes. Pure.

A `target` names such a document: a component such as `etcd`, or an object such as `service/kube-dns`. Each setting has
three values:

    current   what the node or addon has now
    planned   what kubeadm would write, with the cluster's configuration and patches
    default   what kubeadm would write without them

It is a manual edit if `current` differs from both others. If `current` is still the default, only the configuration has
changed, and the upgrade applies that change.
"""

from __future__ import annotations

import hashlib
import json
import math
import re
from collections.abc import Callable, Iterable, Iterator, Mapping
from dataclasses import dataclass
from typing import Any

from orchestrator.cluster.facts import emulation
from orchestrator.cluster.facts.kubeadm import STATIC_PODS, load_yaml_mapping
from orchestrator.cluster.facts.manifest import Manifest
from orchestrator.kube.durations import parse_duration
from orchestrator.kube.flags import parse_flags
from orchestrator.kube.wire import quantity
from orchestrator.messages.text import without_passwords

Document = Mapping[str, Any]
#: The keys that lead to a setting. An item of a list is `[NAME]`. A flag has a one-element path: `("--v",)`.
SettingPath = tuple[str, ...]

#: The targets of edits are the static pods in `STATIC_PODS`, and these.
KUBELET = "kubelet"
COREDNS = "coredns"
KUBE_PROXY = "kube-proxy"
ADDONS = (COREDNS, KUBE_PROXY)
KUBELET_FLAGS = "kubeadm-flags.env"
KUBECONFIGS = "kubeconfigs"  # without credentials, by file name
UNITS = "systemd"  # the checksums of the packages' edited systemd files, by path
#: The path of the setting that an object lacks if it was deleted.
EXISTENCE = ("kind",)
RUNTIME_ENDPOINT = ("containerRuntimeEndpoint",)
RUNTIME_ENDPOINT_FLAG = "--container-runtime-endpoint"
RESTARTED_AT = "kubectl.kubernetes.io/restartedAt"
#: The keys of ConfigMaps whose values are YAML documents.
YAML_KEYS = ("kubelet", "config.conf", "kubeconfig.conf")
#: The path of the setting that holds the binary in a static pod's command.
COMMAND = ("command",)

#: etcd reads the `initial-cluster` flags and its name only on its first start, and must never start again with
#: `force-new-cluster`. Another check covers the data directory. Source: etcd, "Configuration options".
_ETCD_BOOTSTRAP_FLAGS = re.compile(r"--(name|data-dir|force-new-cluster|initial-cluster(-state|-token)?)")
_ETCD_DATA = "etcd-data"
#: kubeadm mounts those of these CA directories that exist. Source: kubeadm 1.34, `caCertsExtraVolumePaths`.
_CA_VOLUME = re.compile(r"\[/?(etc.pki(.ca-trust|.tls.certs)?|(etc|usr.share|usr.local.share).ca-certificates)]")
#: The names of the fields that are durations. Source: the `metav1.Duration` fields of KubeletConfiguration and
#: KubeProxyConfiguration in 1.37.
_DURATION_FIELD = re.compile(r"\w*(Frequency|Timeout|Age|Period|PeriodCriticalPods|Interval|TTL|CacheDuration)")
#: Such as `[HTTP_PROXY]`, which kubeadm passes on from its own environment. Source: kubeadm 1.34, `GetProxyEnvVars`.
_PROXY_VARIABLE = re.compile(r"\[\w+_proxy]", re.IGNORECASE)
#: Not settings: what kubectl, controllers and kubeadm note in an object, and the marks of a trial upgrade.
_BOOKKEEPING_KEYS = {
    RESTARTED_AT,
    "kubectl.kubernetes.io/last-applied-configuration",
    "deployment.kubernetes.io/revision",
    "deprecated.daemonset.template.generation",
    "kubeadm.kubernetes.io/component-config.hash",
    f"--{emulation.FLAG}",
    f"[{emulation.TRIAL_START_VARIABLE}]",
}
#: kubeadm leaves these fields out if they are false. Source: Kubernetes' API, core/v1: booleans that are not pointers.
_FALSE_BY_DEFAULT = {"readOnly", "hostNetwork", "hostPID", "hostIPC", "stdin", "stdinOnce", "tty"}
#: In these mappings, an empty text is a value.
_LABELS = {"labels", "annotations", "nodeSelector", "matchLabels"}
_UNORDERED_FLAGS = {"--feature-gates", "--runtime-config", "--enable-admission-plugins", "--disable-admission-plugins"}
_TAG_AND_DIGEST = re.compile(r"(:[^:/@]+)?(@.*)?$")
#: kubeadm moves a cluster from this registry to its successor. Source: kubeadm 1.25, `MutateImageRepository`.
_FORMER_REGISTRY = re.compile(r"^k8s\.gcr\.io/")
#: In the key of a list item that has no name, such as a term of an affinity. It would fill several lines.
_NESTED_MAPPING = re.compile(r"(?<==)\[?\{.*?}]?(?=,\w+=|]$)")
_FREE_TEXT_KEYS = {"env", "command", "args", "annotations", "httpHeaders", "staticPodURLHeader", "users"}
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
    def is_proxy_variable(self) -> bool:
        return any(_PROXY_VARIABLE.fullmatch(key) for key in self.path)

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
    if path[:2] == ("data", "kubeconfig.conf") and path[-1] == "server":
        return "server"
    keys = [key for key in path if key not in ("spec", "template")] or list(path)
    is_inside_own_container = len(keys) > 2 and keys[:2] == ["containers", f"[{target}]"]
    if is_inside_own_container:
        keys = keys[2:]
    parts = (_NESTED_MAPPING.sub("…", key) if _is_item_key(key) else f".{key}" for key in keys)
    return "".join(parts).removeprefix(".")


def setting_in(target: str, path: SettingPath, document: Document) -> Edit:
    """Return the edit that would give a setting the value that it has in `document`."""
    return Edit(target, path, _value_at(_settings(target, document), path))


def is_object(target: str) -> bool:
    """Return whether a target is stored in the cluster, not on a node."""
    return target in ADDONS or "/" in target


def differences(target: str, current: Document, planned: Document) -> list[Edit]:
    """Return every setting that differs between two documents. An empty document is an object that does not exist."""
    found = list(_differences(target, (), _settings(target, current), _settings(target, planned)))
    # Behind a wrapper such as `sh -c`, the flags are unknown, so only the changed command is reported.
    whole = [edit for edit in found if edit.path == COMMAND or (edit.path == EXISTENCE and is_object(target))]
    return whole or found


def find_overwritten(
    target: str, current: Document, planned: Document, default: Document
) -> tuple[list[Edit], list[Edit]]:
    """Return what kubeadm would overwrite with `planned`: manual edits, and settings that still have their default.

    `default` is what kubeadm writes without any options.
    """
    found = [each for each in differences(target, current, planned) if not is_managed_by_kubeadm(each)]
    defaults = [each for each in found if each.is_present_in(default)]
    return [each for each in found if each not in defaults], defaults


def is_managed_by_kubeadm(difference: Edit) -> bool:
    """Return whether kubeadm is right to write a setting again, so that its old value must not be kept."""
    key = difference.path[-1]
    if difference.value is None and _CA_VOLUME.fullmatch(key):
        return True
    values = (difference.value, difference.kubeadm_value)
    is_data_volume = any(isinstance(value, dict) and value.get("name") == _ETCD_DATA for value in values)
    is_about_data = is_data_volume or f"[{_ETCD_DATA}]" in difference.path
    return difference.target == "etcd" and (is_about_data or bool(_ETCD_BOOTSTRAP_FLAGS.fullmatch(key)))


def leaf_settings(target: str, document: Document) -> Iterator[Edit]:
    """Yield each single value of a document."""
    return leaves_of(Edit(target, (), _settings(target, document)))


def leaves_of(setting: Edit) -> Iterator[Edit]:
    """Yield each single value within a setting."""
    for key, child in _children(setting.value).items():
        if key not in _BOOKKEEPING_KEYS:
            yield from leaves_of(Edit(setting.target, (*setting.path, key), child))
    if setting.value not in (None, {}, []) and not _children(setting.value):
        yield setting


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
    if not document:
        return {}
    if target in STATIC_PODS:
        return _static_pod_settings(target, document)
    if is_object(target):
        return _object_settings(with_parsed_data(document))
    return {key: value for key, value in document.items() if key not in ("apiVersion", "kind")}


def with_parsed_data(document: Document) -> dict[str, Any]:
    """Return an object in which the YAML documents of a ConfigMap are mappings."""
    data = dict(document.get("data") or {})
    for key in YAML_KEYS:
        if isinstance(data.get(key), str):
            data[key] = load_yaml_mapping(data[key]) or data[key]
    return {**document, "data": data} if data else dict(document)


def _object_settings(document: Document) -> Document:
    # `secrets` lists a ServiceAccount's generated tokens. kubeadm keeps the replicas. Source: `phases/addons`.
    settings = {key: value for key, value in document.items() if key not in ("apiVersion", "status", "secrets")}
    settings["metadata"] = {key: (document.get("metadata") or {}).get(key) or {} for key in ("labels", "annotations")}
    if "spec" in settings:
        settings["spec"] = {key: value for key, value in settings["spec"].items() if key != "replicas"}
    return settings


def _static_pod_settings(target: str, document: Document) -> Document:
    """Turn the command line into keys: `{"command": "etcd", "--name": ["cp-1"], "metadata": …, "spec": …}`."""
    containers = list(document["spec"]["containers"])
    index = component_index(document, target)
    args = command_and_args(containers[index])
    container = {key: value for key, value in containers[index].items() if key not in ("command", "args")}
    container["name"] = target  # containers are compared by name, and this one may have been renamed
    # The tag is the version, which the upgrade is meant to change.
    repository = _TAG_AND_DIGEST.sub("", str(container.get("image")), count=1)
    container["image"] = _FORMER_REGISTRY.sub("registry.k8s.io/", repository)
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
    if (path and path[-1] in _BOOKKEEPING_KEYS) or _are_equivalent(target, path, current, planned):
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


def item_key(item: Mapping[str, Any]) -> str:
    """Return what identifies an item of a list: its mount path, its name, or else all that it contains."""
    contents = ",".join(f"{key}={value}" for key, value in sorted(_children(item).items()))
    name = f"{item['namespace']}/{item.get('name')}" if item.get("namespace") else item.get("name")
    return f"[{item.get('mountPath') or name or contents}]"


def _is_item_key(key: str) -> bool:
    return key.startswith("[")


def _is_list_of_objects(value: Any) -> bool:
    return isinstance(value, list) and all(isinstance(item, dict) for item in value)


def _children(value: Any) -> Mapping[str, Any]:
    """Return the entries of a mapping, or the items of a list by their keys. Other values have none."""
    if _is_list_of_objects(value):
        return {item_key(item): item for item in value}
    # In YAML, a key may be a number.
    return {str(key): item for key, item in value.items()} if isinstance(value, dict) else {}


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
        settings = {name: item for name, item in entries.items() if name not in _BOOKKEEPING_KEYS}
        return {name: item for name, item in settings.items() if item is not None} or None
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
    if path and (target == KUBELET or path[:1] == ("data",)):  # the configuration of the kubelet or of kube-proxy
        is_duration = isinstance(value, str) and _DURATION_FIELD.fullmatch(path[-1])
        if is_duration and (seconds := parse_duration(value)) is not None:
            return seconds or None  # kubeadm writes `0s` for durations that are not set
        if "logging" in path and value in (0, "0"):  # and zeros for these
            return None
    parent_path = path[:-1]
    is_resource_quantity = parent_path[-2:] in (("resources", "limits"), ("resources", "requests"))
    if is_resource_quantity:
        amount = quantity(str(value))
        return value if math.isnan(amount) else round(amount, 6)
    return value


# ---- text -----------------------------------------------------------------------------------------------------------


def describe(edits: Iterable[Edit], describe_one: Callable[[Edit], str] | None = None) -> list[str]:
    """List edits below the names of their targets."""
    by_target: dict[str, list[str]] = {}
    for edit in edits:
        by_target.setdefault(edit.target, []).append(f"  {(describe_one or describe_edit)(edit)}")
    return [line for target, lines in by_target.items() for line in (target, *lines)]


def describe_edit(edit: Edit) -> str:
    """Return a setting with its value. Values that may be secret, or are too long to read, are left out."""
    if edit.value is None:
        return "deleted" if edit.path == EXISTENCE else f"{edit.name} removed"
    value = shown_value(edit, edit.value)
    kubeadm_value = shown_value(edit, edit.kubeadm_value)
    if not value:
        return edit.name
    text = f"{edit.name}={value}" if edit.flag else f"{edit.name}: {value}"
    return f"{text} (kubeadm: {kubeadm_value})" if kubeadm_value else text


def describe_change(change: Edit) -> str:
    """Return how a setting changes from its `value` to its `kubeadm_value`."""
    old, new = shown_value(change, change.value), shown_value(change, change.kubeadm_value)
    if change.path == EXISTENCE:
        return "created" if change.value is None else "deleted"
    if change.value is None:
        return f"{change.name}: added" + (f" as {new}" if new else "")
    if change.kubeadm_value is None:
        return f"{change.name}: removed" + (f" (was {old})" if old else "")
    return f"{change.name}: {old} → {new}" if old and new else f"{change.name}: changed"


def _may_be_secret(edit: Edit) -> bool:
    is_other_data = edit.path[0] == "data" and len(edit.path) < 3  # a key of a ConfigMap, not a setting within it
    is_free_text = is_other_data or edit.target == UNITS or any(key in _FREE_TEXT_KEYS for key in edit.path)
    return is_free_text or _SECRET_FLAG.search(edit.flag) is not None


def shown_value(edit: Edit, value: Any) -> str:
    """Return a value of a setting for the screen; "" if it may be secret, or is too long."""
    if value is None or _may_be_secret(edit):
        return ""
    if isinstance(value, list) and not any(isinstance(item, dict | list) for item in value):
        value = ",".join(map(str, value))
    if isinstance(value, dict | list):
        return ""
    is_plain_text = isinstance(value, str) and value != ""
    text = value if is_plain_text else json.dumps(value, default=str)
    return without_passwords(text) if len(text) <= _MAX_VALUE_LENGTH and text.isprintable() else ""
