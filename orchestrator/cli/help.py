"""`help`: the pages of the documentation that are installed with the program."""

from __future__ import annotations

import difflib
import pydoc
import re
import sys
from collections.abc import Mapping
from pathlib import Path
from typing import Annotated, Any

import typer

from orchestrator.cli.command_line import find_command
from orchestrator.cli.declare import command
from orchestrator.cli.output import write
from orchestrator.errors import BadUsage
from orchestrator.output.text import columns

#: Page of `docs` -> what it answers.
TOPICS = {
    "install": "Install, update and remove; what is left where",
    "commands": "Every command with all options",
    "errors": "Error messages, and what to do",
    "security": "Root, secrets, host keys; what is sent where",
    "kubeconfig": "Which cluster, as which user, through which proxy",
    "settings": "The settings file",
    "rbac": "Permissions that each command needs",
    "output": "Results and events for programs",
    "exit-codes": "What each exit code means",
    "kubectl-differences": "Where drain and cordon differ from kubectl",
    "performance": "How long each command takes",
}
_LINK = re.compile(r"\[([^\]\n]+)\]\(([a-z-]+)\.md(?:#[^)]*)?\)")


def complete_topics(incomplete: str) -> list[str]:
    """List topics, for the shell."""
    return [topic for topic in TOPICS if topic.startswith(incomplete)]


@command("orchestrator help", "orchestrator help disaster-recovery", "orchestrator help etcd backup", settings=False)
def show_help(
    context: typer.Context,
    topic: Annotated[
        list[str] | None, typer.Argument(metavar="TOPIC", help="A topic, or a command.", autocompletion=complete_topics)
    ] = None,
) -> None:
    """Show a page of the documentation, or list all pages.

    For a command without a page of its own, its --help is shown.
    """
    words = topic or []
    if not words:
        rows = "\n".join(columns(("TOPIC", "WHAT"), TOPICS.items()))
        write(f"{rows}\n\nShow a page: orchestrator help TOPIC\n")
    elif len(words) == 1 and words[0] in TOPICS:
        text = page(words[0])
        if sys.stdout.isatty():
            pydoc.pager(text)
        else:
            write(text)
    else:
        root = context.find_root()
        if find_command(root.command, words)[1] != tuple(words):
            name = " ".join(words)
            commands = root.command.commands  # type: ignore[attr-defined]  # the root is a group
            close = _about(name, commands) or difflib.get_close_matches(name, {**TOPICS, **dict.fromkeys(commands)})
            hint = f"did you mean {' or '.join(close)}? " if close else ""
            raise BadUsage(f"no help topic {name!r}", remedy=f"{hint}`orchestrator help` lists the topics")
        root.command.main([*words, "--help"], prog_name=root.info_name, standalone_mode=False)


def _about(word: str, commands: Mapping[str, Any]) -> list[str]:
    """List the commands of groups that have this name, and the topics whose description has the word."""
    named = [f"{group} {word}" for group in commands if word in getattr(commands[group], "commands", ())]
    return named + [topic for topic, text in TOPICS.items() if word.lower() in re.findall(r"\w+", text.lower())]


def page(topic: str) -> str:
    """Read a page. Links to other pages become commands that show them."""
    package = Path(__file__).parents[1]
    installed = package / "docs"
    directory = installed if installed.exists() else package.parent / "docs"  # the checkout
    return _LINK.sub(_as_command, (directory / f"{topic}.md").read_text(encoding="utf-8"))


def _as_command(link: re.Match[str]) -> str:
    text, topic = link[1], link[2]
    if topic not in TOPICS:
        return text
    shown = f"`orchestrator help {topic}`"
    return shown if text == f"{topic}.md" else f"{text} ({shown})"
