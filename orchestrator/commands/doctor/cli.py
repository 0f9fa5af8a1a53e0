"""`doctor`."""

from __future__ import annotations

from typing import Annotated

import typer

from orchestrator.cli.context import create_app
from orchestrator.cli.declare import command
from orchestrator.cli.options import Common, Output
from orchestrator.cli.output import show, write
from orchestrator.commands.doctor import command as examination
from orchestrator.commands.doctor import output
from orchestrator.commands.doctor.checks import current_name, worst
from orchestrator.features import permissions
from orchestrator.maintenance.preflight import Severity
from orchestrator.output.manifests import all_as_json, all_as_yaml

#: The exit code if a check failed.
FAILED = 20


def complete_commands() -> list[str]:
    """List the commands that need permissions."""
    return [current_name(command) for command in permissions()]


For = Annotated[
    list[str] | None,
    typer.Option(
        "--for", metavar="COMMAND", autocompletion=complete_commands,
        help="Check permissions only for this command. Can be repeated.",
    ),
]  # fmt: skip
Roles = Annotated[bool, typer.Option("--roles", help="Print the RBAC roles for these commands, and check nothing.")]


@command(
    "orchestrator doctor",
    "orchestrator doctor --for drain",
    "orchestrator doctor --for drain --roles | kubectl apply -f -",
    exits={0: "No check failed; there may be warnings", 12: None, FAILED: "A check failed"},
)
def doctor(commands: For = None, roles: Roles = False, *, common: Common) -> None:
    """Check your setup and permissions.

    Checks this machine, the kubeconfig and the cluster: versions, RBAC permissions, clocks, certificate expiry and the
    run lock. Nothing is changed.
    """
    if roles:
        as_text = all_as_json if common.output is Output.JSON else all_as_yaml
        write(as_text(examination.roles(commands)))
        return
    app = create_app(common, retry_timeout_s=examination.RETRY_TIMEOUT_S)
    findings = examination.examine(app, examination.permission_sets(commands))
    text = output.doctor(findings, verbose=common.verbose or bool(commands))
    show(common.output, output.doctor_report(findings), text)
    if worst(findings) is Severity.ERROR:
        raise typer.Exit(FAILED)
