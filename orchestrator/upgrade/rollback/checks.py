"""What every rollback of kubeadm's control planes reads and checks first."""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable

from orchestrator.cluster.facts import queries
from orchestrator.cluster.facts.host import HostFacts, parse_api, parse_at_work, parse_look
from orchestrator.cluster.facts.kubeadm import KubeadmBackup, parse_kept
from orchestrator.cluster.facts.sections import Query
from orchestrator.cluster.protocols import ClusterReader
from orchestrator.errors import Refused
from orchestrator.kube.model import Node
from orchestrator.kube.versions import Version, parse

#: The value of --accept that skips `check_kubectl`.
MISSING_KUBECTL = "missing-kubectl"


def read_control_plane(reader: ClusterReader, node: str, query: Query) -> tuple[HostFacts, tuple[KubeadmBackup, ...]]:
    """Return a host by `LOOK` or `EXAMINE`, and what kubeadm kept there. Raise if it cannot go back now."""
    answer = reader.ask(node, queries.KEPT)
    if running := parse_at_work(answer):
        raise Refused(
            f"{node}: commands still run there: {', '.join(running)}",
            remedy="wait; or find their run with `orchestrator runs`, and continue it: `orchestrator resume RUN`",
        )
    return parse_look(node, reader.ask(node, query)), parse_kept(answer)


def check_kubectl(reader: ClusterReader, node: str, to: Version, accept: Collection[str]) -> None:
    """Raise if the node that sets the version in kubeadm's configuration has no kubectl to do that with."""
    if not reader.layout(node).kubectl and MISSING_KUBECTL not in accept:
        raise Refused(
            f"{node} has no kubectl, which a rollback needs to change kubeadm's configuration; nothing was changed",
            remedy=f"install kubectl {to} on {node}: https://kubernetes.io/docs/tasks/tools/\n"
            f"or roll back the static pods now, and resume once it is there: --accept {MISSING_KUBECTL}",
        )


def warn_about_gate(reader: ClusterReader, node: str, others: Iterable[str], say: Callable[[str], None]) -> None:
    """Warn if the last health check cannot pass. That is no reason to refuse: this node may be the first to recover."""
    for other in others:
        if problem := parse_api(reader.ask(other, queries.API, "0"))[0]:
            say(f"warning: after {node} is rolled back, the run waits for the API server of {other}: {problem}")


def check_kubelets(nodes: Iterable[Node], to: Version, who: str) -> None:
    """Raise if kubelets of these nodes would be newer than an API server of that version."""
    newer = [f"{n.name} ({n.kubelet_version})" for n in nodes if (v := parse(n.kubelet_version)) and v.line > to.line]
    if newer:
        raise Refused(
            f"{who} cannot go back to {to}: kubelets would be newer than its API server: {', '.join(newer[:10])}",
            remedy="continue the upgrade instead: `orchestrator upgrade apply`",
        )


def check_spare_programs(host: HostFacts, to: Version) -> None:
    """Raise if a host without packages no longer has the programs of that version."""
    changed = [name for name, program in host.packages.items() if program.version != to]
    missing = [name for name in changed if (name, str(to)) not in host.spare_programs]
    if host.source == "files" and missing:
        raise Refused(
            f"{host.node}: {', '.join(missing)} of {to} is not kept there; nothing was changed",
            remedy=f"on {host.node}, put each into the directory .orchestrator/{to} beside the present program",
        )
