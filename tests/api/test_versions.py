"""What the README says of Kubernetes' versions: the contracts of the API, a drain, an export and a snapshot on each."""

import subprocess

import pytest

from lab import versions
from lab.api import objects, tier
from tests.api.harness import real
from tests.conftest import control_plane
from tests.contract.test_cluster_contract import *  # noqa: F403 - they run here on each version

pytestmark = pytest.mark.api
#: Version, and whether etcd is the prebuilt one. With kubeadm's etcd, the API server's watch cache is on.
PLANES = [
    pytest.param((versions.OLDEST, True), id=f"{versions.OLDEST}-prebuilt"),
    *(
        pytest.param(
            (version, False),
            id=version,
            marks=pytest.mark.compiled if version == versions.API_TIER else pytest.mark.lab_full,
        )
        for version in versions.KUBERNETES
        if not versions.before(version, 31)
    ),
    *(
        pytest.param((version, True), id=f"{version}-prebuilt", marks=pytest.mark.lab_full)
        for version in versions.OLD_API_TIERS
    ),
]


@pytest.fixture(scope="module", params=PLANES)
def plane(request, tmp_path_factory):
    """A fresh control plane of that version, with two nodes."""
    version, ready_made = request.param
    with control_plane(tmp_path_factory.mktemp("plane"), version, ready_made=ready_made) as made:
        yield made


@pytest.fixture
def harness(request, plane):
    """Only the real one: the fake has no version."""
    with real(request) as made:
        yield made


def test_drain_respects_a_pdb_and_reports_the_pod_that_would_be_lost(world, orchestrator):
    world.deploy("web", 4, budget={"minAvailable": 3})
    world.put("lonely", "n1")

    refused = orchestrator("drain", "n1", code=20)
    orchestrator("drain", "n1", "--force")

    assert "default/lonely" in refused.stderr
    assert world.names("n1") == set()
    assert world.ready("n2", "web") == 4
    assert orchestrator.json("status")["summary"]["nodes"] == 2


def test_a_deleted_namespace_comes_back_from_an_export(load, orchestrator, tmp_path):
    load.create(objects.namespace("shop"))
    objects.ensure_account(load, "shop")
    load.create(
        objects.deployment("web", 2, namespace="shop"), objects.budget("web", {"minAvailable": 1}, namespace="shop")
    )
    export = str(tmp_path / "export")
    orchestrator("resources", "export", export, "--namespace", "shop")
    load.delete(["/api/v1/namespaces/shop"])
    load.wait("shop to go", lambda: load.attempt("GET", "/api/v1/namespaces/shop")[0] == 404)

    orchestrator("resources", "restore", export, "--yes")

    load.wait("its pods", lambda: len(load.get("/api/v1/namespaces/shop/pods")["items"]) == 2)
    assert orchestrator("resources", "diff", export, "--live").stdout.strip().endswith("no differences")


def test_a_snapshot_of_its_etcd_has_every_object(plane, load, orchestrator, tmp_path):
    path = tmp_path / "snapshot.db"
    etcdctl = plane.etcd_binaries / "etcdctl"
    server = f"--endpoints=http://{tier.ADDRESS}:{plane.ports.etcd}"
    subprocess.run([etcdctl, server, "snapshot", "save", path], check=True, capture_output=True)

    found = orchestrator.json("etcd", "verify", str(path), "--deep")

    kinds = {kind["resource"]: kind["objects"] for kind in found["kinds"]}
    assert kinds["nodes"] == len(load.get("/api/v1/nodes")["items"])
    assert kinds["configmaps"] == len(load.get("/api/v1/configmaps")["items"])
