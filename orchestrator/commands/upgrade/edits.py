"""Read the manual edits of a cluster before an upgrade: the files of its nodes, and kubeadm's objects.

A manual edit is a setting that differs from what kubeadm would write. It is keepable if the upgrade can repeat it.
"""

from __future__ import annotations

import itertools
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, replace

from orchestrator.cluster.facts.host import HostFacts
from orchestrator.cluster.facts.kubeadm import CONTROL_PLANE, disables, load_yaml_mapping
from orchestrator.cluster.facts.services import API_SERVER
from orchestrator.cluster.protocols import ClusterReader
from orchestrator.commands.upgrade.facts import ADDON_SECTIONS, ClusterEdits, UpgradeFacts
from orchestrator.commands.upgrade.kubeadm.plan import UpgradeNode
from orchestrator.engine import journal, runs
from orchestrator.engine.parallel import run_all
from orchestrator.errors import FactUnreadable, HostError
from orchestrator.formats.addresses import is_loopback_url
from orchestrator.kube.versions import UpgradePath, Version, parse
from orchestrator.maintenance.kubeadm.edits import objects, queries, survey
from orchestrator.maintenance.kubeadm.edits.patches import PatchFiles, can_patch
from orchestrator.maintenance.kubeadm.edits.put_back_steps import PutBackEdits
from orchestrator.maintenance.kubeadm.edits.settings import ADDONS, KUBELET, UNITS, Edit, as_manifest
from orchestrator.maintenance.kubeadm.edits.steps import KeptEdit
from orchestrator.maintenance.kubeadm.edits.survey import FoundEdits
from orchestrator.maintenance.kubeadm.edits.unplanned import Setting
from orchestrator.maintenance.preflight import Check, Finding, Severity
from orchestrator.messages import suggest

EDITS_NOT_PUT_BACK = Check(
    "EditsNotPutBack", Severity.ERROR, "an interrupted upgrade has yet to put back edits that kubeadm has overwritten"
)

#: Source: kubeadm 1.32, `cmd/phases/upgrade/addons.go`. Before, `disabled` had no effect on an upgrade.
_SKIPS_DISABLED_SINCE = (1, 32)
#: Source: kubeadm's default for ClusterConfiguration.imageRepository.
_IMAGE_REPOSITORY = "registry.k8s.io"


@dataclass(frozen=True, slots=True)
class _AddonReference:
    """A control plane node whose kubeadm can be asked which addons it would install."""

    host: HostFacts
    kubeadm: queries.Kubeadm
    kubeadm_version: Version
    user_patches: PatchFiles


@dataclass(frozen=True, slots=True)
class _ComparedNode:
    edits: FoundEdits
    reference: _AddonReference | None = None  # only for a control plane node that was compared without problems


def read_edits(
    reader: ClusterReader,
    hosts: Sequence[HostFacts],
    cluster_configuration_yaml: str,
    upgrade_path: UpgradePath,
    patches_dir: str,
) -> ClusterEdits:
    """Compare the hosts that are upgraded with what kubeadm would write.

    If a control plane node is among them, also compare the objects, and give kubeadm's health check Job a dry run.
    """
    kubelet_config = reader.component_configuration("kubelet")
    by_name = {host.node: host for host in hosts}
    nodes = run_all(by_name, lambda name: _compare_node(reader, by_name[name], kubelet_config or "", patches_dir))
    found = {name: node.edits for name, node in nodes.items()}
    if not all(can_patch(KUBELET, hop.to.major_minor) for hop in upgrade_path):
        found = {name: _without_kubelet_patches(each) for name, each in found.items()}
    edits = ClusterEdits(nodes=found, kubelets_compared=kubelet_config is not None)

    references = [node.reference for node in nodes.values() if node.reference]
    if not references:
        return edits
    oldest = min(references, key=lambda each: each.kubeadm_version)  # the closest to the addons' version
    try:
        with_addons = _with_addons(reader, edits, oldest, cluster_configuration_yaml, upgrade_path)
        return replace(with_addons, rejected_job=_try_health_check_job(reader, oldest.host, cluster_configuration_yaml))
    except (FactUnreadable, HostError) as err:
        return replace(edits, addons=FoundEdits(problem=str(err)))


def _compare_node(reader: ClusterReader, host: HostFacts, kubelet_config: str, patches_dir: str) -> _ComparedNode:
    try:
        files = queries.read_files(reader, host.node, patches_dir)
        settings = queries.read_host_settings(reader, host.node)
        kubelet_edits = survey.compare_kubelet(files, kubelet_config, settings) | survey.compare_units(settings)
        kubelet_edits = replace(kubelet_edits, has_resolved_conf=settings.has_resolved_conf)
        if not host.control_plane:
            return _ComparedNode(kubelet_edits)
        kubeadm_version = host.kubeadm
        if kubeadm_version is None or _is_older_than_api_server(kubeadm_version, host):
            return _ComparedNode(kubelet_edits | _unusable_kubeadm(host))
        kubeadm = survey.kubeadm_of(reader, host.node, str(kubeadm_version), files)
        pod_edits = survey.compare_static_pods(kubeadm, files)
    except (FactUnreadable, HostError) as err:
        return _ComparedNode(FoundEdits(problem=str(err), remedy=err.remedy))
    edits = pod_edits | kubelet_edits  # static pod edits are shown first
    if edits.problem:
        return _ComparedNode(edits)
    return _ComparedNode(edits, _AddonReference(host, kubeadm, kubeadm_version, files.user_patches))


def _without_kubelet_patches(found: FoundEdits) -> FoundEdits:
    """Mark the kubelet's edits as unkeepable, for a kubeadm that is too old to patch its configuration."""
    lost = [edit for edit in found.keepable if edit.target == KUBELET]
    planned = {target: document for target, document in found.planned.items() if target == KUBELET}
    return replace(found, unkeepable=(*found.unkeepable, *lost), with_edits={**found.with_edits, **planned})


def _is_older_than_api_server(version: Version, host: HostFacts) -> bool:
    return host.api_server_version is not None and version.major_minor < host.api_server_version.major_minor


def _unusable_kubeadm(host: HostFacts) -> FoundEdits:
    return FoundEdits(
        problem=f"kubeadm is {host.kubeadm or 'not installed'}, but the API server is {host.api_server_version}",
        remedy=f"install kubeadm {host.api_server_version} on {host.node}",
    )


def _with_addons(
    reader: ClusterReader,
    edits: ClusterEdits,
    reference: _AddonReference,
    cluster_configuration_yaml: str,
    upgrade_path: UpgradePath,
) -> ClusterEdits:
    """Add how CoreDNS, kube-proxy and kubeadm's other objects differ from what it would write."""
    current = queries.read_all_objects(reader, reference.host.node)
    disabled = {name for name, section in ADDON_SECTIONS.items() if disables(cluster_configuration_yaml, section)}
    # Source: kubeadm 1.20 to 1.31, `postupgrade.go`: it skips an addon without a ConfigMap, whatever `disabled` says.
    left_out = set(disabled)
    if all(hop.to.major_minor < _SKIPS_DISABLED_SINCE for hop in upgrade_path):
        left_out = {name for name in ADDONS if not current[f"configmap/{name}"]}
    unexpectedly_absent = tuple(name for name in ADDONS if not current[name] and name not in left_out)

    # An addon that is disabled for kubeadm may still be installed: Kubespray brings its own CoreDNS.
    untouched = disabled if _kubeadm_skips_disabled_addons(upgrade_path) else set()
    overwritten = [name for name in ADDONS if current[name] and name not in untouched]
    comparison, rejected = survey.compare_objects(reference.kubeadm, current, overwritten, reference.user_patches)
    always_kept = tuple(edit for edit in comparison.edits if _is_local_proxy_server(edit))
    others = replace(comparison, edits=tuple(edit for edit in comparison.edits if edit not in always_kept))
    return replace(
        edits, addons=others, always_kept=always_kept, absent_addons=unexpectedly_absent, rejected_addons=rejected
    )


def _is_local_proxy_server(edit: Edit) -> bool:
    """Whether kube-proxy reaches the API through a load balancer on each node, which needs no `--keep-edits`.

    Source: Kubespray, `roles/kubernetes/kubeadm/tasks/main.yml`, points it to loopback after each upgrade: kubeadm's
    endpoint is only the first control plane node, a single point of failure.
    """
    return edit.target == objects.PROXY_CONFIG_MAP and edit.path[-1] == "server" and is_loopback_url(str(edit.value))


def _kubeadm_skips_disabled_addons(upgrade_path: UpgradePath) -> bool:
    return all(hop.to.major_minor >= _SKIPS_DISABLED_SINCE for hop in upgrade_path)


def _try_health_check_job(reader: ClusterReader, host: HostFacts, cluster_configuration_yaml: str) -> str:
    """Return why the API server would reject the Job that kubeadm uses as a health check; "" if it accepts it."""
    # Source: kubeadm 1.37, `phases/upgrade/health.go`, `createJob`. The Job controller creates the pod.
    repository = (load_yaml_mapping(cluster_configuration_yaml) or {}).get("imageRepository") or _IMAGE_REPOSITORY
    tag = newest_pause_tag(host.images)
    name = "upgrade-health-check"
    metadata = {"name": f"{name}-0", "namespace": "kube-system"}
    spec = {
        "restartPolicy": "Never",
        "securityContext": {"runAsUser": 999, "runAsGroup": 999, "runAsNonRoot": True},
        "tolerations": [{"key": "node-role.kubernetes.io/control-plane", "effect": "NoSchedule"}],
        "containers": [{"name": name, "image": f"{repository}/pause:{tag}", "args": ["-v"]}],
    }
    job_spec = {"backoffLimit": 0, "template": {"spec": spec}}
    job = {"apiVersion": "batch/v1", "kind": "Job", "metadata": metadata, "spec": job_spec}
    pod = {"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec}
    controller = "--as=system:serviceaccount:kube-system:job-controller"
    _, error = queries.dry_run(reader, host.node, job, "create")
    if not error:
        _, error = queries.dry_run(reader, host.node, pod, "create", controller)
    return error


def newest_pause_tag(images: Iterable[str]) -> str:
    """Return the tag of the newest pause image. A tag that is not a version counts as the oldest."""
    tags = sorted(image.rpartition(":")[2] for image in images if "/pause:" in image)
    return max(tags, key=lambda tag: parse(tag) or Version(0, 0, 0), default="latest")


def edits_not_put_back(server: str) -> Iterator[Finding]:
    """Find an interrupted upgrade whose kubeadm may have overwritten edits. A new plan would no longer see them."""
    run_id = runs.resumable("upgrade", server, even_abandoned=True)
    if not run_id:
        return
    run = journal.read(runs.directory(run_id))
    for kubeadm, step in itertools.pairwise(run.plan.steps()):
        if step.action == PutBackEdits.name and kubeadm.id in run.history and step.id not in run.done:
            text = f"run {run_id} stopped before it had put back manual edits, which a new run would lose"
            remedy = f"resume it: {suggest.orchestrator('resume', run_id)}"
            if run.abandoned:
                remedy = f"repeat the edits by hand, then run: {suggest.orchestrator('undo', run_id, '--abandon')}"
            yield EDITS_NOT_PUT_BACK.finding(step.node, text, remedy)


# ---- apply the edits to the plan ------------------------------------------------------------------------------------


def with_edits(node: UpgradeNode, edits: ClusterEdits, *, keeps_edits: bool) -> UpgradeNode:
    """Add what a node keeps, and what may change. Any control plane node may be the one that upgrades the addons."""
    own = edits.nodes.get(node.name)
    if own is None:
        return node
    found = own | edits.addons if node.control_plane else own
    kept = [*(found.keepable if keeps_edits else ()), *(edits.always_kept if node.control_plane else ())]
    announced = [Setting(each.target, each.path) for each in (*found.edits, *found.changes) if each not in kept]
    # The plan has said that it knows nothing about these, or that kubeadm would install them.
    unknown = [] if KUBELET in own.planned else [KUBELET]
    if node.control_plane:
        unknown += edits.rejected_addons
        unknown += [target for name in edits.absent_addons for target in (name, *objects.ADDON_OBJECTS[name])]
        unknown += [each for listed in objects.targets_by_namespace().values() for each in listed if found.problem]
    return replace(
        node,
        edits=tuple(KeptEdit.of(edit) for edit in kept if edit.target != UNITS),
        kept_units=tuple(edit.path[0] for edit in kept if edit.target == UNITS),
        edited_units=tuple(edit.path[0] for edit in own.edits if edit.target == UNITS),
        announced=None if own.problem else (*announced, *map(Setting, unknown)),
    )


def next_server_flags(facts: UpgradeFacts, node: str) -> tuple[str, ...]:
    """Return the flags of a node's API server after the upgrade; () if they are not known."""
    pod = facts.next_documents(node).get(API_SERVER)
    return tuple(f"--{name}={value}" for name, value in as_manifest(API_SERVER, pod).flags) if pod else ()


def kept_flags(edits: ClusterEdits) -> dict[str, tuple[str, ...]]:
    """Return the flags that any node has added to the API server, the controller manager or the scheduler."""
    flags: dict[str, set[str]] = {}
    for comparison in edits.nodes.values():
        for edit in comparison.keepable:
            if edit.target in CONTROL_PLANE and edit.flag and edit.value:
                values: list[str] = edit.value  # a flag may be repeated
                flags.setdefault(edit.target, set()).update(f"{edit.flag}={value}" for value in values)
    return {component: tuple(sorted(added)) for component, added in flags.items()}
