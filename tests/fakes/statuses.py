"""Builders for the input of `status`."""

from orchestrator.commands.status.overview import StatusReport, overview
from orchestrator.kube.model import Budget, Node, OwnerRef, Pod
from orchestrator.kube.selectors import Selector
from orchestrator.kube.server_info import Credentials

NOW = 1_795_000_000.0


def node(name="n1", **fields):
    """A healthy node."""
    known = {"unschedulable": False, "ready": True, "kubelet_version": "v1.36.3"}
    return Node(name, f"uid-{name}", "1", **{**known, **fields})


def pod(name="web-1", **fields):
    """A healthy pod of a ReplicaSet."""
    known = {"namespace": "shop", "uid": f"uid-{name}", "node": "n1", "phase": "Running", "ready": True}
    known |= {"controller": OwnerRef("ReplicaSet", "web", "apps/v1", "r1"), "labels": {"app": "web"}}
    return Pod(name=name, **{**known, **fields})


def etcd(**fields):
    """An etcd static pod."""
    known = {"namespace": "kube-system", "mirror": True, "labels": {"component": "etcd"}}
    return pod("etcd-n1", **{**known, **fields})


def budget(name="web", *, allowed=0):
    """A PDB for the pods above."""
    return Budget("shop", name, Selector({"app": "web"}), allowed, 2, 2, 3)


def status(nodes=(), pods=(), budgets=(), workloads=(), *, answers=True, **fields):
    """The result of `status`. `answers` is the API server's check of etcd."""
    seen = overview(nodes, pods, budgets, workloads, server_version="v1.36.3", etcd_check_passes=answers, now=NOW)
    known = {"server_expires": None, "credentials": Credentials("none", None), "context": "prod"}
    return StatusReport(server="https://10.0.0.1:6443", at=NOW, overview=seen, **{**known, **fields})
