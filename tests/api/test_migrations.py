"""What an upgrade reads from a real API server about in-tree volumes, CSI drivers and the affinity of DaemonSets."""

import pytest

from lab.api import objects
from orchestrator.cluster.connection import Connection, ConnectionSettings
from orchestrator.commands.upgrade.facts import UpgradeFacts
from orchestrator.commands.upgrade.preflight import migrations
from orchestrator.commands.upgrade.survey import read_migrations
from orchestrator.engine.events import NullSink
from orchestrator.kube.versions import Stage, parse

pytestmark = pytest.mark.api
MASTER = "node-role.kubernetes.io/master"


@pytest.fixture
def create(load):
    paths = []

    def create_object(path, name, spec):
        paths.append(f"{path}/{name}")
        return load.ask("POST", path, {"metadata": {"name": name}, "spec": spec})

    objects.ensure_account(load)
    yield create_object
    load.delete(paths, now=True)


def read_from_1_23_to_1_34(plane):
    reader = Connection(ConnectionSettings(kubeconfig=str(plane.kubeconfig)), NullSink()).read_client
    hops = (Stage(parse("1.34.3"), workers=True),)
    return read_migrations(reader, UpgradeFacts(current=parse("1.23.6"), hops=hops, pods=reader.pods()))


def test_in_tree_volumes_are_reported_unless_their_driver_is_registered(plane, create):
    sources = {
        "ebs": {"awsElasticBlockStore": {"volumeID": "vol-1"}},
        "gce": {"gcePersistentDisk": {"pdName": "disk"}},
        "nfs": {"nfs": {"server": "lab.invalid", "path": "/"}},
    }
    for name, source in sources.items():
        common = {"capacity": {"storage": "1Gi"}, "accessModes": ["ReadWriteOnce"]}
        claim = {"namespace": "default", "name": name}
        create("/api/v1/persistentvolumes", f"in-tree-{name}", {**common, **source, "claimRef": claim})
    inline = {"name": "data", "cephfs": {"monitors": ["lab.invalid"], "readOnly": True}}
    create("/api/v1/namespaces/default/pods", "inline", objects.pod("", "", spec={"volumes": [inline]})["spec"])
    create("/apis/storage.k8s.io/v1/csinodes", "in-aws", {"drivers": [{"name": "ebs.csi.aws.com", "nodeID": "i-1"}]})

    reported = migrations.in_tree_volumes(read_from_1_23_to_1_34(plane))

    assert {finding.text.split()[0]: finding.detail for finding in reported} == {
        "gcePersistentDisk": "PVC default/gce",
        "cephfs": "Pod default/inline",
    }


def test_affinity_of_a_daemon_set_is_read_from_its_template(plane, create):
    terms = {"nodeSelectorTerms": [{"matchExpressions": [{"key": MASTER, "operator": "Exists"}]}]}
    affinity = {"nodeAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": terms}}
    labels = {"app": "on-masters"}
    template = {"metadata": {"labels": labels}, "spec": objects.pod("", "", spec={"affinity": affinity})["spec"]}
    spec = {"selector": {"matchLabels": labels}, "template": template}
    uid = create("/apis/apps/v1/namespaces/default/daemonsets", "on-masters", spec)["metadata"]["uid"]

    (term,) = read_from_1_23_to_1_34(plane).daemon_set_terms[uid]

    assert term.keys == {MASTER}
