"""Find the manual edits of a node or of the objects, and check that patches can repeat them.

A *target* is a static pod, the kubelet or an object. Its `planned` document is what kubeadm would write with the user's
configuration and patches, and its `default` document is what it would write without them.
"""

from __future__ import annotations

import copy
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace

from orchestrator.cluster.facts.kubeadm import load_yaml_mapping
from orchestrator.cluster.protocols import ClusterReader
from orchestrator.errors import FactUnreadable
from orchestrator.maintenance.kubeadm.edits import objects, patches, queries
from orchestrator.maintenance.kubeadm.edits.older_addons import find_older, is_from_old_template
from orchestrator.maintenance.kubeadm.edits.older_manifests import with_kubeadm_defaults_of
from orchestrator.maintenance.kubeadm.edits.patches import PatchFiles
from orchestrator.maintenance.kubeadm.edits.queries import HostSettings, Kubeadm, NodeFiles
from orchestrator.maintenance.kubeadm.edits.settings import (
    KUBE_PROXY,
    KUBELET,
    RUNTIME_ENDPOINT,
    RUNTIME_ENDPOINT_FLAG,
    UNITS,
    Document,
    Edit,
    component_container,
    find_overwritten,
    is_object,
)

SYSTEMD_RESOLV_CONF = "/run/systemd/resolve/resolv.conf"


@dataclass(frozen=True, slots=True)
class FoundEdits:
    """How the files of a node, or the objects, differ from what kubeadm would write."""

    edits: tuple[Edit, ...] = ()  # all that kubeadm would overwrite
    unkeepable: tuple[Edit, ...] = ()  # those among them that cannot be repeated
    changes: tuple[Edit, ...] = ()  # unedited settings that kubeadm's configuration or a patch would change
    current: Mapping[str, Document] = field(default_factory=dict)  # by target
    planned: Mapping[str, Document] = field(default_factory=dict)  # what kubeadm would write, by target
    with_edits: Mapping[str, Document] = field(default_factory=dict)  # what it would write with patches for the edits
    has_resolved_conf: bool = True  # the node has `SYSTEMD_RESOLV_CONF`
    problem: str = ""  # why the comparison is incomplete
    remedy: str = ""

    @property
    def keepable(self) -> tuple[Edit, ...]:
        """The edits that an upgrade can repeat."""
        return tuple(edit for edit in self.edits if edit not in self.unkeepable)

    def __or__(self, other: FoundEdits) -> FoundEdits:
        """Combine the comparisons of different targets."""
        return FoundEdits(
            edits=(*self.edits, *other.edits),
            unkeepable=(*self.unkeepable, *other.unkeepable),
            changes=(*self.changes, *other.changes),
            current={**self.current, **other.current},
            planned={**self.planned, **other.planned},
            with_edits={**self.with_edits, **other.with_edits},
            has_resolved_conf=self.has_resolved_conf and other.has_resolved_conf,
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
    changes = []
    for target, pod in current.items():
        # Remove what differs only between kubeadm versions, so that it does not count as an edit.
        planned_pod = with_kubeadm_defaults_of(planned[target], pod)
        default_pod = with_kubeadm_defaults_of(default[target], pod)
        edited, changed = find_overwritten(target, pod, planned_pod, default_pod)
        edits += edited
        changes += changed
    found = FoundEdits(tuple(edits), changes=tuple(changes), current=current, planned=planned)
    return _try_patches(kubeadm, found, files.user_patches)


def compare_kubelet(files: NodeFiles, kubelet_config_map: str, host: HostSettings | None = None) -> FoundEdits:
    """Compare a kubelet's configuration with the ConfigMap, from which kubeadm writes it."""
    default = load_yaml_mapping(kubelet_config_map)
    if files.kubelet is None or not default:
        return FoundEdits()
    host = host or HostSettings()
    try:
        planned = patches.patched_kubelet(_with_kubeadms_settings(default, host), files.user_patches)
    except ValueError as err:
        return FoundEdits(problem=str(err))
    # Source: kubeadm 1.34, `WriteKubeletConfigFiles`: the endpoint moves from the flag to instance-config.yaml, which
    # is applied after the patches.
    planned = {**planned, **host.instance_config}
    has_own_endpoint = files.kubelet.get(RUNTIME_ENDPOINT[0]) and RUNTIME_ENDPOINT_FLAG not in host.kubelet_flags

    def relevant(found: list[Edit]) -> tuple[Edit, ...]:
        return tuple(each for each in found if has_own_endpoint or each.path != RUNTIME_ENDPOINT)

    edits, changes = map(relevant, find_overwritten(KUBELET, files.kubelet, planned, default))
    return FoundEdits(
        edits,
        unkeepable=tuple(edit for edit in edits if edit.path[0] in host.instance_config),
        changes=changes,
        current={KUBELET: files.kubelet},
        planned={KUBELET: planned},
        with_edits={KUBELET: patches.patched_kubelet(planned, patches.patch_files(edits, {}, user_patches={}))},
    )


def _with_kubeadms_settings(configuration: Document, host: HostSettings) -> Document:
    # Source: kubeadm 1.34, `componentconfigs`: `mutateResolverConfig`, and `Default`, which always turns rotation on.
    result = dict(configuration)
    if host.uses_resolved and "resolvConf" not in result:
        result["resolvConf"] = SYSTEMD_RESOLV_CONF
    if "rotateCertificates" in result:
        result["rotateCertificates"] = True
    return result


def compare_units(host: HostSettings) -> FoundEdits:
    """Return the packages' edited systemd files, which the new packages overwrite."""
    edits = tuple(Edit(UNITS, (path,), checksum, "the package's") for path, checksum in host.edited_units.items())
    return FoundEdits(edits, current={UNITS: host.edited_units})


def compare_objects(
    kubeadm: Kubeadm, current: Mapping[str, Document], addons: Sequence[str], user_patches: PatchFiles
) -> tuple[FoundEdits, dict[str, str]]:
    """Compare these addons, and the objects that belong to none. Also return why the API server would reject some."""
    # The control plane is rendered for its proxy variables.
    rendered, default = _render_planned_and_default(kubeadm, [*addons, "kube-apiserver"], user_patches)
    proxies = _proxy_variables(default.pop("kube-apiserver"))
    rendered = {target: document for target, document in rendered.items() if is_object(target)}
    planned = objects.with_carried_data(_with_proxies({**rendered, **objects.kubeadm_rbac()}, proxies), current)
    not_yet_created = objects.not_yet_created(current)
    planned = {target: each for target, each in planned.items() if target in current and target not in not_yet_created}

    # The API server fills in omitted fields, as it did for the live objects.
    existing = {target: document for target, document in planned.items() if current[target]}
    stored, rejected = queries.dry_run_replace(kubeadm.reader, kubeadm.node, existing)
    unpatched = {name: default[name] for name in addons if default[name] != rendered[name]}
    stored_default, _ = queries.dry_run_replace(kubeadm.reader, kubeadm.node, _with_proxies(unpatched, proxies))
    edits: list[Edit] = []
    changes: list[Edit] = []
    for target in (target for target in planned if target not in rejected):
        new = stored.get(target, planned[target])
        edited, changed = find_overwritten(target, current[target], new, stored_default.get(target, new))
        edits += edited
        changes += changed
    found = FoundEdits(without_old_templates(edits, current), changes=tuple(changes), current=current, planned=rendered)
    return _try_patches(kubeadm, found, user_patches), rejected


def _proxy_variables(pod: Document) -> list[Document]:
    return [each for each in component_container(pod).get("env") or () if each["name"].lower().endswith("_proxy")]


def _with_proxies(documents: Mapping[str, Document], proxies: Sequence[Document]) -> dict[str, Document]:
    """Add the variables that kubeadm gives to kube-proxy, but does not print. Source: 1.34, `createKubeProxyAddon`."""
    result = dict(documents)
    if KUBE_PROXY in result and proxies:
        result[KUBE_PROXY] = copy.deepcopy(result[KUBE_PROXY])
        container = result[KUBE_PROXY]["spec"]["template"]["spec"]["containers"][0]
        container["env"] = [*container.get("env", ()), *proxies]
    return result


def without_old_templates(edits: Sequence[Edit], current: Mapping[str, Document]) -> tuple[Edit, ...]:
    """An addon of another version also differs wherever kubeadm's template has changed. Those are not edits."""
    older = find_older(edits, current)
    return tuple(edit for edit in edits if not is_from_old_template(edit, older, current))


def render_with_patches(
    kubeadm: Kubeadm, edits: Sequence[Edit], files: PatchFiles
) -> tuple[dict[str, Document], list[Edit]]:
    """Have kubeadm apply patches. Return its documents, and the edits that they lack."""
    rendered = kubeadm.render(dict.fromkeys(edit.target for edit in edits), files)
    put_back = [edit for edit in edits if patches.is_put_back(edit.target, kubeadm.minor)]
    checkable = [edit for edit in edits if edit.target in rendered and edit not in put_back]
    dropped = [edit for edit in checkable if not edit.is_present_in(rendered[edit.target])]
    return rendered, dropped + [edit for edit in put_back if not patches.is_repeatable(edit)]


def read_documents(reader: ClusterReader, node: str, files: NodeFiles, targets: Iterable[str]) -> dict[str, Document]:
    """Return a node's documents, and the objects if one is among the targets and they can be read."""
    try:
        return files.documents | (queries.read_all_objects(reader, node) if any(map(is_object, targets)) else {})
    except FactUnreadable:
        return files.documents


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
