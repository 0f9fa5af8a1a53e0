"""`make demo` tells what is so, on a cluster of the lab's and on one that the lab is only pointed at."""

import json
import os

import pytest

from lab import building, cluster, docker, images, programs, state
from lab.demo import applications, places
from lab.demo.places import Place
from lab.demo.story import Story
from lab.errors import LabError
from tests.lab.real import NAME, WORKER, WORKER2, lab

pytestmark = pytest.mark.lab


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


@pytest.mark.lab_full
def test_the_story_is_true_on_a_cluster_that_the_lab_is_pointed_at(real, deployed, public_image, theirs):
    done = lab("demo", "--context", f"kind-{NAME}", env=theirs)

    told = done.stdout.decode()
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
        "$ orchestrator release last",
    ]
    assert {p["spec"]["containers"][0]["image"] for p in pods} == {public_image}
    assert {p["spec"]["nodeName"] for p in pods} == {WORKER2}
    assert "unschedulable" not in real.node(WORKER)["spec"]


def test_a_context_that_is_not_a_kind_or_minikube_cluster_is_not_drained(theirs):
    done = lab("demo", "--context", "production", env=theirs, code=1)

    assert "production is not a kind or minikube cluster" in done.stderr
    assert "remedy: " in done.stderr


def test_without_kubectl_a_cluster_of_ones_own_is_not_begun_with(theirs, tmp_path):
    done = lab("demo", "--context", f"kind-{NAME}", env={**theirs, "PATH": str(tmp_path)}, code=1)

    assert "kubectl is not on PATH" in done.stderr
    assert "remedy: install it" in done.stderr


@pytest.mark.lab_full
def test_a_step_that_does_not_end_as_told_ends_the_story(real):
    kubectl = programs.kubectl(real.cluster.version)
    own = (str(kubectl), "--context", real.cluster.context)
    story = Story(Place(str(real.cluster.kubeconfig), real.cluster.context, own, images.TEST_IMAGE))

    with pytest.raises(LabError, match="ended with exit code 2, expected 0"):
        story._orchestrator("status", "--no-such-flag", codes=(0,))


@pytest.mark.lab_full
def test_the_demo_runs_twice_on_a_cluster_of_its_own_which_stays(real):
    there_before = state.load(places.NAME) is not None

    first = lab("demo", "--on", "lab").stdout.decode()
    second = lab("demo").stdout.decode()

    stays = state.load(places.NAME)
    if not there_before:
        cluster.down(places.NAME)
    assert first.count("$ orchestrator") == second.count("$ orchestrator") == 8
    assert "`make lab-down` removes it" in second
    assert stays.status == "up"


# ---- on a published node image ----------------------------------------------------------------------------------


@pytest.fixture
def docker_alone(real, tmp_path):
    """The environment of a person with Docker, kind, and a node image that is at hand; nothing of the lab's."""
    runs_on = docker.ensure()
    image = runs_on.load(building.node_image(real.cluster.version, real.cluster.offered))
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
        "PATH": f"{programs.kind(newest=False).parent}:{os.environ['PATH']}",
        "XDG_CACHE_HOME": str(tmp_path),
    }
    runs_on.run("rm", "-f", *(f"demo-{name}" for name in ("control-plane", "worker", "worker2")))
    runs_on.run("rmi", IMAGE)


IMAGE = "127.0.0.1:5000/kindest/node:published"
#: What kind expects of a node image, and the lab's has not: a network for pods, here of each node by itself.
NETWORK = {
    "cniVersion": "0.3.1",
    "name": "pods",
    "plugins": [
        {
            "type": "ptp",
            "ipam": {"type": "host-local", "dataDir": "/run/pods", "ranges": [[{"subnet": "10.244.77.0/24"}]]},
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


@pytest.mark.lab_full
def test_docker_and_a_published_node_image_are_enough(docker_alone):
    told = lab("demo", "--image", IMAGE, env=docker_alone).stdout.decode()

    assert told.count("$ orchestrator") == 8
    assert "`docker rm -f demo-control-plane demo-worker demo-worker2` removes it" in told


def test_an_image_that_was_asked_for_and_cannot_be_had_is_named(theirs):
    done = lab("demo", "--image", "127.0.0.1:9/none:1", env={**theirs, "DOCKER_HOST": "unix:///nowhere"}, code=1)

    assert "no Docker daemon answers this user" in done.stderr
