"""Recognize Ansible and GitHub Actions syntax in a playbook, so that the error can say what to write instead."""

from __future__ import annotations

import re
from collections.abc import Container, Iterator

_HINTS_BY_KEYWORD = {
    "hosts": "`cluster` names the cluster, and nodes are arguments of a command",
    "serial": "use the `max-unavailable` key of `upgrade apply`",
    "if": "use `when`, with ok, failed or always",
    "shell": "use `run`",
    "command": "use `run`",
    "script": "use `run`",
    "tasks": "use `steps`",
    "jobs": "use `steps`",
    "env": "use `vars`",
    "environment": "use `vars`",
    "with": "flags are keys below the command",
    "uses": "use one of orchestrator's commands, such as `etcd backup`",
    "on": "start the playbook from a schedule or a CI job",
    "ignore_errors": "end the `run` command with `|| true`",
    "continue-on-error": "end the `run` command with `|| true`",
}
#: `{{ name }}`, `{{ name | filter }}` and `${{ inputs.name }}`. Go templates, which kubectl and docker accept, are not
#: among them: their fields begin with a dot, and their functions have arguments after a space.
_VARIABLE = re.compile(r"(\$?)\{\{-?\s*((?:\w+\.)*)([A-Za-z_]\w*)\s*(?:[|\[][^}]*)?-?\}\}")
#: Source: Go, text/template, "Actions".
_GO_KEYWORDS = ("end", "else", "break", "continue")


def foreign_keyword_hint(name: str) -> str:
    """Return a suffix for an error, such as ": use `steps`" for the keyword `tasks`; "" for any other word."""
    return f": {_HINTS_BY_KEYWORD[name.lower()]}" if name.lower() in _HINTS_BY_KEYWORD else ""


def foreign_variables(text: str, form: str, only: Container[str] | None = None) -> Iterator[str]:
    """Yield what is wrong with each variable in the syntax of Ansible or GitHub.

    `form` is the syntax to suggest, such as `${NAME}`. With `only`, other variables are ignored.
    """
    for match in _VARIABLE.finditer(text):
        dollar, path, name = match.groups()
        if path and not dollar:  # in Ansible's `{{ item.key }}`, the variable is `item`
            name = path.partition(".")[0]
        if name not in _GO_KEYWORDS and (only is None or name in only):
            whose = "GitHub's" if dollar else "Ansible's"
            yield f"`{match[0]}` is {whose} syntax; here, write `{form.replace('NAME', name)}`"
