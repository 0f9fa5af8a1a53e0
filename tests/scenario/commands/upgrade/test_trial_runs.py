"""Trials from the command line to their end, on a cluster with hosts in memory."""

import json
from contextlib import suppress
from types import SimpleNamespace

import pytest

from orchestrator.cli.main import main
from orchestrator.errors import CommandFailed, Paused, Refused
from orchestrator.maintenance.nodes.membership.add.command import joinable_version
from tests.fakes.application import SiteApps
from tests.fakes.crash import Crash, Life
from tests.fakes.mentions import Mentions
from tests.fakes.site_world import At, SiteWorld

pytestmark = pytest.mark.slow

OLD, NEW = "1.36.3", "1.37.2"
BEGIN, FINISH, ROLLBACK = ("apply", "--trial"), ("finish",), ("rollback",)


class Operator:
    """Types commands, and has the world carry out their plans."""

    def __init__(self, root, capsys, **site):
        self.world = SiteWorld(root, **{"workers": 1, **site})
        self.site = self.world.site
        self._capsys = capsys

    def type(self, *words):
        apps = SiteApps(self.site)
        owner = () if words[0] == "plan" else ("--owner", self.site.rules.owner)
        with pytest.raises(SystemExit) as end:
            main(["upgrade", *words, *owner], make_app=apps)
        said = self._capsys.readouterr()
        return SimpleNamespace(code=end.value.code, out=said.out, err=said.err, plan=apps[-1].plan if apps else None)

    def run(self, *words, life=None):
        typed = self.type(*words)
        assert typed.plan, typed.err
        self.plan = typed.plan
        self.world.start(typed.plan, run=f"run-{len(list(self.world.root.iterdir())) + 1}", life=life)
        self.site.pass_time(60)

    def planes(self):
        """Return each control plane node's versions: API server, emulated version, etcd, kubelet and kubeadm."""
        return {
            (m.server, m.behaves, m.components["etcd"], m.running, m.packages["kubeadm"].version)
            for m in self.site.planes()
        }


AS_BEFORE = {(OLD, OLD, "3.6.8-0", OLD, OLD)}
ON_TRIAL = {(NEW, "1.36", "3.6.8-0", OLD, NEW)}


@pytest.fixture
def one(tmp_path, kubeconfig, capsys):
    return Operator(tmp_path / "one", capsys)


@pytest.fixture
def three(tmp_path, kubeconfig, capsys):
    return Operator(tmp_path / "three", capsys, planes=3)


def test_trial_upgrades_only_the_control_plane_and_moves_no_pod(three):
    pods = set(three.site.pods)

    three.run(*BEGIN)

    assert three.planes() == ON_TRIAL
    assert {m.settings for m in three.site.machines.values()} | {three.site.addons} == {OLD}
    assert (three.world.started("node-1"), three.world.order("cordon"), set(three.site.pods)) == ([], [], pods)


def test_a_rollback_leaves_control_plane_nodes_and_configuration_as_before(three):
    three.run(*BEGIN)

    three.run(*ROLLBACK)

    assert three.planes() == AS_BEFORE
    assert (three.site.kubernetes, three.site.emulated("kube-scheduler")) == (OLD, "")
    assert three.world.order("cordon") == []


@pytest.mark.lab_full
@pytest.mark.parametrize("asks_itself", [True, False])
def test_after_a_rollback_a_second_trial_is_finished(three, asks_itself):
    for machine in three.site.planes():
        machine.asks_itself = asks_itself
    for words in (BEGIN, ROLLBACK, BEGIN):
        three.run(*words)

    three.run(*FINISH)

    assert three.planes() == {(NEW, NEW, "3.7.0-0", NEW, NEW)}
    assert (three.site.addons, three.site.rules.broken) == (NEW, [])
    assert json.loads(three.type("plan", "-o", "json").out)["trial"] is None


@pytest.mark.lab_full
@pytest.mark.parametrize(("words", "server"), [(ROLLBACK, OLD), (FINISH, NEW), (BEGIN, NEW)])
def test_partial_trial_can_be_rolled_back_finished_or_continued(three, words, server):
    with pytest.raises(Paused):
        three.run(*BEGIN, "--pause-after", "first-control-plane")

    three.run(*words)

    assert {m.server for m in three.site.planes()} == {server}


def test_rolling_back_the_last_node_ends_the_trial(three):
    three.run(*BEGIN)
    on = []

    for name in ("cp-2", "cp-1", "cp-3"):
        three.run(*ROLLBACK, name)
        on.append(three.site.emulated("kube-apiserver"))

    assert (on, three.planes()) == (["1.36", "1.36", ""], AS_BEFORE)


@pytest.mark.lab_full
@pytest.mark.parametrize(("flags", "detours"), [((), 2), (("--no-detour",), 0)])
def test_clients_are_redirected_unless_the_detour_is_disabled(three, flags, detours):
    three.run(*BEGIN, *flags)
    three.run(*ROLLBACK, *flags)

    assert {machine.detours for machine in three.site.planes()} == {detours}


def test_broken_api_servers_are_rolled_back_first(three):
    three.run(*BEGIN)
    for name in ("cp-2", "cp-3"):
        three.site.machines[name].gone(["kube-apiserver"], 0, 3600)

    typed = three.type(*ROLLBACK)

    assert [s.node for s in typed.plan.steps() if s.action == "kubeadm.rollback"] == ["cp-2", "cp-3", "cp-1"]


def test_a_trial_whose_kubeadm_failed_is_ended_by_a_rollback(one):
    one.site.machines["cp-1"].faults["kubeadm"] = "fails"
    with pytest.raises(CommandFailed) as failed:
        one.run(*BEGIN)
    early = one.type(*FINISH)

    one.run(*ROLLBACK)

    assert "start again" in failed.value.remedy
    assert (early.code, "upgrade apply --trial" in early.err) == (20, True)
    assert (one.planes(), one.site.emulated("kube-apiserver")) == (AS_BEFORE, "")


def test_a_patch_that_drops_the_flag_stops_the_trial_at_the_first_control_plane(three):
    three.site.machines["cp-2"].faults["kubeadm"] = "patched"

    with pytest.raises(Refused, match=r"should have --emulated-version=1\.36"):
        three.run(*BEGIN)

    assert [m.name for m in three.site.planes() if m.server == NEW] == ["cp-2"]


def test_trial_in_progress_is_shown_and_blocks_other_upgrades(one):
    one.run(*BEGIN)
    one.site.pass_time(3 * 86400)

    shown, refused, again = one.type("plan"), one.type("apply"), one.type(*BEGIN)

    assert (shown.code, refused.code, refused.plan, list(again.plan.steps())) == (20, 20, None, [])
    assert shown.out == Mentions("(3d)", "1.36", "TrialOn")
    assert json.loads(one.type("plan", "-o", "json").out)["trial"]["emulated"] == "1.36"
    assert "orchestrator upgrade finish" in refused.err
    with pytest.raises(Refused, match="trial"):
        joinable_version(one.site.reader(), ["cp-1"])


@pytest.mark.lab_full
def test_stopped_finish_cannot_be_rolled_back_but_can_be_repeated(three):
    three.run(*BEGIN)
    with pytest.raises(Paused):
        three.run(*FINISH, "--pause-after", "first-control-plane")

    back, plain = three.type(*ROLLBACK), three.type("apply")
    three.run(*FINISH)

    assert (back.code, plain.code) == (20, 20)
    assert back.err == Mentions("cp-2", "upgrade finish")
    assert (three.planes(), three.site.addons) == ({(NEW, NEW, "3.7.0-0", NEW, NEW)}, NEW)


def test_trial_is_rolled_back_after_an_etcd_restore_removed_its_configuration(one):
    stored = one.site.stored
    one.run(*BEGIN)
    one.site.stored, one.site.kubernetes = stored, OLD

    one.run(*ROLLBACK)

    assert one.planes() == AS_BEFORE


@pytest.mark.parametrize(
    "selection", [("node-2",), ("--nodes", "node-2"), ("--skip-node", "node-1"), ("--skip-node", "nodes/node-1")]
)
def test_finish_upgrades_the_control_plane_and_the_selected_workers(tmp_path, kubeconfig, capsys, selection):
    operator = Operator(tmp_path / "site", capsys, workers=2)
    operator.run(*BEGIN)

    operator.run(*FINISH, *selection)

    assert {name: m.running for name, m in operator.site.machines.items()} == {
        "cp-1": NEW,
        "node-1": OLD,
        "node-2": NEW,
    }


@pytest.mark.parametrize(
    ("words", "code", "said"),
    [
        ((*BEGIN, "--nodes", "cp-1"), 2, "--nodes"),
        ((*BEGIN, "cp-1"), 2, "--trial"),
        ((*BEGIN, "-l", "a=b"), 2, "--selector"),
        ((*BEGIN, "--skip-node", "node-1"), 2, "--skip-node"),
        ((*FINISH, "--skip-node", "cp-1"), 2, "cp-1"),
        ((*BEGIN, "--os-packages", "all"), 2, "--os-packages"),
        ((*BEGIN, "--strategy", "all-at-once"), 2, "--strategy all-at-once"),
        ((*BEGIN, "--pause-after", "first-worker"), 2, "--pause-after first-worker"),
        ((*BEGIN, "--to", "soon"), 2, 'invalid --to "soon"'),
        ((*BEGIN, "--to", "1.38"), 20, "--to 1.37"),
        ((*BEGIN, "--to", "1.36.4"), 20, "--to 1.37"),
        (FINISH, 20, "upgrade apply --to 1.36"),
        (ROLLBACK, 2, "nothing to roll back"),
    ],
)
def test_invalid_trial_command_is_refused(one, words, code, said):
    typed = one.type(*words)

    assert (typed.code, typed.plan) == (code, None)
    assert said in typed.err


@pytest.mark.matrix
@pytest.mark.parametrize(("before", "words", "then"), [((), BEGIN, ON_TRIAL), (BEGIN, ROLLBACK, AS_BEFORE)])
@pytest.mark.lab_full
def test_killed_anywhere_a_trial_and_its_rollback_are_resumed(tmp_path, kubeconfig, capsys, before, words, then):
    def prepared(name):
        operator = Operator(tmp_path / name, capsys)
        if before:
            operator.run(*before)
        return operator

    prepared("reference").run(*words, life=(life := Life()))
    deaths = life.sampled([point for point in life.points() if point.kind == "effect"])

    for number, death in enumerate(deaths):
        operator = prepared(str(number))
        with suppress(Crash):
            operator.run(*words, life=Life(death))
        operator.world.proceed(operator.plan)

        assert (operator.planes(), operator.site.rules.broken) == (then, []), death
        assert operator.site.emulated("kube-apiserver") == ("" if before else "1.36"), death


def test_a_finish_that_is_killed_after_it_changed_the_configuration_is_resumed(one):
    one.run(*BEGIN)
    with pytest.raises(Crash):
        one.run(*FINISH, life=At(("configure",)))

    one.world.proceed(one.plan)

    assert one.planes() == {(NEW, NEW, "3.7.0-0", NEW, NEW)}


@pytest.mark.parametrize("command", ["apply", "finish"])
@pytest.mark.parametrize("selection", [("--nodes", ""), ("--nodes", ","), ("-l", ""), ("--selector=",)])
def test_empty_selection_does_not_upgrade_all_nodes(tmp_path, kubeconfig, capsys, command, selection):
    operator = Operator(tmp_path / "site", capsys)
    if command == "finish":
        operator.run("apply", "--trial")

    result = operator.type(command, *selection)

    assert (result.code, result.plan) == (2, None)
    assert "is empty" in result.err
