"""The kit for steps: a subclass of `Converge`, `Wait` or `RunOnce` declares a kind of step.

Each kind has three methods. `probe` reads facts, `decide` is pure, and `apply` changes the world and may run twice.
Steps are declared in modules named `steps.py` or `*_steps.py`, where `action_type` finds them by name.
"""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass, field
from functools import cache
from importlib import import_module
from pathlib import Path
from typing import Any, ClassVar, final

from orchestrator.engine.clock import Clock, SystemClock
from orchestrator.engine.parallel import Workers
from orchestrator.engine.plan import (
    Decision,
    History,
    Plan,
    Step,
    StepFacts,
    StepParams,
    StoredFacts,
    read_facts,
)
from orchestrator.local.child_process import ChildProcess

_ROOT = __name__.partition(".")[0]
_DECLARED: dict[str, type[Action]] = {}


@dataclass(frozen=True, slots=True)
class StepContext:
    """What `apply` gets besides the step and its facts.

    An operator stops a run in two stages. After the first request, such as Ctrl-C, running steps finish, unless they
    can be interrupted safely. After the second, nothing more is changed.

                            first request   second request   lost lock
        guard               returns         raises           raises
        raise_if_stopping   raises          raises           raises
        is_stop_requested   True            True             no effect

    In a `Wait` step, `guard` is the same as `raise_if_stopping`.
    """

    run_id: str
    step: Step[Any]
    deadline: float | None  # on `clock.now()`; None for no limit
    clock: Clock
    #: Reports an event with the fields `run`, `node`, `step` and `action`; `level=` sets the level.
    emit: Callable[..., None]
    #: Call this before each change. Raises LeaseLost, or Interrupted after the second request to stop.
    guard: Callable[[], None]

    # The journal.
    before: StoredFacts = field(default_factory=dict)  # the facts before this run first applied the step
    #: Returns the journal's current history. Calling the default creates an empty one.
    read_history: Callable[[], History] = History
    note: Callable[[str, StepFacts], None] = lambda _name, _value: None  # stores a value in the history, by name

    # For steps that can stop at the first request.
    #: Like `guard`, but also stops at the first request. Call this instead while the step has changed nothing yet, or
    #: can be interrupted safely.
    raise_if_stopping: Callable[[], None] = lambda: None
    #: Returns whether the operator asked to stop. A step with many changes then starts no more of them, waits for those
    #: that have begun, and calls `raise_if_stopping`.
    is_stop_requested: Callable[[], bool] = lambda: False
    #: Returns whether SIGTERM asked to stop. Unlike Ctrl-C, it may not have reached child processes.
    got_sigterm: Callable[[], bool] = lambda: False

    def time_left_s(self) -> int | None:
        """Return the seconds until the step times out; None if it never does."""
        return None if self.deadline is None else max(0, round(self.deadline - self.clock.now()))

    def first_facts[F: StepFacts](self, facts: F) -> F:
        """Return the step's facts as they were before this run first applied it; `facts` if this is the first time."""
        return read_facts(self.before, type(facts)) if self.before else facts


@dataclass(frozen=True, slots=True)
class Tools:
    """What the actions of one process are created with."""

    clock: Clock = field(default_factory=SystemClock)
    make_workers: Callable[[int], Workers] = Workers  # makes the threads of a drain
    start_process: Callable[..., ChildProcess[Any]] = ChildProcess  # starts the commands of a playbook
    quiet: bool = False  # the steps of a playbook print nothing on success
    backup_recipients: tuple[str, ...] = ()  # the snapshots that are taken before changes are encrypted for these
    _shared: dict[type, Any] = field(default_factory=dict)

    def shared[T](self, kind: type[T], *arguments: object) -> T:
        """Return the one instance of a class that several actions use, such as a cache."""
        if kind not in self._shared:
            self._shared.setdefault(kind, kind(*arguments))  # keeps the instance of a thread that was faster
        instance: T = self._shared[kind]
        return instance


class Action(ABC):
    """A kind of step. Its nested classes `Params` and `Facts` are what the journal stores about each step."""

    #: As `noun.verb`. Never change a name: it is in journals on users' disks.
    name: ClassVar[str]
    label: ClassVar[str]  # on the screen, such as `drain`
    progress_label: ClassVar[str] = ""  # the label before a node's name, such as `draining`
    #: The `id_suffix` given to `PlanBuilder.step` completes the label: `:etcd` turns `restart` into `restart etcd`.
    label_shows_id_suffix: ClassVar[bool] = False
    quick: ClassVar[bool] = False  # a run of only such steps prints no duration
    #: The step creates the host of its node. If it is needed, a preview assumes that the node's later steps are, too.
    creates_host: ClassVar[bool] = False
    Params: ClassVar[type[StepParams]]

    def __init_subclass__(cls) -> None:
        """Register each class that sets its own `name`, except those from outside this package, as in tests."""
        if "name" in vars(cls):
            cls.Params.ACTION = cls.name
            if cls.__module__.startswith(f"{_ROOT}."):
                _DECLARED[cls.name] = cls

    def __init__(self, tools: Tools | None = None) -> None:
        self.tools = tools or Tools()
        self.clock = self.tools.clock

    def probe(self, reader: Any, step: Step[Any]) -> StepFacts:
        """Read the facts that `decide` needs. By default there are none."""
        return StepFacts()

    def probe_for_preview(self, reader: Any, step: Step[Any], plan: Plan) -> StepFacts:
        """Read the facts for a preview. Override this if the outcome depends on the plan's other steps."""
        return self.probe(reader, step)

    @abstractmethod
    def decide(self, facts: Any, step: Step[Any], history: History) -> Decision:
        """Compare the facts with the step's goal. Pure: the answer depends only on the arguments."""

    @abstractmethod
    def apply(self, writer: Any, step: Step[Any], facts: Any, run: StepContext) -> None:
        """Change the world. This must be safe to repeat, because a resumed run may call it again."""


class Converge(Action):
    """A step that brings about a state. It is finished when `decide` returns Done on fresh facts."""


class Wait(Action):
    """A step that waits for conditions, until `decide` returns Done. It stops at the first Ctrl-C."""

    def describe(self, step: Step[Any]) -> str:
        """Override this if earlier steps create what this one waits for. A preview shows the text and skips `probe`."""
        return ""

    @final
    def apply(self, writer: Any, step: Step[Any], facts: Any, run: StepContext) -> None:
        """Only watch: a `Wait` changes nothing."""
        self.watch(writer, step, facts, run)

    def watch(self, reader: Any, step: Step[Any], facts: Any, run: StepContext) -> None:
        """Override this to poll, or to explain a timeout. By default, the runner probes until the step is done.

        Annotate `reader` with a reader protocol, as in `probe`, so that mypy rejects a write.
        """


class RunOnce(Action):
    """A step whose effect cannot be probed, such as a user's command.

    `decide` is only asked beforehand. The step is finished when `apply` returns, which the journal then records.
    """

    def result(self, facts: Any, step: Step[Any]) -> str:
        """Say what the step did. `facts` are those from before `apply`."""
        return "done"


def action_type(name: str) -> type[Action] | None:
    """Return the kind of step with this name. Import all step modules only if it is not registered, as on resume."""
    return _DECLARED.get(name) or action_types().get(name)


@cache
def action_types() -> Mapping[str, type[Action]]:
    """Import all modules that declare steps, and return every kind by name."""
    package = Path(__file__).parents[1]
    for path in sorted(package.rglob("*steps.py")):
        import_module(".".join((_ROOT, *path.relative_to(package).with_suffix("").parts)))
    return _DECLARED


class Actions(Mapping[str, Action]):
    """The actions of one process, by name. Each is created when it is first used."""

    def __init__(self, tools: Tools) -> None:
        self._tools = tools
        self._created: dict[str, Action] = {}

    def __getitem__(self, name: str) -> Action:
        if name not in self._created:
            kind = action_type(name)
            if kind is None:
                raise KeyError(name)
            self._created.setdefault(name, kind(self._tools))  # keeps the instance of a thread that was faster
        return self._created[name]

    def __iter__(self) -> Iterator[str]:
        return iter(action_types())

    def __len__(self) -> int:
        return len(action_types())
