"""Find the manual edits of a node or of the addons, and check that patches can repeat them.

A *target* is a static pod, the kubelet or an addon. Its `planned` document is what kubeadm would write with the user's
configuration and patches, and its `default` document is what it would write without them.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Any

from orchestrator.cluster.facts.kubeadm import load_yaml_mapping
from orchestrator.cluster.protocols import ClusterReader
from orchestrator.errors import FactUnreadable
from orchestrator.maintenance.edits import patches, queries
from orchestrator.maintenance.edits.older_manifests import with_kubeadm_defaults_of
from orchestrator.maintenance.edits.patches import PatchFiles
from orchestrator.maintenance.edits.queries import Kubeadm, NodeFiles
from orchestrator.maintenance.edits.settings import ADDONS, KUBELET, Document, Edit, find_edits


@dataclass(frozen=True, slots=True)
class FoundEdits:
    """How the files of a node, or the addons, differ from what kubeadm would write."""

    edits: tuple[Edit, ...] = ()  # all that kubeadm would overwrite
    unkeepable: tuple[Edit, ...] = ()  # those among them that no patch can repeat
    planned: Mapping[str, Document] = field(default_factory=dict)  # what kubeadm would write, by target
    with_edits: Mapping[str, Document] = field(default_factory=dict)  # what it would write with patches for the edits
    problem: str = ""  # why the comparison is incomplete
    remedy: str = ""

    @property
    def keepable(self) -> tuple[Edit, ...]:
        """The edits that patches can repeat."""
        return tuple(edit for edit in self.edits if edit not in self.unkeepable)

    def __or__(self, other: FoundEdits) -> FoundEdits:
        """Combine the comparisons of different targets."""
        return FoundEdits(
            edits=(*self.edits, *other.edits),
            unkeepable=(*self.unkeepable, *other.unkeepable),
            planned={**self.planned, **other.planned},
            with_edits={**self.with_edits, **other.with_edits},
            problem=self.problem or other.problem,
            remedy=self.remedy or other.remedy,
        )


def kubeadm_of(reader: ClusterReader, node: str, version: str, files: NodeFiles) -> Kubeadm:
    """Return the kubeadm of a control plane node. `version` is that of the installed binary."""
    if "kube-apiserver" not in files.manifests:
        raise FactUnreadable(f"{node} has no kube-apiserver.yaml", remedy="move it back to /etc/kubernetes/manifests")
    return Kubeadm(reader, node, version, reader.kubeadm_configuration(), files.manifests["kube-apiserver"])


def compare_static_pods(kubeadm: Kubeadm, files: NodeFiles) -> FoundEdits:
    """Compare a node's static pods. They may be older than its kubeadm, as during an emulated upgrade."""
    current = {target: document for target, document in files.documents.items() if target != KUBELET}
    if invalid := sorted(files.manifests.keys() - current.keys()):
        return FoundEdits(problem=f"{invalid[0]}.yaml is not a valid pod")
    planned, default = _render_planned_and_default(kubeadm, current, files.user_patches)
    edits = []
    for target, pod in current.items():
        # Remove what differs only between kubeadm versions, so that it does not count as an edit.
        planned_pod = with_kubeadm_defaults_of(planned[target], pod)
        default_pod = with_kubeadm_defaults_of(default[target], pod)
        edits += find_edits(target, pod, planned_pod, default_pod)
    return _try_patches(kubeadm, FoundEdits(tuple(edits), planned=planned), files.user_patches)


def compare_kubelet(files: NodeFiles, kubelet_config_map: str) -> FoundEdits:
    """Compare a kubelet's configuration with the ConfigMap, from which kubeadm writes it."""
    # Source: kubeadm 1.34, `WriteKubeletConfigFiles`.
    default = load_yaml_mapping(kubelet_config_map)
    if files.kubelet is None or not default:
        return FoundEdits()
    try:
        planned = patches.patched_kubelet(default, files.user_patches)
    except ValueError as err:
        return FoundEdits(problem=str(err))
    edits = tuple(find_edits(KUBELET, files.kubelet, planned, default))
    with_edits = patches.patched_kubelet(planned, patches.patch_files(edits, planned={}, user_patches={}))
    return FoundEdits(edits, planned={KUBELET: planned}, with_edits={KUBELET: with_edits})


def compare_addons(
    kubeadm: Kubeadm, current: Mapping[str, Document], user_patches: PatchFiles
) -> tuple[FoundEdits, dict[str, str]]:
    """Compare addons. Also return addon name -> why the API server would reject kubeadm's manifest."""
    planned, default = _render_planned_and_default(kubeadm, current, user_patches)
    edits = []
    rejected = {}
    for name, addon in current.items():
        normalized_planned, error = _normalize_on_server(kubeadm, planned[name])
        if normalized_planned is None:
            rejected[name] = error
            continue
        if default[name] == planned[name]:
            normalized_default = normalized_planned
        else:
            accepted_default, _ = _normalize_on_server(kubeadm, default[name])
            normalized_default = accepted_default or normalized_planned
        edits += _addon_edits(name, addon, normalized_planned, normalized_default)
    return _try_patches(kubeadm, FoundEdits(tuple(edits), planned=planned), user_patches), rejected


def _normalize_on_server(kubeadm: Kubeadm, manifest: Document) -> tuple[Document | None, str]:
    """Have the API server fill in omitted fields, as it did for the live addon. If it refuses, return None and why."""
    return queries.dry_run(kubeadm.reader, kubeadm.node, manifest, "replace")


def _addon_edits(name: str, addon: Document, planned: Document, default: Document) -> list[Edit]:
    differences = find_edits(name, addon, planned, default)
    is_other_version = any(edit.name == "image" for edit in differences)
    if is_other_version:  # then it also differs wherever kubeadm's template has changed
        return [edit for edit in differences if _is_set_by_hand(edit, addon)]
    return differences


def render_with_patches(
    kubeadm: Kubeadm, edits: Sequence[Edit], files: PatchFiles
) -> tuple[dict[str, Document], list[Edit]]:
    """Have kubeadm apply patches. Return its documents, and the edits that they lack."""
    rendered = kubeadm.render(dict.fromkeys(edit.target for edit in edits), files)
    checkable = [edit for edit in edits if edit.target != KUBELET]  # `render` leaves out the kubelet
    return rendered, [edit for edit in checkable if not edit.is_present_in(rendered[edit.target])]


def read_documents(reader: ClusterReader, node: str, files: NodeFiles, targets: Iterable[str]) -> dict[str, Document]:
    """Return a node's documents, and the addons if they are among the targets."""
    addons = queries.read_addons(reader, node) if set(targets) & set(ADDONS) else {}
    return files.documents | {name: addon for name, addon in addons.items() if addon}


def _render_planned_and_default(
    kubeadm: Kubeadm, targets: Iterable[str], user_patches: PatchFiles
) -> tuple[dict[str, Document], dict[str, Document]]:
    """Return what kubeadm would write with the user's configuration and patches, and without them."""
    planned = kubeadm.render(targets, user_patches)
    if user_patches or kubeadm.has_extras(targets):
        return planned, kubeadm.render(targets, files={}, extras=False)
    return planned, planned


def _try_patches(kubeadm: Kubeadm, comparison: FoundEdits, user_patches: PatchFiles) -> FoundEdits:
    """Find the edits that no patch can repeat. Raise FactUnreadable if kubeadm fails for another reason."""
    tester = _PatchTester(kubeadm, comparison.planned, user_patches)
    rejected = []
    try:
        rendered, silently_dropped = tester.render(comparison.edits)
    except FactUnreadable:
        # One value of the wrong type fails all patches, so try each edit alone to find the culprits.
        rejected = [edit for edit in comparison.edits if tester.is_rejected(edit)]
        rendered, silently_dropped = tester.render([edit for edit in comparison.edits if edit not in rejected])
    return replace(comparison, unkeepable=(*rejected, *silently_dropped), with_edits={**comparison.planned, **rendered})


@dataclass(frozen=True, slots=True)
class _PatchTester:
    """Lets kubeadm apply the patches for some of the edits."""

    kubeadm: Kubeadm
    planned: Mapping[str, Document]
    user_patches: PatchFiles

    def render(self, edits: Sequence[Edit]) -> tuple[dict[str, Document], list[Edit]]:
        return render_with_patches(self.kubeadm, edits, patches.patch_files(edits, self.planned, self.user_patches))

    def is_rejected(self, edit: Edit) -> bool:
        try:
            self.render([edit])
        except FactUnreadable:
            self.kubeadm.render([edit.target], self.user_patches)  # raises if kubeadm also fails without the edit
            return True
        return False


def _is_set_by_hand(edit: Edit, addon: Document) -> bool:
    """Return whether a field manager other than kubeadm owns the edited setting."""
    entries = (entry for entry in addon["metadata"].get("managedFields") or () if entry.get("manager") != "kubeadm")
    return any(_owns(entry["fieldsV1"], edit.path) for entry in entries if entry.get("fieldsV1"))


def _owns(fields: Mapping[str, Any], path: Sequence[str]) -> bool:
    # Source: Kubernetes' documentation, "Server-Side Apply": `f:NAME` is a field, `k:{…}` an item of a list, and a
    # field without children is owned as a whole.
    if not path or not fields:
        return True
    first, *rest = path
    if not first.startswith("["):
        keys = [f"f:{first}"]
    elif any(key.startswith('k:{"name":') for key in fields):
        item_name = first[1:-1]
        keys = [f'k:{{"name":"{item_name}"}}']
    else:  # mounts and ports are not keyed by name, so any item may be the one
        keys = [key for key in fields if key.startswith("k:")]
    return any(_owns(fields[key], rest) for key in keys if key in fields)
