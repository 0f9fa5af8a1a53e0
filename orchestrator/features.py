"""What each command declares about itself in the `feature.py` of its directory.

Every start reads the declarations, so they import nothing heavy. They name functions as `module:function`, with the
module below `orchestrator`.
"""

from __future__ import annotations

from dataclasses import dataclass, field
from enum import Enum, auto
from functools import cache
from importlib import import_module
from pathlib import Path
from pkgutil import iter_modules
from typing import TYPE_CHECKING, Any, NamedTuple

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping


class Command(NamedTuple):
    """A command, or a group of commands."""

    name: str  # as it is typed, such as `etcd backup`
    summary: str
    function: str = ""  # "" for a group that only has subcommands
    group: bool = False
    hidden: bool = False  # an old name, which still works


@dataclass(frozen=True)
class Rule:
    """The permission for one verb on one kind of object."""

    group: str  # the API group; "" for the core group
    resource: str  # the plural of the kind, with a subresource after a slash
    verb: str
    namespace: str = ""  # "" for all, and for cluster-scoped kinds
    name: str = ""  # the name of the only object; "" for all objects
    #: The word of the command line, or the environment variable, that needs the permission, such as
    #: `--disable-eviction` or `restore`; "" if the command always does.
    flag: str = ""
    optional: bool = field(default=False, compare=False)  # the command also works without it, with less information

    def __str__(self) -> str:
        kind = f"{self.resource}.{self.group}" if self.group else self.resource
        named = f" {self.name}" if self.name else ""
        return f"{self.verb} {kind}{named}" + (f" in {self.namespace}" if self.namespace else "")


class Verification(Enum):
    """When a run checks the whole cluster."""

    EACH_NODE = auto()
    AT_THE_END = auto()
    #: At the end too, but no probe runs beforehand: the cluster may be broken, and the operator in a hurry.
    AFTER_A_REPAIR = auto()
    #: The run leaves the cluster stopped, so it only records the baseline.
    BY_A_LATER_RUN = auto()


class Holding(Enum):
    """When the `hold` command pauses a run."""

    NEVER = auto()  # backups, repairs and short runs
    BY_NAME = auto()  # only if it is the run that was held
    WITH_CLUSTER = auto()  # also if it starts while the cluster is on hold


class Run(NamedTuple):
    """What is special about the runs of one kind.

    A field whose comment reads `(arguments) -> result` names a function with that signature, for `load`.
    """

    #: (run, plan, previous) -> the plan that undoes the run; "" if there is none.
    undo: str = "maintenance.drain.plan:undo"
    maintenance: bool = False  # takes nodes out of service one after another, so workloads are watched
    verification: Verification | None = None  # None unless the run changes hosts
    holding: Holding = Holding.NEVER
    reverses: str = ""  # (plan, server) -> the journal of the run whose baseline this one has to reach again, or None
    undoes_hosts: bool = False  # undoing such maintenance also reverts what was installed on hosts
    knows_all_nodes: bool = False  # such a run recorded the hosts of all nodes
    changes_ca: bool = False  # the run replaces the CA in the kubeconfig
    shows_progress: bool = True  # False if its steps are commands, which show their own
    precheck: str = ""  # (app, plan) -> decisions that can block the run before its first step; reports warnings too
    question: str = ""  # follows the title in a confirmation that has no summary
    rollback_hint: str = ""  # (plan, previous, error) -> a hint on how to roll back a failed run, or ""
    resume: str = ""  # (app, run, resume) -> the outcome of `resume(run)`, plus the feature's own handling
    #: (app, outcome, shown) -> what a run adds to its result when it was resumed: as JSON, as text, and the exit code.
    #: `shown` is False if the result is not printed.
    result: str = ""
    undo_result: str = ""  # (app, outcome) -> the result of an undo: the JSON outcome, and the text

    @property
    def keeps_versions(self) -> bool:
        """Whether an undo only returns nodes to service, and keeps what the run installed."""
        return self.maintenance and not self.undoes_hosts


@dataclass(kw_only=True)
class Feature:
    """What the rest of the program knows about a feature."""

    commands: tuple[Command, ...] = ()
    permissions: Mapping[str, tuple[Rule, ...]] = field(default_factory=dict)  # first word of a command -> its needs
    runs: Mapping[str, Run] = field(default_factory=dict)  # kind of run -> what is special about it


def features() -> Iterator[Feature]:
    """Yield the declaration of each directory in `commands`."""
    for directory in sorted(module.name for module in iter_modules([str(Path(__file__).parent / "commands")])):
        yield import_module(f"orchestrator.commands.{directory}.feature").FEATURE


def load(name: str) -> Any:
    """Import a function that a declaration names."""
    module, _, function = name.partition(":")
    return getattr(import_module(f"orchestrator.{module}"), function)


def run_kind(kind: str) -> Run:
    """Return what is special about the runs of a kind."""
    return next((feature.runs[kind] for feature in features() if kind in feature.runs), Run())


@cache
def permissions() -> Mapping[str, tuple[Rule, ...]]:
    """Return the permissions of each command. `/version` and `/readyz` are left out: all users may read them."""
    return {command: rules for feature in features() for command, rules in feature.permissions.items()}
