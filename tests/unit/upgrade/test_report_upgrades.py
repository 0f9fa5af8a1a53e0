"""An upgrade before it starts, as people and programs are shown it."""

import json
from dataclasses import replace

import pytest

from orchestrator.engine.plan import Lane, Plan, Wave
from orchestrator.kube.versions import Stage, parse
from orchestrator.output import bodies
from orchestrator.upgrade import output as report
from orchestrator.upgrade.command import PreparedUpgrade
from orchestrator.upgrade.options import HookCommand, UpgradeOptions
from orchestrator.upgrade.plan import UpgradeNode, upgrade
from orchestrator.upgrade.preflight.facts import Finding, Severity
from tests.fakes import steps
from tests.fakes.world import FLAGS

NOW, NEXT = parse("1.36.3"), parse("1.37.2")
HOPS = (Stage(NEXT, workers=True),)
BAD = Finding("SystemVerification", Severity.ERROR, "node-1", "cgroups v1", "accept it: --accept SystemVerification")
DIFF = Finding("EditedManifests", Severity.ERROR, "node-1", "edited", "put it into kubeadm's settings", "--- a\n+++ b")
MILD = Finding("Containerd", Severity.WARNING, "node-2", "it is old", "upgrade it")


def plan(workers=2, at_once=1):
    names = [
        UpgradeNode("cp-1", control_plane=True),
        *(UpgradeNode(f"w-{n}", control_plane=False) for n in range(workers)),
    ]
    request = UpgradeOptions("upgrade-1", "ann@laptop", FLAGS, 60.0, max_unavailable=at_once)
    return upgrade(names, HOPS, request)


def prepared(findings=(), accepted=(), hops=HOPS, made=None, behind=()):
    return PreparedUpgrade(NOW, hops, tuple(findings), (), accepted, "rolling", "", made or plan(), behind)


def table(findings=(), accepted=(), took=None, **others):
    return report.table(prepared(findings, accepted, **others), took or {})


def test_it_begins_with_the_way_and_ends_with_what_speaks_against_it():
    lines = table([BAD, MILD]).splitlines()

    assert lines[0] == "Kubernetes v1.36.3 → v1.37.2; strategy rolling"
    assert "1 error, 1 warning" in lines
    assert any(line.startswith("ERROR  SystemVerification (node-1): cgroups v1") for line in lines)


def test_a_finding_of_several_nodes_is_shown_and_counted_once():
    text = table([BAD, replace(BAD, where="node-2"), MILD])

    assert text.count("ERROR  SystemVerification") == 1
    assert "1 error, 1 warning" in text.splitlines()


def test_nothing_to_do_is_one_line():
    assert table(hops=()) == "the cluster is at v1.36.3 already: nothing to do"


def test_nothing_to_do_is_not_said_where_that_is_not_known():
    hidden = Finding("Repository", Severity.ERROR, "node-1", "cannot be used", "see the network")

    text = table([hidden, MILD], hops=())

    assert text.startswith("the cluster is at v1.36.3; there may be a newer version:\n")
    assert "Repository (node-1)" in text
    assert "Containerd" not in text


def test_nodes_that_were_not_asked_for_and_are_behind_are_named():
    assert table(hops=(), behind=("node-2 (v1.35.4)",)) == (
        "the selected nodes are at v1.36.3 already: nothing to do; older nodes are node-2 (v1.35.4)"
    )


def test_an_upgrade_that_nothing_speaks_against_says_so():
    assert "nothing prevents it" in table()


def test_control_planes_only_is_said_of_a_hop_without_workers():
    hops = (Stage(NEXT, workers=False), Stage(parse("1.38.0"), workers=True))

    assert table(hops=hops).startswith("Kubernetes v1.36.3 → v1.37.2 (control planes only) → v1.38.0;")


def test_nodes_that_go_through_the_same_steps_share_a_line():
    lines = table(made=plan(workers=3, at_once=3)).splitlines()

    assert sum("w-0, w-1, w-2: note what runs" in line for line in lines) == 1


def test_steps_that_differ_by_node_are_told_apart():
    hook = HookCommand(("true",), 60.0)
    request = UpgradeOptions("upgrade-1", "ann@laptop", FLAGS, 60.0, before=hook, after=hook)
    nodes = [UpgradeNode(name, control_plane=name != "w") for name in ("cp-1", "cp-2", "w")]

    text = " ".join(table(made=upgrade(nodes, HOPS, request)).split())

    assert "w: fetch packages " in text
    assert "cp-2: fetch packages and images " in text
    assert "kubeadm upgrade apply" in text
    assert "kubeadm upgrade node" in text
    assert "hook before" in text
    assert "hook after" in text


def test_an_accepted_finding_has_no_remedy_and_is_counted_as_such():
    text = table([BAD], ["SystemVerification"])

    assert "SystemVerification, accepted" in text
    assert "remedy" not in text
    assert "1 accepted" in text


def test_equal_findings_of_several_nodes_are_one():
    other = Finding(BAD.check, BAD.severity, "node-3", BAD.text, BAD.remedy)

    assert report.findings_text([BAD, MILD, other], ()).count("SystemVerification (node-1, node-3)") == 1


def test_a_diff_is_shown_with_its_finding():
    assert "    | --- a\n    | +++ b" in report.findings_text([DIFF], ())


def test_a_refusal_names_what_can_be_accepted_and_not_what_cannot():
    forbidden = Finding("EtcdQuorum", Severity.FORBIDDEN, "cluster", "one is down", "bring it back")

    why, remedy = report.refusal([forbidden, BAD])
    assert "nothing was changed" in why
    assert "--accept SystemVerification" in remedy
    assert "--accept EtcdQuorum" not in remedy
    assert "--accept" not in report.refusal([forbidden])[1]


def test_times_are_those_of_the_node_or_else_of_another_of_its_kind():
    steps = list(plan().steps())
    took = {step.id: 7.0 for step in steps if step.node in ("cp-1", "w-0") and step.action == "kubelet.upgrade"}
    known = report.durations([(plan(), took)])

    found = {
        (step.node): known.get((report.step_name(step), report.node_kind(step, plan())))
        for step in steps
        if step.action == "kubelet.upgrade"
    }
    assert found == {"cp-1": 7.0, "w-0": 7.0, "w-1": 7.0}
    assert "about" in table(took=known)
    assert "kubelet and kubectl (7 s)" in " ".join(table(took=known).split())


def test_a_plan_without_control_planes_has_only_workers():
    step = steps.step("node.cordon", "a")

    assert report.node_kind(step, Plan("x", "x", (Wave((Lane("a", (step,)),)),))) == "worker"


@pytest.mark.parametrize("accepted", [(), ("SystemVerification",)])
def test_the_document_has_it_all(accepted):
    body = bodies.body(report.document(prepared([BAD], accepted), {}))

    assert json.loads(json.dumps(body)) == body
    assert (body["current"], body["hops"]) == ("v1.36.3", [{"to": "v1.37.2", "workers": True}])
    assert body["findings"][0]["accepted"] is bool(accepted)
    assert [s["id"] for s in body["steps"]] == [s.id for s in plan().steps()]
    assert {s["lastTookS"] for s in body["steps"]} == {None}
