"""A plan: the steps of one run, as data that can be printed, stored and resumed. No I/O, no clock.

A plan has waves, which run one after another. A wave has lanes, which run in parallel. A lane has the steps of one
node, which run in order. `docs/dev/architecture.md` follows a plan from the command to the cluster.
"""

from __future__ import annotations

import hashlib
import json
from collections.abc import Callable, Iterable, Iterator, Mapping
from dataclasses import dataclass, field, replace
from enum import Enum, auto
from functools import cached_property
from typing import Any, ClassVar, cast

import msgspec

from orchestrator.errors import FactUnreadable
from orchestrator.formats.decoding import convert

#: The facts of a step as the journal stores them. `recorded` gives them their type back.
StoredFacts = Mapping[str, Any]

#: Version of the JSON form. Plans of other versions are refused.
FORMAT = 1


class History(dict[str, StoredFacts]):
    """What a run has recorded so far: the facts from before each started step, by step ID, and the notes, by name."""

    @property
    def has_started(self) -> bool:
        """Whether any step has started. In a preview none has, so facts do not show the effects of earlier steps."""
        return bool(self)


class StepEffect(Enum):
    """A change of something that runs rely on. A run is not superseded by its own changes."""

    NODE_CREATED = auto()  # creates the Node object of the step's node
    NODE_DELETED = auto()
    MEMBER_DATA = auto()  # sets the data of that node's etcd member aside. Then the run has to finish
    MEMBER = auto()  # removes that member
    DATA = auto()  # replaces the data of that node's member with that of a new etcd cluster


class StepParams(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """The parameters of one kind of step, as the journal stores them.

    Fields with their default value are left out of the JSON form, so a later version can add fields. A default must be
    None, a boolean, "" or (): msgspec recognizes no others.
    """

    #: The name of the action that has these parameters.
    ACTION: ClassVar[str]

    # ---- how the runner treats a kind of step -----------------------------------------------------------------------
    #: Where the run's lock is: `api`, `host` (the disk of a control plane node, for runs that stop the API server or
    #: make it read-only) or `both`.
    LOCK_LOCATION: ClassVar[str] = "api"
    #: Like a user's hook, the step prepares its node for maintenance. A later step of the lane has to revert that.
    PREPARES: ClassVar[bool] = False
    #: The step only checks the outcome of the others. It is dropped if no other step has work to do.
    ONLY_VERIFIES: ClassVar[bool] = False
    CHANGES: ClassVar[StepEffect | None] = None
    #: The step upgrades the kubelet or control plane components of its node.
    UPGRADES_COMPONENTS: ClassVar[bool] = False

    # ---- how a kind of step is confirmed and shown ------------------------------------------------------------------
    #: The step can lose data, so the operator confirms the plan even if it changes only one node.
    NEEDS_CONFIRMATION: ClassVar[bool] = False
    #: The same, but only on a terminal, because a release has let scripts run the step without `--yes`.
    ASKS_ON_A_TERMINAL: ClassVar[bool] = False
    #: False if `Step.node` is not a node's name, but that of another part of the plan, such as a step of a playbook.
    ON_NODE: ClassVar[bool] = True
    #: The node's result after this step, such as `added`, if it differs from the command's result for other nodes.
    RESULT_VERB: ClassVar[str] = ""
    #: If the step has nothing to do, its `Done.why` is shown as the result for the node.
    SHOWS_DONE_REASON: ClassVar[bool] = False

    # ---- the step's place in its run --------------------------------------------------------------------------------
    plan: str = ""  # the name of the plan; files and jobs on hosts carry it
    undone_run: str = msgspec.field(default="", name="of_run")  # the run that this plan undoes
    #: From this step to the end of its lane, the node is out of service.
    takes_node_out_of_service: bool = msgspec.field(default=False, name="takes_out")
    precondition: bool = False  # a resumed run repeats the step, unless the work on its node has begun

    # ---- the lock ---------------------------------------------------------------------------------------------------
    #: The step reverts etcd to an earlier state, including the run's Lease.
    reverts_etcd: bool = msgspec.field(default=False, name="turns_back")
    without_api: bool = False  # the API server is down before the run starts
    #: The node whose disk has the run's lock, if several runs have to use the same one.
    lock_node: str = msgspec.field(default="", name="lock")

    # ---- the cluster ------------------------------------------------------------------------------------------------
    cluster_name: str = ""  # the cluster's name, which the operator types to confirm
    address: str = ""  # the node's address and provider id, for a resume while the API server is down
    provider: str = ""
    control_planes: tuple[str, ...] = ()  # the names of all control plane nodes

    # ---- conditions -------------------------------------------------------------------------------------------------
    #: The ID of an earlier step of the lane, whose `Facts` have a boolean field `needed`. If that is false, this step
    #: is skipped. For example, a reboot runs only if the step before it finds that the host needs one.
    only_if: str = ""
    #: Like `only_if`, but this step is skipped if `needed` is true.
    unless: str = ""

    @property
    def is_undo(self) -> bool:
        """Whether the step belongs to a plan that undoes another run."""
        return bool(self.undone_run)

    def nodes_declared_down(self) -> tuple[str, ...]:
        """Return the nodes that the run leaves down, at the operator's request. They need not become healthy."""
        return ()

    def data_loss(self) -> str:
        """Return what the step discards, or "". Once its run is old, such a step needs a new confirmation."""
        return ""

    def skipped(self, history: History) -> bool:
        """Return whether the facts that an earlier step recorded make this step unnecessary."""
        # A condition has no effect if it is not set, or its step has not recorded the field.
        is_ruled_out = history.get(self.unless, {}).get("needed", False)
        is_required = history.get(self.only_if, {}).get("needed", True)
        return bool(is_ruled_out) or not is_required


class StepFacts(msgspec.Struct, frozen=True, kw_only=True):
    """What an action's `probe` reads. The journal stores them, so never rename a field that `recorded` reads."""


class RepeatedRuns(StepFacts, frozen=True, kw_only=True):
    """A note in the journal of a run: the unfinished runs whose work it has done. Its undo removes their cordons."""

    NAME: ClassVar[str] = "repeated"

    runs: tuple[str, ...] = ()


def recorded[F: StepFacts](history: History, step_id: str, kind: type[F]) -> F | None:
    """Return the facts from before the run first applied a step; None if the step has not started."""
    return read_facts(history[step_id], kind) if step_id in history else None


def read_facts[F: StepFacts](stored: StoredFacts, kind: type[F]) -> F:
    """Give stored facts their type. Every field needs a default, because older releases may not have stored it."""
    try:
        defaults = msgspec.to_builtins(kind())  # fails for any field without a default, even if this journal has it
        return convert({**defaults, **stored}, kind)
    except msgspec.ValidationError as err:
        raise FactUnreadable(f"the journal is damaged: {err}", remedy="start a new run") from err


@dataclass(frozen=True, slots=True)
class Step[P: StepParams]:
    """One change of one node."""

    id: str  # `wave/node/action`: unique in the plan, and the same after a resume
    action: str  # the `ACTION` of the parameters
    node: str  # the node's name
    params: P  # the parameters; in a plan from a journal, plain JSON values until `with_typed_params` is called
    timeout_s: float | None  # seconds until the step has to reach its goal; None for no limit

    def with_typed_params[K: StepParams](self, kind: type[K]) -> Step[K]:
        """Return the step with typed parameters."""
        if isinstance(self.params, kind):
            return cast("Step[K]", self)
        try:
            params = convert(self.params, kind)
        except msgspec.ValidationError as err:
            raise FactUnreadable(f"step {self.id} cannot be read: {err}", remedy="start a new run") from err
        return Step(self.id, self.action, self.node, params, self.timeout_s)


@dataclass(frozen=True, slots=True)
class Lane:
    """Steps of one node, in order. The first failure ends the lane."""

    node: str
    steps: tuple[Step[Any], ...]


@dataclass(frozen=True, slots=True)
class Wave:
    """Lanes that run in parallel. The next wave starts when all of them have finished."""

    lanes: tuple[Lane, ...]

    def steps(self) -> list[Step[Any]]:
        """Return the steps of all lanes."""
        return [step for lane in self.lanes for step in lane.steps]


def display_title(title: str) -> str:
    """Return a plan's title for the screen. Journals and JSON call an undo `release`."""
    return f"undo {title.removeprefix('release ')}" if title.startswith("release ") else title


@dataclass(frozen=True)
class Plan:
    """All steps of one run. `kind` is the command, such as `drain`; `title` is for people, such as `drain node-1`."""

    kind: str
    title: str
    waves: tuple[Wave, ...]

    def steps(self) -> Iterator[Step[Any]]:
        """Return all steps, in the order in which they can start."""
        for wave in self.waves:
            for lane in wave.lanes:
                yield from lane.steps

    @property
    def undone_run(self) -> str:
        """The run that this plan undoes; "" if the plan is not an undo."""
        return next((params.undone_run for params in self._common_params() if params.undone_run), "")

    @cached_property  # it may read all steps, and estimates ask for it once for each step
    def control_planes(self) -> tuple[str, ...]:
        """The names of all control plane nodes, if a step recorded them."""
        return next((params.control_planes for params in self._common_params() if params.control_planes), ())

    def _common_params(self) -> Iterator[StepParams]:
        """Return the parameters that every kind of step has, even for an untyped plan from a journal."""
        return (step.with_typed_params(StepParams).params for step in self.steps())

    def steps_of[P: StepParams](self, kind: type[P]) -> Iterator[Step[P]]:
        """Return the steps of one kind, with typed parameters."""
        return (step.with_typed_params(kind) for step in self.steps() if step.action == kind.ACTION)

    def with_typed_params(self, kinds: Mapping[str, type[StepParams]]) -> Plan:
        """Return the plan with typed parameters in all steps. `kinds` has the type for each action."""
        for step in self.steps():
            if step.action not in kinds:
                raise FactUnreadable(
                    f'step {step.id}: unknown action "{step.action}"',
                    remedy="use the version of orchestrator that started the run",
                )
        return self.with_steps(lambda step: step.with_typed_params(kinds[step.action]))

    def with_steps(self, changed: Callable[[Step[Any]], Step[Any]]) -> Plan:
        """Return the plan with `changed(step)` in place of each step."""

        def changed_lane(lane: Lane) -> Lane:
            return Lane(lane.node, tuple(map(changed, lane.steps)))

        return replace(self, waves=tuple(Wave(tuple(map(changed_lane, wave.lanes))) for wave in self.waves))

    def nodes(self) -> tuple[str, ...]:
        """Return the names of the nodes, in the order of the plan."""
        return tuple(dict.fromkeys(lane.node for wave in self.waves for lane in wave.lanes))

    def to_json(self) -> str:
        """Return canonical JSON: equal plans give equal text."""
        return json.dumps({"format": FORMAT, **msgspec.to_builtins(self)}, sort_keys=True, separators=(",", ":"))

    def digest(self) -> str:
        """Return the SHA-256 of `to_json` in hex, to check that the confirmed plan is the one that runs."""
        return hashlib.sha256(self.to_json().encode()).hexdigest()

    @classmethod
    def from_json(cls, text: str) -> Plan:
        """Read a plan that `to_json` wrote."""
        try:
            raw = json.loads(text)
            if raw["format"] != FORMAT:
                raise FactUnreadable(
                    f"the plan has format {raw['format']}, this version reads {FORMAT}",
                    remedy="use the version of orchestrator that started the run",
                )
            waves = tuple(Wave(tuple(map(_lane_from_json, wave["lanes"]))) for wave in raw["waves"])
            return cls(raw["kind"], raw["title"], waves)
        except (ValueError, KeyError, TypeError) as err:
            raise FactUnreadable(
                f"the stored plan is invalid: {err}", remedy="the journal is damaged; start a new run"
            ) from err


def _lane_from_json(lane: Mapping[str, Any]) -> Lane:
    return Lane(lane["node"], tuple(Step(**step) for step in lane["steps"]))


class PlanBuilder:
    """Builds a plan wave by wave, and gives each step its id. All steps get the `common` parameters, such as `plan`."""

    def __init__(self, **common: Any) -> None:
        self.waves: list[Wave] = []
        self._common = common
        self._latest: dict[tuple[str, str], str] = {}  # node and action -> the id of the latest step

    def step[P: StepParams](self, node: str, params: P, timeout_s: float | None, id_suffix: str = "") -> Step[P]:
        """Return a step for the next wave. `id_suffix` makes the ID unique if a node has the same action twice."""
        common = {name: value for name, value in self._common.items() if name in params.__struct_fields__}
        action = params.ACTION
        step_id = f"{len(self.waves)}/{node}/{action}{id_suffix}"
        self._latest[node, action] = step_id
        return Step(step_id, action, node, msgspec.structs.replace(params, **common), timeout_s)

    def latest(self, node: str, kind: type[StepParams]) -> str:
        """Return the id of the node's latest step of a kind; "" if there is none."""
        return self._latest.get((node, kind.ACTION), "")

    def wave(self, *lanes: Iterable[Step[Any]]) -> None:
        """Add a wave. Each lane has the steps of one node; empty lanes are left out."""
        steps_by_lane = [tuple(lane) for lane in lanes]
        non_empty_lanes = tuple(Lane(steps[0].node, steps) for steps in steps_by_lane if steps)
        self.waves.append(Wave(non_empty_lanes))

    def add(self, node: str, params: StepParams, timeout_s: float | None) -> str:
        """Add a wave with one step. Return the step's id."""
        step = self.step(node, params, timeout_s)
        self.wave([step])
        return step.id

    def plan(self, kind: str, title: str) -> Plan:
        """Return the plan."""
        return Plan(kind, title, tuple(self.waves))


@dataclass(frozen=True, slots=True)
class Done:
    """The step has reached its goal."""

    why: str
    #: What the step had to leave to the operator. Unlike `why`, it is shown without `-v`.
    warning: str = field(default="", kw_only=True)


@dataclass(frozen=True, slots=True)
class Needed:
    """The step has not reached its goal, and can be applied."""

    why: str
    #: If the step was already applied, apply it again. Otherwise the runner only waits for the effect.
    again: bool = False


@dataclass(frozen=True, slots=True)
class Blocked:
    """The step has not reached its goal, and must not be applied."""

    why: str
    remedy: str
    #: The id of an earlier step of the plan that removes the obstacle; "" if none does. If that step is still to be
    #: done, a preview shows this one as needed.
    unblocked_by: str = ""
    preview_reason: str = ""  # the reason that the preview shows in this case
    with_flags: tuple[str, ...] = field(default=(), kw_only=True)  # flags that would unblock it, such as `--force`
    fix: str = field(default="", kw_only=True)  # see `OrchestratorError.fix`


Decision = Done | Needed | Blocked
