"""What each command declares about itself in the `feature.py` of its directory.

The declarations are imported on every invocation, so they import nothing heavy, and refer to functions by name.
"""

from __future__ import annotations

from dataclasses import dataclass, field
from enum import Enum, Flag, auto
from functools import cache
from importlib import import_module
from pathlib import Path
from pkgutil import iter_modules
from typing import TYPE_CHECKING, Any, NamedTuple

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping

#: A function for `load` to import, relative to `orchestrator`, such as `maintenance.drain.plan:undo`; "" for none.
FunctionName = str


class Command(NamedTuple):
    """A command, or a group of commands."""

    name: str  # as it is typed, such as `etcd backup`
    summary: str
    function: FunctionName = ""  # "" for a group that only has subcommands
    has_subcommands: bool = False
    hidden: bool = False  # an old name, which still works
    #: The modules, relative to `orchestrator`, with the checks that its `--accept` can override. A package stands for
    #: its modules. A module has the checks that it declares or imports by name.
    checks: tuple[str, ...] = ()

    @property
    def group(self) -> str:
        """The command's group, such as `etcd`; "" at the top level."""
        return self.name.rpartition(" ")[0]

    @property
    def last_word(self) -> str:
        """The command's name within its group."""
        return self.name.rpartition(" ")[2]


#: The `Command.checks` of every command that drains nodes.
DRAIN_CHECKS = ("maintenance.drain.forecast.findings",)
#: The `Command.checks` of the commands that drain nodes in turn, and update or reboot their hosts.
HOST_CHECKS = (
    *DRAIN_CHECKS,
    "maintenance.health.custom.preflight",
    "maintenance.nodes.updates.readiness",
    "maintenance.nodes.updates.servers",
    "maintenance.rolling.volume_steps",
    "maintenance.runs.stored.earlier_runs",
)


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
    needed_for: str = ""
    optional: bool = field(default=False, compare=False)  # the command also works without it, with less information

    def __str__(self) -> str:
        kind = f"{self.resource}.{self.group}" if self.group else self.resource
        named = f" {self.name}" if self.name else ""
        return f"{self.verb} {kind}{named}" + (f" in {self.namespace}" if self.namespace else "")


class Verification(Enum):
    """When a run compares the cluster's health with its baseline: the health that was recorded before any change."""

    EACH_NODE = auto()
    AT_THE_END = auto()
    #: Like AT_THE_END, but without probe pods before the run: the cluster may be broken, and the operator in a hurry.
    AFTER_A_REPAIR = auto()
    #: The run only records the baseline, as `cluster stop` does for `cluster start`.
    BY_A_LATER_RUN = auto()


class Holding(Enum):
    """When the `hold` command pauses a run."""

    NEVER = auto()  # backups, repairs and short runs
    BY_NAME = auto()  # only if `hold` was issued for this run
    WITH_CLUSTER = auto()  # also if it starts while the cluster is on hold


class Assumes(Flag):
    """What must not have changed when a run is resumed or undone. Kubelet versions count if a step names one."""

    NOTHING = 0
    NODES = auto()  # the names of its nodes still mean the same Node objects
    CONTROL_PLANE = auto()  # no control plane node has joined; with NODES, none has left either
    ALL_NODES = auto()  # no node has joined
    ETCD = auto()  # etcd has the same members, and the API server the same version
    NO_NEWER_VERSION = auto()  # neither the API server nor a node is newer than what the run installs
    HOSTS = NODES | CONTROL_PLANE


class RunKind(NamedTuple):
    """How one kind of run, such as `drain` or `upgrade`, is confirmed, verified, resumed and undone."""

    verification: Verification | None = None  # None unless the run changes hosts
    holding: Holding = Holding.NEVER
    assumes: Assumes = Assumes.NODES
    #: Only the same command line repeats such a run. By default, any runs of its kind on its remaining nodes do.
    repeated_by_command: bool = False
    superseded_by: tuple[str, ...] = ()  # the kinds of runs after which it can neither be resumed nor undone
    #: The run takes nodes out of service in turn. The availability of workloads is monitored meanwhile.
    takes_nodes_out_of_service: bool = False
    undoes_hosts: bool = False  # an undo also reverts what the run installed on hosts
    undo_restores_data: bool = False  # an undo puts etcd's old data back
    records_all_hosts: bool = False  # records the hosts of all nodes, so later commands can look them up
    changes_ca: bool = False  # replaces the CA in the kubeconfig
    starts_api: bool = False  # it is normal that the API is down when the run begins
    shows_progress: bool = True  # False if its steps are commands, which show their own
    asks_on_a_terminal: bool = False  # even if the run changes only one node, and causes no API downtime
    #: Appended to the plan's title in the one-line confirmation prompt, such as " permanently" for `node remove`.
    prompt_suffix: str = ""

    # ---- hooks, in the order of a run's life ----

    #: `(app, plan)`: report warnings, and return decisions that can block the run before its first step.
    precheck: FunctionName = ""
    #: `(plan, app)`: return the journal of the run that this one reverses, or None. For example, `cluster start`
    #: finds the last `cluster stop`, and has to restore the health from before it.
    find_baseline_run: FunctionName = ""
    #: `(journal, server, wall)`: close the runs that this one has made obsolete, after its last step.
    close_earlier_runs: FunctionName = ""
    #: `(plan, history, error)`: return a further hint for a failed run, such as how to roll back, or "".
    error_hint: FunctionName = ""
    #: `(plan, history)`: for a run that restores a snapshot, return whether etcd has started on the restored data.
    has_started_etcd: FunctionName = ""
    #: `(app, run, *, for_undo)`: return a further reason why the run with this journal is superseded, or "".
    why_superseded: FunctionName = ""
    #: `(run)`: return whether the run has failed in a way that no resume fixes. A playbook then starts a new one.
    must_start_over: FunctionName = ""
    #: `(app, run)`: replace an old run by a new one, and return its outcome; or return None to continue the old one.
    restart: FunctionName = ""
    #: `(app, run, default_resume)`: wrap `default_resume(run)`, and return its outcome.
    resume_wrapper: FunctionName = ""
    #: `(app, outcome, *, shown)`: return the `ResultDetails` of a resumed run.
    #: `shown` says whether the result will be printed.
    result: FunctionName = ""
    #: `(run, plan, history)`: return the plan that undoes the run.
    #: The default undoes a drain. Use "" if the run cannot be undone.
    undo: FunctionName = "maintenance.drain.plan:undo"
    #: `(run, plan, history)`: return the part of an undo that is safe however the cluster has changed.
    cleanup: FunctionName = "maintenance.drain.plan:undo"
    #: `(undo_plan)`: return lines about what the undo destroys, for its confirmation.
    undo_consequences: FunctionName = ""
    #: `(app, outcome)`: return the JSON outcome and the text for the result of an undo.
    undo_result: FunctionName = ""
    #: `(run)`: return whether the journal of a completed run is still needed, and must not be pruned.
    needs_journal: FunctionName = ""

    @property
    def keeps_versions(self) -> bool:
        """Whether an undo only returns nodes to service, and keeps what the run installed."""
        return self.takes_nodes_out_of_service and not self.undoes_hosts


@dataclass(kw_only=True)
class Feature:
    """What the rest of the program knows about a feature."""

    commands: tuple[Command, ...] = ()
    permissions: Mapping[str, tuple[Rule, ...]] = field(default_factory=dict)  # first word of a command -> its needs
    runs: Mapping[str, RunKind] = field(default_factory=dict)  # by `Plan.kind`


def features() -> Iterator[Feature]:
    """Yield the declaration of each directory in `commands`."""
    for directory in _feature_directories():
        yield import_module(f"orchestrator.commands.{directory}.feature").FEATURE


@cache
def _feature_directories() -> tuple[str, ...]:
    return tuple(sorted(module.name for module in iter_modules([str(Path(__file__).parent / "commands")])))


def load(name: FunctionName) -> Any:
    """Import a function that a declaration names."""
    module, _, function = name.partition(":")
    return getattr(import_module(f"orchestrator.{module}"), function)


def run_kind(kind: str) -> RunKind:
    """Return the declaration for a `Plan.kind`, or the defaults if it has none."""
    return next((feature.runs[kind] for feature in features() if kind in feature.runs), RunKind())


@cache
def permissions() -> Mapping[str, tuple[Rule, ...]]:
    """Return the permissions of each command. `/version` and `/readyz` are left out: all users may read them."""
    return {command: rules for feature in features() for command, rules in feature.permissions.items()}
