"""When updates count as installed."""

import pytest

from orchestrator.engine.plan import Done, Needed, PlanBuilder
from orchestrator.maintenance.kubeadm.packages.hold_steps import HoldPackages, hold_again
from orchestrator.maintenance.nodes.updates.package_steps import STILL_INSTALLING, InstallUpdates, UpdateMachine
from tests.fakes.steps import decision_of, step

NOTHING = {"missing": [], "held": [], "auto": [], "services": [], "trace": "absent"}


@pytest.mark.parametrize(
    ("facts", "before", "kind", "word"),
    [
        ({}, {}, Done, "installed"),
        ({"missing": ["curl"]}, {}, Needed, "curl"),
        ({"trace": "running"}, {}, Needed, STILL_INSTALLING),
        ({}, {"held": ["curl"]}, Needed, "held"),
        ({}, {"auto": ["curl"]}, Needed, "automatically"),
        ({"services": ["ssh"]}, {}, Done, "ssh"),
    ],
)
def test_updates_are_installed_when_versions_and_marks_are_right(facts, before, kind, word):
    install = step("system.install", updates=("curl=8",))

    decision = decision_of(InstallUpdates(), {**NOTHING, **facts}, install, {install.id: {**NOTHING, **before}})

    assert isinstance(decision, kind)
    assert word in decision.why


def test_outdated_services_are_shown_as_a_warning():
    install = step("system.install", updates=("curl=8",))

    decision = decision_of(InstallUpdates(), {**NOTHING, "services": ["ssh"]}, install, {})

    assert "ssh" in decision.warning


def test_outdated_services_are_not_listed_if_a_reboot_follows():
    install = step("system.install", updates=("curl=8", "libc6=3"))

    decision = decision_of(InstallUpdates(), {**NOTHING, "services": ["ssh"]}, install, {})

    assert isinstance(decision, Done)
    assert "ssh" not in decision.why + decision.warning


@pytest.mark.parametrize(
    ("updates", "trace", "kind"), [([], "ended", Done), (["curl=8"], "absent", Needed), ([], "running", Needed)]
)
def test_a_new_machine_is_up_to_date_without_updates(updates, trace, kind):
    update = step("system.update", packages=("all",))

    assert isinstance(decision_of(UpdateMachine(), {"updates": updates, "trace": trace}, update, {}), kind)


def test_undo_restores_the_holds_of_a_machine_that_has_not_joined():
    place = {"address": "10.0.0.9", "provider": "ssh://spare"}
    build = PlanBuilder()
    update = build.add("spare", UpdateMachine.Params(packages=("curl",), **place), 60.0)

    [wave] = hold_again("run-1", build.plan("os-upgrade", "os-upgrade"), {update: {"held": ["curl"]}})

    [hold] = wave.lanes[0].steps
    assert hold.params == HoldPackages.Params(undone_run="run-1", held=("curl",), **place)
