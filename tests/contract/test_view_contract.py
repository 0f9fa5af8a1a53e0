"""On a real API server, the run's view returns what a list returns."""

import shutil
from contextlib import closing, contextmanager

import pytest

from lab.api import tier
from lab.api.client import Client
from orchestrator.engine.clock import SystemClock
from orchestrator.engine.events import NullSink
from orchestrator.kube.cluster import ApiReader
from orchestrator.kube.session import connect
from orchestrator.kube.view import WatchThresholds

pytestmark = [pytest.mark.api, pytest.mark.compiled]  # an older etcd does not report its progress on request

NODES, RBAC = "/api/v1/nodes", "/apis/rbac.authorization.k8s.io/v1"


class CountingReader(ApiReader):
    lists = 0

    def list_resource(self, resource, convert):
        self.lists += 1
        return super().list_resource(resource, convert)


@pytest.fixture(scope="module")
def plane(tmp_path_factory):
    made = tier.create(tmp_path_factory.mktemp("view") / "api", tied=True)
    try:
        made.start("etcd", "kube-apiserver")
        yield made
    finally:
        made.stop()


@contextmanager
def viewing(kubeconfig):
    with closing(connect(str(kubeconfig), None)) as session:
        reader = CountingReader(session, SystemClock(), NullSink())
        with reader.viewing(WatchThresholds(0, 0, 0)):
            reader.nodes()
            yield reader


def create(plane, path, name, **fields):
    with Client(plane) as client:
        client.ask("POST", path, {"metadata": {"name": name}, **fields})


def names(reader):
    return {node.name for node in reader.nodes()}


def test_each_read_sees_the_write_before_it(plane, load):
    with viewing(plane.kubeconfig) as reader:
        for number in range(5):
            name = f"written-{number}"
            create(plane, NODES, name)
            assert name in names(reader)
            load.delete([f"{NODES}/{name}"])
            create(plane, "/api/v1/namespaces", name)  # now only a bookmark can reach the current version
            assert name not in names(reader)

    assert reader.lists <= 2  # a busy server may miss a bookmark


def test_role_without_watch_gets_lists(plane):
    create(
        plane, f"{RBAC}/clusterroles", "lister", rules=[{"apiGroups": [""], "resources": ["nodes"], "verbs": ["list"]}]
    )
    role, user = {"kind": "ClusterRole", "name": "lister"}, {"kind": "User", "name": "lister"}
    create(plane, f"{RBAC}/clusterrolebindings", "lister", roleRef=role, subjects=[user])
    review = {"spec": {"user": "lister", "resourceAttributes": {"verb": "list", "resource": "nodes"}}}
    with Client(plane) as client:
        path = "/apis/authorization.k8s.io/v1/subjectaccessreviews"
        client.wait("the role", lambda: client.ask("POST", path, review)["status"]["allowed"])

    with viewing(tier.write_kubeconfig(plane, "lister", {"token": plane.token("other"), "as": "lister"})) as reader:
        for number in range(5):
            create(plane, NODES, f"listed-{number}")
            assert f"listed-{number}" in names(reader)

    assert reader.lists == 6


def test_restore_is_noticed_after_the_version_has_overtaken_the_view(plane):
    data, backup = plane.directory / "etcd", plane.directory / "backup"
    shutil.copytree(data, backup)
    create(plane, NODES, "lost")

    with viewing(plane.kubeconfig) as reader:
        plane.stop()
        shutil.rmtree(data)
        backup.rename(data)
        plane.start("etcd", "kube-apiserver")
        added = {f"restored-{number}" for number in range(30)}
        for name in added:
            create(plane, NODES, name)
        found = names(reader)

    assert "lost" not in found
    assert added <= found
