"""The options that choose how workers are updated: in place, or by replacing each one with a new machine.

New machines are either hosts that the user has prepared (`--machines`), or are created by the user's own command.
"""

from __future__ import annotations

import os
from dataclasses import dataclass
from pathlib import Path
from typing import Annotated

import typer

from orchestrator.cli.completion import one_of
from orchestrator.cluster.user_commands import command_argv, used_variables
from orchestrator.errors import BadUsage
from orchestrator.kube.durations import duration
from orchestrator.maintenance.rolling.provisioning import COMMAND_S, Machines, parse_hosts
from orchestrator.messages.text import decode_text
from orchestrator.transport.locate import is_ssh_url

#: The heading of the options that decide how workers are handled.
STRATEGY = "Strategy"

NewMachines = Annotated[
    str,
    typer.Option(
        "--machines", metavar="FILE|HOST,…", rich_help_panel=STRATEGY,
        help="Replace workers with these fresh hosts, written as for ssh.",
    ),
]  # fmt: skip
Create = Annotated[
    str,
    typer.Option(
        "--create-machine", metavar="COMMAND", rich_help_panel=STRATEGY,
        help="Replace workers with machines that this command creates.",
    ),
]  # fmt: skip
Destroy = Annotated[
    str,
    typer.Option(
        "--destroy-machine", metavar="COMMAND", rich_help_panel=STRATEGY,
        help="Run this command for each replaced machine.",
    ),
]  # fmt: skip
Strategy = Annotated[
    str,
    typer.Option(
        "--strategy", metavar="NAME", rich_help_panel=STRATEGY,
        autocompletion=one_of("rolling", "all-at-once", "replace", "auto"),
        help="How to handle workers: rolling, all-at-once (ignores PDBs), replace or auto.",
    ),
]  # fmt: skip
Files = Annotated[
    list[str] | None,
    typer.Option(
        "--files", metavar="LOCATION", rich_help_panel="Advanced",
        help="Install binaries instead of packages: a directory, archive, URL or image:NODE-IMAGE. Can be repeated.",
    ),
]  # fmt: skip


@dataclass(frozen=True, slots=True, kw_only=True)
class MachineFlags:
    """Where new machines come from, and where old ones go."""

    machines: NewMachines = ""
    create_machine: Create = ""
    destroy_machine: Destroy = ""


def read_machines(flags: MachineFlags, timeout: str) -> Machines:
    """Parse the options. `timeout` is the value of `--hook-timeout`, which also limits the two commands."""
    return Machines(
        hosts=parse_hosts(_read_host_list(flags.machines)),
        create_command=_argv("--create-machine", flags.create_machine),
        destroy=_argv("--destroy-machine", flags.destroy_machine),
        timeout_s=duration(timeout, "--hook-timeout") or COMMAND_S,  # 0 means the default
        variables=used_variables(f"{flags.create_machine} {flags.destroy_machine}"),
    )


def _read_host_list(text: str) -> str:
    """Return the value of `--machines`, or the contents of the file if it is a path."""
    path = Path(os.path.expanduser(text))  # noqa: PTH111  `Path.expanduser` raises an error for an unknown user
    has_directory = any("/" in entry and not is_ssh_url(entry.strip()) for entry in text.split(","))
    # `paths.is_file` raises an error for a list of hosts that is too long to be a file name.
    is_file_name = bool(text) and (has_directory or os.path.isfile(path))  # noqa: PTH113
    if not is_file_name:
        return text
    try:
        return decode_text(path.read_bytes())
    except OSError as err:
        raise BadUsage(
            f"--machines {text}: {err.strerror}", remedy="pass a file, or a comma-separated list of hosts"
        ) from err
    except UnicodeDecodeError as err:
        raise BadUsage(f"--machines {text}: not a text file", remedy="list one host per line") from err


def _argv(option: str, text: str) -> tuple[str, ...]:
    try:
        return command_argv(text)
    except ValueError as err:
        raise BadUsage(f"invalid {option}: {err}", remedy="quote it as for a shell") from err
