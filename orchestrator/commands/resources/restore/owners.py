"""Find out whether the owners of restored objects will exist. The garbage collector deletes an object without any."""

from __future__ import annotations

from collections.abc import Collection
from dataclasses import dataclass, field

from msgspec import structs

from orchestrator.commands.resources.restore.cluster import TargetCluster
from orchestrator.commands.resources.restore.notes import Notes
from orchestrator.commands.resources.restore.records import Entry, Owner
from orchestrator.commands.resources.restore.source import title_of


@dataclass(slots=True)
class Ownership:
    """The owners of the selected objects. Ask only after the whole export has been read."""

    cluster: TargetCluster
    notes: Notes
    selected_titles: Collection[str]
    #: The objects that are only restored with an owner -> their owners that the cluster lacks.
    _missing_owners: dict[str, list[str]] = field(default_factory=dict)

    def require_owner(self, entry: Entry) -> None:
        """Note that an object is only restored if one of its owners exists, or is restored too."""
        if not any(self._may_exist(owner, entry) for owner in entry.owners):
            self._missing_owners[entry.title] = [self._title(owner, entry) for owner in entry.owners]

    def is_orphan(self, title: str, dependents: tuple[str, ...] = ()) -> bool:
        """Whether an object requires an owner, and will have none. `dependents` led here, and may form a cycle."""
        if title not in self._missing_owners or title in dependents:
            return False
        return not any(self._is_restored(owner, (*dependents, title)) for owner in self._missing_owners[title])

    def without_skipped_owners(self, entry: Entry) -> Entry:
        """Drop the references to owners that the restore skips on purpose, so that they do not count as failures."""
        owners = tuple(owner for owner in entry.owners if not self._is_skipped(owner, entry))
        if owners != entry.owners and not entry.existed:
            self.notes.add("objects that get no owner reference, because their owner is skipped", entry.title)
        return structs.replace(entry, owners=owners)

    def _is_skipped(self, owner: Owner, entry: Entry) -> bool:
        title = self._title(owner, entry)
        return title in self.selected_titles and not self._is_restored(title) and not self._may_exist(owner, entry)

    def _is_restored(self, title: str, dependents: tuple[str, ...] = ()) -> bool:
        is_wanted = title in self.selected_titles and title not in self.notes.left_out
        return is_wanted and not self.is_orphan(title, dependents)

    def _may_exist(self, owner: Owner, entry: Entry) -> bool:
        resource = self.cluster.find(owner.api_version, owner.kind)
        return resource is not None and self.cluster.may_exist(resource, self._namespace(owner, entry), owner.name)

    def _title(self, owner: Owner, entry: Entry) -> str:
        """Return the title of an owner; "" if neither the cluster nor the export defines its kind."""
        resource = self.cluster.find(owner.api_version, owner.kind)
        metadata = {"name": owner.name, "namespace": self._namespace(owner, entry)}
        return title_of(resource, {"metadata": metadata}) if resource else ""

    def _namespace(self, owner: Owner, entry: Entry) -> str:
        resource = self.cluster.find(owner.api_version, owner.kind)
        return str(entry.manifest["metadata"].get("namespace", "")) if resource and resource.namespaced else ""
