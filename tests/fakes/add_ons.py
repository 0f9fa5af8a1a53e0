"""A small, healthy cluster with the traits of common add-ons. `node-1` runs a pod of each workload."""

from functools import partial

from orchestrator.kube.model import EmptyDirContent, EmptyDirMount, OwnerRef, PersistentVolume, Webhook
from orchestrator.kube.selectors import Selector
from tests.fakes.simulation import kubeadm_cluster

WORKERS = ("node-1", "node-2", "node-3")
SCRATCH = {"empty_dir": True, "empty_dir_mounts": (EmptyDirMount("/tmp", EmptyDirContent.SCRATCH),)}
DATA = {"empty_dir": True, "empty_dir_mounts": (EmptyDirMount("/var/lib/dashboards", EmptyDirContent.DATA),)}


def cluster_with_add_ons():
    """Return the cluster for a `Simulation`."""
    site = kubeadm_cluster(workers=len(WORKERS))
    site.add_controller("DaemonSet", "kube-system", "proxy", 0)
    site.policy_engines.append("Istio")  # its CRDs are installed, but no pod is in the mesh
    _add_service(site, "shop", "web", 2, **SCRATCH)
    _add_service(site, "monitoring", "dashboards", 1, **DATA)
    _add_service(site, "secrets", "injector", 1)
    site.webhooks.append(Webhook("inject", "secrets", "injector", fails_closed=False))
    _add_stateful_set_with_pending_revision(site)
    _add_database(site)
    site.pass_time(600)
    return site


def _add_service(site, namespace, name, replicas, **pod):
    site.add_deployment(namespace, name, replicas, on=WORKERS, **pod)
    site.add_service(namespace, name=name, app=name)


def _add_stateful_set_with_pending_revision(site):
    labels = {"app": "store", "controller-revision-hash": "1"}
    store = site.add_controller("StatefulSet", "secrets", "store", 1, on=WORKERS, labels=labels)
    store.on_delete, store.revision = True, "2"
    store.pod["labels"] = labels | {"controller-revision-hash": store.revision}


def _add_database(site):
    """Add an instance on a local volume of each worker. The operator's PDB never lets the primary go."""
    for number, node in enumerate(WORKERS):
        terms = (Selector({"kubernetes.io/hostname": node}),)
        site.volumes.append(PersistentVolume(f"local-{node}", f"shop/data-db-{number}", terms, directory=True))
    database = site.add_controller(
        "StatefulSet", "shop", "db", len(WORKERS), on=WORKERS, claim_template="data", **SCRATCH
    )
    site.add_service("shop", name="db", app="db", role="primary")
    site.add_budget("shop", "db-primary", min_available=1, app="db", role="primary")
    site.change_budget("shop/db-primary", owner=OwnerRef("Database", "db", "example.com/v1", "uid-Database-db"))
    site.operators.append(partial(_choose_primary, site, database))


def _choose_primary(site, database):
    """Switch over to a ready replica if the primary is missing, or its node is cordoned."""
    instances = site.controlled(database)
    ready = [pod for pod in instances if pod.ready and pod.deleting_since is None]
    eligible = [pod for pod in ready if not site.nodes[pod.node].unschedulable]
    if eligible and not any(pod.labels.get("role") == "primary" for pod in eligible):
        for pod in instances:
            site.change_pod(pod.key, labels=pod.labels | {"role": "replica"})
        site.change_pod(eligible[0].key, labels=eligible[0].labels | {"role": "primary"})
