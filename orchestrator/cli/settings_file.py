"""The settings file, `orchestrator.yaml`: defaults for flags.

Flags and environment variables override the file. The cluster is chosen by the kubeconfig, not by this file.
`docs/reference/settings.md` lists the keys; `settings.schema.json` of the package is for editors.

Keys without a flag, such as `health-checks`, are parsed by `maintenance/health/custom/settings.py`.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator
from operator import attrgetter
from pathlib import Path
from typing import Any, NamedTuple

import msgspec
import yaml

from orchestrator.cli.drain_settings import DRAIN_VARIABLES, parse_risk
from orchestrator.cli.settings_errors import explain_validation_error, line_number
from orchestrator.cluster.facts.services import parse_unit
from orchestrator.cluster.services import check_destination
from orchestrator.errors import BadUsage, OrchestratorError
from orchestrator.formats.decoding import convert
from orchestrator.formats.yaml_file import MAX_MISTAKES, Mistake, load, read_text
from orchestrator.kube.durations import duration
from orchestrator.kube.selectors import parse_selector
from orchestrator.maintenance.backups.store import retention
from orchestrator.maintenance.drain.eviction_requests import RequestMode
from orchestrator.maintenance.drain.rules.interrupts import parse_workloads
from orchestrator.maintenance.drain.rules.params import MoveFirst, parse_move_first_overrides
from orchestrator.maintenance.health.custom import settings as custom_checks
from orchestrator.maintenance.health.custom.settings import RollSettings
from orchestrator.messages import suggest

#: The beginning of `HOST:/path`, or of a URL.
_REMOTE = re.compile(r"[A-Za-z0-9_.-]+:/|[a-z0-9]+://")
#: Replaces a list item of the wrong type, so that the other items keep their indexes. No real value contains NUL.
_REMOVED = "\0removed"
#: Key of a list -> the parser that commands use for its items.
_ITEM_PARSERS: dict[str, Callable[[str], object]] = {
    "move-first-of": lambda text: parse_move_first_overrides([text]),
    "evict-last": lambda text: parse_selector("evict-last", text),
    "services.hosts": check_destination,
    "services.units": parse_unit,
    "interrupt": lambda text: parse_workloads([text]),
    "accept-at-risk": lambda text: parse_risk(text, error_prefix="value "),
}
_DURATION_KEYS = ("wait-for-jobs", "drain-timeout", "replacement-timeout")


class Backup(msgspec.Struct, frozen=True, forbid_unknown_fields=True, rename="kebab"):
    """Defaults for `etcd backup` and the commands that read snapshots."""

    to: tuple[str, ...] | msgspec.UnsetType = msgspec.UNSET
    recipients: tuple[str, ...] | msgspec.UnsetType = msgspec.UNSET
    keep: str | msgspec.UnsetType = msgspec.UNSET
    compress: bool | msgspec.UnsetType = msgspec.UNSET
    recovery_set: bool | msgspec.UnsetType = msgspec.UNSET
    metrics_file: str | msgspec.UnsetType = msgspec.UNSET


class Services(msgspec.Struct, frozen=True, forbid_unknown_fields=True, rename="kebab"):
    """Overrides for the detection of components that run as systemd services."""

    hosts: tuple[str, ...] | msgspec.UnsetType = msgspec.UNSET
    units: tuple[str, ...] | msgspec.UnsetType = msgspec.UNSET


class SettingsFile(msgspec.Struct, frozen=True, forbid_unknown_fields=True, rename="kebab"):
    """The whole file. Most keys stand for the flag of that name."""

    ssh: bool | msgspec.UnsetType = msgspec.UNSET
    owner: str | msgspec.UnsetType = msgspec.UNSET
    on_end: str | msgspec.UnsetType = msgspec.UNSET
    force_drain: bool | msgspec.UnsetType = msgspec.UNSET
    delete_emptydir_data: bool | msgspec.UnsetType = msgspec.UNSET
    grace_period: int | msgspec.UnsetType = msgspec.UNSET
    drain_timeout: str | msgspec.UnsetType = msgspec.UNSET
    replacement_timeout: str | msgspec.UnsetType = msgspec.UNSET
    interrupt: tuple[str, ...] | msgspec.UnsetType = msgspec.UNSET
    accept_at_risk: tuple[str, ...] | msgspec.UnsetType = msgspec.UNSET
    move_first: MoveFirst | msgspec.UnsetType = msgspec.UNSET
    move_first_of: tuple[str, ...] | msgspec.UnsetType = msgspec.UNSET
    wait_for_jobs: str | msgspec.UnsetType = msgspec.UNSET
    evict_last: tuple[str, ...] | msgspec.UnsetType = msgspec.UNSET
    eviction_requests: RequestMode | msgspec.UnsetType = msgspec.UNSET
    before_node: str | msgspec.UnsetType = msgspec.UNSET
    after_node: str | msgspec.UnsetType = msgspec.UNSET
    hooks_on_node: bool | msgspec.UnsetType = msgspec.UNSET
    backup: Backup = Backup()
    services: Services = Services()


#: Key in the file -> the equivalent environment variable.
VARIABLE_BY_KEY = {
    "ssh": "ORCHESTRATOR_SSH",
    "owner": "ORCHESTRATOR_OWNER",
    "on-end": "ORCHESTRATOR_ON_END",
    **DRAIN_VARIABLES,
    "before-node": "ORCHESTRATOR_BEFORE_NODE",
    "after-node": "ORCHESTRATOR_AFTER_NODE",
    "hooks-on-node": "ORCHESTRATOR_HOOKS_ON_NODE",
    "backup.to": "ORCHESTRATOR_BACKUP_TO",
    "backup.recipients": "ORCHESTRATOR_BACKUP_RECIPIENTS",
    "backup.keep": "ORCHESTRATOR_BACKUP_KEEP",
    "backup.compress": "ORCHESTRATOR_BACKUP_COMPRESS",
    "backup.recovery-set": "ORCHESTRATOR_BACKUP_RECOVERY_SET",
    "backup.metrics-file": "ORCHESTRATOR_METRICS_FILE",
    "services.hosts": "ORCHESTRATOR_SERVICE_HOSTS",
    "services.units": "ORCHESTRATOR_SERVICE_UNITS",
}


def read_settings(path: Path) -> dict[str, Any]:
    """Read a settings file. Return its values, keyed by the equivalent environment variables.

    Health checks, their timeouts and the other keys without a variable form one `RollSettings`, which is returned
    under `health-checks`. An error includes the file and the line number.
    """
    parsed, roll_settings, mistakes = _parse(path)
    if mistakes:
        line, problem = mistakes[0]
        raise BadUsage(f"{path}:{line + 1}: {problem}", remedy=suggest.orchestrator("help settings"))
    values = {variable: _value_of(parsed, key) for key, variable in VARIABLE_BY_KEY.items()}
    if roll_settings != RollSettings():
        values[custom_checks.CHECKS] = roll_settings
    return {
        variable: list(value) if isinstance(value, tuple) else value
        for variable, value in values.items()
        if value is not msgspec.UNSET
    }


def _value_of(parsed: SettingsFile, key: str) -> Any:
    """Return the value of a key such as `backup.metrics-file`."""
    attribute_path = key.replace("-", "_")
    return attrgetter(attribute_path)(parsed)


def list_mistakes(path: Path) -> list[str]:
    """Return all mistakes of a settings file, such as `line 3: …`."""
    return [f"line {line + 1}: {problem}" for line, problem in sorted(_parse(path).mistakes)]


def schema() -> dict[str, Any]:
    """Return the JSON Schema of the file."""
    generated = msgspec.json.schema(SettingsFile)
    generated["$defs"]["SettingsFile"]["properties"] |= custom_checks.schema()
    return {"$schema": "https://json-schema.org/draft/2020-12/schema", "title": "orchestrator.yaml", **generated}


class _ParsedSettings(NamedTuple):
    settings: SettingsFile
    roll_settings: RollSettings
    mistakes: list[Mistake]  # each with its zero-based line number


def _parse(path: Path) -> _ParsedSettings:
    """Return what a file says, and its mistakes in the order in which they are found."""
    text = read_text(
        path, kind="settings file", remedy=f"check the path, or create it: {suggest.orchestrator('config init', path)}"
    )
    root, data, syntax_mistakes = load(text)
    roll_settings, roll_mistakes = custom_checks.read(root, path)
    if isinstance(data, dict):
        data = {key: value for key, value in data.items() if key not in custom_checks.KEYS}
    parsed, type_mistakes = _convert(root, {} if data is None else data)
    return _ParsedSettings(
        parsed, roll_settings, [*syntax_mistakes, *type_mistakes, *_unusable_values(root, parsed), *roll_mistakes]
    )


def _convert(root: yaml.Node | None, data: Any) -> tuple[SettingsFile, list[Mistake]]:
    """Check the types. A value with a mistake is left out, so that the next mistake is found, too."""
    mistakes: list[Mistake] = []
    while True:
        try:
            return convert(data, SettingsFile), mistakes
        except msgspec.ValidationError as err:
            problem, key_path = explain_validation_error(str(err), _known_keys())
            mistakes.append((line_number(root, key_path), problem))
            if len(mistakes) >= MAX_MISTAKES:
                return SettingsFile(), mistakes
            was_removed = _remove_value(data, key_path)
            if not was_removed:
                return SettingsFile(), mistakes


def _known_keys() -> set[str]:
    known_keys = set(custom_checks.KEYS)
    for section in (SettingsFile, Backup, Services):
        known_keys.update(section.__struct_encode_fields__)
    return known_keys


def _remove_value(data: Any, key_path: list[str | int]) -> bool:
    """Remove the value at this path. Return False if there is none."""
    if not key_path:
        return False
    *parent_path, key = key_path
    parent = data
    for segment in parent_path:
        parent = parent[segment]
    if isinstance(parent, dict) and key in parent:
        del parent[key]
        return True
    if isinstance(parent, list):
        parent[int(key)] = _REMOVED
        return True
    return False


def _indexed_items(values: tuple[str, ...] | msgspec.UnsetType) -> list[tuple[int, str]]:
    """Return the items of a list with their indexes, except those that were removed."""
    return [(index, value) for index, value in enumerate(values or ()) if value != _REMOVED]


def _unusable_values(root: yaml.Node | None, parsed: SettingsFile) -> Iterator[Mistake]:
    """Find values that commands would refuse later, when the line number is no longer known."""
    yield from _parser_mistakes(root, parsed)
    backup = parsed.backup
    for index, destination in _indexed_items(backup.to):
        if not (_REMOTE.match(destination) or destination.startswith("/")):
            yield line_number(root, ["backup", "to", index]), f"`{destination}` is not an absolute path or a URL"
    for index, recipient in _indexed_items(backup.recipients):
        if recipient.startswith("@") and not recipient.startswith("@/"):
            yield line_number(root, ["backup", "recipients", index]), f"`{recipient}` is not an absolute path"
    if backup.metrics_file and not backup.metrics_file.startswith("/"):
        yield line_number(root, ["backup", "metrics-file"]), f"`{backup.metrics_file}` is not an absolute path"
    try:
        if backup.keep:
            retention.parse(backup.keep)
    except OrchestratorError as err:
        yield line_number(root, ["backup", "keep"]), str(err)


def _parser_mistakes(root: yaml.Node | None, parsed: SettingsFile) -> Iterator[Mistake]:
    """Pass values to the parsers that commands use, and yield their errors."""
    for key, parse_item in _ITEM_PARSERS.items():
        for index, text in _indexed_items(_value_of(parsed, key)):
            try:
                parse_item(text)
            except BadUsage as err:
                yield line_number(root, [*key.split("."), index]), str(err)
    for key in _DURATION_KEYS:
        if text := _value_of(parsed, key):
            try:
                duration(text, key)
            except BadUsage as err:
                yield line_number(root, [key]), str(err)
