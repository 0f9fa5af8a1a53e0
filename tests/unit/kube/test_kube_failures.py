"""Answers that are not what was asked for, as errors with a remedy; and the permissions that commands need."""

import json
from pathlib import Path

import pytest

from orchestrator.cluster.connection import default_owner
from orchestrator.errors import (
    ApiConflict,
    ApiError,
    ApiForbidden,
    ApiNotFound,
    ApiThrottled,
    ApiUnauthorized,
    ApiUnreachable,
)
from orchestrator.features import Rule
from orchestrator.features import permissions as needed
from orchestrator.kube import permissions
from orchestrator.kube.failures import distrust_remedy, from_response
from orchestrator.kube.kubeconfig import Choice, selection_hint

CHOICE = Choice((Path("k"),), "prod", "c", "u")


def failure(status, message="", **headers):
    body = json.dumps({"kind": "Status", "message": message, "reason": "Because"}).encode() if message else b""
    return from_response(status, headers, body, "read node n1", CHOICE)


@pytest.mark.parametrize(
    ("status", "kind", "remedy"),
    [
        (400, ApiError, "message"),
        (401, ApiUnauthorized, "log in again"),
        (403, ApiForbidden, "orchestrator help rbac"),
        (404, ApiNotFound, "context"),
        (409, ApiConflict, "again"),
        (410, ApiError, "message"),
        (429, ApiThrottled, "overloaded"),
        (500, ApiUnreachable, "control plane"),
        (502, ApiUnreachable, "control plane"),
        (503, ApiUnreachable, "control plane"),
        (504, ApiUnreachable, "control plane"),
        (505, ApiError, "message"),
    ],
)
def test_each_status_has_its_class_and_its_hint(status, kind, remedy):
    err = failure(status, "what the server said")

    assert type(err) is kind
    assert remedy in err.remedy
    assert (err.status, err.reason) == (status, "Because")
    assert status == 401 or str(err) == "cannot read node n1: what the server said"


def test_full_etcd_is_not_retried():
    err = failure(500, "etcdserver: mvcc: database space exceeded")

    assert type(err) is ApiError
    assert not err.retryable
    assert "orchestrator etcd disarm" in err.remedy


def test_without_a_message_the_status_is_shown():
    assert str(failure(503)) == "cannot read node n1: HTTP 503"


def test_a_pause_is_kept_only_where_trying_again_helps():
    assert failure(503, **{"Retry-After": "3"}).retry_after_s == 3.0
    assert failure(403, **{"Retry-After": "3"}).retry_after_s is None


@pytest.mark.parametrize(
    ("why", "remedy"),
    [
        ("certificate has expired", "orchestrator certificates renew"),
        ("certificate is not yet valid", "clock"),
        ("Hostname mismatch, certificate is not valid for 'x'.", "tls-server-name"),
        ("IP address mismatch, certificate is not valid for '10.0.0.1'.", "tls-server-name"),
        ("self-signed certificate in certificate chain", "CA"),
        ("unable to get local issuer certificate", "CA"),
    ],
)
def test_each_openssl_reason_has_its_hint(why, remedy):
    assert remedy in distrust_remedy(why)


def test_an_answer_that_wants_tls_says_what_to_write_in_the_kubeconfig():
    body = b"Client sent an HTTP request to an HTTPS server.\n"

    assert "https://" in from_response(400, {}, body, "read node n1", CHOICE).remedy


@pytest.mark.parametrize(
    ("rule", "text"),
    [
        (Rule("", "nodes", "list"), "list nodes"),
        (Rule("policy", "poddisruptionbudgets", "watch"), "watch poddisruptionbudgets.policy"),
        (Rule("", "pods/eviction", "create", namespace="shop"), "create pods/eviction in shop"),
        (Rule("x.io", "leases", "get", "kube-system", "lock"), "get leases.x.io lock in kube-system"),
    ],
)
def test_permission_is_described_in_words(rule, text):
    assert str(rule) == text


def test_what_several_commands_need_is_named_once():
    found = permissions.of(["cordon", "drain", "cordon"])

    assert len(found) == len(set(found))
    assert set(found) == {*needed()["cordon"], *needed()["drain"]}


@pytest.mark.parametrize(
    ("files", "context", "remedy"),
    [
        (["/a"], "prod", "pass --kubeconfig /a --context prod"),
        (["/a", "/b"], "prod", "set KUBECONFIG=/a:/b and pass --context prod"),
        ([], "", "run it where the run was started, in a pod of that cluster"),
    ],
)
def test_hint_repeats_the_kubeconfig_and_context_of_the_run(files, context, remedy):
    assert selection_hint(files, context) == remedy


def test_an_owner_is_a_user_at_a_host(monkeypatch):
    monkeypatch.setenv("LOGNAME", "jo")

    assert default_owner().startswith("jo@")
