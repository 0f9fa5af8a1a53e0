"""`--fleet` and `--contexts`: run a command that only reads for several clusters, and show a row for each.

A command passes `read_rows` a function that reads one cluster, and prints the result with `show_rows`. That function
can call `repeat_for`, which runs the same command line in a child process and captures its JSON output.
"""

from __future__ import annotations

import os
import subprocess
from collections.abc import Callable, Collection, Sequence
from dataclasses import dataclass, replace
from fnmatch import fnmatchcase
from functools import partial
from pathlib import Path
from typing import Annotated

import msgspec
import typer

from orchestrator.cli import command_line
from orchestrator.cli.completion import complete_contexts
from orchestrator.cli.context import split_commas
from orchestrator.cli.options import Common
from orchestrator.cli.output import show
from orchestrator.cli.parsed_command import ParsedCommand
from orchestrator.engine.parallel import TaskFailed, Workers
from orchestrator.errors import BadUsage
from orchestrator.formats.decoding import decoder
from orchestrator.kube import kubeconfig
from orchestrator.local import child_process
from orchestrator.maintenance.automation.fleet.model import Fleet, FleetCluster
from orchestrator.messages import suggest
from orchestrator.messages.text import printable_line
from orchestrator.output.bodies import build
from orchestrator.output.schema import Document, FleetRow
from orchestrator.output.text import columns
lazy from orchestrator.maintenance.automation.fleet.file import read_fleet

PANEL = "Several clusters"
#: How many child processes run at the same time. Each connects to all hosts of its cluster.
PROCESSES = 8
#: The options that a child does not inherit.
_NOT_INHERITED = frozenset(
    {"--fleet", "--contexts", "--output", "--kubeconfig", "--config", "--inventory", "--log-format", "--quiet"}
)

FleetFile = Annotated[
    Path | None, typer.Option("--fleet", metavar="FILE", rich_help_panel=PANEL, help="Use the clusters of this file.")
]


@dataclass(frozen=True, slots=True, kw_only=True)
class FleetFlags:
    """The options that select several clusters."""

    fleet: FleetFile = None
    contexts: Annotated[
        list[str] | None,
        typer.Option(
            "--contexts", metavar="NAME,…", rich_help_panel=PANEL, autocompletion=complete_contexts,
            help="Use these kubeconfig contexts. A name may contain *.",
        ),
    ] = None  # fmt: skip

    @property
    def given(self) -> bool:
        """Whether the command is for several clusters."""
        return self.fleet is not None or self.contexts is not None

    def clusters(self, common: Common) -> list[FleetCluster]:
        """Return the selected clusters."""
        refuse_conflicting_options(*command_line.REQUEST_OPTIONS)
        if self.fleet:
            refuse_conflicting_options("--contexts")
            return list(load_fleet(self.fleet, common).clusters.values())
        refuse_conflicting_options("--context")
        known = kubeconfig.contexts(str(common.kubeconfig) if common.kubeconfig else None)
        contexts = _expand_contexts(split_commas(self.contexts), known)
        return [_with_defaults(FleetCluster(context, context), common) for context in contexts]


def _expand_contexts(patterns: Sequence[str], known: Collection[str]) -> list[str]:
    """Return the contexts that `--contexts` selects, each once. A name without `*` is not checked here."""
    if not patterns:
        raise _no_matching_context("")
    contexts: list[str] = []
    for pattern in map(str.strip, patterns):
        matches = [context for context in known if fnmatchcase(context, pattern)] if "*" in pattern else [pattern]
        if not pattern or not matches:
            raise _no_matching_context(pattern)
        contexts += matches
    return list(dict.fromkeys(contexts))


def _no_matching_context(pattern: str) -> BadUsage:
    remedy = f"to list the contexts: {suggest.kubectl('config get-contexts').plain()}"
    return BadUsage(f'--contexts "{pattern}" matches no context', remedy=remedy)


def load_fleet(path: Path, common: Common) -> Fleet:
    """Read the file that `--fleet` names. It selects the clusters, so `--context` is refused."""
    refuse_conflicting_options("--context")
    return read_fleet_with_defaults(path, common)


def read_fleet_with_defaults(path: Path, common: Common) -> Fleet:
    """Read a fleet file. `--kubeconfig`, `--config` and `--window` apply to the clusters that do not set their own."""
    fleet = read_fleet(path)
    return replace(fleet, clusters={name: _with_defaults(each, common) for name, each in fleet.clusters.items()})


def _with_defaults(cluster: FleetCluster, common: Common) -> FleetCluster:
    line = command_line.process.line
    config = line.settings_file if line else None
    return replace(
        cluster,
        kubeconfig=cluster.kubeconfig or common.kubeconfig,
        config=cluster.config or config,
        window=cluster.window or common.window,
    )


def _typed_command() -> ParsedCommand:
    line = command_line.process.line
    return line.typed if line and line.typed else ParsedCommand(path=(), arguments=(), supported_options=frozenset())


def refuse_conflicting_options(*options: str) -> None:
    """Raise BadUsage if the command line has one of these options, which are for a single cluster."""
    given = [argument.option for argument in _typed_command().arguments]
    fleet_option = "--fleet" if "--fleet" in given else "--contexts"
    for option in options:
        if option in given:
            raise BadUsage(f"{option} cannot be used with {fleet_option}", remedy="leave out one of them")


@dataclass(frozen=True, slots=True)
class ChildResult:
    """What the command did for one cluster."""

    exit_code: int
    stdout: bytes
    error: str  # the first line of its error, or ""

    def document[D: Document](self, kind: type[D]) -> D | None:
        """Return the result that the command printed; None if there is none."""
        try:
            return decoder(kind).decode(self.stdout)
        except msgspec.DecodeError:
            return None


def repeat_for(cluster: FleetCluster) -> ChildResult:
    """Run this command line for one cluster in a child process, which uses that cluster's settings and asks nothing."""
    typed = _typed_command()
    args: list[str] = []
    for argument in typed.arguments:
        if argument.option not in _NOT_INHERITED:
            args += argument.args
    argv = child_process.own_command(*typed.path, *cluster.flags, "--output=json", *args)
    environment = {**os.environ, "ORCHESTRATOR_METRICS_FILE": ""}  # each cluster would overwrite it
    child = child_process.run(argv, env=environment, stdin=subprocess.DEVNULL, capture_output=True)
    error = first_error(child.stderr.decode(errors="replace").splitlines())
    if child.returncode and not error and not child.stdout:
        error = f"the command exited with code {child.returncode}"
    killed_by_signal = child.returncode < 0
    return ChildResult(1 if killed_by_signal else child.returncode, child.stdout, error)


def first_error(lines: Sequence[str]) -> str:
    """Return the message of the first error that a child process printed; "" if there is none."""
    return next((line.removeprefix("error: ") for line in lines if line.startswith("error: ")), "")


def read_rows[R: FleetRow](
    clusters: Sequence[FleetCluster], read: Callable[[FleetCluster], R], at_once: int
) -> list[R]:
    """Read a row for each cluster, in their order. Ctrl-C does not wait for clusters that are slow to respond."""
    rows: dict[str, R] = {}
    with Workers(at_once) as workers:
        for cluster in clusters:
            workers.submit(cluster.name, partial(read, cluster))
        while len(rows) < len(clusters):
            row = workers.take(timeout_s=1.0)
            if isinstance(row, TaskFailed):
                raise row.error
            if row is not None:
                rows[row.name] = row
    return [rows[cluster.name] for cluster in clusters]


def show_rows[R: FleetRow](
    common: Common,
    kind: type[Document],
    rows: Sequence[R],
    header: Sequence[str],
    cells: Callable[[R], Sequence[str]],
) -> None:
    """Show the table or the document, and exit with the highest exit code. An error goes into the last column."""
    blank = ["-"] * (len(header) - 1)
    table = []
    for row in rows:
        values = [*blank, f"error: {row.error}"] if row.error else cells(row)
        table.append([printable_line(cell) for cell in (row.name, *values)])
    lines = columns(("CLUSTER", *header), table, wide=common.wide)
    show(common.output, build(kind, clusters=rows), "\n".join(lines))
    if code := max(row.exit_code for row in rows):
        raise typer.Exit(code)
