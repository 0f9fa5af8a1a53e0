"""The node list that each command saves, and what is known by it while the API server is down."""

import json
import stat
from dataclasses import replace
from types import SimpleNamespace

import pytest

from orchestrator.cluster import inventory
from orchestrator.cluster.cached import load_cached_cluster
from orchestrator.cluster.client import ReadClient
from orchestrator.errors import ApiUnreachable
from orchestrator.maintenance.backups import offline_etcd as offline
from tests.fakes import wire
from tests.fakes.api import Api
from tests.fakes.sink import Recorder
from tests.fakes.site_world import Desk

SERVER = "https://api.example.org:6443"
PLANE = inventory.node_at("cp-1", "198.18.0.11", "kind://docker/lab/cp-1", control_plane=True)
WORKER = inventory.node_at("node-1", "198.18.0.21", control_plane=False)


@pytest.fixture
def session(tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / "state"))
    return SimpleNamespace(server=SERVER, ca_sha256="ab" * 32)


@pytest.fixture
def desk(tmp_path, session):
    """Three control plane nodes, whose API servers are down."""
    made = Desk(tmp_path, planes=3, workers=1)
    made.app.session = SimpleNamespace(server=SERVER, ca_sha256=made.site.ca_sha256)
    made.app.machines = made.app.reader.machines
    for machine in made.site.planes():
        machine.components.pop("kube-apiserver")
    return made


def save(desk, *names, planes=("cp-1", "cp-2", "cp-3")):
    """The node list as a command saved it."""
    found = [inventory.node_at(n, desk.site.machines[n].address, control_plane=n in planes) for n in names]
    inventory.save_nodes(desk.app.session, found)


# ---- the file --------------------------------------------------------------------------------------------------------


def test_the_saved_list_is_found_again_by_server_and_ca(session):
    inventory.save_nodes(session, [PLANE, WORKER])

    assert inventory.saved_nodes(session) == (PLANE, WORKER)
    assert inventory.saved_nodes(SimpleNamespace(server=SERVER, ca_sha256="cd" * 32)) == ()
    assert inventory.saved_nodes(SimpleNamespace(server="https://other:6443", ca_sha256=session.ca_sha256)) == ()


def test_file_is_private_and_has_name_address_role_and_provider_id(session, tmp_path):
    inventory.save_nodes(session, [PLANE, WORKER])

    [path] = (tmp_path / "state/orchestrator/clusters").iterdir()
    assert stat.S_IMODE(path.stat().st_mode) == 0o600
    assert json.loads(path.read_text()) == {
        "server": SERVER,
        "nodes": [
            {
                "name": "cp-1",
                "address": "198.18.0.11",
                "role": "control-plane",
                "provider_id": "kind://docker/lab/cp-1",
            },
            {"name": "node-1", "address": "198.18.0.21", "role": "worker", "provider_id": ""},
        ],
    }


def test_the_file_is_written_only_when_the_list_changed(session):
    inventory.save_nodes(session, [PLANE])
    before = inventory.path_of(session).stat()

    inventory.save_nodes(session, [replace(PLANE, ready=True, kubelet_version="v1.37.2")])
    assert inventory.path_of(session).stat().st_ino == before.st_ino

    inventory.save_nodes(session, [PLANE, WORKER])
    assert inventory.path_of(session).stat().st_ino != before.st_ino


def test_a_directory_that_cannot_be_written_does_not_fail_the_command(session, tmp_path):
    (tmp_path / "state").write_text("a file")

    inventory.save_nodes(session, [PLANE])

    assert inventory.saved_nodes(session) == ()


@pytest.mark.parametrize("content", [b"", b"{", b'{"server": 1}', b'{"server": "a", "nodes": [{}]}'])
def test_damaged_file_is_ignored_and_replaced(session, content):
    inventory.save_nodes(session, [PLANE])
    inventory.path_of(session).write_bytes(content)

    assert inventory.saved_nodes(session) == ()
    inventory.save_nodes(session, [PLANE])
    assert inventory.saved_nodes(session) == (PLANE,)


def test_nothing_is_saved_without_a_kubeconfig(session):
    assert inventory.saved_nodes(SimpleNamespace(server="", ca_sha256="")) == ()


def test_every_read_of_the_full_node_list_saves_it(tmp_path, monkeypatch, clock):
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / "state"))
    with Api(nodes=[wire.node("n1", labels={"role": "x"})]) as api:
        session = api.session(tmp_path)
        reader = ReadClient(session, clock, Recorder(), machines=None)

        assert [node.name for node in reader.nodes("role=x")] == ["n1"]
        assert inventory.saved_nodes(session) == ()

        assert [node.name for node in reader.nodes()] == ["n1"]
        assert inventory.saved_nodes(session) == (inventory.node_at("n1", "", control_plane=False),)


# ---- etcd, while the API server is down ------------------------------------------------------------------------------


def test_control_plane_nodes_are_those_of_the_saved_list_and_the_snapshot_reports_the_clusters_name(desk):
    save(desk, "cp-1", "cp-2", "cp-3", "node-1")
    desk.world.hold(desk.world.destination("a"), 60.0, members=desk.peers("cp-1"))

    etcd = offline.read_status(desk.app, desk.library(), (), desk.said.append)

    assert list(etcd.hosts) == ["cp-1", "cp-2", "cp-3"]
    assert etcd.cluster == "kubernetes"
    assert desk.said[0].endswith("the saved node list: cp-1, cp-2, cp-3")


def test_nodes_without_an_address_are_asked_by_name(desk):
    nodes = [inventory.node_at("cp-1", desk.site.machines["cp-1"].address, control_plane=True)]
    nodes += [inventory.node_at("cp-2", "", control_plane=True), inventory.node_at("node-1", "", control_plane=False)]
    inventory.save_nodes(desk.app.session, nodes)

    etcd = offline.read_status(desk.app, desk.library(), (), desk.said.append)

    assert list(etcd.hosts) == ["cp-1", "cp-2"]
    assert desk.app.machines.locations()["cp-2"] == ("cp-2", "")
    with pytest.raises(ApiUnreachable) as caught:
        cached(desk, "cp-1")
    assert ": cp-2;" in caught.value.__notes__[0]


def test_other_nodes_are_asked_if_no_control_plane_node_has_etcd(desk):
    save(desk, "node-1", "cp-1", "cp-2", planes=("node-1",))

    etcd = offline.read_status(desk.app, desk.library(), (), desk.said.append)

    assert list(etcd.hosts) == ["node-1", "cp-1", "cp-2"]
    assert len(etcd.facts.members) == 3


def test_single_host_is_located_through_the_saved_list(desk):
    save(desk, "cp-1", "node-1")
    record = desk.world.hold(desk.world.destination("a"), 60.0, members=desk.peers("cp-1", "cp-2"))
    desk.app.host = lambda name: desk.app.machines.machine(desk.app.reader, name)

    offline.ensure_address_known(desk.app, "cp-1", record, desk.said.append, from_via=False)
    offline.ensure_address_known(desk.app, "cp-2", record, desk.said.append, from_via=False)

    assert desk.app.machines.locations()["cp-1"] == (desk.site.machines["cp-1"].address, "")
    assert [line.rpartition(" from ")[2] for line in desk.said] == [inventory.SAVED, f"snapshot {record.name}"]


# ---- a cluster with one control plane --------------------------------------------------------------------------------


def cached(desk, node):
    return load_cached_cluster(desk.app, node, ApiUnreachable("no answer", remedy="wait"), desk.said.append)


def test_only_control_plane_node_is_found_in_the_saved_list_without_any_run(desk):
    save(desk, "cp-1", "node-1")

    cluster = cached(desk, "cp-1")

    assert [(node.name, node.kubelet_version) for node in cluster.nodes] == [("cp-1", ""), ("node-1", "v1.36.3")]
    assert cluster.node_list_may_be_stale


@pytest.mark.parametrize(
    ("node", "note"),
    [
        ("cp-1", ": cp-2;"),
        ("node-1", ": cp-1, cp-2"),
        ("gone", "orchestrator help rollback"),
    ],
)
def test_a_node_that_is_not_the_only_control_plane_node_is_refused(desk, node, note):
    save(desk, "cp-1", "cp-2", "node-1")

    with pytest.raises(ApiUnreachable) as caught:
        cached(desk, node)

    assert [note in each for each in caught.value.__notes__] == [True]


def test_last_other_host_is_forgotten(session):
    inventory.save_other_hosts(session, [PLANE])

    inventory.save_other_hosts(session, [])

    assert inventory.saved_other_hosts(session) == ()
