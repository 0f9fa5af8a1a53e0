"""`upgrade apply` and `upgrade finish` report all their problems in one attempt."""

import pytest

from orchestrator.errors import Refused
from orchestrator.maintenance.declared_checks import acceptable_checks
from tests.fakes.refusals import blocking_checks
from tests.fakes.simulation import Simulation, kubeadm_cluster
from tests.scenario.operations.upgrades import TRIAL, UPGRADE, use_services


@pytest.fixture
def simulation(tmp_path, monkeypatch):
    return Simulation(kubeadm_cluster(planes=1, workers=1), tmp_path, monkeypatch)


def refused_checks(simulation, line):
    simulation.site.changes.clear()
    out = simulation.run(line, code=Refused.exit_code)
    assert simulation.site.changes == []
    return blocking_checks(out.err)


def add_two_problems(site):
    site.machines["cp-1"].files["/etc/kubernetes/manifests/etcd.yaml.backup"] = b""
    site.change_node("node-1", ready=False)


@pytest.mark.parametrize("line", [UPGRADE, TRIAL])
def test_upgrade_with_kubeadm_lists_all_problems(simulation, line):
    add_two_problems(simulation.site)

    assert refused_checks(simulation, line) == {"StrayManifest", "NodesReady"}


def test_end_of_a_trial_lists_all_problems(simulation):
    simulation.run(TRIAL)
    add_two_problems(simulation.site)

    assert refused_checks(simulation, "upgrade finish --yes") == {"StrayManifest", "NodesReady"}


def test_upgrade_of_services_lists_all_problems(simulation):
    use_services(simulation)
    simulation.site.change_node("node-1", ready=False)

    assert refused_checks(simulation, f"{UPGRADE} --files files node-1") == {"SkewOnTheWay", "NodesReady"}


@pytest.mark.parametrize("command", ["upgrade plan", "upgrade apply", "upgrade finish"])
def test_accept_offers_the_errors_of_all_kinds_of_upgrade(command):
    names = {check.name for check in acceptable_checks(command)}

    assert names >= {"Skew", "Packaged", "DataRefused", "PackageLock", "StorageDegraded", "ApplicationsAtRisk"}
    assert not names & {"EtcdAlarm", "SkewOnTheWay"}
