"""`upgrade` on the command line: what is not valid is refused before anything is asked."""

import json
import re
from functools import partial
from types import SimpleNamespace

import msgspec
import pytest

from orchestrator.cli import declare
from orchestrator.cli.drain_flags import DrainFlags
from orchestrator.cli.machine_flags import MachineFlags
from orchestrator.cli.main import main
from orchestrator.cluster.connection import ConnectionSettings
from orchestrator.engine import runs
from orchestrator.engine.journal import Journal
from orchestrator.kube.versions import Stage, parse
from orchestrator.operations import App
from orchestrator.steps.hooks import hook_command
from orchestrator.upgrade.cli import UpgradeFlags, read_options
from orchestrator.upgrade.options import UpgradeOptions
from orchestrator.upgrade.plan import UpgradeNode, upgrade
from tests.fakes.application import SERVER, SiteApps
from tests.fakes.site import FakeSite
from tests.fakes.time import FakeClock
from tests.fakes.world import FLAGS
from tests.scenario.upgrade.test_upgrade_cases import upgraded

NEXT = parse("1.37.2")
REQUEST = UpgradeOptions("u", "ann", FLAGS, None)
#: The check that a second manifest of a static pod fails.
STRAY = "StrayManifest"


@pytest.fixture
def apps(tmp_path):
    """The applications of the commands, on a cluster of two nodes."""
    return SiteApps(FakeSite(FakeClock(), tmp_path / "site", planes=1, workers=1))


@pytest.fixture
def run(kubeconfig, capsys):
    def called(*words, make_app=None):
        with pytest.raises(SystemExit) as end:
            main(["upgrade", *words], make_app=make_app)
        said = capsys.readouterr()
        return SimpleNamespace(code=end.value.code, out=said.out, err=said.err)

    return called


@pytest.fixture
def prevented(run, apps):
    """As `run`, on a cluster whose upgrade one finding prevents."""
    apps.site.machines["cp-1"].files["/etc/kubernetes/manifests/etcd.yaml.backup"] = b""
    return partial(run, make_app=apps)


def options_of(*words):
    """The options that the flags of an upgrade stand for."""
    found = []

    @declare.command()
    def read(*, flags: UpgradeFlags, machines: MachineFlags, drains: DrainFlags) -> None:
        found.append(read_options(App(ConnectionSettings(), None), flags, machines, drains))

    read(args=list(words), standalone_mode=False)
    return found[0]


@pytest.mark.parametrize("command", ["plan", "apply"])
@pytest.mark.parametrize(
    ("words", "said"),
    [
        (("--accept", "ALL"), "one by one"),
        (("--accept", "Swap,all"), "one by one"),
        (("--strategy", "yolo"), 'invalid --strategy "yolo"'),
        (("--pause-after", "lunch"), 'invalid --pause-after "lunch"'),
        (("--workers", "never"), 'invalid --workers "never"'),
        (("--drain-timeout", "5"), "is not a duration"),
        (("--max-unavailable", "0"), "max-unavailable"),
        (("--bogus",), "no such option"),
    ],
)
def test_what_cannot_be_meant_is_refused_before_anything_is_asked(run, command, words, said):
    found = run(command, *words)

    assert (found.code, found.out) == (2, "")
    assert said in found.err
    assert "hint:" in found.err


@pytest.mark.parametrize(
    "words",
    [
        ("--before-node", "'"),
        ("--before-node", "x", "--hook-timeout", "soon"),
        ("--kubeadm-timeout", "10"),
        ("--kubeadm-timeout", "0"),
        ("--kubeadm-timeout", "10s"),
    ],
)
def test_a_hook_or_a_limit_that_cannot_be_meant_is_refused(run, words):
    assert (run("apply", *words).code, run("plan", *words).code) == (2, 2)


def test_the_plan_exits_with_20_until_its_findings_are_accepted(prevented):
    refused, accepted = prevented("plan"), prevented("plan", "--accept", STRAY)

    assert (refused.code, accepted.code) == (20, 0)
    assert "v1.36.3 → v1.37.2" in refused.out
    assert json.loads(prevented("plan", "-o", "json").out)["findings"][0]["check"] == STRAY


def test_the_drains_of_an_upgrade_keep_applications_up(prevented, apps):
    prevented("apply", "--accept", STRAY)

    assert {drain.replacement_timeout_s for drain in apps[0].params("node.drain")} == {300.0}


def test_apply_does_not_start_with_a_finding_that_nobody_accepted(prevented, apps):
    found = prevented("apply")

    assert (found.code, found.out) == (20, "")
    assert f"--accept {STRAY}" in found.err
    assert apps[0].plan is None


@pytest.fixture
def stopped(kubeconfig):
    """Makes an upgrade that stopped in the middle, on the cluster of the kubeconfig or on another one."""

    def make(name, server=SERVER, *marks):
        plan = upgrade([UpgradeNode("cp-1", control_plane=True)], (Stage(NEXT, workers=True),), REQUEST)
        with Journal.create(runs.directory(name), name, plan, meta={"server": server}, wall=lambda: 1.0) as journal:
            journal.started(plan.waves[0].lanes[0].steps[0].id, {})
            for mark in marks:
                journal.mark(mark)

    return make


@pytest.mark.parametrize("command", ["plan", "apply"])
def test_a_refused_upgrade_after_one_that_stopped_is_told_to_continue_that(prevented, stopped, command):
    stopped("upgrade-1")

    found = prevented(command)

    assert found.code == 20
    assert "`orchestrator resume upgrade-1` continues the upgrade that stopped" in " ".join(found.err.split())


@pytest.mark.parametrize("other", [("https://elsewhere:6443",), (SERVER, "ended")])
def test_an_upgrade_of_another_cluster_or_that_has_ended_is_not_continued(prevented, stopped, other):
    stopped("upgrade-1", *other)

    found = prevented("apply")

    assert found.code == 20
    assert "resume" not in found.err


def test_a_quiet_upgrade_says_nothing_but_the_error(prevented):
    found = prevented("apply", "--quiet")

    assert (found.code, found.out) == (20, "")
    assert found.err.startswith("error: ")
    assert "reading the cluster" in prevented("apply").err


def test_an_upgrade_that_was_refused_is_in_its_metrics_file(prevented, tmp_path):
    prevented("apply", "--metrics-file", str(tmp_path / "runs.prom"))

    text = (tmp_path / "runs.prom").read_text()
    assert 'orchestrator_run_exit_code{command="upgrade apply",context="c"} 20\n' in text
    assert 'orchestrator_run_success{command="upgrade apply",context="c"} 0\n' in text


def test_the_words_of_the_command_line_arrive(prevented, apps):
    words = ["--to", "1.37", "--nodes", "cp-1, node/node-1,", "--accept", "A,B", "--accept", "A", "--workers", "last"]
    words += ["--max-unavailable", "3", "--pause-after", "first-worker", "--force", "--delete-emptydir-data"]
    words += [
        "--grace-period",
        "5",
        "--drain-timeout",
        "2m",
        "--replacement-timeout",
        "1m",
        "--no-certificate-renewal",
        "--no-close-connections",
        "--patches",
        "/etc/p",
    ]
    words += ["--kubeadm-timeout", "7m"]
    words += ["--before-node", "notify 'a b'", "--hook-timeout", "1m", "--hooks-on-node"]

    wish = options_of(*words)
    prevented("apply", *words, "--accept", STRAY, "--ssh")

    [app] = apps
    assert (wish.to, wish.nodes, wish.accept, wish.workers) == ("1.37", ("cp-1", "node-1"), ("A", "B"), "last")
    assert (wish.max_unavailable, wish.pause_after, wish.drain_timeout_s) == (3, "first-worker", 120.0)
    assert wish.options == ("--certificate-renewal=false", "--patches=/etc/p")
    assert wish.kubeadm_timeout_s == 420.0
    assert (wish.flags.force, wish.flags.delete_emptydir_data, wish.flags.grace_period_s) == (True, True, 5)
    assert wish.flags.ignore_daemonsets
    assert wish.flags.replacement_timeout_s == 60.0
    assert not wish.renews
    assert not wish.close_connections
    assert (wish.before.argv, wish.before.timeout_s, wish.before.on_node) == (("notify", "a b"), 60.0, True)
    assert wish.after is None
    assert app.settings.ssh
    assert {kubeadm.options for kubeadm in app.params("kubeadm.upgrade")} == {wish.options}


@pytest.mark.parametrize(
    ("text", "argv"),
    [
        ("sh -c 'one\ntwo'", ("sh", "-c", "one\ntwo")),
        ("./lb.sh off\n", ("./lb.sh", "off")),
        ("./lb.sh off\necho off", ("sh", "-ec", "./lb.sh off\necho off")),
    ],
)
def test_a_hook_of_several_lines_is_for_the_shell_and_ends_with_the_first_that_fails(text, argv):
    assert hook_command(text) == argv


@pytest.mark.parametrize(("asks_budgets", "asked"), [(True, False), (False, True)])
def test_an_upgrade_that_takes_workloads_down_is_asked_about_though_it_is_of_one_node(asks_budgets, asked):
    request = UpgradeOptions("u", "ann", msgspec.structs.replace(FLAGS, disable_eviction=not asks_budgets), None)
    plan = upgrade([UpgradeNode("cp-1", control_plane=True)], (Stage(NEXT, workers=True),), request)
    shown = []
    app = App(ConnectionSettings(), None, confirm=lambda found: shown.append(found) or True)

    app._ask(plan)

    assert shown == ([plan] if asked else [])


def test_what_will_be_lost_is_said_before_it_is_asked(run, apps):
    upgraded(apps.site, "cp-1")

    found = run("rollback", "cp-1", make_app=apps)

    assert re.search(r"this will be lost: .*2026-11-24-10-00-00", found.err)
    assert apps[0].params("kubeadm.rollback")


@pytest.mark.parametrize("words", [(), ("--to", "1.36.3", "--reboot", "always")])
def test_plan_and_apply_stop_for_the_same_application_until_it_is_accepted(run, apps, words):
    apps.site.add_controller("StatefulSet", "shop", "db", 1, on=("node-1",))
    apps.site.add_budget("shop", "db", min_available=1, app="db")

    plan, apply = run("plan", *words, make_app=apps), run("apply", *words, make_app=apps)
    accepted = run("plan", *words, "--despite", "shop/db", make_app=apps)
    run("apply", *words, "--despite", "shop/db", make_app=apps)

    assert (plan.code, apply.code, accepted.code) == (20, 20, 0)
    for said in (plan.out, apply.err):
        assert "FORBIDDEN  ApplicationsAtRisk" in said
        assert "add --despite shop/db" in said
    assert [app.plan is not None for app in apps] == [False, False, False, True]
