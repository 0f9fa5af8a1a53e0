"""`resources export`."""

from __future__ import annotations

from pathlib import Path
from typing import Annotated

import typer

from orchestrator.cli import command_line
from orchestrator.cli.context import application, split
from orchestrator.cli.declare import command
from orchestrator.cli.options import PARTIAL, Common, ExcludedKinds, Keep, Kinds, Namespaces, Recipient
from orchestrator.cli.output import show
from orchestrator.errors import BadUsage, OrchestratorError
from orchestrator.etcd.backup.encryption import encryptor
from orchestrator.etcd.backup.keys import check_recipients
from orchestrator.kube.selectors import parse_selector
from orchestrator.resources import repository
from orchestrator.resources.export import command as exports
from orchestrator.resources.export import output as texts
from orchestrator.resources.export.selection import ExportSelection
from orchestrator.resources.export.store import export_to


@command(
    "orchestrator resources export prod",
    "orchestrator resources export shop.tar.zst --namespace shop",
    "orchestrator resources export --to s3://backups/prod --keep daily=7,weekly=4",
    ssh=True,
)
def export(
    target: Annotated[
        Path | None,
        typer.Argument(
            metavar="DIR|FILE.tar.zst", help="A directory, such as a git repository, or one file.", show_default="--to"
        ),
    ] = None,
    namespace: Namespaces = None,
    kind: Kinds = None,
    exclude: ExcludedKinds = None,
    selector: Annotated[str, typer.Option("--selector", "-l", help="Only objects with these labels.")] = "",
    raw: Annotated[bool, typer.Option("--raw", help="Write every object exactly as the server has it.")] = False,
    secrets: Annotated[
        exports.SecretValues | None,
        typer.Option(
            "--secrets", help="What becomes of the values of Secrets.",
            show_default="omit; encrypted with --recipient and without DIR",
        ),
    ] = None,
    recipient: Recipient = None,
    to: Annotated[
        list[str] | None,
        typer.Option(
            "--to", metavar="DEST", envvar="ORCHESTRATOR_BACKUP_TO",
            help="Without DIR: keep one archive here, as `etcd backup` does. Can be repeated.",
            show_default="this user's directory",
        ),
    ] = None,
    keep: Keep = "",
    *,
    common: Common,
) -> None:  # fmt: skip
    """Write each object of the cluster to a YAML file.

    kubectl apply takes the files as they are, in any cluster. What Kubernetes makes again is left out. A second export
    into the same directory changes only the files of objects that have changed.

    Without DIR, one archive is stored at each destination, encrypted with --recipient.

    Exits with 13 if some kinds could not be read.
    """
    parse_selector("--selector", selector)
    if target and (typed := [option for option in ("--to", "--keep") if _is_typed(option)]):
        raise BadUsage(f"{typed[0]} is for exports without DIR", remedy=f"leave out {typed[0]}, or {target}")
    encrypted = secrets is exports.SecretValues.ENCRYPTED
    recipients = check_recipients(recipient or ()) if encrypted or not target else ()
    if encrypted and not recipients:
        raise BadUsage("--secrets=encrypted needs to know for whom", remedy="add --recipient KEY; see --help")
    options = exports.ExportOptions(
        target=target or Path(),
        selection=ExportSelection(split(namespace), split(kind), split(exclude), selector),
        raw=raw,
        secrets=secrets or (exports.SecretValues.OMIT if target or not recipients else exports.SecretValues.ENCRYPTED),
        recipients=recipients,
        encrypt=encryptor(recipients) if recipients else bytes,
    )
    app = application(common, patience_s=repository.PATIENCE_S)
    failures: list[OrchestratorError] = []
    if target:
        result = exports.export(app, options)
    else:
        result, failures = export_to(app, options, to or (), recipients, keep)
    show(common.output, texts.export_document(result), texts.export(result))
    for other in failures[1:]:
        failures[0].add_note(str(other))
    if failures:
        raise failures[0]
    if result.unread:
        raise typer.Exit(PARTIAL)


def _is_typed(option: str) -> bool:
    """Whether an option is on the command line, and not only in the environment."""
    line = command_line.process.line
    return bool(line and line.typed and line.typed.value_of(option))
