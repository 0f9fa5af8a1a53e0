"""A report as Markdown, for tickets and CI summaries. Text from the run is escaped, whatever characters it contains.

Source: GitHub Flavored Markdown Spec 0.29, "Backslash escapes": any ASCII punctuation character may be escaped; "Fenced
code blocks": they end at a fence at least as long as the first one; "Tables": a `|` in a cell has to be escaped.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator, Sequence

from orchestrator.engine.plan import display_title
from orchestrator.maintenance.runs.reports import formatting
from orchestrator.maintenance.runs.reports.schema import RunDetails

#: Characters that can begin something other than text within a line. Colons can begin URLs and emojis.
_SPECIAL = re.compile(
    r"([\\`*_\[\]<>#!|~&$@]"
    r"|:(?![\s\d])"  # the colons of `:smile:`, but not that of `error: text`
    r"|(?<!\d):(?=\d))"  # the first colon of `:100:`, but not that of `12:30`
)

_USER_OR_URL = re.compile(r"\w@\w|\w://")


def render(run: RunDetails) -> str:
    """Return the report as Markdown."""
    return "\n".join(_lines(run, "#")) + "\n"


def escaped(text: str) -> str:
    """Return text for a line or a table cell.

    Text with a URL or `user@host` becomes a code span, because chat tools would show the backslashes of escaped text.
    """
    line = " ".join(text.split())
    fits_in_code_span = "`" not in line and "|" not in line
    if _USER_OR_URL.search(line) and fits_in_code_span:
        return f"`{line}`"
    return _SPECIAL.sub(r"\\\1", line)


def block(text: str) -> str:
    """Return text as a code block. Its fence is longer than any in the text."""
    longest_run = max(map(len, re.findall("`+", text)), default=0)
    fence = "`" * max(3, longest_run + 1)
    return f"{fence}text\n{text}\n{fence}"


def _lines(run: RunDetails, heading: str) -> Iterator[str]:
    yield from (f"{heading} {escaped(display_title(run.title))}: {formatting.state(run.state, run.id)}", "")
    if run.error:
        yield from (block(run.error), "")
    for label, line in formatting.remedies(run):
        yield f"- {label}: {escaped(line)}"
    for command in formatting.failed_commands(run):
        outcome = f"{formatting.command(command)}: {formatting.command_outcome(command)}"
        yield from ("", f"{escaped(command.host)}: {escaped(outcome)}", "", block(command.output))
    yield from ("", *_table(("", ""), formatting.facts(run)), "")
    if run.availability:
        rows, more = formatting.shortages(run.availability)
        yield from _table(("fewest Ready", "duration", "kind", "name"), rows)
        yield ""
        if more:
            yield escaped(more)
            yield ""
    yield from _table(("node", "step", "state", "started", "took", "notes"), _steps(run))
    updates = [(node.name, line) for node in run.nodes for line in formatting.packages(node)]
    if updates:
        yield from ("", *_table(("node", "package"), updates))
    for child in run.runs:  # of a playbook's commands, or of a rollout's clusters
        yield from ("", *_lines(child, f"{heading}#"))


def _steps(run: RunDetails) -> Iterator[Sequence[str]]:
    """Yield a row for each step. The first one of a node has the node's versions."""
    for node in run.nodes:
        version_changes = formatting.versions(node)
        for index, step in enumerate(node.steps):
            notes = formatting.step_notes(run, step)
            if index == 0:
                notes = [version_changes, *notes]
            cells = (formatting.step_name(step), formatting.step_state(step), *formatting.step_times(run, step))
            yield (node.name, *cells, "; ".join(note for note in notes if note))


def _table(header: Sequence[str], rows: Iterable[Sequence[str]]) -> Iterator[str]:
    yield f"| {' | '.join(header)} |"
    yield "|---" * len(header) + "|"
    yield from (f"| {' | '.join(map(escaped, row))} |" for row in rows)
