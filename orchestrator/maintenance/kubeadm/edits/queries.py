"""Ask a host what it has, and ask its kubeadm what it would write instead.

The differences reveal manual edits, which `kubeadm upgrade` would overwrite.

A *target* is a component whose settings kubeadm writes: a static pod, the kubelet, or an object.
`patches.SAVED_PATCH_DIR` is where this tool saves the patches of an upgrade: the user's own, and generated ones.
"""

from __future__ import annotations

import json
import re
import tempfile
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import yaml

from orchestrator.cluster.facts.host_manifests import STATIC_POD_DIRECTORY
from orchestrator.cluster.facts.kubeadm import CONTROL_PLANE, NO_MESSAGE, STATIC_PODS, load_yaml_mapping
from orchestrator.cluster.facts.manifest import Manifest, parse_manifests
from orchestrator.cluster.facts.sections import Query, Sections, define, sections
from orchestrator.cluster.protocols import ClusterReader
from orchestrator.errors import FactUnreadable
from orchestrator.kube.flags import parse_flags
from orchestrator.kube.versions import parse
from orchestrator.maintenance.kubeadm.api_port import api_port
from orchestrator.maintenance.kubeadm.edits import archive, objects, patches
from orchestrator.maintenance.kubeadm.edits.patches import PatchFiles
from orchestrator.maintenance.kubeadm.edits.settings import ADDONS, KUBECONFIGS, KUBELET, KUBELET_FLAGS, Document
from orchestrator.messages.text import without_passwords
from orchestrator.shell import script

READ_FILES = define("kubeadm-files", script(__file__, "read_files.sh"), 30.0)
READ_OBJECTS = define("kubeadm-objects", script(__file__, "read_objects.sh"), 60.0)
READ_HOST_SETTINGS = define("host-settings", script(__file__, "read_host_settings.sh"), 60.0)
RENDER = define("render", script(__file__, "render.sh"), 120.0)
DRY_RUN = define("dry-run", script(__file__, "dry_run.sh"), 60.0)

#: The file that kubeadm rewrites in each upgrade. A kubelet may read another one, which then stays as it is.
KUBELET_CONFIG = "/var/lib/kubelet/config.yaml"
_MANIFEST_PATHS = {name: f"{STATIC_POD_DIRECTORY}/{name}.yaml" for name in STATIC_PODS}
#: Source: kubeadm 1.34, `GetAPIEndpoint`: an upgrade takes the node's address from this annotation.
_ENDPOINT_ANNOTATION = "kubeadm.kubernetes.io/kube-apiserver.advertise-address.endpoint"
#: klog's info and warning lines, and kubeadm's hint about stack traces.
_LOG_LINE = re.compile(r"[IW]\d{4} |To see the stack")
_MAX_ERROR_LENGTH = 400
#: What a ClusterConfiguration adds to a static pod. Source: kubeadm.k8s.io/v1beta4, `ControlPlaneComponent`.
_EXTRAS = ("extraArgs", "extraVolumes", "extraEnvs")


@dataclass(frozen=True, slots=True)
class NodeFiles:
    """The files of a node that kubeadm writes or reads in an upgrade."""

    manifests: Mapping[str, Manifest]
    kubelet: Document | None  # None if the node does not use kubeadm's file, or the file is not valid
    user_patches: PatchFiles = field(default_factory=dict)
    saved_patches: PatchFiles | None = None  # those in `patches.SAVED_PATCH_DIR`; None if it does not exist

    @property
    def documents(self) -> dict[str, Document]:
        """The static pods and the kubelet's configuration, by target."""
        pods = {name: manifest.document for name, manifest in self.manifests.items() if manifest.container}
        return pods if self.kubelet is None else {**pods, KUBELET: self.kubelet}


def read_files(reader: ClusterReader, node: str, user_patch_dir: str = "") -> NodeFiles:
    """Read a node's files. Raise FactUnreadable if the user's own patch directory does not exist.

    `user_patch_dir` is the value of `--patches`. It may also point at the patches that the last upgrade saved.
    """
    user_patch_dir = user_patch_dir.rstrip("/")
    is_separate_directory = user_patch_dir not in ("", patches.SAVED_PATCH_DIR)
    paths = [*_MANIFEST_PATHS.values(), KUBELET_CONFIG, patches.SAVED_PATCH_DIR]
    if is_separate_directory:
        paths.append(user_patch_dir)
    parts = sections(reader.ask(node, READ_FILES, *paths))
    if is_separate_directory and _is_missing(parts, user_patch_dir):
        raise FactUnreadable(
            f"{node} has no directory {user_patch_dir}",
            remedy=f"kubeadm reads --patches on every node, so create it on {node}, even if it stays empty",
        )
    files = _texts_by_path(parts)
    uses_kubeadms_file = reader.layout(node).kubelet_config == KUBELET_CONFIG
    has_saved_patches = not _is_missing(parts, patches.SAVED_PATCH_DIR)
    return NodeFiles(
        manifests={name: Manifest(path, files[path]) for name, path in _MANIFEST_PATHS.items() if path in files},
        kubelet=load_yaml_mapping(files.get(KUBELET_CONFIG, "")) if uses_kubeadms_file else None,
        user_patches=_user_patches(user_patch_dir, files),
        saved_patches=_files_in(patches.SAVED_PATCH_DIR, files) if has_saved_patches else None,
    )


def _user_patches(user_patch_dir: str, files: Mapping[str, str]) -> PatchFiles:
    if not user_patch_dir:
        return {}
    found = _files_in(user_patch_dir, files)
    if user_patch_dir == patches.SAVED_PATCH_DIR:  # it also contains the generated patches of the last upgrade
        return {name: text for name, text in found.items() if not patches.is_generated(name)}
    return found


def read_file(reader: ClusterReader, node: str, path: str) -> str:
    """Return the text of a YAML or JSON file; "" if there is none."""
    return read_directory(reader, node, path).get(path, "")


def exists(reader: ClusterReader, node: str, path: str) -> bool:
    return not _is_missing(sections(reader.ask(node, READ_FILES, path)), path)


def read_directory(reader: ClusterReader, node: str, path: str) -> dict[str, str]:
    """Return the texts of the YAML and JSON files below a path."""
    return _texts_by_path(sections(reader.ask(node, READ_FILES, path)))


def _texts_by_path(parts: Sections) -> dict[str, str]:
    """Return the texts of the files by path. The first line of each section is the path."""
    files = {}
    for section in parts.get("file", ()):
        path, _, text = section.text.partition("\n")
        files[path] = text
    return files


def _is_missing(parts: Sections, path: str) -> bool:
    # A section's heading is split at spaces, and so is a path in it.
    return any(section.fields == tuple(path.split()) for section in parts.get("missing", ()))


def _files_in(directory: str, files: Mapping[str, str]) -> dict[str, str]:
    """Return the files in a directory, by their relative paths."""
    prefix = f"{directory}/"
    return {path.removeprefix(prefix): f"{text}\n" for path, text in files.items() if path.startswith(prefix)}


@dataclass(frozen=True, slots=True)
class HostSettings:
    """What an upgrade changes on a host, or depends on, besides its `NodeFiles`."""

    uses_resolved: bool = False  # systemd-resolved is active
    has_resolved_conf: bool = True  # its resolv.conf exists
    kubelet_flags: Mapping[str, str] = field(default_factory=dict)  # those in kubeadm-flags.env, with their dashes
    instance_config: Document = field(default_factory=dict)  # the settings that kubeadm 1.34 keeps for each node
    kubeconfigs: Mapping[str, Document] = field(default_factory=dict)  # by file name, without credentials
    edited_units: Mapping[str, str] = field(default_factory=dict)  # path -> checksum, unless a file in /etc hides it

    @property
    def documents(self) -> dict[str, Document]:
        # The edited systemd files are left out: `SaveOriginals` checks them before a package replaces them.
        return {KUBELET_FLAGS: self.kubelet_flags, KUBECONFIGS: self.kubeconfigs}


def read_host_settings(reader: ClusterReader, node: str) -> HostSettings:
    parts = sections(reader.ask(node, READ_HOST_SETTINGS))
    arguments = re.search(r'(?m)^KUBELET_KUBEADM_ARGS=["\']?(.*?)["\']?\s*$', parts.text("flags"))
    kubeconfigs = {each.fields[0]: load_yaml_mapping(each.text) or {} for each in parts.get("kubeconfig", ())}
    return HostSettings(
        uses_resolved="resolved" in parts,
        has_resolved_conf="resolv-conf" in parts,
        kubelet_flags={f"--{name}": value for name, value in parse_flags(arguments[1].split() if arguments else ())},
        instance_config=load_yaml_mapping(parts.text("instance")) or {},
        kubeconfigs={name: _without_users(config) for name, config in kubeconfigs.items()},
        edited_units={each.fields[0]: each.text.partition(" ")[0] for each in parts.get("edited", ())},
    )


def _without_users(kubeconfig: Document) -> Document:
    return {key: kubeconfig.get(key) for key in ("clusters", "contexts", "current-context")}


def read_all_objects(reader: ClusterReader, node: str) -> dict[str, Document]:
    """Return the objects that an upgrade writes, by target; an empty document for one that does not exist."""
    found: dict[str, Document] = {}
    for namespace, targets in objects.targets_by_namespace().items():
        parts = sections(reader.ask(node, READ_OBJECTS, namespace, *map(objects.reference_of, targets)))
        if "objects" not in parts:
            raise FactUnreadable(
                f"kubectl on {node} cannot read kubeadm's objects in {namespace}",
                remedy=f"check on {node}: sudo kubectl --kubeconfig /etc/kubernetes/admin.conf get nodes",
            )
        found |= {target: {} for target in targets} | _parse_json_objects(parts.text("objects"))
    return found


def _parse_json_objects(text: str) -> dict[str, Document]:
    """Parse what kubectl prints for several objects: a List, or one document after another."""
    found: dict[str, Document] = {}
    while text := text.lstrip():
        document, end = json.JSONDecoder().raw_decode(text)
        text = text[end:]
        items = document["items"] if document["kind"] == "List" else [document]
        found |= {objects.target_of(item): item for item in items}
    return found


def dry_run_replace(
    reader: ClusterReader, node: str, documents: Mapping[str, Document]
) -> tuple[dict[str, Document], dict[str, str]]:
    """Return objects as the API server would store them, and why it would reject the others, both by target."""
    if not documents:
        return {}, {}
    items = [{**each, "metadata": {**each["metadata"], "resourceVersion": ""}} for each in documents.values()]
    listed = json.dumps({"apiVersion": "v1", "kind": "List", "items": items}, default=str)
    stored = _parse_json_objects(_ask_with_input(reader, node, DRY_RUN, ["replace"], listed.encode()).text("object"))
    rejected = {}
    for target, item in zip(documents, items, strict=True):
        if target not in stored:  # alone, so that the error is its own
            accepted, rejected[target] = dry_run(reader, node, item, "replace")
            stored |= {target: accepted} if accepted else {}
    return stored, {target: why for target, why in rejected.items() if why}


def dry_run(reader: ClusterReader, node: str, document: Document, *arguments: str) -> tuple[Document | None, str]:
    """Return an object as the API server would store it after a kubectl command, or None and why it would not."""
    parts = _ask_with_input(reader, node, DRY_RUN, arguments, json.dumps(document, default=str).encode())
    if stored := parts.text("object"):
        return json.loads(stored), ""
    errors = [line for line in parts.text("errors").splitlines() if not line.startswith("Warning:")]
    words = [word for line in errors for word in line.split()]
    return None, without_passwords(" ".join(words)) or "no response"


@dataclass(frozen=True, slots=True)
class Kubeadm:
    """The kubeadm of one control plane node."""

    reader: ClusterReader
    node: str
    version: str
    configuration: str  # the ClusterConfiguration, as YAML
    api_server: Manifest  # the node's current one

    @property
    def minor(self) -> tuple[int, int]:
        """Its major and minor version."""
        version = parse(self.version)
        if version is None:
            raise FactUnreadable(f"kubeadm on {self.node} reports no version", remedy="run there: kubeadm version")
        return version.major_minor

    def render(self, targets: Iterable[str], files: PatchFiles, *, extras: bool = True) -> dict[str, Document]:
        """Return what kubeadm would write with these patches. Raise FactUnreadable if it fails.

        An addon comes with all its objects. Without `extras`, the flags, volumes and variables of the
        ClusterConfiguration are left out.
        """
        # render.sh has no phase for the kubelet. `patches.patched_kubelet` computes its configuration instead.
        targets = [target for target in targets if target in (*STATIC_PODS, *ADDONS)]
        if not targets:
            return {}
        inputs = {f"patches/{name}": text for name, text in files.items()}
        inputs["configuration.yaml"] = self._configuration_file(extras=extras)
        # Source: kubeadm 1.21: v1beta2 has no field for the patches.
        inputs["patches-flag"] = "--experimental-patches=patches" if self.minor < (1, 22) else ""
        phases = dict.fromkeys("control-plane" if target in CONTROL_PLANE else target for target in targets)
        parts = _ask_with_input(self.reader, self.node, RENDER, phases, archive.pack(inputs))
        documents = {name: manifest.document for name, manifest in parse_manifests(parts.get("manifest", ())).items()}
        addon_objects: dict[str, Document] = {}
        for section in parts.get("addon", ()):
            addon_objects |= _parse_objects(section.text)
        documents |= addon_objects
        if "failed" in parts or not all(documents.get(target) for target in targets):
            raise FactUnreadable(
                f"kubeadm on {self.node} cannot write the new manifests: {_kubeadm_error(parts.text('failed'))}",
                remedy="fix kubeadm's ClusterConfiguration or the patches",
            )
        return {target: documents[target] for target in targets} | addon_objects

    def has_extras(self, targets: Iterable[str]) -> bool:
        """Return whether the ClusterConfiguration may add something to one of these targets."""
        components = _components(load_yaml_mapping(self.configuration) or {})
        configures_extras = any(key in component for component in components for key in _EXTRAS)
        static_pods = set(targets) - {KUBELET, *ADDONS}
        return configures_extras and bool(static_pods)

    def _configuration_file(self, *, extras: bool) -> str:
        cluster = load_yaml_mapping(self.configuration) or {}
        cluster["kubernetesVersion"] = self.version
        _convert_for_older_kubeadm(cluster, self.minor)
        if not extras:
            _remove_extras(cluster)
        init_configuration = {
            "apiVersion": cluster.get("apiVersion"),
            "kind": "InitConfiguration",
            "localAPIEndpoint": self._api_endpoint(),
            # With a socket, kubeadm does not look for one, which fails on a host with two container runtimes.
            "nodeRegistration": {"name": self.node, "criSocket": "unix:///var/run/containerd/containerd.sock"},
            "patches": {"directory": "patches"},
        }
        return yaml.safe_dump_all([cluster, init_configuration])

    def _api_endpoint(self) -> dict[str, object]:
        annotations = self.api_server.metadata.get("annotations") or {}
        address, _, port = str(annotations.get(_ENDPOINT_ANNOTATION, "")).rpartition(":")
        return {
            "advertiseAddress": address.strip("[]") or self.api_server.flag("advertise-address"),
            "bindPort": int(port) if port.isdigit() else api_port(self.api_server.flags),
        }


def _components(cluster: Document) -> list[dict[str, Any]]:
    """Return the sections of a ClusterConfiguration that configure a static pod."""
    control_plane = [cluster.get(name) for name in ("apiServer", "controllerManager", "scheduler")]
    local_etcd = (cluster.get("etcd") or {}).get("local")
    return [component for component in (*control_plane, local_etcd) if isinstance(component, dict)]


def _convert_for_older_kubeadm(cluster: dict[str, Any], kubeadm: tuple[int, int]) -> None:
    """Undo the conversion to a newer API version. The first control plane node's upgrade stores it for all others."""
    # Source: kubeadm 1.22 introduced v1beta3, and 1.31 v1beta4, in which `extraArgs` is a list. Unknown fields only
    # cause warnings.
    if kubeadm < (1, 31) and cluster.get("apiVersion") == "kubeadm.k8s.io/v1beta4":
        cluster["apiVersion"] = "kubeadm.k8s.io/v1beta3"
        for component in _components(cluster):
            component["extraArgs"] = {arg["name"]: arg.get("value", "") for arg in component.get("extraArgs") or ()}
    if kubeadm < (1, 22):
        cluster["apiVersion"] = "kubeadm.k8s.io/v1beta2"


def _remove_extras(cluster: Document) -> None:
    for component in _components(cluster):
        for key in _EXTRAS:
            component.pop(key, None)


def _ask_with_input(reader: ClusterReader, node: str, query: Query, args: Iterable[str], stdin: bytes) -> Sections:
    with tempfile.NamedTemporaryFile(prefix="orchestrator-input-") as file:
        file.write(stdin)
        file.flush()
        return sections(reader.ask(node, query, *args, stdin=Path(file.name)))


def _parse_objects(printed: str) -> dict[str, Document]:
    """Return the objects of an addon by target. kubeadm prints no line break after `---`."""
    _before_first_document, *texts = re.split(r"^---", printed, flags=re.MULTILINE)
    documents = (load_yaml_mapping(text) or {} for text in texts)
    return {objects.target_of(document): document for document in documents if document.get("kind")}


def _kubeadm_error(output: str) -> str:
    """Return kubeadm's message without its log lines, and without the patch that it quotes."""
    lines = [line for line in output.splitlines() if line.strip() and not _LOG_LINE.match(line)]
    if lines and "patch" in lines[0]:  # the patch follows on its own lines, and then the cause after a colon
        lines = [lines[0], *(line.removeprefix(": ") for line in lines[1:] if line.startswith(": "))]
    return without_passwords(" ".join(lines))[:_MAX_ERROR_LENGTH] or NO_MESSAGE
