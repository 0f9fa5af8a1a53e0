"""What happens in a busy cluster anyway must not stop a run, and the operator can excuse the rest."""

import random
import re

import pytest

from orchestrator.kube.discovery import ResourceType
from orchestrator.kube.model import OwnerRef
from tests.fakes.matrix import WHOLE
from tests.fakes.site_incidents import (
    REBOOT,
    UPGRADE,
    after_the_reboot,
    cordoned,
    crash,
    restart,
    when,
)
from tests.fakes.site_probes import leftovers

pytestmark = pytest.mark.slow


def bad_deployment(site, chance, nodes):
    kind = chance.choice(["ReplicaSet", "StatefulSet", "DaemonSet"])
    controller = site.add_controller(kind, "tenant", "app", len(nodes), on=nodes)

    def deploy():
        controller.revision = "2"
        crash(site, controller)

    return deploy


def scale_to_zero(site, _chance, nodes):
    site.add_deployment("tenant", "idle", len(nodes), on=nodes)
    return lambda: site.scale("tenant", "idle", 0)


def deletion(site, _chance, nodes):
    site.add_deployment("tenant", "preview", len(nodes), on=nodes)
    return lambda: site.remove_deployment("tenant", "preview")


def failing_job(site, _chance, nodes):
    job = OwnerRef("Job", "report", "batch/v1", "uid-report")
    pod = site.add_pod("tenant", "report-1", nodes[0], controller=job, completes=True)
    return lambda: pod.key in site.pods and site.change_pod(pod.key, ready=False, waiting_reason="CrashLoopBackOff")


def scale_down(site, chance, _nodes):
    """The autoscaler removes a finished or a waiting worker, while the run works on another one."""
    gone, busy = chance.choice([("node-1", "node-2"), ("node-3", "node-1")])
    when(site, lambda: site.nodes[busy].unschedulable, lambda: site.remove_node(gone), chance.uniform(0, 3))
    return lambda: None


def restarting_operator(site, _chance, nodes):
    operator = site.add_controller("StatefulSet", "tenant", "operator", 1, on=nodes)

    def restart_without_the_api():
        if not site.serves():
            restart(site, operator)
        site.after(10, restart_without_the_api)

    site.after(10, restart_without_the_api)
    return lambda: None


def operator_scales_down(site, chance, _nodes):
    owner = OwnerRef("Cluster", "db", "postgresql.cnpg.io/v1", "uid-db")
    metadata = {"namespace": "tenant", "name": "db", "uid": owner.uid, "generation": 1}
    kind = ResourceType("postgresql.cnpg.io", "v1", "clusters", owner.kind, namespaced=True, verbs=frozenset())
    site.custom[kind] = lambda: [{"metadata": metadata}]
    names = ["db-1", "db-2", "db-3"]

    def reconcile():
        for name in names:
            if f"tenant/{name}" not in site.pods:
                schedulable = [node.name for node in site.nodes.values() if not node.unschedulable]
                site.add_pod("tenant", name, chance.choice(schedulable), controller=owner)

    def scale():
        metadata["generation"] += 1
        for name in (names.pop(), names.pop()):
            if f"tenant/{name}" in site.pods:
                site.remove_pod(f"tenant/{name}")

    reconcile()
    site.operators.append(reconcile)
    return scale


def old_crash_loop(site, _chance, nodes):
    """Without a readiness probe, its pods are Ready for a moment after each start."""
    controller = site.add_controller("StatefulSet", "tenant", "broken", 1, on=nodes)

    def flap(is_ready):
        for pod in site.controlled(controller):
            state = {"ready": is_ready, "ready_since": site.wall(), "restarts": max(5, pod.restarts + is_ready)}
            site.change_pod(pod.key, crashed=True, **state)
        site.after(10 if is_ready else 300, lambda: flap(not is_ready))

    flap(is_ready=True)
    return lambda: None


NOISE = (
    bad_deployment,
    scale_to_zero,
    deletion,
    failing_job,
    scale_down,
    restarting_operator,
    operator_scales_down,
    old_crash_loop,
)


@pytest.mark.matrix
@pytest.mark.parametrize("seed", range(100 if WHOLE else 2))
def test_noise_never_stops_a_run(cluster, site, seed):
    chance = random.Random(seed)
    line = chance.choice([REBOOT, UPGRADE]) + chance.choice(["", " --canary 1 --soak 2m"])
    for noise in NOISE:
        nodes = chance.sample(["node-1", "node-2", "node-3"], chance.randint(1, 3))
        change, trigger = noise(site, chance, nodes), chance.choice(["node-1", "node-2"])
        when(site, lambda n=trigger: site.nodes[n].unschedulable, change, chance.uniform(0, 40))

    cluster.run(line)

    assert (len(site.nodes), leftovers(site), set(site.cordons().values())) == (3, [], {None})


def start_crash_loop(site, controller, node):
    """Its pod on the node has crashed five times, and is Ready until the next crash."""
    for pod in site.controlled(controller):
        if pod.node == node:
            site.change_pod(pod.key, restarts=5, crashed=True, ready_since=site.wall())


@pytest.mark.lab_full
@pytest.mark.parametrize("has_pdb", [False, True])
def test_old_crash_loop_is_ignored_although_its_new_pod_is_ready_at_the_next_node(cluster, site, has_pdb):
    broken = site.add_controller("StatefulSet", "tenant", "broken", 1, on=["node-1"])
    if has_pdb:
        site.add_budget("tenant", "broken", min_available=1, always=True, app="broken")
    start_crash_loop(site, broken, "node-1")
    site.change_pod("tenant/broken-0", ready=False)

    def new_pod_is_drained():
        nodes = {pod.node for pod in site.controlled(broken)} - {"", "node-1"}
        return any(site.nodes[name].unschedulable for name in nodes)

    when(site, new_pod_is_drained, lambda: crash(site, broken))

    assert "StatefulSet tenant/broken has 0 of 1 pods Ready" in cluster.run(REBOOT).out


@pytest.mark.lab_full
@pytest.mark.parametrize("kind", ["ReplicaSet", "DaemonSet"])
def test_old_crash_loop_is_ignored_although_it_is_between_crashes_at_a_baseline(cluster, site, kind):
    broken = site.add_controller(kind, "tenant", "broken", 2, on=["node-1", "node-2"])
    node = "node-1" if kind == "DaemonSet" else "node-2"
    start_crash_loop(site, broken, node)
    [pod] = [each for each in site.controlled(broken) if each.node == node]

    def keep_failing():
        site.change_pod(pod.key, ready=False, waiting_reason="CrashLoopBackOff")
        site.after(0.1, keep_failing)

    when(site, lambda: site.nodes["node-1"].unschedulable, keep_failing)

    assert "The health checks passed" in cluster.run("reboot node-1 --yes").out


@pytest.mark.lab_full
@pytest.mark.parametrize("kind", ["ReplicaSet", "DaemonSet"])
def test_old_crash_loop_does_not_excuse_the_other_pods_of_its_workload(cluster, site, kind):
    broken = site.add_controller(kind, "tenant", "broken", 2, on=["node-1", "node-3"])
    start_crash_loop(site, broken, "node-3")
    when(site, lambda: site.machines["node-1"].boots > 1, lambda: crash(site, broken))

    assert "tenant/broken" in cluster.run(REBOOT, code=30).err
    assert "node-2" not in cordoned(site)


@pytest.mark.lab_full
@pytest.mark.parametrize(("restarts", "flags"), [(5, "--canary 1 --soak 15m"), (1, "")], ids=["loop", "one crash"])
def test_workload_that_has_recovered_must_get_all_its_pods_back(cluster, site, restarts, flags):
    ledger = site.add_controller("StatefulSet", "shop", "ledger", 3, on=["node-2", "node-3", "cp-1"])
    site.change_pod("shop/ledger-2", restarts=restarts, crashed=True, ready=False)

    def recover():
        site.change_pod("shop/ledger-2", ready=True, ready_since=site.wall())

    def fail_one_pod():
        ledger.ready_after_s = 1e6
        site.change_pod("shop/ledger-0", ready=False, waiting_reason="CrashLoopBackOff")

    when(site, lambda: site.nodes["node-1"].unschedulable, recover)
    after_the_reboot(site, "node-2", fail_one_pod)

    error = cluster.run(f"reboot node-1 node-2 node-3 --yes {flags}", code=30).err

    assert "StatefulSet shop/ledger has 2 of 3 pods Ready" in error
    assert cordoned(site) == ["node-1", "node-2"]


@pytest.mark.lab_full
def test_deleted_node_is_skipped_and_not_counted(cluster, site):
    after_the_reboot(site, "node-1", lambda: site.remove_node("node-3"))

    text = cluster.run(REBOOT).out

    assert "Rebooted 3 nodes" in text
    assert "node-3: deleted during the run" in text


@pytest.mark.lab_full
def test_finished_node_that_is_deleted_is_reported(cluster, site):
    after_the_reboot(site, "node-2", lambda: site.remove_node("node-1"))

    assert "node-1: deleted during the run" in cluster.run(REBOOT).out


def test_printed_command_accepts_one_workload(cluster, site, screen):
    tenant = site.add_controller("StatefulSet", "tenant", "app", 1, on=["node-3"])
    after_the_reboot(site, "node-1", lambda: crash(site, tenant))
    error = cluster.run("reboot node-1 node-2 --yes", code=30).err

    assert "tenant/app?" in cluster.run("resume last --accept Unhealthy=tenant/ap", code=2).err
    cluster.run("resume last --accept Unhealthy", code=2)
    text = cluster.run(re.search(r"resume \S+ --accept \S+", error)[0]).out

    assert text[text.index("Checked:") :] == screen


@pytest.mark.lab_full
@pytest.mark.parametrize(("fault", "subject"), [("udp", "node-1"), ("daemon", "node-1"), ("daemon", "shop/agent")])
def test_accepted_subject_passes_the_checks_of_its_node(cluster, site, fault, subject):
    agent = site.add_controller("DaemonSet", "shop", "agent", 0)
    changes = {
        "udp": lambda: site.machines["node-1"].faults.update(udp=True),
        "daemon": lambda: crash(site, agent, "node-1"),
    }
    after_the_reboot(site, "node-1", changes[fault])
    cluster.run(REBOOT, code=30)

    assert "accepted" in cluster.run(f"resume last --accept Unhealthy={subject}").out


def test_worker_that_was_down_before_the_run_is_only_reported(cluster, site):
    site.change_node("node-3", ready=False)

    assert "node-3 is not Ready" in cluster.run("reboot node-1 --yes --max-unavailable 2").out
