"""SSH against a server in this process: keys, logins, jumps, connections that break, root."""

import socket
import subprocess
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import paramiko
import pytest

from orchestrator.errors import (
    HostAuthFailed,
    HostConnectionLost,
    HostError,
    HostKeyChanged,
    HostKeyUnknown,
    HostLacks,
    HostUnreachable,
)
from orchestrator.transport.config import SshConfig
from orchestrator.transport.keyring import Keyring
from orchestrator.transport.output import CommandOutput
from orchestrator.transport.secrets import Secrets
from orchestrator.transport.ssh import ConnectionPool, SshTransport
from tests.fakes.hosts import local, machine, over_ssh, settings
from tests.fakes.sshd import FakeSshd
from tests.fakes.time import FakeClock

LONG_S = 30.0


@pytest.fixture
def key(tmp_path):
    made = paramiko.ECDSAKey.generate()
    made.write_private_key_file(tmp_path / "id")
    return made


@pytest.fixture
def server(key):
    with FakeSshd(accepts={key.asbytes()}) as made:
        yield made


@pytest.fixture
def config(tmp_path, server):
    (tmp_path / "known_hosts").write_text(server.known)
    return configured(tmp_path, "node-1", server.port)


def configured(tmp_path, alias, port, **more):
    path = tmp_path / "config"
    common = {"IdentityFile": tmp_path / "id", "UserKnownHostsFile": tmp_path / "known_hosts"}
    path.write_text((path.read_text() if path.exists() else "") + settings(alias, port, **common, **more))
    return path


def hello(host):
    return host.run(["echo", "hello"], timeout_s=LONG_S).text


def test_a_banner_before_the_first_key_does_not_break_the_login(config, server):
    server.after_service_request = "banner"

    assert hello(over_ssh(config)) == "hello"


def test_nothing_is_sent_to_a_host_whose_key_is_unknown(config, server, tmp_path):
    (tmp_path / "known_hosts").write_text("")

    with pytest.raises(HostKeyUnknown, match="node-1"):
        hello(over_ssh(config))

    assert (server.offered, server.commands) == ([], [])


def test_nothing_is_sent_to_a_host_whose_key_has_changed(config, server):
    server.keys = [paramiko.ECDSAKey.generate()]

    with pytest.raises(HostKeyChanged, match="node-1"):
        hello(over_ssh(config))

    assert (server.offered, server.commands) == ([], [])


def test_known_key_type_is_requested_first(config, server):
    server.keys.append(paramiko.RSAKey.generate(2048))

    assert hello(over_ssh(config)) == "hello"


def test_all_keys_are_shown(config, server):
    server.keys.append(paramiko.RSAKey.generate(2048))

    shown = ConnectionPool(Keyring(Secrets())).keys(SshConfig(config, None).route("node-1"))

    assert {k.blob for k in shown} == {k.asbytes() for k in server.keys}


def test_a_refused_login_names_the_keys_that_were_offered(config, server, tmp_path):
    server.accepts.clear()
    server.accepts.add(b"another")

    with pytest.raises(HostAuthFailed, match=str(tmp_path / "id")):
        hello(over_ssh(config))


def test_password_only_host_differs_from_a_rejected_key(config, server):
    server.methods = "password"

    with pytest.raises(HostAuthFailed, match=r"keys.*password") as caught:
        hello(over_ssh(config))

    assert "PubkeyAuthentication" in caught.value.remedy


def test_file_without_a_key_has_its_own_error(config, tmp_path):
    (tmp_path / "id").write_text("not a key")

    with pytest.raises(HostAuthFailed, match="private key") as caught:
        hello(over_ssh(config))

    assert "ssh-keygen -yf" in caught.value.remedy


@pytest.mark.parametrize(("answer", "works"), [("open", True), ("shut", False), (None, False)])
def test_a_passphrase_opens_a_key_and_is_asked_for_once(config, key, tmp_path, answer, works):
    key.write_private_key_file(tmp_path / "id", password="open")
    asked = []
    secrets = Secrets(answer and (lambda prompt: asked.append(prompt) or answer))
    host = over_ssh(config, secrets=secrets)

    if works:
        assert hello(host) == "hello"
        host.close()
        assert hello(host) == "hello"
    else:
        with pytest.raises(HostAuthFailed, match="passphrase"):
            hello(host)

    times = 1 if works else 3 if answer else 0
    assert asked == [f"passphrase for {tmp_path / 'id'}"] * times
    assert "open" not in repr(secrets)


def test_a_passphrase_that_was_mistyped_is_asked_for_again(config, key, tmp_path):
    key.write_private_key_file(tmp_path / "id", password="open")
    answers = iter(["opne", "open"])

    assert hello(over_ssh(config, secrets=Secrets(lambda _: next(answers)))) == "hello"


def test_empty_passphrase_is_reported(config, key, tmp_path):
    key.write_private_key_file(tmp_path / "id", password="open")

    with pytest.raises(HostAuthFailed, match="none was entered"):
        hello(over_ssh(config, secrets=Secrets(lambda _: "")))


def test_missing_agent_is_ignored(config, tmp_path):
    text = config.read_text().replace("IdentityAgent none", f"IdentityAgent {tmp_path}/no-agent")
    config.write_text(text)

    assert hello(over_ssh(config)) == "hello"


def test_unusable_key_is_skipped(config, tmp_path):
    (tmp_path / "broken").write_text("PuTTY-User-Key-File-3: ssh-ed25519")
    config.write_text(f"IdentityFile {tmp_path}/broken\n{config.read_text()}")

    assert hello(over_ssh(config)) == "hello"


@pytest.mark.parametrize(
    ("also", "question"),
    [
        ("keyboard-interactive", "Two factors\nnode-1: Verification code"),
        ("password", "node-1: password for root"),
    ],
)
def test_second_factor_is_prompted_for_each_login(config, server, also, question):
    server.code, server.also = "123456", also
    asked = []
    host = over_ssh(config, secrets=Secrets(lambda prompt: asked.append(prompt) or "123456"))

    assert hello(host) == "hello"
    host.close()
    assert hello(host) == "hello"
    assert asked == [question] * 2


@pytest.mark.parametrize(
    ("also", "ask", "message"),
    [
        ("keyboard-interactive", None, "keyboard-interactive.*terminal"),
        ("keyboard-interactive", lambda _: "wrong", "rejected"),
        ("gssapi-with-mic", lambda _: "x", "gssapi-with-mic.*supported"),
    ],
)
def test_unmet_second_factor_is_reported(config, server, also, ask, message):
    server.code, server.also = "123456", also

    with pytest.raises(HostAuthFailed, match=message) as caught:
        hello(over_ssh(config, secrets=Secrets(ask)))

    assert "wrong" not in str(caught.value)


def test_a_key_that_is_revoked_is_refused_though_it_is_known(config, server, tmp_path):
    revoked = tmp_path / "revoked"
    config.write_text(f"RevokedHostKeys {revoked}\n{config.read_text()}")

    with pytest.raises(HostKeyChanged, match="RevokedHostKeys"):
        hello(over_ssh(config))
    revoked.write_text("# stolen\n" + server.known.split(" ", 1)[1])
    with pytest.raises(HostKeyChanged, match=f"revoked in {revoked}"):
        hello(over_ssh(config))
    revoked.write_text("# none\n")
    assert hello(over_ssh(config)) == "hello"


# ---- reaching ---------------------------------------------------------------------------------------------------


def test_a_host_that_does_not_answer_is_tried_for_a_while(tmp_path):
    with socket.create_server(("127.0.0.1", 0)) as closed:
        port = closed.getsockname()[1]
    clock = FakeClock()
    host = over_ssh(configured(tmp_path, "node-1", port), clock=clock, retry_timeout_s=30.0)

    with pytest.raises(HostUnreachable, match=r"node-1 .*refused"):
        hello(host)

    assert len(clock.slept) >= 5
    assert 20 < clock.now() <= 30


def test_unresolvable_name_is_unreachable(tmp_path):
    path = tmp_path / "config"
    path.write_text(settings("node-1", 22, UserKnownHostsFile="none").replace("127.0.0.1", "no-such-host.invalid"))

    with pytest.raises(HostUnreachable, match="no-such-host"):
        hello(over_ssh(path))


def test_a_node_is_reached_at_its_next_address_when_the_first_does_not_answer(tmp_path, server, config):
    """Nothing listens on 127.0.0.2 at that port; the key is known under the first address, as ssh has it."""
    text = config.read_text().replace("  HostName 127.0.0.1\n", "")
    config.write_text(text)
    (tmp_path / "known_hosts").write_text(server.known.replace("127.0.0.1", "127.0.0.2"))
    board = ConnectionPool(Keyring(Secrets()))

    route = SshConfig(config, None).route("node-1", "127.0.0.2", fallback_addresses=("127.0.0.1",))

    assert hello(machine(SshTransport(route, board))) == "hello"
    nowhere = SshConfig(config, None).route("node-1", "127.0.0.2", fallback_addresses=("127.0.0.3",))
    with pytest.raises(HostUnreachable, match=r"root@127\.0\.0\.2") as caught:
        board.connect(nowhere)
    assert "127.0.0.3" in caught.value.__notes__[0]


def test_retries_open_at_most_five_connections_in_30_seconds(tmp_path):
    attempts, config = tmp_path / "attempts", tmp_path / "config"
    config.write_text(settings("node-1", 22, ProxyCommand=f"sh -c 'echo attempt >> {attempts}'"))

    with pytest.raises(HostUnreachable):
        hello(over_ssh(config, retry_timeout_s=30.0, clock=FakeClock()))

    assert len(attempts.read_text().split()) == 5


def test_non_ssh_service_is_reported(tmp_path):
    with socket.create_server(("127.0.0.1", 0)) as listener:

        def answer():
            connection, _ = listener.accept()
            connection.sendall(b"HTTP/1.1 400 Bad Request\r\n\r\n" * 120)
            connection.close()

        threading.Thread(target=answer, daemon=True).start()
        host = over_ssh(configured(tmp_path, "node-1", listener.getsockname()[1]))
        with pytest.raises(HostUnreachable, match="banner"):
            hello(host)


def test_a_host_that_runs_commands_is_up(config):
    assert over_ssh(config).ask_whether_up().alive


def test_host_that_refuses_connections_counts_as_up(tmp_path, config, server):
    server.accepts.clear()
    login = over_ssh(config).ask_whether_up()
    with socket.create_server(("127.0.0.1", 0)) as closed:
        port = closed.getsockname()[1]
    connection = over_ssh(configured(tmp_path, "node-2", port), "node-2").ask_whether_up()

    assert login.alive
    assert "no key" in login.text
    assert connection.alive
    assert "refused" in connection.text


def test_silent_host_is_tried_once(tmp_path):
    path, clock = tmp_path / "config", FakeClock()
    path.write_text(settings("node-1", 22, UserKnownHostsFile="none").replace("127.0.0.1", "no-such-host.invalid"))
    host = over_ssh(path, retry_timeout_s=30.0, clock=clock)

    assert not host.ask_whether_up().alive
    assert clock.slept == []


@pytest.mark.slow
def test_jump_hosts_are_followed_and_shared(tmp_path, server, key, config):
    with FakeSshd(accepts={key.asbytes()}) as first, FakeSshd(accepts={key.asbytes()}) as second:
        (tmp_path / "known_hosts").write_text(server.known + first.known + second.known)
        configured(tmp_path, "first", first.port)
        configured(tmp_path, "second", second.port)
        configured(tmp_path, "far-*", server.port, ProxyJump="first,second")
        secrets = Secrets()
        board = ConnectionPool(Keyring(secrets))
        routes = [SshConfig(config, None).route(name) for name in ("far-1", "far-2")]

        hosts = [machine(SshTransport(route, board)) for route in routes]

        assert [hello(h) for h in hosts] == ["hello", "hello"]
        assert (len(first.transports), len(second.transports), len(server.transports)) == (1, 1, 2)
        second.cut()
        assert [hello(h) for h in hosts] == ["hello", "hello"]
        board.close()


def test_a_jump_that_breaks_under_a_command_is_noticed_at_once(tmp_path, server, key, config):
    with FakeSshd(accepts={key.asbytes()}) as first:
        (tmp_path / "known_hosts").write_text(server.known + first.known)
        configured(tmp_path, "first", first.port)
        host = over_ssh(configured(tmp_path, "far", server.port, ProxyJump="first"), "far", retry_timeout_s=5.0)
        reported = threading.Event()
        cutting = threading.Thread(target=lambda: reported.wait(LONG_S) and first.cut(), daemon=True)
        cutting.start()

        with pytest.raises(HostConnectionLost, match="far"):
            host.run(["sh", "-c", "echo begun; sleep 20"], timeout_s=LONG_S, on_line=lambda _: reported.set())

        cutting.join()  # else the next connection is cut, too
        assert hello(host) == "hello"


def test_forbidden_forwarding_differs_from_an_unreachable_target(tmp_path, server, key):
    with socket.create_server(("127.0.0.1", 0)) as closed:
        port = closed.getsockname()[1]
    (tmp_path / "known_hosts").write_text(server.known)
    configured(tmp_path, "first", server.port)
    config = configured(tmp_path, "node-1", port, ProxyJump="first")

    with pytest.raises(HostUnreachable, match="from first"):
        hello(over_ssh(config))
    server.forwards = False
    with pytest.raises(HostError, match=r"first .* forwarding") as caught:
        hello(over_ssh(config))
    assert not caught.value.retryable


@pytest.fixture
def behind_proxy_command(tmp_path, server, key):
    """The SSH configuration of a host that is reached through a command."""
    (tmp_path / "known_hosts").write_text(server.known)
    relay = tmp_path / "relay.py"
    relay.write_text(
        "import socket, sys, threading, os\n"
        "s = socket.create_connection((sys.argv[1], int(sys.argv[2])))\n"
        "def up():\n"
        "    while d := os.read(0, 65536): s.sendall(d)\n"
        "    s.shutdown(socket.SHUT_WR)\n"
        "threading.Thread(target=up, daemon=True).start()\n"
        "while d := s.recv(65536): os.write(1, d)\n"
    )
    return configured(tmp_path, "node-1", server.port, ProxyCommand=f"python3 {relay} %h %p")


def test_proxy_command_can_make_the_connection(behind_proxy_command):
    host = over_ssh(behind_proxy_command)

    assert hello(host) == "hello"
    host.close()


def test_all_files_of_a_proxy_command_count_towards_the_limit(behind_proxy_command):
    pool = ConnectionPool(Keyring(Secrets()), limit=lambda: 5)
    transports = [SshTransport(SshConfig(behind_proxy_command, None).route("node-1", ""), pool) for _ in range(2)]

    for transport in transports:
        machine(transport).run(["true"], timeout_s=LONG_S, sudo=False)

    assert [transport.connected for transport in transports] == [False, True]
    transports[1].close()


def test_failing_proxy_command_is_quoted(tmp_path, server, key):
    config = configured(tmp_path, "node-1", server.port, ProxyCommand="sh -c 'echo no way >&2; exit 1'")

    with pytest.raises(HostUnreachable, match="no way"):
        hello(over_ssh(config))


# ---- sessions ---------------------------------------------------------------------------------------------------


@pytest.mark.parametrize(("sessions", "takes_s"), [(1, 0.03), (10, 0.2)])
@pytest.mark.slow
def test_commands_beyond_max_sessions_wait_for_each_other(config, server, sessions, takes_s):
    """sshd's own limit is 10; the eleventh must not cost the others their connection."""
    server.sessions = sessions
    host = over_ssh(config)
    hello(host)

    with ThreadPoolExecutor(16) as pool:
        said = list(
            pool.map(lambda n: host.run(["sh", "-c", f"sleep {takes_s}; echo {n}"], timeout_s=LONG_S).text, range(16))
        )

    assert said == [str(n) for n in range(16)]
    assert len(server.transports) == 1


def test_host_that_allows_no_sessions_is_reported(config, server):
    server.sessions = 0
    transport = SshTransport(SshConfig(config, None).route("node-1"), ConnectionPool(Keyring(Secrets())))

    with pytest.raises(HostUnreachable, match="sessions"):
        from_now(transport, ["true"], 0.3)


# ---- breaking ---------------------------------------------------------------------------------------------------


@pytest.mark.parametrize("repeatable", [False, True])
def test_a_connection_that_breaks_under_a_command_is_raised_unless_it_may_be_repeated(config, server, repeatable):
    reported = threading.Event()
    host = over_ssh(config, retry_timeout_s=20.0 if repeatable else 0.0)
    threading.Thread(target=lambda: reported.wait(LONG_S) and server.cut(), daemon=True).start()
    argv = ["sh", "-c", "echo begun; sleep 0.4; echo done"]
    how = {"timeout_s": LONG_S, "repeatable": repeatable, "on_line": lambda _: reported.set()}

    if repeatable:
        assert host.run(argv, **how).text == "begun\ndone"
    else:
        with pytest.raises(HostConnectionLost, match="node-1"):
            host.run(argv, **how)

    assert len(server.commands) == (2 if repeatable else 1)


def test_broken_idle_connection_is_reopened(config, server):
    host = over_ssh(config)
    assert hello(host) == "hello"
    server.cut()

    assert hello(host) == "hello"

    assert len(server.transports) == 2


def test_a_host_that_falls_silent_counts_as_lost_at_the_deadline(config):
    transport = SshTransport(SshConfig(config, None).route("node-1"), ConnectionPool(Keyring(Secrets())))
    with pytest.raises(HostConnectionLost, match="in time"):
        from_now(transport, ["sleep", "20"], 0.3)

    assert not transport.connected


def from_now(transport, argv, deadline_s):
    with CommandOutput() as output:
        return transport.execute(argv, stdin=iter(()), output=output, deadline_s=deadline_s, repeatable=False)


# ---- services ---------------------------------------------------------------------------------------------------


def greeted(stream):
    stream.send(b"hello\n")
    return stream.receive(100)


def test_subsystem_exchanges_data(config, server):
    server.subsystems["echo"] = "cat"

    assert over_ssh(config).with_subsystem("echo", greeted, silence_s=LONG_S) == b"hello\n"


def test_closed_subsystem_returns_eof(config, server):
    server.subsystems["nothing"] = "exit 0"

    assert over_ssh(config).with_subsystem("nothing", lambda stream: stream.receive(100), silence_s=LONG_S) == b""


def test_missing_subsystem_is_reported_without_retries(config, server):
    clock = FakeClock()
    host = over_ssh(config, retry_timeout_s=20.0, clock=clock)

    with pytest.raises(HostLacks, match=r"^node-1: .* sftp$") as caught:
        host.with_subsystem("sftp", greeted, silence_s=LONG_S)

    assert "`Subsystem sftp internal-sftp` in node-1's sshd_config" in caught.value.remedy
    assert not clock.slept
    assert hello(host) == "hello"


def test_subsystem_session_is_retried_after_a_lost_connection(config, server):
    server.subsystems["echo"] = "cat"
    held = []

    def talk(stream):
        held.append(greeted(stream))
        if len(held) == 1:
            server.cut()
        return greeted(stream)

    assert over_ssh(config, retry_timeout_s=20.0).with_subsystem("echo", talk, silence_s=LONG_S) == b"hello\n"
    assert len(held) == 2


def test_silent_subsystem_times_out(config, server):
    server.subsystems["sleep"] = "sleep 20"

    with pytest.raises(HostUnreachable, match="timed out"):
        over_ssh(config).with_subsystem("sleep", lambda stream: stream.receive(1), silence_s=0.3)


def test_unanswered_subsystem_request_times_out(config, server):
    server.silent.set()

    with pytest.raises(HostUnreachable, match="timed out"):
        over_ssh(config).with_subsystem("sftp", greeted, silence_s=0.3)


def test_callback_errors_are_passed_on(config, server):
    server.subsystems["echo"] = "cat"

    with pytest.raises(FileNotFoundError):
        over_ssh(config).with_subsystem("echo", lambda _: Path("/no/such").read_bytes(), silence_s=LONG_S)


@pytest.mark.parametrize("sessions", [1, 10])
@pytest.mark.slow
def test_subsystems_count_as_sessions(config, server, sessions):
    server.sessions = sessions
    server.subsystems["echo"] = "cat"
    host = over_ssh(config)

    with ThreadPoolExecutor(16) as pool:
        said = list(pool.map(lambda _: host.with_subsystem("echo", greeted, silence_s=LONG_S), range(16)))

    assert said == [b"hello\n"] * 16
    assert len(server.transports) == 1


def test_server_that_allows_no_commands_is_reported_without_retries(config, server):
    server.refuses = True
    clock = FakeClock()

    with pytest.raises(HostLacks, match="commands"):
        hello(over_ssh(config, retry_timeout_s=20.0, clock=clock))

    assert not clock.slept


def test_server_that_ran_commands_before_is_retried(config, server):
    host = over_ssh(config)
    hello(host)
    server.refuses = True

    with pytest.raises(HostUnreachable, match="refused"):
        hello(host)


def test_a_machine_without_ssh_has_no_services():
    with pytest.raises(HostLacks, match="this machine: sftp needs SSH"):
        local().with_subsystem("sftp", greeted, silence_s=LONG_S)


def test_server_that_disconnects_when_the_login_begins_is_unreachable(server, config):
    server.after_service_request = "disconnect"

    with pytest.raises(HostUnreachable, match="closed the connection during the login"):
        over_ssh(config).run(["true"], timeout_s=LONG_S, sudo=False)


def test_idle_connections_are_closed_to_stay_within_the_limit(server, config):
    pool = ConnectionPool(Keyring(Secrets()), limit=lambda: 2)
    transports = [SshTransport(SshConfig(config, None).route("node-1", ""), pool) for _ in range(3)]

    for transport in (*transports, transports[0]):
        machine(transport).run(["true"], timeout_s=LONG_S, sudo=False)

    assert [transport.connected for transport in transports] == [True, False, True]


def test_connection_in_use_is_not_closed_for_another(server, config):
    server.subsystems["sftp"] = "cat"
    pool = ConnectionPool(Keyring(Secrets()), limit=lambda: 1)
    busy, other = (SshTransport(SshConfig(config, None).route("node-1", ""), pool) for _ in range(2))

    def connect_the_other(_stream):
        machine(other).run(["true"], timeout_s=LONG_S, sudo=False)
        return busy.connected

    assert busy.with_subsystem("sftp", connect_the_other, silence_s=LONG_S)


@pytest.mark.parametrize(("limits", "expected"), [("-Sn 256; ulimit -Hn 900", 708), ("-n 256", 64)])
def test_soft_limit_of_open_files_is_raised_to_the_hard_one(limits, expected):
    code = "from orchestrator.transport.open_files import connection_limit; print(connection_limit())"
    argv = ["sh", "-c", f'ulimit {limits}; exec "$@"', "sh", sys.executable, "-c", code]

    assert int(subprocess.run(argv, capture_output=True, check=True).stdout) == expected
