"""Upgrades and rollbacks of control plane nodes that hold the API's virtual IP."""

import pytest

from orchestrator.maintenance.kubeadm.api_address.facts import KEEPALIVED
from tests.fakes.simulation import Simulation, kubeadm_cluster
from tests.fakes.site_address import VIRTUAL_IP, holders, use_virtual_ip
from tests.scenario.operations.upgrades import use_services

pytestmark = pytest.mark.slow


@pytest.fixture
def site():
    return kubeadm_cluster(planes=3, workers=0)


@pytest.fixture
def run(site, tmp_path, monkeypatch):
    return Simulation(site, tmp_path / "home", monkeypatch)


def watch_holders(site):
    """Return a list that gets each node that holds the address while its API server is down."""
    stopped = []

    def look():
        stopped.extend(name for name in holders(site) if not site.machines[name].up("kube-apiserver"))
        site.after(1.0, look)

    look()
    return stopped


@pytest.mark.parametrize(
    ("lines", "own_api_server"),
    [
        (["upgrade apply"], False),
        (["upgrade apply"], True),
        (["upgrade apply --trial", "upgrade rollback"], True),
    ],
)
def test_no_api_server_stops_while_its_node_holds_the_address(site, run, lines, own_api_server):
    use_virtual_ip(site, KEEPALIVED)
    for machine in site.planes():
        machine.asks_itself = own_api_server
    stopped_as_holder = watch_holders(site)

    for line in lines:
        run(f"{line} --yes")

    assert stopped_as_holder == []
    assert site.machines["cp-1"].virtual_ip.released_while_serving
    assert all(machine.virtual_ip.runs for machine in site.planes())


def test_address_that_only_one_node_can_hold_is_announced_as_downtime(site, run):
    use_virtual_ip(site, KEEPALIVED, "cp-1")

    plan = run("upgrade plan")

    assert f"for clients of {VIRTUAL_IP} while the API server on cp-1 restarts" in " ".join(plan.out.split())


def test_services_hand_the_address_over_too(site, run):
    use_services(run)
    use_virtual_ip(site, KEEPALIVED)
    run.start_components_late()
    stopped_as_holder = watch_holders(site)

    run("upgrade apply --to 1.37 --files files --no-try-data --yes")

    assert stopped_as_holder == []
    assert site.machines["cp-1"].virtual_ip.released_while_serving == [True]
    assert all(machine.virtual_ip.runs for machine in site.planes())


def test_address_that_only_one_host_with_services_can_hold_is_announced_as_downtime(site, run):
    use_services(run)
    use_virtual_ip(site, KEEPALIVED, "cp-1")

    assert VIRTUAL_IP in run("upgrade plan --to 1.37 --files files").out


@pytest.mark.parametrize(
    ("line", "hands_over"),
    [
        ("upgrade apply", False),
        ("certificates renew", False),
        ("upgrade apply --reboot always", True),
        ("reboot cp-1", True),
    ],
)
def test_load_balancer_behind_keepalived_keeps_the_address_unless_its_host_stops(site, run, line, hands_over):
    use_virtual_ip(site, KEEPALIVED)
    for machine in site.planes():
        machine.virtual_ip.balances = True

    result = run(f"{line} --yes")

    assert bool(site.machines["cp-1"].virtual_ip.released_while_serving) == hands_over
    assert ("keepalived" in result.err) == hands_over
    assert all(machine.virtual_ip.runs for machine in site.planes())
