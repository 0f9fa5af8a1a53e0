"""Steps of a restore: apply the objects of a wave, then set their owners and delete the copies on this machine.

These steps run on no node: `step.node` is the name of their wave. `run.raise_if_stopping()` marks a point at which the
run can safely be interrupted.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from itertools import islice
from typing import Any, NamedTuple

from orchestrator.cluster.protocols import ClusterReader, ClusterWriter
from orchestrator.commands.resources.restore.records import Entry, Records, Result
from orchestrator.commands.resources.restore.single_object import read_section, restore_object
from orchestrator.commands.resources.restore.throttle import Throttle
from orchestrator.engine.actions import Converge, StepContext
from orchestrator.engine.plan import (
    Blocked,
    Decision,
    Done,
    History,
    Needed,
    Step,
    StepFacts,
    StepParams,
)
from orchestrator.errors import ApiError
from orchestrator.kube.objects import ApiObjects, is_refusal
from orchestrator.output.text import count

MANAGER = "orchestrator-restore"
#: Objects between two checks for an interruption.
_BATCH_SIZE = 32
#: Rejected objects are retried until none has been accepted for this long. Pods may take 30s to be deleted.
RETRY_S = 60.0
_PAUSE_S = 1.0
#: How long to wait for PVCs. Binding one to an existing PV normally takes seconds.
_BIND_TIMEOUT_S = 30.0
#: The part of the API server's error that repeats the object's name, such as `Service "web" is invalid: ` or
#: `failed to create typed patch object (shop/web; /v1, Kind=Service): `.
_OBJECT_PREFIX = re.compile(r'failed to [\w ]+ \([^)]*\)( to proper version)?: |[\w.]+ "[^"]*" is invalid: ')
#: The part of a type error that quotes the value.
_QUOTED_VALUE = re.compile(r", got .*", re.DOTALL)


def _records_of(reader: ClusterReader, step: Step[Any]) -> Records:
    """Return the local files of the step's restore: the copies of its objects, and their results."""
    plan_name = step.params.plan
    return Records(reader, plan_name)


class ApplyObjects(Converge):
    """Apply the objects of a wave, a few at a time. The result of each is stored, so that a resume skips it."""

    name = "resources.apply"
    label = "apply"
    progress_label = "applying"

    class Params(StepParams, frozen=True):
        """The objects of one wave. Their copies are on this machine, because they may contain Secret values."""

        NEEDS_CONFIRMATION = True  # the step can lose data, so the user has to confirm the plan
        ON_NODE = False

        objects: int  # how many the wave has
        existing: str  # what to do with objects that exist: `skip`, `update` or `recreate`

        def data_loss(self) -> str:
            """Return what the step discards."""
            return "changes to the objects that exist" if self.existing != "skip" else ""

    class Facts(StepFacts, frozen=True, kw_only=True):
        done: int  # the number of the wave's objects that have a result
        copies: bool  # this machine still has the objects

    def probe(self, reader: ClusterReader, step: Step[Params]) -> Facts:
        records = _records_of(reader, step)
        done = sum(result.wave == step.node for result in records.results())
        return self.Facts(done=done, copies=records.has_copies())

    def decide(self, facts: Facts, step: Step[Params], history: History) -> Decision:
        remaining = step.params.objects - facts.done
        if remaining <= 0:
            return Done(f"{count(step.params.objects, 'object')} applied")
        if not facts.copies:
            return Blocked("the local copies of the objects no longer exist", "start a new restore")
        return Needed(
            f"{remaining} of {count(step.params.objects, 'object')}" if facts.done else count(remaining, "object")
        )

    def apply(self, writer: ClusterWriter, step: Step[Params], facts: Facts, run: StepContext) -> None:
        """Apply what has no result yet. Rejected objects are retried when the others are done."""
        records = _records_of(writer, step)
        api = writer.objects()
        finished = {result.title for result in records.results() if result.wave == step.node}
        applier = _WaveApplier(api, records, step, run, applied_count=len(finished))

        def remaining(*, owned: bool) -> Iterator[Entry]:
            entries = records.entries(step.node)
            return (entry for entry in entries if entry.title not in finished and bool(entry.owners) == owned)

        # Dependents go first. An operator that sees an owner without them creates new ones, which lack their state.
        rejections = applier.apply_once(remaining(owned=True)) + applier.apply_once(remaining(owned=False))
        final_rejections = applier.retry(rejections)
        for entry, error in final_rejections:
            records.report(Result(step.node, entry.title, "failed", describe_refusal(error)))


class _Rejection(NamedTuple):
    """An object that the API server did not accept."""

    entry: Entry
    error: ApiError


class _WaveApplier:
    """Sends the objects of one wave to the API server, and reports the progress."""

    def __init__(
        self, api: ApiObjects, records: Records, step: Step[ApplyObjects.Params], run: StepContext, applied_count: int
    ) -> None:
        self._api = api
        self._records = records
        self._wave = step.node
        self._params = step.params
        self._run = run
        self._applied_count = applied_count
        self._throttle = Throttle()

    def apply_once(self, entries: Iterator[Entry]) -> list[_Rejection]:
        """Restore the objects in batches, and return those that are rejected."""
        rejections = []
        while batch := list(islice(entries, _BATCH_SIZE)):
            self._run.raise_if_stopping()
            for outcome in self._throttle.attempt_all(batch, self._restore):
                if isinstance(outcome.error, ApiError) and is_refusal(outcome.error):
                    rejections.append(_Rejection(outcome.item, outcome.error))
                elif outcome.error:
                    raise outcome.error
                else:
                    self._applied_count += 1
            self._run.emit("step.waiting", why=f"{self._applied_count} of {count(self._params.objects, 'object')}")
        return rejections

    def retry(self, rejections: list[_Rejection]) -> list[_Rejection]:
        """Retry until no object has been accepted for `RETRY_S`, and return those that are still rejected."""
        clock = self._run.clock
        deadline = clock.now() + RETRY_S
        while rejections and clock.now() < deadline:
            first = rejections[0]
            why = f"{first.entry.title} was rejected: {describe_refusal(first.error)}"
            self._run.emit("gate.waiting", why=f"{count(len(rejections), 'object')} left; {why}")
            clock.sleep(_PAUSE_S)
            still_rejected = self.apply_once(rejection.entry for rejection in rejections)
            if len(still_rejected) < len(rejections):
                deadline = clock.now() + RETRY_S
            rejections = still_rejected
        return rejections

    def _restore(self, entry: Entry) -> None:
        outcome = restore_object(self._api, entry, self._params.existing, field_manager=MANAGER)
        self._records.report(Result(self._wave, entry.title, outcome))


def describe_refusal(err: ApiError) -> str:
    """Return the API server's message without the object's name, and without a quoted value, which may be secret."""
    _what_failed, _, message = str(err).partition(": ")  # an ApiError reads `WHAT FAILED: MESSAGE`
    reason = _OBJECT_PREFIX.sub("", message, count=1)
    # Source: `sigs.k8s.io/structured-merge-diff`, typed/validate.go: `expected string, got ...`.
    return _QUOTED_VALUE.sub("", reason)


class _CopiesStep(Converge):
    """Base of the steps that delete the copies of the objects."""

    class Facts(StepFacts, frozen=True, kw_only=True):
        copies: bool  # this machine still has the objects

    def probe(self, reader: ClusterReader, step: Step[Any]) -> Facts:
        return self.Facts(copies=_records_of(reader, step).has_copies())

    def decide(self, facts: Facts, step: Step[Any], history: History) -> Decision:
        """Done when there are no copies."""
        if facts.copies:
            return Needed("delete the local copies")
        return Done("no local copies are left")


class FinishRestore(_CopiesStep):
    """Set the owners of the restored objects by name, and delete the copies of all objects."""

    name = "resources.finish"
    label = "set owner references and clean up"

    class Params(StepParams, frozen=True):
        """`created`: the namespaces that the run creates."""

        ON_NODE = False

        created: tuple[str, ...] = ()

    def apply(self, writer: ClusterWriter, step: Step[Params], facts: _CopiesStep.Facts, run: StepContext) -> None:
        """Set the owners, report the PVCs that stay Pending, and delete the copies."""
        records = _records_of(writer, step)
        api = writer.objects()
        claims = []
        for entry in _entries_to_finish(records, finish_wave=step.node):
            run.raise_if_stopping()
            if entry.owners:
                why = _set_owners(api, entry)
                records.report(Result(step.node, entry.title, "failed" if why else "owned", why))
            # Only PVCs have these: the path of the volume that they get back, or why they get none.
            if entry.volume_path or entry.why_pending:
                claims.append(entry)

        unbound_claims = _wait_for_binding(api, claims, run)
        for entry in unbound_claims:
            why = entry.why_pending or f"it was not bound to its volume {entry.volume_path.rpartition('/')[2]}"
            records.report(Result(step.node, entry.title, "failed", f"the PVC is Pending: {why}"))
        records.delete_copies()


def _entries_to_finish(records: Records, *, finish_wave: str) -> Iterator[Entry]:
    """Yield the objects that the run has created, except those that `FinishRestore` handled before a resume."""
    results = records.results()
    created = {result.title for result in results if result.outcome in ("created", "recreated")}
    already_finished = {result.title for result in results if result.wave == finish_wave}
    remaining = created - already_finished
    for wave in dict.fromkeys(result.wave for result in results):
        yield from (entry for entry in records.entries(wave) if entry.title in remaining)


def _wait_for_binding(api: ApiObjects, claims: list[Entry], run: StepContext) -> list[Entry]:
    """Wait until the PVCs are bound, and return those that are not."""
    deadline = run.clock.now() + _BIND_TIMEOUT_S

    def is_bound(entry: Entry) -> bool:
        return read_section(api, entry, "status").get("phase") == "Bound"

    while claims := [entry for entry in claims if not is_bound(entry)]:
        none_can_bind = all(entry.why_pending for entry in claims)
        if run.clock.now() >= deadline or none_can_bind:
            break
        run.emit("gate.waiting", why=f"{count(len(claims), 'PVC')} without a volume, such as {claims[0].title}")
        run.clock.sleep(_PAUSE_S)
    return claims


def _set_owners(api: ApiObjects, entry: Entry) -> str:
    """Add references to the owners. Return why that is impossible, or ""."""
    references = []
    try:
        for owner in entry.owners:
            stored = api.get_or_none(owner.path) if owner.path else None
            # A dangling reference would get the object garbage-collected.
            if stored is None or "deletionTimestamp" in stored["metadata"]:
                state = "is being deleted" if stored else "does not exist"
                return f"its owner {owner.kind} {owner.name} {state}, so it has no owner reference"
            reference = {"apiVersion": owner.api_version, "kind": owner.kind, "name": owner.name}
            references.append({**reference, "uid": stored["metadata"]["uid"], "controller": owner.controller})
        api.merge(entry.path, {"metadata": {"ownerReferences": references}})
    except ApiError as err:
        if not is_refusal(err):
            raise
        return f"its owner was not set: {describe_refusal(err)}"
    return ""


class DiscardCopies(_CopiesStep):
    """Delete the copies of the objects."""

    name = "resources.discard"
    label = "delete local copies"

    class Params(FinishRestore.Params, frozen=True):
        """Like `FinishRestore.Params`, for the restore that is being undone."""

    def apply(self, writer: ClusterWriter, step: Step[Params], facts: _CopiesStep.Facts, run: StepContext) -> None:
        _records_of(writer, step).delete_copies()
