"""`hosts check` and `hosts trust`, from their arguments to their exit codes."""

import json
import socket
from pathlib import Path
from types import SimpleNamespace

import paramiko
import pytest

from orchestrator.cli.main import main
from orchestrator.cluster.connection import ConnectionSettings
from orchestrator.commands.hosts import command as reach
from orchestrator.commands.hosts import output
from orchestrator.engine.clock import SystemClock
from orchestrator.engine.host import HostCheck
from orchestrator.errors import ApiUnreachable, BadUsage, HostKeyChanged, HostUnreachable
from orchestrator.kube.model import Node, NodeAddress
from orchestrator.operations import App
from orchestrator.transport.config import SshConfig
from orchestrator.transport.known_hosts import HostKey, key_states, parse
from orchestrator.transport.locate import ContainerLocation, SshLocation
from orchestrator.transport.pool import HostPool
from orchestrator.transport.secrets import Secrets
from tests.fakes import wire
from tests.fakes.api import Api
from tests.fakes.hosts import settings
from tests.fakes.sink import Recorder
from tests.fakes.sshd import FakeSshd
from tests.fakes.terminal import terminal


@pytest.fixture(autouse=True)
def home(tmp_path, monkeypatch):
    monkeypatch.setenv("HOME", str(tmp_path))
    monkeypatch.setenv("KUBECONFIG", str(tmp_path / "no-kubeconfig"))
    monkeypatch.delenv("SSH_AUTH_SOCK", raising=False)
    (tmp_path / ".ssh").mkdir(mode=0o700)
    return tmp_path


@pytest.fixture
def key(home):
    made = paramiko.ECDSAKey.generate()
    made.write_private_key_file(home / ".ssh" / "id_ecdsa")
    return made


@pytest.fixture
def server(home, key):
    with FakeSshd(accepts={key.asbytes()}) as made:
        (home / ".ssh/config").write_text(settings("node-1", made.port))
        yield made


@pytest.fixture
def known_hosts(home):
    return home / ".ssh" / "known_hosts"


def orchestrator(capsys, *words):
    """Return the exit code, stdout and stderr."""
    with pytest.raises(SystemExit) as ended:
        main(["hosts", *words])
    return ended.value.code, *capsys.readouterr()


def test_an_unknown_host_is_trusted_and_then_checked(server, known_hosts, capsys):
    code, out, _ = orchestrator(capsys, "check", "node-1")
    assert (code, "orchestrator hosts trust node-1" in out) == (11, True)

    code, out, err = orchestrator(capsys, "trust", "node-1", "--yes")
    assert (code, str(known_hosts) in out) == (0, True)
    assert "new     ecdsa-sha2-nistp256  SHA256:" in err
    assert known_hosts.read_text() == server.known
    assert known_hosts.stat().st_mode & 0o777 == 0o600

    code, out, _ = orchestrator(capsys, "check", "node-1", "-o", "json")
    (host,) = json.loads(out)["hosts"]
    assert (code, host["reached"], host["root"], host["error"]) == (0, True, "is root", "")
    assert host["latencyS"] > 0


def test_the_suggested_command_trusts_a_host_on_a_custom_port(server, home, known_hosts, capsys):
    (home / ".ssh/config").write_text(f"IdentityFile {home}/.ssh/id_ecdsa\n")
    named = f"127.0.0.1:{server.port}"

    _, out, _ = orchestrator(capsys, "check", f"root@{named}", "-o", "json")
    (host,) = json.loads(out)["hosts"]
    command = host["remedy"].partition("orchestrator hosts ")[2]
    assert (host["name"], command) == (named, f"trust {named}")
    assert orchestrator(capsys, *command.split(), "--yes")[0] == 0

    assert orchestrator(capsys, "check", f"root@{named}")[0] == 0


def test_a_file_that_ssh_refuses_is_one_error_and_not_one_for_each_host(home, capsys):
    (home / ".ssh/config").write_text("Host node-*\n Foo bar\n")

    code, out, err = orchestrator(capsys, "check", "node-1", "node-2")

    assert (code, out) == (2, "")
    assert err.count("line 2") == 1


def test_nothing_is_trusted_without_confirmation(server, known_hosts, capsys):
    code, _, err = orchestrator(capsys, "trust", "node-1")

    assert code == 20
    assert "SHA256:" in err
    assert "--yes" in err
    assert not known_hosts.exists()
    assert server.commands == []


def test_a_known_key_needs_no_confirmation(server, known_hosts, capsys):
    known_hosts.write_text(server.known)

    code, out, _ = orchestrator(capsys, "trust", "node-1")

    assert (code, str(known_hosts) in out) == (0, False)
    assert known_hosts.read_text() == server.known


@pytest.mark.parametrize("flags", [("--accept", "HostKeyChanged"), ("--replace",)])
def test_a_changed_key_is_replaced_only_if_that_is_accepted(server, known_hosts, capsys, flags):
    known_hosts.write_text(f"# mine\n{server.known}")
    server.keys = [paramiko.ECDSAKey.generate()]

    code, _, err = orchestrator(capsys, "trust", "node-1", "--yes")
    assert (code, "HostKeyChanged" in err) == (11, True)

    code, out, _ = orchestrator(capsys, "trust", "node-1", "--yes", *flags, "-o", "json")
    assert (code, json.loads(out)["keys"][0]["state"]) == (0, "changed")
    assert known_hosts.read_text() == f"# mine\n{server.known}"


def test_a_revoked_key_is_never_trusted(server, known_hosts, capsys):
    known_hosts.write_text(f"@revoked * {server.known.split(' ', 1)[1]}")

    code, _, err = orchestrator(capsys, "trust", "node-1", "--yes", "--accept", "HostKeyChanged")

    assert (code, "revoked" in err) == (11, True)


@pytest.mark.parametrize(
    "words",
    [
        ["trust"],
        ["trust", "node-1", "--all"],
        ["trust", "node-1", "--accept", "Anything"],
        ["check", "node-1", "-l", "zone=a"],
        ["check", "-l", "not a selector"],
    ],
)
def test_invalid_arguments_are_refused(words, capsys):
    assert orchestrator(capsys, *words)[0] == 2


@pytest.mark.parametrize(
    ("flags", "selected"),
    [
        (["--all"], ["node-1", "node-2"]),
        (["-l", "zone=a"], ["node-1"]),
        (["--all", "--skip-node", "node-2"], ["node-1"]),
    ],
)
@pytest.mark.slow
def test_nodes_are_selected_by_label_or_all(server, home, monkeypatch, capsys, flags, selected):
    (home / ".ssh/config").write_text(settings("node-*", server.port))
    nodes = [wire.node("node-1"), wire.node("node-2")]
    for each, zone in zip(nodes, "ab", strict=True):
        each["metadata"]["labels"] = {"zone": zone}
        each["status"]["addresses"] = [{"type": "InternalIP", "address": "127.0.0.1"}]

    with Api(nodes=nodes) as api:
        monkeypatch.setenv("KUBECONFIG", str(api.kubeconfig(home)))
        _, trusted, _ = orchestrator(capsys, "trust", *flags, "--yes", "-o", "json")
        _, checked, _ = orchestrator(capsys, "check", *flags, "-o", "json")
        with pytest.raises(SystemExit):
            main(["unmanaged", *flags, "-o", "json"])

    assert [key["host"] for key in json.loads(trusted)["keys"]] == selected
    assert [host["name"] for host in json.loads(checked)["hosts"]] == selected
    assert json.loads(capsys.readouterr().out)["nodes"] == ([] if flags == ["--all"] else selected)


def test_hosts_check_screen(screen):
    hosts = [
        HostCheck("cp-1", "ssh ops@10.0.0.11", "ops", "sudo without a password", systemd=True, latency_s=0.012),
        HostCheck("cp-2", "ssh ann@10.0.0.12", "ann", latency_s=0.2, error="cp-2: no sudo", remedy="one\ntwo"),
        HostCheck("node-1", "ssh ops@10.0.0.21", error="node-1: no route to host", remedy="check that it is on"),
    ]

    with terminal():
        assert output.checked(hosts) + "\n" == screen


# ---- the use cases ----------------------------------------------------------------------------------------------


def app(*nodes, error=None, ssh=False):
    def listed():
        if error:
            raise error
        return nodes

    made = App(ConnectionSettings(ssh=ssh), Recorder())
    made.read_client = SimpleNamespace(nodes=listed)
    return made


def node(name, **what):
    return Node(name, "uid", "1", unschedulable=False, ready=True, **what)


def test_the_default_is_all_nodes_and_names_need_not_be_nodes():
    cluster = app(
        node("n1", addresses=(NodeAddress("InternalIP", "10.0.0.1"),)), node("k", provider_id="kind://docker/kind/k")
    )

    assert reach.locate_hosts(cluster, ()).locations == (
        SshLocation("n1", "10.0.0.1"),
        ContainerLocation("docker", "k"),
    )
    assert reach.locate_hosts(cluster, ("node/n1", "bastion", "n1")).locations == (
        SshLocation("n1", "10.0.0.1"),
        SshLocation("bastion", ""),
    )


def test_kind_nodes_are_reached_over_ssh_on_request():
    kind = node("k", provider_id="kind://docker/kind/k", addresses=(NodeAddress("InternalIP", "10.0.0.2"),))

    assert reach.locate_hosts(app(kind, ssh=True), ()).locations == (SshLocation("k", "10.0.0.2"),)


def test_the_command_that_accepts_a_key_has_the_options_with_which_the_host_is_found(server, capsys):
    options = ["--kubeconfig", "/a b", "--context", "x", "--ssh"]

    _, out, _ = orchestrator(capsys, "check", "node-1", "-o", "json", *options)

    (host,) = json.loads(out)["hosts"]
    assert host["remedy"].endswith("orchestrator hosts trust node-1 --kubeconfig '/a b' --context x --ssh")


def test_other_hosts_are_trusted_if_one_is_unreachable(server, known_hosts, home, nobody, capsys):
    (home / ".ssh/config").write_text(settings("node-1", server.port) + settings("node-2", nobody))

    code, out, err = orchestrator(capsys, "trust", "node-1", "node-2", "--yes")

    assert (code, str(known_hosts) in out, "node-2" in err) == (11, True, True)
    assert known_hosts.read_text() == server.known


def test_nothing_is_trusted_if_all_hosts_are_unreachable(home, known_hosts, nobody, capsys):
    (home / ".ssh/config").write_text(settings("node-1", nobody) + settings("node-2", nobody))

    code, out, err = orchestrator(capsys, "trust", "node-1", "node-2", "--yes")

    assert (code, out) == (11, "")
    assert "node-1" in err
    assert "node-2" in err


def test_named_hosts_do_not_need_the_api():
    gone = app(error=ApiUnreachable("connection refused", remedy="wait"))

    located = reach.locate_hosts(gone, ("n1",))

    assert located.locations == (SshLocation("n1", ""),)
    assert "connection refused" in located.api_problem
    with pytest.raises(ApiUnreachable):
        reach.locate_hosts(gone, ())


@pytest.fixture
def pool(home):
    with HostPool(SshConfig(home / ".ssh/config", None), Secrets(), SystemClock(), retry_timeout_s=0.0) as made:
        yield made


@pytest.fixture
def nobody():
    with socket.create_server(("127.0.0.1", 0)) as closed:
        return closed.getsockname()[1]


def test_other_hosts_are_checked_if_one_is_unreachable(server, known_hosts, home, pool, nobody):
    known_hosts.write_text(server.known)
    (home / ".ssh/config").write_text(settings("node-1", server.port) + settings("node-2", nobody))
    with HostPool(SshConfig(home / ".ssh/config", None), Secrets(), SystemClock(), retry_timeout_s=0.0) as hosts:
        found = reach.check(hosts, [SshLocation("node-2", ""), SshLocation("node-1", "")], at_once=2)

        assert [(h.name, bool(h.error)) for h in found] == [("node-2", True), ("node-1", False)]
        assert found[0].latency_s is None
        shown, away = reach.read_keys(hosts, [SshLocation("node-1", ""), SshLocation("node-2", "")], replacing=False)
        assert [host.location.alias for host in shown] == ["node-1"]
        assert isinstance(away, HostUnreachable)


def test_a_host_without_root_access_is_reached_but_fails(server, known_hosts, home):
    known_hosts.write_text(server.known)
    (home / ".ssh/config").write_text(settings("node-1", server.port).replace("User root", "User ann"))
    (home / "id").write_text("#!/bin/sh\necho ann\n")
    (home / "id").chmod(0o755)
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("PATH", f"{home}:/usr/bin:/bin")
        (home / "sudo").write_text("#!/bin/sh\nexit 1\n")
        (home / "sudo").chmod(0o755)
        with HostPool(SshConfig(home / ".ssh/config", None), Secrets(), SystemClock(), retry_timeout_s=0.0) as hosts:
            (found,) = reach.check(hosts, [SshLocation("node-1", "")], at_once=1)

    assert (found.user, found.root) == ("ann", "")
    assert found.latency_s is not None
    assert "sudo" in found.error


def test_containers_have_no_keys(pool):
    with pytest.raises(BadUsage, match="kind-worker"):
        reach.read_keys(pool, [ContainerLocation("docker", "kind-worker")], replacing=False)


def test_failures_of_several_hosts_are_all_named(server, known_hosts, home):
    known_hosts.write_text(server.known.replace("[127.0.0.1]", "[127.0.0.*]"))
    server.keys = [paramiko.ECDSAKey.generate()]
    (home / ".ssh/config").write_text(settings("node-*", server.port))
    hosts = HostPool(SshConfig(home / ".ssh/config", None), Secrets(), SystemClock(), retry_timeout_s=0.0)

    with pytest.raises(HostKeyChanged, match="node-1") as caught:
        reach.read_keys(hosts, [SshLocation("node-1", ""), SshLocation("node-2", "")], replacing=False)

    assert "node-2" in caught.value.__notes__[0]


def test_keys_are_refused_without_a_known_hosts_file(server, home):
    (home / ".ssh/config").write_text(settings("node-1", server.port, UserKnownHostsFile="none"))
    with (
        HostPool(SshConfig(home / ".ssh/config", None), Secrets(), SystemClock(), retry_timeout_s=0.0) as hosts,
        pytest.raises(BadUsage, match="UserKnownHostsFile"),
    ):
        reach.read_keys(hosts, [SshLocation("node-1", "")], replacing=False)


def test_both_commands_refuse_dev_null_as_known_hosts(server, home, capsys):
    (home / ".ssh/config").write_text(settings("node-1", server.port, UserKnownHostsFile="/dev/null"))

    code, out, _ = orchestrator(capsys, "check", "node-1")
    assert code == 11
    assert "/dev/null" in out

    code, _, err = orchestrator(capsys, "trust", "node-1", "--yes")
    assert (code, "/dev/null" in err) == (2, True)
    assert Path("/dev/null").is_char_device()


def test_an_additional_key_type_is_new_if_another_is_known():
    ed, rsa, other = (HostKey(k, b) for k, b in (("a", b"1"), ("b", b"2"), ("a", b"3")))
    entries = parse("h a MQ==\n", "kh")

    assert key_states(entries, "h", "h", [ed, rsa], replace=False) == {ed: "known", rsa: "new"}
    assert key_states(entries, "h", "h", [other, rsa], replace=True) == {other: "changed", rsa: "changed"}
    with pytest.raises(HostKeyChanged):
        key_states(entries, "h", "h", [rsa], replace=False)


# ---- `etcd status`, which finds hosts without the API -------------------------------------------------------------


def etcd_status(capsys, *words):
    with pytest.raises(SystemExit) as ended:
        main(["etcd", "status", *words])
    return ended.value.code, *capsys.readouterr()


def test_via_needs_no_kubeconfig(server, capsys):
    code, out, err = etcd_status(capsys, "--via", "node-1", "--ssh")

    assert code == 11
    assert f"[127.0.0.1]:{server.port}" in out
    assert "KUBECONFIG" not in err


def test_without_via_a_missing_kubeconfig_is_the_error(server, capsys):
    code, out, err = etcd_status(capsys)

    assert (code, out) == (12, "")
    assert "kubeconfig" in err
    assert "--via" in err


def test_an_unknown_context_is_an_error_even_with_via(server, home, capsys):
    (home / "no-kubeconfig").write_text("current-context: a\ncontexts: [{name: a, context: {cluster: a}}]\n")

    code, out, err = etcd_status(capsys, "--via", "node-1", "--context", "b")

    assert (code, out) == (2, "")
    assert "context" in err


def test_via_does_not_run_credential_plugins(server, home, capsys):
    plugin = {"apiVersion": "client.authentication.k8s.io/v1", "command": "touch", "args": [str(home / "called")]}
    config = {
        "current-context": "a",
        "contexts": [{"name": "a", "context": {"cluster": "a", "user": "a"}}],
        "clusters": [{"name": "a", "cluster": {"server": "https://127.0.0.1:1"}}],
        "users": [{"name": "a", "user": {"exec": plugin}}],
    }
    (home / "no-kubeconfig").write_text(json.dumps(config))

    code, out, _ = etcd_status(capsys, "--via", "node-1")

    assert (code, "node-1" in out) == (11, True)
    assert not (home / "called").exists()
