"""A report as one HTML file. It needs no network and no scripts, and works on a phone and by keyboard.

All texts of the run go through `html.escape`. The Content-Security-Policy allows inline styles and nothing else.
"""

from __future__ import annotations

from collections.abc import Iterator
from html import escape
from importlib.resources import files

from orchestrator.engine.plan import display_title
from orchestrator.kube.replicas import BUDGET
from orchestrator.maintenance.runs.reports import formatting, timeline
from orchestrator.maintenance.runs.reports.schema import RunCommand, RunDetails, RunNode
from orchestrator.messages.text import names
from orchestrator.output.text import count

_DEEPEST_HEADING = 6
_POLICY = "default-src 'none'; style-src 'unsafe-inline'"
_EXPANDED_STATES = ("failed", "stopped", "running")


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
    yield f"<section>\n<h{level}>{escape(display_title(run.title))}</h{level}>"
    yield from _verdict(run)
    yield from timeline.render(run)
    yield '<details>\n<summary>About this run</summary>\n<dl class="facts">'
    yield from (f"<div><dt>{label}</dt><dd>{escape(value)}</dd></div>" for label, value in formatting.facts(run))
    yield "</dl>\n</details>"
    yield from _shortages(run)
    for node in run.nodes:
        yield from _node(run, node)
    for host in dict.fromkeys(command.host for command in run.commands):
        if host not in {node.name for node in run.nodes}:
            yield from _commands(run, host, f"{host}: ")
    for child in run.runs:  # of a playbook's commands, or of a rollout's clusters
        yield from _run(child, level=min(level + 1, _DEEPEST_HEADING))
    yield "</section>"


def _verdict(run: RunDetails) -> Iterator[str]:
    """Yield how the run ended, what users noticed of it, and what to do next."""
    headline = formatting.state(run.state, run.id).capitalize()
    if run.took_s is not None:
        took = formatting.format_duration(run.took_s)
        headline += {"finished": f" in {took}", "released": f"; it had run for {took}"}.get(run.state, f" after {took}")
    where = ", ".join(filter(None, [run.context or run.server, formatting.start_time(run)]))
    yield f'<div class="verdict {run.state}">'
    yield f"<p><strong>{escape(headline)}</strong> <small>{escape(where)}</small></p>"
    if effects := _effects(run):
        yield f"<p>{escape(' '.join(effects))}</p>"
    if run.error:
        yield f"<pre>{escape(run.error)}</pre>"
    for label, line in formatting.remedies(run):
        yield f"<p><small>{label}:</small> <code>{escape(line)}</code></p>"
    yield from (_command(run, command) for command in formatting.failed_commands(run))
    yield "</div>"


def _effects(run: RunDetails) -> list[str]:
    sentences = []
    down = [row.name for row in run.availability or () if not row.lowest and not row.before and row.kind != BUDGET]
    if down:
        sentences.append(f"Downtime: {names(down, 3)}.")
    if summary := formatting.availability_summary(run):
        sentences.append(f"{summary[0].upper()}{summary[1:]}.")
    if run.api_downtime:
        sentences.append(f"The API was down for about {formatting.format_duration(formatting.api_downtime_s(run))}.")
    return sentences


def _shortages(run: RunDetails) -> Iterator[str]:
    """Yield a table of the workloads that had too few Ready pods."""
    if not run.availability:
        return
    yield f"<details>\n<summary>Workloads and PDBs with too few Ready pods: {len(run.availability)}</summary>"
    yield "<table>\n<thead><tr><th>fewest Ready</th><th>duration</th><th>kind</th><th>name</th></tr></thead>\n<tbody>"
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
    open_attribute = " open" if needs_attention else ""
    yield f"<details{open_attribute}>\n<summary>{escape(node.name)}{versions}</summary>"
    yield "<table>\n<thead><tr><th>started</th><th>took</th><th>state</th><th>step</th></tr></thead>\n<tbody>"
    for step in node.steps:
        started, took = formatting.step_times(run, step)
        text = "".join(f"<small>{escape(note)}</small>" for note in formatting.step_notes(run, step))
        state = f'<td><span class="state {step.state}">{formatting.step_state(step)}</span></td>'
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


def _command(run: RunDetails, command: RunCommand) -> str:
    when = f"{formatting.time_of_day(run, command.start_s)}, {formatting.command_outcome(command)}"
    output = f'<pre tabindex="0">{escape(command.output)}</pre>' if command.output else "<p>no output was saved</p>"
    return (
        f'<details class="command"><summary><code>{escape(formatting.command(command))}</code> '
        f"<small>{when}</small></summary>{output}</details>"
    )
