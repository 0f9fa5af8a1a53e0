"""`os-upgrade` and `reboot` on the command line: validation, node selection and screens."""

import pytest

from orchestrator.cli.host_maintenance import result_text
from orchestrator.cli.main import main
from orchestrator.maintenance.nodes.updates.command import HostWork
from orchestrator.maintenance.nodes.updates.output import result
from orchestrator.maintenance.nodes.updates.plan import HostTask
from orchestrator.maintenance.nodes.updates.readiness import READINESS
from orchestrator.operations import RunOutcome
from tests.fakes.application import SiteApps
from tests.fakes.site import FakeSite
from tests.fakes.terminal import ROWS, on_terminal
from tests.fakes.time import FakeClock
from tests.scenario.maintenance.nodes.updates.test_os_upgrade import desk_with, prepared

NOT_ENABLED = ("@@services\n Id=kubelet.service\n UnitFileState=disabled\n", float("inf"))


@pytest.fixture
def run(kubeconfig, capsys):
    """A command with a kubeconfig that leads nowhere: exit code, stdout and stderr."""

    def called(*words):
        with pytest.raises(SystemExit) as end:
            main(list(words))
        return (end.value.code, *capsys.readouterr())

    return called


@pytest.mark.parametrize("command", ["os-upgrade", "reboot"])
@pytest.mark.parametrize(
    ("words", "told"),
    [
        ((), "--all"),
        (("--all", "node-1"), "--all"),
        (("--all", "-l", "role=web"), "--selector"),
        (("node-1", "-l", "role=web"), "--selector"),
        (("-l", "a b"), "a b"),
        (("node-1", "--strategy", "yolo"), "yolo"),
        (("node-1", "--soak", "10m"), "--canary 1"),
        (("node-1", "--canary", "1", "--soak", "10"), '--soak "10"'),
        (("node-1", "--reboot-timeout", "soon"), "soon"),
        (("node-1", "--reboot-timeout", "0"), "--reboot-timeout"),
        (("node-1", "--max-unavailable", "0"), "max-unavailable"),
        (("node-1", "--window", "never"), "window"),
        (("node-1", "--accept", "NotEnabled=node-1"), "NotEnabled=node-1"),
        (("node-1", "--accept", "shop/web"), "shop/web"),
        (("node-1", "--accept", "ApplicationsAtRisk=db"), "ApplicationsAtRisk"),
    ],
)
def test_invalid_option_is_refused_before_connecting(run, command, words, told):
    code, out, err = run(command, *words)

    assert (code, out) == (2, "")
    assert told in err


@pytest.mark.parametrize(
    ("words", "told"),
    [
        (("os-upgrade", "node-1", "--packages", "curl;reboot"), "curl;reboot"),
        (("os-upgrade", "node-1", "--packages", ""), "--packages"),
        (("os-upgrade", "node-1", "--reboot", "maybe"), "if-required"),
        (("reboot", "node-1", "--strategy", "replace"), "rolling, all-at-once, auto"),
        (("os-upgrade", "node-1", "--strategy", "replace"), "--create-machine"),
        (("os-upgrade", "node-1", "--machines", "a"), "--strategy rolling"),
        (("os-upgrade", "node-1", "--strategy", "replace", "--machines", "a", "--accept", "all"), '--accept "all"'),
        (("upgrade", "plan", "--os-packages", "curl;reboot"), "curl;reboot"),
        (("upgrade", "apply", "--reboot", "maybe"), "if-required"),
    ],
)
def test_options_of_either_command_are_checked_first(run, words, told):
    code, _, err = run(*words)

    assert code == 2
    assert told in err


@pytest.fixture
def site(tmp_path, kubeconfig):
    return FakeSite(FakeClock(), tmp_path / "site", planes=1, workers=3)


def started(site, *words):
    """The application of a command line, with the plan that would have run."""
    apps = SiteApps(site)
    on_terminal(*words, make_app=apps)
    return apps[0]


@pytest.mark.parametrize("command", [("reboot",), ("os-upgrade", "--reboot", "always")])
def test_skip_node_leaves_a_node_out(site, command):
    assert started(site, *command, "--all", "--skip-node", "cp-1,node-2").plan.nodes() == ("node-1", "node-3")


@pytest.mark.parametrize("flag", ["--accept=ApplicationsAtRisk=shop/db", "--despite=shop/db"])
def test_workload_at_risk_is_accepted_by_the_new_and_the_old_flag(site, flag):
    assert [drain.accepted_risks for drain in started(site, "reboot", "node-1", flag).params("node.drain")] == [
        ("shop/db",)
    ]


def test_accept_takes_a_comma_separated_list_of_workloads(site):
    reboot = started(site, "reboot", "node-1", "--accept", "ApplicationsAtRisk=shop/db,shop/web")

    assert [drain.accepted_risks for drain in reboot.params("node.drain")] == [("shop/db", "shop/web")]


@pytest.mark.parametrize(("name", "starts"), [("NotEnabled", True), ("not-enabled", True), ("Swap", False)])
def test_failed_check_is_overridden_only_by_its_own_name(site, name, starts):
    site.machines["node-1"].readiness = NOT_ENABLED

    assert (started(site, "reboot", "node-1", "--accept", name).plan is not None) is starts


def test_failed_check_screen(site, screen):
    site.machines["node-1"].readiness = NOT_ENABLED

    session = on_terminal("reboot", "node-1", make_app=SiteApps(site))

    assert (session.code, session.text) == (20, screen)


def with_updates(site):
    for machine in site.machines.values():
        machine.system.offered = {"curl": "8.1", "libc6": "2.37"}
    site.machines["node-3"].system.offered = {"curl": "8.1"}
    return site


def test_os_upgrade_confirmation_screen(site, screen):
    apps = SiteApps(with_updates(site), asks=True)

    session = on_terminal("os-upgrade", "--all", "--canary", "1", "--soak", "10m", make_app=apps, typed="n\n")

    assert session.text == screen
    assert apps[0].plan is None


def test_reboot_confirmation_screen(site, screen):
    site.machines["node-1"].readiness = NOT_ENABLED
    words = ("reboot", "--all", "--max-unavailable", "2", "--accept", "NotEnabled")

    assert on_terminal(*words, make_app=SiteApps(site, asks=True), typed="n\n").text == screen


def test_confirmation_fits_on_one_screen_if_every_node_differs(tmp_path, kubeconfig):
    site = FakeSite(FakeClock(), tmp_path / "site", planes=1, workers=20)
    for number, machine in enumerate(site.machines.values()):
        machine.system.offered = {"libc6": "2.37"} if number % 2 else {"curl": "8.1"}

    session = on_terminal("os-upgrade", "--all", make_app=SiteApps(site, asks=True), typed="n\n")

    assert "[y/N]" in session.text
    assert len(session.text.splitlines()) <= ROWS


def test_dry_run_lists_each_package(site):
    session = on_terminal("os-upgrade", "--all", "--dry-run", make_app=SiteApps(with_updates(site)))

    assert session.code == 3
    assert ["libc6", "2.36", "2.37"] in [line.split() for line in session.text.splitlines()]


def test_nothing_to_do_screen(site, screen):
    session = on_terminal("os-upgrade", "--all", make_app=SiteApps(site, asks=True))

    assert (session.code, session.text) == (0, screen)


def test_last_lines_screen(screen):
    updates = ("curl=8.1", "libc6=2.37")
    targets = (
        HostTask("cp-1", reboot=True, updates=updates, control_plane=True),
        HostTask("node-1", reboot=None, updates=updates[:1]),
        HostTask("node-2", reboot=True, updates=updates),
        HostTask("node-3", reboot=False),
    )

    assert result(HostWork(tasks=targets, replaced={"node-2": "node-7"}), {"cp-1"}, 343.0) + "\n" == screen


def test_last_lines_list_only_the_nodes_that_did_reboot(tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path))
    desk = desk_with(tmp_path, {"curl": "8.1"})
    desk.site.machines["node-2"].system.asks = {"curl"}
    found = prepared(desk)
    desk.world.start(found.plan)

    lines = result_text(desk.app, found.work, RunOutcome(0, found.plan, "run-1", ())).splitlines()

    assert [line.split()[0] for line in lines if "rebooted" in line] == ["node/node-2"]
    assert lines[-1].endswith("orchestrator runs show run-1")


def test_zero_soak_needs_no_canary(site):
    assert started(site, "reboot", "node-1", "--soak", "0s").plan.nodes() == ("node-1",)


def test_node_that_is_deleted_during_the_host_checks_is_reported(site):
    def delete_node():
        site.remove_node("node-1")
        return ""

    site.machines["node-1"].answers[READINESS] = delete_node

    session = on_terminal("reboot", "node-1", make_app=SiteApps(site))

    assert session.code == 20
    assert "node-1 was deleted" in session.text
