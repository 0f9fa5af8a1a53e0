"""The forecast next to what the real scheduler, controllers and eviction API do, in generated clusters."""

import itertools
import random
import time
from collections import Counter, defaultdict
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace

import msgspec
import pytest

from lab.api import objects
from lab.api.client import Client
from orchestrator.engine.clock import SystemClock
from orchestrator.engine.events import NullSink
from orchestrator.kube.cluster import ApiReader
from orchestrator.kube.session import connect
from orchestrator.maintenance.drain.forecast import drains, plan
from orchestrator.maintenance.drain.forecast.facts import Verdict
from orchestrator.maintenance.drain.forecast.survey import read_facts
from tests.api.command import Command
from tests.api.generated_clusters import CLUSTER, generate
from tests.conftest import control_plane
from tests.fakes.forecasts import DEFAULTS

pytestmark = pytest.mark.api

#: As kubectl drains.
EVICTING = msgspec.structs.replace(DEFAULTS, move_first="never", replacement_timeout_s=0.0)


class SideBySide:
    """Generated clusters in one control plane."""

    def __init__(self, plane, client, clusters):
        self.client = client
        self.clusters = clusters
        self._session = connect(str(plane.kubeconfig), None)
        self._places = {(each.name, app): nodes for each in clusters for app, nodes in each.places.items()}
        made = (each for cluster in clusters for each in cluster.controllers)
        ordered = (each["metadata"] for each in made if each["spec"].get("podManagementPolicy") == "OrderedReady")
        self._ordered = {(each["namespace"], each["name"]) for each in ordered}
        self._numbers = itertools.count()

    @property
    def reader(self):
        return ApiReader(self._session, SystemClock(), NullSink(), chunk_size=0)

    def create(self):
        """Each pod runs where the generator wants it, so that a seed always gives the same cluster."""
        client, clusters = self.client, self.clusters
        client.create(*(made for c in clusters for made in (objects.namespace(c.name), *c.volumes, *c.nodes)))
        for cluster in clusters:
            objects.ensure_account(client, cluster.name)
        client.create(*(claim for cluster in clusters for claim in cluster.claims))
        client.create(*(made for cluster in clusters for made in cluster.controllers))
        self._wait("the pods to run", self._bind)
        self._wait("the claims", self._bound)
        for cluster in clusters:
            for node in cluster.nodes:
                labelled = {"metadata": {"labels": {CLUSTER: cluster.name}}}
                client.patch(f"/api/v1/nodes/{node['metadata']['name']}", labelled)
        self._show_nodes()
        self._settled()

    def _bound(self):
        """Return whether all claims are bound. The controller looks at the others again if they change, or in 15 s."""
        claims = self.client.get("/api/v1/persistentvolumeclaims")["items"]
        waiting = [claim for claim in claims if claim["status"]["phase"] != "Bound"]
        for claim in waiting:
            path = "/api/v1/namespaces/{namespace}/persistentvolumeclaims/{name}".format(**claim["metadata"])
            self.client.patch(path, {"metadata": {"annotations": {"touched": str(next(self._numbers))}}})
        return not waiting

    def _bind(self):
        """Bind the pods that are there, and return whether all are ready."""
        pods, bindings = self._pods(), []
        for (namespace, app), nodes in self._places.items():
            free = Counter(nodes) - Counter(pod.node for pod in pods[namespace, app])
            waiting = [pod for pod in pods[namespace, app] if not pod.node]
            for pod, node in zip(waiting, free.elements(), strict=False):
                own = nodes[int(pod.name.rpartition("-")[2])] if pod.controller.kind == "StatefulSet" else node
                metadata = {"name": pod.name, "namespace": namespace}
                bindings.append({"apiVersion": "v1", "kind": "Binding", "metadata": metadata, "target": {"name": own}})
        self.client.create(*bindings)
        return all(sum(pod.ready for pod in pods[key]) == len(nodes) for key, nodes in self._places.items())

    def _show_nodes(self):
        """Wait until the scheduler knows the nodes as they are: it then places a pod on one that came later."""

        def tainted():
            own = (
                (n, [t.key for t in n.taints if t.key.startswith("node.kubernetes.io/")]) for n in self.reader.nodes()
            )
            return all(n.ready and keys == ["node.kubernetes.io/unschedulable"] * n.unschedulable for n, keys in own)

        self._wait("the taints of the nodes", tainted)
        name = f"barrier-{next(self._numbers)}"
        spec = {"nodeSelector": {"kubernetes.io/hostname": name}, "tolerations": [{"operator": "Exists"}]}
        self.client.create(objects.node(name))
        self.client.create(objects.pod(name, "", spec=spec))
        self.client.wait(
            name, lambda: self.client.get(f"/api/v1/namespaces/default/pods/{name}")["spec"].get("nodeName")
        )

    def forecasts(self, flags):
        reader = self.reader
        facts = read_facts(reader, time.time(), drained=(), removed=True)
        found = []
        for cluster in self.clusters:
            nodes = tuple(node for node in facts.nodes if node.labels.get(CLUSTER) == cluster.name)
            own = replace(facts, nodes=nodes, pods=tuple(pod for pod in facts.pods if pod.namespace == cluster.name))
            found.append(drains.forecast(own, plan.drain_stages([node] for node in cluster.drained), flags))
        return found

    def cordon(self):
        for node in (node for cluster in self.clusters for node in cluster.drained):
            self.client.patch(f"/api/v1/nodes/{node}", {"spec": {"unschedulable": True}})
        self._show_nodes()

    def evict(self, nodes, clusters):
        """Evict the pods of the nodes until PDBs allow no more, and no new pod of these clusters finds a node."""
        pods, busy = self._settled(), {cluster.name for cluster in clusters}
        while busy:
            before, leaving = {(pod.namespace, pod.uid) for pod in pods if pod.node}, defaultdict(list)
            for pod in random.Random(len(before)).sample(pods, len(pods)):
                # Pods without a node go, too: what the scheduler says of their successors is not out of date.
                if pod.namespace in busy and (pod.node in nodes or not pod.node):
                    leaving[pod.namespace].append(pod)
            with ThreadPoolExecutor(8) as pool:
                gone = {uid for uids in pool.map(self._evict, leaving.values()) for uid in uids}
            pods = self._settled(gone)
            busy = {namespace for namespace, _ in before ^ {(pod.namespace, pod.uid) for pod in pods if pod.node}}

    def _evict(self, pods):
        gone = []
        for pod in pods:
            eviction = {"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": pod.name}}
            path = f"/api/v1/namespaces/{pod.namespace}/pods/{pod.name}/eviction"
            status, answer = self.client.attempt("POST", path, eviction)
            assert status in (201, 429), answer
            gone += [pod.uid] * (status == 201)
        return gone

    def _settled(self, gone=frozenset()):
        """Wait until each pod is ready or has no node that fits, and the PDBs know. Return the pods."""
        pods = {}

        def settled():
            pods.update(self._pods())
            for key, nodes in self._places.items():
                unfit = [pod for pod in pods[key] if not pod.node and pod.waiting_reason == "Unschedulable"]
                ready = [pod for pod in pods[key] if pod.ready and pod.deleting_since is None]
                # A StatefulSet creates no further pods while one is not ready.
                ordered = unfit and key in self._ordered
                complete = len(pods[key]) == len(nodes) or ordered
                if not complete or len(ready) + len(unfit) < len(pods[key]) or any(p.uid in gone for p in pods[key]):
                    return False
            return all([self._counted(each, pods[each.namespace, each.name]) for each in self.reader.budgets()])  # noqa: C419

        self._wait("the scheduler and the controllers", settled)
        return [pod for own in pods.values() for pod in own]

    def _counted(self, budget, pods):
        if budget.disrupted:
            # Simulated pods end so quickly that the controller may take a new pod of a StatefulSet for the evicted one,
            # for two minutes. Source: `pkg/controller/disruption`, buildDisruptedPodMap.
            path = f"/apis/policy/v1/namespaces/{budget.namespace}/poddisruptionbudgets/{budget.name}/status"
            self.client.patch(path, {"status": {"disruptedPods": None}})
        ready = sum(pod.ready for pod in pods)
        numbers = budget.healthy == ready and budget.allowed == max(0, ready - budget.needed)
        return budget.observed and budget.expected and not budget.disrupted and numbers

    def _pods(self):
        found = {key: [] for key in self._places}
        for pod in self.reader.pods():
            found.get((pod.namespace, pod.labels.get("app")), []).append(pod)
        return found

    def _wait(self, what, ready):
        self.client.wait(what, ready, timeout_s=300, pause_s=0.3)

    def landed(self):
        """The workloads that have all their pods, and none on a drained node."""
        drained, pods = {node for cluster in self.clusters for node in cluster.drained}, self._pods()
        return {
            "/".join(key)
            for key, nodes in self._places.items()
            if sum(pod.ready and pod.node not in drained for pod in pods[key]) == len(nodes)
        }


@pytest.fixture
def side_by_side(tmp_path):
    """Creates clusters in a control plane of their own, which is quicker than to remove them afterwards."""
    with control_plane(tmp_path) as plane, Client(plane) as client:

        def create(clusters):
            made = SideBySide(plane, client, clusters)
            made.create()
            return made, Command(plane.kubeconfig, tmp_path)

        yield create


def compare(forecasts, landed):
    """Check the forecasts against what happened. Return how often each verdict met each outcome."""
    counts, wrong = Counter(), []
    for forecast in forecasts:
        for each in forecast.applications:
            verdict, lands = each.worst_impact.verdict, each.name in landed
            should = verdict is not Verdict.BLOCKED and not any(impact.pending for impact in each.impacts)
            counts[verdict.value, lands] += 1
            if verdict is not Verdict.UNKNOWN and lands != should:
                wrong.append(f"{each.name}: {verdict}: {each.worst_impact.why}; landed: {lands}")
        if forecast.refused and all(each.name in landed for each in forecast.applications):
            wrong.append(f"{forecast.nodes}: refused, and all landed")
    for (verdict, lands), number in sorted(counts.items()):
        print(f"{number:4} {verdict}: {'landed' if lands else 'did not land'}")  # noqa: T201  for docs/reference/measurements.md
    assert not wrong, "\n".join(wrong)
    return counts


def batches(first, last):
    return [pytest.param(range(n, n + 50), marks=pytest.mark.lab_full, id=str(n)) for n in range(first, last, 50)]


@pytest.mark.parametrize("seeds", [pytest.param(range(16), id="sample"), *batches(100, 300)])
def test_pods_forecast_to_move_are_scheduled_and_those_forecast_never_are_not(side_by_side, seeds):
    world, _ = side_by_side([generate(seed) for seed in seeds])
    forecasts = world.forecasts(EVICTING)

    world.cordon()
    for turn in range(2):
        clusters = [cluster for cluster in world.clusters if len(cluster.drained) > turn]
        world.evict({cluster.drained[turn] for cluster in clusters}, clusters)

    counts = compare(forecasts, world.landed())
    assert min(counts["never", False], counts["moves", True]) > counts.total() / 6
    assert counts["unknown", False] + counts["unknown", True] < counts.total() / 6


@pytest.mark.parametrize("seeds", batches(300, 400))
def test_forecast_matches_scheduler_with_move_first(side_by_side, seeds):
    clusters = [generate(seed) for seed in seeds]
    for cluster in clusters:
        del cluster.drained[1:]  # a drain that fails does not continue with the next node
    world, orchestrator = side_by_side(clusters)
    forecasts = world.forecasts(DEFAULTS)

    world.cordon()
    flags = ("--max-unavailable", "100%", "--despite", "never", "--timeout", "150s", "--yes")
    orchestrator("drain", *(cluster.drained[0] for cluster in clusters), *flags, code=30, timeout_s=600)
    world.evict(set(), clusters)

    compare(forecasts, world.landed())
