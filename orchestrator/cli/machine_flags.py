"""The options of strategies, and about the machines of the strategy `replace`."""

from __future__ import annotations

import shlex
from dataclasses import dataclass
from pathlib import Path
from typing import Annotated

import typer

from orchestrator.errors import BadUsage
from orchestrator.kube.durations import duration
from orchestrator.node.replace.machines import COMMAND_S, Machines, parse_hosts
from orchestrator.text import decode_text

NewMachines = Annotated[
    str,
    typer.Option("--machines", metavar="FILE|HOST,…", help="Replace workers by these bare hosts, as ssh takes them."),
]
Create = Annotated[
    str, typer.Option("--create-machine", metavar="COMMAND", help="Replace workers by machines that this creates.")
]
Destroy = Annotated[
    str, typer.Option("--destroy-machine", metavar="COMMAND", help="Run this for each old machine afterwards.")
]
Strategy = Annotated[
    str,
    typer.Option("--strategy", help="For workers: rolling, all-at-once (ignores disruption budgets), replace or auto."),
]
Files = Annotated[
    list[str] | None,
    typer.Option(
        "--files",
        metavar="LOCATION",
        help="For hosts without packages: a directory, archive or URL with the programs, or image:NODE-IMAGE.",
    ),
]
HookTimeout = Annotated[str, typer.Option("--hook-timeout", metavar="DURATION", help="Time for each command.")]


@dataclass(frozen=True, slots=True, kw_only=True)
class MachineFlags:
    """Where new machines come from, and where old ones go."""

    machines: NewMachines = ""
    create_machine: Create = ""
    destroy_machine: Destroy = ""


def read_machines(flags: MachineFlags, timeout: str) -> Machines:
    """Return the machines, read from a file if `--machines` names one."""
    return Machines(
        parse_hosts(_hosts(flags.machines)),
        _argv("--create-machine", flags.create_machine),
        _argv("--destroy-machine", flags.destroy_machine),
        duration(timeout, "--hook-timeout") or COMMAND_S,
    )


def _hosts(text: str) -> str:
    path = Path(text).expanduser()
    if not text or ("/" not in text and not path.is_file()):
        return text
    try:
        return decode_text(path.read_bytes())
    except OSError as err:
        raise BadUsage(f"--machines {text}: {err.strerror}", remedy="name a file, or hosts with commas") from err
    except UnicodeDecodeError as err:
        raise BadUsage(f"--machines {text}: not a text file", remedy="write one host a line") from err


def _argv(option: str, text: str) -> tuple[str, ...]:
    try:
        return tuple(shlex.split(text))
    except ValueError as err:
        raise BadUsage(f"{option}={text}: {err}", remedy="quote it as for a shell") from err
