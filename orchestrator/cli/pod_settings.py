"""The settings of this process, prepared for a run in a pod."""

from __future__ import annotations

import os
from collections.abc import Collection, Iterator, Mapping
from dataclasses import dataclass
from pathlib import Path, PurePosixPath
from typing import Any

import yaml

from orchestrator.cli import settings_file
from orchestrator.cli.declare import settings_path
from orchestrator.cli.settings_file import VARIABLES
from orchestrator.maintenance.backup_store.keys import resolve_recipients
from orchestrator.maintenance.custom_checks.settings import CHECKS, RollSettings
from orchestrator.maintenance.in_cluster.pod import BACKUPS, FILES, SETTINGS_FILE, PodSettings
from orchestrator.text import without_passwords
from orchestrator.yaml_file import compose, read_text

_HOOKS = ("before-node", "after-node", "on-end")
#: A pod always uses SSH, has its own name as the owner, and has no node_exporter.
_ONLY_LOCAL = ("ssh", "owner", "backup.metrics-file")
_RECIPIENTS_FILE = "recipients"


@dataclass(frozen=True, slots=True)
class LocalSettings:
    """The settings file and the variables that a run on this machine would use."""

    path: Path | None
    is_named: bool  # the user chose the file for this run, so the pod gets it unchanged
    values: Mapping[str, Any]  # those of the file, by variable
    variables: Mapping[str, str]

    @classmethod
    def read(cls, named: Path | None) -> LocalSettings:
        """Read the environment, and the `named` file or else the default one."""
        default = settings_path()
        path = named or (default if default.exists() else None)
        passed = (name for key, name in VARIABLES.items() if key not in _ONLY_LOCAL)
        variables = {name: os.environ[name] for name in passed if name in os.environ}
        values = settings_file.settings(path) if path else {}
        return cls(path=path, is_named=named is not None, values=values, variables=variables)

    @property
    def sources(self) -> list[str]:
        """The path of the file, and the names of the variables."""
        files = [str(self.path)] if self.path else []
        return [*files, *(f"${name}" for name in self.variables)]

    @property
    def confidential(self) -> list[str]:
        """The variables of the settings that `without_secrets` leaves out."""
        keys = set(_confidential_keys(self.variables))
        if not self.is_named:
            keys.update(_confidential_keys(self.values))
        return sorted(VARIABLES[key] for key in keys)

    def complete(self) -> PodSettings:
        """Return all settings, for a Secret."""
        return self._for_pod(self.variables, _ONLY_LOCAL)

    def without_secrets(self) -> PodSettings:
        """Return the settings that a ConfigMap and the spec of a pod may contain."""
        hidden = {VARIABLES[key] for key in _confidential_keys(self.variables)}
        variables = {name: value for name, value in self.variables.items() if name not in hidden}
        return self._for_pod(variables, {*_ONLY_LOCAL, *_confidential_keys(self.values)})

    def warnings(self) -> Iterator[str]:
        """Say which settings may depend on this machine."""
        for destination in self.listed(VARIABLES["backup.to"]):
            if ":" not in destination and not PurePosixPath(destination).is_relative_to(BACKUPS):
                yield f"backup.to: a pod cannot keep backups in {destination}; use {BACKUPS} or a URL"
        commands = [hook for hook in _HOOKS if self.listed(VARIABLES[hook])]
        checks = self.values.get(CHECKS, RollSettings()).enabled_checks
        commands += [f"health check {check.name}" for check in checks if check.command]
        if commands:
            yield f"{', '.join(commands)}: the pod has none of this machine's files or programs, such as kubectl"

    def listed(self, variable: str) -> list[str]:
        """Return the items of a setting, or its only value. The variable overrides the file."""
        if text := self.variables.get(variable):
            return text.split()
        value = self.values.get(variable) or []
        return value if isinstance(value, list) else [str(value)]

    def _for_pod(self, variables: Mapping[str, str], dropped_keys: Collection[str]) -> PodSettings:
        files = {}
        if self.path:
            text = read_text(self.path, kind="settings file", remedy="check its path")
            if not self.is_named:
                text = _without_keys(text, dropped_keys)
            if text:
                files[SETTINGS_FILE] = text
        variable = VARIABLES["backup.recipients"]
        recipients = self.listed(variable)
        # A path that does not exist here may be meant for the pod.
        paths = [each.removeprefix("@") for each in recipients if each.startswith("@")]
        if paths and all(map(os.path.isfile, paths)):
            files[_RECIPIENTS_FILE] = "".join(f"{key}\n" for key in resolve_recipients(recipients))
            variables = {**variables, variable: f"@{FILES}/{_RECIPIENTS_FILE}"}
        return PodSettings(files, variables)


def _confidential_keys(values: Mapping[str, Any]) -> Iterator[str]:
    """Yield the keys of hooks, which often contain a token, and of URLs with a password."""
    for key, variable in VARIABLES.items():
        text = str(values.get(variable, ""))
        if text and (key in _HOOKS or without_passwords(text) != text):
            yield key


def _without_keys(text: str, keys: Collection[str]) -> str:
    """Return a settings file without these keys and without comments; "" if nothing is left."""

    def prune(mapping: yaml.MappingNode, prefix: str) -> None:
        mapping.value = [(key, value) for key, value in mapping.value if f"{prefix}{key.value}" not in keys]
        for key, value in mapping.value:
            if isinstance(value, yaml.MappingNode):
                prune(value, f"{prefix}{key.value}.")

    root, _ = compose(text)
    if not isinstance(root, yaml.MappingNode):
        return ""
    prune(root, "")
    return str(yaml.serialize(root)) if root.value else ""
