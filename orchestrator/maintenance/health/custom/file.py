"""Read the list `health-checks` of a settings file or a playbook, and report each mistake with its line."""

from __future__ import annotations

import unicodedata
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, NamedTuple

import yaml

from orchestrator.errors import BadUsage
from orchestrator.formats.yaml_file import BOOLEANS, Mistake, near
from orchestrator.kube import jsonpath
from orchestrator.kube.durations import duration
from orchestrator.kube.selectors import parse_selector
from orchestrator.maintenance.health.custom import matchers
from orchestrator.maintenance.health.custom.contradictions import contradictions
from orchestrator.maintenance.health.custom.model import HealthCheck
from orchestrator.maintenance.health.custom.validators import (
    matching,
    validate_address,
    validate_condition,
    validate_name,
    validate_requirement,
)

#: A check has exactly one of these keys.
KINDS = ("objects", "alertmanager", "command")
_ANY_KIND = ""
#: A longer list is surely a mistake.
MAX_CHECKS = 100
MAX_ITEMS = 500


class CheckKey(NamedTuple):
    """A key of a check."""

    field: str  # in `HealthCheck`
    type: str  # `text`, `list`, `boolean`, `count` or `duration`
    kind: str  # the kind of check that has this key, or `_ANY_KIND`
    about: str  # its description in the JSON Schema
    validate: Callable[[str], object] = str  # raises ValueError or BadUsage for an invalid value; `str` accepts all
    normalize: Callable[[str], str] = str  # runs before `validate`


KEYS: Mapping[str, CheckKey] = {
    "name": CheckKey(
        field="name",
        type="text",
        kind=_ANY_KIND,
        about="A name for messages.",
        validate=validate_name,
        normalize=lambda text: unicodedata.normalize("NFC", text),
    ),
    "objects": CheckKey(
        field="objects",
        type="text",
        kind="objects",
        about="TYPE or TYPE/NAME.",
        validate=matching(r"[A-Za-z][\w.-]*(/[\w.:-]+)?", "TYPE or TYPE/NAME, such as deployment/web"),
    ),
    "namespace": CheckKey(
        field="namespace",
        type="text",
        kind="objects",
        about="Default: all.",
        validate=matching(r"[a-z0-9-]+", "one namespace"),
    ),
    "selector": CheckKey(
        field="selector",
        type="text",
        kind="objects",
        about="A label selector.",
        validate=lambda text: parse_selector("selector", text),
    ),
    "for": CheckKey(
        field="wait_for",
        type="list",
        kind="objects",
        about="A condition or a JSONPath. All must hold.",
        validate=validate_requirement,
    ),
    "unless": CheckKey(
        field="unless",
        type="list",
        kind="objects",
        about="Ignore objects for which all of these hold.",
        validate=validate_condition,
    ),
    "reasons": CheckKey(
        field="reasons",
        type="text",
        kind="objects",
        about="A JSONPath to the reasons why an object fails.",
        validate=jsonpath.parse,
    ),
    "updated": CheckKey(
        field="updated",
        type="text",
        kind="objects",
        about="A JSONPath to the time of the last status.",
        validate=jsonpath.parse,
    ),
    "optional": CheckKey(
        field="optional", type="boolean", kind="objects", about="Pass if the cluster has no such type or objects."
    ),
    "alertmanager": CheckKey(
        field="alertmanager",
        type="text",
        kind="alertmanager",
        about="A URL, or NAMESPACE/SERVICE:PORT.",
        validate=validate_address,
    ),
    "matchers": CheckKey(
        field="matchers",
        type="list",
        kind="alertmanager",
        about="Only count alerts with these labels.",
        validate=matchers.check_matcher,
        normalize=matchers.with_double_quotes,
    ),
    "command": CheckKey(
        field="command", type="text", kind="command", about="A shell command: it exits with 0 if healthy, and 1 if not."
    ),
    "stable-for": CheckKey(
        field="stable_for_s", type="duration", kind=_ANY_KIND, about="How long it must pass after a node is back."
    ),
    "storage": CheckKey(field="storage", type="boolean", kind=_ANY_KIND, about="Refuse to start if it already fails."),
    "enabled": CheckKey(
        field="enabled", type="boolean", kind=_ANY_KIND, about="With false, turn off the check of this name."
    ),
}


def as_written(node: yaml.Node) -> str:
    """Return the text of a scalar."""
    return str(node.value)


@dataclass(slots=True)
class CheckReader:
    """Reads checks, and collects the mistakes."""

    path: Path
    text: Callable[[yaml.Node], str] = as_written  # a playbook fills in its variables
    mistakes: list[Mistake] = field(default_factory=list)

    def checks(self, node: yaml.Node) -> tuple[HealthCheck, ...]:
        """Read a list of checks. The result is only meaningful without mistakes."""
        if not node.value:
            return ()
        if not isinstance(node, yaml.SequenceNode) or len(node.value) > MAX_CHECKS:
            self._report(node, f"`health-checks` must be a list of up to {MAX_CHECKS} checks, each with `- name:`")
            return ()
        by_name: dict[str, HealthCheck] = {}
        for item in node.value:
            if check := self._read_check(item):
                if check.name in by_name:
                    self._report(item, f"there is already a check named `{check.name}`")
                by_name[check.name] = check
        return tuple(by_name.values())

    def read_value(self, name: str, key: CheckKey, node: yaml.Node) -> Any:
        """Read the value of a key. After a mistake, a scalar is None, and a list lacks the invalid items."""
        if key.type != "list":
            return self._read_or_report(name, key, node)
        items = node.value if isinstance(node, yaml.SequenceNode) else [node]  # one item needs no list
        if len(items) > MAX_ITEMS:
            self._report(node, f"`{name}` may have up to {MAX_ITEMS} items")
            return ()
        values = [self._read_or_report(name, key, item) for item in items]
        return tuple(value for value in values if value is not None)

    def _read_or_report(self, name: str, key: CheckKey, node: yaml.Node) -> str | bool | float | None:
        try:
            return self._read_scalar(name, key, node)
        except ValueError as err:
            self._report(node, f"{name}: {err}")
        except BadUsage as err:
            self._report(node, f"{err}: {err.remedy}")
        return None

    def _read_check(self, node: yaml.Node) -> HealthCheck | None:
        if not isinstance(node, yaml.MappingNode):
            self._report(node, f"a check must have `name` and one of {', '.join(KINDS)}")
            return None
        given = {str(key.value).strip(): value for key, value in node.value}
        kinds = [kind for kind in KINDS if kind in given]
        fields = self._read_fields(given, kinds)
        self._report_missing_keys(node, given, kinds, is_disabled=fields.get("enabled") is False)
        if not fields.get("name"):
            return None

        # An internal field: new runs recognize an alert by what it is about, and older journals by its fingerprint.
        fields["by_subject"] = "alertmanager" in given
        directory = str(self.path.absolute().parent) if "command" in given else ""
        check = HealthCheck(**fields, source=f"{self.path}:{node.start_mark.line + 1}", directory=directory)
        for name, why in contradictions(check):
            self._report(given[name], f"{name}: {why}")
        return check

    def _read_fields(self, given: Mapping[str, yaml.Node], kinds: list[str]) -> dict[str, Any]:
        """Return the given keys as fields of `HealthCheck`."""
        fields = {}
        for name, value in given.items():
            key = KEYS.get(name)
            if key is None:
                self._report(value, f"a check has no key `{name}`{near(name, KEYS)}")
            elif len(kinds) == 1 and key.kind not in (_ANY_KIND, *kinds):
                self._report(value, f"`{name}` only applies to a check with `{key.kind}`")
            else:
                fields[key.field] = self.read_value(name, key, value)
        return fields

    def _report_missing_keys(
        self, node: yaml.Node, given: Mapping[str, yaml.Node], kinds: list[str], *, is_disabled: bool
    ) -> None:
        if "name" not in given:
            self._report(node, "this check has no `name`")
        if len(kinds) != 1 and not is_disabled:  # turning a check off only needs its name
            self._report(node, f"a check must have exactly one of {', '.join(KINDS)}")
        has_conditions = "for" in given and bool(given["for"].value)
        if kinds == ["objects"] and not has_conditions:
            self._report(node, "`for` is missing, such as `for: condition=Ready`")

    def _read_scalar(self, name: str, key: CheckKey, node: yaml.Node) -> str | bool | float:
        if not isinstance(node, yaml.ScalarNode):
            is_braces = isinstance(node, yaml.MappingNode) and node.flow_style
            raise ValueError("put the value in quotes" if is_braces else "expected a single value")  # noqa: TRY004
        # In a command, `${NAME}` belongs to the shell, which has a playbook's variables.
        text = (as_written(node) if name == "command" else self.text(node)).strip()
        if not text:
            raise ValueError("it has no value")
        if key.type == "duration":
            return duration(text, name)
        if key.type == "count":
            if not (text.isascii() and text.isdigit()):
                raise ValueError("write a whole number, such as 1")
            return int(text)
        if key.type == "boolean":
            if text.lower() not in BOOLEANS:
                raise ValueError("write true or false")
            return BOOLEANS[text.lower()]
        text = key.normalize(text)
        key.validate(text)
        return text

    def _report(self, node: yaml.Node, why: str) -> None:
        self.mistakes.append((node.start_mark.line, why))


def schema() -> dict[str, Any]:
    """Return the JSON Schema of the list, for editors."""
    text = {"type": "string"}
    types: dict[str, dict[str, Any]] = {
        "text": text,
        "list": {"anyOf": [text, {"type": "array", "items": text}]},
        "boolean": {"type": "boolean"},
        "duration": {"type": ["string", "number"]},
    }
    properties = {name: {**types[key.type], "description": key.about} for name, key in KEYS.items()}
    check = {"type": "object", "required": ["name"], "additionalProperties": False, "properties": properties}
    return {"type": "array", "items": check, "description": "What must be healthy before the next node goes down."}
