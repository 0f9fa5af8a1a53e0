"""Who a server sees, for each kind of kubeconfig; `tests/api/test_kubectl_logins.py` has kubectl seen the same way."""

import base64
import json
import os
import socket

import pytest

from orchestrator.errors import ApiUnauthorized, ApiUnreachable, BadUsage
from orchestrator.kube.session import connect
from tests.fakes.certificates import Certificates
from tests.fakes.front import Front, Proxy
from tests.fakes.logins import GIVEN, JO, LOGINS, Login, bearer, plugin, write


@pytest.fixture(autouse=True)
def _surroundings(monkeypatch, tmp_path):
    monkeypatch.setenv("HOME", str(tmp_path))
    for name in ("HTTP_PROXY", "HTTPS_PROXY", "NO_PROXY", "ALL_PROXY"):
        monkeypatch.delenv(name, raising=False)
        monkeypatch.delenv(name.lower(), raising=False)


@pytest.fixture
def certificates(tmp_path):
    return Certificates(tmp_path)


@pytest.fixture
def front(certificates):
    with Front(certificates) as running:
        yield running


@pytest.fixture
def asking(tmp_path, certificates, front, monkeypatch):
    """Gives a function that sends a request as that login, and the session's other parts."""
    sessions = []

    def connected(login, at=front):
        with Proxy(at.port, certificates) as proxy:
            path, environ = write(login, tmp_path, certificates, at, proxy)
            for name, value in environ.items():
                monkeypatch.setenv(name, value)
            session = connect(str(path), None)
            sessions.append(session)
            ask(session)
            session.proxy_asked = proxy.asked
        return session

    yield connected
    for session in sessions:
        if session._client:
            session._client.close()


def ask(session):
    return session.send("GET", "/version", timeout_s=5.0).status


def test_a_connection_that_is_idle_is_kept_alive(asking):
    """Otherwise a firewall silently drops a watch."""
    options = asking(Login({"token": "t"}, {}))._client.rest_client.pool_manager.connection_pool_kw["socket_options"]

    assert (socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1) in options


@pytest.mark.parametrize("login", LOGINS.values(), ids=LOGINS)
def test_server_sees_the_user_of_the_kubeconfig(asking, front, login):
    with Front() if login.http else front as at:
        session = asking(login, at)

    assert at.seen == [login.sees]
    assert session.proxy_asked == [each.replace("PORT", str(at.port)) for each in login.asks]


# ---- renewed while a command runs -----------------------------------------------------------------------------


def test_a_token_file_is_read_again_and_its_last_token_stays_when_it_is_gone(asking, front, tmp_path):
    session = asking(Login({"tokenFile": "t"}, {}, files={"t": "t1\n"}))

    (tmp_path / "t").write_text("t2\n")
    ask(session)
    (tmp_path / "t").unlink()
    ask(session)

    assert front.seen == [bearer("t1"), bearer("t2"), bearer("t2")]


def test_a_plugin_is_asked_again_when_its_token_is_refused_and_the_request_is_sent_once_more(asking, front, tmp_path):
    session = asking(Login(plugin(), {}, files={**GIVEN, "status": '{"token": "tN+1"}'}))
    front.refused.add("Bearer t1")

    assert ask(session) == ask(session) == 200
    assert front.seen == [bearer("t1"), bearer("t1"), bearer("t2"), bearer("t2")]


def test_plugin_that_returns_the_same_token_runs_once_per_rejection(asking, front, tmp_path):
    front.refused.add("Bearer t1")

    session = asking(Login(plugin(), {}, files=GIVEN))

    assert ask(session) == 401
    assert len((tmp_path / "told").read_text().splitlines()) == 3


@pytest.mark.parametrize(("ends", "asked"), [("2001-01-01T00:00:00Z", 2), ("2101-01-01T00:00:00Z", 1)])
def test_plugin_runs_again_when_its_credentials_expire(asking, front, tmp_path, ends, asked):
    status = json.dumps({"token": "t", "expirationTimestamp": ends})

    asking(Login(plugin(), {}, files={**GIVEN, "status": status}))

    assert len((tmp_path / "told").read_text().splitlines()) == asked


def test_later_plugin_failure_is_temporary(asking, front, tmp_path):
    session = asking(Login(plugin(), {}, files=GIVEN))
    front.refused.add("Bearer t1")
    (tmp_path / "plugin.sh").write_text("echo no network >&2; exit 3")

    with pytest.raises(ApiUnreachable, match="code 3: no network"):
        ask(session)


def test_a_certificate_and_a_token_of_a_plugin_are_both_used_and_the_certificate_is_renewed(
    asking, front, certificates, tmp_path
):
    def status(name):
        certificate, key = certificates.issue(name)
        given = {"clientCertificateData": certificate.read_text(), "clientKeyData": key.read_text()}
        return json.dumps({"token": "t1", **given})

    session = asking(Login(plugin(), {}, files={**GIVEN, "status": status("jo")}))
    (tmp_path / "status").write_text(status("sam"))
    front.refused.add("jo")

    assert ask(session) == 200
    assert [seen["certificate"] for seen in front.seen] == [["jo"], ["jo"], ["sam"]]
    assert all(seen["authorization"] == ["Bearer t1"] for seen in front.seen)


def test_a_certificate_in_files_is_read_again_but_not_while_it_is_written(asking, front, certificates, tmp_path):
    session = asking(Login(JO, {}))
    certificate, key = certificates.issue("sam")

    (tmp_path / "jo.pem").write_bytes(certificate.read_bytes())  # its key still is the other one's
    ask(session)
    (tmp_path / "jo.key").write_bytes(key.read_bytes())
    ask(session)

    assert [seen["certificate"] for seen in front.seen] == [["jo"], ["jo"], ["sam"]]


def test_new_login_is_picked_up_from_the_kubeconfig(asking, front, tmp_path):
    session = asking(Login({"token": "t1"}, {}))
    front.refused.add("Bearer t1")
    path = tmp_path / "kubeconfig"

    assert ask(session) == 401
    other = path.read_text().replace("t1", "t3").replace(str(front.port), "1")
    path.write_text(other)
    assert ask(session) == 401
    path.write_text(other.replace("t3", "t2").replace("127.0.0.1:1", f"127.0.0.1:{front.port}"))
    assert ask(session) == 200
    assert bearer("t3") not in front.seen  # that was another cluster's


def jwt(name, end):
    claims = base64.urlsafe_b64encode(json.dumps({"exp": end}).encode()).decode().rstrip("=")
    return f"{name}.{claims}.x"


def test_the_token_of_an_oidc_provider_is_sent_while_it_is_good_and_renewed_by_kubectl(
    asking, front, tmp_path, monkeypatch
):
    old, new = jwt("old", 1), jwt("new", 4102444800)
    (tmp_path / "kubectl").write_text(f"#!/bin/sh\nsed -i s/{old}/{new}/ $KUBECONFIG\n")
    (tmp_path / "kubectl").chmod(0o755)
    monkeypatch.setenv("PATH", str(tmp_path), prepend=os.pathsep)

    asking(Login({"auth-provider": {"name": "oidc", "config": {"id-token": old}}}, {}))

    assert front.seen == [bearer(new)]


# ---- what a plugin receives, and how it fails -----------------------------------------------------------------


def test_plugin_gets_the_cluster_info_on_request(asking, front, tmp_path):
    extension = {"name": "client.authentication.k8s.io/exec", "extension": {"audience": "x"}}
    cluster = {"extensions": [extension], "tls-server-name": "127.0.0.1"}

    asking(Login(plugin(provideClusterInfo=True), {}, cluster, GIVEN))

    reported = json.loads((tmp_path / "told").read_text())
    assert reported["apiVersion"] == "client.authentication.k8s.io/v1"
    assert reported["spec"]["interactive"] is False
    assert reported["spec"]["cluster"]["server"] == f"https://127.0.0.1:{front.port}"
    assert reported["spec"]["cluster"]["config"] == {"audience": "x"}


@pytest.mark.parametrize(
    ("entry", "error", "why"),
    [
        (
            {"command": "no-such-login", "installHint": "brew install it"},
            ApiUnauthorized,
            "no-such-login: No such file",
        ),
        ({"interactiveMode": "Always"}, ApiUnauthorized, "terminal"),
        ({"interactiveMode": None}, BadUsage, "interactiveMode is not set"),
        ({"apiVersion": "client.authentication.k8s.io/v1alpha1"}, BadUsage, "apiVersion .*v1alpha1"),
        ({"apiVersion": "client.authentication.k8s.io/v1beta1"}, ApiUnauthorized, "/v1, .*/v1beta1"),
        ({"args": ["-c", "echo $SECRET >&2; exit 1"]}, ApiUnauthorized, r"code 1: \.\.\.$"),
        ({"args": ["a\0b"]}, ApiUnauthorized, "invalid characters"),
    ],
)
def test_a_plugin_that_cannot_be_run_is_named(asking, entry, error, why):
    login = Login(plugin(env=[{"name": "SECRET", "value": "hunter2"}], **entry), {}, files=GIVEN)

    with pytest.raises(error, match=why) as caught:
        asking(login)

    assert "hunter2" not in str(caught.value)
    assert caught.value.remedy == entry.get("installHint", caught.value.remedy)


@pytest.mark.parametrize(
    ("status", "why"),
    [
        ("{}", "neither"),
        ('{"clientKeyData": "hunter2"}', "not both"),
        ('"hunter2"', "no valid credentials"),
    ],
)
def test_useless_plugin_output_is_reported_but_not_shown(asking, status, why):
    with pytest.raises(ApiUnauthorized, match=why) as caught:
        asking(Login(plugin(), {}, files={**GIVEN, "status": status}))

    assert "hunter2" not in str(caught.value)


# ---- what is not valid --------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("user", "cluster", "why"),
    [
        ({"token": "hunter2", "username": "jo"}, {}, "password"),
        ({"client-certificate": "jo.pem"}, {}, "needs both"),
        ({"as-groups": ["a"]}, {}, "`as`"),
        ({}, {"insecure-skip-tls-verify": True}, "insecure-skip-tls-verify"),
        ({}, {"proxy-url": "jo:hunter2@proxy"}, "proxy-url"),
        (
            {"auth-provider": {"name": "gcp", "config": {"access-token": "hunter2"}}},
            {},
            "gcp",
        ),
        ({"auth-provider": {"name": "oidc", "config": {"refresh-token": "hunter2"}}}, {}, "id-token .*expired"),
        ({"token": "hunter2\nx"}, {}, "characters"),
        ({"token": "hunter2\u20ac"}, {}, "characters"),
        ({"tokenFile": "t"}, {}, "/t: .*empty"),
        ({"tokenFile": "missing"}, {}, "/missing: No such file"),
        ({"client-certificate": "jo.pem", "client-key-data": "RU5DUllQVEVE"}, {}, "encrypted"),
    ],
)
def test_invalid_entry_is_reported_without_its_secrets(asking, user, cluster, why):
    login = Login(user, {}, cluster, files={"t": "\n"})

    with pytest.raises((BadUsage, ApiUnauthorized), match=why) as caught:
        asking(login)

    assert "hunter2" not in str(caught.value) + caught.value.remedy


def test_a_proxy_that_does_not_answer_is_named_without_its_password(asking):
    login = Login({}, {}, {"proxy-url": "http://jo:hunter2@127.0.0.1:1"})

    with pytest.raises(ApiUnreachable, match=r"through the proxy http://127.0.0.1:1: .*refused") as caught:
        asking(login)

    assert "proxy-url" in caught.value.remedy


def test_insecure_skip_tls_verify_warns_once(asking, front, capsys):
    cluster = {"insecure-skip-tls-verify": True, "certificate-authority": ""}

    session = asking(Login({"token": "t1"}, {}, cluster))
    ask(session)

    assert capsys.readouterr().err.count("insecure-skip-tls-verify") == 1


def test_the_certificate_of_a_server_behind_a_proxy_is_seen_without_a_login(tmp_path, certificates, front):
    with Proxy(front.port) as proxy:
        path, _ = write(LOGINS["proxy of the cluster"], tmp_path, certificates, front, proxy)
        shown = connect(str(path), None).unverified_certificate(5.0)

    assert shown
    assert front.seen == [{}]
