"""The demo's workloads: two applications with PDBs, and an unmanaged pod."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from lab.demo.places import Place

NAMESPACE = "orchestrator-demo"
SHELL = "debug-shell"
SEARCH = "search"
_GRACE_S = 2


def all_of_them(node: str, place: Place) -> list[dict[str, Any]]:
    """Return the objects, with the unmanaged pod on that node.

    The PDB of search requires all its pods. Its strategy allows no surge pod, so a replacement cannot start first.
    """
    namespace = {"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": NAMESPACE}}
    shop = _application("shop", place, replicas=6, needed=5, strategy="RollingUpdate")
    search = _application(SEARCH, place, replicas=3, needed=3, strategy="Recreate")
    return [namespace, *shop, *search, _shell(node, place)]


def _container(name: str, place: Place) -> dict[str, Any]:
    """Return a server that is ready when it listens; or what the image runs, which is ready when it does.

    Either one uses its whole grace period to stop, because the demo kills a drain while pods are terminating.
    """
    probe = {"readinessProbe": {"tcpSocket": {"port": 8080}, "periodSeconds": 1}}
    slow_end = {"lifecycle": {"preStop": {"sleep": {"seconds": _GRACE_S}}}}
    own = {"command": list(place.serve), **probe} if place.serve else slow_end
    return {"name": name, "image": place.image, "imagePullPolicy": "IfNotPresent", **own}


def _application(name: str, place: Place, *, replicas: int, needed: int, strategy: str) -> list[dict[str, Any]]:
    labels = {"app": name}
    meta = {"name": name, "namespace": NAMESPACE}
    spread = {
        "maxSkew": 1,
        "topologyKey": "kubernetes.io/hostname",
        "whenUnsatisfiable": "ScheduleAnyway",
        "labelSelector": {"matchLabels": labels},
    }
    pod = {
        "terminationGracePeriodSeconds": _GRACE_S,
        "containers": [_container(name, place)],
        "topologySpreadConstraints": [spread],
    }
    return [
        {
            "apiVersion": "apps/v1",
            "kind": "Deployment",
            "metadata": meta,
            "spec": {
                "replicas": replicas,
                "strategy": {"type": strategy},
                "selector": {"matchLabels": labels},
                "template": {"metadata": {"labels": labels, "annotations": dict(place.annotations)}, "spec": pod},
            },
        },
        {
            "apiVersion": "policy/v1",
            "kind": "PodDisruptionBudget",
            "metadata": meta,
            "spec": {"minAvailable": needed, "selector": {"matchLabels": labels}},
        },
    ]


def _shell(node: str, place: Place) -> dict[str, Any]:
    spec = {"nodeName": node, "terminationGracePeriodSeconds": _GRACE_S, "containers": [_container("shell", place)]}
    return {
        "apiVersion": "v1",
        "kind": "Pod",
        "metadata": {"name": SHELL, "namespace": NAMESPACE},
        "spec": spec,
    }
