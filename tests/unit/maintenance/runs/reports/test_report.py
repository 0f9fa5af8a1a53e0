"""What a report knows about a run."""

import re
import shutil

import msgspec
import pytest

from lab.installation import CHECKOUT
from orchestrator.commands.runs import text
from orchestrator.commands.runs.cli import ReportFormat
from orchestrator.engine import journal, runs
from orchestrator.engine.plan import Lane, Plan, Wave
from orchestrator.errors import Interrupted, Paused, Refused
from orchestrator.maintenance.runs.reports import html, markdown, report
from orchestrator.maintenance.runs.reports.schema import RunReport
from orchestrator.output.console import step_label
from tests.fakes import steps, wire
from tests.fakes.api import Api
from tests.fakes.terminal import on_terminal
from tests.unit.maintenance.runs.reports.conftest import CORDON, DRAIN, drain, waiting

RELEASED = CHECKOUT / "tests/released/43f5680/data/state"


def states(found):
    return {step.id: step.state for node in found.nodes for step in node.steps}


# ---- outcome ----------------------------------------------------------------------------------------------------


def test_failed_run_has_its_error_step_and_hint(failed):
    found = report.load(failed)

    assert (found.state, found.exit_code) == ("failed", 30)
    assert (found.error, found.remedy) == ("n1: 1 of 2 pods left", "fix these pods")
    assert (found.owner, found.machine, found.context) == ("jo@ops", "ops", "prod")
    assert (found.started, found.ended, found.took_s) == ("2027-01-15T10:00:00Z", "2027-01-15T10:02:30Z", 150.2)
    assert states(found) == {CORDON: "finished", DRAIN: "failed"}
    assert found.nodes[0].steps[1].error == "n1: 1 of 2 pods left"


def test_a_finished_run_has_exit_code_0_also_after_its_undo(begin):
    work = begin()
    work.step(CORDON, 1.0)
    work.step(DRAIN, outcome="skipped")
    work.journal.mark("ended", outcome="finished")
    work.clock.sleep(3600)
    work.journal.mark("released")
    work.journal.close()

    found = report.load(work.journal.run)

    assert (found.state, found.exit_code, found.took_s, found.error) == ("released", 0, 1.0, "")
    assert states(found) == {CORDON: "finished", DRAIN: "skipped"}


def test_a_run_that_is_in_progress_has_no_end(begin):
    work = begin()
    work.journal.started(CORDON, {})

    found = report.load(work.journal.run)

    assert (found.state, found.exit_code, found.ended, found.took_s) == ("running", None, None, None)
    assert states(found) == {CORDON: "running", DRAIN: "pending"}


def test_a_run_whose_process_was_killed_stopped_without_an_exit_code(begin):
    work = begin()
    work.journal.started(CORDON, {})
    work.journal.close()

    found = report.load(work.journal.run)

    assert (found.state, found.exit_code, found.error) == ("stopped", None, "")
    assert states(found) == {CORDON: "stopped", DRAIN: "pending"}


@pytest.mark.parametrize(("kind", "code"), [(Interrupted, 130), (Paused, 4)])
def test_a_run_that_was_stopped_reports_its_exit_code(begin, kind, code):
    work = begin()
    err = kind("stopped as asked", remedy="go on")
    work.journal.mark("stopped", message=str(err), remedy=err.remedy, exit_code=err.exit_code)
    work.journal.close()

    found = report.load(work.journal.run)

    assert (found.state, found.exit_code, found.error) == ("stopped", code, "stopped as asked")


def test_a_failure_is_forgotten_when_the_run_continues(failed):
    with journal.Journal.open(runs.directory(failed), lambda: 1_800_010_000.0) as record:
        record.mark("resumed", machine="ops")

        found = report.load(failed)

    assert (found.state, found.error) == ("running", "")
    assert states(found) == {CORDON: "finished", DRAIN: "running"}


# ---- steps ------------------------------------------------------------------------------------------------------


def test_wait_lasts_until_the_step_stops_reporting_it(begin, clock):
    work = begin()
    work.journal.started(DRAIN, {})
    clock.sleep(10)
    work.emit("drain.progress", DRAIN, waiting=[waiting("web allows 0: has 1", for_s=4)])
    clock.sleep(30)
    work.emit("drain.progress", DRAIN, waiting=[waiting("web allows 0: has 2"), waiting("no room", budget="")])
    clock.sleep(30)
    work.emit("drain.progress", DRAIN, waiting=[waiting("no room", budget="")])
    clock.sleep(5)
    work.emit("step.finished", DRAIN, outcome="changed", took_s=75.0, why="empty")

    waits = report.load(work.journal.run).nodes[0].steps[1].waits

    assert [(w.budget, w.start_s, w.took_s) for w in waits] == [("shop/web", 6.0, 64.0), ("", 40.0, 35.0)]
    assert [w.why for w in waits] == ["web allows 0: has 2", "no room"]


def test_cause_appears_once_with_the_sum_of_its_periods(begin, clock):
    """As 0.3.0 saved them: with pod names in the text, and all waits dated from the start of the drain."""
    work = begin()
    work.journal.started(DRAIN, {})
    for turn in range(5):
        new_pod = waiting(f"waiting for a new web pod; not Ready: web-{turn}", budget="", for_s=10 * turn)
        response = waiting("waiting for the API server to respond", budget="", for_s=10 * turn + 8) | {"passing": True}
        work.emit("drain.progress", DRAIN, waiting=[new_pod])
        clock.sleep(8)
        work.emit("drain.progress", DRAIN, waiting=[response])
        clock.sleep(2)

    [wait] = report.load(work.journal.run).nodes[0].steps[1].waits

    assert wait.why.startswith("waiting for a new web pod")
    assert 40 <= wait.took_s <= 48


def test_check_that_had_nothing_to_wait_for_has_passed(begin, run):
    gate = steps.step("cluster.gate", "n1")
    work = begin(plan=Plan("reboot", "reboot n1", (Wave((Lane("n1", (gate,)),)),)))
    work.step(gate.id, outcome="skipped")

    assert "passed  health check" in run("runs", "show", work.journal.run).out


def test_a_wait_has_all_that_kubernetes_said_about_it(begin, clock):
    work = begin()
    work.journal.started(DRAIN, {})
    work.emit("drain.progress", DRAIN, waiting=[waiting("web allows 0")])
    clock.sleep(5)
    says = "0/2 nodes are available: " + "1 node(s) were unschedulable, " * 9
    work.emit("drain.progress", DRAIN, waiting=[waiting("web allows 0") | {"causes": [{"of": "web-7", "says": says}]}])

    [wait] = report.load(work.journal.run).nodes[0].steps[1].waits

    assert wait.why == f"web allows 0; web-7: {says}"


def test_wait_of_a_killed_run_lasts_until_its_last_event(begin, clock):
    work = begin()
    work.emit("gate.waiting", DRAIN, why="n1 is not ready")
    clock.sleep(70)
    work.emit("gate.waiting", DRAIN, why="n1 is not ready")
    clock.sleep(5000)
    work.emit("step.started", DRAIN, why="1 pod to evict")
    work.emit("step.finished", DRAIN, outcome="changed", took_s=0.0, why="empty")

    [wait] = report.load(work.journal.run).nodes[0].steps[1].waits

    assert (wait.why, wait.took_s) == ("n1 is not ready", 70.0)


def test_a_wait_stays_one_while_the_numbers_in_it_change():
    events = [
        {"event": "gate.waiting", "at": f"2026-11-24T01:00:0{second}Z", "why": f"the lease is {second} s old"}
        for second in (1, 3, 5)
    ]

    [wait] = report.collect_waits(events, started=0.0)

    assert (wait.why, wait.took_s) == ("the lease is 5 s old", 4.0)


def test_versions_are_those_before_the_first_and_after_the_last_finished_upgrade(begin):
    hops = [
        steps.step("kubelet.upgrade", "n1", step_id=f"{n}/n1/kubelet.upgrade", version=f"1.{36 + n}.0")
        for n in range(1, 4)
    ]
    control_plane = steps.step("kubeadm.upgrade", "n1", version="1.37.0")
    work = begin("upgrade-1", Plan("upgrade", "upgrade", (Wave((Lane("n1", (control_plane, *hops)),)),)))
    work.journal.started(control_plane.id, {"components": {"kube-apiserver": "v1.36.3"}, "kubelet": {}})
    work.step(hops[0].id, before={"running": "v1.36.3"})
    work.step(hops[1].id, before={"running": "v1.37.0"})

    found = report.load("upgrade-1").nodes[0].versions

    assert [(v.component, v.before, v.after) for v in found] == [
        ("kube-apiserver", "v1.36.3", None),
        ("kubelet", "v1.36.3", "v1.38.0"),
    ]


def test_each_lane_that_failed_reports_its_own_error(begin):
    lanes = tuple(Lane(node, (steps.step("node.cordon", node),)) for node in ("n1", "n2"))
    work = begin("cordon-1", Plan("cordon", "cordon", (Wave(lanes),)))
    work.emit("step.failed", "0/n2/node.cordon", why="n2 is gone", outcome="failed")
    work.journal.failed(Refused("n1 is gone", remedy=""), "0/n1/node.cordon")
    work.journal.close()

    found = report.load("cordon-1")

    assert found.error == "n1 is gone"
    assert [node.steps[0].error for node in found.nodes] == ["n1 is gone", "n2 is gone"]
    assert text.render(found).splitlines()[-1] == "    n2 is gone"


def test_lane_that_fails_again_after_a_resume_reports_its_new_error(begin):
    lanes = tuple(Lane(node, (steps.step("node.cordon", node),)) for node in ("n1", "n2"))
    work = begin("cordon-1", Plan("cordon", "cordon", (Wave(lanes),)))
    work.emit("step.failed", "0/n2/node.cordon", why="n2 is slow", outcome="failed")
    work.journal.failed(Refused("n2 is slow", remedy=""), "0/n2/node.cordon")
    work.clock.sleep(60)
    work.journal.mark("resumed")
    work.emit("step.failed", "0/n2/node.cordon", why="n2 is gone", outcome="failed")
    work.journal.failed(Refused("n1 is gone", remedy=""), "0/n1/node.cordon")
    work.journal.close()

    found = report.load("cordon-1")

    assert [node.steps[0].error for node in found.nodes] == ["n1 is gone", "n2 is gone"]


# ---- commands on hosts ------------------------------------------------------------------------------------------


def test_a_command_has_the_end_of_its_output(begin):
    work = begin()
    work.command("n1", ["apt-get", "install"], 100, "x" * 5000 + "\nE: held\n")

    [command] = report.load(work.journal.run).commands

    assert (command.host, command.words, command.exit_code) == ("n1", ["apt-get", "install"], 100)
    assert command.output.startswith("… 1008 characters …\nxxx")
    assert command.output.endswith("x\nE: held")


def test_command_is_listed_even_if_its_output_is_gone(failed):
    shutil.rmtree(runs.directory(failed) / "hosts")

    assert [(c.words, c.output) for c in report.load(failed).commands] == [(["crictl", "pods"], "")]


def test_colours_and_control_characters_reach_no_reader(begin):
    work = begin(plan=drain(title="drain \x1b[31mn1\x1b[0m\x00"))
    work.command("n1", ["apt"], 0, "10 %\r20 %\r\n\x1b]0;title\x07done\x9b\n")

    found = report.load(work.journal.run)

    assert found.title == "drain n1\ufffd"
    assert found.commands[0].output == "10 %\n20 %\n\ufffd]0;title\ufffddone\ufffd"


def test_passwords_in_urls_reach_no_reader(begin):
    work = begin()
    work.command("n1", ["curl", "https://jo:hunter2@mirror.example"], 22, "https://jo:hunter2@mirror.example: 403\n")

    [command] = report.load(work.journal.run).commands

    assert command.words == ["curl", "https://jo:***@mirror.example"]
    assert command.output == "https://jo:***@mirror.example: 403"


# ---- playbooks --------------------------------------------------------------------------------------------------


def test_the_report_of_a_playbook_has_the_runs_of_its_commands_in_their_order(begin, clock):
    begin("play-1")
    clock.sleep(5)
    begin("drain-2", playbook=("play-1", "play-x 0/step 1 (drain)/playbook.command"))
    clock.sleep(5)
    begin("cordon-3", playbook=("play-1", "play-x 1/step 2 (cordon)/playbook.command"))
    begin("drain-4", playbook=("", ""))

    assert [each.id for each in report.load("play-1").runs] == ["drain-2", "cordon-3"]


def test_the_error_of_a_playbook_begins_with_that_of_its_command(begin, failed):
    parent = begin("play-1")
    child = begin("drain-2", playbook=("play-1", "play-x 0/step 1 (drain)/playbook.command"))
    child.journal.failed(Refused("n1 is gone", remedy=""))
    child.journal.close()
    parent.journal.failed(Refused("orchestrator drain exited with code 20", remedy=""), CORDON)
    parent.journal.close()

    shown = text.render(report.load("play-1"))

    assert "\nerror: drain n1: n1 is gone\norchestrator drain exited with code 20\n" in shown
    assert shown.count("exited with code 20") == 1
    assert "\ndrain n1\n  run         drain-2\n" in shown


# ---- the command ------------------------------------------------------------------------------------------------


def test_report_of_a_failed_drain(failed, screen):
    shown = on_terminal("runs", "show", failed[:12])

    assert shown.code == 0
    assert shown.text == screen


@pytest.fixture
def slow_drain(begin, clock):
    """A finished drain that waited for 30 PDBs, each for 10s, and each time for two at once."""
    work = begin()
    work.step(CORDON, 0.2)
    work.journal.started(DRAIN, {})
    for number in range(15):
        pdbs = (f"shop/web-{number}", f"shop/db-{number}")
        why = "waiting for PDB {} to allow an eviction; not Ready: web-x for 9s"
        work.emit("drain.progress", DRAIN, waiting=[waiting(why.format(pdb), pdb) for pdb in pdbs])
        clock.sleep(10)
    work.step(DRAIN)
    work.command("n1", ["kubeadm", "upgrade", "node"], 0, "[upgrade] done\n")
    work.journal.mark("ended", outcome="finished")
    work.journal.close()
    return work.journal.run


def test_report_sums_up_the_waits_of_a_drain(slow_drain, screen):
    assert on_terminal("runs", "show", slow_drain).text == screen


def test_verbose_report_has_every_wait_and_the_output_of_commands(run, slow_drain):
    short, verbose = run("runs", "show", slow_drain).out, run("runs", "show", slow_drain, "-v").out

    assert (short.count("PDB shop/"), verbose.count("PDB shop/")) == (3, 30)
    assert ("[upgrade] done" in short, "[upgrade] done" in verbose) == (False, True)


def test_the_document_has_its_shape(run, failed):
    shown = run("runs", "show", failed, "-o", "json")

    document = msgspec.convert(shown.document(), RunReport)
    assert (document.kind, document.run.id, document.run.commands[0].exit_code) == ("RunReport", failed, 1)


def test_note_of_resume_accept_does_not_hide_why_the_run_stopped(begin):
    work = begin()
    work.journal.mark("stopped", message="stopped as asked", remedy="", exit_code=130)
    work.journal.mark("noted", name="accepted", value={"subjects": ["shop/web"]})
    work.journal.mark("resumed", machine="ops")
    work.journal.close()

    assert [each.why for each in report.load(work.journal.run).interruptions] == ["stopped as asked"]


def test_a_ticket_gets_packages_commands_and_interruptions(begin, clock):
    install = steps.step("system.install", "n1", step_id="0/n1/system.install", updates=("curl=2", "linux=6.2"))
    check = steps.step("system.check", "n1", step_id="2/n1/system.check")
    line = steps.step("playbook.command", "n1", step_id="1/n1/playbook.command", words=("drain", "--", "n1"))
    work = begin("os-1", Plan("os-upgrade", "update n1", (Wave((Lane("n1", (install, line, check)),)),)))
    work.step(install.id, 5.0, before={"versions": ["curl=1"]})
    work.step(check.id, before={"needed": True})
    clock.sleep(60)
    work.journal.mark("resumed", machine="ops")
    work.journal.mark("stopped", message="stopped as asked", remedy="", exit_code=130)
    clock.sleep(60)
    work.journal.mark("resumed", machine="ops")
    work.journal.close()

    found = report.load("os-1")
    shown = text.render(found)

    assert [i.why for i in found.interruptions] == ["its process was killed", "stopped as asked"]
    assert re.findall(r"  interrupted [\d:]+ to [\d:]+, (.*)", shown) == ["its process was killed", "stopped as asked"]
    assert "  2 packages\n    curl 1 → 2\n    linux new → 6.2\n" in shown
    assert "run: orchestrator drain n1\n" in shown
    assert f"{step_label('system.check')}: done\n" in shown
    assert "curl 1 → 2" in html.render(found)
    assert "| n1 | curl 1 → 2 |" in markdown.render(found)


def test_an_installation_that_begins_while_the_report_is_read_is_in_it(begin):
    install = steps.step("system.install", "n1", step_id="0/n1/system.install", updates=("curl=2",))
    work = begin("os-1", Plan("os-upgrade", "update n1", (Wave((Lane("n1", (install,)),)),)))
    contents = journal.read(runs.directory("os-1"))
    work.journal.started(install.id, {"versions": ["curl=1"]})

    found = report.build(contents, journal.records(runs.directory("os-1")), (), running=True)

    assert [package.component for package in found.nodes[0].packages] == ["curl"]


def test_last_is_the_run_that_resume_would_take_and_is_named(run, failed, begin):
    later = begin("drain-later").journal
    later.mark("ended", outcome="finished")
    later.close()

    shown = run("runs", "show", "last")

    assert shown.err.startswith("last: drain-20270115-1000-7f3a (drain n1), failed, ")


def test_the_run_of_a_real_drain_reports_what_it_waited_for(run, home, monkeypatch):
    with Api(nodes=[wire.node("n1"), wire.node("n2")], pods=[wire.pod("a")], budgets=[wire.budget()]) as api:
        monkeypatch.setenv("KUBECONFIG", str(api.kubeconfig(home)))
        api.full = True
        assert run("drain", "n1", "--timeout", "1200ms").code == 30

        shown = run("runs", "show", "last", "-o", "json").document()["run"]

    [cordon, pods] = shown["nodes"][0]["steps"]
    assert (shown["exitCode"], cordon["state"], pods["state"]) == (30, "finished", "failed")
    assert [(wait["budget"], wait["pods"]) for wait in pods["waits"]] == [("shop/web", ["shop/a"])]


def test_runs_alone_still_lists(run, failed):
    assert run("runs").out.splitlines()[1].startswith(failed)
    assert [each["id"] for each in run("runs", "-o", "json").document()["runs"]] == [failed]


@pytest.mark.parametrize(
    ("words", "error"),
    [
        (["show"], "missing argument"),
        (["show", "nothing"], '"nothing"'),
        (["show", "last", "-o", "pdf"], "pdf"),
        (["-o", "json", "show", "last"], "orchestrator runs show RUN -o json"),
        (["shw"], "no such command 'shw'"),
    ],
)
def test_mistakes_are_refused_with_a_hint(run, failed, words, error):
    shown = run("runs", *words)

    assert (shown.code, shown.out) == (2, "")
    assert error in shown.err
    assert "\nhint: " in shown.err


@pytest.mark.parametrize("form", ReportFormat)
def test_runs_of_released_versions_are_shown(run, home, form):
    shutil.copytree(RELEASED, home / "state")
    names = [path.name for path in runs.root().iterdir()]

    shown = [run("runs", "show", name, "-o", form) for name in names]

    assert len(names) == 16
    assert [(each.code, each.err) for each in shown] == [(0, "")] * 16
    assert all(name in each.out for name, each in zip(names, shown, strict=True))
