"""The tool's host scripts, by their paths under `orchestrator`."""

import re
from pathlib import Path

import orchestrator
from orchestrator.shell import script


def whole(path):
    """A script, with the files that it needs."""
    return script(orchestrator.__file__, path)


def alone(path):
    """A script without its sourced files; the test supplies their definitions."""
    return re.sub(r"(?m)^\. \./.*\n", "", (Path(orchestrator.__file__).parent / path).read_text())
