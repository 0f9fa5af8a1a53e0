"""The result of an export, as a document and as text."""

from __future__ import annotations

from orchestrator.commands.resources.export.command import Exported
from orchestrator.output.bodies import build
from orchestrator.output.schema import Document
from orchestrator.output.text import count

NOT_STORED = "The export was not stored: every destination failed."


class ExportResult(Document):
    """The result of `resources export`."""

    target: str  # The directory or the archive. The name of the export if it is stored at destinations.
    complete: bool  # Whether everything that was selected could be read.
    objects: int  # The number of objects that have a file.
    counts: dict[str, int]  # Resource, with its API group, to the number of objects.
    secrets: str  # `omit`, `encrypted` or `plain`.
    secrets_left_out: int  # The number of Secrets whose file does not have their values.
    created_again: int  # The number of objects without a file, because Kubernetes recreates them.
    unread: dict[str, str]  # A resource or a version of an API group to why it could not be read. Free text.
    destinations: list[str]  # Where the export is stored. Empty if it is in a directory or a file.
    deleted: list[str]  # The names of old exports that `--keep` deleted there.


def export(result: Exported) -> str:
    """Format the result of an export."""
    objects = count(sum(result.counts.values()), "object")
    is_relative = not result.destinations and not result.target.is_absolute()
    target = f"./{result.target}" if is_relative else str(result.target)
    lines = [f"Exported {objects} of {count(len(result.counts), 'kind')} to {target}"]
    if result.created_again:
        lines.append(f"  skipped    {count(result.created_again, 'object')} that Kubernetes recreates (see --raw)")
    if result.secrets_left_out:
        lines.append(f"  omitted    the values of {count(result.secrets_left_out, 'Secret')} (see --secrets)")
    lines += [f"  NOT READ   {name}: {why}" for name, why in result.unread.items()]
    lines += [f"  stored at  {url}" for url in result.destinations]
    lines += [f"  deleted    {name}" for name in result.deleted]
    return "\n".join(lines)


def export_document(result: Exported) -> ExportResult:
    """Build the result of `resources export`."""
    objects = sum(result.counts.values())
    return build(ExportResult, result, target=str(result.target), complete=not result.unread, objects=objects)
