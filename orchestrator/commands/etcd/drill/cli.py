"""`etcd drill` and `etcd extract`."""

from __future__ import annotations

from collections.abc import Sequence
from enum import StrEnum
from pathlib import Path
from typing import Annotated

import typer

from orchestrator.cli.context import create_app
from orchestrator.cli.declare import command
from orchestrator.cli.options import (
    BinaryDirs,
    Common,
    Encryption,
    From,
    HashCheck,
    Here,
    Identity,
    MetricsFile,
    OnNode,
    Quiet,
    Snapshot,
)
from orchestrator.cli.output import discard, say, show, write
from orchestrator.commands.etcd.drill import command as drills
from orchestrator.commands.etcd.drill import extract as extracts
from orchestrator.commands.etcd.drill import output as report
from orchestrator.commands.etcd.drill.extract import Extracted, Selection, parse_selection
from orchestrator.errors import BadUsage
from orchestrator.local.paths import is_dir
from orchestrator.maintenance.backups.drill.temporary_server import ServerLocation
from orchestrator.maintenance.backups.repository import Repository
from orchestrator.maintenance.exports.files import ARCHIVE_SUFFIX
from orchestrator.maintenance.exports.write_objects import open_new_export, write_objects
from orchestrator.messages.text import bare_node_name
from orchestrator.output import manifests

#: Common namespaced kinds, with their plural and short names. Source: `kubectl api-resources --namespaced`.
_WELL_KNOWN_KINDS = (
    "configmap", "configmaps", "cm",
    "cronjob", "cronjobs", "cj",
    "daemonset", "daemonsets", "ds",
    "deployment", "deployments", "deploy",
    "horizontalpodautoscaler", "horizontalpodautoscalers", "hpa",
    "ingress", "ingresses", "ing",
    "job", "jobs",
    "networkpolicy", "networkpolicies", "netpol",
    "persistentvolumeclaim", "persistentvolumeclaims", "pvc",
    "pod", "pods", "po",
    "poddisruptionbudget", "poddisruptionbudgets", "pdb",
    "replicaset", "replicasets", "rs",
    "role", "roles",
    "rolebinding", "rolebindings",
    "secret", "secrets",
    "service", "services", "svc",
    "serviceaccount", "serviceaccounts", "sa",
    "statefulset", "statefulsets", "sts",
)  # fmt: skip


class OutputFormat(StrEnum):
    YAML = "yaml"
    JSON = "json"


@command(
    "orchestrator etcd drill last",
    "orchestrator etcd drill last --api-server --from s3://backups/prod -i key.txt",
    "orchestrator etcd drill ./etcd.db --here --binaries /opt/etcd",
    ssh=True,
    exits={20: "The host belongs to a different cluster", 40: "The snapshot is damaged, or the test restore failed"},
)
def drill(
    snapshot: Snapshot = "last",
    source: From = None,
    identity: Identity = None,
    api_server: Annotated[
        bool, typer.Option("--api-server", help="Also start an API server that reads every object.")
    ] = False,
    node: OnNode = "",
    here: Here = False,
    binary_dirs: BinaryDirs = None,
    encryption: Encryption = None,
    check_hash: HashCheck = True,
    metrics_file: MetricsFile = None,
    quiet: Quiet = False,
    *,
    common: Common,
) -> None:
    """Test a snapshot by restoring it into a temporary etcd.

    The command compares the restored keys with the snapshot, and saves the result in the snapshot's record. It does not
    change the cluster. The temporary etcd runs at the lowest priority, and only root can connect to it. With
    --api-server, every object is also decrypted, decoded and counted.
    """
    if encryption and not api_server:
        raise BadUsage(
            "--encryption-config requires --api-server", remedy="add --api-server, or omit --encryption-config"
        )
    location = server_location(node, binary_dirs, encryption, here=here)
    app = create_app(common, quiet=quiet)
    repository = Repository(app, source or (), identities=identity or (), expects_checksum_trailer=check_hash)
    log = discard if quiet else say
    result = drills.drill(app, repository, snapshot, location, log, api_server=api_server, metrics_file=metrics_file)
    if not quiet or not common.output.for_people:
        show(common.output, result, report.drill(result))
    drills.raise_if_failed(result)


@command(
    "orchestrator etcd extract last deployment shop/web",
    "orchestrator etcd extract last -n shop | kubectl apply -f -",
    "orchestrator etcd extract last -n shop ./shop",
    output=False,
    ssh=True,
    exits={
        2: "Invalid argument, or the object is not in the snapshot",
        20: "The host belongs to a different cluster",
        40: "The snapshot is damaged, or the object cannot be read",
    },
)
def extract(
    snapshot: Snapshot,
    kind: Annotated[
        str,
        typer.Argument(
            metavar="KIND|DIR",
            help="A kind as kubectl accepts it, such as deploy or Secret. Or a path with a slash, to write all objects "
            "in --namespace to files.",
        ),
    ] = "",
    name: Annotated[str, typer.Argument(metavar="[NAMESPACE/]NAME", help="The object to extract.")] = "",
    namespace: Annotated[
        str,
        typer.Option(
            "--namespace", "-n", metavar="NAMESPACE",
            help="The object's namespace. Without NAME, extract all objects in it that no controller recreates.",
        ),
    ] = "",
    clean: Annotated[
        bool, typer.Option("--clean/--whole", help="Remove or keep server-set fields, such as status and uid.")
    ] = True,
    source: From = None,
    identity: Identity = None,
    node: OnNode = "",
    here: Here = False,
    binary_dirs: BinaryDirs = None,
    encryption: Encryption = None,
    check_hash: HashCheck = True,
    quiet: Quiet = False,
    output: Annotated[
        OutputFormat, typer.Option("--output", "-o", metavar="FORMAT", help="yaml or json.")
    ] = OutputFormat.YAML,
    *,
    common: Common,
) -> None:  # fmt: skip
    """Extract objects from a snapshot as YAML that kubectl can apply.

    The command starts a temporary etcd and API server from the snapshot, and removes them afterwards. They are isolated
    from everything except KMS plugins. The cluster is not changed.
    """
    log = discard if quiet else say

    def read(wanted: Selection, *, keep_server_fields: bool) -> Extracted:
        location = server_location(node, binary_dirs, encryption, here=here)
        app = create_app(common, quiet=quiet)
        repository = Repository(app, source or (), identities=identity or (), expects_checksum_trailer=check_hash)
        extracted = extracts.extract(
            app, repository, snapshot, wanted, location, log, keep_server_fields=keep_server_fields
        )
        for note in extracted.notes:
            log(f"note: {note}")
        return extracted

    wants_whole_namespace = bool(namespace) and not name
    target = _export_path(kind_or_path=kind) if wants_whole_namespace else None  # the argument is KIND|DIR
    if target is None:
        extracted = read(parse_selection(kind, name, namespace), keep_server_fields=not clean)
        serialize = manifests.all_as_json if output is OutputFormat.JSON else manifests.all_as_yaml
        write(serialize(extracted.manifests))
        return

    if output is OutputFormat.JSON:
        raise BadUsage(
            "--output json cannot be used with a directory: the files are always YAML", remedy="omit --output"
        )
    writer = open_new_export(target)
    whole_namespace = parse_selection(kind="", object_name="", namespace=namespace)
    extracted = read(whole_namespace, keep_server_fields=True)  # `write_objects` does the cleaning
    with writer:
        count = write_objects(
            writer,
            extracted.manifests,
            extracted.resources,
            namespace=namespace,
            raw=not clean,
            why_incomplete=extracted.why_incomplete,
        )
    log(f"wrote {count} objects to {target}, including Secret values")


def _export_path(kind_or_path: str) -> Path | None:
    """Return the argument KIND|DIR as the path of a directory or an archive; None if it is a kind."""
    if kind_or_path.endswith(ARCHIVE_SUFFIX):
        return Path(kind_or_path)
    if "/" not in kind_or_path:
        return None
    _refuse_kind_and_name(kind_or_path)
    return Path(kind_or_path)


def _refuse_kind_and_name(path: str) -> None:
    """Refuse kubectl's KIND/NAME. As a path, it would receive the whole namespace, including Secret values."""
    kind, _, name = path.partition("/")
    if not name or "/" in name:
        return
    kind_without_group = kind.partition(".")[0].lower()
    if kind_without_group in _WELL_KNOWN_KINDS and not is_dir(Path(kind)):
        raise BadUsage(
            f"{path} is ambiguous: it could be an object or a directory",
            remedy=f"pass `{kind} {name}` to print the object, or `./{path}` to write the whole namespace there",
        )


def server_location(
    node: str, binary_dirs: Sequence[Path] | None, encryption: Path | None, *, here: bool
) -> ServerLocation:
    """Return the location of the temporary server. Refuse options that contradict each other."""
    if here and node:
        raise BadUsage("--here and --via cannot be combined", remedy="use only one of them")
    if binary_dirs and not here:
        raise BadUsage("--binaries requires --here", remedy="add --here, or omit --binaries")
    directories = tuple(directory.absolute() for directory in binary_dirs or ())
    return ServerLocation(bare_node_name(node), here=here, binary_dirs=directories, encryption=encryption)
