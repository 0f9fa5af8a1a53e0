"""`node remove` reports storage that could not rebuild its replicas, before it changes anything."""

import pytest

from orchestrator.errors import ApiForbidden
from orchestrator.kube.discovery import ResourceType
from orchestrator.maintenance.health.custom.model import HealthCheck
from orchestrator.maintenance.health.custom.storage import CEPH, LONGHORN
from orchestrator.maintenance.nodes.membership.remove.replicas import forecast_replicas
from orchestrator.maintenance.preflight import Severity
from tests.fakes.application import SiteApps
from tests.fakes.site_world import SiteWorld
from tests.fakes.terminal import on_terminal

HOLDERS = ("node-1", "node-2", "node-3")
SCHEDULABLE = {"allowScheduling": True, "disks": {"a": {"allowScheduling": True}}}
THREE = {"replicated": {"size": 3}}


@pytest.fixture
def world(tmp_path):
    return SiteWorld(tmp_path, planes=1, workers=4, max_unavailable=9)


def serve(world, resource, read):
    name, _, group = resource.partition(".")
    world.site.custom[ResourceType(group, "v1", name, name, namespaced=True, verbs=frozenset({"list"}))] = read


def item(name, **fields):
    return {"metadata": {"namespace": "storage", "name": name}, **fields}


def install_longhorn(world, *, spares=(), volume=(), soft="false"):
    def volumes():
        robustness = "healthy" if set(HOLDERS) <= set(world.site.nodes) else "degraded"
        status = {"state": "attached", "robustness": robustness}
        return [item("pvc-1", spec={"numberOfReplicas": 3, **dict(volume)}, status=status)]

    nodes = dict.fromkeys(HOLDERS, SCHEDULABLE) | dict(spares)
    replicas = [item(node, spec={"volumeName": "pvc-1", "nodeID": node}) for node in HOLDERS]
    serve(world, LONGHORN, volumes)
    serve(world, "replicas.longhorn.io", lambda: replicas)
    serve(world, "nodes.longhorn.io", lambda: [item(name, spec=spec) for name, spec in nodes.items()])
    serve(world, "settings.longhorn.io", lambda: [item("replica-soft-anti-affinity", value=soft)])


def forecast(world, kind, *removed):
    return forecast_replicas(world.site.reader(), [HealthCheck("storage", objects=kind)], removed)


def test_removal_that_leaves_storage_degraded_is_refused(world, kubeconfig):
    install_longhorn(world)

    session = on_terminal("node", "remove", "node-3", "--yes", make_app=SiteApps(world.site, asks=False))

    assert (session.code, "pvc-1" in session.text) == (20, True)


def test_run_does_not_wait_for_a_rebuild_that_is_impossible(world, kubeconfig):
    install_longhorn(world)
    apps = SiteApps(world.site, asks=False)
    on_terminal("node", "remove", "node-3", "--yes", "--accept", "TooFewStorageNodes", make_app=apps)

    world.start(apps[0].plan)

    assert "node-3" not in world.site.nodes


@pytest.mark.parametrize(
    ("setup", "degraded"),
    [
        ({}, True),
        ({"spares": {"node-4": SCHEDULABLE}}, False),
        ({"spares": {"deleted": SCHEDULABLE}}, True),
        ({"spares": {"node-4": {**SCHEDULABLE, "disks": None}}}, True),
        ({"spares": {"node-4": {**SCHEDULABLE, "allowScheduling": False}}}, True),
        ({"spares": {"node-4": SCHEDULABLE}, "volume": {"nodeSelector": ["fast"]}}, True),
        ({"spares": {"node-4": SCHEDULABLE}, "volume": {"diskSelector": ["ssd"]}}, True),
        ({"volume": {"numberOfReplicas": 2}}, False),
        ({"soft": "true"}, False),
        ({"volume": {"replicaSoftAntiAffinity": "enabled"}}, False),
        ({"soft": "true", "volume": {"replicaSoftAntiAffinity": "disabled"}}, True),
    ],
)
def test_longhorn_needs_a_suitable_node_for_each_replica(world, setup, degraded):
    install_longhorn(world, **setup)

    assert bool(forecast(world, LONGHORN, "node-3").failing_checks) is degraded
    assert not forecast(world, LONGHORN, "node-4").findings


@pytest.mark.parametrize(
    ("resource", "spec", "labels", "degraded"),
    [
        ("cephblockpools", THREE, {}, True),
        ("cephblockpools", THREE, {"portable": "true"}, False),
        ("cephblockpools", {"replicated": {"size": 2}}, {}, False),
        ("cephblockpools", {**THREE, "failureDomain": "osd"}, {}, False),
        ("cephblockpools", {**THREE, "failureDomain": "zone"}, {"topology-location-zone": "a"}, False),
        ("cephfilesystems", {"dataPools": [THREE]}, {}, True),
        ("cephobjectstores", {"dataPool": {"erasureCoded": {"dataChunks": 2, "codingChunks": 1}}}, {}, True),
    ],
)
def test_ceph_needs_a_failure_domain_for_each_replica(world, resource, spec, labels, degraded):
    serve(world, f"{resource}.ceph.rook.io", lambda: [item("main", spec=spec)])
    for number, node in enumerate(HOLDERS * 2):
        world.site.add_pod("storage", f"osd-{number}", node, labels={"app": "rook-ceph-osd", **labels})

    assert bool(forecast(world, CEPH, "node-3").failing_checks) is degraded
    assert not forecast(world, CEPH, "node-4").findings


def test_run_that_would_get_stuck_between_nodes_is_refused(world):
    install_longhorn(world)

    [finding] = forecast(world, LONGHORN, "node-2", "node-3").findings

    assert (finding.check, finding.severity) == ("TooFewStorageNodes", Severity.FORBIDDEN)
    assert "pvc-1" in finding.text


def test_missing_permission_is_a_warning_and_the_run_still_waits(world):
    def forbidden():
        raise ApiForbidden("cannot list nodes", remedy="grant it")

    serve(world, "nodes.longhorn.io", forbidden)

    found = forecast(world, LONGHORN, "node-3")

    assert (len(found.warnings), found.failing_checks) == (1, ())
