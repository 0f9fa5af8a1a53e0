"""Match label selectors against many objects without testing every pair. Pure."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence, Sized

from orchestrator.kube.model import Pod
from orchestrator.kube.selectors import Selector

ANY_NAMESPACE = ""
#: The label key and value under which selectors that require no label are indexed.
_NO_KEY = _NO_VALUE = ""


class BySelector[T]:
    """An index of objects that have a pod selector, such as PDBs, to quickly find those that select a pod."""

    def __init__(self, items: Iterable[tuple[str, Selector | None, T]]) -> None:
        """Index items, each given with the namespace in which it selects ("" for all) and its selector."""
        # Keyed by namespace, label key and label value.
        self._buckets: dict[tuple[str, str, str], list[tuple[Selector, T]]] = defaultdict(list)
        for namespace, selector, item in items:
            if selector is not None:
                for bucket in self._emptiest_buckets(namespace, selector):
                    bucket.append((selector, item))

    def _emptiest_buckets(self, namespace: str, selector: Selector) -> list[list[tuple[Selector, T]]]:
        """Return a bucket for each value of the least used label that the selector requires.

        A matching pod has all required labels, so indexing the selector by any one of them is enough to find it.
        For `env=prod,app in (a,b)`, that is either the bucket `env=prod`, or both `app=a` and `app=b`.
        """
        without_label = [self._buckets[namespace, _NO_KEY, _NO_VALUE]]
        buckets_per_label = (
            [self._buckets[namespace, key, value] for value in set(values)]
            for key, values in _required_labels(selector)
        )
        return min(buckets_per_label, key=_total_length, default=without_label)

    def selecting(self, pod: Pod) -> list[T]:
        """Return those that select the pod."""
        return self.matching(pod.namespace, pod.labels)

    def matching(self, namespace: str, labels: Mapping[str, str]) -> list[T]:
        """Return those that select a pod with these labels."""
        bucket_labels = ((_NO_KEY, _NO_VALUE), *labels.items())
        items: list[T] = []
        for scope in (namespace, ANY_NAMESPACE):
            for key, value in bucket_labels:
                if bucket := self._buckets.get((scope, key, value)):
                    items += [item for selector, item in bucket if selector.holds(labels)]
        return items


def possible_matches[T](
    selector: Selector, with_label: Callable[[str, str], Collection[T]], all_items: Collection[T]
) -> list[T]:
    """Return a small superset of what the selector matches: the items that have its rarest required label.

    `with_label(key, value)` looks up the items with that label. A selector that requires none may match `all_items`.
    """
    buckets_per_label = (
        [with_label(key, value) for value in dict.fromkeys(values)] for key, values in _required_labels(selector)
    )
    rarest = min(buckets_per_label, key=_total_length, default=[all_items])
    return [item for bucket in rarest for item in bucket]


def _required_labels(selector: Selector) -> Iterator[tuple[str, Sequence[str]]]:
    """Yield each label that the selector requires, with the values that it accepts."""
    yield from ((key, (value,)) for key, value in selector.labels.items())
    yield from ((each.key, each.values) for each in selector.expressions if each.operator == "In")


def _total_length(lists: Iterable[Sized]) -> int:
    return sum(map(len, lists))
