"""Command lines on a cluster in memory: give a `SiteApps` to `main` as `make_app`."""

from types import SimpleNamespace

from orchestrator.cluster.connection import DryRun
from orchestrator.errors import Refused
from orchestrator.operations import App
from tests.fakes.records import FakeRecords

SERVER = "https://cp-1:6443"


class SiteApp(App):
    """Reads a `FakeSite`, and previews plans there. Where a run would start, it keeps the plan and refuses.

    With `asks`, it first goes through the checks, the summary and the confirmation.
    """

    plan = metadata = None
    cluster_label = "prod"

    def __init__(self, site, *args, asks=False, **kwargs):
        super().__init__(*args, **kwargs)
        self.asks = asks
        self.clock, self.records = site.clock, FakeRecords()
        self.session = SimpleNamespace(server=SERVER, ca_sha256=site.ca_sha256, choice=None)
        self.read_client = self.writer = site.reader()
        self.machines = self.read_client.machines

    def check_not_locked(self):
        pass

    def perform(self, plan, *, metadata=None, **callbacks):
        if self.asks or self.settings.dry_run is not DryRun.NONE:
            return super().perform(plan, metadata=metadata, **callbacks)
        return self._start(plan, metadata)

    def _start(self, plan, metadata):
        self.plan, self.metadata = plan, metadata
        raise Refused("no run starts here", remedy="look at the plan")

    def params(self, action):
        """The parameters of the plan's steps of one kind."""
        return [step.params for step in self.plan.steps() if step.action == action]


class SiteApps(list):
    """Creates the application for each command, and keeps them in order."""

    def __init__(self, site, *, asks=False):
        self.site, self.asks = site, asks

    def __call__(self, *args, **kwargs):
        self.append(SiteApp(self.site, *args, asks=self.asks, **kwargs))
        return self[-1]
