"""`node run`."""

from __future__ import annotations

from pathlib import Path
from typing import Annotated

import typer

from orchestrator.cli.command_line import COMMAND_OPTION
from orchestrator.cli.declare import command
from orchestrator.cli.drain_flags import DrainFlags
from orchestrator.cli.hook_flags import HookFlags
from orchestrator.cli.host_maintenance import MaintenanceFlags, WorkerStrategy, maintain_hosts
from orchestrator.cli.node_selection import NodeSelection
from orchestrator.cli.options import Common
from orchestrator.cluster.user_commands import Variables, used_variables
from orchestrator.commands.node.run.files import CommandArguments, files_of, on_host, read_command
from orchestrator.errors import BadUsage
from orchestrator.kube import versions
from orchestrator.kube.durations import duration
from orchestrator.maintenance.nodes.updates.host_command import HostCommand
from orchestrator.maintenance.nodes.updates.options import HostOptions, RebootPolicy

CommandText = Annotated[
    str,
    typer.Option(COMMAND_OPTION, metavar="COMMAND", help="A shell command, instead of the words after --."),
]
Prepare = Annotated[
    str | None,
    typer.Option(
        "--prepare", metavar="COMMAND",
        help="Run this on all hosts before the first drain, such as a download. It shares the command's directory.",
    ),
]  # fmt: skip
Files = Annotated[
    list[Path] | None,
    typer.Option("--file", metavar="FILE", help="Copy this file to the command's directory. Can be repeated."),
]
Timeout = Annotated[str, typer.Option("--timeout", metavar="DURATION", help="Kill the command after this long.")]
Reboot = Annotated[
    RebootPolicy,
    typer.Option("--reboot", metavar="WHEN", help="Reboot after the command: always, if-required or never."),
]
KubeletVersion = Annotated[
    str,
    typer.Option(
        "--kubelet-version", metavar="VERSION",
        help="Wait until each node reports this version. Control plane nodes go first, and nodes that already have it "
        "are skipped.",
    ),
]  # fmt: skip


@command(
    "orchestrator node run --all -- ./install-containerd-2.sh",
    "orchestrator node run node-1 node-2 --reboot always -- fwupdmgr update -y",
    "orchestrator node run --all --canary 1 --soak 10m --file runc -- ./swap.sh",
    ssh=True, makes_changes=True, window=True, cordons=True,
)  # fmt: skip
def run(
    *,
    text: CommandText = "",
    prepare: Prepare = None,
    files: Files = None,
    timeout: Timeout = "1h",
    reboot: Reboot = RebootPolicy.NEVER,
    kubelet_version: KubeletVersion = "",
    selection: NodeSelection,
    flags: MaintenanceFlags,
    drains: DrainFlags,
    hooks: HookFlags,
    common: Common,
) -> None:
    """Drain nodes one at a time, and run the command after -- on each host, as root.

    A script with a relative path, such as ./install.sh, is copied from this machine. The command continues if the
    connection breaks, and `resume` does not repeat it where it has succeeded. The next node starts once the cluster is
    healthy again.
    """
    # If this is a step of a playbook, its commands can use the playbook's variables.
    playbook_variables = used_variables(f"{text} {prepare or ''}")
    main = _parse_command(
        text, playbook_variables, remedy_if_empty="put it at the end, after --, as in: -- ./install.sh"
    )
    preparation = CommandArguments()
    if prepare is not None:
        preparation = _parse_command(
            prepare, playbook_variables, remedy_if_empty="pass one to --prepare, or omit that flag"
        )
    local_files = files_of([main.local_argv, preparation.local_argv], files or ())
    timeout_s = duration(timeout, "--timeout")
    if timeout_s < 1:
        raise BadUsage(f'--timeout "{timeout}" is too short', remedy="pass a duration such as 30m")
    host_command = HostCommand(
        main.host_argv,
        timeout_s,
        files=local_files,
        kubelet_version=_parse_kubelet_version(kubelet_version),
        prepare=preparation.host_argv,
        variables=playbook_variables,
        program=on_host(main.local_argv)[0],  # `host_argv` may start with a shell instead
    )
    hosts = HostOptions(policy=reboot, command=host_command)
    maintain_hosts(
        selection, hosts, WorkerStrategy("rolling"), flags=flags, drain_flags=drains, hook_flags=hooks, common=common
    )


def _parse_command(text: str, variables: Variables, *, remedy_if_empty: str) -> CommandArguments:
    """Parse a command. Raise BadUsage if it is invalid or empty."""
    try:
        parsed = read_command(text, variables)
    except ValueError as err:
        raise BadUsage(f"invalid command: {err}", remedy="quote it as you would in a shell") from err
    if not parsed.local_argv or not parsed.local_argv[0]:
        raise BadUsage("no command is given", remedy=remedy_if_empty)
    return parsed


def _parse_kubelet_version(text: str) -> versions.Version | None:
    if not text:
        return None
    version = versions.parse(text)
    lacks_patch = text.count(".") < 2
    if version is None or lacks_patch:
        raise BadUsage(f'invalid --kubelet-version "{text}"', remedy="pass a full version, such as v1.37.2+k3s1")
    return version
