"""Turn a kind cluster into a copy: the same versions, labels, taints, flags, PDBs and workloads.

The real cluster is called "production" or `original`; the module `production` parses and converts its objects.
`plan.nodes` maps the name of each node of the copy to the real node it represents.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from functools import partial
from typing import Any

from orchestrator.cluster.facts.host_manifests import STATIC_POD_DIRECTORY
from orchestrator.commands.rehearse import production
from orchestrator.commands.rehearse.copy_plan import CopyPlan, version_key
from orchestrator.commands.rehearse.kind import KindCluster
from orchestrator.commands.rehearse.production import APPLICATIONS, BUDGETS, KUBEADM_CONFIG, Production
from orchestrator.engine.clock import Clock
from orchestrator.engine.parallel import run_all
from orchestrator.errors import GoalNotReached
from orchestrator.kube.objects import ApiObjects
from orchestrator.messages.text import elapsed

_PAUSE_S = 2.0
#: How long to wait for the control plane to restart with new flags, and for nodes and workloads to start.
READY_S = 300.0


def read_production(api: ApiObjects, name: str) -> Production:
    """Read what a rehearsal needs to know about a cluster. Nothing is changed."""
    pods = api.list_objects(*production.CONTROL_PLANE_PODS)
    config = (api.get_or_none(KUBEADM_CONFIG) or {}).get("data", {}).get("ClusterConfiguration", "")
    return Production(
        name=name,
        nodes=[production.parse_node(item, pods) for item in api.list_objects("/api/v1/nodes")],
        kubeadm_extra_args=production.kubeadm_extra_args(config),
        applications=[
            production.reduce_workload(kind, item)
            for kind, path in APPLICATIONS.items()
            for item in api.list_objects(path)
        ],
        budgets=[production.reduce_pdb(item) for item in api.list_objects(BUDGETS)],
    )


class ClusterCopy:
    """Fills a new kind cluster with a copy of `original`."""

    def __init__(
        self, cluster: KindCluster, api: ApiObjects, original: Production, plan: CopyPlan, clock: Clock
    ) -> None:
        self._cluster = cluster
        self._api = api
        self._original = original
        self._plan = plan
        self._clock = clock

    def install(self, repository: str) -> None:
        """Give each node the packages of its own version.

        `repository` is the URL of the packages, with `{minor}` in it.
        """

        def install_on(name: str) -> None:
            version = self._plan.nodes[name].version
            minor = version.rpartition(".")[0]
            self._cluster.install(name, repository.replace("{minor}", minor), version)

        run_all(self._plan.nodes, install_on)

    def mismatched_versions(self) -> dict[str, str]:
        """Return node of the copy -> the version of its API server, where that differs from production's."""
        versions = {}
        for name, node in self._plan.nodes.items():
            if node.control_plane:
                manifest = self._cluster.read(name, f"{STATIC_POD_DIRECTORY}/kube-apiserver.yaml")
                version = production.manifest_version(manifest)
                if version and version != node.version:
                    versions[name] = version
        return versions

    def match_versions(self, nodes: Iterable[str]) -> None:
        """Upgrade these control plane nodes from the version of the node image to that of their packages.

        Otherwise the rehearsed upgrade would skip its manifest and addon checks, which need both versions to match.
        """
        cluster_version = ""
        for name in sorted(nodes, key=lambda name: version_key(self._plan.nodes[name].version)):
            version = self._plan.nodes[name].version
            # The first node of each version runs `kubeadm upgrade apply`, the others `kubeadm upgrade node`.
            self._cluster.upgrade(name, version, first=version != cluster_version)
            cluster_version = version

    def set_flags(self) -> None:
        """Copy the control plane flags: those in kubeadm's configuration, and manual edits of the manifests."""
        self._copy_kubeadm_extra_args()
        self._copy_manifest_flags()

    def _copy_kubeadm_extra_args(self) -> None:
        config_map = self._api.get_or_none(KUBEADM_CONFIG)
        assert config_map is not None  # noqa: S101  kind runs kubeadm, and its kubeconfig has admin rights
        configuration = config_map["data"]["ClusterConfiguration"]
        changed = production.with_kubeadm_extra_args(configuration, self._original.kubeadm_extra_args)
        self._api.merge(KUBEADM_CONFIG, {"data": {"ClusterConfiguration": changed}})

    def _copy_manifest_flags(self) -> None:
        for name, real_node in self._plan.nodes.items():
            for component, flags in real_node.flags.items():
                path = f"{STATIC_POD_DIRECTORY}/{component}.yaml"
                manifest = self._cluster.read(name, path)
                new = production.with_manifest_flags(manifest, flags)
                if new != manifest:
                    self._cluster.write(name, path, new)
                    restarted = partial(self._is_ready_with_flags, name, component, flags)
                    self._wait_until(f"{component} on {name} (with the flags of {real_node.name})", restarted)

    def _is_ready_with_flags(self, node: str, component: str, flags: Mapping[str, str]) -> bool:
        pod = self._api.get_or_none(f"/api/v1/namespaces/kube-system/pods/{component}-{node}") or {}
        return _has_ready_condition(pod) and all(
            f"--{name}={value}" in pod["spec"]["containers"][0].get("command", []) for name, value in flags.items()
        )

    def copy_objects(self) -> None:
        """Give nodes their labels and taints, and create the PDBs and workloads."""
        # Source: kind 0.33, waitforready.go: `--wait` covers only the control plane. A worker that is still starting
        # would get no pods, and fail the preflight checks.
        for name in self._plan.nodes:
            self._wait_until(f"node {name}", partial(self._is_node_ready, name))
        for name, node in self._plan.nodes.items():
            spec = {"taints": node.taints, "unschedulable": node.cordoned}
            self._api.merge(f"/api/v1/nodes/{name}", {"metadata": {"labels": node.labels}, "spec": spec})
        image = self._placeholder_image()
        workloads = [_with_image(workload, image) for workload in self._plan.applications]
        objects = [*self._original.budgets, *self._plan.with_copy_node_names(workloads)]
        for namespace in dict.fromkeys(each["metadata"]["namespace"] for each in objects):
            self._api.create_if_missing("/api/v1/namespaces", {"metadata": {"name": namespace}})
        for each in objects:
            namespace = each["metadata"]["namespace"]
            plural = f"{each['kind'].lower()}s"
            self._api.create_if_missing(f"/apis/{each['apiVersion']}/namespaces/{namespace}/{plural}", dict(each))

    def _is_node_ready(self, name: str) -> bool:
        return _has_ready_condition(self._api.get_or_none(f"/api/v1/nodes/{name}") or {})

    def wait_for_workloads(self) -> list[str]:
        """Wait until all workloads are ready. Return those that do not become ready on the copy."""
        try:
            self._wait_until("the workloads", lambda: not self._unready_workloads())
        except GoalNotReached:
            return self._unready_workloads()
        return []

    def _unready_workloads(self) -> list[str]:
        return [
            f"{item['metadata']['namespace']}/{item['metadata']['name']}"
            for path in APPLICATIONS.values()
            for item in self._api.list_objects(path)
            if not _is_ready(item)
        ]

    def _placeholder_image(self) -> str:
        """Return an image that every node has, and that runs until it is stopped: the pause image."""
        any_node_name = next(iter(self._plan.nodes))
        node = self._api.get_or_none(f"/api/v1/nodes/{any_node_name}") or {}
        images = [name for each in node["status"].get("images", []) for name in each.get("names", [])]
        tagged_pause_images = (name for name in images if "/pause" in name and "@" not in name)
        return next(tagged_pause_images, "registry.k8s.io/pause:3.10")

    def _wait_until(self, what: str, ready: Callable[[], bool]) -> None:
        deadline = self._clock.now() + READY_S
        while not ready():
            if self._clock.now() > deadline:
                raise GoalNotReached(
                    f"timed out after {elapsed(READY_S)} waiting for {what} on the copy",
                    remedy="keep the copy, so that you can inspect it",
                    with_flags=("--keep-cluster",),
                )
            self._clock.sleep(_PAUSE_S)


def _with_image(application: Mapping[str, Any], image: str) -> dict[str, Any]:
    """Return a workload with a placeholder container, so that it can run."""
    spec = application["spec"]
    pod = {**spec["template"]["spec"], "containers": [{"name": "stand-in", "image": image}]}
    return {**application, "spec": {**spec, "template": {**spec["template"], "spec": pod}}}


def _has_ready_condition(item: Mapping[str, Any]) -> bool:
    conditions = item.get("status", {}).get("conditions", [])
    return any(each["type"] == "Ready" and each["status"] == "True" for each in conditions)


def _is_ready(item: Mapping[str, Any]) -> bool:
    status = item.get("status", {})
    if status.get("observedGeneration", 0) < item["metadata"]["generation"]:
        return False
    if "desiredNumberScheduled" in status:  # a DaemonSet
        return bool(status.get("numberReady", 0) >= status["desiredNumberScheduled"])
    return bool(status.get("readyReplicas", 0) >= item["spec"].get("replicas", 0))
