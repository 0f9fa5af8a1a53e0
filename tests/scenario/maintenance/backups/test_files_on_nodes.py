"""Snapshots at `NODE:/PATH` while the API server cannot provide the node's address."""

from types import SimpleNamespace

import pytest

from orchestrator.cluster.client import NodeHosts
from orchestrator.cluster.connection import ConnectionSettings
from orchestrator.cluster.inventory import node_at, save_nodes
from orchestrator.errors import ApiForbidden, ApiNotFound, ApiUnreachable, SnapshotInvalid
from orchestrator.maintenance.backups.format.snapshot import examine
from orchestrator.maintenance.backups.repository import Repository, open_verified
from orchestrator.maintenance.backups.store import records
from orchestrator.maintenance.backups.store.records import Part, Record
from tests.fakes.hosts import HereAsRoot, machine
from tests.fakes.recoverysets import snapshot
from tests.fakes.time import FakeClock


class App:
    """A connection whose API requests fail with `error`, and whose nodes are this machine."""

    def __init__(self, error, directory):
        self._error, self.settings = error, ConnectionSettings()
        self.session = SimpleNamespace(server="https://198.18.0.1:6443", ca_sha256="")
        self.machines = NodeHosts(lambda node: machine(HereAsRoot(), name=node.name), FakeClock(), directory)

    def use_offline_session(self, why):
        pass

    def node(self, name):
        raise self._error("no answer", remedy="wait")

    def host(self, name):
        return self.machines.machine(self, name)


@pytest.fixture
def file(tmp_path, monkeypatch):
    """A snapshot with its record, as `etcd backup --to FILE.db` stores them."""
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / "state"))
    path = tmp_path / "snapshot-pre-boot.db"
    path.write_bytes(snapshot())
    contents = examine(path)
    record = Record(
        name="prod-20261124T010203Z-r2", at=1.0, reason="manual", cluster="prod", cluster_id="1", ca_sha256="a",
        node="cp-1", etcd="3.5.21", kubernetes="v1.33.4", revision=2, keys=1, size_bytes=contents.size_bytes,
        sha256=contents.sha256, data=Part(file=path.name, size_bytes=contents.size_bytes, sha256=contents.sha256),
        members=(),
    )  # fmt: skip
    path.with_suffix(".json").write_bytes(records.encode(record))
    return path


@pytest.mark.parametrize("error", [ApiUnreachable, ApiForbidden, ApiNotFound])
def test_file_and_record_are_read_at_the_saved_address(file, error):
    app = App(error, file.parent)
    save_nodes(app.session, [node_at("cp-1", "198.18.0.11", control_plane=True)])

    with open_verified(Repository(app, ()), f"cp-1:{file}") as verified:
        assert (verified.record.node, verified.location) == ("cp-1", f"cp-1:{file}")
    assert app.machines.locations()["cp-1"][0] == "198.18.0.11"


def test_unknown_node_is_reached_by_its_name(file):
    [catalogue], failed = Repository(App(ApiUnreachable, file.parent), [f"cp-1:{file.parent}"]).catalogues()

    assert (len(catalogue.snapshots), failed) == (1, ())


def test_node_that_a_working_api_does_not_know_is_an_error(file):
    with pytest.raises(ApiNotFound), open_verified(Repository(App(ApiNotFound, file.parent), ()), f"typo:{file}"):
        pass


def test_file_needs_no_record(file):
    file.with_suffix(".json").unlink()

    with open_verified(Repository(App(ApiUnreachable, file.parent), ()), f"cp-1:{file}") as verified:
        assert verified.record is None


def test_record_of_a_replaced_file_is_reported(file):
    record = file.with_suffix(".json")
    record.write_text(record.read_text().replace(examine(file).sha256, "0" * 64))
    repository = Repository(App(ApiUnreachable, file.parent), ())

    with pytest.raises(SnapshotInvalid) as caught, open_verified(repository, f"cp-1:{file}"):
        pass

    assert "snapshot-pre-boot.json" in caught.value.remedy


@pytest.mark.parametrize("prefix", ["cp-1:", ""], ids=["on a node", "local"])
def test_rotated_copy_does_not_get_the_record_of_the_newer_file(file, tmp_path, prefix):
    rotated = file.rename(f"{file}.1")

    with open_verified(Repository(App(ApiUnreachable, tmp_path), ()), f"{prefix}{rotated}") as verified:
        assert verified.record is None
