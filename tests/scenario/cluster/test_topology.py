"""One order of sources for the hosts of a cluster, whichever command asks."""

import json
import re
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace

import pytest

import orchestrator
from orchestrator.cluster import inventory, topology
from orchestrator.cluster.connection import Connection, ConnectionSettings
from orchestrator.engine import runs
from orchestrator.engine.journal import Journal
from orchestrator.engine.plan import Lane, Plan, Step, Wave
from orchestrator.errors import ApiUnreachable, BadUsage
from orchestrator.transport.locate import MINIKUBE, ContainerLocation, SshLocation, node_at_destination
from tests.fakes.sink import Recorder

DOWN = ApiUnreachable("no answer", remedy="wait")
SERVER = "https://198.18.0.1:6443"


def control_plane(name, address="198.18.0.11"):
    return inventory.node_at(name, address, control_plane=True)


RECORD = topology.RecordedHosts("snapshot s", (control_plane("recorded"),))


@pytest.fixture
def app(tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / "state"))
    monkeypatch.setenv("MINIKUBE_HOME", str(tmp_path))
    made = Connection(ConnectionSettings(), Recorder())
    made.session = SimpleNamespace(server=SERVER, ca_sha256="ab" * 32)
    return made


def record_run():
    step = Step("1", "cluster.gate", "of-run", {"control_planes": ["of-run"]}, 1.0)
    plan = Plan("drain", "drain", (Wave((Lane("of-run", (step,)),)),))
    meta = {"server": SERVER, runs.HOSTS: {"of-run": ("198.18.0.13", "")}}
    Journal.create(runs.directory("drain-1"), "drain-1", plan, meta=meta, wall=lambda: 1.0).close()


@pytest.mark.parametrize(
    ("sources", "found"),
    [
        (("saved", "record", "run"), ["saved"]),
        (("record", "run"), ["recorded"]),
        (("run",), ["of-run"]),
        (("saved workers", "run"), ["of-run"]),
        ((), []),
    ],
)
def test_named_hosts_come_first_then_those_of_the_first_source(app, sources, found):
    if "saved" in sources:
        inventory.save_nodes(app.session, [control_plane("saved")])
    if "saved workers" in sources:
        inventory.save_nodes(app.session, [inventory.node_at("worker", "198.18.0.21", control_plane=False)])
    if "run" in sources:
        record_run()

    cluster = topology.discover_offline(app, DOWN, ["root@cp:22"], lambda: RECORD if "record" in sources else None)

    assert [host.name for host in cluster.control_planes] == ["root@cp:22", *found]
    assert not cluster.api_answers


def test_saved_hosts_that_are_not_nodes_count_as_control_plane_nodes(app):
    inventory.save_nodes(app.session, [inventory.node_at("worker", "198.18.0.21", control_plane=False)])
    inventory.save_other_hosts(app.session, [node_at_destination("etcd-1", "root@198.18.0.31")])

    cluster = topology.discover_offline(app, DOWN, recorded=lambda: RECORD)

    assert list(cluster.hosts) == ["worker", "etcd-1"]
    assert [app.location_of(host) for host in cluster.control_planes] == [SshLocation("198.18.0.31", "", "root")]


def test_chosen_snapshot_is_not_mixed_with_the_saved_hosts(app):
    inventory.save_nodes(app.session, [control_plane("saved")])
    inventory.save_other_hosts(app.session, [node_at_destination("etcd-1", "198.18.0.31")])

    assert list(topology.only_recorded(app, DOWN, RECORD).hosts) == ["recorded"]


@pytest.mark.parametrize("text", ["-oProxyCommand=x", "a b", "a:b", ""])
def test_invalid_via_flag_is_refused_before_the_api_is_asked(app, text):
    with pytest.raises(BadUsage):
        topology.discover(app, [text])


@pytest.mark.parametrize(
    ("driver", "location"),
    [
        (None, ContainerLocation("docker", "minikube")),
        ("docker", ContainerLocation("docker", "minikube")),
        ("podman", ContainerLocation("podman", "minikube")),
        ("ssh", SshLocation("minikube", "198.18.0.11")),
        ("none", SshLocation("minikube", "198.18.0.11")),
    ],
)
def test_minikube_is_reached_by_its_driver_with_and_without_the_api(app, tmp_path, driver, location):
    if driver:
        (profile := tmp_path / ".minikube/profiles/mine").mkdir(parents=True)
        (profile / "config.json").write_text(json.dumps({"Name": "mine", "Driver": driver}))
    node = replace(control_plane("minikube"), labels={MINIKUBE: "mine"}, os_image="Debian GNU/Linux 12")
    inventory.save_nodes(app.session, [node])

    [saved] = topology.discover_offline(app, DOWN).control_planes

    assert [app.location_of(node), app.location_of(saved)] == [location, location]


def test_only_cluster_and_transport_know_how_hosts_are_found():
    root = Path(orchestrator.__file__).parent
    private = re.compile(r'\bsaved_nodes\(|saved_other_hosts\(|use_offline_session\(|find_services\(|"ssh://')

    users = {path.relative_to(root).parts[0] for path in root.rglob("*.py") if private.search(path.read_text())}

    assert users == {"cluster", "transport"}
