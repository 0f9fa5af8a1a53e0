"""The watches and lists that keep a drain up to date. Each starts only when the drain needs it."""

from __future__ import annotations

from orchestrator.errors import ApiError
from orchestrator.kube.causes import pods_in
from orchestrator.kube.model import PodList
from orchestrator.maintenance.drain.context import DrainContext
from orchestrator.maintenance.drain.events import NamespaceRead

_ALL_NODES = ""


class Watches:
    """Starts watches and lists in worker threads. The loop receives their results."""

    def __init__(self, drain: DrainContext, listed: PodList) -> None:
        self._drain = drain
        self._listed = listed  # watches of pods begin at this list
        self._watches_node = False
        self._watches_cluster = False
        self._watches_budgets = False
        self._pending_reads = 0

    def watch_node_pods(self) -> None:
        """Watch the pods of the node, unless a pending list may show that all pods have to be watched."""
        if self._watches_node or self._watches_cluster or self._pending_reads:
            return
        self._watches_node = True
        drain = self._drain
        drain.workers.follow("watch.pods", drain.writer.watch_pods(drain.node, self._listed, drain.params.pod_selector))

    def watch_all_pods(self) -> None:
        """Watch the pods of all nodes, to see replacements."""
        if self._watches_cluster:
            return
        self._watches_cluster = True
        # The loop tolerates a failure of `watch.replacements`, so the only watch of pods must not have that name.
        name = "watch.replacements" if self._watches_node else "watch.pods"
        self._drain.workers.follow(name, self._drain.writer.watch_pods(_ALL_NODES, self._listed))

    def watch_budgets(self) -> None:
        """Watch all PDBs."""
        if not self._watches_budgets:
            self._watches_budgets = True
            self._drain.workers.follow("watch.budgets", self._drain.writer.watch_budgets())

    def read_namespace(self, namespace: str) -> None:
        """List the pods of a namespace. Call `read_finished` when the result arrives."""

        def read() -> NamespaceRead:
            try:
                return NamespaceRead(namespace, pods_in(self._drain.writer, namespace))
            except ApiError:
                return NamespaceRead(namespace, None)

        self._pending_reads += 1
        self._drain.workers.submit("read", read)

    def read_finished(self) -> None:
        """Record that a result of `read_namespace` has arrived."""
        self._pending_reads -= 1
