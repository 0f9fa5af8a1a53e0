"""Removing real nodes: a worker, and, after a fourth control plane node has joined, the etcd leader."""

import shutil
import time

import pytest

from lab import progress, ssh
from lab.state import Shape
from lab.upgrades import application
from lab.upgrades.askers import ApiClient, ServiceClient
from tests.lab.real import CONTROL_PLANE, WORKER, until
from tests.lab.upgrading import OLD, events_in, machine, own_cluster

pytestmark = [pytest.mark.lab, pytest.mark.lab_full]
ADD = ("node", "add")
REMOVE = ("node", "remove")
HOW = ("--yes", "--ssh", "--log-format", "json")
#: Of the API through the load balancer, which learns a little later than its clients that an API server has ended.
AWAY_S = 15.0
LEFT = r"""
ls -d /etc/kubernetes/*.conf /etc/kubernetes/manifests/* /etc/kubernetes/pki/* /etc/cni/net.d/* /var/lib/etcd/* \
  /var/lib/orchestrator /root/.kube/config 2> /dev/null || true
iptables-save | grep -e KUBE- || true
"""


def test_dry_run_shows_the_steps_and_the_last_control_plane_node_is_refused(real, orchestrator):
    (orchestrator.home / ".ssh").mkdir(mode=0o700)
    shutil.copy(ssh.config(real.cluster), orchestrator.home / ".ssh" / "config")

    would = orchestrator.json(*REMOVE, WORKER, "--dry-run", "--ssh", code=3)
    refused = orchestrator(*REMOVE, CONTROL_PLANE, "--yes", "--ssh", code=20)

    assert [step["action"] for step in would["steps"]] == [
        "node.cordon",
        "node.drain",
        "remove.detach",
        "remove.reset",
        "host.tidy",
        "remove.node",
    ]
    assert "--role control-plane" in refused.stderr
    assert not real.node(WORKER)["spec"].get("unschedulable")


@pytest.fixture(scope="module")
def site(tmp_path_factory):
    with own_cluster("rm-remove", tmp_path_factory.mktemp("remove"), shape=Shape(3, 1), offered=(OLD,)) as made:
        yield made


def names(site):
    return sorted(node["metadata"]["name"] for node in site.real.read("nodes")["items"])


def test_a_worker_leaves_and_its_host_can_join_again(site):
    [worker] = site.workers
    # The lab writes this file itself; in other clusters, a DaemonSet does, when the node is back.
    network = site.access.ssh(worker, "cat /etc/cni/net.d/10-lab.conflist")

    site.command(*REMOVE, worker, "--yes", "--ssh", timeout_s=600)

    assert worker not in names(site)
    assert site.access.ssh(worker, LEFT).split() == []
    join = site.access.ssh(site.plane, "kubeadm token create --print-join-command").strip()
    site.access.ssh(worker, f"{join} --ignore-preflight-errors=all", timeout_s=300)
    site.access.ssh(worker, f"cat > /etc/cni/net.d/10-lab.conflist <<'FILE'\n{network}\nFILE")
    site.real.until_ready(worker)


def test_etcd_leader_is_removed_from_four_nodes_when_killed_at_each_step(site):
    three, app = set(site.planes), application.deploy(site.access)
    with (
        machine("rm-fourth", site.real.cluster, site.command) as fourth,
        ServiceClient(site.access, app, node=site.workers[0]) as user,
        ApiClient(site.access) as client,
    ):
        site.command(*ADD, fourth, "--role", "control-plane", timeout_s=900)
        four = members(site)
        leader = next(node for node, member in four.items() if member["leader"])
        killed = killed_at_each_step(site, site.command.start(*REMOVE, leader, *HOW))
        left, nodes, answers, served = members(site), names(site), client.stop(), user.stop()
        remains = site.access.ssh(leader, LEFT).split()

    progress.say(f"killed at {killed}\nAPI: {answers}\napplication: {served}")
    assert {node: member["health"] for node, member in four.items()} == dict.fromkeys({*three, fourth}, "")
    assert {node: member["health"] for node, member in left.items()} == dict.fromkeys({*three, fourth} - {leader}, "")
    assert nodes == sorted({*left, *site.workers})
    assert {step.rpartition("/")[2] for step in killed} >= {"remove.member", "remove.reset"}  # others may be too quick
    assert answers.longest_outage_s <= AWAY_S, answers.outages
    assert served.failures == ()
    assert remains == []


def members(site):
    """Node -> its member of etcd."""
    return {member["node"]: member for member in site.command.json("etcd", "status", "--ssh")["members"]}


def killed_at_each_step(site, process):
    """`kill -9` once in each step, resumed each time. The steps."""
    done = set()

    def began():
        reported = {e["step"] for e in events_in(site.command.stderr) if e["event"] == "step.started"}
        return reported - done or process.poll() is not None

    while True:
        until("a step, or the end", began, 600)
        if process.poll() is not None:
            assert process.returncode == 0, site.command.stderr
            return sorted(done)
        done |= {e["step"] for e in events_in(site.command.stderr) if e["event"] == "step.started"}
        time.sleep(0.5)  # the moment is what the test is about
        process.kill()
        process.wait()
        process = site.command.start("resume", "last", "--log-format", "json")
