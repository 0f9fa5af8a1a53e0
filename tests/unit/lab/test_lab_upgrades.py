"""The analysis of an observed upgrade: gaps, quorum, PDBs, kubeadm's own steps, tables."""

import json
from dataclasses import asdict, replace

import pytest

from lab.bench import upgrade_report, upgrades
from lab.bench.upgrades import MANUAL, OURS, Upgraded
from lab.upgrades import asking
from lab.upgrades.answers import Answer, Answers, parse
from lab.upgrades.askers import health
from lab.upgrades.budgets import needed
from lab.upgrades.textbook import Step, part, parts

NODE = "x-control-plane"


def answers(*each):
    """Of a client that asks once a second; x for a failure."""
    return Answers(
        tuple(Answer(float(at), 0.5, "no" if said == "x" else asking.RIGHT) for at, said in enumerate(*each))
    )


@pytest.mark.parametrize(
    ("seen", "failed", "gap_s", "outage_s"),
    [("......", 0, 1, 0), ("..x...", 1, 2, 1), (".xxx..", 3, 4, 3), ("x....x", 2, 1, 1), ("....xx", 2, 2, 1.5)],
)
def test_gaps_and_outages_are_distinguished(seen, failed, gap_s, outage_s):
    found = answers(seen)

    assert (len(found.failures), found.longest_gap_s, found.longest_outage_s) == (failed, gap_s, outage_s)


@pytest.mark.parametrize(
    ("members", "lowest", "lost"),
    [(["......"] * 3, 3, False), (["..x...", "......", "......"], 2, False), (["..xx..", "..xx..", "......"], 1, True)],
)
def test_a_quorum_is_more_than_half(members, lowest, lost):
    alive = [answers(each) for each in members]

    seen = health(alive, alive, until=5.0)

    assert (seen.members, seen.lowest, bool(seen.without_quorum)) == (3, lowest, lost)
    assert seen.longest_unable_s == 0


def test_a_member_whose_node_is_off_counts_as_gone():
    silent = Answers(tuple(one for one in answers("." * 12).each if one.asked_at < 3 or one.asked_at > 9))

    seen = health([silent], [silent], until=12.0)

    assert seen.lowest == 0
    assert seen.longest_unable_s > 3


def test_log_that_ends_mid_line_yields_its_complete_lines():
    log = "web 12.500 0.010 ok\napi 12.600 1.000 TimeoutError: timed out\nweb 12.4"

    found = parse(log)

    assert found["web"].each == (Answer(12.5, 0.01, asking.RIGHT),)
    assert found["api"].failures[0].said == "TimeoutError: timed out"


@pytest.mark.parametrize(
    ("body", "expected"),
    [(b'{"message":"etcdserver: leader changed"}', asking.LEADER_CHANGED), (b"no\nway", r"status 500: b'no\nway'")],
)
def test_server_error_is_described_in_one_line(body, expected):
    assert asking.verdict(lambda: (500, body), bool) == expected


def test_failures_are_reported_with_their_times():
    assert str(answers(".xx..")) == "2 of 5 requests failed, longest gap 3.0 s: 2 times no from 1.0 s"
    assert str(answers("...")) == "3 requests, none failed; longest gap 1.0 s"


@pytest.mark.parametrize(
    ("service", "machine", "failures"),
    [
        ([(0, 0.1, "ok"), (1, 2.5, "ok")], [(0, 0.1, "ok"), (1, 0.1, "ok")], ["late: 2.5 s"]),
        ([(0, 0.1, "ok"), (1, 2.5, "ok")], [(0, 0.1, "ok"), (2, 0.8, "ok")], []),
        ([(1, 2.5, "ok")], [(8, 5.0, "ok")], ["late: 2.5 s"]),
        ([(1, 10.0, "TimeoutError: timed out")], [(1, 5.0, "ok")], ["TimeoutError: timed out"]),
    ],
    ids=["only the service is late", "the machine is late", "the machine is late later", "lost, not late"],
)
def test_a_late_answer_is_a_failure_unless_the_machine_was_late(service, machine, failures):
    asked, control = (Answers(tuple(Answer(*each) for each in found)) for found in (service, machine))

    judged = asked.judged(control, late_s=1.0)

    assert [one.said for one in judged.failures] == failures


@pytest.mark.parametrize(
    ("spec", "status", "wanted"),
    [({"minAvailable": 3}, {}, 3), ({"minAvailable": "50%"}, {"desiredHealthy": 2}, 2), ({"maxUnavailable": 1}, {}, 0)],
)
def test_number_of_pods_that_a_pdb_requires(spec, status, wanted):
    assert needed({"spec": spec, "status": status}) == wanted


def test_durations_are_read_from_kubeadms_output():
    lines = [
        (0.0, ""),
        (2.0, '[upgrade/staticpods] Preparing for "etcd" upgrade'),
        (60.0, '[upgrade/staticpods] Preparing for "kube-apiserver" upgrade'),
        (61.0, "[upgrade/staticpods] Renewing apiserver certificate"),
        (100.0, "[upgrade/control-plane] The control plane instance for this node was successfully upgraded!"),
        (103.0, ""),
    ]

    found = parts(NODE, lines)

    assert [(step.what, step.took_s) for step in found] == [
        ("kubeadm: before the components", 2.0),
        ("kubeadm: etcd", 58.0),
        ("kubeadm: kube-apiserver", 40.0),
        ("kubeadm: after the components", 3.0),
    ]
    assert all(part(step) for step in found)
    assert parts(NODE, [(0.0, ""), (1.0, "[upgrade/kubelet-config] upgraded"), (2.0, "")]) == []


def test_step_is_read_from_its_event_and_other_lines_are_ignored():
    event = {
        "event": "step.finished",
        "node": NODE,
        "action": "node.drain",
        "took_s": 2.5,
        "at": "1970-01-01T00:01:00Z",
    }

    found = [upgrades.heard(line) for line in (json.dumps(event), json.dumps({"event": "run.started"}), "words\n")]

    assert found == [[Step(NODE, "node.drain", 60.0, 2.5)], [], []]


def run(tool, took_s, out_s):
    steps = (
        Step(NODE, "upgrade", 9.0, 100.0),
        Step(NODE, "kubeadm: etcd", 5.0, 60.0),
        Step("x-worker", "drain", 20.0, 4.0),
    )
    return Upgraded(tool, "1+2", 1, took_s, steps, {"x-worker": out_s, "x-worker2": out_s}, 1000, 0, 0.1, 0, [70.0], 0)


def test_both_tools_are_compared_and_the_targets_are_evaluated():
    table = upgrade_report.compared([run(MANUAL, 200.0, 40.0), run(OURS, 180.0, 30.0)])

    assert "| 1+2 | total time, s | 200.0 | 180.0 | **0.90** | <= 0.85: **missed** |" in table
    assert "| 1+2 | control plane, s | 100.0 | 100.0 | **1.00** |  |" in table
    assert "| 1+2 | worker out of service, s, median | 40.0 | 30.0 | **0.75** | <= 0.6: **missed** |" in table
    assert "| 1+2 | failed requests to the application | 0 of 1000 | 0 of 1000 |  |  |" in table


def test_preparation_is_the_time_outside_of_the_steps_plus_the_snapshot():
    steps = (Step("x-control-plane", "etcd.snapshot", 14.0, 4.0), Step("x-worker", "node.drain", 100.0, 86.0))
    ours = replace(run(OURS, 100.0, 30.0), steps=steps)

    assert "| 200.0 | 14.0 | **0.07** |" in upgrade_report.compared([run(MANUAL, 200.0, 40.0), ours])


def test_one_tool_is_shown_alone_and_its_steps_by_kind_of_node():
    alone = run(MANUAL, 200.0, 40.0)

    assert "| 1+2 | total time, s | 200.0 |  |  | <= 0.85 |" in upgrade_report.compared([alone])
    assert "| 1+2 | manual | kubeadm: etcd | 60.0 |  |  |" in upgrade_report.steps([alone])
    assert "| 1+2 | manual | drain |  | 4.0 |  |" in upgrade_report.steps([alone])


def test_runs_are_kept_in_a_file():
    before = run(MANUAL, 200.0, 40.0)

    after = Upgraded.from_json(json.loads(json.dumps(asdict(before))))

    assert after == before
    assert replace(after, tool=OURS).kind == (OURS, "1+2", 1)


def test_kubeadms_output_in_our_events_is_split_by_component():
    said = [
        json.dumps({"event": "kubeadm.said", "node": "cp", "at": f"2026-11-24T10:00:{second:02}+00:00", "line": line})
        for second, line in ((10, 'Preparing for "etcd" upgrade'), (30, 'Preparing for "kube-apiserver" upgrade'))
    ]
    lines = [each for line in (*said, "words\n") for each in upgrades.kubeadm_line(line)]
    whole = Step("cp", "kubeadm.upgrade", lines[0][1] + 50, 60)

    found = {step.what: step.took_s for step in upgrades._parts([whole], lines)}
    assert found == {"kubeadm: before the components": 10, "kubeadm: etcd": 20, "kubeadm: kube-apiserver": 30}
