"""`upgrade` on the command line: flags, node selection, and exit codes."""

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
from orchestrator.cli.node_selection import NodeSelection
from orchestrator.cli.upgrade_flags import UpgradeFlags
from orchestrator.cluster.connection import ConnectionSettings
from orchestrator.cluster.user_commands import command_argv
from orchestrator.commands.upgrade.arguments import options_from_flags
from orchestrator.commands.upgrade.kubeadm.plan import UpgradeNode
from orchestrator.commands.upgrade.options import TrialPhase, UpgradeOptions
from orchestrator.engine import runs
from orchestrator.engine.journal import Journal
from orchestrator.kube.versions import Stage, parse
from orchestrator.operations import App
from tests.fakes.application import SERVER, SiteApps
from tests.fakes.site import FakeSite
from tests.fakes.time import FakeClock
from tests.fakes.upgrade_plans import upgrade
from tests.fakes.world import FLAGS
from tests.scenario.commands.upgrade.test_upgrade_cases import upgraded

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
def blocked(run, apps):
    """As `run`, on a cluster whose upgrade one finding prevents."""
    apps.site.machines["cp-1"].files["/etc/kubernetes/manifests/etcd.yaml.backup"] = b""
    return partial(run, make_app=apps)


def options_of(*words):
    """The options that the flags of an upgrade stand for."""
    found = []

    @declare.command()
    def read(*, flags: UpgradeFlags, machines: MachineFlags, drains: DrainFlags) -> None:
        app = App(ConnectionSettings(), None)
        found.append(options_from_flags(app, flags, NodeSelection(), machines, drains, TrialPhase.NONE))

    read(args=list(words), standalone_mode=False)
    return found[0]


@pytest.mark.parametrize("command", ["plan", "apply"])
@pytest.mark.parametrize(
    ("words", "said"),
    [
        (("--accept", "ALL"), "--accept"),
        (("--accept", "Swap,all"), "--accept"),
        (("--strategy", "yolo"), 'invalid --strategy "yolo"'),
        (("--pause-after", "lunch"), 'invalid --pause-after "lunch"'),
        (("--workers", "never"), 'invalid --workers "never"'),
        (("--drain-timeout", "5"), "--drain-timeout"),
        (("--accept", "DiskSpace=cp-1"), "DiskSpace=cp-1"),
        (("",), "node"),
        (("cp-1", "--all"), "--all"),
        (("--nodes", "cp-1", "-l", "a=b"), "--selector"),
        (("--max-unavailable", "0"), "max-unavailable"),
        (("--bogus",), "--bogus"),
    ],
)
def test_invalid_flag_is_refused_before_the_cluster_is_contacted(run, command, words, said):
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
def test_invalid_hook_or_timeout_is_refused(run, words):
    assert (run("apply", *words).code, run("plan", *words).code) == (2, 2)


def test_the_plan_exits_with_20_until_its_findings_are_accepted(blocked):
    refused, accepted = blocked("plan"), blocked("plan", "--accept", STRAY)

    assert (refused.code, accepted.code) == (20, 0)
    assert json.loads(blocked("plan", "-o", "json").out)["findings"][0]["check"] == STRAY


def test_the_drains_of_an_upgrade_keep_applications_up(blocked, apps):
    blocked("apply", "--accept", STRAY)

    assert {drain.replacement_timeout_s for drain in apps[0].params("node.drain")} == {300.0}


def test_apply_does_not_start_with_a_finding_that_nobody_accepted(blocked, apps):
    found = blocked("apply")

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
def test_blocked_upgrade_suggests_resuming_a_stopped_one(blocked, stopped, command):
    stopped("upgrade-1")

    found = blocked(command)

    assert found.code == 20
    assert "orchestrator resume upgrade-1" in found.err


@pytest.mark.parametrize("other", [("https://elsewhere:6443",), (SERVER, "ended")])
def test_finished_run_or_one_on_another_cluster_is_not_suggested(blocked, stopped, other):
    stopped("upgrade-1", *other)

    found = blocked("apply")

    assert found.code == 20
    assert "resume" not in found.err


def test_a_quiet_upgrade_says_nothing_but_the_error(blocked):
    found = blocked("apply", "--quiet")

    assert (found.code, found.out) == (20, "")
    assert found.err.startswith("error: ")
    assert not blocked("apply").err.startswith("error: ")


def test_an_upgrade_that_was_refused_is_in_its_metrics_file(blocked, tmp_path):
    blocked("apply", "--metrics-file", str(tmp_path / "runs.prom"))

    text = (tmp_path / "runs.prom").read_text()
    assert re.search(r'orchestrator_run_exit_code\{command="upgrade apply",context="c",ca="\w{8}"\} 20\n', text)
    assert re.search(r'orchestrator_run_success\{command="upgrade apply",context="c",ca="\w{8}"\} 0\n', text)


def test_flags_reach_the_plan(blocked, apps):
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

    for machine in apps.site.machines.values():
        machine.files["/etc/p/kubeletconfiguration.yaml"] = b"maxPods: 50"

    wish = options_of(*words)
    blocked("apply", *words, "--accept", STRAY, "--ssh")

    [app] = apps
    assert (wish.to, wish.nodes, wish.accept, wish.workers) == ("1.37", ("cp-1", "node-1"), ("A", "B"), "last")
    assert (wish.max_unavailable, wish.pause_after, wish.drain_timeout_s) == (3, "first-worker", 120.0)
    assert (wish.renews_certificates, wish.patches) == (False, "/etc/p")
    assert wish.kubeadm_timeout_s == 420.0
    assert (wish.drain_params.force, wish.drain_params.delete_emptydir_data, wish.drain_params.grace_period_s) == (
        True,
        True,
        5,
    )
    assert wish.drain_params.ignore_daemonsets
    assert wish.drain_params.replacement_timeout_s == 60.0
    assert not wish.renews_certificates
    assert not wish.close_connections
    assert (wish.hooks.before.argv, wish.hooks.before.timeout_s, wish.hooks.before.on_node) == (
        ("notify", "a b"),
        60.0,
        True,
    )
    assert wish.hooks.after is None
    assert app.settings.ssh
    assert {kubeadm.options for kubeadm in app.params("kubeadm.upgrade")} == {
        ("--certificate-renewal=false", "--patches=/etc/p")
    }


@pytest.mark.parametrize(
    ("text", "argv"),
    [
        ("sh -c 'one\ntwo'", ("sh", "-c", "one\ntwo")),
        ("./lb.sh off\n", ("./lb.sh", "off")),
        ("./lb.sh off\necho off", ("sh", "-ec", "./lb.sh off\necho off")),
    ],
)
def test_multiline_hook_runs_in_a_shell_and_stops_at_the_first_failure(text, argv):
    assert command_argv(text) == argv


@pytest.mark.parametrize(("asks_budgets", "asked"), [(True, False), (False, True)])
def test_single_node_upgrade_needs_confirmation_if_it_ignores_pdbs(asks_budgets, asked):
    request = UpgradeOptions("u", "ann", msgspec.structs.replace(FLAGS, disable_eviction=not asks_budgets), None)
    plan = upgrade([UpgradeNode("cp-1", control_plane=True)], (Stage(NEXT, workers=True),), request)
    without_a_terminal = App(ConnectionSettings(), None)

    assert without_a_terminal.needs_confirmation(plan) == asked


def test_data_loss_is_shown_before_a_rollback(run, apps):
    upgraded(apps.site, "cp-1")
    apps.asks = True

    found = run("rollback", "cp-1", "--yes", make_app=apps)

    assert re.search(r"DATA LOSS: .*2026-11-24-10-00-00", found.err)
    assert apps[0].params("kubeadm.rollback")


@pytest.mark.parametrize("words", [(), ("--to", "1.36.3", "--reboot", "always")])
@pytest.mark.parametrize(
    "override",
    [("--accept", "ApplicationsAtRisk=shop/db"), ("--accept", "ApplicationsAtRisk"), ("--despite", "shop/db")],
)
def test_plan_and_apply_stop_for_the_same_workload_until_it_is_accepted(run, apps, words, override):
    apps.site.add_controller("StatefulSet", "shop", "db", 1, on=("node-1",))
    apps.site.add_budget("shop", "db", min_available=1, app="db")

    plan, apply = run("plan", *words, make_app=apps), run("apply", *words, make_app=apps)
    accepted = run("plan", *words, *override, make_app=apps)
    run("apply", *words, *override, make_app=apps)

    assert (plan.code, apply.code, accepted.code) == (20, 20, 0)
    for said in (plan.out, apply.err):
        assert "FORBIDDEN  ApplicationsAtRisk" in said
        assert "--accept ApplicationsAtRisk=shop/db" in said
    assert [app.plan is not None for app in apps] == [False, False, False, True]


@pytest.fixture
def four_nodes(tmp_path):
    site = FakeSite(FakeClock(), tmp_path / "four", planes=1, workers=3)
    for name in ("cp-1", "node-1", "node-2"):
        site.change_node(name, labels={**site.nodes[name].labels, "zone": "a"})
    return SiteApps(site)


@pytest.mark.parametrize(
    ("words", "workers"),
    [
        (("--all",), {"node-1", "node-2", "node-3"}),
        (("cp-1", "node/node-2"), {"node-2"}),
        (("cp-1,node-2",), {"node-2"}),
        (("--nodes", "cp-1,node-2"), {"node-2"}),
        (("-l", "zone=a"), {"node-1", "node-2"}),
        (("-l", "zone=a", "--skip-node", "node-1"), {"node-2"}),
        (("--skip-node", "node-1", "--skip-node", "node-3"), {"node-2"}),
    ],
)
def test_only_selected_nodes_are_upgraded(run, four_nodes, words, workers):
    run("apply", *words, make_app=four_nodes)

    assert set(four_nodes[0].plan.nodes()) == {"cp-1", *workers}


@pytest.mark.parametrize(
    "words", [("node-9",), ("--skip-node", "node-9"), ("-l", "zone=b"), ("node-1", "--skip-node", "node-1")]
)
def test_unknown_node_or_empty_selection_upgrades_nothing(run, four_nodes, words):
    assert (run("apply", *words, make_app=four_nodes).code, four_nodes[0].plan) == (2, None)


def test_accept_normalizes_our_names_and_keeps_kubeadms():
    options = options_of("--accept", "disk-space,Port-6443", "--accept", "ApplicationsAtRisk=shop/db")

    assert (options.accept, options.drain_params.accepted_risks) == (("DiskSpace", "Port-6443"), ("shop/db",))


def test_plan_suggests_apply_with_the_same_options_and_the_planned_version(run, four_nodes):
    planned = run("plan", "--skip-node", "node-3", "--force", "-o", "wide", "--context", "c", make_app=four_nodes)

    command = "orchestrator upgrade apply --skip-node node-3 --force --context c --to 1.37.2"
    assert planned.out.splitlines()[-1].endswith(command)
