"""The settings of this process, prepared for a run in a pod.

Schedules and rollouts can run as Jobs, which cannot read this machine's settings file or environment. So they get a
copy, in a Secret or in a ConfigMap. What is left out depends on where a setting comes from:

    source                        left out of a Secret   left out of a ConfigMap
    default file or environment   local-only settings    local-only and confidential settings
    file that the user chose      nothing                nothing

A setting has a *key* in the file (`backup.to`), and an equivalent *variable* (`ORCHESTRATOR_BACKUP_TO`).
"""

from __future__ import annotations

import os
from collections.abc import Collection, Iterator, Mapping
from dataclasses import dataclass
from pathlib import Path, PurePosixPath
from typing import Any

import yaml

from orchestrator.cli import settings_file
from orchestrator.cli.declare import settings_path
from orchestrator.cli.settings_file import VARIABLE_BY_KEY
from orchestrator.formats.yaml_file import compose, read_text
from orchestrator.local.paths import exists
from orchestrator.maintenance.automation.in_cluster.pod import BACKUPS, FILES_DIRECTORY, SETTINGS_FILE, PodSettings
from orchestrator.maintenance.backups.store.keys import resolve_recipients
from orchestrator.maintenance.health.custom.settings import CHECKS, RollSettings
from orchestrator.messages.text import without_passwords

_HOOK_KEYS = ("before-node", "after-node", "on-end")
#: A pod always uses SSH, has its own name as the owner, and has no node_exporter.
_LOCAL_ONLY_KEYS = ("ssh", "owner", "backup.metrics-file")
_RECIPIENTS_FILE = "recipients"


@dataclass(frozen=True, slots=True)
class LocalSettings:
    """The settings file and the variables that a run on this machine would use."""

    path: Path | None
    is_explicit_file: bool  # the user chose the file for this run, so the pod gets it unchanged
    file_values: Mapping[str, Any]  # keyed by the equivalent environment variable
    environment: Mapping[str, str]

    @classmethod
    def read(cls, explicit_file: Path | None) -> LocalSettings:
        """Read the environment, and `explicit_file` or else the default file."""
        default = settings_path()
        path = explicit_file or (default if exists(default) else None)
        pod_variables = (variable for key, variable in VARIABLE_BY_KEY.items() if key not in _LOCAL_ONLY_KEYS)
        return cls(
            path=path,
            is_explicit_file=explicit_file is not None,
            environment={variable: os.environ[variable] for variable in pod_variables if variable in os.environ},
            file_values=settings_file.read_settings(path) if path else {},
        )

    @property
    def sources(self) -> list[str]:
        """The path of the file, and the names of the variables."""
        files = [str(self.path)] if self.path else []
        return [*files, *(f"${variable}" for variable in self.environment)]

    @property
    def omitted_variables(self) -> list[str]:
        """The variables of the settings that `for_config_map` leaves out."""
        variables = _confidential_variables(self.environment)
        if not self.is_explicit_file:
            variables |= _confidential_variables(self.file_values)
        return sorted(variables)

    def for_secret(self) -> PodSettings:
        """Return all settings, for a Secret."""
        files = self._pod_files(drop_from_default_file=_LOCAL_ONLY_KEYS)
        return self._with_recipients(files, self.environment)

    def for_config_map(self) -> PodSettings:
        """Return the settings for a ConfigMap and the spec of a pod. An explicit file keeps even its secrets."""
        hidden = _confidential_variables(self.environment)
        environment = {variable: value for variable, value in self.environment.items() if variable not in hidden}
        files = self._pod_files(drop_from_default_file={*_LOCAL_ONLY_KEYS, *_confidential_keys(self.file_values)})
        return self._with_recipients(files, environment)

    def warnings(self) -> Iterator[str]:
        """Say which settings may depend on this machine."""
        for destination in self.items_of(VARIABLE_BY_KEY["backup.to"]):
            is_local_path = ":" not in destination
            if is_local_path and not PurePosixPath(destination).is_relative_to(BACKUPS):
                yield f"backup.to: a pod cannot keep backups in {destination}; use {BACKUPS} or a URL"
        settings_with_commands = [hook for hook in _HOOK_KEYS if self.items_of(VARIABLE_BY_KEY[hook])]
        checks = self.file_values.get(CHECKS, RollSettings()).enabled_checks
        settings_with_commands += [f"health check {check.name}" for check in checks if check.command]
        if settings_with_commands:
            listed = ", ".join(settings_with_commands)
            yield f"{listed}: the pod has none of this machine's files or programs, such as kubectl"

    def items_of(self, variable: str) -> list[str]:
        """Return the items of a setting, or its only value. The variable overrides the file."""
        if text := self.environment.get(variable):
            return text.split()
        value = self.file_values.get(variable) or []
        return value if isinstance(value, list) else [str(value)]

    def _pod_files(self, drop_from_default_file: Collection[str]) -> dict[str, str]:
        """Return the pod's settings file by name, unless it is empty."""
        if not self.path:
            return {}
        text = read_text(self.path, kind="settings file", remedy="check its path")
        if not self.is_explicit_file:
            text = _without_keys(text, drop_from_default_file)
        return {SETTINGS_FILE: text} if text else {}

    def _with_recipients(self, files: dict[str, str], environment: Mapping[str, str]) -> PodSettings:
        """Return the pod's settings, with a copy of the backup recipients if some are in local files (`@FILE`)."""
        variable = VARIABLE_BY_KEY["backup.recipients"]
        recipients = self.items_of(variable)
        # A path that does not exist here may be meant for the pod.
        paths = [each.removeprefix("@") for each in recipients if each.startswith("@")]
        if paths and all(map(os.path.isfile, paths)):
            public_keys = "".join(f"{key}\n" for key in resolve_recipients(recipients))
            files = {**files, _RECIPIENTS_FILE: public_keys}
            environment = {**environment, variable: f"@{FILES_DIRECTORY}/{_RECIPIENTS_FILE}"}
        return PodSettings(files, environment)


def _confidential_variables(values: Mapping[str, Any]) -> set[str]:
    return {VARIABLE_BY_KEY[key] for key in _confidential_keys(values)}


def _confidential_keys(values: Mapping[str, Any]) -> Iterator[str]:
    """Yield the keys of hooks, which often contain a token, and of URLs with a password."""
    for key, variable in VARIABLE_BY_KEY.items():
        text = str(values.get(variable, ""))
        if text and (key in _HOOK_KEYS or without_passwords(text) != text):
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
