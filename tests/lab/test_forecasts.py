"""Drains of generated workloads on real nodes: what `forecast` said, next to what happened.

`pytest -s` prints a line for each workload, and a summary. FORECAST_SEEDS=7,12 repeats
single drains.
"""

import json
import os
import random
import statistics
import subprocess
import threading
import time
from collections import Counter
from contextlib import contextmanager
from dataclasses import dataclass
from itertools import pairwise

import pytest

from tests.lab.real import (
    WORKER,
    WORKER2,
    budget,
    claimed,
    controller,
    disk_of,
    has_failed,
    job,
    mounting,
    pod,
    rather_on,
    ready,
    serving,
    until,
)

pytestmark = [pytest.mark.lab, pytest.mark.lab_full]
SEEDS = [int(seed) for seed in os.environ.get("FORECAST_SEEDS", "").split(",") if seed] or range(1, 51)
APPLICATIONS = 3
FLAGS = ("--despite", "never,lost", "--force")
#: Of a drain with a "never". A pod that cannot move first is evicted after 15 s.
SHORT_TIMEOUT = "20s"
TIMED_OUT = 30
HOSTNAME = "kubernetes.io/hostname"
#: How often each is drawn.
KINDS = {"Deployment": 6, "Recreate": 4, "StatefulSet": 4, "Job": 1, "Job without retry": 1, "Pod": 1}
RULES = {"": 8, "anti-affinity": 2, "spread": 2, "spread with Honor": 2, "local volume": 2, "tolerates the cordon": 2}
BUDGETS = {"": 6, "one may go": 5, "none may go": 1}


# ---- what runs there ------------------------------------------------------------------------------------------------


@dataclass(frozen=True)
class Generated:
    """A workload with at least one pod on the node that is drained."""

    name: str
    kind: str
    replicas: int = 1
    rule: str = ""
    budget: str = ""
    together: bool = True  # its pods prefer that node; else they prefer different nodes

    def __str__(self):
        words = (f"{self.kind} of {self.replicas}", self.rule, self.budget and f"budget: {self.budget}")
        return ", ".join(filter(None, words))

    def objects(self, namespace, node):
        spec = self._pod_spec(node)
        if self.rule == "local volume":
            yield from claimed(namespace, self.name, disk_of(node))
        if self.budget:
            yield budget(self.name, self.replicas - (self.budget == "one may go"))
        if self.kind == "Pod":
            yield pod(self.name, spec)
        elif self.kind.startswith("Job"):
            yield job(self.name, spec, backoffLimit=3 if self.kind == "Job" else 0)
        elif self.kind == "StatefulSet":
            yield controller("StatefulSet", self.name, spec, replicas=self.replicas, serviceName="none")
        else:
            strategy = {"type": "Recreate" if self.kind == "Recreate" else "RollingUpdate"}
            yield controller("Deployment", self.name, spec, replicas=self.replicas, strategy=strategy)

    def _pod_spec(self, node):
        own = {"topologyKey": HOSTNAME, "labelSelector": {"matchLabels": {"app": self.name}}}
        spread = {**own, "maxSkew": 1, "whenUnsatisfiable": "DoNotSchedule"}
        apart = {"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [own]}}
        soft = {"topologySpreadConstraints": [{**spread, "whenUnsatisfiable": "ScheduleAnyway"}]}
        # A Job whose pod exits with code 0 when it is terminated may count as complete.
        server = serving(self.name, ending="exit 143;")
        spec = {**server, **({"affinity": rather_on(node)} if self.together else soft)}
        rules = {
            "anti-affinity": {"affinity": {**rather_on(node), **apart}},
            "spread": {"topologySpreadConstraints": [spread]},
            "spread with Honor": {"topologySpreadConstraints": [{**spread, "nodeTaintsPolicy": "Honor"}]},
            "local volume": mounting(spec, self.name),
            "tolerates the cordon": {
                "tolerations": [{"key": "node.kubernetes.io/unschedulable", "operator": "Exists"}]
            },
        }
        return {**spec, **rules.get(self.rule, {})}


def generate(seed):
    """The workloads of one drain."""
    chance = random.Random(seed)

    def draw(weights):
        return chance.choices([*weights], [*weights.values()])[0]

    for letter in "abcdefgh"[:APPLICATIONS]:
        name, kind = f"app-{seed}{letter}", draw(KINDS)
        if kind == "Pod" or kind.startswith("Job"):
            yield Generated(name, kind)
            continue
        rule = draw(RULES)
        # Two workers take two pods that keep apart. The control plane counts as an empty place for a spread.
        most = {"local volume": 1, "": 3, "spread with Honor": 3}.get(rule, 2)
        replicas = chance.randint(1, most)
        together = replicas == 1 or rule == "tolerates the cordon" or (replicas == 2 and chance.random() < 0.5)
        yield Generated(name, kind, replicas, rule, draw(BUDGETS), together)


# ---- what becomes of it ---------------------------------------------------------------------------------------------


def serves(each):
    return ready(each) and "deletionTimestamp" not in each["metadata"]


def fits_nowhere(each):
    return any(condition.get("reason") == "Unschedulable" for condition in each["status"].get("conditions", ()))


class Watch:
    """The pods of a namespace, after each change."""

    def __init__(self, lines):
        self.history = [(time.monotonic(), {})]
        self._lines = lines

    def follow(self):
        for line in self._lines:
            if line.endswith("\n"):  # the last one may be cut off
                event, pods = json.loads(line), dict(self.history[-1][1])
                uid = event["object"]["metadata"]["uid"]
                pods[uid] = event["object"]
                if event["type"] == "DELETED":
                    del pods[uid]
                self.history.append((time.monotonic(), pods))

    def pods(self, app, at=-1):
        """Uid -> pod of a workload, now or at a place of the history."""
        return {uid: p for uid, p in self.history[at][1].items() if p["metadata"]["labels"]["app"] == app.name}

    def serving(self, app, at=-1):
        return sum(map(serves, self.pods(app, at).values()))

    def whole(self, app):
        return self.serving(app) == len(self.pods(app)) == app.replicas


@contextmanager
def watching(place):
    argv = place.real.argv("get", "--raw", f"/api/v1/namespaces/{place.name}/pods?watch=1")
    with subprocess.Popen(argv, stdout=subprocess.PIPE, text=True) as process:
        watch = Watch(process.stdout)
        reader = threading.Thread(target=watch.follow)
        reader.start()
        try:
            yield watch
        finally:
            process.kill()
            reader.join()


@dataclass(frozen=True)
class Outcome:
    """What happened to a workload."""

    verdict: str
    there: int  # its pods on the node before the drain
    least_ready: int
    gap_s: float | None  # how long each of these pods was missing; None unless all were replaced
    end: str


class Drain:
    """The drain of one node, as seen by the pod watch."""

    def __init__(self, place, watch, node):
        self._place, self._watch, self._node = place, watch, node
        self._start = len(watch.history) - 1

    def _on_node(self, app, at=-1):
        return {uid for uid, each in self._watch.pods(app, at).items() if each["spec"].get("nodeName") == self._node}

    def kept(self, app):
        """The pods that have not left."""
        return self._on_node(app, self._start) & self._on_node(app)

    def _lost(self, app):
        if self._watch.pods(app):
            return False
        return app.kind == "Pod" or (app.kind.startswith("Job") and has_failed(self._place.read("job", app.name)))

    def at_rest(self, app):
        """Whether nothing more will happen while the node is cordoned."""
        pods = self._watch.pods(app).values()
        if not all(serves(each) or fits_nowhere(each) for each in pods):
            return False
        return self._watch.whole(app) or any(map(fits_nowhere, pods)) or self._lost(app)

    def outcome(self, app):
        watch, there = self._watch, len(self._on_node(app, self._start))
        counts = [(watch.history[at][0], watch.serving(app, at)) for at in range(self._start, len(watch.history))]
        least = min(number for _, number in counts)
        if self._lost(app):
            return Outcome("lost", there, least, None, "gone" if app.kind == "Pod" else "the Job failed")
        if kept := self.kept(app):
            return Outcome("never", there, least, None, f"{len(kept)} not evicted")
        if pending := sum(map(fits_nowhere, watch.pods(app).values())):
            # Such workloads are made to wait for their node. `compare` sees that they are whole when it is back.
            waits = app.rule == "local volume" or (app.rule in ("anti-affinity", "spread") and least > 0)
            return Outcome("down meanwhile" if waits else "never", there, least, None, f"{pending} pending")
        missing_s = sum((end - start) * max(0, app.replicas - n) for (start, n), (end, _) in pairwise(counts))
        if self._on_node(app):
            return Outcome("stays", there, least, missing_s / there, "on the node again")
        verdict = "moves" if least or app.kind == "Job" else "down meanwhile"
        return Outcome(verdict, there, least, missing_s / there, "ready elsewhere")


def deploy(place, watch, apps, node):
    """Create the workloads, and wait until they are whole, their PDBs know it, and earlier pods are gone."""

    def counted():
        found = place.read("poddisruptionbudgets")["items"]
        healthy = {each["metadata"]["name"]: each["status"]["currentHealthy"] for each in found}
        return healthy == {app.name: app.replicas for app in apps if app.budget}

    place.create(*(each for app in apps for each in app.objects(place.name, node)))
    pods = sum(app.replicas for app in apps)
    until("the applications to be whole", lambda: all(map(watch.whole, apps)) and len(watch.history[-1][1]) == pods)
    until("the PDBs to count their pods", counted)


def remove(place):
    place.kubectl("delete", "deployments,statefulsets,jobs,poddisruptionbudgets,pods", "--all", "--wait=false")


def compare(place, orchestrator, seed, node):
    """Forecast one drain and run it. Return a row for each workload."""
    apps = list(generate(seed))
    with watching(place) as watch:
        deploy(place, watch, apps, node)
        found = orchestrator.json("forecast", node, *FLAGS)["applications"]
        said = {each["name"]: each for each in found if each["namespace"] == place.name}
        never = {name for name, each in said.items() if each["verdict"] == "never"}
        drain = Drain(place, watch, node)
        timeout = SHORT_TIMEOUT if never else "2m"
        code = orchestrator.start("drain", node, "--ignore-daemonsets", *FLAGS, "--timeout", timeout).wait()
        if code == TIMED_OUT and any(drain.kept(app) for app in apps if app.name not in never):
            code = orchestrator.start("resume", "last").wait()  # the short time was not meant for these
        assert code in (0, TIMED_OUT), orchestrator.stderr
        until("the applications to come to rest", lambda: all(map(drain.at_rest, apps)))
        rows = [Row(seed, app, said.get(app.name), drain.outcome(app)) for app in apps]
        orchestrator("uncordon", node)
        down = [row.app for row in rows if row.outcome.verdict == "down meanwhile"]
        until("the applications that were down to be back", lambda: all(map(watch.whole, down)))
    remove(place)
    until("the node to take pods", lambda: not place.real.node(node)["spec"].get("taints"))
    return [row for row in rows if row.said or row.outcome.there]


# ---- side by side ---------------------------------------------------------------------------------------------------


def show(*lines):
    print(*lines, sep="\n", flush=True)  # noqa: T201 - shown by `pytest -s`


def seconds(value):
    return "-" if value is None else f"{value:.1f}"


@dataclass(frozen=True)
class Row:
    """A workload, its forecast and its outcome."""

    seed: int
    app: Generated
    said: dict
    outcome: Outcome

    FORM = "{:<6}{:<65}{:<7}{:<16}{:<7}{:<16}{:<7}{:<13}{:<19}{}"
    HEAD = FORM.format("DRAIN", "APPLICATION", "THERE", "SAID", "GAP S", "HAPPENED", "GAP S", "LEAST READY", "END", "")

    @property
    def agrees(self):
        """The verdict and the number of pods are right, and no pod was missing where nobody was to notice."""
        said, seen = self.said, self.outcome
        noticed = said["gapSeconds"] == 0 and seen.least_ready < self.app.replicas
        return (said["verdict"], len(said["pods"])) == (seen.verdict, seen.there) and not noticed

    def __str__(self):
        said, seen = self.said, self.outcome
        return self.FORM.format(
            self.seed, str(self.app), seen.there, said["verdict"], seconds(said["gapSeconds"]), seen.verdict,
            seconds(seen.gap_s), seen.least_ready, seen.end, "" if self.agrees else f"DIFFERS: {said['why']}",
        ).rstrip()  # fmt: skip


def summary(rows):
    """A line for each verdict: what happened, and by how much the real gaps were longer than the said ones."""
    groups = {}
    for row in rows:
        groups.setdefault(row.said["verdict"] + ", unnoticed" * (row.said["gapSeconds"] == 0), []).append(row)
    yield "| said | applications | happened | gap said, median s | gap seen, median s | seen minus said, s |"
    yield "| --- | --- | --- | --- | --- | --- |"
    for verdict, own in sorted(groups.items()):
        happened = ", ".join(f"{n} {seen}" for seen, n in Counter(row.outcome.verdict for row in own).most_common())
        gaps = [gap for row in own if None not in (gap := (row.said["gapSeconds"], row.outcome.gap_s))]
        medians = [seconds(statistics.median(each)) for each in zip(*gaps, strict=True)] or ["-", "-"]
        errors = sorted(seen - said for said, seen in gaps)
        span = f"{errors[0]:+.1f} to {errors[-1]:+.1f}, median {statistics.median(errors):+.1f}" if gaps else "-"
        yield f"| {verdict} | {len(own)} | {happened} | {' | '.join(medians)} | {span} |"


@pytest.fixture
def tidied(real, place):
    """The namespace. Afterwards it is empty, its volumes are gone, and both workers take pods."""
    yield place
    real.kubectl("uncordon", WORKER, WORKER2)
    remove(place)
    place.kubectl("delete", "persistentvolumeclaims", "--all")
    if volumes := [app.name for seed in SEEDS for app in generate(seed) if app.rule == "local volume"]:
        real.kubectl("delete", "persistentvolumes", *volumes, "--ignore-not-found")


def test_forecast_of_each_workload_comes_true(tidied, orchestrator):
    rows = []
    show("", Row.HEAD.rstrip())

    for seed in SEEDS:
        found = compare(tidied, orchestrator, seed, (WORKER, WORKER2)[seed % 2])
        show(*found)
        rows += found

    show("", *summary(rows))
    assert [str(row) for row in rows if not row.agrees] == []
