"""The steps that update a host's packages, on a host with a real apt or dnf."""

from types import SimpleNamespace

from orchestrator.cluster.protocols import JobStatus
from orchestrator.engine.actions import StepContext
from orchestrator.engine.clock import SystemClock
from orchestrator.engine.host import Completed
from orchestrator.engine.plan import History
from orchestrator.maintenance.nodes.updates.facts import select
from orchestrator.maintenance.nodes.updates.package_steps import read_updates
from tests.fakes.steps import step, stored


class Node:
    """A node with an `AptHost` or a `DnfHost`. `before` runs before the commands of steps."""

    def __init__(self, host, before=""):
        self.machine, self.before, self.jobs = host, before, {}

    def ask(self, node, query, *words):
        done = self.machine.run(query.script, *words)
        assert done.returncode == 0, done.stderr
        return done.stdout

    def job_status(self, node, job):
        return self.jobs.get(job, JobStatus("absent"))

    def host(self, node):
        return SimpleNamespace(name=node, run=self.run)

    def run(self, argv, stdin=b"", **_):
        given = {"stdin": stdin.decode(errors="surrogateescape")} if stdin else {}
        done = self.machine.run('exec "$@"', *argv, **given)
        return Completed(tuple(argv), done.returncode, done.stdout.encode(), done.stderr.encode(), 0.0)

    def run_to_completion(self, node, argv, job, **_):
        done = self.machine.run('exec "$@"', *argv, before=self.before)
        self.jobs[job] = JobStatus("ended", done.returncode)
        return Completed(tuple(argv), done.returncode, done.stdout.encode(), done.stderr.encode(), 0.0)


def apply(node, action, updates=(), before=None, **params):
    """Apply a step once. Return its decisions before and after, and the facts before."""
    if "updates" in action.Params.__struct_fields__:
        params["updates"] = tuple(updates)
    kind = step(action.name, "n", **params)
    now = action.probe(node, kind)
    first = action.decide(now, kind, History({kind.id: before} if before else {}))
    context = StepContext("r", kind, None, SystemClock(), lambda *_, **__: None, lambda: None, before=before or {})
    action.apply(node, kind, now, context)
    before = before or stored(now)
    return first, action.decide(action.probe(node, kind), kind, History({kind.id: before})), before


def chosen(node, *selection):
    return [f"{update.name}={update.new}" for update in read_updates(node, "n", select(*selection)).updates]
