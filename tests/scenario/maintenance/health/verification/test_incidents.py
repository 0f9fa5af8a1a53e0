"""Failures from public incidents: the run must stop, and must name what broke."""

import json
from functools import partial

import pytest

from orchestrator.kube.model import NodeCondition, Taint
from tests.fakes.simulation import Simulation, kubeadm_cluster
from tests.fakes.site_incidents import (
    REBOOT,
    SOAK,
    UPGRADE,
    after_the_new_api_server,
    after_the_reboot,
    after_the_uncordon,
    cordoned,
    crash,
    restart,
)
from tests.fakes.site_probes import leftovers

pytestmark = pytest.mark.slow
WORKERS = ["node-1", "node-2", "node-3"]


def error_of(output):
    return " ".join(output.err.partition("error: ")[2].split())


@pytest.mark.parametrize("line", [UPGRADE, REBOOT, f"{UPGRADE} {SOAK}"])
def test_healthy_cluster_passes_every_check(cluster, line):
    result = json.loads(cluster.run(f"{line} -o json").out)["verification"]

    assert (result["ignored"], result["notChecked"], leftovers(cluster.site)) == ([], [], [])
    assert "4 nodes and 4 workloads" in result["checked"][0]
    assert "new Service" in result["checked"][1]


@pytest.mark.parametrize("kind", ["Deployment", "Deployment with a PDB", "DaemonSet"])
def test_workload_that_the_new_api_server_crashes_stops_the_upgrade_before_any_worker(cluster, site, kind):
    if kind == "DaemonSet":
        controller = site.add_controller(kind, "shop", "ingress", 0, on=WORKERS)
    else:
        controller = site.add_deployment("shop", "ingress", 2, on=WORKERS)
    if "PDB" in kind:
        site.add_budget("shop", "ingress", max_unavailable=1, app="ingress")
    after_the_new_api_server(site, lambda: crash(site, controller))

    error = error_of(cluster.run(UPGRADE, code=30))

    assert cordoned(site) == ["cp-1"]
    assert "shop/ingress has 0 of" in error
    assert "orchestrator upgrade rollback" in error


@pytest.mark.lab_full
def test_soak_of_the_control_plane_catches_a_later_crash(cluster, site):
    ingress = site.add_deployment("shop", "ingress", 2, on=WORKERS)
    after_the_uncordon(site, "cp-1", lambda: crash(site, ingress), 300)

    cluster.run(f"{UPGRADE} --soak 10m", code=30)

    assert cordoned(site) == ["cp-1"]


@pytest.mark.lab_full
def test_new_kube_proxy_is_tried_on_the_workers_before_any_is_drained(cluster, site):
    after_the_new_api_server(site, lambda: site.machines["node-3"].faults.update({"stale-rules": True}))

    assert "node-3: a new pod cannot reach a new Service" in error_of(cluster.run(UPGRADE, code=30))
    assert cordoned(site) == []


@pytest.mark.lab_full
def test_workload_that_fails_only_when_it_is_restarted_stops_the_upgrade(cluster, site):
    site.add_deployment("shop", "operator", 1, on=["node-2"], ready_after_s=1e6)

    cluster.run(UPGRADE, code=30)


@pytest.mark.lab_full
@pytest.mark.parametrize("delay_s", [0, 120])
def test_lost_routes_stop_the_upgrade_of_three_control_plane_nodes(tmp_path, monkeypatch, delay_s):
    site = kubeadm_cluster(planes=3, workers=3)
    site.add_applications()
    for host in site.machines.values():
        after_the_new_api_server(site, partial(host.faults.update, network="routes"), delay_s)

    Simulation(site, tmp_path, monkeypatch).run(UPGRADE, code=30)


@pytest.mark.lab_full
def test_daemon_that_crashes_a_minute_after_each_reboot_stops_the_run(cluster, site):
    cni = site.add_controller("DaemonSet", "kube-system", "cni", 0)
    for name in site.nodes:
        after_the_uncordon(site, name, partial(crash, site, cni, name), 60)

    assert "kube-system/cni fails on node-1" in error_of(cluster.run(REBOOT, code=30))
    assert "cp-1" not in cordoned(site)


@pytest.mark.lab_full
def test_static_pod_that_cannot_pull_its_image_after_a_reboot_stops_the_run(cluster, site):
    proxy = site.add_pod("kube-system", "nginx-proxy-node-1", "node-1", mirror=True)
    no_image = {"phase": "Pending", "ready": False, "waiting_reason": "ImagePullBackOff"}
    after_the_reboot(site, "node-1", partial(site.change_pod, proxy.key, **no_image))

    error = error_of(cluster.run(REBOOT, code=30))

    assert all(part in error for part in (proxy.key, "ImagePullBackOff"))
    assert cordoned(site) == ["node-1"]


@pytest.mark.lab_full
def test_daemon_that_is_ready_between_its_crashes_stops_the_run(cluster, site):
    def crash_forever():
        restart(site, site.controller_of("kube-system", "DaemonSet", "proxy"), "node-1")
        site.after(2, crash_forever)

    after_the_reboot(site, "node-1", crash_forever)

    assert "keeps restarting" in error_of(cluster.run(REBOOT, code=30))
    assert cordoned(site) == ["node-1"]


@pytest.mark.lab_full
@pytest.mark.parametrize("change", [{"ready": False}, {"conditions": {"DiskPressure": NodeCondition("True", "")}}])
def test_finished_node_that_gets_worse_stops_the_run(cluster, site, change):
    after_the_uncordon(site, "node-1", lambda: site.change_node("node-1", **change), 60)

    assert "--accept Unhealthy=node-1" in error_of(cluster.run(REBOOT, code=30))


@pytest.mark.lab_full
@pytest.mark.parametrize("fault", [{"network": "firewall"}, {"udp": True}])
@pytest.mark.parametrize("line", [REBOOT, UPGRADE])
def test_canary_that_breaks_during_its_soak_stays_the_only_worker(cluster, site, line, fault):
    after_the_uncordon(site, "node-1", lambda: site.machines["node-1"].faults.update(fault), 120)

    assert "soak of node-1" in error_of(cluster.run(f"{line} {SOAK}", code=30))
    assert cordoned(site)[-1] == "node-1"
    assert site.machines["node-2"].packages["kubeadm"].version == "1.36.3"


@pytest.mark.lab_full
@pytest.mark.parametrize(
    ("fault", "cause"),
    [
        ({"sandbox": "no IP addresses available"}, "no IP addresses available"),
        ({"network": "routes"}, "check its routes"),
        ({"udp": True}, "cannot resolve names"),
        ({"stale-rules": True}, "cannot reach a new Service"),
    ],
)
@pytest.mark.parametrize("flags", ["", SOAK])
def test_ready_node_that_does_not_work_stays_cordoned_until_it_is_repaired(cluster, site, flags, fault, cause):
    after_the_reboot(site, "node-1", lambda: site.machines["node-1"].faults.update(fault))

    assert cause in error_of(cluster.run(f"{REBOOT} {flags}", code=30))
    assert (cordoned(site), site.nodes["node-1"].unschedulable, leftovers(site)) == (["node-1"], True, [])

    site.machines["node-1"].faults.clear()
    cluster.run("resume last")


@pytest.mark.lab_full
def test_same_command_does_not_go_past_what_stopped_the_first_run(cluster, site):
    shop = site.add_controller("StatefulSet", "shop", "orders", 1, on=["node-3"])
    after_the_reboot(site, "node-1", lambda: crash(site, shop))
    cluster.run(REBOOT, code=30)

    cluster.run(REBOOT, code=30)
    cluster.run("reboot node-2 --yes", code=30)

    assert set(cordoned(site)) == {"node-1"}
    cluster.run("undo last --abandon --yes")
    cluster.run("reboot node-2 --yes")


def test_same_command_refuses_while_the_check_that_stopped_it_fails(cluster, site):
    site.commands["check"] = lambda: (site.machines["node-1"].boots > 1, "the shop is down")
    cluster.use_settings("health-checks: [{name: shop, command: check}]\nhealth-timeout: 1m\n")
    cluster.run(REBOOT, code=30)

    assert "--accept BrokenSinceEarlierRun" in cluster.run(REBOOT, code=20).err
    assert cordoned(site) == ["node-1"]


@pytest.mark.lab_full
def test_resume_checks_the_cluster_again_before_the_next_node(cluster, site):
    cluster.run(f"{UPGRADE} --pause-after first-worker", code=4)
    site.change_node("node-1", ready=False)

    cluster.run("resume last", code=30)

    assert cordoned(site) == ["cp-1", "node-1"]


@pytest.mark.lab_full
@pytest.mark.parametrize(
    "lines", [("etcd backup", "etcd restore last --yes"), ("cluster stop --yes", "cluster start --yes")]
)
@pytest.mark.parametrize(
    ("fault", "cause"), [("stale-rules", "a new pod cannot reach"), ("stale-dns", "a DNS server does not know")]
)
def test_repair_only_succeeds_once_services_work(cluster, site, lines, fault, cause):
    cluster.run(lines[0])
    site.machines["node-2"].faults[fault] = True

    assert f"node-2: {cause} a new Service" in error_of(cluster.run(lines[1], code=30))

    site.after(42, site.machines["node-2"].faults.clear)
    cluster.run("resume last")


def test_renewal_that_breaks_a_workload_fails(cluster, site):
    site.after(20, lambda: crash(site, site.controller_of("default", "StatefulSet", "db")))

    assert "default/db has 0 of 2" in error_of(cluster.run("certificates renew --yes", code=30))


@pytest.mark.parametrize(("taints", "code"), [((), 30), (("ToBeDeletedByClusterAutoscaler",), 0)])
def test_worker_that_is_lost_during_a_renewal_counts_unless_it_is_being_removed(cluster, site, taints, code):
    lost = {"ready": False, "taints": tuple(Taint(key=key, value="", effect="NoSchedule") for key in taints)}
    site.after(20, lambda: site.change_node("node-2", **lost))

    assert ("node-2 is not Ready" in error_of(cluster.run("certificates renew --yes", code=code))) is bool(code)


def test_fault_that_appears_after_the_uncordon_is_found_at_the_end(cluster, site):
    after_the_uncordon(site, "node-1", lambda: site.machines["node-1"].faults.update(udp=True), 5)

    assert "node-1: a new pod cannot resolve names" in error_of(cluster.run(REBOOT, code=30))


@pytest.mark.lab_full
def test_retry_with_no_work_left_does_not_hide_a_failed_check(cluster, site):
    after_the_uncordon(site, "node-2", lambda: site.machines["node-1"].faults.update(udp=True), 0)
    cluster.run(UPGRADE, code=30)

    assert "orchestrator resume" in cluster.run(UPGRADE, code=20).err

    site.machines["node-1"].faults.clear()
    cluster.run("resume last")
    cluster.run(UPGRADE)


def test_start_is_compared_with_the_cluster_before_its_stop(cluster, site):
    cluster.run("cluster stop --yes")
    site.change_node("node-2", conditions={"DiskPressure": NodeCondition("True", "")})

    assert "--accept Unhealthy=node-2" in error_of(cluster.run("cluster start --yes", code=30))


def test_rollback_that_leaves_the_upgrades_damage_fails(cluster, site):
    ingress = site.add_deployment("shop", "ingress", 2, on=WORKERS)
    after_the_new_api_server(site, lambda: crash(site, ingress))
    cluster.run(f"{UPGRADE} --trial", code=30)

    assert "shop/ingress has 0 of" in error_of(cluster.run("upgrade rollback --yes", code=30))


@pytest.mark.lab_full
def test_quiet_run_ends_with_what_it_ignored(cluster, site):
    crash(site, site.add_deployment("shop", "ingress", 2, on=WORKERS))

    output = cluster.run(f"{REBOOT} --quiet")

    assert not output.out
    assert "shop/ingress" in output.err.partition("Ignored:")[2]


def test_check_with_an_error_at_the_baseline_is_retried_and_then_reported(cluster, site):
    cluster.run("etcd backup")
    first_results = iter([(7, "connection refused")])
    site.commands["flaky"] = lambda: next(first_results, (0, ""))
    site.commands["broken"] = lambda: (7, "connection refused")
    cluster.use_settings("health-checks: [{name: shop, command: flaky}, {name: db, command: broken}]\n")

    result = json.loads(cluster.run("etcd restore last --yes -o json").out)["verification"]

    assert "health checks: shop" in result["checked"]
    (skipped,) = result["notChecked"]
    assert "health check db" in skipped
    assert "connection refused" in skipped
