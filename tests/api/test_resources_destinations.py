"""An export of a real control plane, kept in a bucket next to etcd snapshots, and restored from there."""

from dataclasses import replace

import pyrage
import pytest

from lab import s3
from lab.api import objects

pytestmark = pytest.mark.api

OWN = "export-to-s3"


@pytest.fixture(scope="module")
def server(tmp_path_factory):
    with s3.running(tmp_path_factory.mktemp("s3") / "server") as made:
        yield made


@pytest.mark.lab_full
def test_an_encrypted_export_in_a_bucket_brings_back_a_deleted_secret(server, load, orchestrator, tmp_path):
    bucket = server.make_bucket("exports")
    url = f"s3://{bucket.name}/prod"
    command = replace(orchestrator, extra={**server.environment, "ORCHESTRATOR_BACKUP_TO": url})
    identity = pyrage.x25519.Identity.generate()
    key = tmp_path / "key"
    key.touch(0o600)
    key.write_text(f"{identity}\n")
    secret = {"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "db", "namespace": OWN}, "data": {"a": "Yg=="}}
    load.create(objects.namespace(OWN), secret)

    first, second = (
        command.json("resources", "export", "--recipient", str(identity.to_public()), "--keep", "last=1")
        for _ in range(2)
    )
    load.delete([f"/api/v1/namespaces/{OWN}/secrets/db"])
    command("resources", "restore", "last", "--namespace", OWN, "--identity", str(key), "--yes")

    assert load.get(f"/api/v1/namespaces/{OWN}/secrets/db")["data"] == secret["data"]
    assert second["deleted"] == [first["target"]]
    assert [e["name"] for e in command.json("resources", "list")["exports"]] == [second["target"]]
    assert command.json("etcd", "list")["unreadable"] == []
