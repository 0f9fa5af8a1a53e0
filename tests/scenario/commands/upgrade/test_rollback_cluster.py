"""`upgrade rollback` for workers, and without a node's name: the command that a stopped upgrade prints."""

import re
from dataclasses import replace

import pytest

from orchestrator.engine import runs
from orchestrator.errors import BadUsage, CommandFailed, GoalNotReached, Paused, Refused
from orchestrator.kube.model import PROBE_LABEL, CordonRecord
from orchestrator.maintenance.kubeadm.edits.comparison_steps import DIRECTORY
from orchestrator.maintenance.kubeadm.edits.queries import READ_HOST_SETTINGS
from orchestrator.operations import WORK_NEEDED
from tests.fakes.rollbacks import keep_backups, keep_copies_of_manifests
from tests.fakes.services import section
from tests.fakes.simulation import Simulation, kubeadm_cluster
from tests.fakes.site import FakeSite
from tests.fakes.site_incidents import UPGRADE, after_the_uncordon
from tests.fakes.site_machines import LIST, minors_named
from tests.fakes.site_probes import add_dns
from tests.fakes.time import FakeClock

pytestmark = pytest.mark.slow
OLD, NEW = "1.36.3", "1.37.2"
WITHOUT_ACCEPT = "upgrade rollback --yes"
ROLLBACK, PAUSED = f"{WITHOUT_ACCEPT} --accept FinishedUpgrade", f"{UPGRADE} --pause-after first-worker"
FATAL = "failed to run Kubelet: unable to determine reserved CPU resources for static policy"


@pytest.fixture
def site():
    site = kubeadm_cluster(workers=2)
    keep_backups(*site.planes())
    return site


@pytest.fixture
def run(site, tmp_path, monkeypatch):
    return Simulation(site, tmp_path, monkeypatch)


def printed_command(output):
    [command] = re.findall(r"[Tt]o roll back[^:]*: +orchestrator (.*)", output.err + output.out)
    return f"{command} --yes"


def versions(site, *nodes):
    """Return all versions of Kubernetes on these nodes, by default on all."""
    machines = [site.machines[name] for name in nodes or site.machines]
    packages = {package.version for machine in machines for package in machine.packages.values()}
    return packages | {version for machine in machines for version in (machine.running, machine.server) if version}


def assert_as_before(site):
    assert versions(site) == {OLD}
    assert not any(site.cordons().values())
    assert not [run.id for run in runs.listing() if run.open]
    for machine in site.machines.values():
        assert (minors_named(machine.files[LIST]), machine.left) == (["1.36"], set())
        assert all(package.held for package in machine.packages.values())
    assert site.kubernetes == OLD


def scheduling(site, since):
    return [change[:2] for change in site.changes[since:] if change[0] in ("cordon", "uncordon")]


def not_rolled_back(text):
    return " ".join(text.partition("Not rolled back:")[2].split())


def test_printed_command_reverts_an_upgrade_whose_first_worker_crashes(site, run):
    add_dns(site)
    site.add_applications()
    site.machines["node-1"].units.fatal_errors[NEW] = FATAL
    command = printed_command(run(UPGRADE, code=GoalNotReached.exit_code))
    changes = len(site.changes)

    done = run(command)

    assert_as_before(site)
    assert {site.machines[name].settings for name in ("node-1", "node-2")} == {OLD}
    assert scheduling(site, changes) == [("uncordon", "node-1"), ("cordon", "cp-1"), ("uncordon", "cp-1")]
    assert site.machines["cp-1"].components["etcd"] == "3.7.0-0"
    assert f"kube-proxy:v{OLD}" in str(site.edited_addons["kube-proxy"])
    assert "etcd stays at" in not_rolled_back(done.out)


def test_worker_whose_kubelet_died_under_its_pods_is_not_drained(site, run):
    run(PAUSED, code=Paused.exit_code)
    site.add_controller("StatefulSet", "shop", "db", 1, on=["node-1"], stuck=True)
    site.machines["node-1"].units.fatal_errors[NEW] = FATAL  # the Node is still Ready

    assert "node-1 is not drained" in run(ROLLBACK).err

    assert_as_before(site)


def add_pod_that_fails_on_the_new_version(site):
    db = site.add_controller("StatefulSet", "shop", "db", 1, on=["node-2"])
    site.add_budget("shop", "db", max_unavailable=1, app="db")
    become_ready = site._become_ready

    def start(pod):
        now = site.pods.get(pod.key)
        if now and now.namespace == "shop" and PROBE_LABEL not in now.labels and versions(site, now.node) == {NEW}:
            site._put_pod(replace(now, waiting_reason="CreateContainerConfigError"))
        else:
            become_ready(pod)

    site._become_ready = start
    site.change_node("cp-1", unschedulable=True)  # keeps the pod on the workers
    return db


@pytest.mark.lab_full
def test_printed_command_brings_back_the_pod_that_failed_on_the_first_worker(site, run):
    db = add_pod_that_fails_on_the_new_version(site)
    command = printed_command(run(UPGRADE, code=GoalNotReached.exit_code))
    site.change_node("cp-1", unschedulable=False)

    assert "To uncordon" not in run(command).out

    assert_as_before(site)
    assert [pod.ready for pod in site.controlled(db)] == [True]


def test_good_node_returns_to_service_before_the_bad_one_is_drained(site, run):
    """The upgrade has drained node-2, whose pods fail on node-1, and has cordoned node-1 again."""
    db = add_pod_that_fails_on_the_new_version(site)
    run.kill(UPGRADE, after="evict shop/db-0")
    site.pass_time(120)
    site.change_node("cp-1", unschedulable=False)
    site.change_node("node-1", unschedulable=True, cordon=site.nodes["node-2"].cordon)
    assert [(pod.node, pod.ready) for pod in site.controlled(db)] == [("node-1", False)]
    changes = len(site.changes)

    assert "despite their PDBs: shop/db-0" in run(ROLLBACK).err

    assert_as_before(site)
    assert scheduling(site, changes)[:2] == [("uncordon", "node-2"), ("uncordon", "node-1")]
    assert [pod.ready for pod in site.controlled(db)] == [True]


def test_named_worker_gets_its_overwritten_settings_back_and_unblocks_the_control_plane(site, run):
    worker = site.machines["node-1"]
    worker.edits.kubelet = {"maxPods": 200}
    run(f"{PAUSED} --accept KubeletSettings", code=Paused.exit_code)
    assert "upgrade rollback\n" in run("upgrade rollback cp-1 --yes", code=Refused.exit_code).err

    run("upgrade rollback node-1 --yes")

    assert (versions(site, "node-1"), worker.edits.kubelet, versions(site, "cp-1")) == ({OLD}, {"maxPods": 200}, {NEW})
    run("upgrade rollback node-1 --yes", code=BadUsage.exit_code)
    run("upgrade rollback cp-1 --dry-run", code=WORK_NEEDED)


@pytest.mark.lab_full
def test_finished_upgrade_is_rolled_back_once_from_any_machine_and_can_be_repeated(site, run):
    site.machines["cp-1"].kept.insert(0, ("2026-01-01-10-00-00", site.machines["cp-1"].static_pods_of("1.35.4"), True))
    command = f"{printed_command(run(UPGRADE))} --accept FinishedUpgrade"
    run.use_machine("another")

    run(command)

    assert_as_before(site)
    assert "nothing to roll back" in run(command, code=BadUsage.exit_code).err
    run(UPGRADE)
    assert versions(site) == {NEW}


def test_script_that_means_a_trial_does_not_roll_back_a_finished_upgrade(site, run):
    run(f"{UPGRADE} cp-1")

    assert "--accept FinishedUpgrade" in run(WITHOUT_ACCEPT, code=BadUsage.exit_code).err

    run(ROLLBACK)
    assert_as_before(site)


@pytest.mark.lab_full
def test_one_failed_worker_does_not_revert_the_work_of_last_week(site, run):
    run(f"{UPGRADE} cp-1 node-1")
    site.pass_days(3)
    site.machines["node-2"].units.fatal_errors[NEW] = FATAL
    command = printed_command(run(f"{UPGRADE} node-2", code=GoalNotReached.exit_code))

    assert "also roll back cp-1, node-1" in run(command, code=BadUsage.exit_code).err


@pytest.mark.lab_full
def test_pod_that_is_only_catching_up_is_not_deleted(site, run):
    run(PAUSED, code=Paused.exit_code)
    db = site.add_controller("StatefulSet", "shop", "db", 2, on=["node-1"])
    site.add_budget("shop", "db", max_unavailable=1, app="db")
    for pod in site.controlled(db):
        site.change_pod(pod.key, ready=False, waiting_reason="ContainersNotReady")
    site.pass_time(1)

    assert "despite their PDBs" not in run("upgrade rollback --dry-run", code=None).err


@pytest.mark.lab_full
def test_node_with_a_broken_network_is_still_drained(site, run):
    run(PAUSED, code=Paused.exit_code)
    site.change_node("node-1", ready=False, ready_reason="KubeletNotReady")

    assert "not drained" not in run("upgrade rollback --dry-run", code=None).err


@pytest.mark.lab_full
def test_refusal_for_a_failing_ordinal_names_the_worker_to_roll_back_first(site, run):
    run(UPGRADE)
    site.add_controller("StatefulSet", "shop", "db", 3, on=["node-1", "node-2", "node-2"])
    site.change_pod("shop/db-0", ready=False, waiting_reason="CrashLoopBackOff")
    site.pass_time(600)

    error = run(ROLLBACK, code=Refused.exit_code).err
    [command] = re.findall("roll it back first: orchestrator (.*)", error)

    run(f"{command} --yes")
    run(ROLLBACK)
    assert_as_before(site)


@pytest.mark.lab_full
def test_repeated_upgrade_restores_the_files_from_before_its_first_run(site, run):
    worker = site.machines["node-1"]
    worker.units.rejected_flags["kubelet"] = section("flag", "old", text="unknown flag: --old")
    run(UPGRADE, code=Refused.exit_code)
    site.pass_time(60)
    run(f"{UPGRADE} --accept FlagsRefused")

    run("upgrade rollback node-1 --yes")

    assert (versions(site, "node-1"), worker.settings) == ({OLD}, OLD)


@pytest.mark.parametrize("machine", ["state", "another"])
def test_without_saved_files_the_old_kubelet_is_asked_about_the_present_ones(site, run, machine):
    """Runs of 0.3.0 saved none."""
    run(UPGRADE)
    run.use_machine(machine)
    for host in site.machines.values():
        host.files = {path: text for path, text in host.files.items() if not path.startswith(DIRECTORY)}
    worker = site.machines["node-1"]
    worker.units.rejected_flags["kubelet"] = section("flag", "new", text="unknown flag: --new")

    stopped = run(ROLLBACK, code=Refused.exit_code)

    assert "configuration on node-1, node-2" in not_rolled_back(stopped.err)
    assert (versions(site, "node-1"), site.nodes["node-1"].unschedulable) == ({NEW}, False)
    worker.units.rejected_flags.clear()
    run("resume last")
    assert_as_before(site)


@pytest.mark.lab_full
def test_missing_old_packages_stop_the_rollback_before_any_drain(site, run):
    run(UPGRADE)
    del site.machines["node-2"].offers["1.36"]
    changes = len(site.changes)

    run(ROLLBACK, code=CommandFailed.exit_code)

    assert (versions(site), scheduling(site, changes)) == ({NEW}, [])


def test_unreachable_worker_ends_the_rollback_before_the_control_plane(site, run):
    run(UPGRADE)
    site.machines["node-2"].disconnect()

    done = run(ROLLBACK, code=GoalNotReached.exit_code)

    assert (versions(site, "node-1"), versions(site, "node-2", "cp-1")) == ({OLD}, {NEW})
    assert re.search("node-2.*the control plane.*node-2", not_rolled_back(done.err))
    site.machines["node-2"].reconnect()
    run(ROLLBACK)
    assert_as_before(site)


@pytest.mark.lab_full
def test_cordon_of_an_operator_stays(site, run):
    run(UPGRADE)
    site.change_node("node-2", unschedulable=True, cordon=CordonRecord("bob", "a new disk", "cordon-1", site.wall()))

    run(ROLLBACK)

    assert (versions(site), site.cordons()["node-2"]) == ({OLD}, "bob")


@pytest.mark.lab_full
def test_worker_that_still_starts_no_pods_stays_cordoned_and_stops_the_rollback(site, run):
    run(UPGRADE)
    site.machines["node-1"].faults["sandbox"] = "runc not found"

    assert "runc not found" in run(ROLLBACK, code=GoalNotReached.exit_code).err

    assert (site.nodes["node-1"].unschedulable, versions(site, "node-2", "cp-1")) == (True, {NEW})


@pytest.mark.lab_full
def test_undo_of_a_stopped_rollback_brings_back_the_new_kubelet_with_its_files(site, run):
    run(UPGRADE)
    worker = site.machines["node-1"]
    worker.units.fatal_errors[OLD] = FATAL
    assert FATAL in " ".join(run(ROLLBACK, code=GoalNotReached.exit_code).err.split())

    run("undo last --yes")

    assert (versions(site), worker.settings, site.nodes["node-1"].unschedulable) == ({NEW}, NEW, False)


@pytest.mark.lab_full
def test_holds_that_the_killed_upgrade_has_lifted_come_back(site, run):
    run(f"{UPGRADE} cp-1")
    run.kill(UPGRADE, after="start node-1", time=2)
    site.pass_time(60)
    site.machines["node-1"].packages["kubeadm"].held = False

    run(ROLLBACK)

    assert_as_before(site)


@pytest.mark.lab_full
def test_printed_command_has_the_flags_that_the_drains_need(site, run):
    flags = "--force --delete-emptydir-data --accept ApplicationsAtRisk=data-loss"
    after_the_uncordon(site, "node-1", lambda: site.add_pod("shop", "bare", "node-1"), 0.0)

    command = printed_command(run(f"{PAUSED} {flags}", code=Paused.exit_code))

    assert command == f"upgrade rollback {flags} --yes"
    run(command)
    assert_as_before(site)


def test_upgrade_that_has_changed_nothing_prints_no_rollback(site, run):
    site.machines["cp-1"].faults["apt"] = "refuses"

    assert "upgrade rollback" not in run(UPGRADE, code=CommandFailed.exit_code).err


@pytest.mark.parametrize("fault", ["refuses", "fails late"])
@pytest.mark.lab_full
def test_printed_command_reverts_a_failed_kubeadm(site, run, fault):
    plane = site.machines["cp-1"]
    plane.faults["kubeadm"] = fault
    if fault == "refuses":
        plane.kept.clear()

    run(printed_command(run(UPGRADE, code=CommandFailed.exit_code)))

    assert_as_before(site)


@pytest.mark.parametrize(
    ("upgraded", "keep", "etcd"),
    [
        ("cp-2 cp-3", keep_backups, {"3.6.8-0"}),
        ("cp-2 cp-3", keep_copies_of_manifests, {"3.6.8-0", "3.7.0-0"}),
        ("cp-1 cp-2 cp-3", keep_backups, {"3.7.0-0"}),
    ],
    ids=["two of three", "two of three, without etcd's manifests", "all"],
)
@pytest.mark.lab_full
def test_etcd_members_go_back_as_long_as_one_has_the_old_version(tmp_path, monkeypatch, upgraded, keep, etcd):
    site = kubeadm_cluster(planes=3)
    run = Simulation(site, tmp_path, monkeypatch)
    for name in upgraded.split():
        keep(site.machines[name])
    run(f"{UPGRADE} {upgraded}")

    done = run(ROLLBACK)

    assert_as_before(site)
    assert {plane.components["etcd"] for plane in site.planes()} == etcd
    assert ("etcd stays" in not_rolled_back(done.err)) is (etcd != {"3.6.8-0"})


@pytest.mark.lab_full
def test_kubelets_that_use_any_api_server_go_back_before_the_first_one(tmp_path, monkeypatch):
    site = kubeadm_cluster(planes=3)
    run = Simulation(site, tmp_path, monkeypatch)
    keep_backups(*site.planes())
    for plane in site.planes():
        plane.asks_itself = False
    run(UPGRADE)

    run(ROLLBACK)

    assert_as_before(site)
    assert not site.rules.broken


@pytest.mark.lab_full
def test_upgrade_over_two_minor_versions_goes_back_one_at_a_time(site, run):
    plane = site.machines["cp-1"]
    plane.kept.append(("2026-11-23-11-00-00", plane.static_pods_of(NEW), True))
    run(UPGRADE.replace("1.37", "1.38"))

    assert f"the upgrade to v{NEW}" in not_rolled_back(run(ROLLBACK).out)

    assert plane.server == NEW
    run(ROLLBACK)
    assert_as_before(site)


def test_plan_says_how_to_restore_the_annotation_that_an_older_kubeadm_needs(tmp_path, monkeypatch):
    site = FakeSite(FakeClock(), None, workers=1, version="1.33.4")
    site.pki.create()
    keep_backups(*site.planes())
    worker = site.machines["node-1"]
    site.machines["cp-1"].install_kubernetes("1.34.3")
    worker.install_kubernetes("1.34.3")
    worker.answers[READ_HOST_SETTINGS] = lambda: section("instance", text="containerRuntimeEndpoint: unix:///cri.sock")

    plan = Simulation(site, tmp_path, monkeypatch).run("upgrade rollback node-1 --dry-run", code=WORK_NEEDED)

    assert "annotate --overwrite node node-1 kubeadm.alpha.kubernetes.io/cri-socket=unix:///cri.sock" in plan.err
