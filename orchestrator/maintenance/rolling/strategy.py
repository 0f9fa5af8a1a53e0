"""How workers are updated: `--strategy` of `upgrade` and `os-upgrade`. Pure."""

from __future__ import annotations

from collections.abc import Sequence

from orchestrator.errors import BadUsage

STRATEGIES = ("rolling", "all-at-once", "replace", "auto")


def check_strategy(wanted: str, strategies: Sequence[str] = STRATEGIES) -> None:
    """Refuse the value of `--strategy` unless the command supports it."""
    if wanted not in strategies:
        raise BadUsage(f'invalid --strategy "{wanted}"', remedy=f"use one of {', '.join(strategies)}")


def choose_strategy(wanted: str, workers: int, schedulable: int, *, machines: bool = False) -> tuple[str, str]:
    """Return the strategy, and the reason if `auto` chose it.

    `schedulable` is the number of nodes that can run workloads. `machines` is whether the user provides new machines,
    with `--machines` or `--create-machine`.
    """
    if wanted != "auto":
        return wanted, ""
    if machines:
        return "replace", "new machines are available, so each old worker is removed once its replacement is Ready"
    if workers <= 1 and schedulable <= 1:
        return "all-at-once", "no other node can run the pods"
    return "rolling", "there are no new machines, so pods are rescheduled on the other nodes to avoid downtime"
