"""One action of an upgrade, outside of a run, on a cluster with hosts in memory."""

from dataclasses import dataclass, field, replace

import msgspec

from orchestrator.engine.actions import RunOnce, StepContext
from orchestrator.engine.plan import Done, History, Plan
from tests.fakes.crash import Life
from tests.fakes.site_machines import LIST, FakePackage
from tests.fakes.site_world import SiteWorld
from tests.fakes.steps import stored


@dataclass
class Stage:
    """One action of a plan, outside of a run.

    Attributes:
        plan: Defaults to an upgrade plan.
        history: The journal's contents.
        life: The process. Replacing it simulates a new process, whose actions have no state.
    """

    world: SiteWorld
    action: str
    node: str
    more: str = ""
    to: str = "1.37.2"
    request: dict = field(default_factory=dict)
    history: dict = field(default_factory=dict)
    plan: Plan | None = None

    def __post_init__(self):
        plan = self.plan or self.world.upgrade(self.to, new=True, **self.request)
        steps = plan.steps()
        wanted = self.action + (f":{self.more}" if self.more else "")
        self.step = next(s for s in steps if s.node == self.node and s.id.endswith(f"/{wanted}"))
        self.events = []
        self.restart()

    def restart(self):
        """A new process."""
        self.doing = self.world.actions[self.action]
        self.life = Life()
        self.writer = self.world.site.writer(self.life)

    def change(self, **params):
        self.step = replace(self.step, params=msgspec.structs.replace(self.step.params, **params))

    def facts(self):
        return self.doing.probe(self.world.site.reader(), self.step)

    def decide(self):
        return self.doing.decide(self.facts(), self.step, History(self.history))

    def apply(self):
        facts = self.facts()
        self.history.setdefault(self.step.id, stored(facts))
        clock = self.world.clock
        applying = StepContext(
            "run-1",
            self.step,
            clock.now() + (self.step.timeout_s or 60.0),
            clock,
            lambda name, **fields: self.events.append((name, fields)),
            lambda: None,
            self.history[self.step.id],
        )
        self.doing.apply(self.writer, self.step, facts, applying)
        if isinstance(self.doing, RunOnce):
            return Done(self.doing.result(facts, self.step))
        return self.decide()


# ---- states in which an action can find the cluster --- -------------------------------------------------------------


def installed(world, node, version, *names):
    """Install packages as someone else would; all of them by default."""
    packages = world.machine(node).packages
    for name in names or packages:
        packages[name] = FakePackage(version)


def upgraded(world, *nodes, to="1.37.2"):
    """Static pods of the version, kubeadm, and the cluster's settings."""
    world.site.kubernetes = to
    for node in nodes:
        machine = world.machine(node)
        machine.manifests = {name: "3.7.0-0" if name == "etcd" else to for name in machine.manifests}
        machine.components = dict(machine.manifests)
        installed(world, node, to, "kubeadm")


def moved(world, node):
    """Its repository is that of the next minor version."""
    files = world.machine(node).files
    files[LIST] = files[LIST].replace(b"v1.36", b"v1.37")


def drained(world, node):
    """Cordoned, and without pods that a drain moves."""
    world.site.change_node(node, unschedulable=True)
    for key in world.site.evictable(node):
        world.site.remove_pod(key)
    world.site.pass_time(10)


def lost(world, node):
    """Its API server does not run, and its manifest does not show a version."""
    machine = world.machine(node)
    machine.components.pop("kube-apiserver")
    machine.manifests["kube-apiserver"] = "latest"
