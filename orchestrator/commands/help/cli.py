"""`help`: read and search the manual."""

from __future__ import annotations

import pydoc
import sys
from collections.abc import Iterable
from typing import Annotated, Any

import typer

from orchestrator.cli import help_pages
from orchestrator.cli.declare import command
from orchestrator.cli.help_layout import format_two_columns
from orchestrator.cli.output import write
from orchestrator.commands.help import manual
from orchestrator.errors import BadUsage
from orchestrator.messages import suggest
from orchestrator.messages.text import wrap
from orchestrator.output.markdown import render_markdown
from orchestrator.output.text import MAX_PARAGRAPH_WIDTH, terminal_width

_WIDTH_IN_A_PIPE = 80
_EXCERPT_INDENT = "    "


def complete_topics(incomplete: str) -> list[str]:
    """List topics, for shell completion."""
    return [topic for topic in manual.pages() if topic.startswith(incomplete)]


@command(
    "orchestrator help",
    "orchestrator help disaster-recovery",
    "orchestrator help pdb",
    "orchestrator help etcd backup",
    reads_settings=False,
    exits={2: "Nothing matches"},
)
def show_help(
    context: typer.Context,
    topic: Annotated[
        list[str] | None,
        typer.Argument(metavar="TOPIC", help="A topic, a command, or search words.", autocompletion=complete_topics),
    ] = None,
) -> None:
    """Show a page of the manual, search the manual, or list its pages.

    For a command without a page of its own, this shows its --help.
    """
    words = topic or []
    root = context.find_root()
    query = " ".join(words)
    if not words:
        write(_contents())
    elif page := manual.find_page(query):
        _show(page)
    elif command_help := help_pages.page(root.command_path, words, short=False):
        write(command_help)
    else:
        write(_search_results(query, root.command))


def _width() -> int:
    return min(terminal_width() or _WIDTH_IN_A_PIPE, MAX_PARAGRAPH_WIDTH)


def _show(page: manual.ManualPage) -> None:
    text = render_markdown(page.with_help_commands(), _width())
    if sys.stdout.isatty():
        pydoc.pager(text)
    else:
        write(text)


def _contents() -> str:
    lines = []
    for part in dict.fromkeys(page.part for page in manual.pages().values()):
        lines += [f"{part}:", *_topic_rows(page for page in manual.pages().values() if page.part == part), ""]
    return "\n".join([*lines, f"To read or search: {suggest.orchestrator('help TOPIC')}", ""])


def _search_results(query: str, root: Any) -> str:
    """Return the pages, their lines and the subcommands that match. Raise BadUsage if there are none."""
    pages = manual.search(query)
    commands = [f"{group} {query}" for group in root.commands if query in _subcommands(root, group)]
    if not pages and not commands:
        raise BadUsage(
            f'nothing in the manual matches "{query}"', remedy=f"to list the topics: {suggest.orchestrator('help')}"
        )
    lines = []
    if pages:
        lines.append(f'Pages about "{query}":')
    for page in pages:
        lines += [*_topic_rows([page]), *_excerpts(page, query), ""]
    if commands:
        lines += ["Commands:", *(f"  {name}" for name in commands), ""]
    best = pages[0].topic if pages else commands[0]
    return "\n".join([*lines, f"To read one: {suggest.orchestrator(f'help {best}')}", ""])


def _excerpts(page: manual.ManualPage, query: str) -> list[str]:
    width = _width() - len(_EXCERPT_INDENT)
    return [_EXCERPT_INDENT + row for line in page.matching_lines(query) for row in wrap(line, width, indent=2)]


def _subcommands(root: Any, group: str) -> Iterable[str]:
    subcommands: Iterable[str] = getattr(root.commands[group], "commands", ())
    return subcommands


def _topic_rows(pages: Iterable[manual.ManualPage]) -> list[str]:
    topic_width = max(len(topic) for topic in manual.pages())  # of all pages, so that separate lists line up
    rows = [(page.topic.ljust(topic_width), page.title) for page in pages]
    return [f"  {line}" for line in format_two_columns(rows, _width() - 2)]
