"""The checks that precede every rollback of a node with kubeadm."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Sequence

from orchestrator.cluster.facts import queries
from orchestrator.cluster.facts.host import HostFacts, parse_api, parse_host, parse_running_commands
from orchestrator.cluster.facts.kubeadm import KubeadmBackup, parse_backups
from orchestrator.cluster.facts.sections import Query
from orchestrator.cluster.protocols import ClusterReader
from orchestrator.commands.upgrade.services.rollback_target import OLD_BINARIES_MISSING, ROLLBACK_SKEW
from orchestrator.engine.parallel import run_all
from orchestrator.errors import Refused
from orchestrator.kube.model import Node
from orchestrator.kube.versions import Version, parse
from orchestrator.maintenance.kubeadm.components.crashes import NODE_COMPONENTS, read_failures
from orchestrator.maintenance.kubeadm.packages.steps import host_facts
from orchestrator.maintenance.preflight import (
    CLUSTER,
    Check,
    Finding,
    Severity,
)
from orchestrator.messages import suggest
from orchestrator.messages.text import names

MISSING_KUBECTL = Check(
    "MissingKubectl", Severity.ERROR, "a node lacks kubectl, which the last steps of its rollback need"
)


def read_host(reader: ClusterReader, node: str, query: Query) -> tuple[HostFacts, tuple[KubeadmBackup, ...]]:
    """Return a host's facts and kubeadm's backups. Raise Refused if commands are still running there."""
    answer = reader.ask(node, queries.KUBEADM_BACKUPS)
    if running := parse_running_commands(answer):
        raise Refused(
            f"{node}: commands are still running: {', '.join(running)}",
            remedy=f"wait for them, or find their run with `{suggest.orchestrator('runs')}` and resume it",
        )
    return parse_host(node, reader.ask(node, query)), parse_backups(answer)


def check_kubectl(reader: ClusterReader, node: str, to: Version) -> Iterator[Finding]:
    """Check that the node that will update kubeadm's configuration has kubectl."""
    if not reader.layout(node).kubectl:
        yield MISSING_KUBECTL.finding(
            node,
            "there is no kubectl, which a rollback needs to change kubeadm's configuration",
            f"install kubectl {to} on {node}: https://kubernetes.io/docs/tasks/tools/\n"
            "or roll back the static pods now, and resume once kubectl is installed",
        )


def warn_about_unhealthy_api_servers(
    reader: ClusterReader, node: str, others: Iterable[str], say: Callable[[str], None]
) -> None:
    """Warn if the rollback's final health check cannot pass. Do not refuse: this node may be the first to recover."""
    for other in others:
        problem, _ = parse_api(reader.ask(other, queries.API, queries.CHECK_ONCE))
        if problem:
            say(f"warning: after {node} is rolled back, the run will wait for the API server on {other}: {problem}")


def with_broken_api_servers_first(reader: ClusterReader, nodes: Sequence[str]) -> list[str]:
    """Order control plane nodes for a rollback, so that the healthy API servers keep serving."""
    problems = run_all(nodes, lambda node: parse_api(reader.ask(node, queries.API, queries.CHECK_ONCE))[0])
    return sorted(nodes, key=lambda node: not problems[node])


def is_kubelet_down(reader: ClusterReader, node: Node) -> bool:
    """Return whether a node's pods could not terminate. Its Node stays Ready for a while after the kubelet exits."""
    # Source: kubelet, `runtimeErrors` and the health check of its PLEG. With a broken network, pods still terminate.
    has_no_runtime = not node.ready and any(text in node.why_not_ready for text in ("runtime is down", "PLEG"))
    if node.lost or has_no_runtime or host_facts(reader, node.name).running_kubelet_version is None:
        return True
    return bool(read_failures(reader, node.name, NODE_COMPONENTS))


def check_kubelets(nodes: Iterable[Node], to: Version, what: str) -> Iterator[Finding]:
    """Report if kubelets of these nodes would be newer than an API server of that version."""
    newer = []
    for node in nodes:
        version = parse(node.kubelet_version)
        if version and version.major_minor > to.major_minor:
            newer.append(f"{node.name} ({node.kubelet_version})")
    if newer:
        yield ROLLBACK_SKEW.finding(
            CLUSTER,
            f"cannot roll back {what} to {to}: these kubelets would be newer than the API server: {names(newer, 10)}",
            f"to roll them back first: {suggest.orchestrator('upgrade rollback')}\n"
            f"to continue the upgrade instead: {suggest.orchestrator('upgrade apply')}",
        )


def check_old_binaries(host: HostFacts, to: Version) -> Iterator[Finding]:
    """Report if a host without packages no longer has the binaries of that version."""
    if host.install_method != "files":
        return
    binaries = host.packages  # without a package manager, these are the installed files
    changed = [name for name, binary in binaries.items() if binary.version != to]
    missing = [name for name in changed if (name, str(to)) not in host.spare_binaries]
    if missing:
        yield OLD_BINARIES_MISSING.finding(
            host.node,
            f"the {to} binaries are missing: {', '.join(missing)}",
            f"on {host.node}, put each one into .orchestrator/{to}, in the directory of the current binary",
        )
