"""The rules that every kind of step keeps. A `Simulation` checks them while its commands run."""

from collections.abc import Mapping
from dataclasses import replace
from functools import cache

from orchestrator.cluster.protocols import ClusterReader, ClusterWriter
from orchestrator.engine.actions import Converge, Wait
from orchestrator.engine.plan import History, Needed

_WRITING = set(dir(ClusterWriter)) - set(dir(ClusterReader))
#: These are single requests that can be reversed, so the runner's check of the lock before `apply` is enough.
_NEED_NO_GUARD = {"cordon", "uncordon"}
#: The effects that take etcd's members or data away, by how they begin. Each needs its own call of `guard`.
_NEED_OWN_GUARD = {("etcdctl", "member"), ("stop_api_server",), ("restore_data",), ("swap",)}


class CheckedActions(Mapping):
    """Actions whose probes and `Wait` steps can only read, and whose other steps call `run.guard` before changes.

    `stalled` gets the name of each kind of step that changed nothing when it was applied, and then waited without
    asking to be applied again. Such a step only succeeds if its first probe came at the right moment.
    """

    def __init__(self, actions, life, stalled):
        self._actions, self._life, self._stalled = actions, life, stalled
        self._checked, self._idle_steps = {}, set()

    def __iter__(self):
        return iter(self._actions)

    def __len__(self):
        return len(self._actions)

    def __getitem__(self, name):
        if name not in self._checked:
            action = self._actions[name]
            checked = _with_checks(type(action))(action.tools, self._life, self._idle_steps, self._stalled)
            self._checked.setdefault(name, checked)
        return self._checked[name]


@cache  # `isinstance` visits every subclass of an abstract class, so a new one for each run would slow all later tests
def _with_checks(kind):
    class Checked(kind):
        def __init__(self, tools, life, idle_steps, stalled):
            super().__init__(tools)
            self.__life, self.__idle_steps, self.__stalled = life, idle_steps, stalled

        def probe(self, reader, step):
            return super().probe(_ReadOnly(reader, f"the probe of {self.name}"), step)

        def apply(self, writer, step, facts, run):
            effects = len(self.__life.effects)
            self.__idle_steps.discard(step.id)
            if isinstance(self, Wait):
                writer = _ReadOnly(writer, self.name)
            guards = _Guards(self.name)
            with self.__life.checking_effects(guards.check):
                super().apply(writer, step, facts, guards.recording(run))
            if isinstance(self, Converge) and len(self.__life.effects) == effects:
                self.__idle_steps.add(step.id)

        def decide(self, facts, step, previous):
            decision = super().decide(facts, step, History(previous))
            if step.id in self.__idle_steps and isinstance(decision, Needed) and not decision.again:
                self.__stalled.add(self.name)
            return decision

    return Checked


class _Guards:
    """Checks that one `apply` would stop before its changes if the run had lost its lock.

    It does not see the changes that `apply` makes in other threads.
    """

    def __init__(self, user):
        self._user = user
        self._changes_since_guard = None  # None before the first call

    def recording(self, run):
        """Return the step's context, with guards that report to this object."""

        def recorded(guard):
            def call():
                guard()
                self._changes_since_guard = 0

            return call

        return replace(run, guard=recorded(run.guard), raise_if_stopping=recorded(run.raise_if_stopping))

    def check(self, effect):
        if effect[0] in _NEED_NO_GUARD:
            return
        assert self._changes_since_guard is not None, f"{self._user} must call `run.guard` before {effect}"
        if _NEED_OWN_GUARD & {effect[:1], effect[:2]}:
            assert self._changes_since_guard == 0, f"{self._user} must call `run.guard` again before {effect}"
        self._changes_since_guard += 1


class _ReadOnly:
    """A writer that only has the methods of a reader."""

    def __init__(self, writer, user):
        self._writer, self._user = writer, user

    def __getattr__(self, name):
        assert name not in _WRITING, f"{self._user} must change nothing, but uses `{name}`"
        return getattr(self._writer, name)

    def host(self, node):
        """Drop the cached facts, as `drop_cached_facts` expects, but hand out nothing that runs commands."""
        self._writer.host(node)
