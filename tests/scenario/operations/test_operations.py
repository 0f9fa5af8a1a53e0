"""Every operation on the simulated cluster, with components that start late: undisturbed, and killed at any write.

`make test` kills each operation at one journal write. The suite `operations` tries them all.
"""

import random
from contextlib import closing, contextmanager, suppress
from dataclasses import dataclass
from functools import cache

import pytest

from orchestrator.engine import runs
from orchestrator.engine.actions import action_types
from tests.fakes.crash import Crash, Life
from tests.fakes.matrix import WHOLE
from tests.fakes.simulation import Simulation, kubeadm_cluster
from tests.fakes.site_outcome import shortcomings
from tests.scenario.operations import clusters, etcd, nodes, upgrades

pytestmark = pytest.mark.slow
OPERATIONS = nodes.OPERATIONS | upgrades.OPERATIONS | etcd.OPERATIONS | clusters.OPERATIONS
#: These are Done or Blocked, so there is nothing to execute. They count once they have passed.
CHECKS = {"member.listed", "restore.kept"}


@dataclass(frozen=True)
class Reference:
    """What an undisturbed run of an operation showed."""

    problems: list[str]
    executed: set[str]  # the kinds of steps
    deaths: list  # where its process could have been killed
    stalled: set[str]  # the kinds of steps that did nothing at first, and would never have tried again


@contextmanager
def prepared(operation, home):
    """Yield the simulation right before the operation, and its command line."""
    site = kubeadm_cluster(**operation.site)
    site.add_applications()
    with pytest.MonkeyPatch.context() as environment, closing(Simulation(site, home, environment)) as simulation:
        operation.before(simulation)
        site.pass_time(60)
        simulation.start_components_late()
        yield simulation, operation.line.format(run=runs.resolve("last") if runs.listing() else "")


def problems(operation, site):
    found = shortcomings(site, operation.version, cordoned=operation.cordoned)
    if not operation.healthy:
        found = list(site.rules.broken)
    return found if operation.holds(site) else [*found, "the operation did not have its effect"]


def new_run(earlier_runs):
    """Return the run of the command line itself, not that of a playbook's command or of its undo."""
    commands = {run.id for run in runs.listing() if run.step}
    [new] = [
        each.run
        for each in runs.journals()
        if each.run not in earlier_runs | commands and each.plan.undone_run not in commands
    ]
    return new


def executed_kinds():
    """Return the kinds of steps that the journals show as applied, or waited for."""
    return {
        step.action
        for run in runs.journals()
        for step in run.plan.steps()
        if step.id in run.history or (step.action in CHECKS and step.id in run.done)
    }


@pytest.fixture(scope="module")
def undisturbed(tmp_path_factory):
    """Returns the `Reference` of an operation. Each runs once for all tests."""

    @cache
    def run(name):
        life = Life()
        with prepared(OPERATIONS[name], tmp_path_factory.mktemp("operation")) as (simulation, line):
            simulation.run(line, life=life)
            if simulation.site.serves():
                assert simulation.site.leases.record is None
            # A torn record is ignored, so it also stands for a kill right before that write.
            deaths = [point for point in life.points() if point.kind == "write" and point.how != "before"]
            return Reference(
                problems(OPERATIONS[name], simulation.site), executed_kinds(), deaths, simulation.stalled_steps
            )

    return run


@pytest.mark.parametrize("name", OPERATIONS)
def test_operation_succeeds(undisturbed, name):
    assert undisturbed(name).problems == []


@pytest.mark.matrix
@pytest.mark.parametrize("name", [name for name, each in OPERATIONS.items() if not each.line.startswith("resume")])
def test_operation_that_is_killed_at_any_journal_write_is_resumed(undisturbed, name, tmp_path):
    operation, deaths = OPERATIONS[name], undisturbed(name).deaths

    for number, death in enumerate(deaths if WHOLE else [random.Random(name).choice(deaths)]):
        with prepared(operation, tmp_path / str(number)) as (simulation, line):
            earlier_runs = {run.id for run in runs.listing()}
            with suppress(Crash):
                simulation.run(line, life=Life(death))
            simulation.site.pass_time(random.Random(str(death)).choice((0.0, 7.0, 1000.0)))
            if death.number == 1 and death.how != "after":  # the plan was not written, so there is nothing to resume
                simulation.run(line)
            elif operation.is_past_resuming(simulation.site) and runs.last().open:
                assert "nothing to resume" in simulation.run("resume", new_run(earlier_runs), code=20).err
                clusters.power_on(simulation.site)
                simulation.run("cluster start --yes")
                assert clusters.has_no_trace_of_a_stop(simulation.site)
                continue
            else:
                simulation.run("resume", new_run(earlier_runs))

            assert problems(operation, simulation.site) == [], death


def test_every_kind_of_step_runs_in_some_operation(undisturbed):
    executed = {kind for name in OPERATIONS for kind in undisturbed(name).executed}

    assert sorted(action_types().keys() - executed) == ["kubeadm.proxy_server"]  # only in journals of earlier releases


def test_no_step_depends_on_what_its_first_probe_saw(undisturbed):
    assert {kind for name in OPERATIONS for kind in undisturbed(name).stalled} == set()
