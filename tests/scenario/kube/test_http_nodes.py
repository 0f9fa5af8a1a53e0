"""Cordon and uncordon as the server sees them, and conflicts on the node."""

import json

import pytest

from orchestrator.errors import ApiConflict, ApiError, ApiForbidden, ApiNotFound
from orchestrator.kube.cluster import ApiDryRun, ApiWriter
from orchestrator.kube.model import CordonRecord, NodeCondition, Taint
from tests.fakes import wire
from tests.fakes.server import HangUp, ok, page, said
from tests.fakes.sink import Recorder

NODE = "/api/v1/nodes/n1"
RECORD = CordonRecord("jo@desk", "disk", "drain-1", 1_795_000_000.0)
MINE = json.dumps({"owner": "jo@desk", "reason": "disk", "run": "drain-1", "at": 1_795_000_000.0})
THEIRS = json.dumps({"owner": "sam@desk", "reason": "fan", "run": "drain-2", "at": 1_795_000_000.0})
CONFLICT = said(409, "the object has been modified; please apply your changes to the latest version", reason="Conflict")


@pytest.fixture
def writer(server, clock, tmp_path):
    return ApiWriter(server.session(tmp_path), clock, Recorder())


def test_cordon_sends_the_resource_version_and_its_owner(server, writer):
    server.on("GET", NODE, ok(wire.node(version="10")))
    server.on("PATCH", NODE, ok(wire.node(version="11", unschedulable=True, cordon=MINE)))

    after = writer.cordon(writer.node("n1"), RECORD)

    patch = server.asked("PATCH")[0]
    assert (after.unschedulable, after.cordon) == (True, RECORD)
    assert patch.headers["Content-Type"] == "application/merge-patch+json"
    assert patch.query == {}
    assert patch.body["spec"] == {"unschedulable": True}
    assert patch.body["metadata"]["resourceVersion"] == "10"
    assert json.loads(patch.body["metadata"]["annotations"]["kube-orchestrator.io/cordon"]) == json.loads(MINE)


def test_an_uncordon_takes_the_field_and_the_record_away(server, writer):
    server.on("GET", NODE, ok(wire.node(unschedulable=True, cordon=MINE)))
    server.on("PATCH", NODE, ok(wire.node(version="11")))

    after = writer.uncordon(writer.node("n1"))

    assert (after.unschedulable, after.cordon) == (False, None)
    assert server.asked("PATCH")[0].body == {
        "metadata": {"resourceVersion": "10", "annotations": {"kube-orchestrator.io/cordon": None}},
        "spec": {"unschedulable": None},
    }


def test_patch_response_is_reused_for_the_next_read(server, writer):
    server.on("GET", NODE, ok(wire.node()))
    server.on("PATCH", NODE, ok(wire.node(version="11", unschedulable=True)))

    writer.cordon(writer.node("n1"), RECORD)

    assert writer.node("n1").unschedulable
    assert len(server.asked("GET")) == 1


def test_a_conflict_with_a_kubelet_is_read_again_and_patched_again(server, writer):
    server.on("GET", NODE, ok(wire.node(version="10")), ok(wire.node(version="12")))
    server.on("PATCH", NODE, CONFLICT, ok(wire.node(version="13", unschedulable=True, cordon=MINE)))

    after = writer.cordon(writer.node("n1"), RECORD)

    assert after.unschedulable
    assert [str(r) for r in server.requests] == [f"GET {NODE}", f"PATCH {NODE}", f"GET {NODE}", f"PATCH {NODE}"]
    assert [p.body["metadata"]["resourceVersion"] for p in server.asked("PATCH")] == ["10", "12"]


@pytest.mark.parametrize(
    "meanwhile",
    [
        wire.node(version="12", unschedulable=True, cordon=THEIRS),
        wire.node(version="12", unschedulable=True),
        {**wire.node(version="12"), "metadata": {**wire.node()["metadata"], "uid": "another"}},
    ],
    ids=["by a colleague", "by kubectl", "another node"],
)
def test_a_conflict_with_someone_who_cordoned_in_the_meantime_is_left_to_the_caller(server, writer, meanwhile):
    server.on("GET", NODE, ok(wire.node(version="10")), ok(meanwhile))
    server.on("PATCH", NODE, CONFLICT)

    with pytest.raises(ApiConflict, match="cannot cordon node n1"):
        writer.cordon(writer.node("n1"), RECORD)

    assert len(server.asked("PATCH")) == 1


def test_endless_conflict_times_out(server, writer, clock):
    server.on("GET", NODE, ok(wire.node()))
    server.on("PATCH", NODE, CONFLICT)

    with pytest.raises(ApiConflict):
        writer.cordon(writer.node("n1"), RECORD)

    assert 30 < clock.now() <= 60
    assert len(server.asked("PATCH")) < 50


@pytest.mark.parametrize("passing", [HangUp(), said(500, "etcd"), said(503, "starting"), said(429, "busy")])
def test_a_patch_is_repeated_with_the_same_version_so_it_cannot_take_effect_twice(server, writer, passing):
    server.on("GET", NODE, ok(wire.node(version="10")))
    server.on("PATCH", NODE, passing, ok(wire.node(version="11", unschedulable=True)))

    writer.cordon(writer.node("n1"), RECORD)

    assert [p.body["metadata"]["resourceVersion"] for p in server.asked("PATCH")] == ["10", "10"]


def test_a_cordon_whose_answer_was_lost_is_found_to_have_worked(server, writer):
    server.on("GET", NODE, ok(wire.node(version="10")), ok(wire.node(version="11", unschedulable=True, cordon=MINE)))
    server.on("PATCH", NODE, HangUp(), CONFLICT)

    after = writer.cordon(writer.node("n1"), RECORD)

    assert (after.unschedulable, after.cordon) == (True, RECORD)
    assert len(server.asked("PATCH")) == 2


def test_an_uncordon_whose_answer_was_lost_is_found_to_have_worked(server, writer):
    server.on("GET", NODE, ok(wire.node(version="10", unschedulable=True, cordon=MINE)), ok(wire.node(version="11")))
    server.on("PATCH", NODE, HangUp(), CONFLICT)

    assert not writer.uncordon(writer.node("n1")).unschedulable


@pytest.mark.parametrize(
    ("answer", "kind"),
    [(said(403, "forbidden"), ApiForbidden), (said(404, "not found"), ApiNotFound), (said(422, "invalid"), ApiError)],
    ids=["403", "404", "422"],
)
def test_rejected_patch_fails_immediately_with_the_action(server, writer, clock, answer, kind):
    server.on("GET", NODE, ok(wire.node(unschedulable=True)))
    server.on("GET", "/readyz", page(200, "ok", "text/plain"))
    server.on("PATCH", NODE, answer)

    with pytest.raises(kind, match="cannot uncordon node n1"):
        writer.uncordon(writer.node("n1"))

    assert clock.slept == []


@pytest.mark.parametrize("verb", ["would_cordon", "would_uncordon"])
def test_server_dry_run_covers_cordon_and_uncordon(server, clock, tmp_path, verb):
    server.on("GET", NODE, ok(wire.node()))
    server.on("PATCH", NODE, ok(wire.node(unschedulable=True)))
    rehearsal = ApiDryRun(server.session(tmp_path), clock, Recorder())

    getattr(rehearsal, verb)(rehearsal.node("n1"))

    assert [r.query for r in server.changes()] == [{"dryRun": "All"}]


def test_names_are_quoted_in_paths(server, writer):
    server.on("GET", "/api/v1/nodes/a?b", said(404, 'nodes "a?b" not found'))

    with pytest.raises(ApiNotFound):
        writer.node("a?b")

    assert server.requests[0].query == {}


def test_a_taint_is_added_next_to_those_that_someone_else_sets_in_the_meantime(server, writer):
    def node(version, *taints):
        return ok({**wire.node(version=version), "spec": {"taints": list(taints)}})

    unreachable = {"key": "node.kubernetes.io/unreachable", "effect": "NoExecute", "timeAdded": "2026-11-24T10:00:00Z"}
    ours = {"key": "ours", "value": "new", "effect": "NoExecute"}
    server.on("GET", NODE, node("10"), node("10"), node("11", unreachable, {**ours, "value": "old"}))
    server.on("PATCH", NODE, CONFLICT, node("12"))

    writer.add_taint(writer.node("n1"), Taint("ours", "new", "NoExecute"))

    first, second = (request.body for request in server.asked("PATCH"))
    assert first == {"metadata": {"resourceVersion": "10", "uid": "uid-n1"}, "spec": {"taints": [ours]}}
    assert second["metadata"]["resourceVersion"] == "11"
    assert second["spec"]["taints"] == [{**unreachable, "value": ""}, ours]


def test_conditions_are_set_by_type_and_a_status_that_stays_keeps_its_time(server, writer, clock):
    node = wire.node()
    node["status"]["conditions"].append({"type": "Drained", "status": "False", "reason": "Old"})
    server.on("GET", NODE, ok(node))
    server.on("PATCH", f"{NODE}/status", CONFLICT, ok(node))
    conditions = {kind: NodeCondition("False", "New", "why") for kind in ("DrainInProgress", "Drained")}

    writer.set_conditions(writer.node("n1"), conditions)

    first, second = server.asked("PATCH")
    texts = {"status": "False", "reason": "New", "message": "why"}
    new, known = second.body["status"]["conditions"]
    at = new["lastTransitionTime"]
    assert new == {"type": "DrainInProgress", **texts, "lastHeartbeatTime": at, "lastTransitionTime": at}
    assert known == {"type": "Drained", **texts, "lastHeartbeatTime": at}
    assert second.headers["Content-Type"] == "application/strategic-merge-patch+json"
    assert first.path == f"{NODE}/status"
