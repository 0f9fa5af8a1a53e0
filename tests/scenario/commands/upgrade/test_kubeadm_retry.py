"""Running kubeadm again after a failed attempt."""

from types import SimpleNamespace

import pytest

from orchestrator.engine.stopping import Stop
from orchestrator.errors import CommandFailed, Interrupted, Refused
from tests.fakes.simulation import Simulation, kubeadm_cluster
from tests.fakes.site_world import At, SiteWorld


def test_kubeadm_only_starts_once_the_scheduler_has_a_leader(tmp_path, monkeypatch):
    site = kubeadm_cluster()
    simulation, host = Simulation(site, tmp_path, monkeypatch), site.machines["cp-1"]
    host.faults["kubeadm"] = "refuses"
    simulation.run("upgrade apply --to 1.37 --no-try-data --yes cp-1", code=CommandFailed.exit_code)
    host.faults.clear()
    host.start_delay_s = {"kube-scheduler": 60.0}
    host.stop_component("kube-scheduler")
    host.start_component("kube-scheduler")
    site.pass_time(15)
    lease_ages = []

    def record_lease_age():
        lease_ages.append(site.wall() - host.led_at("kube-scheduler"))

    simulation.run("resume last", life=At(("start",), record_lease_age))

    assert lease_ages == [0]


def test_failure_without_an_error_message_makes_no_claims_from_the_output(tmp_path, monkeypatch):
    site = kubeadm_cluster()
    site.machines["cp-1"].faults["kubeadm"] = "output lost"

    failure = Simulation(site, tmp_path, monkeypatch).run(
        "upgrade apply --to 1.37 --no-try-data --yes cp-1", code=CommandFailed.exit_code
    )

    screen = " ".join(failure.err.split())
    assert "failed with exit code 1: its error message is missing; the host's disk may be full" in screen
    assert "kubeadm replaced" not in screen
    assert "kube-scheduler v1.37.2" in screen


def test_kubeadm_is_retried_after_its_health_check_job_times_out(tmp_path, monkeypatch):
    site = kubeadm_cluster()
    site.machines["cp-1"].failing_health_jobs = 4

    output = Simulation(site, tmp_path, monkeypatch).run("upgrade apply --to 1.37 --no-try-data --yes cp-1")

    assert site.kubernetes == "1.37.2"
    assert "kubeadm's health check Job timed out; retrying" in output.out + output.err


@pytest.mark.parametrize(("faults", "attempts"), [({}, 5), ({"kubeadm": "refuses"}, 1)], ids=["alone", "another error"])
def test_health_check_job_that_never_completes_fails_the_upgrade(tmp_path, monkeypatch, faults, attempts):
    site = kubeadm_cluster()
    host = site.machines["cp-1"]
    host.failing_health_jobs = 100
    host.faults.update(faults)

    failure = Simulation(site, tmp_path, monkeypatch).run(
        "upgrade apply --to 1.37 --no-try-data --yes cp-1", code=CommandFailed.exit_code
    )

    assert host.failing_health_jobs == 100 - attempts
    assert "[ERROR CreateJob]" in " ".join(failure.err.split())


def during_preflight(act):
    """Return an event sink that calls `act` when kubeadm starts its checks."""

    def emit(event):
        if event.name == "kubeadm.said" and "preflight" in event.fields["line"]:
            act()

    return SimpleNamespace(emit=emit)


def test_kubeadm_is_not_retried_after_ctrl_c(tmp_path):
    world, stop = SiteWorld(tmp_path, planes=1, workers=1), Stop()
    world.machine("cp-1").failing_health_jobs = 2

    with pytest.raises(Interrupted):
        world.start(world.upgrade("1.37.2"), stop=stop, sink=during_preflight(stop.request))

    assert world.machine("cp-1").failing_health_jobs == 1
    world.resume()
    assert world.shortcomings("1.37.2") == []


def test_quorum_is_checked_again_before_a_retry(tmp_path):
    world = SiteWorld(tmp_path, planes=3, workers=1)
    world.machine("cp-2").failing_health_jobs = 1  # upgraded first, because cp-1 leads etcd
    lose_member = during_preflight(lambda: world.machine("cp-1").gone(["etcd"], 0.0, 3600.0))

    with pytest.raises(Refused, match="etcd on cp-2 must restart"):
        world.start(world.upgrade("1.37.2"), sink=lose_member)

    assert world.site.rules.broken == []
