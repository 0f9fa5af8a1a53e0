"""Refuse maintenance if a selected host is unreachable."""

from __future__ import annotations

from collections.abc import Sequence

from orchestrator.cluster.facts.queries import CLOCK
from orchestrator.cluster.protocols import ClusterReader
from orchestrator.engine.parallel import attempt_all, merge_errors
from orchestrator.errors import HostUnreachable
from orchestrator.kube.model import Node
from orchestrator.messages import suggest
from orchestrator.messages.text import names


def refuse_unreachable(reader: ClusterReader, selected: Sequence[Node]) -> None:
    """Fail early if hosts are off, so that the later queries do not each time out."""

    def raise_if_unreachable(node: Node) -> None:
        answer = reader.ask_whether_up(node.name)
        if answer.alive:
            return
        if not node.ready:
            remedy = f"power it on, or check the connection: {suggest.orchestrator('hosts check', node.name)}"
            raise HostUnreachable(answer.text, remedy=remedy)
        _connect_with_retries(reader, node.name)  # the node is Ready, so its host is probably up

    failed = {
        outcome.item.name: outcome.error for outcome in attempt_all(selected, raise_if_unreachable) if outcome.error
    }
    if not failed:
        return
    error = merge_errors(list(failed.values()))
    if len(failed) < len(selected):
        error.remedy += f"\nor continue without {names(list(failed))}"
        error.with_flags = tuple(f"--skip-node {name}" for name in failed)
    raise error


def _connect_with_retries(reader: ClusterReader, node: str) -> None:
    """Raise if the host stays unreachable. Any query will do, because all of them are retried."""
    reader.ask(node, CLOCK)
