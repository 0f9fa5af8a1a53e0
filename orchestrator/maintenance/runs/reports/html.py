"""A report as one HTML file. It needs no network and no scripts, and works on a phone and by keyboard.

All texts of the run go through `html.escape`. The Content-Security-Policy allows inline styles and nothing else.
"""

from __future__ import annotations

from collections.abc import Iterator
from html import escape
from importlib.resources import files

from orchestrator.engine.plan import display_title
from orchestrator.maintenance.runs.reports import formatting
from orchestrator.maintenance.runs.reports.schema import RunCommand, RunDetails, RunNode, RunStep
from orchestrator.output.text import count

_DEEPEST_HEADING = 6
_POLICY = "default-src 'none'; style-src 'unsafe-inline'"
#: With more nodes than this, only those with a problem or a running step are expanded.
OPEN_NODES = 10
_EXPANDED_STATES = ("failed", "stopped", "running")
#: Narrower bars would be invisible.
_MIN_PERCENT = 0.4


def render(run: RunDetails) -> str:
    """Return the report as HTML."""
    style = files(__package__).joinpath("report.css").read_text(encoding="utf-8")
    head = (
        '<!doctype html>\n<html lang="en">\n<head>\n<meta charset="utf-8">\n'
        f'<meta http-equiv="Content-Security-Policy" content="{_POLICY}">\n'
        '<meta name="viewport" content="width=device-width, initial-scale=1">\n'
        f"<title>{escape(display_title(run.title))}: {formatting.state(run.state, run.id)}</title>\n"
        f"<style>\n{style}</style>\n</head>\n<body>\n<main>\n"
    )
    return head + "\n".join(_run(run, level=1)) + "\n</main>\n</body>\n</html>\n"


def _run(run: RunDetails, level: int) -> Iterator[str]:
    state = formatting.state(run.state, run.id)
    title = f'{escape(display_title(run.title))} <span class="state {run.state}">{state}</span>'
    yield f"<section>\n<h{level}>{title}</h{level}>"
    yield from _failure(run)
    yield '<dl class="facts">'
    yield from (f"<div><dt>{label}</dt><dd>{escape(value)}</dd></div>" for label, value in formatting.facts(run))
    yield "</dl>"
    yield from _timeline(run)
    yield from _shortages(run)
    for node in run.nodes:
        yield from _node(run, node)
    for host in dict.fromkeys(command.host for command in run.commands):
        if host not in {node.name for node in run.nodes}:
            yield from _commands(run, host, f"{host}: ")
    for child in run.runs:  # of a playbook's commands, or of a rollout's clusters
        yield from _run(child, level=min(level + 1, _DEEPEST_HEADING))
    yield "</section>"


def _failure(run: RunDetails) -> Iterator[str]:
    remedies = formatting.remedies(run)
    if not run.error and not remedies:
        return
    yield '<div class="failure">'
    if run.error:
        yield f"<pre>{escape(run.error)}</pre>"
    yield from (f"<p><strong>{label}:</strong> {escape(line)}</p>" for label, line in remedies)
    yield from (_command(run, command, expanded=True) for command in formatting.failed_commands(run))
    yield "</div>"


def _timeline(run: RunDetails) -> Iterator[str]:
    """Yield a row for each node, with a bar for each step. The tables below repeat this for screen readers."""
    steps = [step for node in run.nodes for step in node.steps if step.start_s is not None]
    total_s = run.took_s or max((_end(step) for step in steps), default=0.0)
    if not steps or not total_s:
        return
    yield '<div class="timeline" aria-hidden="true">'
    for node in run.nodes:
        bars = "".join(_bar(step, total_s) for step in node.steps if step.start_s is not None)
        yield f'<div class="row"><span class="name">{escape(node.name)}</span><span class="track">{bars}</span></div>'
    ends = f"<span>{formatting.time_of_day(run, 0)}</span><span>{formatting.time_of_day(run, total_s)} UTC</span>"
    yield f'<div class="row"><span class="name"></span><span class="axis">{ends}</span></div>\n</div>'


def _end(step: RunStep) -> float:
    return (step.start_s or 0.0) + (step.took_s or 0.0)


def _bar(step: RunStep, total_s: float) -> str:
    """Return the bar of a step. A step without an end reaches to the end of the line."""
    start = min(100 - _MIN_PERCENT, 100 * (step.start_s or 0.0) / total_s)
    end = 100.0 if step.took_s is None else min(100.0, 100 * _end(step) / total_s)
    width = max(_MIN_PERCENT, end - start)
    took = "" if step.took_s is None else f", {formatting.format_duration(step.took_s)}"
    title = escape(f"{formatting.step_name(step)}: {step.state}{took}")
    return f'<i class="{step.state}" style="left:{start:.2f}%;width:{width:.2f}%" title="{title}"></i>'


def _shortages(run: RunDetails) -> Iterator[str]:
    """Yield a table of the workloads that had too few Ready pods."""
    if not run.availability:
        return
    is_short_list = len(run.availability) <= formatting.MAX_SHORTAGES
    open_attribute = " open" if is_short_list else ""
    yield f"<details{open_attribute}>\n<summary>too few Ready pods: {len(run.availability)}</summary>"
    yield "<table>\n<thead><tr><th>lowest</th><th>below for</th><th>kind</th><th>name</th></tr></thead>\n<tbody>"
    for row in run.availability:
        *cells, name, notes = map(escape, formatting.shortage(row))
        small = f"<small>{notes}</small>" if notes else ""
        leading_cells = "".join(f"<td>{cell}</td>" for cell in cells)
        yield f"<tr>{leading_cells}<td>{name}{small}</td></tr>"
    yield "</tbody>\n</table>\n</details>"


def _node(run: RunDetails, node: RunNode) -> Iterator[str]:
    version_changes = formatting.versions(node)
    versions = f" <small>{escape(version_changes)}</small>" if version_changes else ""
    needs_attention = any(step.state in _EXPANDED_STATES for step in node.steps)
    open_attribute = " open" if needs_attention or len(run.nodes) <= OPEN_NODES else ""
    yield f"<details{open_attribute}>\n<summary>{escape(node.name)}{versions}</summary>"
    yield "<table>\n<thead><tr><th>started</th><th>took</th><th>state</th><th>step</th></tr></thead>\n<tbody>"
    for step in node.steps:
        started, took = formatting.step_times(run, step)
        text = "".join(f"<small>{escape(note)}</small>" for note in formatting.step_notes(run, step))
        state = f'<td><span class="state {step.state}">{step.state}</span></td>'
        yield f"<tr><td>{started}</td><td>{took}</td>{state}<td>{escape(formatting.step_name(step))}{text}</td></tr>"
    yield "</tbody>\n</table>"
    if node.packages:
        yield f"<details>\n<summary>{count(len(node.packages), 'package')}</summary>\n<ul>"
        yield from (f"<li>{escape(line)}</li>" for line in formatting.packages(node))
        yield "</ul>\n</details>"
    yield from _commands(run, node.name)
    yield "</details>"


def _commands(run: RunDetails, host: str, label: str = "") -> Iterator[str]:
    """Yield the commands on a host, collapsed."""
    commands = [command for command in run.commands if command.host == host]
    if commands:
        yield f"<details>\n<summary>{escape(label)}{count(len(commands), 'command')}</summary>"
        yield from (_command(run, command) for command in commands)
        yield "</details>"


def _command(run: RunDetails, command: RunCommand, *, expanded: bool = False) -> str:
    when = f"{formatting.time_of_day(run, command.start_s)}, {formatting.command_outcome(command)}"
    output = f'<pre tabindex="0">{escape(command.output)}</pre>' if command.output else "<p>no output was saved</p>"
    open_attribute = " open" if expanded else ""
    return (
        f'<details class="command"{open_attribute}><summary><code>{escape(formatting.command(command))}</code> '
        f"<small>{when}</small></summary>{output}</details>"
    )
