"""A cluster next to another, and one with several control plane nodes."""

import pytest

from lab import cluster, docker, state
from lab.request import Request
from lab.state import Shape
from tests.lab.real import Real, lab, until

pytestmark = [pytest.mark.lab, pytest.mark.lab_full]
HA = "ha-test"


@pytest.fixture
def made():
    """Creates clusters, which are removed after the test."""
    names = []

    def make(name, shape, version="1.33.4"):
        names.append(name)
        return Real(cluster.up(Request(name, Shape.parse(shape), version, ("1.33.4", "1.34.3"))))

    yield make
    for name in names:
        cluster.down(name)


def addresses(real):
    return {node["status"]["addresses"][0]["address"] for node in real.read("nodes")["items"]}


def members(real, *, by):
    """What etcdctl says of the health of all members, asked on a control plane."""
    pki = "/etc/kubernetes/pki/etcd"
    return real.kubectl(
        "-n", "kube-system", "exec", f"etcd-{by}", "--",
        "etcdctl", f"--cacert={pki}/ca.crt", f"--cert={pki}/server.crt", f"--key={pki}/server.key",
        "member", "list", "-w", "simple",
    ).splitlines()  # fmt: skip


def test_clusters_of_two_versions_have_their_own_addresses_and_are_removed_separately(made):
    first = made("first", "1+0")
    first_addresses = addresses(first)
    lab("power", "first-control-plane", "off")  # one cluster runs at a time
    other = made("other", "1+1", "1.34.3")

    both = lab("status").stdout.decode()
    versions = {node["status"]["nodeInfo"]["kubeletVersion"] for node in other.read("nodes")["items"]}
    found = other.ssh("other-worker", "apt-cache", "madison", "kubeadm")
    shared_addresses = first_addresses & addresses(other)
    cluster.down("other")
    lab("power", "first-control-plane", "on")

    assert versions == {"v1.34.3"}
    assert "1.34.3-1.1" in found
    assert shared_addresses == set()
    assert "first: 1+0" in both
    assert "other: 1+1" in both
    assert state.load("other") is None
    assert docker.current().containers("other") == {}
    first.until_ready("first-control-plane")
    assert "1.33.4-1.1" in first.ssh("first-control-plane", "apt-cache", "madison", "kubeadm")


def test_three_control_plane_nodes_survive_the_loss_and_return_of_one(made):
    ha = made(HA, "3+1")
    first, second, third = (f"{HA}-control-plane{number}" for number in ("", "2", "3"))

    before = members(ha, by=second)
    lab("power", first, "off")
    until("the load balancer to leave it out", lambda: ha.attempt("get", "nodes").returncode == 0)
    until("it to be given up", lambda: ha.ready(first) == "Unknown")
    ha.kubectl("create", "configmap", "written-without-it")
    condition = [line.split()[-1] for line in lab("status").stdout.decode().splitlines() if f"  {first} " in line]
    lab("power", first, "on")
    ha.until_ready(first, second, third, f"{HA}-worker")

    assert len(before) == 3
    assert all("started" in line for line in before)
    assert condition == ["off"]
    assert ha.read("configmap", "written-without-it")["metadata"]["name"] == "written-without-it"
    assert ha.ssh(first, "systemctl is-active kubelet") == "active\n"


def test_up_starts_what_was_stopped(made):
    ha = made("stopped", "1+1")
    lab("power", "stopped-control-plane", "off")

    again = lab("up", "--name", "stopped", "--shape", "1+1")

    assert "stopped is up but not healthy: starting what is stopped" in again.stderr
    ha.until_ready("stopped-control-plane", "stopped-worker")


def test_the_load_balancer_can_be_powered_off_but_not_logged_in_to(made):
    ha = made(HA, "2+0")
    balancer = f"{HA}-external-load-balancer"

    done = lab("ssh", balancer, "--", "true", code=1)
    lab("power", balancer, "off")
    without = ha.attempt("get", "nodes", "--request-timeout=5s")
    lab("power", balancer, "on")

    ha.until_served()
    assert f"{balancer} is a load balancer" in done.stderr
    assert "hint: docker exec" in done.stderr
    assert without.returncode != 0
