"""Every kind of step by its name, as the features declare it."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from typing import Any

from orchestrator.engine.clock import Clock
from orchestrator.engine.parallel import Workers
from orchestrator.engine.runner import Action, Tools
from orchestrator.features import features


class _Actions(Mapping[str, "Action[Any, Any]"]):
    """The actions of one process by name. A feature's actions are created together, when the first of them is used."""

    def __init__(self, tools: Tools) -> None:
        self._tools = tools
        self._created: dict[str, Action[Any, Any]] = {}

    def __getitem__(self, name: str) -> Action[Any, Any]:
        if name not in self._created:
            create = next((feature.actions for feature in features() if name in feature.steps), None)
            self._created |= {action.params.ACTION: action for action in create(self._tools)} if create else {}
        return self._created[name]

    def __iter__(self) -> Iterator[str]:
        return (name for feature in features() for name in feature.steps)

    def __len__(self) -> int:
        return sum(1 for _ in self)


def actions(
    clock: Clock, make_workers: Callable[[int], Workers] = Workers, *, quiet: bool = False
) -> Mapping[str, Action[Any, Any]]:
    """Return the actions of one process, by name. Some keep durations and answers between steps."""
    return _Actions(Tools(clock, make_workers, quiet))
