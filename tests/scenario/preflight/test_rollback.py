"""`upgrade rollback` reports all its problems in one attempt."""

import pytest

from orchestrator.cluster.facts.layout import LAYOUT
from orchestrator.cluster.facts.queries import EXAMINE
from orchestrator.commands.upgrade.rollback.settings import READ_MANIFESTS
from orchestrator.errors import GoalNotReached, HostError, Refused
from orchestrator.maintenance.declared_checks import acceptable_checks
from tests.fakes.refusals import blocking_checks, unwrapped
from tests.fakes.rollbacks import NEW_FLAG, keep_copies_of_manifests
from tests.fakes.services import section
from tests.fakes.simulation import Simulation, kubeadm_cluster

OLD, NEW = "1.36.3", "1.37.2"
WHOLE = "upgrade rollback --yes --accept FinishedUpgrade"


@pytest.fixture
def site():
    return kubeadm_cluster(planes=2, workers=2)


@pytest.fixture
def run(site, tmp_path, monkeypatch):
    return Simulation(site, tmp_path, monkeypatch)


def upgrade(site, *nodes):
    """Leave the nodes as an upgrade does that keeps etcd's version."""
    for name in nodes:
        machine = site.machines[name]
        if machine.plane:
            keep_copies_of_manifests(machine)
            machine.manifests |= dict.fromkeys(set(machine.manifests) - {"etcd"}, NEW)
            machine.components = dict(machine.manifests)
        machine.install_kubernetes(NEW)
        site.change_node(name, kubelet_version=f"v{NEW}")


def add_unknown_flag(machine):
    machine.copied_server_flags, machine.server_flags = (), (f"{NEW_FLAG}=1",)


def remove_kubectl(machine):
    machine.answers[LAYOUT] = lambda: ""


def lose_old_binaries(site, node):
    answer = section("install-method", "files") + site.reader().ask(node, EXAMINE)
    site.machines[node].answers[EXAMINE] = lambda: answer


def refuse(run, command, code=Refused.exit_code):
    changes = len(run.site.changes)
    screen = run(command, code=code).err
    assert run.site.changes[changes:] == []
    return screen


def test_control_plane_node(site, run):
    upgrade(site, "cp-1", "node-1")
    add_unknown_flag(site.machines["cp-1"])
    remove_kubectl(site.machines["cp-1"])

    screen = refuse(run, "upgrade rollback cp-1 --yes")

    assert blocking_checks(screen) == {"RollbackSkew", "UnknownFlags", "MissingKubectl"}


def test_invalid_manifest_is_reported_once_and_does_not_hide_other_problems(site, run):
    upgrade(site, "cp-1")
    plane = site.machines["cp-1"]
    copy = section("copy", "kube-scheduler", text=plane.manifest("kube-scheduler", OLD))
    plane.answers[READ_MANIFESTS] = lambda: copy + section("current", "kube-scheduler", text="kind: Pod")
    remove_kubectl(plane)

    screen = refuse(run, "upgrade rollback cp-1 --yes")

    assert blocking_checks(screen) == {"InvalidManifest", "MissingKubectl"}


def test_worker(site, run):
    upgrade(site, "cp-1", "node-1")
    site.machines["node-1"].running = "1.33.4"
    lose_old_binaries(site, "node-1")

    screen = refuse(run, "upgrade rollback node-1 --yes")

    assert blocking_checks(screen) == {"OldBinariesMissing", "RollbackSkew"}


@pytest.mark.slow
def test_trial(tmp_path, monkeypatch):
    run = Simulation(kubeadm_cluster(), tmp_path, monkeypatch)
    run("upgrade apply --trial --no-try-data --yes")
    add_unknown_flag(run.site.machines["cp-1"])
    remove_kubectl(run.site.machines["cp-1"])

    screen = refuse(run, "upgrade rollback --yes")

    assert blocking_checks(screen) == {"UnknownFlags", "MissingKubectl"}


def test_whole_rollback_lists_the_problems_of_all_nodes(site, run):
    upgrade(site, *site.machines)
    lose_old_binaries(site, "node-1")
    lose_old_binaries(site, "node-2")
    site.machines["cp-1"].kept.clear()
    add_unknown_flag(site.machines["cp-2"])

    screen = refuse(run, WHOLE)

    assert blocking_checks(screen) == {"OldBinariesMissing", "RollbackSkew", "ManifestBackups", "UnknownFlags"}
    assert all(f"({node})" in screen for node in site.machines)


def test_unreachable_worker_keeps_its_exit_code_and_does_not_hide_other_nodes(site, run):
    upgrade(site, *site.machines)
    site.machines["node-1"].disconnect()
    lose_old_binaries(site, "node-2")

    screen = refuse(run, WHOLE, code=HostError.exit_code)

    assert "node-1" in screen.partition("error:")[2].splitlines()[0]
    assert "OldBinariesMissing (node-2)" in screen


@pytest.mark.slow
def test_workers_are_rolled_back_although_findings_and_an_error_keep_the_control_plane(site, run):
    upgrade(site, "cp-1", "cp-2", "node-1")
    add_unknown_flag(site.machines["cp-1"])

    def fail():
        raise HostError("cp-2: the connection broke", remedy="try again")

    site.machines["cp-2"].answers[READ_MANIFESTS] = fail

    screen = run(WHOLE, code=GoalNotReached.exit_code).err

    assert [site.machines[name].running for name in ("node-1", "cp-1", "cp-2")] == [OLD, NEW, NEW]
    remainders = unwrapped(screen.rpartition("Not rolled back:")[2])
    assert all(text in remainders for text in (NEW_FLAG, "or add --accept UnknownFlags", "cp-2: the connection broke"))
    assert "keeps these settings" not in screen


def test_accept_takes_only_the_checks_of_a_rollback():
    assert [check.name for check in acceptable_checks("upgrade rollback")] == [
        "ApplicationsAtRisk",
        "FinishedUpgrade",
        "FlagsRefused",
        "MissingKubectl",
        "UndecryptableData",
        "UnknownFlags",
    ]
