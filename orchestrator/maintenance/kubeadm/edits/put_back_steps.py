"""Keep the manual edits that no kubeadm patch can repeat: those of API objects, and of the packages' systemd files."""

from __future__ import annotations

import json
from collections.abc import Mapping
from datetime import UTC, datetime

from orchestrator.cluster.commands import run_command
from orchestrator.cluster.protocols import ClusterReader, ClusterWriter
from orchestrator.engine.actions import Converge, StepContext
from orchestrator.engine.plan import Decision, Done, History, Needed, Step, StepFacts, StepParams, recorded
from orchestrator.errors import FactUnreadable
from orchestrator.maintenance.kubeadm.edits import comparison_steps, objects, patches, queries
from orchestrator.maintenance.kubeadm.edits.settings import KUBE_PROXY, RESTARTED_AT, Document, Edit, setting_in
from orchestrator.maintenance.kubeadm.edits.steps import KeptEdit
from orchestrator.messages.text import names
from orchestrator.output.text import count
from orchestrator.shell import invocation, script

WRITE_OBJECTS = script(__file__, "write_objects.sh")
OVERRIDE_UNITS = script(__file__, "override_units.sh")
_RESTART_PATH = ("spec", "template", "metadata", "annotations", RESTARTED_AT)


class ProxyRestart(StepFacts, frozen=True, kw_only=True):
    """A note in the journal. kube-proxy's ConfigMap does not show whether the restart after its change succeeded."""

    is_pending: bool = False


class PutBackEdits(Converge):
    """Repeat the edits of objects that kubeadm has overwritten. The values come from the copy that the node has."""

    name = "kubeadm.put_back"
    label = "put back manual edits"

    class Params(StepParams, frozen=True):
        edits: tuple[KeptEdit, ...]
        directory: str  # of `SaveOriginals`
        #: Restart kube-proxy even if nothing is lost. After a restore, its pods may start with a cached ConfigMap.
        restarts_proxy: bool = False

    class Facts(StepFacts, frozen=True, kw_only=True):
        lost: list[str] = []  # the targets that lack an edit
        problem: str = ""  # why that is unknown

    def probe(self, reader: ClusterReader, step: Step[Params]) -> Facts:
        try:
            current = queries.read_all_objects(reader, step.node)
        except FactUnreadable as err:
            return self.Facts(problem=str(err))
        return self.Facts(lost=list(dict.fromkeys(edit.target for edit in _lost(step, current))))

    def decide(self, facts: Facts, step: Step[Params], history: History) -> Decision:
        edits = count(len(step.params.edits), "manual edit")
        restart = recorded(history, _note_of(step), ProxyRestart)
        if facts.problem or not history.has_started:  # in a preview, kubeadm has not run yet
            return Needed(facts.problem or edits)
        if facts.lost or (restart.is_pending if restart else step.params.restarts_proxy):
            return Needed(names(facts.lost) if facts.lost else "restart kube-proxy")
        return Done(f"the objects have {edits}")

    def apply(self, writer: ClusterWriter, step: Step[Params], facts: Facts, run: StepContext) -> None:
        before = comparison_steps.read(writer, step.node, step.params.directory).documents
        current = queries.read_all_objects(writer, step.node)
        edits = [setting_in(edit.target, edit.path, before[edit.target]) for edit in _lost(step, current)]
        # An earlier attempt may have written kube-proxy's ConfigMap, so this depends on the plan, not on what is lost.
        restarts_proxy = any(edit.target == objects.PROXY_CONFIG_MAP for edit in step.params.edits)
        run.guard()
        if restarts_proxy:
            run.note(_note_of(step), ProxyRestart(is_pending=True))
        self._write(writer, step, edits, current)
        if restarts_proxy:  # it reads its kubeconfig only at its start
            now = f"{datetime.fromtimestamp(self.clock.wall(), UTC):%Y-%m-%dT%H:%M:%SZ}"
            restart = Edit(KUBE_PROXY, _RESTART_PATH, now)
            self._write(writer, step, [restart], queries.read_all_objects(writer, step.node))
            run.note(_note_of(step), ProxyRestart(is_pending=False))

    def _write(
        self, writer: ClusterWriter, step: Step[Params], edits: list[Edit], current: Mapping[str, Document]
    ) -> None:
        for verb, document in patches.objects_to_put_back(edits, current):
            run_command(
                writer,
                step.node,
                invocation(WRITE_OBJECTS, verb=verb),
                timeout_s=60.0,
                stdin=json.dumps(document).encode(),
                remedy=f"fix the cause, or restore the object from {step.params.directory}/objects.json; then resume",
            )


def _lost(step: Step[PutBackEdits.Params], current: Mapping[str, Document]) -> list[KeptEdit]:
    """Return the edits that their objects lack. An object that somebody has deleted stays deleted."""
    return [edit for edit in step.params.edits if current[edit.target] and not edit.is_in(current[edit.target])]


def _note_of(step: Step[PutBackEdits.Params]) -> str:
    return f"{step.id}:proxy-restart"


class OverrideUnits(Converge):
    """Copy edited systemd files of the packages to /etc, before the new packages overwrite them."""

    name = "kubeadm.override_units"
    label = "keep edited systemd files"

    class Params(StepParams, frozen=True):
        files: tuple[str, ...]

    class Facts(StepFacts, frozen=True, kw_only=True):
        exposed: list[str] = []  # the files that have no copy in /etc

    def probe(self, reader: ClusterReader, step: Step[Params]) -> Facts:
        edited = queries.read_host_settings(reader, step.node).edited_units
        return self.Facts(exposed=[file for file in step.params.files if file in edited])

    def decide(self, facts: Facts, step: Step[Params], history: History) -> Decision:
        return Needed(f"copy {names(facts.exposed)} to /etc/systemd") if facts.exposed else Done("in /etc/systemd")

    def apply(self, writer: ClusterWriter, step: Step[Params], facts: Facts, run: StepContext) -> None:
        run.guard()
        argv = invocation(OVERRIDE_UNITS, files=facts.exposed)
        run_command(writer, step.node, argv, timeout_s=60.0, remedy=f"check the disk of {step.node}")
