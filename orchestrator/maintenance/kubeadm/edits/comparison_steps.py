"""Save a node's files and the cluster's objects before kubeadm runs, and compare them with what it has written.

This check does not use the plan's list of edits, only its list of announced changes. So it also finds what the plan has
missed, and what somebody has edited since.
"""

from __future__ import annotations

import contextlib
import json
from collections.abc import Iterator, Mapping, Sequence
from typing import Any

import msgspec

from orchestrator.cluster.commands import run_command
from orchestrator.cluster.facts.kubeadm import STATIC_PODS, load_yaml_mapping
from orchestrator.cluster.protocols import ClusterReader, ClusterWriter
from orchestrator.engine.actions import Converge, StepContext, Wait
from orchestrator.engine.plan import Blocked, Decision, Done, History, Needed, Step, StepFacts, StepParams
from orchestrator.errors import FactUnreadable
from orchestrator.formats.decoding import decoder
from orchestrator.maintenance.kubeadm.edits import archive, objects, queries, survey
from orchestrator.maintenance.kubeadm.edits.settings import ADDONS, KUBELET, Edit, describe_change, is_object
from orchestrator.maintenance.kubeadm.edits.unplanned import ComparedState, Setting, find_unplanned
from orchestrator.maintenance.kubeadm.packages.steps import host_facts
from orchestrator.messages import suggest
from orchestrator.shell import invocation, script

#: On each node, a directory for each upgrade.
DIRECTORY = "/etc/kubernetes/upgrade-originals"
SAVE_ORIGINALS = script(__file__, "save_originals.sh")
_STATE_FILE = "compared.json"
_MAX_SHOWN = 20


def read_state(
    reader: ClusterReader, node: str, kubeadm_version: str, announced: Sequence[Setting] = ()
) -> ComparedState:
    """Read what a node has now, and what its kubeadm writes by default. A control plane node adds the objects."""
    files = queries.read_files(reader, node)
    documents = files.documents | queries.read_host_settings(reader, node).documents
    defaults: dict[str, Any] = {}
    if kubelet := load_yaml_mapping(reader.component_configuration("kubelet") or ""):
        defaults[KUBELET] = kubelet
    if "kube-apiserver" in files.manifests:
        targets = [target for target in STATIC_PODS if target in documents]
        if _compares_objects(announced):
            documents |= queries.read_all_objects(reader, node)
            targets += [target for target in ADDONS if documents[target]]
        else:
            documents |= survey.read_documents(reader, node, files, ADDONS)  # only for the copy
        kubeadm = survey.kubeadm_of(reader, node, kubeadm_version, files)
        defaults |= kubeadm.render(targets, files={}, extras=False)
    # As they will be read back: YAML has dates, which JSON lacks.
    return decoder(ComparedState).decode(json.dumps({"documents": documents, "defaults": defaults}, default=str))


def _compares_objects(announced: Sequence[Setting]) -> bool:
    """Return False if the plan could not compare any object, and the operator has accepted that."""
    targets = (target for listed in objects.targets_by_namespace().values() for target in listed)
    return not all(Setting(target) in announced for target in targets)


def read(reader: ClusterReader, node: str, directory: str) -> ComparedState:
    """Return what `SaveOriginals` has stored."""
    text = queries.read_file(reader, node, f"{directory}/{_STATE_FILE}")
    try:
        return decoder(ComparedState).decode(text)
    except msgspec.MsgspecError:
        raise FactUnreadable(  # the cause may quote a secret
            f"{node}: {directory}/{_STATE_FILE} is missing or damaged",
            remedy=f"plan the rest of the upgrade again: {suggest.orchestrator('upgrade plan')}",
        ) from None


def read_all(reader: ClusterReader, node: str) -> dict[str, ComparedState]:
    """Return what the node has stored before its upgrades by directory, the newest first, without damaged files."""
    states = {}
    for path, text in sorted(queries.read_directory(reader, node, DIRECTORY).items(), reverse=True):
        directory, _, name = path.rpartition("/")
        if name == _STATE_FILE:
            with contextlib.suppress(msgspec.MsgspecError):
                states[directory] = decoder(ComparedState).decode(text)
    return states


class SaveOriginals(Converge):
    """Keep a copy of everything that the upgrade of a node overwrites."""

    name = "kubeadm.save"
    label = "save the node's files"

    class Params(StepParams, frozen=True):
        directory: str
        known_units: tuple[str, ...] = ()  # the edited systemd files that the plan has listed
        announced: tuple[Setting, ...] | None = None  # None if the plan could not compare the node

    class Facts(StepFacts, frozen=True, kw_only=True):
        saved: bool = False
        unknown_units: list[str] = []

    def probe(self, reader: ClusterReader, step: Step[Params]) -> Facts:
        if queries.read_file(reader, step.node, f"{step.params.directory}/{_STATE_FILE}"):
            return self.Facts(saved=True)
        edited = queries.read_host_settings(reader, step.node).edited_units if step.params.announced is not None else {}
        return self.Facts(unknown_units=[file for file in edited if file not in step.params.known_units])

    def decide(self, facts: Facts, step: Step[Params], history: History) -> Decision:
        if facts.unknown_units:
            return Blocked(
                f"{step.node}: {', '.join(facts.unknown_units)} was edited after the plan, and would be overwritten",
                f"plan the rest of the upgrade again: {suggest.orchestrator('upgrade plan --keep-edits')}",
            )
        return Done(f"in {step.params.directory}") if facts.saved else Needed(f"to {step.params.directory}")

    def apply(self, writer: ClusterWriter, step: Step[Params], facts: Facts, run: StepContext) -> None:
        host = host_facts(writer, step.node)
        state = ComparedState()
        if step.params.announced is not None:
            state = read_state(writer, step.node, str(host.kubeadm), step.params.announced)
        versions = {"kubelet": str(host.running_kubelet_version or host.kubelet), "kubeadm": str(host.kubeadm)}
        state = msgspec.structs.replace(state, announced=step.params.announced or (), versions=versions)
        files = {_STATE_FILE: msgspec.json.encode(state).decode()}
        if items := [document for target, document in state.documents.items() if is_object(target) and document]:
            files["objects.json"] = json.dumps({"apiVersion": "v1", "kind": "List", "items": items}, indent=2)
        run.guard()
        argv = invocation(SAVE_ORIGINALS, directory=step.params.directory, pki=writer.layout(step.node).pki)
        remedy = f"check the disk of {step.node}"
        run_command(writer, step.node, argv, timeout_s=60.0, stdin=archive.pack(files), remedy=remedy)


class CompareWithOriginals(Wait):
    """Stop the run if kubeadm has changed anything that neither the new version explains, nor the plan announced."""

    name = "kubeadm.compare"
    label = "compare with the saved files"
    progress_label = "comparing the files of"

    class Params(StepParams, frozen=True):
        directory: str  # of `SaveOriginals`
        version: str

    class Facts(StepFacts, frozen=True, kw_only=True):
        unplanned: list[str] = []
        problem: str = ""  # why the node cannot be read yet

    def describe(self, step: Step[Params]) -> str:
        return "nothing else may change"

    def probe(self, reader: ClusterReader, step: Step[Params]) -> Facts:
        before = read(reader, step.node, step.params.directory)
        try:
            after = read_state(reader, step.node, step.params.version, before.announced)
        except FactUnreadable as err:
            return self.Facts(problem=str(err))
        return self.Facts(unplanned=list(_describe(find_unplanned(before, after, before.announced))))

    def decide(self, facts: Facts, step: Step[Params], history: History) -> Decision:
        if not facts.unplanned:
            return Needed(facts.problem) if facts.problem else Done("only the planned changes")
        lines = facts.unplanned[:_MAX_SHOWN]
        if more := len(facts.unplanned[_MAX_SHOWN:]):
            lines.append(f"and {more} more")
        again = suggest.orchestrator("upgrade apply --to", step.params.version.removeprefix("v"))
        return Blocked(
            "\n  ".join([f"{step.node}: the upgrade has made changes that its plan did not show:", *lines]),
            f"the originals are in {step.params.directory} on {step.node}\n"
            f"to undo the changes, restore these settings, then resume\n"
            f"to accept them, start again with your other options: {again}",
        )


def _describe(changes: Mapping[str, list[Edit]]) -> Iterator[str]:
    for target, edits in changes.items():
        yield from (f"{objects.reference_of(target)} {describe_change(edit)}" for edit in edits)
