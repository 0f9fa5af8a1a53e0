"""The one way to select nodes: names, `-l` or `--all`, and `--skip-node` to leave some out."""

from __future__ import annotations

import difflib
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass

import typer

from orchestrator.cli.command_line import typed_arguments
from orchestrator.cli.context import split_commas
from orchestrator.cli.options import AllNodes, AllowEmpty, Nodes, Selector, SkipNodes
from orchestrator.cli.output import say
from orchestrator.errors import ApiNotFound, BadUsage
from orchestrator.kube.selectors import parse_selector
from orchestrator.messages.text import bare_node_name, names
from orchestrator.operations import App

_MAX_LISTED = 20


@dataclass(frozen=True, slots=True, kw_only=True)
class NodeSelection:
    """The arguments and options that select nodes."""

    nodes: Nodes = None
    selector: Selector = ""
    all_nodes: AllNodes = False
    skip_nodes: SkipNodes = None
    allow_empty: AllowEmpty = False

    @property
    def by_name(self) -> bool:
        """Whether the user typed the name of each node."""
        return bool(self.nodes)

    def check(self, *, required: bool = True) -> None:
        """Raise BadUsage unless nodes are selected in one valid way. Without `required`, no selection means all."""
        ways = [bool(self.nodes), bool(self.selector), self.all_nodes].count(True)
        if ways > 1:
            raise BadUsage("node names, --selector and --all cannot be combined", remedy="use only one of them")
        if required and not ways:
            raise BadUsage("no nodes are selected", remedy="pass node names, -l LABEL=VALUE or --all")
        parse_selector("--selector", self.selector)

    def refuse_empty_option(self) -> None:
        """Refuse `-l "$UNSET"` and `--nodes "$UNSET"`. For commands that change all nodes if none are selected."""
        has_selection = self.nodes or self.selector or self.all_nodes
        if has_selection:
            return
        for argument in typed_arguments():
            if argument.option in ("--selector", "--nodes"):
                raise BadUsage(f"{argument.option} is empty", remedy="pass a value, or use --all to select all nodes")

    def resolve(self, app: App) -> tuple[str, ...]:
        """Return the names of the selected nodes. With `--allow-empty`, exit with code 0 if there are none."""
        if self.nodes:
            selected = self._look_up_names(app)
        else:  # with --all, the selector is empty
            selected = tuple(node.name for node in app.reader.nodes(self.selector))
        matches_none = bool(self.selector) and not selected
        if self.skip_nodes:
            skipped = known_nodes(split_commas(self.skip_nodes), [node.name for node in app.reader.nodes()])
            selected = tuple(name for name in selected if name not in skipped)
        if selected:
            return selected
        problem = f"no node matches the selector {self.selector}" if matches_none else "no node is left to work on"
        if not self.allow_empty:
            raise BadUsage(problem, remedy="check the selection, or pass --allow-empty")
        if not app.settings.quiet:
            say(f"{problem}: nothing to do")
        raise typer.Exit

    def _look_up_names(self, app: App) -> tuple[str, ...]:
        requested = _unique_names(self.nodes or ())
        if "" not in requested:  # for an empty name, the API server would return the list of nodes
            with suppress(ApiNotFound):
                return tuple(app.reader.node(name).name for name in requested)
        # Check against the whole list, for an error that suggests similar names.
        return known_nodes(requested, [node.name for node in app.reader.nodes()])


def known_nodes(nodes: Sequence[str], known: Sequence[str]) -> tuple[str, ...]:
    """Return the names of the nodes, each once. Raise BadUsage for one that is not in `known`."""
    requested = _unique_names(nodes)
    for name in requested:
        if name not in known:
            close = difflib.get_close_matches(name, known)
            listed = f"the nodes are {names(known, _MAX_LISTED)}" if known else "the cluster has no nodes"
            hint = f"did you mean {' or '.join(close)}?" if close else listed
            raise BadUsage(f'node "{name}" not found; nothing was changed', remedy=hint)
    return requested


def _unique_names(nodes: Sequence[str]) -> tuple[str, ...]:
    """Turn `node/NAME` into `NAME`, and drop duplicates."""
    return tuple(dict.fromkeys(bare_node_name(name) for name in nodes))
