"""The machine behind an SSH connection is the node that is meant, or nothing runs there."""

import json
from hashlib import sha256
from pathlib import Path
from types import SimpleNamespace

import paramiko
import pytest

from orchestrator.cli.main import main
from orchestrator.cluster.connection import ConnectionSettings
from orchestrator.cluster.inventory import save_nodes
from orchestrator.cluster.recognition import recognize
from orchestrator.engine.plan import Lane, Plan, Step, StepParams, Wave
from orchestrator.errors import ApiUnreachable, BadUsage, OtherMachine
from orchestrator.kube.kubeconfig import Choice
from orchestrator.kube.model import Node, NodeAddress
from orchestrator.operations import App
from tests.fakes import wire
from tests.fakes.api import Api
from tests.fakes.hosts import settings
from tests.fakes.sink import Recorder
from tests.fakes.sshd import FakeSshd

HERE = Path("/proc/sys/kernel/random/boot_id").read_text().strip()
CA_SHA256 = sha256(b"ours").hexdigest()


@pytest.fixture
def server(tmp_path, monkeypatch):
    """An SSH server on this machine, to which `Host node-1` leads."""
    monkeypatch.setenv("HOME", str(tmp_path))
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / "state"))
    monkeypatch.delenv("SSH_AUTH_SOCK", raising=False)
    (tmp_path / ".ssh").mkdir(mode=0o700)
    key = paramiko.ECDSAKey.generate()
    key.write_private_key_file(tmp_path / ".ssh/id_ecdsa")
    with FakeSshd(accepts={key.asbytes()}) as made:
        (tmp_path / ".ssh/config").write_text(settings("node-1", made.port))
        (tmp_path / ".ssh/known_hosts").write_text(made.known)
        yield made


@pytest.fixture
def cluster(server, tmp_path, monkeypatch):
    """Starts an API server with node-1, which reports a boot ID."""
    started = []

    def start(boot_id):
        node = wire.node("node-1")
        node["status"]["nodeInfo"]["bootID"] = boot_id
        node["status"]["addresses"] = [{"type": "InternalIP", "address": "198.18.0.11"}]
        api = Api(nodes=[node])
        api.__enter__()
        started.append(api)
        monkeypatch.setenv("KUBECONFIG", str(api.kubeconfig(tmp_path)))

    yield start
    for api in started:
        api.__exit__(None, None, None)


def test_nothing_runs_on_a_machine_of_another_cluster(server, cluster, tmp_path):
    cluster("another")
    host = App(ConnectionSettings(), Recorder()).host("node-1")

    with pytest.raises(OtherMachine, match=r"127\.0\.0\.1 is not node-1 of this cluster") as caught:
        host.run(["touch", str(tmp_path / "changed")], timeout_s=30.0)
    with pytest.raises(OtherMachine):
        host.with_sftp(lambda files: files.make_directory(str(tmp_path / "changed"), 0o700), silence_s=30.0)

    assert not (tmp_path / "changed").exists()
    assert "`Host node-1`" in caught.value.remedy
    assert "198.18.0.11" in caught.value.remedy


def test_recognizing_a_host_needs_no_command_of_its_own(server, cluster):
    cluster(HERE)
    host = App(ConnectionSettings(), Recorder()).host("node-1")

    texts = [host.run(["echo", word], timeout_s=30.0).text for word in ("one", "two")]

    assert texts == ["one", "two"]
    assert len(server.commands) == 2


def test_hosts_check_names_another_machine_and_the_address_that_is_used(server, cluster, capsys):
    found = []
    for boot_id in (HERE, "another"):
        cluster(boot_id)
        with pytest.raises(SystemExit) as ended:
            main(["hosts", "check", "-o", "json"])
        (host,) = json.loads(capsys.readouterr().out)["hosts"]
        found.append((ended.value.code, host["via"], "is not node-1 of this cluster" in host["error"]))

    assert found == [(0, "ssh 127.0.0.1", False), (11, "ssh 127.0.0.1", True)]


@pytest.mark.parametrize("noted", [{}, {"authority": CA_SHA256}], ids=["by an older version", "with its authority"])
def test_a_run_belongs_to_its_cluster_and_not_to_a_new_one_at_the_same_url(noted):
    run = SimpleNamespace(
        run="drain-1", meta={"server": "https://lab:6443", **noted}, plan=Plan("drain", "drain n", ())
    )
    app = App(ConnectionSettings(), Recorder())

    app.session = SimpleNamespace(server="https://lab:6443", ca_sha256=CA_SHA256, choice=Choice((), "", "", ""))
    app.use_cluster_of_run(run)

    app.session.ca_sha256 = sha256(b"new").hexdigest()
    if noted:
        with pytest.raises(BadUsage, match=r"drain-1 .*https://lab:6443.* CA"):
            app.use_cluster_of_run(run)
    else:
        app.use_cluster_of_run(run)


# ---- a host in another boot -------------------------------------------------------------------------------------


def node(name, boot_id, address="198.18.0.11"):
    addresses = (NodeAddress("InternalIP", address), NodeAddress("InternalIP", "fd00::11"))
    return Node(name, "", "", unschedulable=False, ready=True, boot_id=boot_id, addresses=addresses)


def app(*nodes, ca_sha256=CA_SHA256):
    """The cluster, whose API server is down if there are not nodes."""

    def listed():
        if not nodes:
            raise ApiUnreachable("no answer", remedy="wait")
        return nodes

    session = SimpleNamespace(server="https://cluster:6443", ca_sha256=ca_sha256)
    return SimpleNamespace(read_client=SimpleNamespace(nodes=listed), session=session)


def recognize_in(app, machine, boot_id):
    recognize(app.session, lambda: app.read_client.nodes(), machine, boot_id)  # noqa: PLW0108


def host(name, ca_sha256=CA_SHA256, place="ssh 198.18.3.13"):
    """The host of node-1, with its own name and its CA."""
    answer = SimpleNamespace(text=f"{name}\n{ca_sha256}  /etc/kubernetes/pki/ca.crt")
    return SimpleNamespace(name="node-1", transport=SimpleNamespace(description=place), run=lambda *_, **__: answer)


@pytest.mark.parametrize(
    ("nodes", "name"),
    [
        ([node("node-1", "old")], "node-1"),
        ([node("node-1", "new")], "any"),
        ([node("node-1", "old"), node("node-2", "new")], "node-1"),
        ([node("node-1", "old")], "other-than-the-node"),
    ],
    ids=["before its kubelet reports", "after that", "in containers of one kernel", "with a node name of its own"],
)
def test_a_node_that_has_booted_is_recognized(nodes, name):
    recognize_in(app(*nodes), host(name), "new")


def test_a_control_plane_that_has_booted_is_recognized_without_waiting_for_the_api():
    session = SimpleNamespace(ca_sha256=CA_SHA256)

    recognize_in(SimpleNamespace(session=session), host("node-1"), "new")


@pytest.mark.parametrize(
    ("nodes", "found", "why"),
    [
        ([node("node-1", "old"), node("node-2", "new")], host("node-2"), "it is node-2"),
        ([node("node-1", "old"), node("node-2", "old")], host("node-2"), "it is node-2"),
        ([node("node-1", "old"), node("node-2", "new")], host("renamed"), "it is node-2"),
        ([node("node-1", "old")], host("node-1", "another"), "different cluster"),
        ([node("node-1", "old")], host("node-1", ""), "different cluster"),
    ],
    ids=["another node", "another that has booted, too", "by its boot ID", "another cluster", "no node at all"],
)
def test_another_machine_is_named(nodes, found, why):
    with pytest.raises(OtherMachine, match=f"198.18.3.13 is not node-1 .*{why}"):
        recognize_in(app(*nodes), found, "new")


@pytest.mark.parametrize(
    ("place", "remedy"),
    [
        ("ssh 198.18.0.11", "VPN"),
        ("ssh fd00::11", "VPN"),
        ("this machine", "--context"),
        ("docker exec node-1", "DOCKER_HOST"),
    ],
)
def test_hint_points_to_the_likely_mistake(place, remedy):
    with pytest.raises(OtherMachine) as caught:
        recognize_in(app(node("node-1", "old")), host("node-1", "another", place), "new")

    assert remedy in caught.value.remedy


def test_saved_node_list_is_used_while_the_api_is_down(tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path))
    down = app()
    save_nodes(down.session, [node("node-1", "old"), node("node-2", "new")])

    recognize_in(down, host("node-1"), "newest")
    with pytest.raises(OtherMachine, match="it is node-2"):
        recognize_in(down, host("node-2"), "new")
    with pytest.raises(OtherMachine, match="different cluster") as caught:
        recognize_in(down, host("node-1", "another"), "newest")
    assert "rm /" in caught.value.remedy


def test_host_with_an_unreadable_ca_is_accepted_while_the_api_is_down(tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path))
    for down in (app(), app(ca_sha256="")):
        save_nodes(down.session, [node("node-1", "old")])

    recognize_in(app(), host("node-1", ""), "new")
    recognize_in(app(ca_sha256=""), host("node-1"), "new")
    with pytest.raises(OtherMachine):
        recognize_in(app(ca_sha256=""), host("elsewhere", ""), "new")


def test_a_resumed_run_recognizes_the_hosts_that_it_noted(server, cluster):
    cluster("another")
    app = App(ConnectionSettings(), Recorder())
    app.read_client.nodes()
    step = Step("1/node-1/hold", "packages.hold", "node-1", StepParams(address="198.18.0.11"), 60.0)
    plan = Plan("release", "release run-1", (Wave((Lane("node-1", (step,)),)),))

    app.use_cluster_of_run(SimpleNamespace(run="run-2", meta={"server": app.session.server}, plan=plan))

    with pytest.raises(OtherMachine):
        app.host("node-1").run(["true"], timeout_s=30.0)
