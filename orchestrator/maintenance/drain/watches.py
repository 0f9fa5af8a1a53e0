"""The watches and lists that keep a drain up to date. Each starts only when the drain needs it.

Watching the node's own pods is enough to see them go. If a workload has to wait for replacements on other nodes, the
drain watches all pods. It finds that out by listing the workload's namespace.
"""

from __future__ import annotations

from orchestrator.errors import ApiError
from orchestrator.kube.causes import pods_in
from orchestrator.kube.model import PodList
from orchestrator.maintenance.drain.context import DrainContext
from orchestrator.maintenance.drain.events import NamespaceRead

_ALL_NODES = ""
_POD_WATCH = "watch.pods"
_REPLACEMENT_WATCH = "watch.replacements"
_PDB_WATCH = "watch.budgets"
#: The names of the watches that a drain can continue without.
OPTIONAL_WATCHES = (_REPLACEMENT_WATCH, _PDB_WATCH)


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
        """Watch the pods of the node, unless a watch already covers them. The loop calls this repeatedly."""
        if self._watches_node or self._watches_cluster:
            return
        if self._pending_reads:  # wait for these namespaces: they may call for a cluster-wide watch instead
            return
        self._watches_node = True
        drain = self._drain
        drain.workers.follow(_POD_WATCH, drain.writer.watch_pods(drain.node, self._listed, drain.params.pod_selector))

    def watch_all_pods(self) -> None:
        """Watch the pods of all nodes, to see replacements."""
        if self._watches_cluster:
            return
        self._watches_cluster = True
        is_optional = self._watches_node  # then the drain sees its own pods even if this watch fails
        name = _REPLACEMENT_WATCH if is_optional else _POD_WATCH
        self._drain.workers.follow(name, self._drain.writer.watch_pods(_ALL_NODES, self._listed))

    def watch_budgets(self) -> None:
        """Watch all PDBs."""
        if not self._watches_budgets:
            self._watches_budgets = True
            self._drain.workers.follow(_PDB_WATCH, self._drain.writer.watch_budgets())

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
