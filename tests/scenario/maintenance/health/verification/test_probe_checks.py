"""The checks that need a baseline (a mount, full-size packets, NodePorts), and how a failed probe is reported."""

import json
from functools import partial

import pytest

from orchestrator.kube.policy_engines import CILIUM_SOCKET_LB, ISTIO
from tests.fakes.site_incidents import REBOOT, after_the_reboot, cordoned
from tests.fakes.site_probes import add_node_port, leftovers

pytestmark = pytest.mark.slow
ONE = "reboot node-1 --yes"
CAUSES = {
    "subpath": "cannot mount a volume with subPath (CreateContainerConfigError: failed to prepare subPath",
    "mtu-in": "an MTU is wrong (from cp-1: no response to a packet of 1500 bytes)",
    "mtu-out": "an MTU is wrong (no response to a packet of 1500 bytes)",
    "closed-ports": "(default/web, port 30080, from cp-1: no response in 3s)",
}


@pytest.fixture(autouse=True)
def node_port(site):
    add_node_port(site, "web")


def break_node(site, fault, node="node-1"):
    site.machines[node].faults[fault] = {30080}


def break_all_nodes(site, fault):
    for node in site.machines:
        break_node(site, fault, node)


def verification(cluster, line=ONE):
    return {
        key: " ".join(lines) for key, lines in json.loads(cluster.run(f"{line} -o json").out)["verification"].items()
    }


def error_of(cluster, line=ONE):
    return " ".join(cluster.run(line, code=30).err.partition("error: ")[2].split())


def test_healthy_node_passes_them_all(cluster):
    result = verification(cluster)

    assert all(check in result["checked"] for check in ("subPath mount", "inbound MTU", "outbound MTU", "NodePort"))
    assert (result["notChecked"], result["recovered"]) == ("", "")


@pytest.mark.lab_full
@pytest.mark.parametrize("fault", CAUSES)
def test_new_fault_stops_the_run_at_the_first_node_long_before_the_timeout(cluster, site, fault):
    cluster.use_settings("recovery-timeout: 10m\n")
    after_the_reboot(site, "node-1", partial(break_node, site, fault))

    error = error_of(cluster, REBOOT)

    assert "failed in the same way for 1m" in error
    assert "node-1: " in error
    assert CAUSES[fault] in error
    assert (cordoned(site), leftovers(site)) == (["node-1"], [])


@pytest.mark.parametrize("fault", CAUSES)
def test_old_fault_costs_no_other_check(cluster, site, fault):
    break_node(site, fault)

    result = verification(cluster)

    assert "new Service" in result["checked"]
    assert ("even before the run" in result["notChecked"]) is (fault != "closed-ports")


def test_rejected_volume_costs_no_other_check(cluster, site):
    site.forbidden.add("volumes")

    result = verification(cluster)

    assert "new Service" in result["checked"]
    assert "subPath mount: a policy denies" in result["notChecked"]


def test_node_with_the_only_dns_pods_still_gets_a_full_size_packet(cluster, site):
    after_the_reboot(site, "cp-1", partial(break_node, site, "mtu-in", "cp-1"))

    assert "an MTU is wrong (from node-1" in error_of(cluster, "reboot cp-1 --yes")


@pytest.mark.parametrize("change", ["deleted", "no endpoints", "pods refuse"])
def test_node_port_of_a_broken_service_is_not_the_nodes_fault(cluster, site, change):
    pod = site.add_pod("default", "shop", "node-2", labels={"app": "shop"}, endpoints=(("198.19.9.9", 80),))
    add_node_port(site, "shop", 30090)
    changes = {
        "deleted": site.services.pop,
        "no endpoints": partial(site.remove_pod, pod.key),
        "pods refuse": partial(site.silent.add, pod.key),
    }
    after_the_reboot(site, "node-1", changes[change])

    assert "NodePort" in verification(cluster)["checked"]


def test_local_node_port_is_not_required_once_its_pods_are_drained(cluster, site):
    add_node_port(site, "db", 30090, local=True)

    assert verification(cluster)["recovered"] == ""


def test_local_node_port_is_required_while_the_node_has_its_pod(cluster, site):
    site.add_pod(
        "default", "ingress", "node-1", mirror=True, labels={"app": "ingress"}, endpoints=(("198.19.9.9", 80),)
    )
    add_node_port(site, "ingress", 30090, local=True)
    after_the_reboot(site, "node-1", lambda: site.machines["node-1"].faults.update({"closed-ports": {30090}}))

    assert "default/ingress, port 30090" in error_of(cluster)


def test_requests_are_left_out_if_their_source_is_down(cluster, site):
    after_the_reboot(site, "cp-1", lambda: setattr(site.machines["node-1"], "cut", True))

    assert "node-1 does not respond" in verification(cluster, "reboot cp-1 --yes")["notChecked"]


def test_repair_without_a_baseline_requires_none_of_them(cluster, site):
    cluster.run("etcd backup")
    for fault in CAUSES:
        break_node(site, fault)

    assert "new Service" in verification(cluster, "etcd restore last --yes")["checked"]


def test_start_requires_what_passed_before_the_stop(cluster, site):
    cluster.run("cluster stop --yes")
    break_node(site, "subpath")

    assert CAUSES["subpath"] in error_of(cluster, "cluster start --yes")


@pytest.mark.parametrize(
    ("before", "line"), [("etcd backup", "etcd restore last --yes"), ("cluster stop --yes", "cluster start --yes")]
)
def test_dead_pod_network_is_reported_once_and_not_excused_by_other_policies(cluster, site, before, line):
    site.policy_engines += [CILIUM_SOCKET_LB, ISTIO]
    site.add_policy("kube-system", {"app": "metrics-server"})
    cluster.run(before)
    break_all_nodes(site, "udp")

    error = error_of(cluster, line)

    assert (error.count("on every node that was tried"), error.count("a new pod cannot")) == (1, 1)
    cluster.run(f"resume last --accept {error.partition('--accept ')[2].partition(' Left to do')[0]}")


def test_one_node_is_not_blamed_for_what_fails_on_the_others_too(cluster, site):
    after_the_reboot(site, "node-1", partial(break_all_nodes, site, "stale-rules"))

    error = error_of(cluster)

    assert "on every node that was tried (node-1, cp-1, node-2)" in error
    assert "kube-proxy's last error on node-1" in error
    assert "still not healthy after 3m" in error, "an old error in the log does not make the failure certain"


def test_last_lines_say_that_a_probe_failed_for_a_while(cluster, site):
    def break_for_a_while():
        break_node(site, "mtu-in")
        site.after(50, site.machines["node-1"].faults.clear)

    after_the_reboot(site, "node-1", break_for_a_while)

    recovered = " ".join(cluster.run(ONE).out.partition("Recovered:")[2].split())

    assert recovered.startswith("probe on node-1: passes now. For")
    assert CAUSES["mtu-in"] in recovered
