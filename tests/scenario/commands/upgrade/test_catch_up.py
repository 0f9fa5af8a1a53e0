"""An upgrade across many minor versions, on the simulated cluster."""

import json

import pytest

from orchestrator.commands.upgrade.chores.facts import KUBELET_ENV
from orchestrator.errors import Paused, Refused
from orchestrator.maintenance.drain.rules.fencing import OUT_OF_SERVICE
from tests.fakes.neglected import LATEST, chores_are_done, neglect
from tests.fakes.refusals import blocking_checks
from tests.fakes.rollbacks import keep_copies_of_manifests
from tests.fakes.simulation import Simulation, kubeadm_cluster

PLAN, APPLY = "upgrade plan --to 1.34", "upgrade apply --to 1.34 --yes"


@pytest.fixture
def simulation(tmp_path, monkeypatch):
    site = kubeadm_cluster(planes=1, workers=1, version="1.24.3")
    neglect(site)
    return Simulation(site, tmp_path, monkeypatch)


def add_a_flag_that_1_31_rejects(site):
    files = site.machines["node-1"].files
    files[KUBELET_ENV] = files[KUBELET_ENV].replace(b"--node-ip", b"--keep-terminated-pod-volumes --node-ip")


def versions_of_workers(simulation, line):
    hops = json.loads(simulation.run(f"{line} -o json").out)["hops"]
    return [hop["to"].split(".")[1] for hop in hops if hop["workers"]]


@pytest.mark.lab_full
def test_one_run_passes_ten_minor_versions(simulation):
    site = simulation.site

    simulation.run(APPLY)

    assert {machine.running for machine in site.machines.values()} == {site.addons} == {LATEST}
    assert chores_are_done(site)
    assert site.machines["node-1"].modes[KUBELET_ENV][0] == 0o600


def test_workers_are_drained_as_rarely_as_kubeadm_and_the_policy_allow(simulation):
    assert versions_of_workers(simulation, PLAN) == ["25", "26", "27", "30", "33", "34"]
    assert len(versions_of_workers(simulation, f"{PLAN} --workers each-hop")) == 10


@pytest.mark.screen
def test_plan_shows_which_step_is_blocked(simulation, screen):
    add_a_flag_that_1_31_rejects(simulation.site)

    assert simulation.run(PLAN, code=Refused.exit_code).out == screen


def test_json_has_the_chores_and_blockers_of_each_step(simulation):
    add_a_flag_that_1_31_rejects(simulation.site)

    hops = json.loads(simulation.run(f"{PLAN} -o json", code=Refused.exit_code).out)["hops"]

    assert {hop["to"]: hop["blockedBy"] for hop in hops if hop["blockedBy"]} == {"v1.31.4": ["RemovedFlags"]}
    assert hops[2]["chores"] == ["remove --container-runtime"]


def test_blocked_upgrade_offers_the_furthest_version(simulation):
    add_a_flag_that_1_31_rejects(simulation.site)

    refusal = simulation.run(APPLY, code=Refused.exit_code).err
    offered = refusal.splitlines()[-1].partition("orchestrator ")[2]

    assert "--to 1.30.3" in offered
    assert "1.34" not in offered
    assert "to v1.30.3 in 6 steps" in simulation.run(f"{offered} --dry-run", code=3).err


def test_missing_minor_version_offers_the_one_before(simulation):
    for machine in simulation.site.machines.values():
        del machine.offers["1.28"]

    refusal = simulation.run(APPLY, code=Refused.exit_code).err

    assert "requires 1.28 first" in refusal
    assert "--to 1.27" in refusal.splitlines()[-1]


def test_old_kubeadm_refuses_a_worker_that_stays_behind(simulation):
    refusal = simulation.run("upgrade apply --to 1.26 --yes cp-1", code=Refused.exit_code).err

    assert blocking_checks(refusal) == {"SkewOnTheWay"}
    assert "--to 1.25.3" in refusal.splitlines()[-1]


def test_lower_target_does_not_downgrade_an_upgraded_control_plane_node(tmp_path, monkeypatch):
    simulation = Simulation(kubeadm_cluster(planes=3, workers=1, version="1.28.15"), tmp_path, monkeypatch)
    neglect(simulation.site)
    simulation.run("upgrade apply --to 1.29 --yes cp-1 cp-2 cp-3")
    simulation.run("upgrade apply --to 1.30 --yes cp-2")

    refusal = simulation.run("upgrade apply --to 1.29 --yes", code=Refused.exit_code).err
    simulation.run("upgrade apply --to 1.30.3 --yes")

    assert blocking_checks(refusal) == {"AlreadyNewer"}
    assert {machine.running for machine in simulation.site.machines.values()} == {"1.30.3"}


def test_dead_node_is_removed_where_node_lost_cannot_move_its_pods(simulation):
    site = simulation.site
    site.add_controller("StatefulSet", "shop", "db", 1, on=["node-1"])
    site.machines["node-1"].power_off()
    site.pass_time(600)

    refusal = simulation.run("node lost node-1 --fenced --yes", code=Refused.exit_code).err
    assert f"taint node node-1 {OUT_OF_SERVICE.key}=nodeshutdown:NoExecute" in refusal
    site.change_node("node-1", taints=(*site.nodes["node-1"].taints, OUT_OF_SERVICE))
    simulation.run(f"{refusal.splitlines()[-1].partition('orchestrator ')[2]} --accept ApplicationsAtRisk --yes")

    assert "node-1" not in site.nodes


def test_rollback_ignores_a_kubeadm_that_a_worker_has_ahead_of_the_cluster(tmp_path, monkeypatch):
    site = kubeadm_cluster(planes=1, workers=2, version="1.24.3")
    neglect(site)
    site.machines["node-2"].packages["kubeadm"].version = "1.26.15"
    keep_copies_of_manifests(site.machines["cp-1"])
    simulation = Simulation(site, tmp_path, monkeypatch)
    simulation.run("upgrade apply --to 1.26 --yes --pause-after control-planes", code=Paused.exit_code)

    simulation.run("upgrade rollback --yes")

    assert {machine.running for machine in site.machines.values()} == {site.machines["cp-1"].server} == {"1.24.3"}
