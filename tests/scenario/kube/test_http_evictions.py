"""Evictions and deletions as the server sees them."""

import json

import msgspec
import pytest

from orchestrator.kube.cluster import ApiDryRun, ApiWriter
from orchestrator.kube.protocols import BudgetExhausted, Denied, Evicted, Gone, TryLater
from orchestrator.kube.startup import STARTING
from orchestrator.kube.wirepods import PodObject
from tests.fakes import wire
from tests.fakes.certificates import Certificates
from tests.fakes.server import ApiServer, HangUp, Silence, ok, page, said
from tests.fakes.sink import Recorder
from tests.fakes.time import FakeClock

POD = "/api/v1/namespaces/shop/pods/web-1"
EVICTION = f"{POD}/eviction"
EMPTY = wire.listed()


@pytest.fixture
def writer(server, tmp_path):
    return ApiWriter(server.session(tmp_path), FakeClock(), Recorder())


@pytest.fixture
def server_dry_runner(server, tmp_path):
    return ApiDryRun(server.session(tmp_path), FakeClock(), Recorder())


def a_pod():
    return msgspec.json.decode(json.dumps(wire.pod()).encode(), type=PodObject).fact()


def evict(writer, *, grace_s=None, timeout_s=5.0):
    return writer.evict(a_pod(), grace_s=grace_s, timeout_s=timeout_s)


def test_an_eviction_is_asked_for_once_and_carries_the_uid(server, writer):
    server.on("POST", EVICTION, ok())

    assert evict(writer, grace_s=7) == Evicted()
    assert server.order() == [f"POST {EVICTION}"]
    assert server.requests[0].body["deleteOptions"] == {
        "preconditions": {"uid": "uid-web-1"},
        "gracePeriodSeconds": 7,
    }


def test_a_deletion_is_asked_for_once_and_carries_the_uid(server, writer):
    server.on("DELETE", POD, ok())

    assert writer.delete(a_pod(), grace_s=0, timeout_s=5.0) == Evicted()
    assert server.requests[0].body["preconditions"] == {"uid": "uid-web-1"}
    assert server.requests[0].body["gracePeriodSeconds"] == 0


def test_server_dry_run_covers_eviction_and_deletion(server, server_dry_runner):
    server.on("POST", EVICTION, ok())
    server.on("DELETE", POD, ok())

    server_dry_runner.would_evict(a_pod(), grace_s=None, timeout_s=5.0)
    server_dry_runner.would_delete(a_pod(), grace_s=None, timeout_s=5.0)

    assert [r.body.get("deleteOptions", r.body)["dryRun"] for r in server.requests] == [["All"], ["All"]]


@pytest.mark.parametrize("failure", [HangUp(), said(503, "starting"), page(502, "<html>")], ids=["EOF", "503", "502"])
def test_temporary_failure_is_left_to_the_drain_to_retry(server, writer, failure):
    server.on("POST", EVICTION, failure)

    assert isinstance(evict(writer), TryLater)
    assert len(server.requests) == 1


def test_unanswered_eviction_times_out(server, writer):
    server.on("POST", EVICTION, Silence())

    answer = evict(writer, timeout_s=0.15)

    assert isinstance(answer, TryLater)
    assert "no response" in answer.why


def test_exhausted_pdb_differs_from_a_missing_pod(server, writer):
    full = said(429, "Cannot evict", causes=[("DisruptionBudget", "The disruption budget web needs 2 healthy pods")])
    server.on("POST", EVICTION, full, said(404, 'pods "web-1" not found', kind="pods"))

    first, second = evict(writer), evict(writer)

    assert isinstance(first, BudgetExhausted)
    assert first.budget == "web"
    assert second == Gone()


def test_403_is_final_unless_the_server_is_still_starting(server, writer):
    server.on("POST", EVICTION, said(403, "forbidden"))
    server.on("GET", "/readyz", said(403, "forbidden"), page(200, "ok", "text/plain"))

    first, second = evict(writer), evict(writer)

    assert first == TryLater(STARTING)
    assert isinstance(second, Denied)
    assert "orchestrator help rbac" in second.remedy


def test_a_terminating_namespace_is_not_mistaken_for_a_missing_permission(server, writer):
    causes = [("NamespaceTerminating", "namespace shop is being terminated")]
    server.on("POST", EVICTION, said(403, "forbidden", causes=causes))

    assert evict(writer) == TryLater("namespace shop is terminating")
    assert server.order() == [f"POST {EVICTION}"]


def test_a_server_that_is_not_trusted_is_denied_and_not_asked_again(tmp_path):
    for name in ("here", "there"):
        (tmp_path / name).mkdir()
    with ApiServer(tls=Certificates(tmp_path / "there")) as server:
        server._tls.ca_file = Certificates(tmp_path / "here").ca_file
        writer = ApiWriter(server.session(tmp_path), FakeClock(), Recorder())

        answer = evict(writer)

    assert isinstance(answer, Denied)
    assert "cannot be trusted" in answer.why
    assert "kubeconfig" in answer.remedy


def test_after_an_eviction_the_pods_are_read_again(server, writer):
    server.on("GET", "/api/v1/pods", ok(wire.listed(wire.pod())), ok(EMPTY))
    server.on("POST", EVICTION, ok())

    before = writer.pods_on("n1").pods
    evict(writer)
    after = writer.pods_on("n1").pods

    assert [len(before), len(after)] == [1, 0]
