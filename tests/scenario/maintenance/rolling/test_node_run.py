"""`node run` on a cluster in memory."""

from contextlib import suppress
from pathlib import Path

import pytest

from orchestrator.errors import CommandFailed, CommandVanished, GoalNotReached, Refused
from orchestrator.maintenance.nodes.updates.command_steps import RunHostCommand
from orchestrator.maintenance.runs.undo import plan_undo
from tests.fakes.crash import Crash, Life
from tests.fakes.simulation import Simulation, kubeadm_cluster
from tests.fakes.site_world import At, SiteWorld

RUN = ("node", "run")


def install(site, name="./go.sh", *, codes=(), harmless=False):
    """Teach all hosts a program that takes a minute. Return the list of the nodes on which it starts."""
    starts, left = [], list(codes)
    for machine in site.machines.values():

        def program(_, machine=machine):
            starts.append(machine.name)
            yield 60.0
            return left.pop(0) if left else 0

        machine.programs[name] = program
        if harmless:
            machine.harmless_programs.add(name)
    return starts


@pytest.fixture(autouse=True)
def script(operator):
    Path("go.sh").write_text("#!/bin/sh\n")


@pytest.mark.slow
def test_script_is_copied_runs_once_on_each_drained_node_and_is_removed(operator, screen):
    starts = install(operator.site)

    operator.run(*RUN, "--all", "--reboot", "always", "--", "./go.sh", "--dry-run", "two words")

    assert operator.said == screen
    assert starts == ["node-1", "node-2", "node-3", "cp-1"]
    assert {machine.boots for machine in operator.site.machines.values()} == {2}
    assert operator.world.shortcomings("1.36.3") == []


@pytest.mark.parametrize(
    ("words", "argv"),
    [
        (("node-1", "--", "tool", "-l", "a b", "$x;", "it's"), ("tool", "-l", "a b", "$x;", "it's")),
        (("--command", 'tool "a b"', "--", "node-1"), ("tool", "a b")),
        (("node-1", "--command", "tool && tool"), ("sh", "-ec", "tool && tool")),
        (("node-1", "--command", 'tool "$x"'), ("sh", "-ec", 'tool "$x"')),
        (("node-1", "--", "./sub/../go.sh"), ("./go.sh",)),
    ],
)
def test_words_reach_the_host_as_they_were_typed(operator, words, argv):
    Path("sub").mkdir()
    install(operator.site, argv[0])

    [step] = operator.plan(*RUN, *words).steps_of(RunHostCommand.Params)

    assert (step.node, step.params.argv) == ("node-1", argv)


@pytest.mark.parametrize(
    ("words", "code", "said"),
    [
        ((), 2, "no command is given"),
        (("--",), 2, "no command is given"),
        (("--command", "'a"), 2, "invalid command"),
        (("--", "./missing.sh"), 2, "does not exist on this machine"),
        (("--", "./windows.sh"), 2, "Windows line endings"),
        (("--", "./marked.sh"), 2, "byte order mark"),
        (("--file", ".", "--", "./go.sh"), 2, "not a regular file"),
        (("--file", "sub/go.sh", "--", "./go.sh"), 2, "two files are named go.sh"),
        (("--", "bash", "./go.sh"), 2, "--file go.sh"),
        (("--command", "./go.sh && true"), 2, "./go.sh, which is not copied"),
        (("--prepare", "", "--", "./go.sh"), 2, "pass one to --prepare"),
        (("--prepare", "./windows.sh", "--", "./go.sh"), 2, "Windows line endings"),
        (("--prepare", "sub/go.sh", "--", "./go.sh"), 2, "two files are named go.sh"),
        (("--timeout", "0", "--", "./go.sh"), 2, "too short"),
        (("--kubelet-version", "1.37", "--", "./go.sh"), 2, "a full version"),
        (("--kubelet-version", "1.37.2", "--", "./go.sh"), 20, "newer than the control plane"),
        (("cp-1", "--kubelet-version", "1.38.0", "--", "./go.sh"), 20, "one minor version at a time"),
        (("--", "fwupdmgr"), 20, "command not found: fwupdmgr"),
    ],
)
def test_mistake_is_found_before_the_first_cordon(operator, words, code, said):
    Path("windows.sh").write_bytes(b"#!/bin/sh\r\n")
    Path("marked.sh").write_text("#!/bin/sh\n", encoding="utf-8-sig")
    Path("sub").mkdir()
    Path("sub/go.sh").write_text("another")

    refused = operator.type(*RUN, "node-1", *words)

    assert (refused.code, said in refused.text) == (code, True), refused.text


@pytest.mark.slow
def test_failed_command_stops_the_roll_and_runs_again_only_there(operator):
    starts = install(operator.site, codes=(0, 3))

    with pytest.raises(CommandFailed, match="node-2: the command exited with code 3"):
        operator.run(*RUN, "--all", "--", "./go.sh")
    operator.world.resume()

    assert starts == ["node-1", "node-2", "node-2", "node-3", "cp-1"]


def test_node_that_was_uncordoned_after_a_failure_is_drained_again(operator):
    install(operator.site, codes=(3,))
    with pytest.raises(CommandFailed):
        operator.run(*RUN, "node-1", "--", "./go.sh")
    operator.world.uncordon("node-1")

    operator.world.resume()

    assert [verb for verb, *_ in operator.world.effects if verb in ("cordon", "start")][-2:] == ["cordon", "start"]


def test_failure_that_nobody_has_seen_is_reported_before_the_command_runs_again(operator):
    starts = install(operator.site, codes=(3,))
    with suppress(Crash):
        operator.run(*RUN, "node-1", "--", "./go.sh", life=At(("start", "node-1")))
    operator.site.pass_time(600)

    with pytest.raises(CommandFailed):
        operator.world.resume()

    assert starts == ["node-1"]


def test_command_that_went_down_with_its_host_is_not_repeated(operator):
    starts = install(operator.site)
    machine = operator.world.machine("node-1")
    with pytest.raises(CommandVanished):
        operator.run(*RUN, "node-1", "--", "./go.sh", life=At(("start", "node-1"), machine.reboot))

    with pytest.raises(CommandVanished) as caught:
        operator.world.resume()

    assert starts == ["node-1"]
    assert "to run it again" in caught.value.remedy


def test_script_that_changes_before_it_is_copied_is_refused(operator):
    plan = operator.plan(*RUN, "node-1", "--", "./go.sh")
    Path("go.sh").write_text("something else")

    with pytest.raises(Refused, match="changed since"):
        operator.world.start(plan)


def test_undo_waits_for_the_command_then_uncordons_and_removes_the_files(operator):
    install(operator.site)
    with suppress(Crash):
        operator.run(*RUN, "--all", "--", "./go.sh", life=At(("start", "node-1")))
    assert "still running" in str(operator.world.preview(undo_plan(operator.world)))
    operator.site.pass_time(600)

    operator.world.undo()

    assert operator.world.shortcomings("1.36.3") == []
    assert not [path for machine in operator.site.machines.values() for path in machine.files if "go.sh" in path]


def test_failed_preparation_drains_no_node_and_runs_again_only_there(operator):
    Path("get.sh").write_text("#!/bin/sh\n")
    prepared, starts = install(operator.site, "./get.sh", codes=(0, 22), harmless=True), install(operator.site)

    with pytest.raises(CommandFailed, match="the --prepare command exited with code 22"):
        operator.run(*RUN, "node-1", "node-2", "--canary", "1", "--prepare", "./get.sh", "--", "./go.sh")
    assert "cordon" not in [verb for verb, *_ in operator.world.effects]
    operator.world.resume()

    assert (len(prepared), starts) == (3, ["node-1", "node-2"])
    assert operator.world.shortcomings("1.36.3") == []


@pytest.mark.slow
@pytest.mark.parametrize("playbook", ["k3s-upgrade", "rke2-upgrade"])
def test_playbook_can_start_with_other_variables_after_a_failed_preparation(tmp_path, monkeypatch, playbook):
    simulation = Simulation(kubeadm_cluster(), tmp_path / "home", monkeypatch)
    starts = install(simulation.site, "sh", codes=(1,), harmless=True)
    play = f"play {playbook} --yes -e version=v1.36.4"
    simulation.run(play, code=11)
    starts.clear()

    simulation.kill(f"{play} -e backup=false", after="cordon")

    assert sorted(starts) == ["cp-1", "node-1"]


def test_undo_waits_for_the_preparation(operator):
    install(operator.site, "get", harmless=True)
    with suppress(Crash):
        operator.run(*RUN, "node-1", "--prepare", "get", "--", "./go.sh", life=At(("start", "node-1")))
    assert "still running" in str(operator.world.preview(undo_plan(operator.world)))
    operator.site.pass_time(600)

    operator.world.undo()

    assert operator.world.shortcomings("1.36.3") == []


def undo_plan(world):
    known = world.read()
    return plan_undo(known.run, known.plan, known.history)


def test_upgrade_starts_with_the_control_plane_and_skips_nodes_that_have_the_version(operator):
    site = operator.site
    site.change_node("node-2", kubelet_version="v1.36.3+k3s2")

    plan = operator.plan(*RUN, "--all", "--kubelet-version", "v1.36.3+k3s2", "--", "./go.sh")

    assert [step.node for step in plan.steps_of(RunHostCommand.Params)] == ["cp-1", "node-1", "node-3"]


def test_upgrade_is_refused_while_clients_use_an_api_that_it_removes(operator):
    operator.site.deprecated_requests = ("networking.k8s.io/v1beta1/servicecidrs@1.37",)
    upgrade = (*RUN, "--all", "--dry-run", "--kubelet-version", "1.37.2", "--command", "./go.sh")

    refused, accepted = operator.type(*upgrade), operator.type(*upgrade, "--accept", "RemovedApis")

    assert (refused.code, "RemovedApis" in refused.text, accepted.code) == (20, True, 3), accepted.text


def test_node_that_does_not_report_the_version_stops_the_roll(operator):
    starts = install(operator.site)

    with pytest.raises(GoalNotReached, match=r"reports kubelet v1\.36\.3, not v1\.36\.4"):
        operator.run(*RUN, "--all", "--kubelet-version", "1.36.4", "--", "./go.sh")

    assert starts == ["cp-1"]


def test_nothing_is_done_if_all_nodes_have_the_version(operator):
    done = operator.type(*RUN, "--all", "--kubelet-version", "1.36.3", "--", "./go.sh")

    assert (done.code, "already at v1.36.3" in done.text) == (0, True)


def test_command_does_not_start_on_a_control_plane_node_without_quorum(operator, tmp_path):
    operator.use(SiteWorld(tmp_path / "three", planes=3, workers=1))
    starts = install(operator.site)

    def lose_member():
        operator.world.machine("cp-3").power_off()
        operator.site.pass_time(5)

    with pytest.raises(Refused, match="etcd on cp-2"):
        operator.run(*RUN, "cp-2", "--", "./go.sh", life=At(("cordon", "cp-2"), lose_member))

    assert starts == []


@pytest.mark.lab_full
@pytest.mark.matrix
def test_run_that_is_killed_anywhere_runs_the_command_once_on_each_node(operator, tmp_path):
    install(operator.site)
    plan, life = operator.plan(*RUN, "node-1", "node-2", "--", "./go.sh"), Life()
    operator.world.start(plan, life=life)

    for number, death in enumerate(life.sampled()):
        world = SiteWorld(tmp_path / str(number), workers=3)
        starts = install(world.site)
        with suppress(Crash):
            world.start(plan, life=Life(death))
        world.cluster.pass_time((0.0, 7.0, 1000.0)[number % 3])
        world.proceed(plan)

        assert (starts, world.shortcomings("1.36.3")) == (["node-1", "node-2"], []), death
