"""With no cluster reachable, every command gives up after about 10 seconds, and says why in plain words."""

import errno
import json
import re
import socket
import ssl
from functools import cached_property
from types import SimpleNamespace

import pytest
import urllib3

from orchestrator.cluster.connection import Connection, ConnectionSettings
from orchestrator.errors import ApiUnreachable
from orchestrator.kube import kubeconfig
from orchestrator.kube.failures import outage_remedy
from orchestrator.kube.session import FIRST_CONTACT_S, Session
from orchestrator.operations import App
from tests.fakes import wire
from tests.fakes.server import HangUp, ok, page, said
from tests.fakes.sink import Recorder
from tests.fakes.terminal import on_terminal
from tests.fakes.time import FakeClock
from tests.install.cases import CASES

NODE = "/api/v1/nodes/n1"
LIMIT_S = FIRST_CONTACT_S + 3
#: These never contact the cluster, or need files from an earlier command.
LOCAL = (
    "etcd list", "etcd verify", "etcd diff", "etcd pin", "etcd prune", "etcd drill", "etcd extract",
    "resources list", "resources diff", "resources restore", "schedule", "runs", "config",
    "completion", "version", "help",
)  # fmt: skip
#: These wait for the API server, because their run has seen it.
PATIENT = ("resume", "release", "undo")
#: These start other processes, or connect to the hosts on their command line without the API.
ELSEWHERE = ("play", "rehearse upgrade", "hosts")
COMMANDS = sorted(
    {case.line for case in CASES if not case.line.startswith((*LOCAL, *PATIENT, *ELSEWHERE))}
    | {"hosts check", "hosts trust --all --yes"}
)


@pytest.fixture
def closed_port():
    """A loopback port that this test owns and does not listen on."""
    with socket.socket() as held:
        held.bind(("127.0.0.1", 0))
        yield held.getsockname()[1]


@pytest.fixture
def no_cluster(closed_port, tmp_path, monkeypatch):
    config = {
        "current-context": "prod",
        "clusters": [{"name": "c", "cluster": {"server": f"https://127.0.0.1:{closed_port}"}}],
        "contexts": [{"name": "prod", "context": {"cluster": "c", "user": "u"}}],
        "users": [{"name": "u", "user": {"token": "t"}}],
    }
    (tmp_path / "config").write_text(json.dumps(config))
    monkeypatch.setenv("KUBECONFIG", str(tmp_path / "config"))
    monkeypatch.setenv("HOME", str(tmp_path))
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / "state"))
    monkeypatch.chdir(tmp_path)


class FailingSession(Session):
    """Raises `error(timeout_s)` in place of the HTTP client."""

    def __init__(self, clock, error):
        super().__init__(kubeconfig.choose(None, None), clock)
        self._error = error

    def _client_for(self, identity):
        def call_api(*request, _request_timeout):
            raise self._error(_request_timeout[1])

        return SimpleNamespace(call_api=call_api)


def apps(clock, *, silent=False):
    """Return a `make_app` on the fake clock. A silent server uses up the whole timeout of each request."""

    def time_out(timeout_s):
        clock.sleep(timeout_s)
        return urllib3.exceptions.ReadTimeoutError(None, "", "Read timed out.")

    class OnFakeClock(App):
        def __init__(self, *args, **kwargs):
            super().__init__(*args, **kwargs)
            self.clock = clock

        @cached_property
        def session(self):
            return FailingSession(clock, time_out) if silent else Connection.session.func(self)

        @property
        def pool(self):
            raise AssertionError("this test has no hosts")

    return OnFakeClock


@pytest.mark.usefixtures("no_cluster")
@pytest.mark.parametrize("silent", [False, True], ids=["refused", "silent"])
@pytest.mark.parametrize("line", COMMANDS)
def test_command_gives_up_after_about_ten_seconds(line, silent):
    clock = FakeClock()

    result = on_terminal(*line.split(), make_app=apps(clock, silent=silent))

    assert result.code not in (0, 1, 3), result.text
    assert clock.now() <= LIMIT_S
    assert "Errno" not in result.text


@pytest.mark.usefixtures("no_cluster")
def test_screen_of_a_refused_connection(closed_port, screen):
    result = on_terminal("upgrade", "plan", make_app=apps(FakeClock()))

    error = result.text[result.text.index("error:") :].replace(str(closed_port), "16443")
    assert result.code == ApiUnreachable.exit_code
    assert re.sub(r"\d+ times in \d+ ?s", "9 times in 10s", error) == screen


@pytest.mark.usefixtures("no_cluster")
def test_etcd_status_does_not_suggest_itself():
    result = on_terminal("etcd", "status", make_app=apps(FakeClock()))

    assert "--via" in result.text
    assert outage_remedy() not in result.text


@pytest.mark.usefixtures("no_cluster")
@pytest.mark.parametrize(
    ("cause", "shown"),
    [
        (ssl.SSLEOFError(8, "EOF occurred in violation of protocol (_ssl.c:1006)"), "closed the connection"),
        (ConnectionResetError(104, "Connection reset by peer"), "closed the connection"),
        (OSError(113, "No route to host"), "no route to host"),
        (
            urllib3.exceptions.ConnectTimeoutError(None, "Connection to cp-1 timed out. (connect timeout=5)"),
            "timed out",
        ),
    ],
)
def test_network_error_is_shown_in_plain_words(cause, shown):
    session = FailingSession(FakeClock(), lambda _: urllib3.exceptions.ProtocolError("Connection aborted.", cause))

    with pytest.raises(ApiUnreachable) as caught:
        session.send("GET", NODE, timeout_s=1.0)

    assert str(caught.value).endswith(shown)
    assert "orchestrator etcd status" in caught.value.remedy


@pytest.fixture
def connection(server, clock, tmp_path):
    connection = Connection(ConnectionSettings(str(server.kubeconfig(tmp_path))), Recorder())
    connection.clock = clock
    yield connection
    connection.session._client.close()


@pytest.mark.parametrize("failure", [HangUp(), page(503, "no backend")], ids=["closed", "load balancer"])
def test_ten_seconds_are_shared_by_all_requests(server, connection, clock, failure):
    server.on("GET", NODE, failure)

    for _ in range(3):
        with pytest.raises(ApiUnreachable):
            connection.read_client.node("n1")

    assert FIRST_CONTACT_S - 2 <= clock.now() <= FIRST_CONTACT_S


@pytest.mark.parametrize("first", [said(503, "shutting down"), said(429, "busy")], ids=["503", "429"])
def test_server_that_has_responded_gets_the_full_retry_period(server, connection, clock, first):
    server.on("GET", NODE, first, lambda _: ok(wire.node()) if clock.now() > 45 else HangUp())

    assert connection.read_client.node("n1").name == "n1"


def test_run_waits_for_a_server_that_has_never_responded(server, connection, clock, tmp_path):
    server.on("GET", NODE, lambda _: ok(wire.node()) if clock.now() > 45 else HangUp())

    with connection.writer.recording(tmp_path, journal=None, sink=Recorder()):
        assert connection.writer.node("n1").name == "n1"


def test_full_disk_is_not_reported_as_a_bug():
    def make_app(*_args, **_options):
        raise OSError(errno.ENOSPC, "No space left on device", "/var/state")

    result = on_terminal("status", make_app=make_app)

    assert result.code == 1
    assert "cannot write /var/state on this machine: No space left on device" in result.text
