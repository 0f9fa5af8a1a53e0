"""The result of `resources list`, as a document and as text."""

from __future__ import annotations

from collections.abc import Sequence

from orchestrator.commands.resources.repository import ExportCatalogue, ExportRecord, StoredExport
from orchestrator.maintenance.backups.store.schema import UnreadableShape
from orchestrator.messages.text import size
from orchestrator.output.bodies import build, iso
from orchestrator.output.schema import Document, Shape
from orchestrator.output.text import bullets, columns, short_duration


class StoredExportShape(Shape):
    """An export at one destination."""

    name: str  # Cluster, time and six random characters. The files have this name.
    where: str  # The directory of the export.
    at: str  # When the export began.
    cluster: str  # The name of the cluster in the kubeconfig.
    cluster_id: str  # The UID of the namespace `kube-system`. It distinguishes clusters with the same name.
    complete: bool  # Whether everything that was selected could be read.
    objects: int  # The number of objects that have a file.
    contents: str  # What was selected. Free text.
    secrets: str  # `omit`, `encrypted` or `plain`.
    encrypted: bool  # Whether an identity is needed to read it.
    stored_size_bytes: int  # The size of the archive.
    wrong: str  # How the archive differs from its record. Empty if it does not.


class ExportList(Document):
    """The result of `resources list`."""

    exports: list[StoredExportShape]  # Newest first. An export at several destinations is listed for each.
    unreadable: list[UnreadableShape]  # Destinations and records that could not be read.


_HEAD = ("NAME", "AGE", "OBJECTS", "CONTENTS", "SECRETS", "SIZE", "ENCRYPTED", "STATE")


def text(catalogue: ExportCatalogue, now: float, searched: Sequence[str], *, wide: bool = False) -> str:
    """Format the exports of each destination, then problems."""
    blocks = []
    for url in dict.fromkeys(export.url for export in catalogue.exports):
        rows = [_row(export, now) for export in catalogue.exports if export.url == url]
        table = columns(_HEAD, rows, optional=("ENCRYPTED", "SIZE", "OBJECTS", "SECRETS", "CONTENTS"), wide=wide)
        blocks.append("\n".join([url, *table]))
    if problems := attention(catalogue):
        blocks.append(problems)
    return "\n\n".join(blocks or [f"No exports found in {', '.join(searched)}."])


def attention(catalogue: ExportCatalogue) -> str:
    """Format what is damaged or unreadable; "" if nothing is."""
    problems = [f"{export.url}: {export.problem}" for export in catalogue.exports if export.problem]
    problems += [str(err) for _, err in catalogue.failed]
    return "\n".join(["ATTENTION", *bullets(problems)]) if problems else ""


def _row(export: StoredExport, now: float) -> tuple[str, ...]:
    record = export.record
    return (
        record.name,
        short_duration(now - record.at),
        str(record.objects),
        _contents(record),
        record.secrets,
        size(record.data.size_bytes),
        "yes" if record.recipients else "no",
        _state(export),
    )


def _state(export: StoredExport) -> str:
    if export.problem:
        return "DAMAGED"
    return "complete" if export.record.complete else "INCOMPLETE"


def _contents(record: ExportRecord) -> str:
    values = {name: value if isinstance(value, str) else ",".join(value) for name, value in record.selection.items()}
    parts = [f"{name}: {value}" for name, value in values.items()]
    if record.raw:
        parts.append("raw")
    return "; ".join(parts) or "all"


def document(catalogue: ExportCatalogue) -> ExportList:
    """Build the result of `resources list`."""
    return build(
        ExportList,
        exports=[
            build(
                StoredExportShape,
                export.record,
                where=export.url,
                at=iso(export.record.at) or "",
                contents=_contents(export.record),
                encrypted=bool(export.record.recipients),
                stored_size_bytes=export.record.data.size_bytes,
                wrong=export.problem or "",
            )
            for export in catalogue.exports
        ],
        unreadable=[UnreadableShape(where, str(err)) for where, err in catalogue.failed],
    )
