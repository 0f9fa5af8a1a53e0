"""The pure parts of the benchmark: requests out of an audit log, tables of ratios out of runs."""

import ast
import importlib
import json

import pytest

from lab.bench import audit, backup, measure, os_upgrades, report, restores, ssh
from lab.bench.drains import KUBECTL, NOBODY, OURS, SCENARIOS, Row
from lab.bench.measure import Run
from lab.bench.report import Figures


def event(verb, *, resource="", subresource="", uri="", status=200, agent="kubectl/v1.37.2 (linux/amd64)", stage=""):
    where = {"resource": resource, "namespace": "default", "apiVersion": "v1"}
    if subresource:
        where["subresource"] = subresource
    return json.dumps(
        {
            "stage": stage or "ResponseComplete", "requestURI": uri or f"/api/v1/{resource}?limit=500", "verb": verb,
            "userAgent": agent, **({"objectRef": where} if resource else {}), "responseStatus": {"code": status},
        }
    )  # fmt: skip


def run(**changed):
    values = {
        "wall_s": 10.0, "cpu_s": 0.2, "peak_mib": 50.0, "requests": {"get pods": 60, "create pods/eviction": 40},
        "refused": 0, "other_ms": (1.0, 2.0, 3.0), "code": 0,
    }  # fmt: skip
    return Run(**{**values, **changed})


def row(tool, *, scenario="free", pods=50, parallel=0, **changed):
    return Row(scenario, pods, tool, parallel, run(**changed))


def test_requests_are_counted_by_verb_and_resource_with_its_subresource():
    lines = [
        event("create", resource="pods", subresource="eviction", status=201),
        event("get", resource="pods", status=404),
        event("get", resource="pods"),
    ]

    asked = audit.parse(lines)

    assert measure.count(asked) == {"get pods": 2, "create pods/eviction": 1}
    assert [each.status for each in asked] == [201, 404, 200]


def test_request_counts_once_however_many_stages_were_logged():
    lines = [event("watch", resource="pods", stage="ResponseStarted"), event("watch", resource="pods")]

    assert len(audit.parse(lines)) == 1


def test_non_resource_request_is_counted_by_its_path_without_the_query():
    (asked,) = audit.parse([event("get", uri="/api/v1?timeout=32s")])

    assert (asked.verb, asked.resource) == ("get", "/api/v1")


def test_clients_are_distinguished_by_the_first_word_of_their_user_agent():
    lines = [event("get", resource="nodes", agent="orchestrator"), event("get", resource="nodes")]

    assert [each.agent for each in audit.parse(lines)] == ["orchestrator", "kubectl"]


def test_log_is_read_from_the_last_position(tmp_path):
    path = tmp_path / "audit.log"
    log = audit.Log(path, quiet_s=0)

    assert log.new() == ()
    path.write_text(event("get", resource="nodes") + "\n")
    assert [each.resource for each in log.new()] == ["nodes"]
    with path.open("a") as more:
        more.write(event("list", resource="pods") + "\n" + '{"stage": "half a li')
    assert [each.resource for each in log.new()] == ["pods"]


@pytest.mark.parametrize(("percent", "expected"), [(0, 1.0), (50, 3.0), (99, 4.0), (100, 4.0)])
def test_a_percentile_is_one_of_the_values(percent, expected):
    assert measure.percentile((1.0, 2.0, 3.0, 4.0), percent) == expected


@pytest.mark.parametrize(
    ("scenario", "pods", "allowed"),
    [("free", 50, 0), ("tenth", 50, 5), ("tenth", 51, 6), ("tenth", 250, 25), ("single", 500, 1)],
)
def test_percentage_in_a_pdb_is_rounded_up_as_its_controller_does(scenario, pods, allowed):
    assert SCENARIOS[scenario].allowed(pods) == allowed


def test_a_ratio_is_that_of_the_medians():
    rows = [row(KUBECTL, wall_s=s) for s in (10, 11, 30)] + [row(OURS, wall_s=s) for s in (1, 1.1, 9)]

    assert Figures(tuple(rows)).ratio("free", 50, lambda r: r.wall_s) == pytest.approx(0.1)


def test_each_target_is_reported_as_reached_or_missed_and_the_worst_row_counts():
    good, bad = {"wall_s": 1.0}, {"wall_s": 5.0, "requests": {"list pods": 60}}
    figures = Figures(
        (row(KUBECTL), row(OURS, **good), row(KUBECTL, scenario="tenth"), row(OURS, scenario="tenth", **bad))
    )

    reported = {
        cells[1]: cells[3:5] for line in report.targets(figures).splitlines()[2:] if (cells := line.split(" | "))
    }

    assert reported == {
        "<= 0.12": ["reached |"],
        "<= 0.4": ["**missed** |"],
        "<= 0.55": ["**missed** |"],
        "<= 1.3": ["reached |"],
    }


def test_the_latency_of_others_is_that_of_all_runs_together():
    figures = Figures(
        (
            row(NOBODY, other_ms=(1.0,)),
            row(KUBECTL, other_ms=(2.0,)),
            row(OURS, other_ms=(5.0,)),
            row(OURS, other_ms=(3.0,)),
        )
    )

    assert "| 1.0 / 1.0 | 2.0 / 2.0 | 5.0 / 5.0 |" in report.others(figures)


def test_a_sweep_is_not_a_comparison():
    figures = Figures((row(OURS, parallel=4, pods=250), row(OURS, parallel=1, pods=250)))

    assert figures.compared() == ()
    assert [line.split(" | ")[2] for line in report.sweep(figures).splitlines()[2:]] == ["1", "4"]


def test_new_runs_replace_those_of_the_same_measurement_only():
    old = Figures((row(OURS, wall_s=9.0), row(OURS, parallel=4), row(OURS, scenario="slow")))

    new = old.with_rows([row(OURS, wall_s=1.0)])

    assert [r.run.wall_s for r in new.rows if (r.scenario, r.parallel) == ("free", 0)] == [1.0]
    assert len(new.rows) == 3


def test_figures_are_read_back_as_they_were_saved(tmp_path):
    figures = Figures((row(KUBECTL), row(OURS, parallel=16)))
    path = tmp_path / "figures.json"

    assert Figures.load(path) == Figures()
    path.write_text(json.dumps(figures.as_json()))

    assert Figures.load(path) == figures


def command(tmp_path, script, **changed):
    how = {"audit": tuple, "probe": lambda: None, "said": tmp_path / "said", **changed}
    return measure.measure(["sh", "-c", script], {"PATH": "/usr/bin:/bin"}, **how)


def test_peak_memory_is_the_commands_and_not_that_of_the_process_which_measures_it(tmp_path):
    ballast = bytearray(64 * 2**20)

    measured = command(tmp_path, ":")

    assert measured.peak_mib < len(ballast) / 2**20


def test_failed_command_is_measured_and_its_output_is_kept(tmp_path):
    measured = command(tmp_path, "echo out; echo err >&2; exit 3")

    assert measured.code == 3
    assert (tmp_path / "said").read_text().split() == ["out", "err"]


def test_only_requests_made_while_the_command_runs_count(tmp_path):
    refused = audit.Request("create", "pods/eviction", 429, "kubectl")
    asked = iter([(refused, refused), (refused,)])

    measured = command(tmp_path, ":", audit=lambda: next(asked))

    assert (measured.total, measured.refused) == (1, 1)
    assert measured.other_ms


def test_connections_are_compared_with_ansible_s_by_their_medians():
    runs = {
        ssh.OURS: [ssh.Taken(4.0, 1.0), ssh.Taken(6.0, 2.0), ssh.Taken(5.0, 1.0)],
        ssh.DEFAULTS: [ssh.Taken(10.0, 20.0)],
        ssh.UNKEPT: [ssh.Taken(8.0, 10.0)],
    }

    lines = ssh.text(runs).splitlines()

    assert lines[2:5] == [
        "| orchestrator | 3 | 5.00 |  | 1.00 |  |",
        "| ansible | 1 | 10.00 | **0.50** | 20.00 | **0.05** |",
        "| ansible, ControlMaster=no | 1 | 8.00 | **0.62** | 10.00 | **0.10** |",
    ]
    assert lines[-1].endswith("measured 0.50: reached.")


def restored(tool, services_s, took_s=90.0):
    return restores.Restored(tool, "3+1", took_s=took_s, services_s=services_s, proxy_s=20.0, downtime_s=9.0, failed=7)


@pytest.mark.parametrize(("ours_s", "verdict"), [(35.0, "<= 0.5: reached"), (36.0, "<= 0.5: **missed**")])
def test_a_restore_is_judged_by_the_time_until_services_work(ours_s, verdict):
    reported = restores.text([restored("manual", 70.0), restored("orchestrator", ours_s, took_s=45.0)])

    assert (
        f"| 3+1 | first stop until Services work, s | 70.0 | {ours_s} | **{ours_s / 70:.2f}** | {verdict} |" in reported
    )
    assert "| 3+1 | total time, s | 90.0 | 45.0 | **0.50** |  |" in reported


def test_one_tool_alone_is_not_a_comparison():
    assert "3+1" not in restores.text([restored("manual", 70.0)])


def test_an_update_of_nodes_is_judged_by_its_whole_time_and_by_how_long_workers_were_out():
    script, ours = os_upgrades.Updated(100.0, (30.0, 50.0), 0), os_upgrades.Updated(81.0, (20.0, 30.0), 1)

    rows = os_upgrades.compared("30, with kernel", script, ours)

    assert rows[0] == ["30, with kernel", "total time, s", "100.0", "81.0", "**0.81**", "<= 0.8: **missed**"]
    assert rows[1] == [
        "30, with kernel",
        "worker out of service, s, median",
        "40.0",
        "25.0",
        "**0.62**",
        "<= 0.7: reached",
    ]
    assert rows[3] == ["30, with kernel", "times with fewer pods than a budget wants", "0", "1", "", ""]


@pytest.mark.parametrize("program", [ssh._CLIENT, backup._FETCH])
def test_imports_of_standalone_programs_exist(program):
    imports = [node for node in ast.parse(program).body if isinstance(node, ast.ImportFrom)]

    assert imports
    for node in imports:
        assert {alias.name for alias in node.names} <= set(dir(importlib.import_module(node.module)))
