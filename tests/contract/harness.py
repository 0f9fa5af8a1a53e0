"""What a contract needs besides the implementation under test: a cluster to fill, and other actors in it.

To test another implementation, add a line to HARNESSES.
"""

import itertools
from contextlib import contextmanager
from typing import Protocol

import pytest

from orchestrator.engine.parallel import TaskFailed, Workers
from orchestrator.kube.model import PersistentVolume, Webhook
from orchestrator.kube.selectors import Requirement, Selector
from tests.api.harness import real
from tests.fakes.cluster import FakeCluster
from tests.fakes.lease import FakeLeases
from tests.fakes.records import FakeRecords
from tests.fakes.time import FakeClock

#: Long enough for a real cluster on a busy machine.
RETRY_TIMEOUT_S = 120.0


class Harness(Protocol):
    """A cluster of its own or a corner of one, with what administrators, kubelets and controllers do in it.

    Attributes:
        writer: The KubeWriter under test.
        records: The RecordStore under test, which is empty at first.
        leases: The LeaseStore under test; there is no lease when a test begins.
        namespace: Where the pods and PDBs of this test are.
    """

    @property
    def reader(self):
        """Return a new KubeReader with an empty cache."""
        ...

    def node(self, **labels):
        """The name of a new node, Ready, that takes pods."""
        ...

    def touch_node(self, name):
        """Someone changes the node, but nothing about its scheduling: its version is another one."""
        ...

    def cordon_by_hand(self, name, *, unschedulable=True):
        """As `kubectl cordon` does, or uncordon."""
        ...

    def remove_node(self, name):
        """It is gone."""
        ...

    def pod(self, node, *, name="", grace_s=30, goes_after_s=0.0, stuck=False, ready=True, phase="Running", **labels):
        """A new pod on the node that nobody would bring back, as it is once it has come to that phase.

        Args:
            node: Its node; "" leaves it Pending, because no node accepts it.
            name: Its name; "" for one that is free.
            grace_s: Its own grace period.
            goes_after_s: How long it takes to stop when asked to go.
            stuck: It never goes (a finalizer).
            ready: Its Ready condition.
            phase: Running, Succeeded or Pending.
            labels: Its labels.
        """
        ...

    def controller(self, kind, name, replicas, node):
        """A ReplicaSet, StatefulSet or DaemonSet whose pods, labelled `app=name`, begin on `node`, all ready.

        Pods of the first two may go anywhere but onto cordoned nodes.
        """
        ...

    def deployment(self, name, replicas, node, *, max_surge=1, min_ready_s=0):
        """A Deployment whose pods, labelled `app=name`, begin on `node`, all ready."""
        ...

    def remove_deployment(self, name):
        """Delete a Deployment, as users do: the garbage collector deletes what it owns."""
        ...

    def service(self, name, **selector):
        """A Service that selects pods by these labels."""
        ...

    def policy(self, name, labels, *allowed):
        """A NetworkPolicy for pods with these labels, to which pods with the others may connect."""
        ...

    def restrict_pods(self):
        """Pod Security admits no further pods of this harness."""
        ...

    def local_volume(self, claim, node):
        """A PersistentVolume for a claim, called like the namespace, in a directory of the node."""
        ...

    def webhook(self, service):
        """A webhook, called `SERVICE.example.com`, without which no pod with the label `app=SERVICE` is created."""
        ...

    def autoscaler(self):
        """The status of a Cluster Autoscaler."""
        ...

    def budget(self, name, *, min_available=None, max_unavailable=None, **labels):
        """A PDB that its controller has counted."""
        ...

    def remove_budget(self, name):
        """It is gone."""
        ...

    def remove_pod(self, pod):
        """Gone from one moment to the next."""
        ...

    def set_quota(self, pods):
        """The namespace may have so many pods; None for any number."""
        ...

    def soon(self, change):
        """Have `change` happen in a moment, while the test waits in a watch of the lease."""
        ...

    def until(self, what, condition):
        """Let time pass until `condition()` is true; returns what it gave. Fails the test after PATIENCE_S."""
        ...


def first(changes, wanted):
    """The first of `changes` that is wanted. Fails the test after PATIENCE_S."""
    with Workers(1) as workers:
        workers.submit("first", lambda: next(change for change in changes if wanted(change)))
        found = workers.take(RETRY_TIMEOUT_S)
    if isinstance(found, TaskFailed):
        raise found.error
    assert found is not None, f"no such change came in {RETRY_TIMEOUT_S:g} s"
    return found


class FakeHarness:
    """The fakes."""

    def __init__(self):
        self.clock = FakeClock()
        self.cluster = FakeCluster(self.clock)
        self.writer = self.cluster.writer()
        self.leases, self.records = FakeLeases(self.clock), FakeRecords()
        self.namespace = "contract"
        self.cluster.namespaces[self.namespace] = {"kubernetes.io/metadata.name": self.namespace}
        self._numbers = itertools.count(1)

    @property
    def reader(self):
        return self.cluster.reader()

    def node(self, **labels):
        return self.cluster.add_node(f"node-{next(self._numbers)}", labels=labels).name

    def touch_node(self, name):
        self.cluster.change_node(name, boot_id="another")

    def cordon_by_hand(self, name, *, unschedulable=True):
        self.cluster.change_node(name, unschedulable=unschedulable)

    def remove_node(self, name):
        self.cluster.remove_node(name)

    def pod(self, node, *, name="", grace_s=30, goes_after_s=0.0, stuck=False, ready=True, phase="Running", **labels):
        ready = ready and phase == "Running"
        made = self.cluster.add_pod(
            self.namespace,
            name or f"pod-{next(self._numbers)}",
            node,
            grace_s=float(grace_s),
            stops_after_s=goes_after_s,
            stuck=stuck,
            ready=ready,
            ready_since=self.cluster.wall() if ready else None,
            phase=phase if node else "Pending",
            labels=labels,
        )
        self.cluster.pass_time(1)
        return made

    def controller(self, kind, name, replicas, node):
        self.cluster.add_controller(kind, self.namespace, name, replicas, on=(node,))
        self.cluster.pass_time(1)

    def deployment(self, name, replicas, node, *, max_surge=1, min_ready_s=0):
        how = {"max_surge": max_surge, "min_ready_s": float(min_ready_s)}
        self.cluster.add_deployment(self.namespace, name, replicas, on=(node,), **how)
        self.cluster.pass_time(1)

    def remove_deployment(self, name):
        self.cluster.remove_deployment(self.namespace, name)

    def service(self, name, **selector):
        self.cluster.add_service(self.namespace, name=name, target_ports=(80,), **selector)

    def policy(self, name, labels, *allowed):
        self.cluster.add_policy(self.namespace, labels, *allowed)

    def restrict_pods(self):
        self.cluster.refuse_pods(self.namespace, 'violates PodSecurity "restricted:latest"')

    def local_volume(self, claim, node):
        terms = (Selector(expressions=(Requirement("kubernetes.io/hostname", "In", (node,)),)),)
        self.cluster.volumes.append(
            PersistentVolume(self.namespace, f"{self.namespace}/{claim}", terms, directory=True)
        )

    def webhook(self, service):
        pods = Selector({"app": service})
        self.cluster.webhooks.append(Webhook(f"{service}.example.com", self.namespace, service, pods=pods))

    def autoscaler(self):
        self.cluster.autoscaled = True

    def budget(self, name, *, min_available=None, max_unavailable=None, **labels):
        self.cluster.add_budget(
            self.namespace, name, min_available=min_available, max_unavailable=max_unavailable, **labels
        )
        self.cluster.pass_time(1)

    def remove_budget(self, name):
        self.cluster.remove_budget(f"{self.namespace}/{name}")

    def remove_pod(self, pod):
        self.cluster.remove_pod(pod.key)

    def set_quota(self, pods):
        refusal = 'pods "web-x" is forbidden: exceeded quota: pods, requested: pods=1, used: pods=0, limited: pods=0'
        self.cluster.refuse_pods(self.namespace, "" if pods is None else refusal)
        self.cluster.pass_time(1)

    def soon(self, change):
        self.leases.later(0.5, change)

    def until(self, what, condition):
        end = self.clock.now() + RETRY_TIMEOUT_S
        while not (found := condition()):
            assert self.clock.now() < end, f"waited in vain for {what}"
            self.cluster.pass_time(0.05)
        return found


@contextmanager
def fake(request):
    """The fakes, whatever other fixtures there are."""
    yield FakeHarness()


#: Functions from pytest's `request` to a context manager that gives a Harness. Those of real things are marked `api`.
HARNESSES = [
    pytest.param(fake, id="fake"),
    pytest.param(real, id="real", marks=[pytest.mark.api, pytest.mark.essential]),
]
