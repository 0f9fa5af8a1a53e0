"""A change that passes the probe, but costs applications their pods, must not reach a second node."""

import re

import pytest

from orchestrator.kube.discovery import ResourceType
from orchestrator.kube.model import OwnerRef
from tests.fakes.simulation import Simulation, kubeadm_cluster
from tests.fakes.site_incidents import REBOOT, SOAK, UPGRADE, after_the_reboot, cordoned, crash, when
from tests.fakes.site_probes import add_dns

pytestmark = pytest.mark.slow
UPDATE = "os-upgrade --all --yes"


@pytest.fixture
def site():
    made = kubeadm_cluster(workers=2)
    add_dns(made)
    for machine in made.machines.values():
        machine.system.offered = {"curl": "8.1"}  # it needs no reboot
    return made


def is_changed(site, node):
    machine = site.machines[node]
    is_updated = machine.system.installed.get("curl") == "8.1"
    return machine.boots > 1 or is_updated or machine.packages["kubelet"].version.startswith("1.37")


def changed_workers(site):
    return [name for name in site.machines if name.startswith("node") and is_changed(site, name)]


def fail_where(site, is_bad, reason="CreateContainerConfigError"):
    site.start_failure = lambda pod: reason if pod.namespace == "shop" and is_bad(pod.node) else ""


def error_of(output):
    return output.err[output.err.index("error: ") :]


@pytest.mark.parametrize(
    "line",
    [
        UPGRADE,
        f"{UPDATE} --reboot always",
        pytest.param(REBOOT, marks=pytest.mark.lab_full),
        pytest.param(f"{REBOOT} {SOAK}", marks=pytest.mark.lab_full),
    ],
)
def test_drained_node_is_not_changed_if_its_pod_fails_on_a_changed_one(cluster, site, line):
    site.add_controller("StatefulSet", "shop", "db", 1, on=["node-2"])
    fail_where(site, lambda node: is_changed(site, node))

    error = error_of(cluster.run(line, code=30))

    assert changed_workers(site) == ["node-1"]
    assert "shop/db-0 on node-1: CreateContainerConfigError" in error
    assert [name for name, owner in site.cordons().items() if owner] == ["node-1"]


def test_printed_commands_bring_the_pod_back_and_finish_the_run(cluster, site, screen):
    db = site.add_controller("StatefulSet", "shop", "db", 1, on=["node-2"])
    fail_where(site, lambda node: is_changed(site, node))
    began = site.wall()
    error = error_of(cluster.run("reboot node-1 node-2 --yes", code=30))
    assert site.wall() - began < 180, "it has waited for the timeout"
    assert re.sub(r"reboot-\d\S+", "RUN", error) == screen

    site.remove_pod("{}/{}".format(*re.search(r"delete pod -n (\S+) (\S+)", error).groups()))
    site.pass_time(10)
    assert [(pod.node, pod.ready) for pod in site.controlled(db)] == [("node-2", True)]

    assert "uncordon node-1" in error_of(cluster.run("resume last", code=30))
    assert not site.nodes["node-2"].unschedulable

    fail_where(site, lambda node: False)
    cluster.run(re.search(r"uncordon node-\d", error)[0])
    assert "new pods of applications on node-1" in cluster.run("resume last").out
    assert (changed_workers(site), set(site.cordons().values())) == (["node-1", "node-2"], {None})


@pytest.mark.lab_full
def test_new_attempt_does_not_get_past_the_bad_node(cluster, site):
    site.add_controller("StatefulSet", "shop", "db", 1, on=["node-2"])
    fail_where(site, lambda node: is_changed(site, node))
    cluster.run(UPGRADE, code=30)
    site.remove_pod("shop/db-0")
    site.pass_time(10)

    assert "uncordon node-1" in cluster.run(UPGRADE, code=20).err
    assert (changed_workers(site), site.pods["shop/db-0"].ready) == (["node-1"], True)


@pytest.mark.lab_full
def test_uncordon_without_a_repair_does_not_get_past_the_failing_pod(cluster, site):
    site.add_controller("StatefulSet", "shop", "db", 1, on=["node-2"])
    fail_where(site, lambda node: is_changed(site, node))
    cluster.run(REBOOT, code=30)
    cluster.run("uncordon node-1")

    cluster.run("resume last", code=30)

    assert changed_workers(site) == ["node-1"]


@pytest.mark.lab_full
def test_accepted_workload_no_longer_stops_the_run(cluster, site):
    site.add_controller("StatefulSet", "shop", "db", 1, on=["node-2"])
    fail_where(site, lambda node: is_changed(site, node))
    error = error_of(cluster.run("reboot node-1 node-2 --yes", code=30))

    cluster.run("uncordon node-1")
    cluster.run(re.search(r"resume \S+ --accept \S+", error)[0])

    assert changed_workers(site) == ["node-1", "node-2"]


@pytest.mark.lab_full
def test_no_node_is_blamed_if_the_pods_fail_everywhere(tmp_path, monkeypatch):
    site = kubeadm_cluster(workers=3)
    add_dns(site)
    site.add_controller("ReplicaSet", "shop", "web", 4, on=["node-2"], ready_after_s=1.0)
    site.add_pod("other", "ballast", "node-3")
    fail_where(site, lambda node: True)

    error = error_of(Simulation(site, tmp_path, monkeypatch).run("reboot node-1 node-2 --yes", code=30))

    assert "on changed and unchanged nodes alike" in error
    assert (changed_workers(site), site.nodes["node-1"].unschedulable) == (["node-1"], False)


def test_pod_that_needs_one_of_the_drained_node_does_not_stop_the_run(cluster, site):
    site.change_node("node-2", labels={**site.nodes["node-2"].labels, "disk": "db"})
    site.add_controller("StatefulSet", "shop", "db", 1, on=["node-2"], node_selector={"disk": "db"})
    site.add_controller("StatefulSet", "shop", "app", 1, on=["node-2"], needs="shop/db-0")

    cluster.run("reboot node-1 node-2 --yes --accept ApplicationsAtRisk")


def test_update_without_a_drain_is_tried_with_a_spare_replica(cluster, site):
    site.add_deployment("shop", "web", 2, on=["node-1", "node-2"])
    fail_where(site, lambda node: is_changed(site, node))

    error = error_of(cluster.run(UPDATE, code=30))

    assert (changed_workers(site), len(site.serving("shop", app="web"))) == (["node-1"], 1)
    assert "new pods fail on node-1" in error


@pytest.mark.parametrize(
    ("change", "is_restarted"),
    [
        (lambda site, cluster: None, True),
        (lambda site, cluster: site.add_service("shop", app="web"), False),
        (lambda site, cluster: site.add_budget("shop", "web", min_available=2, app="web"), False),
        (lambda site, cluster: site.refuse_pods("shop", "exceeded quota: compute"), False),
        (lambda site, cluster: cluster.use_settings("probe-pods: false\n"), False),
    ],
    ids=["spare", "Service", "PDB", "quota", "probes off"],
)
@pytest.mark.lab_full
def test_replica_is_only_restarted_if_that_does_no_harm(cluster, site, change, is_restarted):
    web = site.add_deployment("shop", "web", 2, on=["node-1", "node-2"])
    before = {pod.uid for pod in site.controlled(web)}
    change(site, cluster)

    text = cluster.run(f"{UPDATE} --reboot never").out

    assert len(before - {pod.uid for pod in site.controlled(web)}) == is_restarted
    assert ("new pods of applications on node-1" in text, cordoned(site)) == (is_restarted, [])


@pytest.mark.lab_full
def test_restarted_replica_must_come_back_on_any_node(cluster, site):
    site.add_deployment("shop", "web", 2, on=["node-1", "node-2"])
    site.change_node("node-1", labels={})  # the simulated scheduler now prefers node-2
    fail_where(site, lambda node: True)

    assert "shop/web has 1 of 2" in error_of(cluster.run(f"{UPDATE} --reboot never", code=30))


def test_workload_that_recovers_during_the_run_must_not_break_again(cluster, site):
    cart = site.add_deployment("shop", "cart", 1, on=["cp-1"])
    [pod] = site.controlled(cart)
    site.change_pod(pod.key, ready=False)
    when(site, lambda: site.nodes["node-1"].unschedulable, lambda: site.change_pod(pod.key, ready=True))
    site.add_controller("StatefulSet", "shop", "db", 1, on=["node-1"])
    after_the_reboot(site, "node-1", lambda: crash(site, cart))

    assert "shop/cart has 0 of 1" in error_of(cluster.run("reboot node-1 node-2 --yes", code=30))


@pytest.mark.lab_full
def test_new_attempt_does_not_take_a_second_member_down(cluster, site):
    """Source: strimzi-kafka-operator#1001."""
    site.add_controller("StatefulSet", "shop", "zookeeper", 3, on=["node-1", "node-2", "cp-1"])
    fail_where(site, lambda node: True)
    cluster.run("reboot node-1 node-2 --yes", code=30)

    assert "shop/zookeeper has 2 of 3" in error_of(cluster.run("reboot node-2 --yes", code=30))
    assert changed_workers(site) == ["node-1"]


def test_daemon_set_that_loses_its_pod_on_a_changed_node_stops_the_run(cluster, site):
    csi = site.add_controller("DaemonSet", "storage", "csi", 3)
    site.warnings[csi.owner.uid] = "Error creating: violates PodSecurity"
    [pod] = [pod for pod in site.controlled(csi) if pod.node == "node-1"]
    after_the_reboot(site, "node-1", lambda: site.remove_pod(pod.key))

    error = " ".join(error_of(cluster.run(REBOOT, code=30)).split())

    assert "DaemonSet storage/csi has no pod on node-1 (Error creating: violates PodSecurity)" in error
    assert changed_workers(site) == ["node-1"]


@pytest.mark.parametrize(
    ("after_the_drain", "code"),
    [
        (lambda resources: None, 30),
        pytest.param(lambda resources: resources[0]["metadata"].update(generation=2), 0, marks=pytest.mark.lab_full),
        pytest.param(lambda resources: resources.clear(), 0, marks=pytest.mark.lab_full),
    ],
    ids=["unchanged", "scaled down", "deleted"],
)
def test_operators_pods_must_come_back_unless_its_resource_has_changed(cluster, site, after_the_drain, code):
    owner = OwnerRef("StrimziPodSet", "kafka", "core.strimzi.io/v1beta2", "uid-kafka")
    resources = [{"metadata": {"namespace": "kafka", "name": "kafka", "uid": owner.uid, "generation": 1}}]
    kind = ResourceType("core.strimzi.io", "v1beta2", "strimzipodsets", owner.kind, namespaced=True, verbs=frozenset())
    site.custom[kind] = lambda: resources
    for number, node in enumerate(["node-1", "cp-1", "cp-1"]):
        site.add_pod("kafka", f"kafka-{number}", node, controller=owner)
    after_the_reboot(site, "node-1", lambda: after_the_drain(resources))

    output = cluster.run("reboot node-1 node-2 --yes", code=code)

    assert ("StrimziPodSet kafka/kafka has 2 of 3 pods Ready" in output.err) is bool(code)
