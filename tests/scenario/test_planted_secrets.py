"""A secret in each field of a kubeconfig, and a request that fails: it is shown nowhere."""

import base64
import json
import sys

import pytest

from orchestrator import __main__ as program
from orchestrator.cli.main import explain
from orchestrator.errors import OrchestratorError
from orchestrator.kube.session import connect
from tests.fakes.certificates import Certificates
from tests.fakes.front import Front
from tests.fakes.logins import GIVEN, plugin

SECRET = "hunter2"
KEY = base64.b64encode(f"-----BEGIN PRIVATE KEY-----\n{SECRET}\n".encode()).decode()
USERS = {
    "token": {"token": SECRET},
    "token with a line end": {"token": f"{SECRET}\n{SECRET}"},
    "token that no header takes": {"token": f"{SECRET}\u20ac"},
    "token of another type": {"token": [SECRET]},
    "token in the wrong place": {"token": {"token": SECRET}},
    "tokenFile": {"tokenFile": "secret"},
    "password": {"username": "jo", "password": SECRET},
    "password and token": {"username": "jo", "password": SECRET, "token": SECRET},
    "client-key-data": {"client-certificate": "cert.pem", "client-key-data": KEY},
    "client-key-data that is no base64": {"client-certificate": "cert.pem", "client-key-data": f"-{SECRET}-"},
    "client-certificate-data": {"client-certificate-data": KEY, "client-key-data": KEY},
    "env of a plugin": plugin(args=["-c", "env >&2; exit 1"], env=[{"name": "CLIENT_SECRET", "value": SECRET}]),
    "env of a plugin, with a null": plugin(env=[{"name": "CLIENT_SECRET", "value": f"{SECRET}\0"}]),
    "output of a plugin": plugin(args=["-c", f"echo {SECRET}"]),
    "token of a plugin": plugin(),
    "auth-provider": {"auth-provider": {"name": "oidc", "config": {"id-token": SECRET, "refresh-token": SECRET}}},
    "auth-provider of the past": {"auth-provider": {"name": "azure", "config": {"access-token": SECRET}}},
    "auth-provider of another type": {"auth-provider": {"name": "oidc", "config": SECRET}},
}
CLUSTERS = {
    "proxy": {"proxy-url": f"http://jo:{SECRET}@127.0.0.1:1"},
    "SOCKS proxy": {"proxy-url": f"socks5://jo:{SECRET}@127.0.0.1:1"},
    "proxy without a scheme": {"proxy-url": f"jo:{SECRET}@127.0.0.1:1"},
    "proxy with a port that is none": {"proxy-url": f"http://jo:{SECRET}@127.0.0.1:x"},
}


@pytest.fixture(scope="module")
def certificates(tmp_path_factory):
    return Certificates(tmp_path_factory.mktemp("pki"))


@pytest.fixture(scope="module")
def front(certificates):
    with Front(certificates) as running:
        running.refused = _Everything()
        yield running


class _Everything:
    def __contains__(self, value):
        return True


@pytest.fixture
def said(tmp_path, monkeypatch, capsys, front, certificates):
    """What is printed and kept of a request that fails, with that user and that cluster."""
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / "state"))
    for name in ("HTTPS_PROXY", "https_proxy"):
        monkeypatch.delenv(name, raising=False)
    files = {**GIVEN, "status": json.dumps({"token": SECRET}), "secret": f"{SECRET}\n"}
    for name, text in files.items():
        (tmp_path / name).write_text(text)
    (tmp_path / "cert.pem").write_bytes((certificates.ca_file.parent / "127.0.0.1.pem").read_bytes())

    def ran(user, cluster):
        server = {"server": f"https://127.0.0.1:{front.port}", "certificate-authority": str(certificates.ca_file)}
        content = {
            "current-context": "a",
            "clusters": [{"name": "east", "cluster": {**server, **cluster}}],
            "users": [{"name": "jo", "user": user}],
            "contexts": [{"name": "a", "context": {"cluster": "east", "user": "jo"}}],
        }
        (tmp_path / "k").write_text(json.dumps(content).replace("HERE", str(tmp_path)))
        try:
            session = connect(str(tmp_path / "k"), None)
            answer = session.send("GET", "/version", timeout_s=5.0)
            session._client.close()
            raise session.failure(answer, "read the version")
        except OrchestratorError as err:
            sys.stderr.write(explain(err))
        except Exception:  # noqa: BLE001
            program._show_unexpected_error(*sys.exc_info())
        kept = "".join(p.read_text() for p in (tmp_path / "state").rglob("*") if p.is_file())
        return "".join(capsys.readouterr()) + kept

    return ran


@pytest.mark.parametrize(
    ("user", "cluster"),
    [*((user, {}) for user in USERS.values()), *(({}, cluster) for cluster in CLUSTERS.values())],
    ids=[*USERS, *CLUSTERS],
)
def test_kubeconfig_secrets_are_never_shown(said, user, cluster):
    shown = said(user, cluster)

    assert "error: " in shown
    assert "unexpected" not in shown
    assert SECRET not in shown
