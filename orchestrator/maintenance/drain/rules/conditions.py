"""The conditions `DrainInProgress` and `Drained` of a node, for other tools. `kubectl drain` sets them, too.

Source: KEP-5683; k8s.io/kubectl 0.38, `pkg/drain/conditions.go` and `pkg/cmd/drain/drain.go`. The reasons are those of
kubectl: only they distinguish a failed drain from an uncordoned node. The messages name this program.
"""

from __future__ import annotations

import threading
from collections.abc import Iterator, Mapping
from contextlib import contextmanager, suppress
from typing import TYPE_CHECKING

from orchestrator.errors import ApiError, ApiForbidden, OrchestratorError
from orchestrator.kube.model import Node, NodeCondition

if TYPE_CHECKING:
    from orchestrator.engine.actions import StepContext
    from orchestrator.kube.protocols import KubeWriter

IN_PROGRESS = "DrainInProgress"
DRAINED = "Drained"


def _conditions(in_progress: str, drained: str, reason: str, message: str) -> Mapping[str, NodeCondition]:
    return {
        IN_PROGRESS: NodeCondition(in_progress, reason, message),
        DRAINED: NodeCondition(drained, reason, message),
    }


STARTED = _conditions("True", "False", "KubectlDrainStarted", "being drained by orchestrator")
COMPLETED = _conditions("False", "True", "KubectlDrainCompleted", "drained by orchestrator")
FAILED_REASON = "KubectlDrainFailed"
FAILED = _conditions("False", "False", FAILED_REASON, "not fully drained by orchestrator")
UNCORDONED = _conditions("False", "False", "KubectlUncordoned", "uncordoned by orchestrator")


class DrainConditions:
    """Sets both conditions. If that fails, a warning says so, and the run continues without them."""

    def __init__(self) -> None:
        self._forbidden = False  # the user lacks the permission, so no other node is tried either
        self._failed: set[str] = set()  # the nodes whose conditions could not be set
        self._lock = threading.Lock()

    def missing(self, node: Node) -> bool:
        """Return whether the conditions of a drained node still have to be set."""
        statuses = {kind: condition.status for kind, condition in node.conditions.items()}
        reports_drained = statuses.get(IN_PROGRESS) == "False" and statuses.get(DRAINED) == "True"
        return self._settable(node.name) and not reports_drained

    def outdated(self, node: Node) -> bool:
        """Return whether the conditions still report a drain, whoever set them, and can be cleared."""
        current = [condition for kind, condition in node.conditions.items() if kind in (IN_PROGRESS, DRAINED)]
        reports_drain = any(each.status == "True" or each.reason == FAILED_REASON for each in current)
        return self._settable(node.name) and reports_drain

    def set(self, writer: KubeWriter, node: str, conditions: Mapping[str, NodeCondition], run: StepContext) -> None:
        """Set both conditions of `node`. Without the permission, warn once and do not try again."""
        with self._lock:
            if not self._settable(node):
                return
            try:
                writer.set_conditions(writer.node(node), conditions)
            except ApiError as err:
                self._forbidden = isinstance(err, ApiForbidden)
                self._failed.add(node)
                run.emit(
                    "drain.degraded", level="warning", what=f"the conditions {IN_PROGRESS} and {DRAINED}", why=str(err)
                )

    @contextmanager
    def around_drain(self, writer: KubeWriter, node: str, run: StepContext) -> Iterator[None]:
        """Set the conditions at the start and at the end of a drain."""
        self.set(writer, node, STARTED, run)
        try:
            yield
        except OrchestratorError as err:
            if not err.retryable:  # a retryable error means that the API is down, so nothing can be set
                with suppress(OrchestratorError):  # after a lost lease or a second Ctrl-C, nothing may be changed
                    run.guard()
                    self.set(writer, node, FAILED, run)
            raise
        self.set(writer, node, COMPLETED, run)

    def _settable(self, node: str) -> bool:
        return not self._forbidden and node not in self._failed
