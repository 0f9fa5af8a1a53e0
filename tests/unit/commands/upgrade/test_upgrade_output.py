"""The findings, steps and summary of an upgrade, as text and as JSON."""

import json
from dataclasses import replace

import pytest

from orchestrator.commands.upgrade import output as report
from orchestrator.commands.upgrade import summary
from orchestrator.commands.upgrade.facts import UpgradeFacts
from orchestrator.commands.upgrade.kubeadm.plan import UpgradeNode
from orchestrator.commands.upgrade.options import UpgradeOptions
from orchestrator.commands.upgrade.prepared import PreparedUpgrade
from orchestrator.engine.plan import Lane, Plan, Wave
from orchestrator.kube.versions import Stage, parse
from orchestrator.maintenance.hook_steps import HookCommand, NodeHooks
from orchestrator.maintenance.preflight import Finding, Severity, accept_flags, findings_text, refusal
from orchestrator.maintenance.rolling.durations import durations, node_kind, step_name
from orchestrator.messages import suggest
from orchestrator.output import bodies
from tests.fakes import steps
from tests.fakes.mentions import Mentions
from tests.fakes.terminal import ROWS
from tests.fakes.upgrade_plans import upgrade
from tests.fakes.world import FLAGS

NOW, NEXT = parse("1.36.3"), parse("1.37.2")
APPLY = suggest.orchestrator("upgrade apply")
HOPS = (Stage(NEXT, workers=True),)
BAD = Finding("SystemVerification", Severity.ERROR, "node-1", "cgroups v1", "fix the kernel")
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
    options = UpgradeOptions("upgrade-1", "ann@laptop", FLAGS, 60.0, accept=tuple(accepted))
    return PreparedUpgrade(
        options, UpgradeFacts(current=NOW, hops=hops, behind=behind), made or plan(), tuple(findings)
    )


def table(findings=(), accepted=(), took=None, **others):
    return summary.plan_screen(prepared(findings, accepted, **others), took or {}, "prod", APPLY, 0.0, verbose=True)


def test_finding_on_several_nodes_is_shown_once():
    text = table([BAD, replace(BAD, where="node-2"), MILD])

    assert text.count("SystemVerification (node-1, node-2)") == 1
    assert text.count("to continue anyway: --accept SystemVerification") == 1


def test_nothing_to_do_is_one_line():
    assert table(hops=()).splitlines() == [Mentions("Nothing to do", "v1.36.3")]


def test_unreachable_repository_is_not_reported_as_nothing_to_do():
    hidden = Finding("Repository", Severity.ERROR, "node-1", "cannot be used", "check the network")

    text = table([hidden, MILD], hops=())

    assert "Repository" in text.splitlines()[-1]
    assert "Nothing to do" not in text
    assert "Containerd" not in text


def test_older_nodes_that_were_not_selected_are_listed():
    assert "node-2 (v1.35.4)" in table(hops=(), behind=("node-2 (v1.35.4)",))


def test_outline_shows_that_workers_skip_a_version():
    hops = (Stage(NEXT, workers=False), Stage(parse("1.38.0"), workers=True))
    nodes = [UpgradeNode("cp-1", control_plane=True), UpgradeNode("w", control_plane=False)]

    lines = summary.outline(upgrade(nodes, hops, UpgradeOptions("upgrade-1", "ann@laptop", FLAGS, 60.0)))

    backup = Mentions("etcd")
    assert lines == [
        backup,
        Mentions("cp-1", "v1.37.2"),
        backup,
        Mentions("cp-1", "v1.38.0"),
        Mentions(" w ", "v1.38.0"),
    ]


def test_confirmation_for_a_large_cluster_fits_on_one_screen():
    text = summary.confirmation(prepared([MILD], made=plan(workers=200, at_once=5)), {}, "prod", verbose=False)

    assert len(text.splitlines()) < ROWS
    assert text == Mentions("197 more", "5 at a time")


def test_nodes_with_the_same_steps_share_a_line():
    lines = report.waves(plan(workers=3, at_once=3), {})

    assert lines.count(Mentions("4  w-0, w-1, w-2: ")) == 1


def test_notes_and_accepted_errors_need_verbose():
    findings = [BAD, MILD, Finding("HeldPackages", Severity.NOTE, "node-1", "held", "")]

    brief, full = (findings_text(findings, [BAD.check], verbose=verbose) for verbose in (False, True))

    assert [f.check for f in findings if f.check in brief] == ["Containerd"]
    assert all(f.check in full for f in findings)


def test_kubeadms_check_name_keeps_its_dash():
    assert accept_flags([replace(BAD, check="Port-6443")]) == ("--accept Port-6443",)


def test_steps_show_their_variant():
    hook = HookCommand(("true",), 60.0)
    request = UpgradeOptions("upgrade-1", "ann@laptop", FLAGS, 60.0, hooks=NodeHooks(hook, hook))
    nodes = [UpgradeNode(name, control_plane=name != "w") for name in ("cp-1", "cp-2", "w")]

    text = " ".join(table(made=upgrade(nodes, HOPS, request)).split())

    assert "w: download packages " in text
    assert "cp-2: download packages and images " in text
    assert "kubeadm upgrade apply" in text
    assert "kubeadm upgrade node" in text
    assert "before-node" in text
    assert "after-node" in text


def test_accepted_finding_has_no_hint():
    text = table([BAD], ["SystemVerification"])

    assert "SystemVerification, accepted" in text
    assert BAD.remedy not in text


def test_equal_findings_of_several_nodes_are_one():
    other = Finding(BAD.check, BAD.severity, "node-3", BAD.text, BAD.remedy)

    assert findings_text([BAD, MILD, other], ()).count("SystemVerification (node-1, node-3)") == 1


def test_a_diff_is_shown_with_its_finding():
    assert "    | --- a\n    | +++ b" in findings_text([DIFF], ())


def test_refusal_offers_accept_only_for_errors():
    forbidden = Finding("EtcdQuorum", Severity.FORBIDDEN, "cluster", "one is down", "bring it back")

    why, _ = refusal([forbidden, BAD])
    assert "--accept SystemVerification" in why
    assert "--accept EtcdQuorum" not in why
    assert accept_flags([forbidden, BAD]) == ()


def test_durations_fall_back_to_a_node_with_the_same_role():
    steps = list(plan().steps())
    took = {step.id: 7.0 for step in steps if step.node in ("cp-1", "w-0") and step.action == "kubelet.upgrade"}
    known = durations([(plan(), took)])

    found = {
        (step.node): known.get((step_name(step), node_kind(step, plan())))
        for step in steps
        if step.action == "kubelet.upgrade"
    }
    assert found == {"cp-1": 7.0, "w-0": 7.0, "w-1": 7.0}
    assert "(7s)" in " ".join(table(took=known).split())


def test_a_plan_without_control_plane_nodes_has_only_workers():
    step = steps.step("node.cordon", "a")

    assert node_kind(step, Plan("x", "x", (Wave((Lane("a", (step,)),)),))) == "worker"


@pytest.mark.parametrize("accepted", [(), ("SystemVerification",)])
def test_json_document_has_findings_and_steps(accepted):
    body = bodies.body(report.document(prepared([BAD], accepted), {}))

    assert json.loads(json.dumps(body)) == body
    assert body["current"] == "v1.36.3"
    blockers = [] if accepted else ["SystemVerification"]
    assert body["hops"] == [{"to": "v1.37.2", "workers": True, "chores": [], "blockedBy": blockers}]
    assert body["findings"][0]["accepted"] is bool(accepted)
    assert [s["id"] for s in body["steps"]] == [s.id for s in plan().steps()]
    assert {s["lastTookS"] for s in body["steps"]} == {None}
