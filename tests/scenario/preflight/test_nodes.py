"""The commands that maintain, add and remove nodes report independent problems in one attempt."""

import pytest

from orchestrator.cluster.facts.layout import LAYOUT
from orchestrator.cluster.facts.reboot import BOOT_ID
from orchestrator.errors import HostUnreachable
from orchestrator.maintenance.declared_checks import acceptable_checks
from orchestrator.maintenance.nodes.updates.facts import UPDATES
from orchestrator.maintenance.nodes.updates.readiness import BUSY_WAIT_S, READINESS
from tests.fakes.refusals import blocking_checks
from tests.fakes.simulation import Simulation, kubeadm_cluster

NOT_ENABLED = ("@@services\n Id=kubelet.service\n UnitFileState=disabled\n", float("inf"))
LOCKED = ("@@lock /var/lib/dpkg/lock 812\n apt-get upgrade\n", float("inf"))


@pytest.fixture
def refusing_checks(tmp_path, monkeypatch):
    """Run a command that must be refused without any change, and return the checks that block it."""

    def run(cluster, command):
        out = Simulation(cluster, tmp_path, monkeypatch).run(command, code=20)
        assert cluster.changes == []
        return blocking_checks(out.err)

    return run


def make_unbootable(machine):
    machine.answers[LAYOUT] = lambda: "@@container\n docker\n"
    machine.answers[BOOT_ID] = lambda: ""


@pytest.mark.parametrize(
    "command",
    [
        "reboot node-1 node-2 --yes",
        "os-upgrade node-1 node-2 --reboot always --yes",
        "node run node-1 node-2 --reboot always --yes -- flash",
    ],
)
def test_host_that_cannot_reboot_is_reported_with_one_that_would_not_return(refusing_checks, command):
    cluster = kubeadm_cluster(workers=2)
    make_unbootable(cluster.machines["node-1"])
    cluster.machines["node-2"].readiness = NOT_ENABLED

    assert refusing_checks(cluster, command) == {"CannotReboot", "NotEnabled"}


def test_os_upgrade_that_cannot_start_reports_a_package_lock_without_waiting(refusing_checks):
    cluster = kubeadm_cluster(workers=2)
    cluster.machines["node-1"].answers[UPDATES] = lambda *_: "@@system apt\n Debian\n@@simulated 100\n E: why\n"
    cluster.machines["node-2"].system.offered = {"curl": "8.1"}
    cluster.machines["node-2"].readiness = LOCKED
    start = cluster.clock.now()

    assert refusing_checks(cluster, "os-upgrade node-1 node-2 --yes") == {"UpdatesUnavailable", "PackageLock"}
    assert cluster.clock.now() - start < BUSY_WAIT_S


@pytest.mark.parametrize("query", [UPDATES, READINESS], ids=["updates", "readiness"])
def test_host_that_cannot_be_read_does_not_hide_an_earlier_problem(refusing_checks, query):
    def fail(*_):
        raise HostUnreachable("node-2: connection reset", remedy="check the network")

    cluster = kubeadm_cluster(workers=2)
    cluster.machines["node-1"].answers[UPDATES] = lambda *_: "@@system apt\n Debian\n@@simulated 100\n E: why\n"
    cluster.machines["node-2"].system.offered = {"curl": "8.1"}
    cluster.machines["node-2"].answers[query] = fail

    assert refusing_checks(cluster, "os-upgrade node-1 node-2 --yes") == {"UpdatesUnavailable", "ChecksStopped"}


@pytest.mark.parametrize(
    "command",
    [
        "node add new-1 new-2 --role worker --yes",
        "os-upgrade node-1 node-2 --machines new-1,new-2 --strategy replace --reboot always --yes",
    ],
)
def test_problems_of_all_new_hosts_are_reported_together(refusing_checks, command):
    cluster = kubeadm_cluster(workers=2)
    cluster.add_spare("new-1").joining.clean = False
    cluster.add_spare("new-2").ahead_s = 900

    assert refusing_checks(cluster, command) == {"HostInUse", "HostRequirements"}


def test_removal_reports_quorum_and_hosts_together(refusing_checks):
    cluster = kubeadm_cluster(planes=3, workers=2)
    cluster.machines["cp-2"].power_off()
    cluster.machines["node-1"].missing_binaries.add("kubeadm")
    cluster.machines["node-2"].power_off()

    found = refusing_checks(cluster, "node remove cp-3 node-1 node-2 --yes")

    assert found == {"EtcdQuorum", "MissingBinary", "NodeUnreachable"}


def test_accepting_dead_hosts_does_not_override_other_checks(refusing_checks):
    cluster = kubeadm_cluster(planes=3)
    cluster.machines["cp-2"].power_off()

    assert refusing_checks(cluster, "node remove cp-3 --accept NodeUnreachable --yes") == {"EtcdQuorum", "NodeStillUp"}


def acceptable(command):
    return {check.name for check in acceptable_checks(command)}


def test_each_command_offers_only_the_checks_that_it_can_override():
    assert acceptable("drain") == acceptable("forecast") == {"ApplicationsAtRisk"}
    assert acceptable("node remove") == {
        "ApplicationsAtRisk", "HealthCheckUnavailable", "NodeUnreachable", "StorageDegraded", "TooFewStorageNodes",
    }  # fmt: skip
    assert acceptable("reboot") == acceptable("os-upgrade") == {
        "ApplicationsAtRisk", "BrokenSinceEarlierRun", "FstabDevice", "HealthCheckUnavailable", "Hostname",
        "MountedByHand", "NotEnabled", "PackageLock", "RebootDaemonAtWork", "ShutdownBlocked", "ShutdownPlanned",
        "StorageDegraded", "SwapReturns", "TwoEtcdMembers", "UnfinishedPackages", "VolumesAttached", "WouldNotStart",
    }  # fmt: skip
    assert acceptable("node run") == acceptable("reboot") | {"EtcdVersion", "RemovedApis", "VersionSkew"}
