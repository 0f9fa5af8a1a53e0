"""`reboot` and `os-upgrade` on k3s and RKE2 in memory, and on unlabelled control plane nodes."""

import re

import pytest

from orchestrator.cluster.facts.units import UNITS
from orchestrator.errors import GoalNotReached, Refused
from orchestrator.maintenance.nodes.updates.options import RebootPolicy
from orchestrator.maintenance.preflight import unaccepted
from tests.fakes.rancher import API_ONLY, ETCD_ONLY, SERVER, lay_out
from tests.fakes.site_machines import EVER_S
from tests.fakes.site_world import At, Desk
from tests.scenario.maintenance.nodes.updates.test_os_upgrade import prepared
from tests.scenario.maintenance.nodes.updates.test_prepare import ready

BOTH = pytest.mark.parametrize("program", ["k3s", "rke2"])


def cluster(root, program, *roles, workers=2, **site):
    desk = Desk(root, planes=len(roles), workers=workers, **site)
    lay_out(desk.site, program, *roles)
    return desk


def rebooted(desk):
    """The nodes that booted once; nothing is broken, and nothing is left out of service."""
    assert desk.site.rules.broken == []
    return [name for name, machine in desk.site.machines.items() if machine.boots == 2]


def refusals(found, accept=()):
    return [(f.check, f.where) for f in unaccepted(found.findings, accept)]


@BOTH
def test_servers_reboot_one_by_one_after_the_agents_and_the_leader_of_etcd_is_last(tmp_path, program):
    desk = cluster(tmp_path, program, SERVER, SERVER, SERVER)
    desk.site.leader = "cp-2"

    found = ready(desk, *desk.site.machines)
    desk.world.start(found.plan)

    assert (found.findings, found.work.api_downtime_nodes) == ((), ())
    assert desk.world.order("cordon") == ["node-1", "node-2", "cp-1", "cp-3", "cp-2"]
    assert rebooted(desk) == list(desk.site.machines)
    assert not any(desk.site.cordons().values())


def test_a_single_server_with_sqlite_has_no_leaders_to_wait_for(tmp_path):
    desk = cluster(tmp_path, "k3s", API_ONLY)

    found = ready(desk, *desk.site.machines)
    desk.world.start(found.plan)

    assert found.work.api_downtime_nodes == ("cp-1",)
    assert rebooted(desk) == ["cp-1", "node-1", "node-2"]


def test_a_cluster_of_one_machine_reboots_and_has_its_pods_again(tmp_path):
    desk = cluster(tmp_path, "k3s", API_ONLY, workers=0)
    desk.site.budgets.clear()

    desk.world.start(ready(desk, "cp-1").plan)

    assert rebooted(desk) == ["cp-1"]
    assert {each.name: each.ready for each in desk.site.reader().workloads()} == {"web": 4, "db": 2, "proxy": 1}


@pytest.mark.lab_full
@BOTH
def test_servers_with_only_etcd_do_not_count_as_workers(tmp_path, program):
    desk = cluster(tmp_path, program, API_ONLY, ETCD_ONLY, ETCD_ONLY, ETCD_ONLY, workers=3, max_unavailable=2)
    desk.site.leader = "cp-2"

    found = ready(desk, "cp-1", "cp-2", "cp-3", "cp-4", max_unavailable=2)
    desk.world.start(found.plan)

    assert [[lane.node for lane in wave.lanes] for wave in found.plan.waves] == [["cp-1"], ["cp-3"], ["cp-4"], ["cp-2"]]
    assert found.work.api_downtime_nodes == ("cp-1",)
    assert rebooted(desk) == ["cp-1", "cp-2", "cp-3", "cp-4"]


def test_the_only_member_takes_the_api_down_however_many_api_servers_there_are(tmp_path):
    desk = cluster(tmp_path, "k3s", ETCD_ONLY, API_ONLY, API_ONLY)

    found = ready(desk, "cp-1", "cp-2", "cp-3")

    assert (found.work.api_downtime_nodes, refusals(found)) == (("cp-1",), [])


@BOTH
def test_while_a_member_is_down_only_its_own_server_may_reboot(tmp_path, program):
    desk = cluster(tmp_path, program, SERVER, SERVER, SERVER)
    desk.site.machines["cp-3"].gone(("etcd",), 0.0, EVER_S)

    found = ready(desk, "cp-2", "cp-3", "node-1")

    assert refusals(found, accept=["EtcdQuorum"]) == [("EtcdQuorum", "cp-2")]
    assert re.search("cp-3.*1 of 3", found.findings[0].text)


def test_a_member_whose_host_is_off_or_that_is_not_healthy_does_not_count(tmp_path):
    desk = cluster(tmp_path, "k3s", *[SERVER] * 5)
    desk.site.machines["cp-4"].faults["etcd"] = "RAFT NO LEADER"
    desk.site.machines["cp-5"].power_off()

    [finding] = ready(desk, "cp-2").findings

    assert re.search("cp-4.*RAFT NO LEADER.*cp-5.*2 of 5", finding.text)


def test_members_without_a_node_count_against_the_quorum(tmp_path):
    """k3s-io/k3s#4870: members that were removed long ago were back in the list."""
    desk = cluster(tmp_path, "k3s", SERVER, SERVER, SERVER)
    desk.site.strays = ["old-1", "old-2"]

    [finding] = ready(desk, "cp-2").findings

    assert re.search("old-1.*old-2.*2 of 5", finding.text)


def test_reboot_of_one_of_two_members_must_be_accepted(tmp_path):
    """k3s-io/k3s#3723."""
    found = ready(cluster(tmp_path, "k3s", SERVER, SERVER), "cp-2")

    assert refusals(found) == [("TwoEtcdMembers", "cp-2")]
    assert refusals(found, accept=["TwoEtcdMembers"]) == []


def test_a_server_does_not_reboot_if_nobody_can_list_the_members(tmp_path):
    desk = cluster(tmp_path, "k3s", SERVER, SERVER, SERVER)
    for machine in desk.site.planes():
        machine.gone(("etcd",), 0.0, EVER_S)

    assert refusals(ready(desk, "cp-2")) == [("EtcdQuorum", "cp-2")]


def test_a_server_without_curl_is_reported(tmp_path):
    desk = cluster(tmp_path, "k3s", SERVER, SERVER, SERVER)
    desk.site.machines["cp-3"].faults["etcd"] = "no curl"

    with pytest.raises(Refused, match=r"curl.*cp-3"):
        ready(desk, "cp-2")


@BOTH
def test_a_member_that_fails_during_the_drain_stops_the_reboot(tmp_path, program):
    desk = cluster(tmp_path, program, SERVER, SERVER, SERVER, workers=0)
    fails = At(("cordon", "cp-2"), lambda: desk.site.machines["cp-3"].gone(("etcd",), 0.0, EVER_S))

    with pytest.raises(Refused, match=r"cp-2.*member cp-3"):
        desk.world.start(ready(desk, "cp-2").plan, life=fails)

    assert rebooted(desk) == []


@pytest.mark.slow
def test_a_server_that_is_ready_without_its_member_keeps_the_next_from_rebooting(tmp_path):
    desk = cluster(tmp_path, "k3s", SERVER, SERVER, SERVER)
    stays_away = At(("systemd-run", "cp-2"), lambda: desk.site.machines["cp-2"].gone(("etcd",), 2.0, EVER_S))

    with pytest.raises(GoalNotReached, match="member cp-2"):
        desk.world.start(ready(desk, "cp-2", "cp-3").plan, life=stays_away)

    assert rebooted(desk) == ["cp-2"]


@pytest.mark.parametrize(("program", "node", "unit"), [("k3s", "node-1", "k3s-agent"), ("rke2", "cp-1", "rke2-server")])
def test_a_service_that_does_not_start_again_is_reported(tmp_path, program, node, unit):
    desk = cluster(tmp_path, program, SERVER)
    fails = At(("systemd-run", node), lambda: desk.site.machines[node].faults.update(units={unit: "activating"}))

    with pytest.raises(GoalNotReached, match=f"{node}.*{unit}.*activating"):
        desk.world.start(ready(desk, node).plan, life=fails)


def test_an_agent_without_a_tunnel_fails_the_health_check(tmp_path):
    """k3s-io/k3s#11418: the node is Ready, and `kubectl exec` gets 502."""
    desk = cluster(tmp_path, "k3s", SERVER)
    cut = At(("systemd-run", "node-1"), lambda: desk.site.machines["node-1"].faults.update(network="firewall"))

    with pytest.raises(GoalNotReached, match=r"node-1.*tunnel"):
        desk.world.start(ready(desk, "node-1").plan, life=cut)


@pytest.mark.lab_full
@BOTH
def test_all_hosts_get_their_updates_and_boot(tmp_path, program):
    desk = cluster(tmp_path, program, SERVER, SERVER, SERVER, workers=2)
    for machine in desk.site.machines.values():
        machine.system.offered["libc6"] = "2.37"

    desk.world.start(prepared(desk).plan)

    assert {machine.system.installed["libc6"] for machine in desk.site.machines.values()} == {"2.37"}
    assert rebooted(desk) == list(desk.site.machines)


def test_an_update_that_stops_nothing_needs_no_quorum(tmp_path):
    desk = cluster(tmp_path, "k3s", SERVER, SERVER)
    desk.site.machines["cp-1"].system.offered["curl"] = "8.1"

    assert prepared(desk, "cp-1", policy=RebootPolicy.NEVER).findings == ()


def test_control_plane_nodes_without_a_label_are_found_by_their_services(tmp_path):
    desk = Desk(tmp_path, planes=3, workers=2, max_unavailable=2)
    for machine in desk.site.planes():
        desk.site.change_node(machine.name, roles=())
        machine.answers[UNITS] = lambda: "@@unit etcd etcd active\n"

    plan = ready(desk, "cp-1", "cp-2", "node-1", max_unavailable=2).plan

    assert [[lane.node for lane in wave.lanes] for wave in plan.waves] == [["node-1"], ["cp-2"], ["cp-1"]]
    assert {step.params.control_planes for step in plan.steps() if step.action == "system.reboot"} == {
        ("cp-1", "cp-2", "cp-3")
    }
