"""A unit or a static pod that crashes after a change stops the run early, with its own error."""

import pytest

from orchestrator.errors import CommandFailed, GoalNotReached, LeaseLost
from orchestrator.maintenance.kubeadm.components.crashes import GIVE_UP_AFTER_S
from tests.fakes.simulation import Simulation, kubeadm_cluster
from tests.fakes.site_incidents import UPGRADE, when

pytestmark = pytest.mark.slow
BAD_FLAG = "Error: unknown flag: --mistyped"
BAD_TOML = "containerd: failed to load TOML from /etc/containerd/config.toml: invalid plugin key URI"
BAD_DATA = "panic: freepages: failed to get all reachable pages"
NO_ETCD = "F0104 02:00:00.000000 1 instance.go:226] Error creating leases: context deadline exceeded"


def crash_when(site, node, condition, logs):
    """Return a list that gets the time of the first crash."""
    machine, began = site.machines[node], []

    def crash():
        began.append(site.wall())
        for component, log in logs.items():
            machine.units.crash(component, log)
        if "containerd" in logs:
            machine.faults["units"] = {"containerd": "activating"}

    when(site, lambda: condition(machine), crash)
    return began


def repair(machine):
    components = tuple(machine.units.crash_logs)
    machine.units.crash_logs.clear()
    machine.faults.clear()
    for component in components:
        machine.start_component(component)


def has_rebooted(machine):
    return machine.boots > 1


def one_line(output):
    return " ".join(output.err.partition("error: ")[2].split())


@pytest.mark.parametrize(
    ("planes", "node", "logs"),
    [
        (1, "node-1", {"containerd": BAD_TOML}),
        (1, "cp-1", {"etcd": BAD_DATA, "kube-apiserver": NO_ETCD}),
        (1, "cp-1", {"kube-apiserver": BAD_FLAG}),
        (1, "cp-1", {"kube-scheduler": BAD_FLAG}),
        (3, "cp-2", {"etcd": BAD_DATA}),
    ],
    ids=["runtime", "only etcd", "only API server", "scheduler", "one etcd of three"],
)
def test_crash_after_a_reboot(tmp_path, monkeypatch, planes, node, logs):
    site = kubeadm_cluster(planes=planes)
    cluster = Simulation(site, tmp_path, monkeypatch)
    began = crash_when(site, node, has_rebooted, logs)
    cause, log = next(iter(logs.items()))

    stopped = cluster.run(f"reboot {node} --yes", code=GoalNotReached.exit_code)

    assert f"{cause} on {node} is in a restart loop: {log}" in one_line(stopped)
    assert site.wall() - began[0] < 4 * GIVE_UP_AFTER_S
    repair(site.machines[node])
    cluster.run("resume last")


def test_api_server_may_crash_for_as_long_as_etcd_needs_to_start(tmp_path, monkeypatch):
    site = kubeadm_cluster()
    cluster = Simulation(site, tmp_path, monkeypatch)
    began = crash_when(site, "cp-1", has_rebooted, {"kube-apiserver": NO_ETCD})
    when(site, lambda: began, lambda: repair(site.machines["cp-1"]), delay_s=5 * GIVE_UP_AFTER_S)

    cluster.run("reboot cp-1 --yes")

    assert site.wall() - began[0] > 5 * GIVE_UP_AFTER_S


def test_only_control_plane_node_may_take_minutes_to_boot(tmp_path, monkeypatch):
    site = kubeadm_cluster()
    site.machines["cp-1"].down_s = 400.0

    Simulation(site, tmp_path, monkeypatch).run("reboot cp-1 --yes")

    assert site.machines["cp-1"].boots == 2


def test_failure_of_kubeadm_quotes_the_static_pod(tmp_path, monkeypatch):
    site = kubeadm_cluster()
    site.machines["cp-1"].faults["kubeadm"] = "fails"
    site.machines["cp-1"].units.crash_logs["kube-apiserver"] = BAD_FLAG

    stopped = Simulation(site, tmp_path, monkeypatch).run(UPGRADE, code=CommandFailed.exit_code)

    assert f"kube-apiserver recently exited: {BAD_FLAG}" in one_line(stopped)


def test_etcd_service_that_crashes_after_a_reboot(tmp_path, monkeypatch):
    site = kubeadm_cluster()
    site.machines["cp-1"].units.replace_static_pods("etcd")
    crash_when(site, "cp-1", has_rebooted, {"etcd": BAD_DATA})

    stopped = Simulation(site, tmp_path, monkeypatch).run("reboot cp-1 --yes", code=GoalNotReached.exit_code)

    assert BAD_DATA in one_line(stopped)
    assert "journalctl -u etcd" in one_line(stopped)


@pytest.mark.parametrize(
    ("component", "error"), [("kube-apiserver", LeaseLost), ("kube-controller-manager", GoalNotReached)]
)
def test_static_pod_that_crashes_under_the_new_kubelet(tmp_path, monkeypatch, component, error):
    site = kubeadm_cluster()
    cluster = Simulation(site, tmp_path, monkeypatch)
    began = crash_when(site, "cp-1", lambda machine: machine.running.startswith("1.37"), {component: BAD_FLAG})

    stopped = cluster.run(UPGRADE, code=error.exit_code)

    assert f"{component} on cp-1 is in a restart loop: {BAD_FLAG}" in one_line(stopped)
    assert site.wall() - began[0] < 4 * GIVE_UP_AFTER_S
