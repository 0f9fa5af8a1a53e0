"""Running kubeadm again, right after an attempt that disturbed the control plane."""

from orchestrator.errors import CommandFailed
from tests.fakes.simulation import Simulation, kubeadm_cluster
from tests.fakes.site_world import At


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
