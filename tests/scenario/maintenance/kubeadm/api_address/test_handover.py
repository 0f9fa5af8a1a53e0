"""Commands that stop an API server, on a cluster whose API has a virtual IP."""

import pytest

from orchestrator.maintenance.kubeadm.api_address.steps import PAUSE_S
from tests.fakes.simulation import Simulation, kubeadm_cluster
from tests.fakes.site_address import VIRTUAL_IP, holders, use_virtual_ip

pytestmark = pytest.mark.slow


@pytest.fixture
def site():
    return kubeadm_cluster(planes=3, workers=1)


@pytest.fixture
def run(site, tmp_path, monkeypatch):
    return Simulation(site, tmp_path, monkeypatch)


@pytest.mark.parametrize("manager", ["keepalived", "kube-vip"])
@pytest.mark.parametrize("command", ["reboot cp-1", "certificates renew", "node remove cp-1"])
def test_address_moves_while_the_api_server_is_still_up(site, run, manager, command):
    use_virtual_ip(site, manager)
    first = site.machines["cp-1"].virtual_ip

    output = run(f"{command} --yes")

    assert first.released_while_serving
    assert all(first.released_while_serving)
    assert all(machine.virtual_ip.runs and machine.virtual_ip.timer is None for machine in site.planes())
    assert f"{VIRTUAL_IP} moves away from cp-1" in output.err
    assert "No API downtime" not in output.err
    assert "API downtime: none" not in output.err


def test_node_without_the_address_reboots_without_a_handover(site, run):
    use_virtual_ip(site, "keepalived")

    assert "No API downtime" in run("reboot cp-2 --yes").err
    assert holders(site) == ["cp-1"]


@pytest.mark.parametrize("command", ["reboot cp-1", "node remove cp-1"])
def test_undo_starts_keepalived_again(site, run, command):
    use_virtual_ip(site, "keepalived")
    run.kill(f"{command} --yes", after="hand_over")
    site.pass_time(60)
    assert not site.machines["cp-1"].virtual_ip.runs

    run("undo last --yes")

    assert site.machines["cp-1"].virtual_ip.runs
    assert not site.nodes["cp-1"].unschedulable


def test_undo_works_although_the_host_is_off(site, run):
    use_virtual_ip(site, "keepalived")
    run.kill("reboot cp-1 --yes", after="hand_over")
    site.machines["cp-1"].power_off()
    site.pass_time(60)

    run("undo last --yes")

    assert not site.nodes["cp-1"].unschedulable


def test_abandoned_run_leaves_keepalived_to_the_timer(site, run):
    use_virtual_ip(site, "keepalived")
    run.kill("reboot cp-1 --yes", after="hand_over")

    site.pass_time(PAUSE_S + 1)

    assert site.machines["cp-1"].virtual_ip.runs


@pytest.mark.parametrize("manager", ["keepalived", "kube-vip", ""])
def test_last_holder_is_not_removed_and_its_reboot_announces_downtime(site, run, manager):
    use_virtual_ip(site, manager, "cp-1")

    assert VIRTUAL_IP in run("node remove cp-1 --yes", code=20).err
    assert not site.changes
    assert "API downtime: while cp-1 is down" in run("reboot cp-1 --yes").err


def test_all_holders_are_not_removed_together(site, run):
    use_virtual_ip(site, "kube-vip", "cp-1", "cp-2")

    assert VIRTUAL_IP in run("node remove cp-1 cp-2 --yes", code=20).err


def test_removal_is_blocked_while_no_successor_has_a_working_api_server(site, run):
    use_virtual_ip(site, "kube-vip", "cp-1", "cp-2")
    site.machines["cp-2"].stop_component("kube-apiserver")

    assert VIRTUAL_IP in run("node remove cp-1 --yes", code=20).err


def test_keepalived_without_a_health_check_is_announced_as_possible_downtime(site, run):
    use_virtual_ip(site, "keepalived")
    site.machines["cp-2"].virtual_ip.checks_api = False

    assert "API downtime: possible after the boot of cp-2" in run("reboot cp-2 --yes").err


def test_address_that_no_kube_vip_takes_over_stops_the_run_with_a_way_to_restore_it(site, run):
    """Source: dell/omnia#4992: kube-vip needs the address itself for its election."""
    use_virtual_ip(site, "kube-vip")
    site.machines["cp-2"].virtual_ip.takes_over = False
    boots = site.machines["cp-1"].boots

    stopped = run("reboot cp-1 --yes", code=11)

    assert f"ip address add {VIRTUAL_IP} dev eth0" in stopped.err
    assert site.machines["cp-1"].boots == boots


def test_address_that_a_former_leader_still_has_is_announced_as_downtime(site, run):
    """Source: kube-vip/kube-vip#996."""
    use_virtual_ip(site, "kube-vip")
    site.machines["cp-2"].virtual_ip.holds = True

    assert f"API downtime: requests to {VIRTUAL_IP} may fail" in run("reboot cp-1 --yes").err


@pytest.mark.parametrize("command", ["reboot cp-1", "certificates renew"])
def test_connections_to_the_previous_holder_are_closed_when_the_address_returns(site, run, command):
    use_virtual_ip(site, "keepalived")
    site.machines["cp-1"].virtual_ip.preempts = True

    run(f"{command} --yes")

    assert holders(site) == ["cp-1"]
    assert not any(machine.virtual_ip.stale for machine in site.planes())


def test_connections_are_also_closed_if_keepalived_has_started_by_itself(site, run):
    use_virtual_ip(site, "keepalived")
    site.machines["cp-1"].virtual_ip.preempts = True
    run.kill("reboot cp-1 --yes", after="hand_over")
    site.machines["cp-1"].virtual_ip.start_keepalived()
    assert site.machines["cp-2"].virtual_ip.stale

    run("resume last --yes")

    assert not site.machines["cp-2"].virtual_ip.stale
