"""Find volumes for restored PVCs, and report the classes that restored objects need but will not have.

An export has no volume data, so a PVC only gets its data back if it can bind to its old PV. The classes are
PriorityClasses, RuntimeClasses and IngressClasses. `entry.existed` means that the cluster already has the object.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping
from dataclasses import dataclass, field
from typing import Any

from msgspec import structs

from orchestrator.commands.resources.restore.cluster import TargetCluster
from orchestrator.commands.resources.restore.needs import (
    ClaimOutcome,
    ClassReference,
    Storage,
    choose_volume,
    data_source,
    needed_classes,
    why_unbound,
)
from orchestrator.commands.resources.restore.notes import Notes
from orchestrator.commands.resources.restore.records import Entry
from orchestrator.commands.resources.restore.rename import without_volume
from orchestrator.commands.resources.restore.safety import RECREATED_BY_OWNER
from orchestrator.commands.resources.restore.source import cluster_scoped_title
from orchestrator.errors import ApiForbidden
from orchestrator.kube.discovery import ResourceType
from orchestrator.kube.objects import ApiObjects

_VOLUMES = "persistentvolumes"
_STORAGE_CLASSES = "storageclasses.storage.k8s.io"


@dataclass(slots=True)
class RestoreDependencies:
    """What the restored objects provide and need. Pass all of them to `add` before calling the other methods."""

    api: ApiObjects
    cluster: TargetCluster
    notes: Notes
    volumes: dict[str, Mapping[str, Any]] = field(default_factory=dict)  # by name
    storage_classes: dict[str, Mapping[str, Any]] = field(default_factory=dict)  # by name
    class_users: dict[ClassReference, str] = field(default_factory=dict)  # class -> an object that needs it

    def add(self, resource: ResourceType, manifest: Mapping[str, Any], entry: Entry) -> None:
        """Remember the storage that an object provides, and the classes that it needs."""
        # An existing PV is read from the cluster instead: the export does not show which PVC it is bound to now.
        if resource.full_name == _VOLUMES and not entry.existed:
            self.volumes[manifest["metadata"]["name"]] = manifest
        elif resource.full_name == _STORAGE_CLASSES:
            self.storage_classes[manifest["metadata"]["name"]] = manifest
        if not entry.existed:
            self.class_users |= dict.fromkeys(needed_classes(manifest), entry.title)

    def assign_volumes(self, claims: list[Entry], *, are_named: bool) -> Iterator[Entry]:
        """Yield the PVCs, each new one with the volume that it will get.

        A new PVC that cannot get its old volume back is left out if it has a controller, which recreates it,
        unless the PVCs `are_named` by --kind.
        """
        if not claims:
            return
        storage = self._storage_after_restore()
        for entry in claims:
            if entry.existed:
                self._report_if_unbound(entry, storage)
                yield entry
                continue
            outcome = choose_volume(entry.manifest, storage)
            owner_recreates_it = any(owner.controller for owner in entry.owners)
            if not outcome.volume and owner_recreates_it and not are_named:
                self.notes.leave_out(entry.title, RECREATED_BY_OWNER)
            else:
                yield self._with_volume(entry, outcome)

    def _storage_after_restore(self) -> Storage | None:
        """Return the cluster's volumes and classes plus the restored ones; None if this user may not list them."""
        try:
            volumes = {**self.cluster.full_objects("", "PersistentVolume"), **self.volumes}
            classes = {**self.cluster.full_objects("storage.k8s.io", "StorageClass"), **self.storage_classes}
        except ApiForbidden:  # a user of a single namespace
            return None
        return Storage(volumes, classes)

    def _report_if_unbound(self, claim: Entry, storage: Storage | None) -> None:
        live_claim = self.api.get_or_none(claim.path) or {}
        if why := why_unbound(live_claim, storage):
            self.notes.add("existing PVCs without a volume", f"{claim.title} ({why})")
            self.notes.report_failure(claim.title, f"the PVC has no volume: {why}")

    def _with_volume(self, claim: Entry, outcome: ClaimOutcome) -> Entry:
        """Return a new PVC with its old volume or without any, and add a note about it."""
        manifest = claim.manifest
        if outcome.volume:
            self.notes.add("PVCs that get their volume and data back", f"{claim.title} ({outcome.volume})")
        else:
            manifest = without_volume(manifest)
            if source := data_source(manifest):
                self.notes.add("PVCs that stay Pending unless their data source exists", f"{claim.title} ({source})")
            elif source := data_source(claim.manifest):
                self.notes.add("PVCs that are not filled from their old data source", f"{claim.title} ({source})")
        if outcome.why_pending:
            self.notes.add("PVCs that get no volume and stay Pending", f"{claim.title} ({outcome.why_pending})")
        elif outcome.why_lost:
            self.notes.add("PVCs that get a new, empty volume", f"{claim.title} ({outcome.why_lost})")
        volume = f"/api/v1/persistentvolumes/{outcome.volume}" if outcome.volume else ""
        return structs.replace(
            claim,
            manifest=manifest,
            volume_path=volume,
            deleted_claim_uid=outcome.claim_ref_uid,
            why_pending=outcome.why_pending,
        )

    def report_missing_classes(self, restored_titles: Collection[str]) -> None:
        """Report classes that pods need, and that neither the cluster nor the restore has."""
        for (group, kind, name), needed_by in self.class_users.items():
            resource = self.cluster.kinds.get((group, kind))
            if resource is None:
                continue
            title = cluster_scoped_title(resource, name)
            if title in restored_titles or self.cluster.may_exist(resource, "", name):
                continue
            self.notes.add(
                "classes missing from the cluster (restore them first with --kind)", f"{title} for {needed_by}"
            )
            self.notes.report_failure(title, f"{needed_by} needs it, but the cluster does not have it")
