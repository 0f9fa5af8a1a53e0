"""`hold`, `unhold` and `abandon` for ordinary runs, on the simulated cluster."""

import json
from functools import partial

import pytest

from orchestrator.errors import ApiForbidden, ApiUnreachable
from orchestrator.maintenance.runs.holds.model import CLUSTER, HoldState, OperatorDecision, with_decision
from tests.fakes.crash import Crash
from tests.fakes.simulation import Simulation, kubeadm_cluster
from tests.fakes.site_world import At
from tests.scenario.operations.clusters import add_a_deployment, has_a_new_ca, provide_a_host

pytestmark = pytest.mark.slow
REBOOT = "reboot node-1 node-2 --yes"


@pytest.fixture
def cluster(tmp_path, monkeypatch):
    simulation = Simulation(kubeadm_cluster(workers=2), tmp_path / "home", monkeypatch)
    (simulation.home / "night.yaml").write_text("steps: [{run: touch ran}, {reboot: [node-1, node-2]}]")
    return simulation


def touched(cluster):
    return [change[1] for change in cluster.site.changes if change[0] == "cordon"]


def held_at_the_first_node(cluster, command):
    hold = OperatorDecision(
        CLUSTER, HoldState.HELD, "bob", cluster.site.clock.wall() + 3600, "incident"
    )  # his clock is ahead
    life = At(("cordon", "node-1"), lambda: cluster.records.update(partial(with_decision, hold)))
    return cluster.run(command, life=life, code=4)


@pytest.mark.parametrize(
    "command",
    [REBOOT, "upgrade apply --yes --no-try-data", "play night.yaml --yes"],
)
def test_held_run_returns_its_node_and_only_resumes_after_continue(cluster, command):
    assert "held by bob" in held_at_the_first_node(cluster, command).err
    cluster.run("resume last", code=4)
    assert (touched(cluster)[-1], any(cluster.site.cordons().values())) == ("node-1", False)

    cluster.run("continue")
    cluster.run("resume last")

    assert touched(cluster)[-1] == "node-2"


def test_hold_stops_the_timers_of_other_machines_but_no_backup(cluster):
    cluster.run("hold --reason freeze --owner bob")
    cluster.use_machine("cron")

    for command in (REBOOT, "drain node-1", "play night.yaml --yes"):
        assert "freeze" in cluster.run(command, code=4).err
    cluster.run("play nightly-etcd-backup -e backups=./backups --yes")

    assert (touched(cluster), (cluster.home / "ran").exists()) == ([], False)
    assert "held by bob" in cluster.run("status --check").out
    assert json.loads(cluster.run("status -o json").out)["hold"]["reason"] == "freeze"


def test_killed_run_may_still_bring_its_node_back_during_a_hold(cluster):
    cluster.kill(REBOOT, after="cordon node-1")
    cluster.run("hold last")

    cluster.run("resume last", code=4)

    assert (touched(cluster), any(cluster.site.cordons().values())) == (["node-1"], False)


def test_colleague_can_abandon_the_run_with_the_lock(cluster):
    cluster.kill(REBOOT, after="cordon node-1")
    run = json.loads(cluster.run("status -o json").out)["run"]["id"]
    cluster.use_machine("colleague")
    cluster.run(f"abandon {run}")
    cluster.use_machine("state")

    cluster.run(f"continue {run}", code=20)
    assert f"undo {run} --abandon" in cluster.run("resume last", code=20).err
    cluster.run(f"undo {run} --abandon --yes")
    assert touched(cluster) == ["node-1"]


@pytest.mark.parametrize("words", ["hold typo", "hold rollout", "abandon ''", f"hold --reason {'x' * 501}"])
def test_mistake_stores_nothing(cluster, words):
    cluster.run(words, code=2)

    assert cluster.records.read() == {}


@pytest.mark.parametrize(("decision", "code"), [("hold", 4), ("abandon", 20)])
def test_unfinished_shell_step_is_not_repeated_after_a_decision(cluster, decision, code):
    (cluster.home / "night.yaml").write_text("steps: [{run: 'echo ran >> log; false'}]")
    cluster.run("play night.yaml --yes", code=11)
    cluster.run(f"{decision} last")

    cluster.run("resume last", code=code)

    assert (cluster.home / "log").read_text() == "ran\n"


def test_second_hold_keeps_the_reason(cluster):
    cluster.run("hold --reason freeze --owner bob")

    assert "held by bob" in cluster.run("hold").out
    assert json.loads(cluster.run("status -o json").out)["hold"]["reason"] == "freeze"


def test_unknown_rollout_points_to_status(cluster):
    assert "orchestrator status" in cluster.run("hold rollout", code=2).err


@pytest.mark.parametrize(("command", "warnings"), [(REBOOT, 1), ("drain node-1", 0)])
def test_role_of_an_earlier_release_gets_one_warning_if_the_run_could_pause(cluster, command, warnings):
    def forbidden():
        raise ApiForbidden("no", remedy="none")

    cluster.records.before = forbidden

    assert cluster.run(command).err.count("cannot see holds") == warnings


@pytest.mark.parametrize("command", [REBOOT, "drain node-1"])
def test_run_warns_once_if_an_api_error_hides_the_holds(cluster, command):
    def unreachable():
        raise ApiUnreachable("no answer", remedy="wait")

    cluster.records.before = unreachable

    assert cluster.run(command).err.count("cannot check for holds") == 1


def test_announced_api_downtime_causes_no_warning_about_holds(cluster):
    def unreachable():
        raise ApiUnreachable("no answer", remedy="wait")

    cluster.records.before = unreachable

    output = cluster.run("certificates replace-ca --yes")

    assert "API downtime: during each restart" in output.err
    assert "cannot check for holds" not in output.err


def test_hold_blocks_the_removal_of_a_node_but_not_a_new_node(cluster):
    provide_a_host(cluster)
    cluster.run("hold")

    cluster.run("node remove node-1 --yes", code=4)
    cluster.run("node add new-1 --role worker --yes")

    assert {"node-1", "new-1"} <= cluster.site.machines.keys()


def test_held_removal_pauses_while_the_node_can_still_be_kept(cluster):
    cluster.kill("node remove node-1 --yes", after="cordon node-1")
    cluster.run("hold last")

    cluster.run("resume last", code=4)
    cluster.run("undo last --yes")

    assert not cluster.site.cordons()["node-1"]


def test_held_removal_does_not_pause_with_a_stopped_api_server(tmp_path, monkeypatch):
    cluster = Simulation(kubeadm_cluster(planes=3), tmp_path / "home", monkeypatch)
    cluster.kill("node remove cp-2 --yes", after="stop_api_server")
    cluster.run("hold last")

    cluster.run("resume last")

    assert "cp-2" not in cluster.site.members.names()


def test_held_addition_finishes_its_node(cluster):
    provide_a_host(cluster)
    cluster.kill("node add new-1 --role worker --yes", after="create_token")
    cluster.run("hold last")

    cluster.run("resume last")

    assert "new-1" in cluster.site.machines


def test_ca_replacement_only_pauses_if_it_is_the_run_that_was_held(cluster):
    add_a_deployment(cluster)
    cluster.run("hold")
    with pytest.raises(Crash):
        cluster.run("certificates replace-ca --yes", life=At((), time=25))
    cluster.run("hold last")

    cluster.run("resume last", code=4)
    cluster.run("continue")
    cluster.run("resume last")

    assert has_a_new_ca(cluster.site)


def test_error_of_an_abandoned_run_does_not_suggest_resuming(cluster):
    assert "To continue" in held_at_the_first_node(cluster, REBOOT).err
    cluster.run("continue")
    cluster.run("abandon last")

    error = cluster.run("resume last", code=20).err

    assert "--abandon" in error
    assert "To continue" not in error


def test_abandoned_run_is_listed_as_such_and_can_still_be_cleaned_up(cluster):
    cluster.kill(REBOOT, after="cordon node-1")

    assert "--abandon" in cluster.run("abandon last").out

    assert "abandoned" in cluster.run("runs list").out
    assert cluster.site.cordons()["node-1"]
    for screen in ("status", "runs show last"):
        assert "orchestrator resume" not in cluster.run(screen).out
    cluster.run("undo last --abandon --yes")
    assert not any(cluster.site.cordons().values())


def test_unhold_does_not_suggest_resuming_a_run_that_was_undone(cluster):
    cluster.kill(REBOOT, after="cordon node-1")
    cluster.run("hold last")
    cluster.run("undo last --abandon --yes")

    assert "resume" not in cluster.run("unhold").out


def test_reason_is_recorded_on_the_cordons_of_a_reboot(cluster):
    cluster.kill(f"{REBOOT} --reason CVE-1 --ignore-daemonsets", after="cordon node-1")

    assert "CVE-1 (reboot)" in " ".join(cluster.run("status").out.split())


def test_lock_of_a_killed_run_is_not_shown_as_a_run_in_progress(cluster):
    cluster.kill(REBOOT, after="cordon node-1")

    assert json.loads(cluster.run("status -o json").out)["run"]["active"] is False
