"""A test application that serves requests while its pods move: several pods, a PDB and a Service."""

from __future__ import annotations

import json
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any

from lab import images, versions
from lab.processes import wait_for

if TYPE_CHECKING:
    from collections.abc import Iterable

    from lab.upgrades.access import Access

NAME = "web"
NAMESPACE = "shop"
#: The response body of each pod.
CONTENT = "the-lab-serves-this"
PORT = 8080
REPLICAS, NEEDED = 4, 3
_DRAINS_S = 5
#: The maximum total resource request of all pods, so that they fit on one node.
_NODE_MILLICORES = 1500
_CONTROL_PLANE = "node-role.kubernetes.io/control-plane"
#: Set on every object that is deployed here.
_LABELS = {"deployed-by": "lab"}
_SELECTOR = "deployed-by=lab"
_RETRY_TIMEOUT_S = 120.0


@dataclass(frozen=True, slots=True)
class Application:
    """A running application.

    Attributes:
        namespace: Where it is.
        address: The address of its Service.
        replicas: How many pods.
        needed: How many ready pods its PDB requires.
        others: The addresses of further applications like this one.
    """

    namespace: str
    address: str
    replicas: int
    needed: int
    others: tuple[str, ...] = ()


def policy_api(access: Access) -> str:
    """Return the API version of PDBs. Source: Kubernetes' deprecated API migration guide: v1 exists since 1.21."""
    cluster = access.cluster
    return "policy/v1beta1" if not cluster.published and versions.before(cluster.version, 21) else "policy/v1"


def objects(
    replicas: int = REPLICAS,
    needed: int = NEEDED,
    *,
    name: str = NAME,
    anywhere: bool = False,
    hook: bool = True,
    millicores: int = 100,
    policy: str = "policy/v1",
    slow_nodes: bool = False,
) -> list[dict[str, Any]]:
    """Return the application's Deployment, PDB and Service.

    A pod that is told to end serves on for some seconds: its address goes from the nodes' rules a little later than
    it hears of it. So no request fails when it is evicted. It asks for CPU time: a container without a request gets
    next to none while the machine is busy, and then answers late.

    Args:
        replicas: How many pods.
        needed: How many ready pods its PDB requires; 0 for no PDB.
        name: The name of each object.
        anywhere: Also run on control plane nodes, which is necessary with only one worker.
        hook: Keep serving after termination starts. Without the hook, pods exit immediately, like most applications.
        millicores: Each pod's share of CPU time.
        policy: The API version of the PDB.
        slow_nodes: Give the readiness probe more time, because an emulated node often answers late.
    """
    labels = {"app": name}
    metadata = {"name": name, "labels": _LABELS}
    httpd = f"/bin/busybox httpd -f -p {PORT} -h /www"
    # The first process of a container ignores SIGTERM unless it has a handler: this shell has one.
    run = f"exec {httpd}" if hook else f"trap 'kill $!' TERM; {httpd} & wait $!"
    timing = {"periodSeconds": 5, "timeoutSeconds": 10} if slow_nodes else {"periodSeconds": 1}
    container = {
        "name": NAME,
        "image": images.TEST_IMAGE,
        "command": ["/bin/sh", "-c", f"echo {CONTENT} > /www/index.html; {run}"],
        "resources": {"requests": {"cpu": f"{millicores}m"}},
        "readinessProbe": {"httpGet": {"port": PORT, "path": "/"}, **timing},
    }
    if hook:
        container["lifecycle"] = {"preStop": {"exec": {"command": ["/bin/busybox", "sleep", str(_DRAINS_S)]}}}
    spread = {
        "maxSkew": 1,
        "topologyKey": "kubernetes.io/hostname",
        "whenUnsatisfiable": "ScheduleAnyway",
        "labelSelector": {"matchLabels": labels},
    }
    pod = {
        "terminationGracePeriodSeconds": 2 * _DRAINS_S,
        "containers": [container],
        "topologySpreadConstraints": [spread],
        "tolerations": [{"key": _CONTROL_PLANE, "operator": "Exists"}] if anywhere else [],
    }
    template = {"metadata": {"labels": labels}, "spec": pod}
    wanted = {"replicas": replicas, "selector": {"matchLabels": labels}, "template": template}
    budget = {"minAvailable": needed, "selector": {"matchLabels": labels}}
    service = {"selector": labels, "ports": [{"port": PORT}]}
    budgets = [{"apiVersion": policy, "kind": "PodDisruptionBudget", "metadata": metadata, "spec": budget}]
    return [
        {"apiVersion": "apps/v1", "kind": "Deployment", "metadata": metadata, "spec": wanted},
        {"apiVersion": "v1", "kind": "Service", "metadata": metadata, "spec": service},
        *(budgets if needed else ()),
    ]


def manifest(items: Iterable[object]) -> str:
    """Return the objects as input for kubectl, one after the other.

    To validate a List, kubectl downloads the whole OpenAPI v2 schema, and an emulated API server can take longer than
    kubectl's 32 seconds to build it. Source: `queryParamVerifierV3.HasSupport` in k8s.io/cli-runtime.
    """
    return "\n".join(map(json.dumps, items))


def deploy(
    access: Access,
    *,
    namespace: str = NAMESPACE,
    replicas: int = REPLICAS,
    needed: int = NEEDED,
    anywhere: bool = False,
    hook: bool = True,
    copies: int = 1,
) -> Application:
    """Deploy the application, creating the namespace if needed. Wait until its pods serve and its PDB counts them.

    With `copies`, there are as many Deployments, each with its own service.
    """
    space = {"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": namespace}}
    access.kubectl("apply", "-f", "-", stdin=json.dumps(space))
    names = [NAME, *(f"{NAME}-{number}" for number in range(2, copies + 1))]
    millicores = min(100, _NODE_MILLICORES // (replicas * copies))
    everything = [
        each
        for name in names
        for each in objects(
            replicas,
            needed,
            name=name,
            anywhere=anywhere,
            hook=hook,
            millicores=millicores,
            policy=policy_api(access),
            slow_nodes=access.cluster.own_kernel,
        )
    ]
    access.kubectl("-n", namespace, "apply", "-f", "-", stdin=manifest(everything))
    _roll_out(access, namespace, replicas)
    services = access.read("-n", namespace, "services", *names)
    address, *others = [each["spec"]["clusterIP"] for each in services.get("items", [services])]
    return Application(namespace, address, replicas, needed, tuple(others))


def spread(access: Access, *, namespace: str = NAMESPACE, replicas: int = REPLICAS) -> None:
    """Replace all pods, and put the same number on each worker. Left to itself, the scheduler often does not."""
    workers = [node.name for node in access.workers()]
    scale = ("-n", namespace, "scale", "deployment", "-l", _SELECTOR)
    access.kubectl(*scale, "--replicas=0")
    access.kubectl("-n", namespace, "delete", "pods", "--all")  # returns when they are gone
    for filled, worker in enumerate(workers, start=1):
        access.kubectl("cordon", *workers)
        access.kubectl("uncordon", worker)
        pods = replicas * filled // len(workers)
        access.kubectl(*scale, f"--replicas={pods}")
        _roll_out(access, namespace, pods)
    access.kubectl("uncordon", *workers)


def _roll_out(access: Access, namespace: str, replicas: int) -> None:
    # An old kubectl has no selector for `rollout status`.
    for name in access.kubectl("-n", namespace, "get", "deployments", "-l", _SELECTOR, "-o", "name").split():
        access.kubectl("-n", namespace, "rollout", "status", name, f"--timeout={_RETRY_TIMEOUT_S:.0f}s")
    settle(access, namespace=namespace, replicas=replicas)


def settle(access: Access, *, namespace: str = NAMESPACE, replicas: int = REPLICAS) -> None:
    """Wait until all pods are ready and the PDBs count them."""
    words = ("-n", namespace, "deployments,poddisruptionbudgets", "-l", _SELECTOR)

    def counted() -> bool:
        found = [each.get("status", {}) for each in access.read(*words)["items"]]
        return all(replicas == status.get("readyReplicas", status.get("currentHealthy")) for status in found)

    wait_for(
        f"{replicas} ready pods of {NAME}, and its PDB to count them", counted,
        timeout_s=_RETRY_TIMEOUT_S, remedy=f"kubectl -n {namespace} describe pdb {NAME}",
    )  # fmt: skip
