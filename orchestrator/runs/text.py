"""A report for the terminal."""

from __future__ import annotations

from collections.abc import Iterator

from orchestrator.output.text import columns, count
from orchestrator.runs import words
from orchestrator.runs.schema import RunDetails, RunNode

#: Lines of a failed command's output: the end.
LINES = 15


def render(run: RunDetails) -> str:
    """Return the report as text."""
    return "\n".join(_lines(run)) + "\n"


def _lines(run: RunDetails) -> Iterator[str]:
    yield run.title
    yield from (f"  {label:<10} {value}" for label, value in words.facts(run))
    if run.error:
        yield from ("", *f"error: {run.error}".splitlines())
    yield from (f"{label}: {line}" for label, line in words.remedies(run))
    for ran in words.failed_commands(run):
        yield from ("", f"{ran.host}: {words.command(ran)}: {words.command_end(ran)}")
        yield from (f"  {line}" for line in ran.output.splitlines()[-LINES:])
    if run.availability:
        rows, more = words.shortages(run.availability)
        yield from ("", *columns(words.SHORTAGE_COLUMNS, rows, most=1 << 20), *([more] if more else []))
    for node in run.nodes:
        yield from ("", *_node(run, node))
    if run.commands:
        yield from ("", f"{count(len(run.commands), 'command')} on hosts: `-o html` shows them with their output")
    for below in run.runs:
        yield from ("", *_lines(below))


def _node(run: RunDetails, node: RunNode) -> Iterator[str]:
    known = words.versions(node)
    yield f"{node.name}: {known}" if known else node.name
    rows = [
        (*words.step_times(run, step), step.state, words.step_name(step) + (f": {step.result}" if step.result else ""))
        for step in node.steps
    ]
    _, *lines = columns(("TIME", "TOOK", "STATE", "STEP"), rows, most=1 << 20)
    for step, line in zip(node.steps, lines, strict=True):
        yield f"  {line}"
        yield from (f"    {words.wait(each)}" for each in step.waits)
        if step.error not in run.error:
            yield from (f"    {line}" for line in step.error.splitlines())
    if node.packages:
        yield f"  {count(len(node.packages), 'package')}"
        yield from (f"    {line}" for line in words.packages(node))
