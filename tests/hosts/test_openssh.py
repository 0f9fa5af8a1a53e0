"""Against OpenSSH's own tools and server: keys, jump hosts, agents, lost connections."""

import os
import subprocess
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager

import paramiko
import pytest

from lab.loopback import accepts_connections
from lab.processes import TIED_TO_US, wait_for
from orchestrator.errors import HostAuthFailed, HostConnectionLost, HostKeyChanged, HostKeyUnknown, HostUnreachable
from orchestrator.transport.config import SshConfig
from orchestrator.transport.keyring import Keyring
from orchestrator.transport.known_hosts import add_keys, load
from orchestrator.transport.secrets import Secrets
from orchestrator.transport.ssh import ConnectionPool, ProxyCommandSocket
from tests.fakes.hosts import as_oneself

pytestmark = pytest.mark.sshd
LONG_S = 30.0


def keygen(path, *more, passphrase="", kind="ed25519"):
    subprocess.run(["ssh-keygen", "-q", "-t", kind, "-N", passphrase, "-f", path, *more], check=True)
    return path


def accept(server, key):
    with server.authorized_keys.open("a") as file:
        file.write(key.with_name(f"{key.name}.pub").read_text())


def whoami(host):
    return host.run(["id", "-un"], timeout_s=LONG_S).text


# ---- host keys --------------------------------------------------------------------------------------------------


@pytest.mark.parametrize("kind", ["ed25519", "ecdsa", "rsa"])
def test_known_key_may_be_of_any_type(server, config, known_hosts, kind):
    lines = [line for line in server.known_hosts.splitlines(keepends=True) if kind in line]
    known_hosts.write_text("".join(lines))

    assert whoami(as_oneself(config)) == server.user


def test_unknown_key_is_rejected_with_the_fingerprint_of_ssh_keygen(server, config, known_hosts):
    known_hosts.write_text("")

    with pytest.raises(HostKeyUnknown) as caught:
        whoami(as_oneself(config))

    shown = subprocess.run(
        ["ssh-keygen", "-lf", server.host_key("ed25519")], capture_output=True, text=True, check=True
    ).stdout
    assert shown.split()[1] in str(caught.value)


def test_changed_key_is_rejected(server, config, known_hosts, tmp_path):
    other = keygen(tmp_path / "other").with_suffix(".pub").read_text().split()[:2]
    known_hosts.write_text(f"[127.0.0.1]:{server.port} {' '.join(other)}\n")

    with pytest.raises(HostKeyChanged):
        whoami(as_oneself(config))


def test_revoked_key_is_rejected_even_if_known(server, config, known_hosts):
    (ed25519,) = [line for line in server.known_hosts.splitlines() if "ed25519" in line]
    known_hosts.write_text(f"{ed25519}\n@revoked * {ed25519.split(' ', 1)[1]}\n")

    with pytest.raises(HostKeyChanged, match="revoked"):
        whoami(as_oneself(config))


def test_trust_shows_all_keys_of_a_server(server, config):
    keys = ConnectionPool(Keyring(Secrets())).keys(SshConfig(config, None).route("node-1"))

    lines = {(line.split()[1], line.split()[2]) for line in server.known_hosts.splitlines()}
    assert {k.kind for k in keys} == {kind for kind, _ in lines}
    assert add_keys("", "", "x", keys, replace=False).split()[2::3] == [dict(lines)[k.kind] for k in keys]


def test_names_are_hashed_as_ssh_keygen_hashes_them(known_hosts, server):
    subprocess.run(["ssh-keygen", "-q", "-H", "-f", known_hosts], check=True, capture_output=True)

    entries = load([known_hosts])

    assert entries
    assert all(e.names.startswith("|1|") and e.covers(f"[127.0.0.1]:{server.port}") for e in entries)


def test_a_key_that_is_known_without_the_port_counts_as_it_does_for_ssh(server, config, known_hosts):
    known_hosts.write_text(server.known_hosts.replace(f"[127.0.0.1]:{server.port}", "127.0.0.1"))

    strictly = ["ssh", "-o", "StrictHostKeyChecking=yes", "-F", config, "node-1", "id", "-un"]
    assert subprocess.run(strictly, capture_output=True, text=True, check=True).stdout.strip() == server.user
    assert whoami(as_oneself(config)) == server.user


# ---- logins -----------------------------------------------------------------------------------------------------


def test_a_key_that_is_not_accepted_is_named(config, server, tmp_path):
    wrong = keygen(tmp_path / "wrong")
    config.write_text(config.read_text().replace(str(server.client_key), str(wrong)))

    with pytest.raises(HostAuthFailed, match="wrong") as caught:
        whoami(as_oneself(config))

    assert "ssh -v" in caught.value.remedy


def test_login_without_any_key_is_reported(config, server, tmp_path):
    config.write_text(config.read_text().replace(str(server.client_key), str(tmp_path / "none")))

    with pytest.raises(HostAuthFailed, match="no agent"):
        whoami(as_oneself(config))


@pytest.mark.parametrize("kind", ["ed25519", "rsa", "ecdsa"])
def test_a_passphrase_is_asked_for_once(config, server, tmp_path, kind):
    locked = keygen(tmp_path / "locked", passphrase="open sesame", kind=kind)
    accept(server, locked)
    config.write_text(config.read_text().replace(str(server.client_key), str(locked)))
    asked = []

    def ask(prompt):
        asked.append(prompt)
        return "open sesame"

    host = as_oneself(config, secrets=Secrets(ask))
    assert whoami(host) == server.user
    host.close()
    assert whoami(host) == server.user
    assert asked == [f"passphrase for {locked}"]


@pytest.mark.parametrize("answer", [None, "hunter2"])
def test_a_key_that_stays_locked_is_an_error_without_the_passphrase_in_it(config, server, tmp_path, answer):
    locked = keygen(tmp_path / "locked", passphrase="open sesame")
    config.write_text(config.read_text().replace(str(server.client_key), str(locked)))

    with pytest.raises(HostAuthFailed, match="passphrase") as caught:
        whoami(as_oneself(config, secrets=Secrets(answer and (lambda _: answer))))

    assert "hunter2" not in str(caught.value)


@contextmanager
def agent(directory, *keys):
    """An ssh-agent that holds keys; its socket."""
    path = directory / "agent"
    with subprocess.Popen([*TIED_TO_US, "ssh-agent", "-D", "-a", path], stdout=subprocess.DEVNULL) as process:
        try:
            wait_for("the agent", lambda: accepts_connections(path), timeout_s=10, pause_s=0.01, remedy="")
            env = {**os.environ, "SSH_AUTH_SOCK": str(path)}
            subprocess.run(["ssh-add", "-q", *keys], env=env, check=True, stdin=subprocess.DEVNULL)
            yield path
        finally:
            process.terminate()


@pytest.mark.parametrize("kind", ["ed25519", "rsa"])
def test_agent_key_logs_in(config, server, tmp_path, kind):
    mine, others = keygen(tmp_path / "mine", kind=kind), keygen(tmp_path / "others")
    accept(server, mine)
    with agent(tmp_path, others, mine) as path:
        text = config.read_text().replace("IdentityAgent none", f"IdentityAgent {path}")
        text = text.replace("IdentitiesOnly yes", "IdentitiesOnly no")
        config.write_text(text.replace(str(server.client_key), str(tmp_path / "none")))
        mine.unlink()

        assert whoami(as_oneself(config)) == server.user


def test_identities_only_limits_the_agents_keys(config, server, tmp_path):
    mine = keygen(tmp_path / "mine")
    accept(server, mine)
    with agent(tmp_path, mine) as path:
        text = config.read_text().replace("IdentityAgent none", f"IdentityAgent {path}")
        config.write_text(text.replace(str(server.client_key), str(tmp_path / "none")))

        with pytest.raises(HostAuthFailed, match="no agent"):
            whoami(as_oneself(config))


@pytest.mark.parametrize("here", ["the public half", "the public half, by its name", "a locked file"])
def test_agent_key_is_matched_by_its_local_file(config, server, tmp_path, here):
    mine, others = keygen(tmp_path / "mine"), keygen(tmp_path / "others")
    accept(server, mine)
    with agent(tmp_path, others, mine) as path:
        if here == "a locked file":
            subprocess.run(["ssh-keygen", "-q", "-p", "-N", "open sesame", "-f", mine], check=True, capture_output=True)
            mine.with_suffix(".pub").unlink()
        else:
            mine.unlink()
        named = mine.with_suffix(".pub") if here.endswith("name") else mine
        text = config.read_text().replace("IdentityAgent none", f"IdentityAgent {path}")
        config.write_text(text.replace(str(server.client_key), str(named)))

        assert whoami(as_oneself(config)) == server.user


@pytest.mark.parametrize("where", ["beside the key", "by CertificateFile", "for a key of the agent", "in the agent"])
def test_certificate_logs_in_where_only_its_ca_is_known(config, server, tmp_path, where):
    authority, mine = keygen(tmp_path / "authority"), keygen(tmp_path / "mine")
    sign = ["ssh-keygen", "-q", "-s", authority, "-I", "me", "-n", server.user, mine.with_suffix(".pub")]
    subprocess.run(sign, check=True)
    with server.authorized_keys.open("a") as file:
        file.write(f"cert-authority {authority.with_suffix('.pub').read_text()}")
    text = config.read_text().replace(str(server.client_key), str(mine))
    if where == "by CertificateFile":
        (tmp_path / "mine-cert.pub").rename(tmp_path / "elsewhere.pub")
        text += f"  CertificateFile {tmp_path}/elsewhere.pub\n"
    if where.endswith("agent"):
        with agent(tmp_path, mine) as path:
            mine.unlink()
            if where == "in the agent":
                (tmp_path / "mine-cert.pub").unlink()
                text = text.replace("IdentitiesOnly yes", "IdentitiesOnly no")
            config.write_text(text.replace("IdentityAgent none", f"IdentityAgent {path}"))
            assert whoami(as_oneself(config)) == server.user
    else:
        config.write_text(text)
        assert whoami(as_oneself(config)) == server.user


def test_unknown_certificate_does_not_prevent_login_with_its_key(config, server, tmp_path):
    authority, mine = keygen(tmp_path / "authority"), keygen(tmp_path / "mine")
    subprocess.run(["ssh-keygen", "-q", "-s", authority, "-I", "me", mine.with_suffix(".pub")], check=True)
    accept(server, mine)
    config.write_text(config.read_text().replace(str(server.client_key), str(mine)))

    assert whoami(as_oneself(config)) == server.user


def test_too_many_keys_are_reported_as_the_cause(config, server, tmp_path):
    with agent(tmp_path, *(keygen(tmp_path / f"k{n}") for n in range(7))) as path:
        text = config.read_text().replace("IdentityAgent none", f"IdentityAgent {path}")
        config.write_text(text.replace("IdentitiesOnly yes", "IdentitiesOnly no"))

        with pytest.raises(HostAuthFailed, match="MaxAuthTries") as caught:
            whoami(as_oneself(config))

    assert "IdentitiesOnly yes" in caught.value.remedy


# ---- ways -------------------------------------------------------------------------------------------------------


def test_each_jump_host_key_is_checked(server, other_server, tmp_path, known_hosts):
    config = tmp_path / "jumps"
    config.write_text(
        server.ssh_config(known_hosts, alias="first second")
        + other_server.ssh_config(known_hosts, alias="node-1")
        + "  ProxyJump first,second\n"
    )

    with pytest.raises(HostKeyUnknown, match="node-1"):
        whoami(as_oneself(config))
    known_hosts.write_text(server.known_hosts + other_server.known_hosts)
    host = as_oneself(config)
    assert whoami(host) == other_server.user
    assert host.run(["printenv", "SSH_CONNECTION"], timeout_s=LONG_S).text.endswith(str(other_server.port))
    known_hosts.write_text(other_server.known_hosts)
    with pytest.raises(HostKeyUnknown, match="first"):
        whoami(as_oneself(config))


def test_proxy_command_can_make_the_connection(server, tmp_path, known_hosts):
    config = tmp_path / "proxied"
    relay = f"ssh -F {tmp_path}/relay -W %h:%p relay"
    (tmp_path / "relay").write_text(server.ssh_config(known_hosts))
    config.write_text(server.ssh_config(known_hosts, alias="node-1") + f"  ProxyCommand {relay}\n")

    host = as_oneself(config)

    assert whoami(host) == server.user
    host.close()


def test_proxy_command_socket_can_be_closed_by_several_threads():
    with ThreadPoolExecutor(4) as threads:
        for _ in range(100):
            sock, together = ProxyCommandSocket("cat"), threading.Barrier(4)
            closed = [threads.submit(lambda s=sock, b=together: (b.wait(), s.close())) for _ in range(4)]
            for future in closed:
                future.result()


def test_failing_proxy_command_is_quoted(server, tmp_path, known_hosts):
    config = tmp_path / "proxied"
    config.write_text(
        server.ssh_config(known_hosts, alias="node-1") + "  ProxyCommand sh -c 'echo no way to %h >&2; exit 1'\n"
    )

    with pytest.raises(HostUnreachable, match=r"no way to 127\.0\.0\.1"):
        whoami(as_oneself(config))


# ---- connections that break -------------------------------------------------------------------------------------


def test_lost_connection_is_not_mistaken_for_the_commands_exit(server, host):
    started = threading.Event()
    cutter = threading.Thread(target=lambda: started.wait(LONG_S) and server.cut())
    cutter.start()

    with pytest.raises(HostConnectionLost):
        host.run(["sh", "-c", "echo started; sleep 20"], timeout_s=LONG_S, on_line=lambda _: started.set())
    cutter.join()

    assert whoami(host) == server.user


def test_broken_idle_connection_is_reopened(server, host):
    before = set(server.sessions())  # of tests before, which have not ended yet
    whoami(host)
    ours = set(server.sessions()) - before
    server.cut()

    assert whoami(host) == server.user
    assert len(ours) == 1
    assert set(server.sessions()) - before - ours


def test_eof_after_the_command_exited_does_not_close_the_connection(server, host):
    before = set(server.sessions())
    with host.transport._channel(time.monotonic() + LONG_S) as channel:
        channel.exec_command("true")
        assert channel.recv_exit_status() == 0
    whoami(host)  # the server has forgotten the channel by now
    connection = set(server.sessions()) - before
    late = paramiko.Message()  # as from a thread that was held up inside `shutdown_write`
    late.add_byte(paramiko.common.cMSG_CHANNEL_EOF)
    late.add_int(channel.remote_chanid)

    channel.transport._send_user_message(late)

    whoami(host)
    assert set(server.sessions()) - before == connection


def test_one_connection_serves_many_commands_at_once(server, host):
    before = set(server.sessions())  # of tests before, which have not ended yet
    whoami(host)
    threads = [threading.Thread(target=whoami, args=(host,)) for _ in range(20)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()

    assert len(set(server.sessions()) - before) == 1
