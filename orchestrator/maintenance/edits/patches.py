"""Write kubeadm patches that repeat manual edits, and work out what patches do to a kubelet's configuration. Pure.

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
from typing import Any

import yaml

from orchestrator.cluster.facts.emulation import dump_as_kubeadm
from orchestrator.maintenance.edits.older_manifests import ETCD_3_5_FLAGS
from orchestrator.maintenance.edits.settings import (
    COMMAND,
    COREDNS,
    KUBE_PROXY,
    KUBELET,
    Document,
    Edit,
    component_index,
    item_key,
)

#: File name, relative to the directory of patches -> contents.
PatchFiles = Mapping[str, str]
Operation = dict[str, Any]

#: On each node, the patches of its last upgrade: the user's own, and those that repeat manual edits.
DIRECTORY = "/etc/kubernetes/upgrade-patches"
#: The tilde sorts these files after the user's own.
_SUFFIX = "~edits"
#: Source: kubeadm 1.31 to 1.37, `util/patches`. It knows `kubeproxydaemonset` since 1.37.
_PATCH_TARGETS = {KUBELET: "kubeletconfiguration", COREDNS: "corednsdeployment", KUBE_PROXY: "kubeproxydaemonset"}
#: The name of a patch file for the kubelet. The group is the type of the patch.
_KUBELET_FILE = re.compile(r"kubeletconfiguration[^.+]*(?:\+(json|merge|strategic))?.*\.(?:yaml|json)")
_HEADER = f"# Repeats manual edits. To use it: kubeadm upgrade ... --patches {DIRECTORY}\n"


def is_generated(name: str) -> bool:
    """Return whether a file was written by `patch_files`."""
    return f"{_SUFFIX}+" in name


def patch_files(edits: Iterable[Edit], planned: Mapping[str, Document], user_patches: PatchFiles) -> dict[str, str]:
    """Return the user's patches, followed by those that repeat the edits in kubeadm's `planned` documents."""
    by_target: dict[str, list[Edit]] = {}
    for edit in edits:
        by_target.setdefault(edit.target, []).append(edit)
    files = dict(user_patches)
    for target, its_edits in by_target.items():
        kind = "merge" if target == KUBELET else "json"
        patch = _merge_patch(its_edits) if target == KUBELET else _json_patch(its_edits, planned[target])
        name = f"{_PATCH_TARGETS.get(target, target)}{_SUFFIX}+{kind}.yaml"
        if patch:
            text = _HEADER + dump_as_kubeadm(patch)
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
    """Each position in a list is tested first, so that kubeadm fails rather than change the wrong item."""
    document = copy.deepcopy(planned)
    patch: list[Operation] = []
    for edit in edits:
        if edit.holds_in(document) or not _is_patchable(edit):
            continue
        operations = list(_set_flag(edit, document) if edit.flag else _set_field(edit, document))
        document = apply_json_patch(document, operations)
        earlier_tests = [each for each in patch if each["op"] == "test"]
        patch += [each for each in operations if each not in earlier_tests]
    return patch


def _is_patchable(edit: Edit) -> bool:
    """A patch that kept the component's image or command would undo the upgrade."""
    return edit.path != COMMAND and edit.name != "image"


def _set_flag(edit: Edit, pod: Document) -> Iterator[Operation]:
    index = component_index(edit.target, pod)
    container = pod["spec"]["containers"][index]
    pointer = f"/spec/containers/{index}"
    # Many flags accumulate their values if they are repeated, so kubeadm's own value has to go.
    # So does the etcd 3.6 name of an etcd 3.5 flag: etcd 3.6 exits if it gets both.
    # Source: etcd 3.6, `embed/config.go`, `Validate`.
    successors = tuple(in_3_6 for in_3_6, in_3_5 in ETCD_3_5_FLAGS.items() if in_3_5 == f"{edit.flag}=")
    old = []  # the JSON pointer and the text of each argument to remove
    for key in ("command", "args"):
        for position, arg in enumerate(container.get(key) or ()):
            if arg.partition("=")[0] == edit.flag or arg.startswith(successors):
                old.append((f"{pointer}/{key}/{position}", arg))
    new = [f"{edit.flag}={value}" for value in edit.value or ()]
    for path, arg in reversed(old):  # last first, so that the other positions stay valid
        yield {"op": "test", "path": path, "value": arg}
        if len(old) == 1 and len(new) == 1:
            yield {"op": "replace", "path": path, "value": new[0]}
            return
        yield {"op": "remove", "path": path}
    for arg in new:
        yield {"op": "add", "path": f"{pointer}/command/-", "value": arg}


def _set_field(edit: Edit, document: Document) -> Iterator[Operation]:
    """Follow the edit's path, and set or remove the value at its end. Add the part of the path that is missing."""
    parent: Any = document
    pointer = ""
    for depth, key in enumerate(edit.path, start=1):
        if isinstance(parent, list):
            position = next((n for n, item in enumerate(parent) if item_key(item) == key), None)
            if position is None:
                parent = None
                pointer += "/-"  # the end of the list
            else:
                parent = parent[position]
                pointer += f"/{position}"
                yield _test_item(pointer, parent)
        else:
            parent = parent.get(key)
            pointer += "/" + key.replace("~", "~0").replace("/", "~1")  # escaped as in RFC 6901
        if parent is None:
            yield {"op": "add", "path": pointer, "value": _nested(edit.path[depth:], edit.value)}
            return
    if edit.value is None:
        yield {"op": "remove", "path": pointer}
    else:
        yield {"op": "replace", "path": pointer, "value": edit.value}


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
            except (yaml.YAMLError, LookupError, TypeError, ValueError, AttributeError):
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
    """Apply `test`, `add`, `replace` and `remove`. Raise ValueError or LookupError if an operation fails."""
    result = copy.deepcopy(dict(document))
    for operation in operations:
        *keys, last = (key.replace("~1", "/").replace("~0", "~") for key in operation["path"].split("/")[1:])
        parent: Any = result
        for key in keys:
            parent = parent[int(key) if isinstance(parent, list) else key]
        is_list = isinstance(parent, list)
        position = last
        if is_list:
            position = len(parent) if last == "-" else int(last)
        value = copy.deepcopy(operation.get("value"))
        match operation["op"]:
            case "add" if is_list:
                parent.insert(position, value)
            case "add" | "replace":
                parent[position] = value
            case "remove":
                del parent[position]
            case "test" if parent[position] == value:
                pass
            case _:
                raise ValueError(f"{operation['op']} {operation['path']} failed")
    return result
