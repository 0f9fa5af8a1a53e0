"""The manifest of a static pod, as YAML or JSON. This is the only code that parses one. Pure."""

from __future__ import annotations

import copy
import json
import posixpath
import re
from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from functools import lru_cache
from typing import Any

import yaml

from orchestrator.cluster.facts.sections import Section
from orchestrator.formats.kubernetes_yaml import read_first_yaml_document
from orchestrator.kube.flags import parse_flags
from orchestrator.kube.versions import Version, parse

#: Source: Kubernetes' API, core/v1, `Container.command`: `$(NAME)` is expanded, and `$$` is an escaped `$`.
_REFERENCE = re.compile(r"\$\$|\$\(([^)]+)\)")
#: Source: kubeadm, `phases/etcd/local.go`.
_DATA_VOLUME = "etcd-data"


@dataclass(frozen=True, slots=True)
class Manifest:
    """A file that defines a static pod. If the file is not valid, all its settings are empty."""

    path: str  # on the host. The component's name is enough where the directory does not matter
    text: str

    @property
    def name(self) -> str:
        """The file name without its extension, such as `kube-apiserver`."""
        return posixpath.splitext(posixpath.basename(self.path))[0]

    @property
    def document(self) -> Mapping[str, Any]:
        """The parsed file. Manifests with the same text share it, so make a deep copy before you change it."""
        return load_document(self.text)

    @property
    def metadata(self) -> Mapping[str, Any]:
        """The pod's `metadata`."""
        return _mapping(self.document.get("metadata"))

    @property
    def labels(self) -> Mapping[str, Any]:
        """The pod's labels."""
        return _mapping(self.metadata.get("labels"))

    @property
    def spec(self) -> Mapping[str, Any]:
        """The pod's `spec`."""
        return _mapping(self.document.get("spec"))

    @property
    def pod_name(self) -> str:
        """The pod's name, without the node's name that the kubelet appends."""
        return str(self.metadata.get("name") or "")

    @property
    def namespace(self) -> str:
        """The pod's namespace."""
        return str(self.metadata.get("namespace") or "default")

    @property
    def container(self) -> Mapping[str, Any]:
        """The main container: the one that is named after the pod or the file, or else the first."""
        containers = _mappings(self.spec.get("containers"))
        named = [container for container in containers if container.get("name") in (self.pod_name, self.name)]
        return next(iter(named or containers), {})

    @property
    def image(self) -> str:
        """The image of the main container."""
        return str(self.container.get("image") or "")

    @property
    def version(self) -> Version | None:
        """The version in the image's tag."""
        without_digest, _, _ = self.image.partition("@")
        _, _, tag = without_digest.rpartition(":")
        return parse(tag)

    @property
    def variables(self) -> dict[str, str]:
        """The environment variables of the main container whose values are in the manifest."""
        return {str(v.get("name")): str(v["value"]) for v in _mappings(self.container.get("env")) if "value" in v}

    @property
    def argv(self) -> tuple[str, ...]:
        """The main container's `command` and `args`, with references to its variables expanded."""
        variables = self.variables

        def expand(reference: re.Match[str]) -> str:
            name = reference[1]  # None for `$$`
            return variables.get(name, reference.group()) if name else "$"

        args = [*_list(self.container.get("command")), *_list(self.container.get("args"))]
        return tuple(_REFERENCE.sub(expand, str(arg)) for arg in args)

    @property
    def flags(self) -> tuple[tuple[str, str], ...]:
        """The flags of the main container, as `parse_flags` returns them."""
        return parse_flags(self.argv)

    def flag(self, name: str) -> str:
        """Return the value of a flag, or "". If the flag is repeated, the last value applies."""
        return dict(self.flags).get(name, "")

    @property
    def host_volumes(self) -> dict[str, str]:
        """The path on the host of each `hostPath` volume, by the volume's name."""
        volumes = _mappings(self.spec.get("volumes"))
        paths = {str(volume.get("name")): _mapping(volume.get("hostPath")).get("path") for volume in volumes}
        return {name: str(path) for name, path in paths.items() if path}

    @property
    def mounts(self) -> tuple[tuple[str, str], ...]:
        """The main container's mount paths with their paths on the host, longest first."""
        # Source: Kubernetes' API, core/v1, VolumeMount and HostPathVolumeSource; kubeadm's `extraVolumes`.
        volumes = self.host_volumes
        paths = {}
        for mount in _mappings(self.container.get("volumeMounts")):
            if volume := volumes.get(str(mount.get("name"))):
                on_host = posixpath.join(volume, str(mount.get("subPath") or ""))
                paths[str(mount.get("mountPath")).rstrip("/")] = on_host.rstrip("/")
        return tuple((in_container, paths[in_container]) for in_container in sorted(paths, key=len, reverse=True))

    def host_path(self, path: str) -> str:
        """Return the path on the host of a path in the main container; "" if no `hostPath` volume contains it."""
        for in_container, on_host in self.mounts:
            if path == in_container or path.startswith(f"{in_container}/"):
                return on_host + path.removeprefix(in_container)
        return ""

    @property
    def data_dir(self) -> str:
        """The directory on the host with etcd's data, which may be a symlink; "" if the manifest does not show one."""
        # Source: etcd's documentation, "Configuration options": each flag has an environment variable.
        in_container = self.flag("data-dir") or self.variables.get("ETCD_DATA_DIR")
        path = self.host_path(in_container) if in_container else self.host_volumes.get(_DATA_VOLUME, "")
        return posixpath.normpath(path) if path else ""

    def with_data_dir(self, path: str) -> Manifest:
        """Return etcd's manifest with another data directory, in its flag, its mount and its volume.

        Raise ValueError unless these three have the same path, as in kubeadm's manifest.
        """
        # Source: kubeadm 1.36 and 1.37, `phases/etcd/local.go`, `GetEtcdPodSpec`.
        old = self.data_dir
        is_mounted_at_host_path = dict(self.mounts).get(old) == old
        if self.flag("data-dir").rstrip("/") != old or not is_mounted_at_host_path:
            raise ValueError("its --data-dir, volume mount and hostPath are not the same directory, as kubeadm's are")

        # Editing the text keeps the operator's comments and formatting, but may change too much or too little.
        expected = self._document_with_data_dir(path)
        edited = Manifest(self.path, _replace_path(self.text, old, path))
        if edited.document != expected:
            edited = Manifest(self.path, yaml.safe_dump(expected))
        if edited.data_dir != path:
            raise ValueError("its data directory is set by a variable or a subPath")
        return edited

    def _document_with_data_dir(self, path: str) -> Mapping[str, Any]:
        old = self.data_dir
        document = copy.deepcopy(self.document)
        main_index = self.spec["containers"].index(self.container)
        container = document["spec"]["containers"][main_index]
        for mount in _mappings(container["volumeMounts"]):
            if str(mount.get("mountPath")).rstrip("/") == old:
                volume = next(each for each in document["spec"]["volumes"] if each["name"] == mount["name"])
                volume["hostPath"]["path"] = path
                mount.update(mountPath=path)
        for key in {"command", "args"} & container.keys():
            container[key] = [_replace_path(str(arg), old, path) for arg in _list(container[key])]
        return document


def _replace_path(text: str, old: str, new: str) -> str:
    """Replace `old` where it is a complete path, not a part of a longer one."""
    path_character = r"[\w/.-]"
    complete_path = rf"(?<!{path_character}){re.escape(old)}/?(?!{path_character})"
    return re.sub(complete_path, lambda _: new, text)  # a function, so that backslashes in `new` stay literal


def parse_manifests(file_sections: Iterable[Section]) -> dict[str, Manifest]:
    """Return the `.yaml` files among sections whose first word is a path, by name."""
    manifests = (Manifest(section.fields[0], section.text) for section in file_sections)
    return {manifest.name: manifest for manifest in manifests if manifest.path.endswith(".yaml")}


@lru_cache(maxsize=256)
def load_document(text: str) -> Mapping[str, Any]:
    """Parse a file of YAML or JSON, or return an empty mapping if it is not valid. Do not change the result."""
    # Source: kubelet, `pkg/kubelet/config/common.go`, `tryDecodeSinglePod`: a file that begins with `{` is JSON. Of
    # several YAML documents, only the first counts.
    try:
        return _mapping(json.loads(text))
    except ValueError, RecursionError:
        pass
    try:
        return _mapping(read_first_yaml_document(text))
    except yaml.YAMLError, ValueError:
        return {}


def value_at(document: object, *keys: str) -> Any:
    """Return the value at a path of keys in nested mappings; None if there is none."""
    for key in keys:
        document = _mapping(document).get(key)
    return document


def _mapping(value: object) -> Mapping[str, Any]:
    return value if isinstance(value, dict) else {}


def _list(value: object) -> list[Any]:
    return value if isinstance(value, list) else []


def _mappings(value: object) -> list[dict[str, Any]]:
    return [item for item in _list(value) if isinstance(item, dict)]
