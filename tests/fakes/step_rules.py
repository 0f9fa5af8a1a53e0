"""The rules that every kind of step keeps. A `Simulation` checks them while its commands run."""

from collections.abc import Mapping

from orchestrator.cluster.protocols import ClusterReader, ClusterWriter
from orchestrator.engine.actions import Converge, Wait
from orchestrator.engine.plan import History, Needed

_WRITING = set(dir(ClusterWriter)) - set(dir(ClusterReader))


class CheckedActions(Mapping):
    """Actions whose probes and `Wait` steps can only read.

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
            self._checked.setdefault(name, self._with_checks(self._actions[name]))
        return self._checked[name]

    def _with_checks(self, action):
        life, idle_steps, stalled = self._life, self._idle_steps, self._stalled

        class Checked(type(action)):
            def probe(self, reader, step):
                return super().probe(_ReadOnly(reader, f"the probe of {self.name}"), step)

            def apply(self, writer, step, facts, run):
                effects = len(life.effects)
                idle_steps.discard(step.id)
                super().apply(_ReadOnly(writer, self.name) if isinstance(self, Wait) else writer, step, facts, run)
                if isinstance(self, Converge) and len(life.effects) == effects:
                    idle_steps.add(step.id)

            def decide(self, facts, step, previous):
                decision = super().decide(facts, step, History(previous))
                if step.id in idle_steps and isinstance(decision, Needed) and not decision.again:
                    stalled.add(self.name)
                return decision

        return Checked(action.tools)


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
