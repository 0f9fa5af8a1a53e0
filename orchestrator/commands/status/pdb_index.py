"""Find the PDBs that select a pod, without comparing it with all of them. Pure."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Mapping

from orchestrator.kube.model import Budget, Pod

#: A namespace, a label key and its value. The last two are "" for a selector without matchLabels.
_Label = tuple[str, str, str]
_NO_LABEL = ("", "")
PdbsByLabel = Mapping[_Label, list[Budget]]


def index_by_label(budgets: Iterable[Budget]) -> PdbsByLabel:
    """Index PDBs by namespace and one of their labels, so that each pod is compared with only a few."""
    index: dict[_Label, list[Budget]] = defaultdict(list)
    for budget in budgets:
        if budget.selector is not None:
            key, value = next(iter(budget.selector.labels.items()), _NO_LABEL)
            index[budget.namespace, key, value].append(budget)
    return dict(index)


def pdbs_selecting(pod: Pod, index: PdbsByLabel) -> list[Budget]:
    """Return the PDBs that select a pod."""
    candidates: list[Budget] = []
    for key, value in [_NO_LABEL, *pod.labels.items()]:
        candidates += index.get((pod.namespace, key, value), ())
    return [budget for budget in candidates if budget.covers(pod)]
