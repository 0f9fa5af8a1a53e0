"""The JSON Schema of playbooks, for editors. It is generated from the commands and their flags."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

from orchestrator.maintenance.automation.playbooks.commands import (
    NOT_STEPS,
    PLAYBOOK_OPTIONS,
    argument_keys,
    current_commands,
    is_current,
)
from orchestrator.maintenance.automation.playbooks.file import WHEN
from orchestrator.maintenance.health.custom import settings as check_settings

_SCALAR: dict[str, Any] = {"type": ["string", "number", "boolean"]}
_SCALAR_OR_LIST: dict[str, Any] = {"anyOf": [_SCALAR, {"type": "array", "items": _SCALAR}]}
#: Source: JSON Schema 2020-12, Validation, 9.3.
_DEPRECATED: dict[str, Any] = {"deprecated": True}


def schema(root: Any) -> dict[str, Any]:
    """Return the schema. `root` is the Click group with all commands."""
    common = {"name": {"type": "string"}, "when": {"enum": list(WHEN)}}
    commands = dict(_commands(root, ()))
    step = {"type": "object", "properties": {**common, "run": {"type": "string"}, **commands}}
    return {
        "$schema": "https://json-schema.org/draft/2020-12/schema",
        "title": "A playbook",
        "type": "object",
        "required": ["steps"],
        "additionalProperties": False,
        "properties": {
            "name": {"type": "string"},
            "cluster": {"type": "string", "description": "The kubeconfig's context, cluster name or server URL."},
            "window": {
                "type": "string",
                "description": "A maintenance window, such as sat,sun 22:00-04:00 Europe/Berlin.",
            },
            "vars": {"type": "object", "additionalProperties": {**_SCALAR, "type": [*_SCALAR["type"], "null"]}},
            **check_settings.schema(),
            "steps": {
                "type": "array",
                "minItems": 1,
                # A step is a mapping, or only the name of a command.
                "items": {"anyOf": [{**step, "additionalProperties": False}, {"enum": sorted(commands)}]},
            },
        },
    }


def _commands(group: Any, path: tuple[str, ...]) -> Iterator[tuple[str, dict[str, Any]]]:
    """Yield the name and the schema of each command that can be a step. Old names are marked as deprecated."""
    current_names = current_commands(group)
    is_root = not path
    for name, command in group.commands.items():
        if is_root and name in NOT_STEPS:
            continue
        full_name = " ".join((*path, name))
        if hasattr(command, "commands"):  # a group, such as `etcd`
            steps = dict(_commands(command, (*path, name)))
        else:
            steps = {full_name: _command_schema(command, full_name)}
        for step_name, step in steps.items():
            yield step_name, step if name in current_names else {**step, **_DEPRECATED}


def _is_step_flag(name: str) -> bool:
    # `PLAYBOOK_OPTIONS` apply to a whole playbook, so a step cannot set them.
    return name.startswith("--") and name not in (*PLAYBOOK_OPTIONS, "--help")


def _value_schema(option: Any) -> dict[str, Any]:
    if option.is_flag:
        return {"type": "boolean"}
    return _SCALAR_OR_LIST if option.multiple else _SCALAR


def _command_schema(command: Any, path: str) -> dict[str, Any]:
    """Return the schema of the value after a command's name: its flags, its positional arguments, or nothing."""
    properties: dict[str, Any] = {}
    for parameter in command.params:
        for name in (*parameter.opts, *parameter.secondary_opts):
            if _is_step_flag(name):
                about = {"description": parameter.help or ""} if is_current(name, parameter) else _DEPRECATED
                properties[name.removeprefix("--")] = {**_value_schema(parameter), **about}
    properties |= dict.fromkeys(argument_keys(command, path), _SCALAR_OR_LIST)
    flags = {"type": "object", "properties": dict(sorted(properties.items())), "additionalProperties": False}
    return {"anyOf": [flags, _SCALAR_OR_LIST, {"type": "null"}], "description": (command.help or "").partition("\n")[0]}
