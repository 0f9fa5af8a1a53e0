"""A cluster with hosts and everything else that an upgrade needs, and processes that can be interrupted."""

import hashlib
import json
from dataclasses import replace
from types import SimpleNamespace

from orchestrator.cluster.connection import ConnectionSettings
from orchestrator.commands.etcd.backup import monitoring
from orchestrator.commands.upgrade.kubeadm.plan import UpgradeNode
from orchestrator.commands.upgrade.options import UpgradeOptions
from orchestrator.engine import runs
from orchestrator.engine.events import NullSink
from orchestrator.errors import OrchestratorError
from orchestrator.kube.versions import Stage, parse
from orchestrator.maintenance.backups import command as backups
from orchestrator.maintenance.backups import plan as planner
from orchestrator.maintenance.backups import repository as library
from orchestrator.maintenance.backups.format.snapshot import Peer
from orchestrator.maintenance.backups.plan import BackupRequest
from orchestrator.maintenance.backups.store import records
from orchestrator.maintenance.backups.store.records import Part, Record
from orchestrator.operations import RunOutcome
from tests.fakes.crash import Crash, Life
from tests.fakes.metrics_file import read_backups
from tests.fakes.site import FakeSite
from tests.fakes.site_machines import snapshot_of
from tests.fakes.site_outcome import shortcomings
from tests.fakes.upgrade_plans import FACTS, upgrade
from tests.fakes.world import FLAGS, World


class At(Life):
    """A process in which something happens right after a given effect. By default, it crashes.

    Args:
        what: The effect, or how it begins.
        then: What happens.
        time: After how many such effects.
    """

    def __init__(self, what, then=None, *, time=1):
        super().__init__()
        self._what = what
        self._change = then or self._die
        self._left = time

    def effect(self, what, change):
        result = super().effect(what, change)
        if what[: len(self._what)] == self._what:
            self._left -= 1
            if self._left == 0:
                self._change()
        return result

    def _die(self):
        self.dead = True
        raise Crash


class SiteWorld(World):
    """As `World`, on a `FakeSite` with applications.

    Args:
        root: A directory of its own.
        site: As for `FakeSite`.
    """

    #: What the cluster is.
    site_of = FakeSite

    def __init__(self, root, **site):
        (root / "runs").mkdir(parents=True)
        super().__init__(root / "runs")
        self.cluster = self.site = self.site_of(self.clock, root / "snapshots", **site)
        self.leases = self.site.leases
        self.site.add_applications()

    def machine(self, node):
        return self.site.machines[node]

    def targets(self, *, new=False):
        """Return the nodes as the command finds them; with `new`, as they were before the upgrade."""
        return [
            UpgradeNode(
                m.name,
                m.plane,
                etcd_leader=m.name == self.site.leader,
                uses_own_api_server=m.asks_itself or not m.plane,
                installed_version=None if new else self.site.facts(m.name).installed_version,
            )
            for m in self.site.machines.values()
        ]

    def upgrade(self, *versions, workers=True, new=False, hosts=(), **request):
        """Plan an upgrade through these versions. `hosts` lists other work on the hosts, as in `system.plan`."""
        facts = {"configuration": self.site.reader().kubeadm_configuration()}
        facts |= {name: request.pop(name) for name in FACTS & request.keys()}
        asked = UpgradeOptions(
            **{
                "name": "upgrade-1",
                "owner": self.site.rules.owner,
                "drain_params": FLAGS,
                "drain_timeout_s": 600.0,
                "max_unavailable": self.site.rules.max_unavailable,
                **request,
            }
        )
        hops = [Stage(parse(version), workers or version == versions[-1]) for version in versions]
        work = {host.name: host for host in hosts}
        targets = [replace(target, os_work=work.get(target.name)) for target in self.targets(new=new)]
        return upgrade(targets, hops, asked, **facts)

    # ---- backups ----------------------------------------------------------------------------------------------------

    def destination(self, name):
        """The local directory of the destination with that name."""
        return self.root.parent / "at" / name

    def backup(self, *names, **request):
        """Plan a backup to the destinations with these names; the default is `a`."""
        where = tuple(str(self.destination(name)) for name in names or ("a",))
        return planner.backup(
            BackupRequest(
                **{"name": "backup-1", "node": "cp-1", "destinations": where, "compression_level": None, **request}
            )
        )

    def hold(self, directory, ago_s, **changes):
        """Put an older snapshot into a destination, and return its record."""
        at, revision = self.clock.wall() - ago_s, changes.pop("revision", 3)
        content = snapshot_of("cp-1", revision)
        digest = hashlib.sha256(content).hexdigest()
        cluster = changes.get("cluster", "kubernetes")
        name = changes.get("name", records.snapshot_name(cluster, at, revision))
        told = {
            "name": name,
            "at": at,
            "reason": "scheduled",
            "cluster": cluster,
            "cluster_id": "1bb1b1d9c4e2e6d0",
            "ca_sha256": self.site.ca_sha256,
            "node": "cp-1",
            "etcd": "3.6.8",
            "kubernetes": "v1.36.3",
            "revision": revision,
            "keys": 3,
            "size_bytes": len(content),
            "sha256": digest,
            "data": Part(file=f"{name}.db", size_bytes=len(content), sha256=digest),
            "members": (),
        }
        record = Record(**(told | changes))
        directory.mkdir(parents=True, exist_ok=True)
        (directory / record.data.file).write_bytes(content)
        (directory / f"{name}.json").write_bytes(records.encode(record))
        return record

    def take_away(self, name):
        """Make a destination unavailable by putting a file in its place."""
        there = self.destination(name)
        there.parent.mkdir(parents=True, exist_ok=True)
        if there.exists():
            there.rename(there.with_name(f"{name}.away"))
        there.write_bytes(b"")

    def bring_back(self, name):
        """Make a destination available again, with its contents."""
        there, away = self.destination(name), self.destination(f"{name}.away")
        there.unlink()
        if away.exists():
            away.rename(there)

    # ---- people -----------------------------------------------------------------------------------------------------

    def uncordon(self, node):
        """An action by another user."""
        self.site.change_node(node, unschedulable=False, cordon=None)

    def hand_over(self, node, owner="bob@desk"):
        """Someone else takes a node's cordon."""
        there = self.site.nodes[node]
        self.site.change_node(node, cordon=replace(there.cordon, owner=owner, run=""))

    # ---- results --------- ------------------------------------------------------------------------------------------

    def started(self, node):
        """The commands that were started on a node, by step, in order."""
        return [of[2].rpartition("/")[2] for of in self.effects if of[:2] == ("start", node)]

    def order(self, *verbs):
        """The nodes, in the order in which they were first changed."""
        return list(dict.fromkeys(of[1] for of in self.effects if of[0] in verbs))

    def shortcomings(self, version, *, cordoned=()):
        """Return everything that is wrong some time after an upgrade to `version`; empty if all is well."""
        return shortcomings(self.site, version, cordoned=cordoned)


#: The URL of the cluster of a desk.
SERVER = "https://cp-1:6443"


class Desk:
    """An operator's machine: its directories are those of the environment.

    Attributes:
        said: The messages printed before runs.
        held: The error to raise if another run holds the lock, or None.
    """

    def __init__(self, root, **site):
        self.held = None
        self.world = SiteWorld(root / "orchestrator", **site)
        self.site, self.clock = self.world.site, self.world.clock
        self.said = []
        self.metrics = root / "etcd.prom"
        reader = self.site.reader()
        self.app = SimpleNamespace(
            settings=ConnectionSettings(context="lab"),
            session=SimpleNamespace(server=SERVER, ca_sha256=""),
            session_without_login=lambda: self.app.session,
            reader=reader,
            machines=reader.machines,
            sink=NullSink(),
            clock=self.clock,
            check_not_locked=self._refuse_if_held,
            resume=self._resume,
            use_offline_session=lambda err: None,  # the kubeconfig is there
        )
        self.world.meta = {"server": SERVER, runs.MACHINE: runs.machine(), runs.METRICS: str(self.metrics)}
        self._numbers = iter(range(1, 10_000))

    def _refuse_if_held(self):
        if self.held:
            raise self.held

    def url(self, name):
        return str(self.world.destination(name))

    def wish(self, *names, **asked):
        asked = {"with_recovery_set": False, "compression_level": 3 if asked.pop("compress", False) else None, **asked}
        return BackupRequest(destinations=tuple(self.url(name) for name in names or ("a",)), **asked)

    def prepare(self, *names, **asked):
        return backups.prepare(self.app, self.wish(*names, **asked), self.said.append)

    def take(self, *names, life=None, stop=None, **asked):
        """Run the plan and write the metrics file, as the command does. Return the run ID."""
        wish, run = self.wish(*names, **asked), ""
        attempt = monitoring.Attempt(self.metrics, wish.destinations, self.clock.wall())
        try:
            plan = backups.prepare(self.app, wish, self.said.append)
            run = f"backup-{next(self._numbers):04}"
            self._named(run, lambda: self.world.start(plan, run=run, life=life, stop=stop))
        except OrchestratorError as err:
            monitoring.write_failure(self.app, attempt, err)
            raise
        monitoring.write_metrics(self.app, attempt, run)
        return run

    def _resume(self, run):
        """As `App.resume`."""
        known = self.world.read(run)
        self._named(run, lambda: self.world.resume(run))
        return RunOutcome(0, known.plan, run, ())

    def _named(self, run, work):
        """Like `App`, set the run on an error if any step had started."""
        try:
            work()
        except OrchestratorError as err:
            if self.world.read(run).history:
                err.run = run
            raise

    def peers(self, *names):
        """Members of etcd on these control plane nodes, as a record has them."""
        machines = self.site.machines
        return tuple(
            Peer(id=f"{n}", name=name, peer_urls=(f"https://{machines[name].address}:2380",))
            for n, name in enumerate(names, start=1)
        )

    def staged(self):
        """Return the names of the staged files."""
        return sorted(path.name for path in (self.site.kept / "staging").glob("*"))

    def library(self, *names, **reading):
        return library.Repository(self.app, [self.url(name) for name in names or ("a",)], **reading)

    def told(self):
        [found] = read_backups(self.metrics)
        return found


def good(directory):
    """Names of the snapshots of a directory whose files are all there as recorded.

    This does not use the code under test, so it can be called after each effect.
    """
    found = []
    for path in sorted(directory.glob("*.json")) if directory.is_dir() else ():
        record = json.loads(path.read_bytes())
        parts = [part for part in (record["data"], record["recovery"]) if part]
        files = [directory / part["file"] for part in parts]
        if all(
            file.is_file() and hashlib.sha256(file.read_bytes()).hexdigest() == part["sha256"]
            for file, part in zip(files, parts, strict=True)
        ):
            found.append(record["name"])
    return found
