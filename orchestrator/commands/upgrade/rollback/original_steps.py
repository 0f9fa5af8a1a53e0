"""In a rollback, restore the kubelet settings, systemd files and objects that the upgrade was allowed to overwrite.

Their values come from the copies that the upgrade left on the node. `manifests` does the same for the static pods.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass

import yaml

from orchestrator.cluster.commands import run_command
from orchestrator.cluster.facts.kubeadm import CONTROL_PLANE, STATIC_PODS
from orchestrator.cluster.facts.manifest import Manifest
from orchestrator.cluster.facts.services import API_SERVER
from orchestrator.cluster.protocols import ClusterReader, ClusterWriter
from orchestrator.engine.actions import Converge, StepContext
from orchestrator.engine.plan import Decision, Done, History, Needed, Step, StepFacts, StepParams
from orchestrator.kube.versions import Version
from orchestrator.maintenance.kubeadm.edits import comparison_steps, patches, queries
from orchestrator.maintenance.kubeadm.edits.objects import PROXY_CONFIG_MAP, kubeadm_rbac, with_carried_data
from orchestrator.maintenance.kubeadm.edits.put_back_steps import OVERRIDE_UNITS, PutBackEdits
from orchestrator.maintenance.kubeadm.edits.settings import (
    KUBELET,
    UNITS,
    Document,
    Edit,
    as_manifest,
    is_object,
    setting_in,
)
from orchestrator.maintenance.kubeadm.edits.steps import KeptEdit
from orchestrator.maintenance.kubeadm.edits.unplanned import ComparedState
from orchestrator.messages.text import names
from orchestrator.shell import invocation


class RestoreKubeletFiles(Converge):
    """Restore settings of the kubelet, which its downgrade then restarts."""

    name = "kubelet.restore_settings"
    label = "restore kubelet settings"

    class Params(StepParams, frozen=True):
        directory: str  # of `SaveOriginals`
        settings: tuple[KeptEdit, ...] = ()
        units: tuple[str, ...] = ()  # the packages' systemd files that were edited

    class Facts(StepFacts, frozen=True, kw_only=True):
        settings: list[str] = []  # those that lack their old value
        units: list[str] = []  # those that have no copy in /etc

    def probe(self, reader: ClusterReader, step: Step[Params]) -> Facts:
        kubelet = queries.read_files(reader, step.node).kubelet or {}
        copies = {unit: f"/etc/systemd/{unit.partition('/systemd/')[2]}" for unit in step.params.units}
        return self.Facts(
            settings=[str(setting) for setting in step.params.settings if not setting.is_in(kubelet)],
            units=[unit for unit, copy in copies.items() if not queries.exists(reader, step.node, copy)],
        )

    def decide(self, facts: Facts, step: Step[Params], history: History) -> Decision:
        missing = [*facts.settings, *facts.units]
        return Needed(names(missing)) if missing else Done("as before the upgrade")

    def apply(self, writer: ClusterWriter, step: Step[Params], facts: Facts, run: StepContext) -> None:
        directory = step.params.directory
        run.guard()
        if facts.units:
            argv = invocation(OVERRIDE_UNITS, files=[f"{directory}/files{unit}" for unit in facts.units])
            run_command(writer, step.node, argv, timeout_s=60.0, remedy=f"check {directory} on {step.node}")
        if facts.settings:
            before = comparison_steps.read(writer, step.node, directory).documents[KUBELET]
            old_values = [setting_in(KUBELET, setting.path, before) for setting in step.params.settings]
            current = queries.read_files(writer, step.node).kubelet or before
            text = yaml.safe_dump(patches.patched_kubelet(current, patches.patch_files(old_values, {}, {})))
            writer.host(step.node).write(queries.KUBELET_CONFIG, text.encode(), mode=0o644, owner="", timeout_s=60.0)


@dataclass(frozen=True, slots=True)
class Overwritten:
    """The steps that restore what an upgrade has overwritten; None where it has overwritten nothing."""

    kubelet: RestoreKubeletFiles.Params | None = None
    objects: PutBackEdits.Params | None = None


@dataclass(frozen=True, slots=True)
class Originals:
    """The copies that upgrades have left on a node, for a rollback to one version."""

    version: Version  # of Kubernetes, after the rollback
    by_directory: Mapping[str, ComparedState]  # the newest first

    def overwritten_in(self, backup: Manifest) -> list[Edit]:
        """Return the settings of kubeadm's backup of a static pod that the upgrade was announced to change."""
        directory = self._last_saved_with(backup.name, backup.version)
        if not directory or not backup.container:
            return []
        announced = self.by_directory[directory].announced
        return [setting_in(backup.name, each.path, backup.document) for each in announced if each.target == backup.name]

    def overwritten(self) -> Overwritten:
        """Return the steps that restore everything else that the upgrade was announced to change."""
        directory = self._last_saved_with(API_SERVER, self.version)
        if not directory:
            return Overwritten()
        state = self.by_directory[directory]
        changed = [each for each in state.announced if each.path]
        old = [
            setting_in(each.target, each.path, state.documents[each.target])
            for each in changed
            if each.target in state.documents
        ]
        settings = tuple(KeptEdit.of(edit) for edit in old if edit.target == KUBELET)
        units = tuple(each.path[0] for each in changed if each.target == UNITS)
        objects = tuple(
            KeptEdit.of(edit)
            for edit in old
            if is_object(edit.target) and patches.is_repeatable(edit) and not _was_saved_too_late(edit, state)
        )
        has_proxy_edit = any(edit.target == PROXY_CONFIG_MAP for edit in objects)
        kubelet = RestoreKubeletFiles.Params(directory=directory, settings=settings, units=units)
        put_back = PutBackEdits.Params(edits=objects, directory=directory, restarts_proxy=has_proxy_edit)
        return Overwritten(kubelet if settings or units else None, put_back if objects else None)

    def _last_saved_with(self, component: str, its_version: Version | None) -> str:
        """Return the newest copy from before a component was upgraded from this version; "" if there is none.

        An interrupted upgrade leaves a copy for each run, and each run may have replaced other components.
        """
        for directory, state in self.by_directory.items():
            pods = [name for name in STATIC_PODS if state.documents.get(name)]
            versions = {name: as_manifest(name, state.documents[name]).version for name in pods}
            # The component's version is not enough, because etcd may keep it through several upgrades.
            is_of_this_upgrade = any(versions.get(name) == self.version for name in CONTROL_PLANE)
            if is_of_this_upgrade and component in versions and versions[component] == its_version:
                return directory
        return ""


def _was_saved_too_late(setting: Edit, state: ComparedState) -> bool:
    """Whether a copy has kubeadm's value instead of the edit, because an earlier node had overwritten the object.

    Source: kubeadm 1.31 to 1.37: `upgrade apply` writes the RBAC objects and the kubelet's ConfigMap on the first
    control plane node. The addons follow on the last one, so every node's copy has their edits.
    """
    written = with_carried_data(kubeadm_rbac(), state.documents).get(setting.target)
    if written is None:
        return False
    saved = _without_api_groups(state.documents[setting.target])
    return setting_in(setting.target, setting.path, saved).is_present_in(written)


def _without_api_groups(document: Document) -> Document:
    """Remove what the API server adds to a binding's subjects. Source: Kubernetes, `SetDefaults_Subject`."""
    subjects = document.get("subjects") or ()
    return {**document, "subjects": [{key: each[key] for key in each if key != "apiGroup"} for each in subjects]}
