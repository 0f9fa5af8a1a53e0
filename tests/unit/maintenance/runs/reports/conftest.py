"""Runs in the directory of a user, made by the journal and the event log themselves."""

import json
from types import SimpleNamespace

import pytest

from orchestrator.cli.main import main
from orchestrator.engine import runs
from orchestrator.engine.event_log import EventLog
from orchestrator.engine.events import Event, NullSink
from orchestrator.engine.journal import Journal
from orchestrator.engine.plan import Lane, Plan, Wave
from tests.fakes import steps
from tests.fakes.time import FakeClock

CORDON, DRAIN = "0/n1/node.cordon", "1/n1/node.drain"
META = {"owner": "jo@ops", "machine": "ops", "server": "https://10.0.0.10:6443", "context": "prod"}


@pytest.fixture(autouse=True)
def home(tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / "state"))
    monkeypatch.setenv("HOME", str(tmp_path))
    monkeypatch.setenv("COLUMNS", "80")
    return tmp_path


class Work:
    """A run that a test carries out by hand."""

    def __init__(self, run, plan, clock, **meta):
        self.clock = clock
        self.journal = Journal.create(runs.directory(run), run, plan, meta={**META, **meta}, wall=clock.wall)
        self._events = EventLog(runs.directory(run), NullSink(), clock)

    def emit(self, event, step="", /, **fields):
        self._events.emit(Event(event, {**({"step": step} if step else {}), **fields}))

    def step(self, step, took_s=0.0, before=None, outcome="changed"):
        self.journal.started(step, before or {})
        self.clock.sleep(took_s)
        self.journal.finished(step, outcome)
        self.emit("step.finished", step, outcome=outcome, took_s=took_s, why="done")

    def command(self, host, argv, rc, output):
        path = runs.directory(self.journal.run) / "hosts" / host / "0001.log"
        path.parent.mkdir(parents=True)
        path.write_text(f"$ {' '.join(argv)}\n{output}# rc={rc} after 0.5 s\n")
        self.journal.command(host=host, argv=argv, rc=rc, took_s=0.5, output=f"hosts/{host}/0001.log")


@pytest.fixture
def clock():
    return FakeClock(wall=1_800_007_200.0)


@pytest.fixture
def begin(clock):
    """Begins a run; it is over when the test closes its journal."""
    begun = []

    def new(run="drain-20270115-1000-7f3a", plan=None, **meta):
        begun.append(Work(run, plan or drain(), clock, **meta))
        return begun[-1]

    yield new
    for work in begun:
        if work.journal._fd >= 0:
            work.journal.close()


@pytest.fixture
def run(capsys):
    """Runs a command line; gives exit code, stdout and stderr."""

    def command(*words):
        with pytest.raises(SystemExit) as ended:
            main([str(word) for word in words])
        out, err = capsys.readouterr()
        return SimpleNamespace(code=ended.value.code, out=out, err=err, document=lambda: json.loads(out))

    return command


def drain(node="n1", title="drain n1"):
    cordon = steps.step("node.cordon", node)
    pods = steps.step("node.drain", node, step_id=f"1/{node}/node.drain")
    return Plan("drain", title, (Wave((Lane(node, (cordon,)),)), Wave((Lane(node, (pods,)),))))


def waiting(why, budget="shop/web", for_s=0, pods=("shop/web-1",)):
    return {"why": why, "budget": budget, "pods": list(pods), "count": len(pods), "for_s": for_s}


@pytest.fixture
def failed(begin, clock):
    """A drain that waited for a PDB, and failed."""
    from orchestrator.errors import GoalNotReached  # noqa: PLC0415

    work = begin()
    work.step(CORDON, 0.2)
    work.journal.started(DRAIN, {})
    for _ in range(3):
        clock.sleep(50)
        work.emit("drain.progress", DRAIN, waiting=[waiting("waiting for PDB shop/web to allow an eviction", for_s=50)])
    work.command("n1", ["crictl", "pods"], 1, "no such <runtime>\n")
    err = GoalNotReached("n1: 1 of 2 pods left", remedy="fix these pods")
    work.emit("step.failed", DRAIN, why=str(err), outcome="failed")
    work.journal.failed(err, DRAIN)
    work.journal.close()
    return work.journal.run
