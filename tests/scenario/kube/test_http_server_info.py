"""Facts about the API server and the credentials: version, clock, expiry, permissions."""

import base64
import json
import time

import pytest

from orchestrator.errors import ApiError, ApiUnreachable, FactUnreadable
from orchestrator.kube.kubeconfig import Choice
from orchestrator.kube.kubeconfig_file import Cluster, User
from orchestrator.kube.permissions import Rule
from orchestrator.kube.server_info import Credentials, ServerInfo
from orchestrator.kube.session import Session
from tests.fakes.certificates import Certificates
from tests.fakes.server import RETRY_TIMEOUT_S, ApiServer, HangUp, Silence, ok, page, said
from tests.fakes.time import FakeClock

REVIEWS = "/apis/authorization.k8s.io/v1/selfsubjectaccessreviews"
DATE = "Sat, 01 Aug 2026 12:00:00 GMT"
NOON = 1_785_585_600.0


@pytest.fixture
def about(server, tmp_path):
    return ServerInfo(server.session(tmp_path), FakeClock(NOON), retry_timeout_s=RETRY_TIMEOUT_S)


def dated(answer, date):
    """That answer with another Date than the server's own."""
    return type(answer)(answer.status, answer.body, {**answer.headers, "Date": date})


def jwt(**claims):
    return f"x.{base64.urlsafe_b64encode(json.dumps(claims).encode()).decode().rstrip('=')}.y"


def test_server_flags_are_read_with_or_without_an_equals_sign(server, about):
    container = {"command": ["kube-apiserver", "--v=2"], "args": ["--advertise-address", "10.0.0.2"]}
    server.on("GET", "/api/v1/namespaces/kube-system/pods", ok({"items": [{"spec": {"containers": [container]}}]}))

    [flags] = about.server_settings()

    assert (flags["--v"], flags["--advertise-address"]) == ("2", "10.0.0.2")


def test_the_version_and_the_clock_of_the_server_are_read(server, about):
    server.on("GET", "/version", dated(ok({"gitVersion": "v1.37.2"}), DATE))

    found = about.server()

    assert (found.version, found.took_s) == ("v1.37.2", 0.0)
    assert abs(found.ahead_s) <= 1.0


@pytest.mark.parametrize("date", ["", "yesterday"])
def test_a_server_without_a_date_leaves_its_clock_unknown(server, about, date):
    server.on("GET", "/version", dated(ok({"gitVersion": "v1.37.2"}), date))

    assert about.server().ahead_s is None


def test_other_response_is_not_mistaken_for_kubernetes(server, about):
    server.on("GET", "/version", page(200, "<html>"))

    with pytest.raises(FactUnreadable, match=r"version"):
        about.server()


def test_a_version_that_is_hidden_is_unknown_and_one_that_fails_is_an_error(server, about):
    server.on("GET", "/version", said(403, "forbidden"), page(404, "no"), HangUp())

    assert (about.version(), about.version()) == ("", "")
    with pytest.raises(ApiUnreachable):
        about.version()


@pytest.mark.parametrize(
    ("answer", "found"),
    [
        (page(200, "[+]ping ok\n[+]etcd ok\n[+]etcd-readiness ok\nreadyz check passed\n", "text/plain"), True),
        (page(500, "[+]ping ok\n[-]etcd failed: reason withheld\n[+]etcd-readiness ok\n", "text/plain"), False),
        (page(200, "[+]ping ok\n", "text/plain"), None),
        (page(200, "<html>etcd</html>"), None),
        (said(403, "forbidden"), None),
        (HangUp(), None),
    ],
    ids=["healthy", "failing", "not told", "html", "forbidden", "EOF"],
)
def test_etcd_is_judged_by_the_servers_own_check_and_unknown_where_there_is_none(server, about, answer, found):
    server.on("GET", "/readyz", answer)

    assert about.etcd_answers() is found


def test_silent_server_times_out(server, tmp_path):
    server.on("GET", "/version", Silence())

    with pytest.raises(ApiUnreachable, match="no response"):
        ServerInfo(server.session(tmp_path), FakeClock(), retry_timeout_s=0.15).server()


def test_expiry_of_an_expired_serving_certificate_is_read(tmp_path):
    with ApiServer(tls=Certificates(tmp_path, valid_s=-3600.0)) as server:
        server.on("GET", "/version", ok())
        found = ServerInfo(server.session(tmp_path), FakeClock()).serving_certificate_expiry()

    assert found == pytest.approx(time.time() - 3600.0, abs=60)


def test_expiry_of_the_serving_certificate_is_unknown_without_tls_or_a_server(server, about, tmp_path):
    with ApiServer(tls=Certificates(tmp_path)) as other:
        session = other.session(tmp_path, context="other")
        other.down()

        assert ServerInfo(session, FakeClock()).serving_certificate_expiry() is None

    assert about.serving_certificate_expiry() is None


@pytest.mark.parametrize(
    ("token", "end"),
    [
        (jwt(exp=1234), 1234.0),
        (jwt(), None),
        (jwt(exp=NOON * 1000), None),
        ("opaque", None),
        ("a.%%%.c", None),
        ("a.bm90IGpzb24.c", None),
    ],
)
def test_token_expiry_is_read_if_the_token_has_one(tmp_path, token, end):
    with ApiServer(tls=Certificates(tmp_path)) as server:
        session = server.session(tmp_path, user={"token": token})

    assert ServerInfo(session, FakeClock()).credentials() == Credentials("token", end)


def test_in_a_pod_the_token_is_that_of_the_kubelet_which_renews_it(tmp_path):
    certificates = Certificates(tmp_path)
    (tmp_path / "token").write_text(jwt(exp=1234))
    with ApiServer(tls=certificates) as server:
        cluster = Cluster(server=server.url, certificate_authority=str(certificates.ca_file))
        login = User(token_file=str(tmp_path / "token"))
        pod = Choice(
            (),
            "",
            "in-cluster",
            "service account",
            auto_renews_credentials=True,
            cluster_entry=cluster,
            user_entry=login,
        )

        assert ServerInfo(Session(pod), FakeClock()).credentials() == Credentials("token", 1234.0, renews=True)


def test_a_user_without_credentials_has_none(server, tmp_path):
    assert ServerInfo(server.session(tmp_path, user={}), FakeClock()).credentials() == Credentials("none", None)


def test_client_certificate_expiry_is_read(tmp_path):
    certificates = Certificates(tmp_path)
    certificate, key = certificates.issue("jo", valid_s=7200.0)
    with ApiServer(tls=certificates) as server:
        session = server.session(tmp_path, user={"client-certificate": str(certificate), "client-key": str(key)})

        found = ServerInfo(session, FakeClock()).credentials()

    assert found.kind == "client certificate"
    assert found.expires == pytest.approx(time.time() + 7200.0, abs=60)


def test_missing_or_invalid_client_certificate_has_no_known_expiry(tmp_path):
    certificates = Certificates(tmp_path)
    certificate, key = certificates.issue("jo")
    with ApiServer(tls=certificates) as server:
        session = server.session(tmp_path, user={"client-certificate": str(certificate), "client-key": str(key)})

        certificate.write_text("junk")
        junk = ServerInfo(session, FakeClock()).credentials()
        certificate.unlink()
        gone = ServerInfo(session, FakeClock()).credentials()

    assert junk == gone == Credentials("client certificate", None)


@pytest.mark.parametrize(
    ("status", "why"),
    [
        ({"allowed": True}, ""),
        ({"allowed": False}, "no role grants it"),
        ({"allowed": False, "reason": "a policy"}, "a policy"),
        ({"allowed": False, "reason": "a policy", "evaluationError": "no such role"}, "no such role"),
        ({}, "no role grants it"),
    ],
)
def test_access_review_has_the_attributes_of_the_request(server, about, status, why):
    server.on("POST", REVIEWS, ok({"status": status}))

    assert about.why_denied(Rule("", "pods/eviction", "create", namespace="shop")) == why
    assert server.requests[0].body["spec"]["resourceAttributes"] == {
        "resource": "pods",
        "subresource": "eviction",
        "verb": "create",
        "namespace": "shop",
    }


def test_failed_access_review_is_an_error_and_not_a_denial(server, about):
    server.on("POST", REVIEWS, said(403, "may not ask"))

    with pytest.raises(ApiError, match="create pods/eviction"):
        about.why_denied(Rule("", "pods/eviction", "create"))


def test_unreadable_access_review_is_an_error_and_not_a_denial(server, about):
    server.on("POST", REVIEWS, page(200, "<html>"))

    with pytest.raises(FactUnreadable, match="this user"):
        about.why_denied(Rule("", "pods/eviction", "create"))


def test_session_picks_up_credentials_that_a_run_has_renewed(tmp_path):
    with ApiServer(tls=Certificates(tmp_path)) as server:
        session = server.session(tmp_path, user={"token": jwt(exp=1234)})
        assert ServerInfo(session, FakeClock()).credentials() == Credentials("token", 1234.0)
        [file] = session.choice.files
        file.write_text(file.read_text().replace(jwt(exp=1234), jwt(exp=5678)))

        session.reload_credentials()

        assert ServerInfo(session, FakeClock()).credentials() == Credentials("token", 5678.0)
