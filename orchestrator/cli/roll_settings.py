"""Load the `RollSettings`: the user's health checks, and the timeouts and delays of node-by-node maintenance.

The settings file supplies them, and so can a playbook, which passes its own to each of its commands as JSON in the
environment variable FROM_PLAYBOOK. Only `canary` and `soak` have flags.
"""

from __future__ import annotations

import os
from collections.abc import Mapping
from pathlib import Path
from typing import Any

import msgspec

from orchestrator.cli import command_line
from orchestrator.errors import BadUsage
from orchestrator.formats.decoding import decoder
from orchestrator.kube.durations import duration
from orchestrator.maintenance.health.custom.settings import CHECKS, FROM_PLAYBOOK, RollSettings, defaults
lazy from orchestrator.cli import settings_file


def roll_settings() -> RollSettings:
    """Return the built-in settings, overridden by the settings file, and then by the playbook that runs the command."""
    line = command_line.process.line
    settings = _with_file(line.settings if line else {})
    try:
        return settings.overridden_by(decoder(RollSettings).decode(os.environ.get(FROM_PLAYBOOK) or "{}"))
    except msgspec.DecodeError as err:
        raise BadUsage(f"invalid ${FROM_PLAYBOOK}: {err}", remedy="unset it; only playbooks set it") from err


def roll_settings_of(path: Path | None) -> RollSettings:
    """Return the built-in settings, overridden by this settings file, or else by the one of this process."""
    return _with_file(settings_file.read_settings(path)) if path else roll_settings()


def canary_and_soak_s(settings: RollSettings, canary: int | None, soak: str | None) -> tuple[int, float]:
    """Return the values of `--canary` and `--soak`, or the settings for those that were not given."""
    soak_s = (settings.soak_s or 0.0) if soak is None else duration(soak, "--soak")
    return settings.canary_count if canary is None else canary, soak_s


def _with_file(values: Mapping[str, Any]) -> RollSettings:
    """Apply the values of a settings file to the defaults. Their entry CHECKS is a whole `RollSettings`."""
    return defaults().overridden_by(values[CHECKS]) if CHECKS in values else defaults()
