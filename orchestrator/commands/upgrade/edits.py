"""Read the manual edits of a cluster before an upgrade: static pods, kubelet configurations and addons.

A manual edit is a setting that differs from what kubeadm would write. It is keepable if a kubeadm patch can carry it
over. A `queries.Kubeadm` is the kubeadm of one node, which is asked what it would write.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, field, replace

from orchestrator.cluster.facts.host import HostFacts
from orchestrator.cluster.facts.kubeadm import CONTROL_PLANE, disables, load_configuration
from orchestrator.cluster.facts.services import API_SERVER
from orchestrator.cluster.protocols import ClusterReader
from orchestrator.commands.upgrade.kubeadm.plan import UpgradeNode
from orchestrator.commands.upgrade.preflight.facts import ADDON_SECTIONS, ClusterEdits, Situation
from orchestrator.engine.parallel import run_all
from orchestrator.errors import FactUnreadable, HostError
from orchestrator.kube.versions import UpgradePath
from orchestrator.maintenance.edits import queries, survey
from orchestrator.maintenance.edits.patches import PatchFiles
from orchestrator.maintenance.edits.settings import as_manifest
from orchestrator.maintenance.edits.steps import KeptEdit
from orchestrator.maintenance.edits.survey import FoundEdits

#: Source: kubeadm 1.32, `cmd/phases/upgrade/addons.go`. Before, `disabled` had no effect on an upgrade.
_SKIPS_DISABLED_SINCE = (1, 32)
#: Source: kubeadm's default for ClusterConfiguration.imageRepository.
_IMAGE_REPOSITORY = "registry.k8s.io"


@dataclass(frozen=True, slots=True)
class _ComparedNode:
    """The edits of a node. A control plane node also has what the comparison of the addons needs."""

    edits: FoundEdits
    kubeadm: queries.Kubeadm | None = None
    patches: PatchFiles = field(default_factory=dict)


def read_edits(
    reader: ClusterReader, hosts: Sequence[HostFacts], configuration: str, path: UpgradePath, patches: str
) -> ClusterEdits:
    """Compare the hosts that are upgraded, and the addons if a control plane node is among them."""
    kubelet = reader.component_configuration("kubelet")
    by_name = {host.node: host for host in hosts}
    nodes = run_all(by_name, lambda name: _compare_node(reader, by_name[name], kubelet or "", patches))
    edits = ClusterEdits({name: node.edits for name, node in nodes.items()}, kubelets_compared=kubelet is not None)
    usable = [node.kubeadm for node in nodes.values() if node.kubeadm and not node.edits.problem]
    if not usable:
        return edits
    kubeadm = min(usable, key=lambda each: by_name[each.node].kubeadm or ())  # the closest to the addons' version
    host = by_name[kubeadm.node]
    user_patches = nodes[kubeadm.node].patches
    skips_disabled = all(hop.to.major_minor >= _SKIPS_DISABLED_SINCE for hop in path)
    try:
        return _with_addons(edits, kubeadm, host, configuration, user_patches, skips_disabled=skips_disabled)
    except (FactUnreadable, HostError) as err:
        return replace(edits, addons=FoundEdits(problem=str(err)))


def _compare_node(reader: ClusterReader, host: HostFacts, kubelet_config: str, patches_dir: str) -> _ComparedNode:
    try:
        files = queries.read_files(reader, host.node, patches_dir)
        edits = survey.compare_kubelet(files, kubelet_config)
        if not host.control_plane:
            return _ComparedNode(edits)
        if host.kubeadm is None or (
            host.api_server_version and host.kubeadm.major_minor < host.api_server_version.major_minor
        ):
            problem = f"kubeadm is {host.kubeadm or 'not installed'}, but the API server is {host.api_server_version}"
            remedy = f"install kubeadm {host.api_server_version} on {host.node}"
            return _ComparedNode(edits | FoundEdits(problem=problem, remedy=remedy))
        kubeadm = survey.kubeadm_of(reader, host.node, str(host.kubeadm), files)
        return _ComparedNode(survey.compare_static_pods(kubeadm, files) | edits, kubeadm, files.user_patches)
    except (FactUnreadable, HostError) as err:
        return _ComparedNode(FoundEdits(problem=str(err), remedy=err.remedy))


def _with_addons(
    edits: ClusterEdits,
    kubeadm: queries.Kubeadm,
    host: HostFacts,
    configuration: str,
    patches: PatchFiles,
    *,
    skips_disabled: bool,
) -> ClusterEdits:
    addons = queries.read_addons(kubeadm.reader, host.node)
    disabled = {name for name, section in ADDON_SECTIONS.items() if disables(configuration, section)}
    # Somebody else has installed a disabled addon, as Kubespray does with CoreDNS.
    skipped = disabled if skips_disabled else set()
    current = {name: addon for name, addon in addons.items() if addon and name not in skipped}
    comparison, rejected = survey.compare_addons(kubeadm, current, patches)
    if unread := sorted(ADDON_SECTIONS.keys() - addons.keys()):
        comparison = replace(comparison, problem=f"kubectl on {host.node} cannot read {' and '.join(unread)}")
    return replace(
        edits,
        addons=comparison,
        absent_addons=tuple(name for name, addon in addons.items() if addon is None and name not in disabled),
        rejected_addons=rejected,
        rejected_job=_try_health_check_job(kubeadm.reader, host, configuration),
    )


def _try_health_check_job(reader: ClusterReader, host: HostFacts, configuration: str) -> str:
    """Return why the API server would reject the Job that kubeadm uses as a health check; "" if it accepts it."""
    # Source: kubeadm 1.37, `phases/upgrade/health.go`, `createJob`. The Job controller creates the pod.
    repository = (load_configuration(configuration) or {}).get("imageRepository") or _IMAGE_REPOSITORY
    tag = max((image.rpartition(":")[2] for image in host.images if "/pause:" in image), default="latest")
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


# ---- what follows from them ------------------------------------------------------------------------------------------


def with_edits(node: UpgradeNode, edits: ClusterEdits) -> UpgradeNode:
    """Add the edits that a node keeps. Any control plane node may be the one that upgrades the addons."""
    node_edits = edits.nodes[node.name].keepable if node.name in edits.nodes else ()
    addons = edits.addons.keepable if node.control_plane else ()
    return replace(node, edits=tuple(map(KeptEdit.of, (*node_edits, *addons))))


def next_server_flags(situation: Situation) -> dict[str, tuple[str, ...]]:
    """Return the flags of each control plane node's API server after the upgrade, if they are known."""
    flags = {}
    for host in situation.control_plane_hosts:
        if pod := situation.next_documents(host.node).get(API_SERVER):
            flags[host.node] = tuple(f"--{name}={value}" for name, value in as_manifest(API_SERVER, pod).flags)
    return flags


def kept_flags(edits: ClusterEdits) -> dict[str, tuple[str, ...]]:
    """Return the flags that any node has added to the API server, the controller manager or the scheduler."""
    flags: dict[str, set[str]] = {}
    for comparison in edits.nodes.values():
        for edit in comparison.keepable:
            if edit.target in CONTROL_PLANE and edit.flag and edit.value:
                flags.setdefault(edit.target, set()).update(f"{edit.flag}={value}" for value in edit.value)
    return {component: tuple(sorted(added)) for component, added in flags.items()}
