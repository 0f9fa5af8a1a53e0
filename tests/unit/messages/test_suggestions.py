"""Commands in messages are values: each one exists, and goes to the cluster that the user meant."""

import ast
import re
from functools import cache
from pathlib import Path

import pytest
from typer.main import get_command

import orchestrator
from lab.command_index import current_names
from orchestrator.cli.command_line import find_command
from orchestrator.cli.main import typer_app
from orchestrator.commands.help.manual import pages
from orchestrator.features import features

pytestmark = pytest.mark.scans_source

ROOT = get_command(typer_app)
SOURCES = Path(orchestrator.__file__).parent
OUR_COMMAND = re.compile(rf"(?<![\w./-])orchestrator ({'|'.join(ROOT.commands)})(?![\w-])")
KUBECTL = re.compile(
    r"(?<![\w./-])(?<!microk8s )kubectl (-n \S+ )?"
    r"(annotate|apply -|delete|describe|edit|exec|get|label|logs \S+-|patch|rollout|scale|taint|uncordon|wait)\b"
)
#: Calls whose strings are help texts, which are not tied to a cluster.
HELP = ("command", "Option", "Argument", "Command")


@cache
def modules():
    return {path.relative_to(SOURCES): ast.parse(path.read_text()) for path in sorted(SOURCES.rglob("*.py"))}


def called(node):
    return ast.unparse(node.func) if isinstance(node, ast.Call) else ""


def messages(node):
    """Each string that is neither a docstring nor a help text."""
    is_docstring = isinstance(node, ast.Expr) and isinstance(node.value, ast.Constant)
    is_examples = isinstance(node, ast.Assign) and ast.unparse(node.targets[0]).endswith("EXAMPLES")
    if isinstance(node, ast.Constant) and isinstance(node.value, str):
        yield node
    elif not is_docstring and not is_examples and called(node).rpartition(".")[2] not in HELP:
        for child in ast.iter_child_nodes(node):
            yield from messages(child)


def at_import_time(node):
    if not isinstance(node, ast.FunctionDef | ast.Lambda):
        yield node
        for child in ast.iter_child_nodes(node):
            yield from at_import_time(child)


def test_no_message_contains_a_command_as_plain_text():
    found = [
        f"{path}:{text.lineno}"
        for path, module in modules().items()
        for text in messages(module)
        if OUR_COMMAND.search(text.value) or KUBECTL.search(text.value)
    ]

    assert found == [], "use orchestrator.messages.suggest"


def test_no_suggestion_is_rendered_at_import_time():
    found = [
        f"{path}:{node.lineno}"
        for path, module in modules().items()
        for node in at_import_time(module)
        if (isinstance(node, ast.JoinedStr) or called(node) == "str") and "suggest." in ast.unparse(node)
    ]

    assert found == []


def test_each_suggested_command_exists_and_uses_current_names():
    old_commands = [command.name for feature in features() for command in feature.commands if command.hidden]
    calls = [
        (f"{path}:{node.lineno}", [w for a in node.args if isinstance(a, ast.Constant) for w in str(a.value).split()])
        for path, module in modules().items()
        for node in ast.walk(module)
        if called(node) == "suggest.orchestrator" and isinstance(node.args[0], ast.Constant)
    ]
    wrong = []
    for place, words in calls:
        command, path = find_command(ROOT, words)
        options = [p for p in command.params if p.param_type_name == "option" and not p.hidden]
        current = {name for p in options for name in (*current_names(p.opts), *current_names(p.secondary_opts))}
        own = words[: words.index("--")] if "--" in words else words
        flags = {word.partition("=")[0] for word in own if re.match("--?[a-z]", word)} - {"--help"}
        unknown_topic = path == ("help",) and not set(words[1:2]) <= {*pages(), "TOPIC"}
        if not path or " ".join(path) in old_commands or unknown_topic or flags - current:
            wrong.append((place, words))

    assert wrong == []
    assert len(calls) > 100
