"""The settings that pace rolling maintenance. The settings file and playbooks have the same keys."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from functools import cache
from pathlib import Path
from typing import Any

import msgspec
import yaml

from orchestrator.formats.yaml_file import Mistake, compose
from orchestrator.maintenance.health.custom import file
from orchestrator.maintenance.health.custom.file import CheckKey, CheckReader, as_written
from orchestrator.maintenance.health.custom.model import BUILT_IN, HealthCheck

BUILTIN = Path(__file__).with_name("builtin.yaml")
#: A playbook passes its settings to its commands in this variable, as JSON. It is not meant for users.
FROM_PLAYBOOK = "ORCHESTRATOR_PLAYBOOK_SETTINGS"
CHECKS = "health-checks"
#: The top-level keys with a single value, each of which sets a `field` of `RollSettings`. They only borrow the parser
#: of health checks, so their `kind` of check is empty.
_SCALARS = {
    "health-timeout": CheckKey(
        field="timeout_s", type="duration", kind="", about="How long to wait for the health checks; 0 means no limit."
    ),
    "load-balancer-delay": CheckKey(
        field="balancer_delay_s",
        type="duration",
        kind="",
        about="How long load balancers need to remove or add a node; 0 sets no label.",
    ),
    "recovery-timeout": CheckKey(
        field="recovery_timeout_s",
        type="duration",
        kind="",
        about="How long nodes and workloads may take to recover; 0 means no limit.",
    ),
    "probe-pods": CheckKey(
        field="probe_pods", type="boolean", kind="", about="Whether runs try nodes with a temporary pod and Service."
    ),
    "canary": CheckKey(field="canary", type="count", kind="", about="How many nodes are finished before the rest."),
    "soak": CheckKey(
        field="soak_s", type="duration", kind="", about="How long the cluster must stay healthy after the canary nodes."
    ),
}
KEYS = (CHECKS, *_SCALARS)


class RollSettings(msgspec.Struct, frozen=True, omit_defaults=True):
    """What one file sets. None stands for a key that it does not have."""

    checks: tuple[HealthCheck, ...] = ()
    timeout_s: float | None = None
    balancer_delay_s: float | None = None
    recovery_timeout_s: float | None = None
    probe_pods: bool | None = None
    canary: int | None = None
    soak_s: float | None = None

    def overridden_by(self, other: RollSettings) -> RollSettings:
        """Return the settings of both. A check of `other` replaces the one with the same name."""
        values = {name: value for name, value in msgspec.structs.asdict(other).items() if value is not None}
        checks_by_name = {check.name: check for check in (*self.checks, *other.checks)}
        values["checks"] = tuple(checks_by_name.values())
        return msgspec.structs.replace(self, **values)

    @property
    def canary_count(self) -> int:
        """How many nodes go first. Unless `canary` says otherwise, a soak follows the first one."""
        if self.canary is not None:
            return self.canary
        return 1 if self.soak_s else 0

    @property
    def enabled_checks(self) -> tuple[HealthCheck, ...]:
        """The checks that are not turned off."""
        return tuple(check for check in self.checks if check.enabled)


def read(
    root: yaml.Node | None, path: Path, text: Callable[[yaml.Node], str] = as_written
) -> tuple[RollSettings, list[Mistake]]:
    """Read these settings from the top level of a file. Other keys are ignored.

    `text` returns the text of a YAML scalar. A playbook passes a function that fills in its variables.
    """
    pairs = root.value if isinstance(root, yaml.MappingNode) else ()
    nodes = {str(key.value).strip(): value for key, value in pairs}
    reader = CheckReader(path, text)
    scalars = {key.field: reader.read_value(name, key, nodes[name]) for name, key in _SCALARS.items() if name in nodes}
    checks = reader.checks(nodes[CHECKS]) if CHECKS in nodes else ()
    return RollSettings(checks, **scalars), reader.mistakes


@cache
def defaults() -> RollSettings:
    """Return the built-in checks and durations."""
    root, _ = compose(BUILTIN.read_text(encoding="utf-8"))
    built_in, _ = read(root, BUILTIN)
    checks = tuple(msgspec.structs.replace(check, source=BUILT_IN) for check in built_in.checks)
    return RollSettings(checks, timeout_s=3600.0, balancer_delay_s=30.0, recovery_timeout_s=600.0, probe_pods=True)


def schema() -> Mapping[str, Any]:
    """Return the JSON Schema of each key."""
    types = {"duration": ["string", "number"], "boolean": "boolean", "count": "integer"}
    scalars = {name: {"type": types[key.type], "description": key.about} for name, key in _SCALARS.items()}
    return {CHECKS: file.schema(), **scalars}
