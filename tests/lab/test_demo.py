"""The demos on real nodes: on the lab's own, on a user's kind cluster, and from published node images."""

import json
import os
import re

import pytest

from lab import cluster, docker, images, network, nodeimage, programs, state, versions
from lab.demo import applications, places
from lab.demo.places import Place
from lab.demo.story import Story
from lab.errors import LabError
from tests.lab.real import NAME, WORKER, WORKER2, lab
from tests.lab.upgrading import RETRY_TIMEOUT_S, powered_off_cluster

pytestmark = [pytest.mark.lab, pytest.mark.lab_full]


@pytest.fixture
def deployed(real):
    """The demo's namespace goes with the test."""
    yield applications.NAMESPACE
    real.kubectl("delete", "namespace", applications.NAMESPACE, "--ignore-not-found", "--wait=false")


@pytest.fixture
def public_image(real):
    """The image that the demo would pull on a cluster that is not the lab's, at hand under that name."""
    for node in (WORKER, WORKER2):
        real.ssh(node, "ctr", "-n", "k8s.io", "images", "tag", "--force", images.TEST_IMAGE, places.PUBLIC_IMAGE)
    yield places.PUBLIC_IMAGE
    for node in (WORKER, WORKER2):
        real.ssh(node, "ctr", "-n", "k8s.io", "images", "rm", places.PUBLIC_IMAGE)


@pytest.fixture
def theirs(real):
    """The environment of a person who has a kind cluster and kubectl."""
    kubectl = programs.control_plane(real.cluster.version)
    return {**os.environ, "KUBECONFIG": str(real.cluster.kubeconfig), "PATH": f"{kubectl}:{os.environ['PATH']}"}


def kubelets_at_the_end(told):
    return re.findall(r"^demo-\S+ +Ready .* (v\S+)$", told.partition("$ kubectl get nodes")[2], re.MULTILINE)


def test_demo_works_on_an_existing_cluster(real, deployed, public_image, theirs):
    done = lab("demo", "--context", f"kind-{NAME}", env=theirs)

    told = done.stdout.decode().replace(" \\\n   ", "")
    pods = real.read("pods", "--namespace", deployed)["items"]
    assert [line for line in told.splitlines() if line.startswith("$ ")] == [
        "$ orchestrator status",
        f"$ orchestrator forecast {WORKER}",
        f"$ orchestrator drain {WORKER} --ignore-daemonsets",
        """$ kubectl -n orchestrator-demo patch pdb search -p '{"spec":{"minAvailable":2}}'""",
        f"$ orchestrator drain {WORKER} --ignore-daemonsets --force --timeout 2m --dry-run",
        f"$ orchestrator drain {WORKER} --ignore-daemonsets --force --timeout 2m",
        "$ orchestrator resume last",
        "$ orchestrator status",
        "$ orchestrator undo last",
    ]
    assert {p["spec"]["containers"][0]["image"] for p in pods} == {public_image}
    assert {p["spec"]["nodeName"] for p in pods} == {WORKER2}
    assert "unschedulable" not in real.node(WORKER)["spec"]
    assert "make demo-upgrade" in told


def test_a_step_with_an_unexpected_result_stops_the_demo(real):
    kubectl = programs.kubectl(real.cluster.version)
    own = (str(kubectl), "--context", real.cluster.context)
    story = Story(Place(str(real.cluster.kubeconfig), real.cluster.context, own, images.TEST_IMAGE))

    with pytest.raises(LabError, match="code 2, expected 0"):
        story._orchestrator("status", "--no-such-flag", codes=(0,))


def test_demo_ends_with_an_upgrade_and_can_run_again_on_the_same_cluster():
    cluster.down(places.NAME)

    try:
        first = lab("demo-upgrade", "--on", "lab", "--yes", timeout_s=RETRY_TIMEOUT_S).stdout.decode()
        second = lab("demo-upgrade").stdout.decode()
        stays = state.load(places.NAME)
    finally:
        cluster.down(places.NAME)

    assert (first.count("$ orchestrator"), second.count("$ orchestrator")) == (9, 8)
    assert kubelets_at_the_end(first) == [f"v{versions.DEMO}"] * 3
    assert f"The cluster has {versions.DEMO} or later" in second
    assert "`make lab-down` removes it" in second
    assert stays.status == "up"


# ---- on a published node image ----------------------------------------------------------------------------------


def kind_with_lab_addresses(directory):
    """Write a `kind` that adds the lab's address ranges to the configuration on stdin. Return its directory."""
    kind = programs.kind(newest=False)
    ranges = json.dumps({"podSubnet": network.PODS, "serviceSubnet": network.SERVICES})
    directory.mkdir()
    (directory / "kind").write_text(f"""#!/bin/sh\nsed 's|^{{|{{"networking": {ranges}, |' | {kind} "$@"\n""")
    (directory / "kind").chmod(0o755)
    return directory


@pytest.fixture
def lab_network(tmp_path_factory):
    with powered_off_cluster("neighbor", tmp_path_factory.mktemp("neighbor")):
        yield network.NAME


@pytest.fixture
def docker_alone(lab_network, tmp_path):
    """The environment of a person with Docker, kind, and two node images that are at hand; nothing of the lab's."""
    runs_on = docker.ensure()
    image = runs_on.load(nodeimage.plain(versions.DEFAULT))
    runs_on.run("tag", runs_on.load(nodeimage.plain(versions.DEMO)), NEWER_IMAGE)
    runs_on.run("create", "--name=published", "--network=none", image)
    try:
        for path, text in PUBLISHED.items():
            place = tmp_path / "image" / path
            place.parent.mkdir(parents=True, exist_ok=True)
            place.write_text(text)
        runs_on.run("cp", f"{tmp_path}/image/.", "published:/")
        runs_on.run("commit", "published", IMAGE)
    finally:
        runs_on.run("rm", "published")
    yield {
        **runs_on.env(),
        "PATH": f"{kind_with_lab_addresses(tmp_path / 'bin')}:{os.environ['PATH']}",
        "XDG_CACHE_HOME": str(tmp_path),
        "KIND_EXPERIMENTAL_DOCKER_NETWORK": lab_network,
    }
    runs_on.run("rm", "-f", "--volumes", *(f"demo-{name}" for name in ("control-plane", "worker", "worker2")))
    runs_on.run("rmi", IMAGE, NEWER_IMAGE)


IMAGE = "127.0.0.1:5000/kindest/node:published"
NEWER_IMAGE = f"127.0.0.1:5000/kindest/node:v{versions.DEMO}"
#: What kind expects of a node image, and the lab's has not: a network for pods, here of each node by itself.
NETWORK = {
    "cniVersion": "0.3.1",
    "name": "pods",
    "plugins": [
        {
            "type": "ptp",
            "ipam": {"type": "host-local", "dataDir": "/run/pods", "ranges": [[{"subnet": "198.19.77.0/24"}]]},
        }
    ],
}
PUBLISHED = {
    "etc/cni/net.d/10-pods.conflist": json.dumps(NETWORK),
    "etc/default/kubelet": "KUBELET_EXTRA_ARGS=--feature-gates=KubeletInUserNamespace=true\n",
    "kind/manifests/default-cni.yaml": json.dumps(
        {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "no-cni", "namespace": "kube-system"}}
    ),
    "kind/manifests/default-storage.yaml": json.dumps(
        {
            "apiVersion": "storage.k8s.io/v1",
            "kind": "StorageClass",
            "metadata": {"name": "standard"},
            "provisioner": "none",
        }
    ),
}


def test_docker_and_a_published_node_image_are_enough(docker_alone):
    told = lab(
        "demo-upgrade", "--image", IMAGE, "--to", NEWER_IMAGE, env=docker_alone, timeout_s=RETRY_TIMEOUT_S
    ).stdout.decode()

    assert told.count("$ orchestrator") == 9
    assert kubelets_at_the_end(told) == [f"v{versions.DEMO}"] * 3
    assert "`docker rm -f demo-control-plane demo-worker demo-worker2` removes it" in told
