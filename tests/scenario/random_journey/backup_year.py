"""A year of backups from cron: two clusters with the same name share a directory and a bucket, and things go wrong.

The model only knows the stored bytes and what the year did to them. It imports no code of the program.
"""

import json
import random
from contextlib import contextmanager
from dataclasses import dataclass

import pytest

from tests.fakes.disk import with_flipped_bit
from tests.fakes.s3 import FakeS3, error
from tests.fakes.simulation import Simulation, kubeadm_cluster

HOUR_S = 3600
MAX_AGE_S = 26 * HOUR_S
FAILED, WOULD_CHANGE = 40, 3
POLICIES = ("last=1", "last=2", "daily=3,weekly=2", "max-age=10d", "last=3,max-size=1B")


@contextmanager
def backup_year_of(seed, home):
    """Yield the year of a seed. An error gets a note with the steps and the last screen."""
    with pytest.MonkeyPatch.context() as environment, FakeS3() as bucket:
        environment.setenv("AWS_ACCESS_KEY_ID", "key")
        environment.setenv("AWS_SECRET_ACCESS_KEY", "secret")
        year = BackupYear(home, bucket, environment, random.Random(seed))
        try:
            yield year
        except Exception as err:
            err.add_note("\n".join([year.screen, f"The steps of seed {seed}:", *year.steps]))
            raise


@dataclass(frozen=True)
class Copy:
    """A snapshot at one destination."""

    place: str  # `disk` or `bucket`
    name: str
    file: str
    cluster: str
    at: float  # according to the clock at that time


class BackupYear:
    def __init__(self, home, bucket, environment, rng):
        self.bucket, self.rng, self._environment = bucket, rng, environment
        self.is_bucket_denied = False  # as after a key has expired
        bucket.refuse = lambda _request: self.is_bucket_denied and error(403, "AccessDenied")
        self.disk, self.metrics = home / "disk", home / "etcd.prom"
        self.disk.mkdir()
        self.clusters = {}
        for name in ("prod", "test"):
            site = kubeadm_cluster(days=(-2000, 2000), ca_days=(-3000, 3000))
            site.revision += 1_000_000 * len(self.clusters)
            self.clusters[name] = Simulation(site, home / name, environment)
        self.policy = rng.choice(POLICIES)
        self.known, self.flipped, self.failed_drills = set(), set(), set()
        self.clock_error_s = 0.0
        self.steps, self.screen = [], ""

    def travel(self, events):
        for name in self.clusters:
            self.back_up(name)
        for _ in range(events):
            name = self.rng.choice(("prod", "prod", "test"))
            self.rng.choices(list(WEIGHTS), WEIGHTS.values())[0](self, name)
            self.pass_hours(self.rng.choice((0.1, 0.1, 6, 6, 20, 24 * 45)))
        for name in self.clusters:
            self.monitor(name)
            self.restore(name)

    # ---- the model --------------------------------------------------------------------------------------------------

    def now(self):
        return self.clusters["prod"].site.wall()

    def files(self, place):
        if place == "bucket":
            return self.bucket.objects
        return {path.name: path.read_bytes() for path in self.disk.iterdir() if path.is_file()}

    def copies(self, cluster):
        """Return the copies that still exist, newest first."""
        files = {place: self.files(place) for place in ("disk", "bucket")}
        own = (copy for copy in self.known if copy.cluster == cluster)
        stored = (copy for copy in own if {copy.file, f"{copy.name}.json"} <= files[copy.place].keys())
        return sorted(stored, key=lambda copy: (-copy.at, copy.place))

    def is_good(self, copy):
        is_archived = copy.place == "bucket" and {copy.file, f"{copy.name}.json"} & self.bucket.archived
        return not is_archived and copy not in self.flipped and copy.name not in self.failed_drills

    def is_usable(self, copy):
        return self.is_good(copy) and not (copy.place == "bucket" and self.is_bucket_denied)

    def run(self, cluster, line, flag="--from"):
        """Run a command on both destinations. No command may cost a cluster its last good copy at one of them."""
        simulation = self.clusters[cluster]
        self._environment.setenv("KUBECONFIG", str(simulation.kubeconfig))
        simulation.use_machine("state")
        before = {name: self.copies(name) for name in self.clusters}
        started_at = self.now()

        output = simulation.run(*line.split(), flag, self.disk, flag, self.bucket.destination, code=None)

        self.steps.append(f"{cluster} $ orchestrator {line}  # exit code {output.code}")
        self.screen = output.err + output.out
        self.pass_hours(0.001)
        self._learn_new_copies(cluster)
        assert output.code != 1, "the program crashed"
        for name, earlier in before.items():
            remaining = self.copies(name)
            had, has = ({copy.place for copy in copies if self.is_good(copy)} for copies in (earlier, remaining))
            assert had <= has, f"the last good copy of {name} is gone from {had - has}"
            deleted = set(earlier) - set(remaining)
            assert all(copy.at <= started_at + HOUR_S for copy in deleted), "a clock that jumped back has cost a copy"
            assert not deleted or name == cluster or "prune" in line, f"a backup of {cluster} deleted one of {name}"
        return output

    def _learn_new_copies(self, cluster):
        for place in ("disk", "bucket"):
            names = {copy.name for copy in self.known if copy.place == place}
            for file, content in self.files(place).items():
                if file.endswith(".json") and file.removesuffix(".json") not in names:
                    record = json.loads(content)
                    self.known.add(Copy(place, record["name"], record["data"]["file"], cluster, record["at"]))
                    if "drill" in self.clusters[cluster].site.machines["cp-1"].faults:
                        self.failed_drills.add(record["name"])

    def pass_hours(self, hours):
        """Let time pass, and bring both clusters to the same time."""
        sites = [simulation.site for simulation in self.clusters.values()]
        end = max(site.wall() for site in sites) + hours * HOUR_S
        for site in sites:
            site.pass_days((end - site.wall()) / (24 * HOUR_S))
            site.revision += 1
        if hours >= 0.1:
            self.steps.append(f"  {hours} hours pass")

    # ---- commands ---------------------------------------------------------------------------------------------------

    def back_up(self, cluster):
        host = self.clusters[cluster].site.machines["cp-1"]
        host.faults |= self.rng.choices(({}, {"drill": "loses"}, {"snapshot": "refuses"}), (8, 1, 1))[0]
        others = self._series(but=cluster)

        line = f"etcd backup -q --scheduled --drill --keep {self.policy} --metrics-file {self.metrics}"
        code = self.run(cluster, line, "--to").code

        must_fail = bool(host.faults) or self.is_bucket_denied
        may_fail = must_fail or self.bucket.locked or self.bucket.archived
        assert may_fail if code else not must_fail, f"the backup exited with {code}"
        assert self._series(but=cluster) == others, "the backup has changed the other cluster's metrics"
        results = [line[-1] for line in self._series() - others if "last_attempt_success{" in line]
        assert results == ["0" if code else "1"], "the metrics contradict the exit code"
        host.faults.clear()

    def _series(self, but=None):
        lines = self.metrics.read_text().splitlines() if self.metrics.exists() else []
        label = f'ca="{self.clusters[but].site.ca_sha256[:8]}"' if but else None
        return {line for line in lines if not line.startswith("#") and not (label and label in line)}

    def monitor(self, cluster):
        """Run the check of the backup guide. It may report damage although an older copy is recent enough."""
        recent = [copy for copy in self.copies(cluster) if 0 <= self.now() - copy.at <= MAX_AGE_S]
        is_protected = {copy.place for copy in recent if self.is_usable(copy)} == {"disk", "bucket"}

        code = self.run(cluster, f"etcd list -q --max-age 26h --kubeconfig {self.clusters[cluster].kubeconfig}").code

        if not is_protected:
            assert code == FAILED, "the check has passed without a good, recent copy at each destination"
        elif all(self.is_usable(copy) or copy.name in self.failed_drills for copy in recent):
            assert code == 0, "a false alarm"

    def prune(self, cluster):
        self.run(cluster, f"etcd prune --keep {self.rng.choice(POLICIES)}")

    def verify(self, cluster):
        self.run(cluster, "etcd verify last")

    def restore(self, cluster):
        """`last` gives the newest good snapshot, unless it meets a bad one first. Then the name has to work."""
        copies = self.copies(cluster)
        usable = [copy for copy in copies if self.is_usable(copy)]
        if not usable:
            return
        wanted = next((copy for copy in usable if copy.at <= self.now()), usable[0])
        rivals = [
            copy for copy in copies if copy.name != wanted.name and (copy.at > wanted.at or wanted.at > self.now())
        ]

        code = self.run(cluster, "etcd restore last --dry-run").code

        if code != WOULD_CHANGE or f"restore etcd from {wanted.name}" not in self.screen:
            unusable = {copy.name for copy in rivals} - {copy.name for copy in usable} - self.failed_drills
            assert unusable or (wanted.at > self.now() and rivals), f"`last` is not {wanted.name}"
            code = self.run(cluster, f"etcd restore {wanted.name} --dry-run").code
            assert code == WOULD_CHANGE, f"{wanted.name} cannot be restored"

    # ---- what goes wrong --------------------------------------------------------------------------------------------

    def _pick(self, cluster, places=("disk", "bucket")):
        """Return one of the newest copies, because those matter most; None without any."""
        copies = [copy for copy in self.copies(cluster) if copy.place in places and copy not in self.flipped]
        return self.rng.choice(copies[:3]) if copies else None

    def flip_a_bit(self, cluster):
        if not (copy := self._pick(cluster)):
            return
        content = self.files(copy.place)[copy.file]
        content = with_flipped_bit(content, at=self.rng.randrange(len(content)))
        if copy.place == "disk":
            (self.disk / copy.file).write_bytes(content)
        else:
            self.bucket.objects[copy.file] = content
        self.flipped.add(copy)
        self.steps.append(f"  a bit flips in {copy.file} ({copy.place})")
        self.rng.choice((self.monitor, self.prune, self.restore, self.back_up))(cluster)

    def archive(self, cluster):
        if copy := self._pick(cluster, ["bucket"]):
            file = self.rng.choice((copy.file, f"{copy.name}.json"))
            self.bucket.archived.add(file)
            self.steps.append(f"  {file} is archived")

    def lock(self, cluster):
        if copy := self._pick(cluster, ["bucket"]):
            self.bucket.locked |= {copy.file, f"{copy.name}.json"}
            self.steps.append(f"  {copy.name} is locked")

    def lose_the_bucket_for_days(self, cluster):
        self.steps.append("  the bucket denies access")
        self.is_bucket_denied = True
        for _ in range(3):
            self.back_up(cluster)
            self.rng.choice((self.monitor, self.restore, self.prune))(cluster)
            self.pass_hours(20)
        self.is_bucket_denied = False
        self.steps.append("  the bucket is back")
        self.monitor(cluster)

    def jump_the_clock(self, cluster):
        """Set it wrong, or else right again."""
        step_s = -self.clock_error_s or self.rng.choice((-400, -2, 2, 400)) * 24 * HOUR_S
        self.clock_error_s += step_s
        for simulation in self.clusters.values():
            simulation.site.clock.step_wall(step_s)
        self.steps.append(f"  the clock jumps by {step_s / HOUR_S:.0f} hours")


WEIGHTS = {
    BackupYear.back_up: 9,
    BackupYear.monitor: 4,
    BackupYear.prune: 2,
    BackupYear.verify: 1,
    BackupYear.restore: 2,
    BackupYear.flip_a_bit: 3,
    BackupYear.archive: 1,
    BackupYear.lock: 1,
    BackupYear.lose_the_bucket_for_days: 1,
    BackupYear.jump_the_clock: 2,
}
