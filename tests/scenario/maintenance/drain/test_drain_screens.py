"""The screens and the command line of `drain` and `uncordon`."""

import pytest

from orchestrator.cli.main import explain
from orchestrator.cli.output import write_stderr
from orchestrator.errors import GoalNotReached
from orchestrator.kube.model import CordonRecord
from orchestrator.maintenance.drain import plan as planners
from orchestrator.output.console import Lines
from tests.fakes.application import SiteApps
from tests.fakes.forecasts import DEFAULTS
from tests.fakes.site import FakeSite
from tests.fakes.terminal import on_terminal, terminal
from tests.fakes.time import FakeClock

NEVER_S = 1e6


@pytest.fixture
def site(tmp_path, kubeconfig):
    made = FakeSite(FakeClock(), tmp_path / "site", planes=1, workers=3)
    made.add_deployment("shop", "web", 1, on=("node-1",))
    made.pass_time(1)
    return made


def run(site, line, typed=""):
    site.pass_time(1)
    return on_terminal(*line.split(), make_app=SiteApps(site, asks=True), typed=typed)


def add_blocked_database(site, name="db", node="node-1"):
    site.add_controller("StatefulSet", "shop", name, 1, on=(node,))
    site.add_budget("shop", name, min_available=1, app=name)


def test_blocked_drain(site, screen):
    site.add_pod("default", "hr-app", "node-1")
    site.add_controller("DaemonSet", "logging", "fluent-bit", 1, on=("node-1",))

    session = run(site, "drain node-1")

    assert session.code == 20
    assert session.text == screen
    assert not site.nodes["node-1"].unschedulable


def test_drain_blocked_by_a_pdb(site, screen):
    add_blocked_database(site)

    session = run(site, "drain node-1 --ignore-daemonsets")

    assert session.code == 20
    assert session.text == screen


def test_dry_run(site, screen):
    site.add_controller("StatefulSet", "shop", "db", 1, on=("node-1",))

    session = run(site, "drain node-1 --ignore-daemonsets --dry-run")

    assert session.code == 3
    assert session.text == screen


def test_confirmation_for_several_nodes(site, screen):
    site.add_controller("StatefulSet", "shop", "db", 1, on=("node-2",))

    assert run(site, "drain node-1 node-2 --ignore-daemonsets", typed="n\n").text == screen


def test_one_suggested_command_unblocks_all_nodes(site):
    add_blocked_database(site)
    add_blocked_database(site, "queue", "node-2")
    site.add_pod("default", "hr-app", "node-2")

    refused = run(site, "drain node-1 node-2 --ignore-daemonsets --dry-run")
    suggested = refused.text.splitlines()[-1].partition("orchestrator ")[2]

    assert refused.code == 20
    assert all(part in suggested for part in ("--force", "shop/db", "shop/queue"))
    assert run(site, suggested).code == 3


def test_the_hint_lists_the_failed_replacements_of_all_nodes(world, cluster):
    cluster.add_node("node-3")
    for name, node in (("web", "node-1"), ("api", "node-2")):
        cluster.add_deployment("shop", name, 1, on=(node,), ready_after_s=NEVER_S, waiting_reason="ImagePullBackOff")
    nodes = ("node-1", "node-2")

    with pytest.raises(GoalNotReached) as raised:
        world.start(planners.drain(nodes, owner="ann", reason="", flags=DEFAULTS, timeout_s=None, waves=[nodes]))

    assert set(raised.value.with_flags) == {f"--accept ApplicationsAtRisk=shop/{name}" for name in ("web", "api")}


class LinesWithoutLease(Lines):
    """The fake world renews no lease in the background, and would warn about that."""

    def emit(self, event):
        if not event.name.startswith("lease."):
            super().emit(event)


def drain_on_terminal(world, timeout_s):
    plan = planners.drain(["node-1"], owner="ann", reason="", flags=DEFAULTS, timeout_s=timeout_s)
    with terminal() as shown:
        try:
            world.start(plan, sink=LinesWithoutLease(shown, world.clock))
        except GoalNotReached as err:
            write_stderr(explain(err))
    return shown.getvalue()


def test_waiting_for_a_replacement(world, cluster, screen):
    cluster.add_controller("ReplicaSet", "kube-system", "coredns", 2, on=("node-1",), ready_after_s=90.0)

    assert drain_on_terminal(world, None) == screen


def test_timeout_while_a_pdb_blocks(world, cluster, screen):
    stuck = {"ready_after_s": NEVER_S, "waiting_reason": "CrashLoopBackOff"}
    cluster.add_controller("StatefulSet", "shop", "db", 2, on=("node-1",), **stuck)
    cluster.add_budget("shop", "db", min_available=1, app="db")
    cluster.pass_time(1)

    assert drain_on_terminal(world, 30.0) == screen


@pytest.mark.parametrize("flag", ["--timeout", "--drain-timeout"])
def test_both_spellings_of_the_timeout(site, flag):
    apps = SiteApps(site)

    on_terminal("drain", "node-1", "--ignore-daemonsets", flag, "7m", make_app=apps)

    assert [step.timeout_s for step in apps[0].plan.steps() if step.action == "node.drain"] == [420.0]


@pytest.mark.parametrize("line", ["drain node-1 --accept ForeignCordon", "uncordon node-1 --accept ApplicationsAtRisk"])
def test_names_of_other_commands_are_not_accepted(site, line):
    assert run(site, line).code == 2


@pytest.fixture
def cordoned(site):
    site.set_scheduling(
        site.nodes["node-1"], unschedulable=True, record=CordonRecord("ann@ops", "bad memory", "r", 0.0)
    )
    return site


def test_uncordon_of_a_foreign_cordon(cordoned, screen):
    session = run(cordoned, "uncordon node-1 --owner bob@ops")

    assert session.code == 20
    assert session.text == screen


@pytest.mark.parametrize("flag", ["--accept ForeignCordon", "--force-owner"])
def test_both_spellings_remove_a_foreign_cordon(cordoned, flag):
    assert run(cordoned, f"uncordon node-1 --dry-run {flag}").code == 3
