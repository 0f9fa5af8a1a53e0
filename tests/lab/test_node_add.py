"""Bare machines become nodes: real packages, real kubeadm, and the program killed on the way."""

import os
import re
import signal

import pytest

from lab.state import Shape
from tests.api.command import Command
from tests.lab.real import NAME, WORKER, until
from tests.lab.upgrading import ended, machine, own_cluster

pytestmark = [pytest.mark.lab, pytest.mark.lab_full]
#: This lab's kernel has the first version of control groups.
ADD = ("node", "add", "--accept", "SystemVerification")
#: All that the command could leave on a machine.
LOOK = (
    "ls -d /etc/kubernetes /etc/containerd /var/lib/kubelet /var/lib/etcd /var/lib/orchestrator /run/orchestrator-* "
    "/etc/cni/net.d/* /etc/modules-load.d/* /etc/sysctl.d/* /etc/apt/sources.list.d/* 2> /dev/null; "
    "dpkg-query -W; apt-mark showhold"
)


def tokens(real):
    """Bootstrap tokens, but for the one that kind made."""
    secrets = real.read("secrets", "--namespace=kube-system")["items"]
    names = [secret["metadata"]["name"] for secret in secrets]
    return [name for name in names if name.startswith("bootstrap-token-") and name != "bootstrap-token-abcdef"]


@pytest.fixture(scope="module")
def command(real, tmp_path_factory):
    """The command, as a person runs it against the cluster that the tests share."""
    made = Command(real.cluster.kubeconfig, tmp_path_factory.mktemp("operator"))
    yield made
    made.end()


@pytest.fixture(scope="module")
def spare(real, command):
    """A bare machine, of which nothing is left in the cluster."""
    with machine(f"{NAME}-spare", real.cluster, command) as name:
        yield name
    real.kubectl("delete", "node", name, "--ignore-not-found")


def test_a_dry_run_and_a_refusal_change_nothing_on_a_machine(real, command, spare):
    before = real.ssh(spare, LOOK)

    planned = command.json(*ADD, spare, "--role", "worker", "--dry-run", code=3)
    refused = command(*ADD, spare, WORKER, "--role", "worker", code=20)

    assert [step["action"] for step in planned["steps"]][:2] == ["machine.prepare", "machine.join"]
    assert f"{WORKER}: " in refused.stderr
    assert real.ssh(spare, LOOK) == before


def test_a_worker_behind_a_firewall_is_not_added_until_the_rule_is_removed(real, command, spare):
    """Its kubelet connects outwards, so the node is Ready all the same."""
    rule = "INPUT -p tcp --dport 10250 ! -i lo -j REJECT --reject-with icmp-host-prohibited"
    real.ssh(spare, f"iptables -A {rule}")

    adding = command.start(*ADD, spare, "--role", "worker")
    until("the firewall to be reported", lambda: "10250" in command.stderr)
    real.until_ready(spare)
    state, running = real.ready(spare), adding.poll() is None
    real.ssh(spare, f"iptables -D {rule}")

    assert (state, running) == ("True", True)
    assert f"node/{spare} added" in ended(command, adding)


def test_a_control_plane_node_joins_despite_a_kill_and_adding_a_worker_is_undone(tmp_path):
    with own_cluster("joining", tmp_path, shape=Shape(2, 0)) as site:
        real, command = site.real, site.command
        with (
            machine("joining-cp", real.cluster, command) as plane,
            machine("joining-w", real.cluster, command) as worker,
        ):
            before = real.ssh(worker, LOOK)

            for told in ("prepare the host", "join the cluster"):
                words = ("resume", "last") if command.started else (*ADD, plane, "--role", "control-plane")
                adding = command.start(*words)
                until(told, lambda told=told: f": {told}\n" in command.stderr)
                os.kill(adding.pid, signal.SIGKILL)
                adding.wait()
            command("resume", "last", timeout_s=600)

            members = command.json("etcd", "status")["members"]
            assert [(member["health"], member["learner"]) for member in members] == [("", False)] * 3
            assert real.ready(plane) == "True"
            assert tokens(real) == []

            labelled = ("--label", "disk=ssd", "--taint", "gpu=yes:NoSchedule")
            adding = command.start(*ADD, worker, "--role", "worker", *labelled)
            until("the labels", lambda: re.search(r"set labels\n.*step \d+/", command.stderr, re.DOTALL), 300)
            node = real.node(worker)
            os.kill(adding.pid, signal.SIGKILL)
            adding.wait()
            command("undo", "last", timeout_s=300)

            assert node["metadata"]["labels"]["disk"] == "ssd"
            assert {"key": "gpu", "value": "yes", "effect": "NoSchedule"} in node["spec"]["taints"]
            assert real.attempt("get", "node", worker).returncode
            assert real.ssh(worker, LOOK) == before
