"""The report of `runs show`, as text for the terminal."""

from __future__ import annotations

from collections.abc import Iterator

from orchestrator.engine.plan import display_title
from orchestrator.maintenance.runs.reports import formatting
from orchestrator.maintenance.runs.reports.schema import RunDetails, RunNode
from orchestrator.output.text import columns, count

#: How many of the last lines of a failed command's output are shown.
_FAILURE_TAIL_LINES = 15


def render(run: RunDetails, *, verbose: bool = False) -> str:
    """Return the report as text. `verbose` lists every wait, and every command with its output."""
    return "\n".join(_lines(run, verbose=verbose)) + "\n"


def _lines(run: RunDetails, *, verbose: bool) -> Iterator[str]:
    yield display_title(run.title)
    yield from (f"  {label:<11} {value}" for label, value in formatting.facts(run))
    if run.error:
        yield from ("", *f"error: {run.error}".splitlines())
    yield from (f"{label}: {line}" for label, line in formatting.remedies(run))
    for command in formatting.failed_commands(run):
        yield from ("", f"{command.host}: {formatting.command(command)}: {formatting.command_outcome(command)}")
        yield from (f"  {line}" for line in command.output.splitlines()[-_FAILURE_TAIL_LINES:])
    if run.availability:
        rows, overflow_note = formatting.shortages(run.availability)
        yield from ("", *columns(formatting.SHORTAGE_COLUMNS, rows, wide=True))
        if overflow_note:
            yield overflow_note
    for node in run.nodes:
        yield from ("", *_node(run, node, verbose=verbose))
    yield from _commands(run, verbose=verbose)
    for child_run in run.runs:  # each command of a playbook has its own run
        yield from ("", *_lines(child_run, verbose=verbose))


def _commands(run: RunDetails, *, verbose: bool) -> Iterator[str]:
    if verbose:
        for command in run.commands:
            yield from ("", f"{command.host}: {formatting.command(command)}: {formatting.command_outcome(command)}")
            yield from (f"  {line}" for line in command.output.splitlines())
    elif run.commands:
        yield from ("", f"{count(len(run.commands), 'command')} ran on hosts; -v shows them with their output")


def _node(run: RunDetails, node: RunNode, *, verbose: bool) -> Iterator[str]:
    versions = formatting.versions(node)
    yield f"{node.name}: {versions}" if versions else node.name
    rows = [
        (
            *formatting.step_times(run, step),
            formatting.step_state(step),
            formatting.step_name(step) + (f": {step.result}" if step.result else ""),
        )
        for step in node.steps
    ]
    _header, *lines = columns(("TIME", "TOOK", "STATE", "STEP"), rows, wide=True)
    for step, line in zip(node.steps, lines, strict=True):
        yield f"  {line}"
        waits = formatting.describe_waits(step) if verbose else formatting.wait_summary(step)
        yield from (f"    {wait}" for wait in waits)
        if step.error not in run.error:  # the run's error is already shown at the top
            yield from (f"    {line}" for line in step.error.splitlines())
    if node.packages:
        yield f"  {count(len(node.packages), 'package')}"
        yield from (f"    {line}" for line in formatting.packages(node))
