"""What the benchmark of upgrades has measured."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Any

from lab.upgrades.textbook import Step, part


@dataclass(frozen=True, slots=True)
class Upgraded:
    """The duration of one cluster upgrade, and what clients observed during it.

    Attributes:
        tool: `manual` or `orchestrator`.
        shape: Control planes + workers, and the speed of their links if it was limited.
        at_once: Workers upgraded at a time; one for the manual procedure.
        took_s: From the first command to the end of the last.
        steps: The steps on both kinds of nodes. Steps can be nested.
        out_s: Worker -> seconds from cordon to uncordon.
        asked: Requests to the application.
        failed: Those of them that were not answered right.
        gap_s: The longest time without a right answer.
        short: How often a PDB had too few ready pods.
        api_outages_s: The length of each period in which the API did not respond.
        members: The fewest members of etcd that were alive at once.
    """

    tool: str
    shape: str
    at_once: int
    took_s: float
    steps: tuple[Step, ...]
    out_s: dict[str, float]
    asked: int
    failed: int
    gap_s: float
    short: int
    api_outages_s: list[float]
    members: int

    @property
    def kind(self) -> tuple[str, str, int]:
        """What distinguishes it from others."""
        return self.tool, self.shape, self.at_once

    @classmethod
    def from_json(cls, kept: dict[str, Any]) -> Upgraded:
        """As read from a file."""
        return cls(**{**kept, "steps": tuple(Step(**step) for step in kept["steps"])})

    def nodes(self, role: str) -> tuple[str, ...]:
        """Those of `control-plane` or `worker`, in the order of their steps."""
        names = dict.fromkeys(step.node for step in self.steps if f"-{role}" in step.node)
        return tuple(names)

    def node_s(self, node: str) -> float:
        """Return what its steps took together."""
        return sum(step.took_s for step in self.steps if step.node == node and not part(step))
