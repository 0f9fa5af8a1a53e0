"""A cluster with everything that a run needs: a clock, a lease, journals on disk, and processes that can crash."""

import msgspec

from orchestrator.commands.cordon import plan as cordon_plan
from orchestrator.engine import journal, runner
from orchestrator.engine.actions import Actions, Tools
from orchestrator.engine.journal import Journal
from orchestrator.engine.stopping import Stop
from orchestrator.errors import BadUsage, Refused
from orchestrator.maintenance.drain import plan as planners
from orchestrator.maintenance.drain.rules.params import DrainParams
from orchestrator.maintenance.runs.undo import plan_undo
from tests.fakes.cluster import FakeCluster
from tests.fakes.crash import Life
from tests.fakes.lease import FakeLeases, unkept
from tests.fakes.sink import Recorder
from tests.fakes.time import FakeClock, FakeWorkers

FLAGS = DrainParams(
    force=False,
    ignore_daemonsets=True,
    delete_emptydir_data=False,
    disable_eviction=False,
    skip_wait_for_delete_timeout_s=0,
    pod_selector="",
    grace_period_s=None,
    parallel=10,
)


class World:
    """Each of `start`, `resume` and `release` is a process of its own.

    Args:
        root: The directory of the runs.

    Attributes:
        hands: What the actions of the last process worked with.
        drain_workers: The workers of all drains, in order.
        effects: The effects of all processes, in order.
        meta: The metadata of new runs.
    """

    def __init__(self, root):
        self.root = root
        self.clock = FakeClock()
        self.cluster = FakeCluster(self.clock)
        self.leases = FakeLeases(self.clock)
        self.sink = Recorder()
        self.effects = []
        self.drain_workers = []
        self.writer = None
        self.meta = {}

    @property
    def actions(self):
        def make_workers(size):
            self.drain_workers.append(FakeWorkers(self.clock, self.cluster.next_at))
            return self.drain_workers[-1]

        return Actions(Tools(self.clock, make_workers))

    def place(self, run):
        return self.root / run

    def read(self, run="run-1"):
        return journal.read(self.place(run))

    def preview(self, plan):
        return runner.preview(plan, self.cluster.reader(), self.actions)

    def start(self, plan, *, run="run-1", life=None, **how):
        """A new run."""
        life = life or Life()
        place = self.place(run)
        with Journal.create(place, run, plan, meta=self.meta, wall=self.clock.wall, write=life.write) as record:
            self.execute(record, life, **how)

    def resume(self, run="run-1", *, life=None, **how):
        """As `App.resume`."""
        life = life or Life()
        known = self.read(run)
        if known.last == "released":
            raise Refused(f"run {run} was released", remedy="start a new run")
        if not known.ended:
            with Journal.open(self.place(run), self.clock.wall, life.write) as record:
                self.execute(record, life, resumed=True, **how)

    def proceed(self, plan, life=None):
        """Recover as a user does after a crash: resume the last run, or start again if no plan was written."""
        begun = len(tuple(self.root.iterdir()))
        try:
            self.resume(f"run-{begun}", life=life)
        except BadUsage:
            assert self.effects == []
            self.start(plan, run=f"run-{begun + 1}", life=life)

    def undo(self, run="run-1", *, life=None, by="release-1", **how):
        """As `App.undo`."""
        life = life or Life()
        known = self.read(run)
        with Journal.open(self.place(run), self.clock.wall, life.write) as record:
            plan = plan_undo(run, known.plan, known.history)
            if any(not isinstance(p.decision, runner.Done) for p in self.preview(plan)):
                self.start(plan, run=by, life=life, **how)
            record.mark("released")

    def execute(
        self, record, life, *, resumed=False, stop=None, sink=None, holder="ann@laptop", leases=None, actions=None,
        writer=None,
    ):  # fmt: skip
        """Run the plan of an open journal through the real runner."""
        self.leases.life = life
        self.writer = writer or self.cluster.writer(life)
        actions = actions or self.actions
        try:
            runner.execute(
                record.plan,
                self.writer,
                actions,
                journal=record,
                leases=leases or self.leases,
                holder=holder,
                clock=self.clock,
                sink=sink or self.sink,
                stop=stop or Stop(),
                resumed=resumed,
                start_thread=unkept,
            )
        finally:
            self.effects += life.effects


def drain(*nodes, owner="ann@laptop", timeout_s=600.0, **flags):
    """The plan of `orchestrator drain`."""
    return planners.drain(
        nodes, owner=owner, reason="kernel", flags=msgspec.structs.replace(FLAGS, **flags), timeout_s=timeout_s
    )


def cordon(*nodes, owner="ann@laptop"):
    return cordon_plan.cordon(nodes, owner=owner, reason="kernel")
