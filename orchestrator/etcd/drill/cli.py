"""`etcd drill` and `etcd extract`."""

from __future__ import annotations

from collections.abc import Sequence
from enum import StrEnum
from pathlib import Path
from typing import Annotated

import typer

from orchestrator.cli.context import application
from orchestrator.cli.declare import command
from orchestrator.cli.options import (
    Common,
    Encryption,
    From,
    Here,
    Identity,
    MetricsFile,
    OnNode,
    Programs,
    Quiet,
    Snapshot,
    Trailer,
)
from orchestrator.cli.output import discard, say, show, write
from orchestrator.errors import BadUsage
from orchestrator.etcd.backup.repository import Repository
from orchestrator.etcd.drill import command as drills
from orchestrator.etcd.drill import extract as extracts
from orchestrator.etcd.drill import output as report
from orchestrator.etcd.drill.extract import parse_reference
from orchestrator.etcd.drill.temporary_server import ServerLocation
from orchestrator.output import manifests
from orchestrator.resources.files import ARCHIVE
from orchestrator.resources.write_objects import open_new_export, write_objects


class Form(StrEnum):
    YAML = "yaml"
    JSON = "json"


@command("orchestrator etcd drill last --from s3://backups/prod -i key.txt", ssh=True)
def drill(
    snapshot: Snapshot = "last",
    source: From = None,
    identity: Identity = None,
    api_server: Annotated[
        bool, typer.Option("--api-server", help="Also start an API server that reads every object.")
    ] = False,
    node: OnNode = "",
    here: Here = False,
    programs: Programs = None,
    encryption: Encryption = None,
    trailer: Trailer = True,
    metrics_file: MetricsFile = None,
    quiet: Quiet = False,
    *,
    common: Common,
) -> None:
    """Rehearse a restore with a temporary etcd.

    The command restores the snapshot into a temporary etcd, and compares the keys. The cluster is not changed. The
    temporary etcd has the lowest priority, and only root can connect. Exits with 40 if the keys differ. The snapshot's
    record gets the result. With --api-server, each object is decrypted, decoded and counted.
    """
    if encryption and not api_server:
        raise BadUsage("--encryption-config is for --api-server", remedy="add --api-server, or leave it out")
    location = server_location(node, programs, encryption, here=here)
    app = application(common, quiet=quiet)
    library = Repository(app, source or (), identities=identity or (), trailer=trailer)
    log = discard if quiet else say
    result = drills.drill(app, library, snapshot, location, log, api_server=api_server, metrics_file=metrics_file)
    if not quiet or not common.output.for_people:
        show(common.output, result, report.drill(result))
    drills.check(result)


@command("orchestrator etcd extract last --namespace shop | kubectl apply -f -", output=False, ssh=True)
def extract(
    snapshot: Snapshot,
    kind: Annotated[
        str,
        typer.Argument(
            metavar="KIND|DIR",
            help="As kubectl takes it: deploy, deployments.apps, Secret. With a slash: a directory for all objects of "
            "--namespace.",
        ),
    ] = "",
    name: Annotated[str, typer.Argument(metavar="[NAMESPACE/]NAME", help="The object.")] = "",
    namespace: Annotated[
        str, typer.Option("--namespace", "-n", help="The namespace. Without NAME, all objects that people made.")
    ] = "",
    clean: Annotated[
        bool, typer.Option("--clean/--whole", help="Only fields to apply, or also those of the server.")
    ] = True,
    source: From = None,
    identity: Identity = None,
    node: OnNode = "",
    here: Here = False,
    programs: Programs = None,
    encryption: Encryption = None,
    trailer: Trailer = True,
    quiet: Quiet = False,
    output: Annotated[Form, typer.Option("--output", "-o", help="The form of the object.")] = Form.YAML,
    *,
    common: Common,
) -> None:
    """Get objects out of a snapshot as YAML.

    Pipe one object or a whole namespace into kubectl apply. With --namespace shop ./shop, all objects of the namespace
    are written to files. The command starts a temporary etcd and API server from the snapshot, and removes them
    afterwards. They connect only to a KMS plugin, and nobody else can connect to them. The cluster is not changed.
    """
    target = Path(kind) if namespace and not name and ("/" in kind or kind.endswith(ARCHIVE)) else None
    if target and output is Form.JSON:
        raise BadUsage("--output=json: files are YAML", remedy="leave it out")
    writer = open_new_export(target) if target else None
    wanted = parse_reference("" if target else kind, name, namespace)
    location = server_location(node, programs, encryption, here=here)
    app, log = application(common, quiet=quiet), discard if quiet else say
    library = Repository(app, source or (), identities=identity or (), trailer=trailer)
    whole = not clean or target is not None
    extracted = extracts.extract(app, library, snapshot, wanted, location, log, whole=whole)
    for note in extracted.notes:
        log(f"note: {note}")
    if writer:
        with writer:
            count = write_objects(
                writer,
                extracted.manifests,
                extracted.resources,
                namespace=namespace,
                raw=not clean,
                unread=extracted.unread,
            )
        log(f"wrote {count} objects to {target}, with the values of Secrets")
        return
    write((manifests.all_as_json if output is Form.JSON else manifests.all_as_yaml)(extracted.manifests))


def server_location(
    node: str, programs: Sequence[Path] | None, encryption: Path | None, *, here: bool
) -> ServerLocation:
    """Return the location of the temporary server. Refuse options that contradict each other."""
    if here and node:
        raise BadUsage("--here and --node are two places", remedy="leave one of them out")
    if programs and not here:
        raise BadUsage("--programs is for --here", remedy="add --here, or leave it out")
    directories = tuple(directory.absolute() for directory in programs or ())
    return ServerLocation(node.removeprefix("node/"), here=here, programs=directories, encryption=encryption)
