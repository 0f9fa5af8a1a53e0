"""Write kubeadm patches that repeat manual edits, and work out what patches do to a kubelet's configuration. Pure.

`kubeadm upgrade` rewrites the static pods, the kubelet's configuration and the addons, so it would drop manual edits.

Source: kubeadm's documentation, "Customizing with patches", and kubeadm 1.34, `util/patches`: a file is named
`TARGET[SUFFIX][+TYPE].yaml`, may contain several patches, and the files apply in alphabetical order.

Pods get JSON patches (RFC 6902). A strategic merge patch could only replace the whole list of flags, which would also
freeze kubeadm's own flags at the old version.

An `Edit` has a `target` (the component), a `path` of keys in which `[NAME]` is an item of a list, and a `value`, which
is None if the setting was removed. The value of a flag is a list, because flags can be repeated.
"""

from __future__ import annotations

import copy
import posixpath
import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import Any, NamedTuple

import yaml

from orchestrator.cluster.facts.emulation import dump_as_kubeadm
from orchestrator.cluster.facts.kubeadm import STATIC_PODS
from orchestrator.maintenance.kubeadm.edits.older_manifests import ETCD_3_5_FLAGS
from orchestrator.maintenance.kubeadm.edits.settings import (
    COMMAND,
    COREDNS,
    EXISTENCE,
    KUBE_PROXY,
    KUBELET,
    YAML_KEYS,
    Document,
    Edit,
    component_index,
    is_object,
    item_key,
    with_parsed_data,
)

#: File name, relative to the directory of patches -> contents.
PatchFiles = Mapping[str, str]
Operation = dict[str, Any]

#: On each node, the patches of its last upgrade: the user's own, and those that repeat manual edits.
SAVED_PATCH_DIR = "/etc/kubernetes/upgrade-patches"
#: The tilde sorts these files after the user's own.
_SUFFIX = "~edits"
#: Source: kubeadm 1.31 to 1.37, `util/patches`. It knows `kubeproxydaemonset` since 1.37.
_PATCH_TARGETS = {KUBELET: "kubeletconfiguration", COREDNS: "corednsdeployment", KUBE_PROXY: "kubeproxydaemonset"}
#: Source: `knownTargets` of kubeadm 1.24 to 1.31. An older one ignores the files of these targets.
_PATCHED_SINCE = {KUBELET: (1, 25), COREDNS: (1, 31)}
#: A patch file for the kubelet, such as `kubeletconfiguration0+merge.yaml`. Captures the patch type, if there is one.
_KUBELET_FILE = re.compile(r"kubeletconfiguration[^.+]*(?:\+(json|merge|strategic))?.*\.(?:yaml|json)")
_FEATURE_GATES = "--feature-gates"
_HEADER = f"# Repeats manual edits. To use it: kubeadm upgrade ... --patches {SAVED_PATCH_DIR}\n"


class _Location(NamedTuple):
    """A place in a document."""

    pointer: str  # a JSON pointer (RFC 6901)
    value: Any  # None if nothing is there yet


def is_generated(name: str) -> bool:
    """Return whether a file was written by `patch_files`."""
    return f"{_SUFFIX}+" in name


def has_patch_target(target: str) -> bool:
    """Return whether some version of kubeadm can patch a target."""
    return target in STATIC_PODS or target in _PATCH_TARGETS


def can_patch(target: str, kubeadm: tuple[int, int]) -> bool:
    """Return whether this minor version of kubeadm applies the patches for a static pod, the kubelet or CoreDNS."""
    return target in STATIC_PODS or (target in _PATCHED_SINCE and kubeadm >= _PATCHED_SINCE[target])


def is_put_back(target: str, kubeadm: tuple[int, int]) -> bool:
    """Return whether the edits of a target are repeated after this minor version of kubeadm, which may lose them."""
    return is_object(target) and not can_patch(target, kubeadm)


def objects_to_put_back(edits: Sequence[Edit], current: Mapping[str, Document]) -> Iterator[tuple[str, Document]]:
    """Yield a verb of kubectl and an object for each target that kubeadm has taken an edit from."""
    lost = [edit for edit in edits if is_object(edit.target) and not edit.is_present_in(current[edit.target])]
    for target in dict.fromkeys(edit.target for edit in lost):
        own = [edit for edit in lost if edit.target == target]
        # Without its version, because controllers keep updating the status of a workload that is being rolled out.
        document = {**current[target], "metadata": {**current[target]["metadata"], "resourceVersion": ""}}
        yield ("delete", document) if own[0].path == EXISTENCE else ("replace", _edited_object(own, document))


def with_settings(settings: Sequence[Edit], document: Document) -> dict[str, Any]:
    """Return a copy of a static pod or an object in which these settings have their `value`."""
    return apply_json_patch(document, _json_patch(settings, document))


def _edited_object(edits: Sequence[Edit], current: Document) -> dict[str, Any]:
    parsed = with_parsed_data(current)
    edited = with_settings(edits, parsed)
    for key in edited.get("data", {}).keys() & YAML_KEYS:
        is_unchanged = edited["data"][key] == parsed.get("data", {}).get(key)
        if isinstance(edited["data"][key], dict):
            edited["data"][key] = current["data"][key] if is_unchanged else yaml.safe_dump(edited["data"][key])
    return edited


def patch_files(edits: Iterable[Edit], planned: Mapping[str, Document], user_patches: PatchFiles) -> dict[str, str]:
    """Return the user's patches, followed by those that repeat the edits in kubeadm's `planned` documents."""
    by_target: dict[str, list[Edit]] = {}
    for edit in edits:
        is_added_after_patches = edit.target == KUBE_PROXY and edit.is_proxy_variable  # see `createKubeProxyAddon`
        if has_patch_target(edit.target) and not is_added_after_patches:
            by_target.setdefault(edit.target, []).append(edit)
    files = dict(user_patches)
    for target, its_edits in by_target.items():
        patch: dict[str, Any] | list[Operation]
        if target == KUBELET:
            kind = "merge"
            patch = _merge_patch(its_edits)
        else:
            kind = "json"
            patch = _json_patch(its_edits, planned[target])
        name = f"{_PATCH_TARGETS.get(target, target)}{_SUFFIX}+{kind}.yaml"
        if patch:
            text = _HEADER + dump_as_kubeadm(patch)
            # The user's directory may contain a copy of a generated file from an earlier upgrade.
            files[name] = f"{user_patches[name]}\n---\n{text}" if name in user_patches else text
    return files


def _merge_patch(edits: Iterable[Edit]) -> dict[str, Any]:
    patch: dict[str, Any] = {}
    for edit in edits:
        parent = patch
        for key in edit.path[:-1]:
            parent = parent.setdefault(key, {})
        parent[edit.path[-1]] = edit.value
    return patch


def _json_patch(edits: Iterable[Edit], planned: Document) -> list[Operation]:
    """Return the operations that repeat the edits in `planned`.

    Each position in a list is tested first, so that kubeadm fails rather than change the wrong item.
    """
    document = copy.deepcopy(planned)
    patch: list[Operation] = []
    for edit in edits:
        if edit.is_present_in(document) or not is_repeatable(edit):
            continue
        operations = list(_set_flag(edit, document) if edit.flag else _set_field(edit, document))
        document = apply_json_patch(document, operations)
        earlier_tests = [each for each in patch if each["op"] == "test"]
        patch += [each for each in operations if each not in earlier_tests]  # do not repeat a test
    return patch


def is_repeatable(edit: Edit) -> bool:
    """Return False for the component's image and command: keeping those would undo the upgrade."""
    return edit.path != COMMAND and edit.name != "image"


def _set_flag(edit: Edit, pod: Document) -> Iterator[Operation]:
    """Replace the arguments that kubeadm plans for a flag with the edited ones."""
    index = component_index(pod, edit.target)
    container = _Location(f"/spec/containers/{index}", pod["spec"]["containers"][index])
    old_args = _existing_arguments(container, edit.flag)
    new_args = [f"{edit.flag}={value}" for value in edit.value or ()]
    replaces_single_value = len(old_args) == 1 and len(new_args) == 1
    if replaces_single_value and not _other_feature_gates(old_args[0].value, edit.flag):
        old = old_args[0]
        yield {"op": "test", "path": old.pointer, "value": old.value}
        yield {"op": "replace", "path": old.pointer, "value": new_args[0]}
        return
    # Many flags accumulate their values if they are repeated, so kubeadm's own values have to go.
    for old in reversed(old_args):  # last first, so that the other positions stay valid
        yield from _unset_flag(old, edit.flag)
    for arg in new_args:
        yield {"op": "add", "path": f"{container.pointer}/command/-", "value": arg}


def _unset_flag(arg: _Location, flag: str) -> Iterator[Operation]:
    """Remove an argument. If it also lists unrelated feature gates, keep those."""
    yield {"op": "test", "path": arg.pointer, "value": arg.value}
    if gates := _other_feature_gates(arg.value, flag):
        yield {"op": "replace", "path": arg.pointer, "value": f"{_FEATURE_GATES}={','.join(gates)}"}
    else:
        yield {"op": "remove", "path": arg.pointer}


def _existing_arguments(container: _Location, flag: str) -> list[_Location]:
    return [
        _Location(f"{container.pointer}/{key}/{position}", arg)
        for key in ("command", "args")
        for position, arg in enumerate(container.value.get(key) or ())
        if _sets_flag(arg, flag)
    ]


def _sets_flag(arg: str, flag: str) -> bool:
    """Return whether `arg` sets a flag, also under its new name in etcd 3.6, which exits if it gets both names."""
    # Source: etcd 3.6, `embed/config.go`, `Validate`.
    name, _, values = arg.partition("=")
    return name == flag or any(_is_etcd_3_6_form(f"{name}={value}", flag) for value in values.split(","))


def _other_feature_gates(arg: str, flag: str) -> list[str]:
    """Return the feature gates in `arg` that an edit of `flag` must keep.

    A flag of etcd 3.5 may be a gate in 3.6. In `--feature-gates=InitialCorruptCheck=true,Other=true`, an edit of
    `--experimental-initial-corrupt-check` replaces only the first gate.
    """
    name, _, gates = arg.partition("=")
    if name != _FEATURE_GATES or flag == _FEATURE_GATES:
        return []
    return [gate for gate in gates.split(",") if not _is_etcd_3_6_form(f"{name}={gate}", flag)]


def _is_etcd_3_6_form(arg: str, flag: str) -> bool:
    """Return whether `arg` sets the flag or feature gate that replaces etcd 3.5's `flag` in 3.6.

    For example, `--watch-progress-notify-interval=5s` replaces `--experimental-watch-progress-notify-interval`.
    """
    new_prefixes = tuple(in_3_6 for in_3_6, in_3_5 in ETCD_3_5_FLAGS.items() if in_3_5 == f"{flag}=")
    return arg.startswith(new_prefixes)


def _set_field(edit: Edit, document: Document) -> Iterator[Operation]:
    """Follow the edit's path, and set or remove the value at its end. Add the part of the path that is missing."""
    current = _Location("", document)
    remaining_path = list(edit.path)
    while remaining_path:
        child = _descend(current, remaining_path.pop(0))
        if child.value is None:
            yield {"op": "add", "path": child.pointer, "value": _nested(remaining_path, edit.value)}
            return
        if isinstance(current.value, list):
            yield _test_item(child.pointer, child.value)
        current = child
    if edit.value is None:
        yield {"op": "remove", "path": current.pointer}
    else:
        yield {"op": "replace", "path": current.pointer, "value": edit.value}


def _descend(parent: _Location, key: str) -> _Location:
    """Return an item of a list or an entry of a mapping, or else the place at which to add it."""
    if isinstance(parent.value, list):
        for position, item in enumerate(parent.value):
            if item_key(item) == key:
                return _Location(f"{parent.pointer}/{position}", item)
        return _Location(f"{parent.pointer}/-", None)  # the end of the list
    escaped_key = key.replace("~", "~0").replace("/", "~1")
    return _Location(f"{parent.pointer}/{escaped_key}", parent.value.get(key))


def _test_item(pointer: str, item: Document) -> Operation:
    """Return the operation that checks that a list still has this item at this position."""
    if "name" in item:
        return {"op": "test", "path": f"{pointer}/name", "value": item["name"]}
    return {"op": "test", "path": pointer, "value": item}


def _nested(path: Sequence[str], value: Any) -> Any:
    """Wrap a value in the mappings and lists that lead to it."""
    for key in reversed(path):
        value = [value] if key.startswith("[") else {key: value}
    return value


# ---- applying patches -----------------------------------------------------------------------------------------------


def patched_kubelet(configuration: Document, files: PatchFiles) -> Document:
    """Return a kubelet's configuration after the patches. Raise ValueError if one of them cannot be applied."""
    # No list of a KubeletConfiguration has a merge key, so a strategic merge patch is a plain one (RFC 7386).
    for name in sorted(files):
        if match := _KUBELET_FILE.fullmatch(posixpath.basename(name)):
            patch_type = match[1]
            try:
                for patch in filter(None, yaml.safe_load_all(files[name])):
                    apply = apply_json_patch if patch_type == "json" else _apply_merge_patch
                    configuration = apply(configuration, patch)
            except yaml.YAMLError, LookupError, TypeError, ValueError, AttributeError:
                raise ValueError(f"cannot apply the patch {name}") from None  # the cause may quote a secret
    return configuration


def _apply_merge_patch(document: Document, patch: Document) -> dict[str, Any]:
    merged = {} if patch.get("$patch") == "replace" else dict(document)
    for key, value in patch.items():
        if value is None or key == "$patch":
            merged.pop(key, None)
        elif isinstance(value, dict):
            merged[key] = _apply_merge_patch(merged[key] if isinstance(merged.get(key), dict) else {}, value)
        else:
            merged[key] = value
    return merged


def apply_json_patch(document: Document, operations: Iterable[Operation]) -> dict[str, Any]:
    """Return a patched copy. Raise ValueError or LookupError if an operation fails."""
    result = copy.deepcopy(dict(document))
    for operation in operations:
        value = operation.get("value")
        if operation["op"] in ("copy", "move"):
            source, key = _parent_and_position(result, operation["from"])
            value = source.pop(key) if operation["op"] == "move" else source[key]
        value = copy.deepcopy(value)
        parent, position = _parent_and_position(result, operation["path"])
        match operation["op"]:
            case "add" | "copy" | "move" if isinstance(parent, list):
                parent.insert(position, value)
            case "add" | "copy" | "move" | "replace":
                parent[position] = value
            case "remove":
                del parent[position]
            case "test" if parent[position] == value:
                pass
            case _:
                raise ValueError(f"{operation['op']} {operation['path']} failed")
    return result


def _parent_and_position(document: Document, pointer: str) -> tuple[Any, Any]:
    """Resolve a JSON pointer to a mapping and a key, or to a list and an index."""
    escaped_keys = pointer.split("/")[1:]
    *parent_keys, last_key = (key.replace("~1", "/").replace("~0", "~") for key in escaped_keys)
    parent: Any = document
    for key in parent_keys:
        parent = parent[int(key) if isinstance(parent, list) else key]
    if not isinstance(parent, list):
        return parent, last_key
    index = len(parent) if last_key == "-" else int(last_key)
    return parent, index
