"""Find out before anything is changed whether a stop could finish."""

from __future__ import annotations

import os
import socket
from collections.abc import Collection, Iterator, Sequence

from orchestrator.cluster.facts.services import ETCD
from orchestrator.cluster.protocols import ClusterReader
from orchestrator.commands.cluster.facts import ClusterHost
from orchestrator.commands.cluster.host_steps import read_activity
from orchestrator.engine.parallel import run_all
from orchestrator.errors import FactUnreadable, HostError, Refused
from orchestrator.kube.managed import managed_cluster
from orchestrator.kube.model import Node
from orchestrator.maintenance.etcd.checks import ETCD_ALARM
from orchestrator.maintenance.etcd.members import NOSPACE
from orchestrator.maintenance.etcd.quorum import first_responding_member_list
from orchestrator.maintenance.nodes.updates.containers import find_unbootable
from orchestrator.maintenance.preflight import CLUSTER, Check, Finding, Severity
from orchestrator.messages import suggest
from orchestrator.messages.text import names
from orchestrator.transport.locate import MINIKUBE

STOPS_ITSELF = Check(
    "StopsItself", Severity.FORBIDDEN, "`cluster stop` runs in a pod of the cluster that it would stop"
)
NO_CRICTL = Check("NoCrictl", Severity.FORBIDDEN, "crictl cannot reach a container runtime other than containerd")
CANNOT_POWER_OFF = Check(
    "CannotPowerOff", Severity.FORBIDDEN, "`--poweroff` does not work for hosts that are containers, as in kind"
)


def check_not_managed(nodes: Sequence[Node]) -> None:
    """Refuse a cluster that a provider or a distribution stops and starts."""
    managed = managed_cluster(nodes)
    if managed is None:
        return
    remedy = "use its own tools; `cluster` supports kubeadm, and components that run as systemd services"
    if profile := next((node.labels[MINIKUBE] for node in nodes if MINIKUBE in node.labels), ""):
        remedy = f"minikube stop --profile {profile}\nminikube start --profile {profile}"
    raise Refused(f"this cluster is managed by {managed.name}: {managed.evidence}", remedy=remedy)


def check_runs_outside(reader: ClusterReader, stopping: Collection[str]) -> Iterator[Finding]:
    """Report if this process runs in a pod on the nodes in `stopping`."""
    if "KUBERNETES_SERVICE_HOST" not in os.environ:
        return
    this_pod = socket.gethostname()
    for pod in reader.pods():
        if pod.name == this_pod and (not pod.node or pod.node in stopping):
            text = f"this command runs in pod {pod.key}, so it would stop itself"
            yield STOPS_ITSELF.finding(CLUSTER, text, "run it outside the cluster")


def check_can_stop_containers(
    reader: ClusterReader, hosts: Sequence[ClusterHost], nodes: Sequence[Node]
) -> Iterator[Finding]:
    """Report the nodes without a client for their container runtime."""
    stopping = {host.name for host in hosts}
    # containerd comes with its own client, ctr. Other runtimes need crictl.
    need_crictl = [
        node.name for node in nodes if node.name in stopping and not node.container_runtime.startswith("containerd")
    ]
    clients = run_all(need_crictl, lambda name: read_activity(reader, name).client)
    for name, client in clients.items():
        if client != "crictl":
            yield NO_CRICTL.finding(
                name,
                "crictl cannot reach the container runtime",
                "install crictl there (package cri-tools), and set runtime-endpoint in /etc/crictl.yaml",
            )


def check_etcd_accepts_writes(reader: ClusterReader, hosts: Sequence[ClusterHost]) -> Iterator[Finding]:
    """Report an alarm of etcd: neither the stop nor the start could change a node or a pod."""
    try:
        _, etcd = first_responding_member_list(reader, [host.name for host in hosts if host.has(ETCD)])
    except FactUnreadable, HostError:
        return  # a stop does not need etcdctl, and the API server reports the alarm at the first write
    if not etcd.alarms:
        return
    out_of_space = all(alarm.startswith(NOSPACE) for alarm in etcd.alarms)
    yield ETCD_ALARM.finding(
        CLUSTER,
        f"etcd has the alarm {names(etcd.alarms)} and rejects writes, so the cluster cannot be stopped or started",
        f"{suggest.orchestrator('etcd disarm' if out_of_space else 'etcd status')}\n"
        "if there is no time for that, run this on each host, workers first: systemctl poweroff",
    )


def check_can_power_off(reader: ClusterReader, hosts: Sequence[ClusterHost]) -> Iterator[Finding]:
    """Report the hosts for which `--poweroff` does not work: containers, such as the nodes of kind."""
    # Source: kind, `providers/docker/provision.go`: the restart policy is `on-failure:1`. Docker assigns addresses in
    # the order in which containers start.
    for name in find_unbootable(reader, [host.name for host in hosts]):
        yield CANNOT_POWER_OFF.finding(
            name,
            "--poweroff does not work for containers: "
            "the container engine may restart them immediately, or later with different IP addresses",
            "run the command again without --poweroff",
        )
