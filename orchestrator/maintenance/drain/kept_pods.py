"""The pods that a drain leaves on its node because a move has failed, and the error that reports them.

A move starts a pod's replacement before its eviction. If the replacement fails, evicting the working pod would cause an
outage, so it is kept. The node then stays cordoned, so pods that can only run there are kept too.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import NamedTuple

from orchestrator.accepting import accept_flag
from orchestrator.errors import GoalNotReached
from orchestrator.maintenance.drain.rules.eviction_strategy import EvictionStrategy
from orchestrator.maintenance.drain.rules.params import AT_RISK
from orchestrator.messages.text import names
from orchestrator.output.text import count


class FailedMove(NamedTuple):
    """The working pods of a Deployment whose replacements fail."""

    pods: list[str]  # their keys
    why: str


@dataclass(slots=True)
class KeptPods:
    """What all phases of one node's drain have kept."""

    failed: dict[str, FailedMove] = field(default_factory=dict)  # by Deployment
    without_other_node: list[str] = field(default_factory=list)  # the keys of the pods that no other node can run
    to_retry: list[str] = field(default_factory=list)  # the keys of the remaining pods of recovered Deployments

    def record_recoveries(self, evicted: set[str]) -> None:
        """A Deployment with an `evicted` pod can start replacements after all, so its other pods get another try."""
        recovered = [name for name, move in self.failed.items() if evicted.intersection(move.pods)]
        for name in recovered:
            move = self.failed.pop(name)
            self.to_retry += [key for key in move.pods if key not in evicted]

    def release_for_retry(self) -> None:
        """Stop keeping the pods of `to_retry`, and those that were kept because of them."""
        self.to_retry.clear()
        self.without_other_node.clear()

    def lines(self) -> list[str]:
        """Describe the pods for an error message."""
        lines = [f"  {name}: {move.why}" for name, move in self.failed.items()]
        if self.without_other_node:
            lines.append(f"  also kept, for lack of another node: {names(self.without_other_node)}")
        return lines

    def error(self, node: str, strategies: Mapping[str, EvictionStrategy], stranded: Sequence[str]) -> GoalNotReached:
        """Return the error of the drain. `stranded` lists the workloads that the run has already taken down."""
        lines = self.lines()
        remedy = "fix the new pods, then resume"
        if stranded:
            lines.append(f"  down until you uncordon, and possibly needed by the new pods: {names(stranded)}")
        if not self.failed:  # the move that failed belongs to the drain of another node in this run
            head = f"the drain of {node} stopped, because a replacement for a pod of another node fails"
            return GoalNotReached("\n".join([head, *lines]), remedy=remedy)
        pods = [key for move in self.failed.values() for key in move.pods]
        head = f"{count(len(pods), 'working pod')} on {node} not evicted, to avoid an outage"
        # The flags with which the user can repeat the command to evict these pods anyway.
        flags = [accept_flag(AT_RISK, ",".join(self.failed))]
        has_move_first_always = any(strategies[key].move_required for key in pods)
        if has_move_first_always:
            flags.append("--move-first auto")  # `always` would still forbid an eviction without a replacement
        return GoalNotReached(
            "\n".join([head, *lines]),
            remedy=f"{remedy}\n{accept_flag(AT_RISK)} evicts the working pods anyway",
            with_flags=flags,
        )
