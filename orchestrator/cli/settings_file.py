"""The settings file, `orchestrator.yaml`: defaults for flags.

Flags and environment variables override the file. The cluster is chosen by the kubeconfig, not by this file.
`docs/reference/settings.md` lists the keys; `settings.schema.json` of the package is for editors.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator
from functools import partial
from operator import attrgetter
from pathlib import Path
from typing import Any

import msgspec
import yaml

from orchestrator import suggest
from orchestrator.cli.drain_settings import DRAIN_VARIABLES, parse_risk
from orchestrator.cluster.facts.services import parse_unit
from orchestrator.cluster.services import check_destination
from orchestrator.decoding import convert
from orchestrator.errors import BadUsage, OrchestratorError
from orchestrator.kube.durations import duration
from orchestrator.kube.selectors import parse_selector
from orchestrator.maintenance.backup_store import retention
from orchestrator.maintenance.custom_checks import settings as roll
from orchestrator.maintenance.custom_checks.settings import RollSettings
from orchestrator.maintenance.drain.eviction_requests import RequestMode
from orchestrator.maintenance.drain_rules.interrupts import parse_workloads
from orchestrator.maintenance.drain_rules.params import MoveFirst, parse_exceptions
from orchestrator.yaml_file import MAX_MISTAKES, Mistake, load, read_text

_REMOTE = re.compile(r"[A-Za-z0-9_.-]+:/|[a-z0-9]+://")
_WHERE = re.compile(r"(?P<what>.*?)(?: - at `\$(?P<path>[^`]*)`)?$", re.DOTALL)
#: What msgspec calls a type, and what to write.
_TYPES = {"bool": "write true or false", "array": "write a list, such as [VALUE]", "str": "put it in quotes"}
_PIECE = re.compile(r"\.([A-Za-z0-9_-]+)|\[(\d+)\]")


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
    """The whole file. Each key stands for the flag of that name. `checks.settings` reads the other keys."""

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
VARIABLES = {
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


def settings(path: Path) -> dict[str, Any]:
    """Read a settings file. Return its values, keyed by the equivalent environment variables.

    The `RollSettings` have no variable, and are under `health-checks`. An error includes the file and the line number.
    """
    read, rolling, wrong = _parse(path)
    if wrong:
        line, what = wrong[0]
        raise BadUsage(f"{path}:{line + 1}: {what}", remedy=suggest.orchestrator("help settings"))
    values = {variable: attrgetter(key.replace("-", "_"))(read) for key, variable in VARIABLES.items()}
    if rolling != RollSettings():
        values[roll.CHECKS] = rolling
    return {
        variable: list(value) if isinstance(value, tuple) else value
        for variable, value in values.items()
        if value is not msgspec.UNSET
    }


def mistakes(path: Path) -> list[str]:
    """Return all mistakes of a settings file, such as `line 3: …`."""
    return [f"line {line + 1}: {what}" for line, what in sorted(_parse(path)[2])]


def schema() -> dict[str, Any]:
    """Return the JSON Schema of the file."""
    schema = msgspec.json.schema(SettingsFile)
    schema["$defs"]["SettingsFile"]["properties"] |= roll.schema()
    return {"$schema": "https://json-schema.org/draft/2020-12/schema", "title": "orchestrator.yaml", **schema}


def _parse(path: Path) -> tuple[SettingsFile, RollSettings, list[Mistake]]:
    """Return what a file says, and its mistakes in the order in which they are found."""
    text = read_text(
        path, kind="settings file", remedy=f"check the path, or create it: {suggest.orchestrator('config init', path)}"
    )
    root, data, mistakes = load(text)
    rolling, unusable = roll.read(root, path)
    if isinstance(data, dict):
        data = {key: value for key, value in data.items() if key not in roll.KEYS}
    read, wrong = _convert(root, {} if data is None else data)
    return read, rolling, [*mistakes, *wrong, *_unusable_values(root, read), *unusable]


def _convert(root: yaml.Node | None, data: Any) -> tuple[SettingsFile, list[Mistake]]:
    """Check the types. A value with a mistake is left out, so that the next mistake is found, too."""
    wrong: list[Mistake] = []
    while True:
        try:
            return convert(data, SettingsFile), wrong
        except msgspec.ValidationError as err:
            what, steps = _explain(str(err))
            wrong.append((_line(root, steps), what))
            if len(wrong) >= MAX_MISTAKES or not _leave_out(data, steps):
                return SettingsFile(), wrong


def _leave_out(data: Any, steps: list[str | int]) -> bool:
    """Remove the value at this place. Return False if there is none."""
    for step in steps[:-1]:
        data = data[step]
    if isinstance(data, dict) and steps and steps[-1] in data:
        del data[steps[-1]]
    elif isinstance(data, list) and steps:
        data[int(steps[-1])] = "/"  # the other items keep their places
    else:
        return False
    return True


def _unusable_values(root: yaml.Node | None, read: SettingsFile) -> Iterator[Mistake]:
    """Find values that commands would refuse later, when the line number is no longer known."""
    yield from _unparsable(root, read)
    backup = read.backup
    for at, destination in enumerate(backup.to or ()):
        if not (_REMOTE.match(destination) or destination.startswith("/")):
            yield _line(root, ["backup", "to", at]), f"`{destination}` is not an absolute path or a URL"
    for at, recipient in enumerate(backup.recipients or ()):
        if recipient.startswith("@") and not recipient.startswith("@/"):
            yield _line(root, ["backup", "recipients", at]), f"`{recipient}` is not an absolute path"
    if backup.metrics_file and not backup.metrics_file.startswith("/"):
        yield _line(root, ["backup", "metrics-file"]), f"`{backup.metrics_file}` is not an absolute path"
    try:
        if backup.keep:
            retention.parse(backup.keep)
    except OrchestratorError as err:
        yield _line(root, ["backup", "keep"]), str(err)


def _unparsable(root: yaml.Node | None, read: SettingsFile) -> Iterator[Mistake]:
    checks: list[tuple[list[str | int], Callable[[], object]]] = []
    for at, text in enumerate(read.move_first_of or ()):
        checks.append((["move-first-of", at], partial(parse_exceptions, [text])))
    for at, text in enumerate(read.evict_last or ()):
        checks.append((["evict-last", at], partial(parse_selector, "evict-last", text)))
    for at, text in enumerate(read.services.hosts or ()):
        checks.append((["services", "hosts", at], partial(check_destination, text)))
    for at, text in enumerate(read.services.units or ()):
        checks.append((["services", "units", at], partial(parse_unit, text)))
    for at, text in enumerate(read.interrupt or ()):
        checks.append((["interrupt", at], partial(parse_workloads, [text])))
    for at, text in enumerate(read.accept_at_risk or ()):
        checks.append((["accept-at-risk", at], partial(parse_risk, "value ", text)))
    for key in ("wait-for-jobs", "drain-timeout", "replacement-timeout"):
        text = getattr(read, key.replace("-", "_")) or "0"
        checks.append(([key], partial(duration, text, key)))
    for place, check in checks:
        try:
            check()
        except BadUsage as err:
            yield _line(root, place), str(err)


def _explain(message: str) -> tuple[str, list[str | int]]:
    """Return an error of msgspec in plain words, and the place of the value."""
    match = _WHERE.fullmatch(message)
    what, path = (match["what"], match["path"] or "") if match else (message, "")
    steps: list[str | int] = [name or int(at) for name, at in _PIECE.findall(path)]
    unknown = re.fullmatch(r"Object contains unknown field `(.*)`", what)
    if unknown:
        near = unknown[1].strip().lower().replace("_", "-")
        known = {k for kind in (SettingsFile, Backup, Services) for k in kind.__struct_encode_fields__}
        known.update(roll.KEYS)
        meant = f": did you mean `{near}`?" if near in known and near != unknown[1] else ""
        return f"`{unknown[1]}` is not a setting{meant}", [*steps, unknown[1]]
    if types := re.fullmatch(r"Expected `(\w+)`, got `(\w+)`", what):
        advice = "it has no value" if types[2] == "null" else _TYPES.get(types[1], "")
        what += f": {advice}" if advice else ""
    name = ".".join(str(step) for step in steps)
    return f"{name}: {what}" if name else what, steps


def _line(node: yaml.Node | None, steps: list[str | int]) -> int:
    line = 0
    for step in steps:
        if isinstance(node, yaml.MappingNode):
            key, node = next(((k, v) for k, v in node.value if k.value == step), (None, None))
            line = key.start_mark.line if key else line
        elif isinstance(node, yaml.SequenceNode) and isinstance(step, int) and step < len(node.value):
            node = node.value[step]
            line = node.start_mark.line if node else line
    return line
