"""Every operation on the simulated cluster: undisturbed, with components that start late, and killed at any write."""

from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass, field

import pytest

from orchestrator.engine import runs
from orchestrator.engine.actions import action_types
from tests.fakes.crash import Crash, Life
from tests.fakes.simulation import Simulation
from tests.fakes.site_etcd import ALARMS

pytestmark = pytest.mark.usefixtures("kubeconfig")
OLD, NEW = "1.36.3", "1.37.2"
ONE, THREE = {"workers": 1}, {"planes": 3, "workers": 1}
#: etcd's revision when the operator wants to go back to the snapshot.
LATER_REVISION = 5000


@dataclass(frozen=True)
class Operation:
    """A command line, what happens before it, and what must hold afterwards besides a healthy cluster."""

    line: str  # `{run}` stands for the last run before it
    holds: Callable
    before: Callable = lambda _: None
    version: str | None = OLD  # of every package and component; None if they differ
    site: dict = field(default_factory=dict)
    cordoned: tuple[str, ...] = ()


def back_up(simulation):
    simulation.run("etcd backup")
    simulation.site.revision = LATER_REVISION


def raise_an_alarm(simulation):
    simulation.site.alarms = [{"memberID": 1, "alarm": ALARMS["NOSPACE"]}]


def back_up_during_an_alarm(simulation):
    raise_an_alarm(simulation)
    back_up(simulation)


def restore(simulation):
    back_up(simulation)
    simulation.run("etcd restore last")


def data_of(site):
    return {machine.etcd.live.token for machine in site.planes()}


def is_restored(site):
    """Clients that have seen a revision get no events from a lower one."""
    [token] = data_of(site)
    old_data_kept = all(machine.etcd.old.token == "original" for machine in site.planes())
    return token.startswith("restored-") and old_data_kept and site.revision > LATER_REVISION and not site.alarms


def is_restored_to_a_new_path(site):
    paths = {machine.data_dir for machine in site.planes()}
    return is_restored(site) and paths == {"/var/lib/etcd-from-backup"} and "etcd-from-backup" in site.stored


def has_its_old_data(site):
    [token] = data_of(site)
    return token.endswith("-back") and all(m.etcd.discarded.revision < site.revision for m in site.planes())


def has_one_copy_of_the_data(site):
    return not any(machine.etcd.old or machine.etcd.staged for machine in site.planes())


def is_defragmented_without_an_alarm(site):
    return not site.alarms and all(machine.etcd.defragmented_at for machine in site.planes())


def use_local_etcd(simulation):
    simulation.site.stored += "etcd:\n  local:\n    dataDir: /var/lib/etcd\n"
    back_up(simulation)


def try_upgrade(simulation):
    simulation.run("upgrade apply --trial")


def versions(site):
    """Return the version of each API server, and the one that it emulates."""
    return {(machine.server, machine.behaves) for machine in site.planes()}


def install_flash(simulation):
    machine = simulation.site.machines["node-1"]
    machine.flashed = 0

    def flash(_job):
        yield 30.0
        machine.flashed += 1

    machine.programs["flash"] = flash


OPERATIONS = {
    "drain": Operation("drain node-1 --ignore-daemonsets", lambda s: not s.evictable("node-1"), cordoned=("node-1",)),
    "uncordon": Operation(
        "uncordon node-1", lambda s: not s.nodes["node-1"].unschedulable, lambda s: s.run("cordon node-1")
    ),
    "reboot": Operation("reboot node-1", lambda site: site.machines["node-1"].boots == 2),
    "upgrade": Operation("upgrade apply --to 1.37", lambda site: site.addons == NEW, version=NEW, site=ONE),
    "trial": Operation("upgrade apply --trial", lambda site: versions(site) == {(NEW, "1.36")}, version=None, site=ONE),
    "rollback of a trial": Operation(
        "upgrade rollback", lambda site: versions(site) == {(OLD, OLD)}, try_upgrade, None, ONE
    ),
    "end of a trial": Operation("upgrade finish", lambda site: versions(site) == {(NEW, NEW)}, try_upgrade, NEW, ONE),
    "script": Operation("node run node-1 -- flash", lambda site: site.machines["node-1"].flashed == 1, install_flash),
    "backup": Operation("etcd backup", lambda site: len(list(site.kept.glob("*.json"))) == 1),
    "restore": Operation("etcd restore last", is_restored, back_up, site=THREE),
    "restore of an alarm": Operation("etcd restore last", is_restored, back_up_during_an_alarm, site=THREE),
    "restore to a new path": Operation(
        "etcd restore last --data-dir-mode new-path", is_restored_to_a_new_path, use_local_etcd
    ),
    "undo of a restore": Operation("undo {run}", has_its_old_data, restore, site=THREE),
    "cleanup of a restore": Operation("etcd cleanup {run}", has_one_copy_of_the_data, restore),
    "disarm": Operation("etcd disarm", is_defragmented_without_an_alarm, raise_an_alarm, site=THREE),
}
#: Kinds of steps that no operation above executes yet. Remove names from this list, and never add one.
NOT_SIMULATED = {
    "balancer.leave", "balancer.rejoin", "certificates.begin", "certificates.finish", "certificates.gate",
    "certificates.kubeconfig", "certificates.pods", "certificates.publish", "certificates.restart",
    "certificates.tokens", "certificates.write", "cluster.soak", "command.remove", "command.send", "etcd.complete",
    "etcd.drill", "etcd.recovery", "etcd.retain", "etcd.supersede", "files.stage", "hook.run", "kubeadm.proxy_server",
    "kubeadm.reinstate", "kubelet.await", "lost.back", "lost.follow", "lost.out", "machine.join", "machine.label",
    "machine.prepare", "machine.undo", "member.add", "member.aside", "member.back", "member.forget", "member.join",
    "member.joined", "member.listed", "member.manifest", "member.promote", "member.quorum", "member.remove",
    "member.return", "member.start", "member.stop", "node.detach", "node.end_moves", "node.restore_scheduling",
    "node.wait_for_jobs", "node.withdraw_requests", "packages.hold", "packages.key", "playbook.command",
    "playbook.release", "playbook.shell", "power.admit", "power.applications", "power.delete", "power.flush",
    "power.forget", "power.halt", "power.nodes", "power.record", "power.resign", "power.server", "power.taint",
    "power.unmount", "power.untaint", "power.wake", "rebuild.bring", "rebuild.data", "rebuild.finish",
    "rebuild.kubelet", "rebuild.nodes", "rebuild.place", "rebuild.undo", "remove.detach", "remove.member",
    "remove.node", "remove.reset", "remove.return", "replace.create", "replace.destroy", "resources.apply",
    "resources.discard", "resources.finish", "restore.collect", "restore.kept", "restore.version", "run.pause",
    "service.switch", "system.check", "system.fetch", "system.install", "system.update", "workload.await",
}  # fmt: skip


def prepared(operation, root, monkeypatch):
    """Return the cluster right before the operation, and its command line."""
    simulation = Simulation(root, monkeypatch, **operation.site)
    operation.before(simulation)
    simulation.start_components_late()
    return simulation, operation.line.format(run=runs.resolve("last") if runs.listing() else "")


def problems(operation, simulation):
    found = simulation.site.rules.broken
    if operation.version:
        found = simulation.world.shortcomings(operation.version, cordoned=operation.cordoned)
    return found if operation.holds(simulation.site) else [*found, "the operation did not have its effect"]


@pytest.mark.parametrize("name", OPERATIONS)
def test_operation_succeeds_although_components_start_late(name, tmp_path, monkeypatch):
    operation = OPERATIONS[name]
    simulation, line = prepared(operation, tmp_path, monkeypatch)

    simulation.run(line)

    assert problems(operation, simulation) == []


@pytest.mark.matrix
@pytest.mark.parametrize("name", OPERATIONS)
def test_operation_that_is_killed_at_any_journal_write_is_resumed(name, tmp_path, monkeypatch):
    operation, reference = OPERATIONS[name], Life()
    simulation, line = prepared(operation, tmp_path / "reference", monkeypatch)
    simulation.run(line, life=reference)
    deaths = reference.sampled([point for point in reference.points() if point.kind == "write"])

    for number, death in enumerate(deaths):
        simulation, line = prepared(operation, tmp_path / str(number), monkeypatch)
        earlier_runs = {run.id for run in runs.listing()}
        with suppress(Crash):
            simulation.run(line, life=Life(death))
        simulation.site.pass_time((0.0, 7.0, 1000.0)[number % 3])
        if death.number == 1 and death.how != "after":  # the plan was not written, so there is nothing to resume
            simulation.run(line)
        else:
            [killed_run] = {run.id for run in runs.listing()} - earlier_runs
            simulation.run(f"resume {killed_run}")

        assert problems(operation, simulation) == [], death


@pytest.mark.slow
def test_every_kind_of_step_runs_in_some_operation(tmp_path, monkeypatch):
    executed = set()

    for name, operation in OPERATIONS.items():
        simulation, line = prepared(operation, tmp_path / name, monkeypatch)
        simulation.run(line)
        executed |= simulation.executed_actions()

    assert sorted(set(action_types()) - executed) == sorted(NOT_SIMULATED)
