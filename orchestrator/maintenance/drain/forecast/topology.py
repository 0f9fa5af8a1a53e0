"""Count pods or nodes in each topology domain, such as a zone. Pure.

The simulated scheduler needs these counts for topology spread constraints, pod affinity and anti-affinity.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterable

#: Node name -> its domain; None if the node does not count.
DomainOf = Callable[[str], str | None]


def count_by_domain(domain_of: DomainOf, nodes: Iterable[str]) -> Counter[str]:
    """Count the nodes in each domain. To count pods, pass the node of each pod."""
    return Counter(domain for domain in map(domain_of, nodes) if domain is not None)


class Tally:
    """The number of pods, or of nodes, in each domain. It is updated with each change, to avoid counting again."""

    def __init__(self, domain_of: DomainOf, counts: Counter[str]) -> None:
        self._domain_of = domain_of
        self.counts = counts  # empty domains have no entry
        self._histogram = Counter(counts.values())  # count -> how many domains have it; keeps `min_count` fast

    def add(self, node: str, delta: int) -> None:
        """Raise or lower the count of the node's domain."""
        if (domain := self._domain_of(node)) is not None:
            self._histogram[self.counts[domain]] -= 1
            self.counts[domain] += delta
            self._histogram[self.counts[domain]] += 1
            if not self.counts[domain]:
                del self.counts[domain]

    @property
    def min_count(self) -> int:
        """The smallest of `counts`."""
        # Skip what `add` leaves behind: the entry for a count of 0, and counts that no domain has any more.
        return min(count for count, domains in self._histogram.items() if count and domains)
