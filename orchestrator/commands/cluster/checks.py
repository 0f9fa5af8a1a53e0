"""Refuse a stop that could not finish, before anything is changed."""

from __future__ import annotations

import os
import socket
from collections.abc import Sequence

from orchestrator.cluster.facts.services import ETCD
from orchestrator.cluster.protocols import ClusterReader
from orchestrator.commands.cluster.facts import ClusterHost
from orchestrator.commands.cluster.host_steps import read_activity
from orchestrator.commands.cluster.order import RunningCluster
from orchestrator.engine.parallel import run_all
from orchestrator.errors import FactUnreadable, HostError, Refused
from orchestrator.kube.managed import managed_cluster
from orchestrator.kube.model import Node
from orchestrator.maintenance.etcd.members import NOSPACE
from orchestrator.maintenance.etcd.quorum import first_responding_member_list
from orchestrator.maintenance.nodes.updates.containers import find_unbootable
from orchestrator.messages import suggest
from orchestrator.messages.text import names
from orchestrator.transport.locate import MINIKUBE


def check_not_managed(nodes: Sequence[Node]) -> None:
    """Refuse a cluster that a provider or a distribution stops and starts."""
    managed = managed_cluster(nodes)
    if managed is None:
        return
    remedy = "use its own tools; `cluster` supports kubeadm, and components that run as systemd services"
    if profile := next((node.labels[MINIKUBE] for node in nodes if MINIKUBE in node.labels), ""):
        remedy = f"minikube stop --profile {profile}\nminikube start --profile {profile}"
    raise Refused(f"this cluster is managed by {managed.name}: {managed.evidence}", remedy=remedy)


def check_stoppable(reader: ClusterReader, hosts: Sequence[ClusterHost], running: RunningCluster) -> None:
    """Refuse if the stop would kill this process, or could not stop containers."""
    this_pod = socket.gethostname() if "KUBERNETES_SERVICE_HOST" in os.environ else ""
    if pod := next((pod for pod in running.pods if pod.name == this_pod), None):
        raise Refused(
            f"this command runs in pod {pod.key}, so it would stop itself", remedy="run it outside the cluster"
        )
    stopping = {host.name for host in hosts}
    # containerd comes with its own client, ctr. Other runtimes need crictl.
    need_crictl = [
        node.name
        for node in running.nodes
        if node.name in stopping and not node.container_runtime.startswith("containerd")
    ]
    clients = run_all(need_crictl, lambda name: read_activity(reader, name).client)
    if lacking := [name for name, client in clients.items() if client != "crictl"]:
        raise Refused(
            f"crictl cannot reach the container runtime on {names(lacking)}",
            remedy="install crictl there (package cri-tools), and set runtime-endpoint in /etc/crictl.yaml",
        )


def check_etcd_accepts_writes(reader: ClusterReader, hosts: Sequence[ClusterHost]) -> None:
    """Refuse while etcd has an alarm: neither the stop nor the start could change a node or a pod."""
    try:
        _, etcd = first_responding_member_list(reader, [host.name for host in hosts if host.has(ETCD)])
    except (FactUnreadable, HostError):
        return  # a stop does not need etcdctl, and the API server reports the alarm at the first write
    if not etcd.alarms:
        return
    out_of_space = all(alarm.startswith(NOSPACE) for alarm in etcd.alarms)
    raise Refused(
        f"etcd has the alarm {names(etcd.alarms)} and rejects writes, so the cluster cannot be stopped or started",
        remedy=f"{suggest.orchestrator('etcd disarm' if out_of_space else 'etcd status')}\n"
        "if there is no time for that, run this on each host, workers first: systemctl poweroff",
    )


def check_can_power_off(reader: ClusterReader, hosts: Sequence[ClusterHost]) -> None:
    """Refuse `--poweroff` for containers such as the nodes of kind."""
    # Source: kind, `providers/docker/provision.go`: the restart policy is `on-failure:1`. Docker assigns addresses in
    # the order in which containers start.
    if container_hosts := find_unbootable(reader, [host.name for host in hosts]):
        raise Refused(
            f"--poweroff does not work for containers: {names(container_hosts)}\n"
            "the container engine may restart them immediately, or later with different IP addresses",
            remedy="run the command again without --poweroff",
        )
