"""How far kube-proxy's rollout is, and what its log says about a failed probe. Pure."""

from __future__ import annotations

import re
from collections.abc import Collection, Iterable
from dataclasses import dataclass

from orchestrator.cluster.facts import pod_logs
from orchestrator.cluster.facts.sections import define, sections
from orchestrator.kube.model import Pod, Workload
from orchestrator.kube.workloads import SYSTEM_NAMESPACE
from orchestrator.shell import script

KUBE_PROXY_LOG = define("kube-proxy-log", script(__file__, "kube_proxy_log.sh"), 30.0)
KUBE_PROXY = f"{SYSTEM_NAMESPACE}/kube-proxy"
#: Source: kubeadm 1.34, `phases/addons/proxy/manifests.go`.
POD_LABELS = {"k8s-app": "kube-proxy"}
#: Source: the DaemonSet controller, `CreatePodTemplate`. `Workload.revision` has the DaemonSet's current value.
GENERATION_LABEL = "pod-template-generation"
#: Source: kube-proxy 1.34, `newProxyServer`: it logs this at each start with kubeadm's default configuration.
_HARMLESS_ERROR = "configuration may be incomplete or incorrect"
#: The selectors in a request's URL would push the cause out of the quote.
_URL_QUERY = re.compile(r'\?[^\s"\\]+')


@dataclass(frozen=True, slots=True)
class Rollout:
    """The nodes on which kube-proxy is not both current and Ready. The defaults are for a cluster without it."""

    outdated: frozenset[str] = frozenset()  # they still have the previous pod
    starting: tuple[Pod, ...] = ()  # the new pods that are not Ready

    @property
    def pending_nodes(self) -> frozenset[str]:
        """The nodes on which a probe would not test the new kube-proxy."""
        return self.outdated.union(pod.node for pod in self.starting)


def find_daemon_set(workloads: Iterable[Workload]) -> Workload | None:
    """Return kube-proxy's DaemonSet, if the cluster has one."""
    daemon_sets = (each for each in workloads if each.kind == "DaemonSet")
    return next((each for each in daemon_sets if f"{each.namespace}/{each.name}" == KUBE_PROXY), None)


def rollout_of(daemon_set: Workload, pods: Iterable[Pod], nodes: Collection[str]) -> Rollout:
    """Return the state of the rollout on these nodes."""
    own = [pod for pod in pods if pod.controller and pod.controller.uid == daemon_set.uid]
    current = [pod for pod in own if pod.labels.get(GENERATION_LABEL, "") == daemon_set.revision]
    outdated = {pod.node for pod in own if pod.labels.get(GENERATION_LABEL, "") != daemon_set.revision}
    # A node has no pod between the deletion of the old one and the scheduling of the new one. Its rules stay.
    nodes_with_pod = {pod.node for pod in own if pod.node}
    if len(nodes_with_pod) < (daemon_set.wanted or 0):
        outdated |= set(nodes) - nodes_with_pod
    starting = tuple(pod for pod in current if not pod.ready and pod.node in nodes)
    return Rollout(frozenset(outdated.intersection(nodes)), starting)


def last_error(answer: str) -> str:
    """Return kube-proxy's last error, from the answer to `KUBE_PROXY_LOG`; "" if it has logged none."""
    return pod_logs.last_error(_URL_QUERY.sub("", last_error_line(answer)))


def last_error_line(answer: str) -> str:
    """Return the log line of `last_error`. It has a timestamp, so it changes while kube-proxy keeps failing."""
    lines = (line for line in sections(answer).text("log").splitlines() if _HARMLESS_ERROR not in line)
    return next((line for line in reversed(list(lines)) if pod_logs.last_error(line)), "")
