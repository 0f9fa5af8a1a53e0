"""The health checks and durations that apply to this process."""

from __future__ import annotations

import os

import msgspec

from orchestrator.cli import command_line
from orchestrator.decoding import decoder
from orchestrator.errors import BadUsage
from orchestrator.maintenance.checks.settings import CHECKS, FROM_PLAYBOOK, RollSettings, defaults


def roll_settings() -> RollSettings:
    """Return the built-in settings, overridden by the settings file, and then by the playbook that runs the command."""
    line = command_line.process.line
    settings = defaults()
    if line and CHECKS in line.settings:
        settings = settings.overridden_by(line.settings[CHECKS])
    try:
        return settings.overridden_by(decoder(RollSettings).decode(os.environ.get(FROM_PLAYBOOK) or "{}"))
    except msgspec.DecodeError as err:
        raise BadUsage(f"invalid ${FROM_PLAYBOOK}: {err}", remedy="unset it; only playbooks set it") from err
