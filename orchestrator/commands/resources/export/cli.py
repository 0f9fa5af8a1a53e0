"""`resources export`."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path
from typing import Annotated

import typer

from orchestrator.cli import command_line
from orchestrator.cli.context import create_app, split_commas
from orchestrator.cli.declare import command
from orchestrator.cli.options import PARTIAL, Common, ExcludedKinds, Keep, Kinds, Namespaces, Recipient
from orchestrator.cli.output import show
from orchestrator.commands.resources import repository
from orchestrator.commands.resources.export import command as exports
from orchestrator.commands.resources.export import output as texts
from orchestrator.commands.resources.export.selection import ExportSelection
from orchestrator.commands.resources.export.store import export_to
from orchestrator.errors import BadUsage, OrchestratorError
from orchestrator.kube.selectors import parse_selector
from orchestrator.maintenance.backups.store.encryption import encryptor
from orchestrator.maintenance.backups.store.keys import resolve_recipients


@command(
    "orchestrator resources export prod",
    "orchestrator resources export shop.tar.zst --namespace shop",
    "orchestrator resources export --to s3://backups/prod --keep daily=7,weekly=4",
    ssh=True,
    exits={PARTIAL: "Some kinds could not be read; the rest was exported", 40: "A destination could not be written"},
)
def export(
    target: Annotated[
        Path | None,
        typer.Argument(
            metavar="DIR|FILE.tar.zst", help="A directory, such as a Git checkout, or an archive.", show_default="--to"
        ),
    ] = None,
    namespace: Namespaces = None,
    kind: Kinds = None,
    exclude: ExcludedKinds = None,
    selector: Annotated[
        str, typer.Option("--selector", "-l", metavar="LABELS", help="Only objects with these labels.")
    ] = "",
    raw: Annotated[bool, typer.Option("--raw", help="Export all objects with all of their fields.")] = False,
    secrets: Annotated[
        exports.SecretValues | None,
        typer.Option(
            "--secrets",
            metavar="MODE",
            help="How to export Secret values: omit, encrypted or plain.",
            show_default="omit, or encrypted if you pass --recipient without DIR",
        ),
    ] = None,
    recipient: Recipient = None,
    to: Annotated[
        list[str] | None,
        typer.Option(
            "--to",
            metavar="DEST",
            envvar="ORCHESTRATOR_BACKUP_TO",
            help="Instead of DIR: store an archive at this backup destination. Can be repeated.",
            show_default="your state directory",
        ),
    ] = None,
    keep: Keep = "",
    *,
    common: Common,
) -> None:
    """Export each object in the cluster to a YAML file.

    kubectl can apply the files to any cluster. Objects that Kubernetes recreates, such as a Deployment's pods, are
    skipped. Exporting to the same directory again rewrites only the files of changed objects.

    Without DIR, the command stores one archive at each destination, encrypted if you pass --recipient.
    """
    _check_flags(target, selector)
    if target:
        secrets = secrets or exports.SecretValues.OMIT
        recipients = resolve_recipients(recipient or ()) if secrets is exports.SecretValues.ENCRYPTED else ()
    else:  # a stored archive is encrypted as a whole, so it can contain Secret values by default
        recipients = resolve_recipients(recipient or ())
        secrets = secrets or (exports.SecretValues.ENCRYPTED if recipients else exports.SecretValues.OMIT)
    if secrets is exports.SecretValues.ENCRYPTED and not recipients:
        raise BadUsage(
            "--secrets=encrypted requires --recipient", remedy="add --recipient with an age or SSH public key"
        )
    options = exports.ExportOptions(
        target=target or Path(),  # without one, `export_to` sets the path
        selection=ExportSelection(split_commas(namespace), split_commas(kind), split_commas(exclude), selector),
        raw=raw,
        secrets=secrets,
        recipients=recipients,
    )
    if recipients:
        options = replace(options, encrypt=encryptor(recipients))
    app = create_app(common, retry_timeout_s=repository.RETRY_TIMEOUT_S)
    failures: list[OrchestratorError] = []
    if target:
        result = exports.export(app, options)
    else:
        result, failures = export_to(app, options, to or (), recipients, keep)
    is_saved = bool(target or result.destinations)
    show(common.output, texts.export_document(result), texts.export(result) if is_saved else texts.NOT_STORED)
    if failures:
        first, *others = failures
        for other in others:
            first.add_note(str(other))
        raise first
    if result.unread:
        raise typer.Exit(PARTIAL)


def _check_flags(target: Path | None, selector: str) -> None:
    """Raise BadUsage for an invalid selector, or for flags that do not apply to a directory or file."""
    parse_selector("--selector", selector)
    for flag in ("--to", "--keep"):
        if target and _is_on_command_line(flag):
            raise BadUsage(
                f"{flag} cannot be combined with a directory or file", remedy=f"omit either {flag} or {target}"
            )


def _is_on_command_line(option: str) -> bool:
    """Whether an option is on the command line, and not only in the environment."""
    invocation = command_line.process.line
    typed_arguments = invocation.typed if invocation else None
    return bool(typed_arguments and typed_arguments.value_of(option))
