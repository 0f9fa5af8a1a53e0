"""The comparison of a whole cluster with its baseline."""

from dataclasses import replace

import msgspec
import pytest

from orchestrator.formats.decoding import convert
from orchestrator.kube.model import CRASH_LOOP_S, Node, NodeCondition, OwnerRef, Pod, Taint, Workload
from orchestrator.maintenance.health.gates import excuses
from orchestrator.maintenance.health.gates.excuses import crash_looping
from orchestrator.maintenance.health.verification.comparison import RunScope, compare
from orchestrator.maintenance.health.verification.expectations import (
    DELETED,
    can_recover,
    crash_loops,
    merge_baselines,
    operators_to_read,
    recoveries,
    updated,
    with_operators,
)
from orchestrator.maintenance.health.verification.facts import (
    STABLE_S,
    ClusterHealth,
    HealthTracker,
    RestartWatch,
    cluster_health,
)

NODE = Node("n1", "", "", unschedulable=False, ready=True)
FULL = replace(NODE, conditions={"DiskPressure": NodeCondition("True", "")})
DOWN = replace(NODE, ready=False)
WEB = Workload("ReplicaSet", "shop", "web-1", "rs", OwnerRef("Deployment", "web", "apps/v1"), 2, 2)
AGENT = Workload("DaemonSet", "shop", "agent", "ds", None, 2, 2)


def pod(workload=WEB, node="n1", *, ready=True, **facts):
    owner = OwnerRef(workload.kind, workload.name, "apps/v1", workload.uid)
    return Pod(workload.namespace, "p", "uid", node, "Running", ready, **{"controller": owner} | facts)


def health(*pods, nodes=(NODE,), workloads=(), restarting=()):
    return cluster_health(nodes, pods, workloads, restarting)


def verdicts(before, now, **expected):
    found = compare(before, now, RunScope(**{"changed_nodes": ["n1"]} | expected))
    return [(each.subject, each.excuse or "stops") for each in found]


HEALTHY = health(pod(), pod(), workloads=[WEB])
CRASHED = health(pod(ready=False), workloads=[WEB])
REDEPLOYED = health(workloads=[replace(WEB, wanted=0), replace(WEB, uid="rs2")])


@pytest.mark.parametrize(
    ("before", "now", "expected", "verdict"),
    [
        (HEALTHY, HEALTHY, {}, None),
        (HEALTHY, health(), {}, None),
        (HEALTHY, health(workloads=[replace(WEB, wanted=0)]), {}, None),
        (HEALTHY, CRASHED, {}, "stops"),
        (HEALTHY, health(pod(deleting_since=1.0), workloads=[replace(WEB, wanted=5)]), {}, "stops"),
        (HEALTHY, health(pod(), workloads=[WEB], restarting=["uid"]), {}, "stops"),
        (HEALTHY, health(pod(), workloads=[WEB]), {}, "still available"),
        (CRASHED, CRASHED, {}, "already before the run"),
        (merge_baselines(CRASHED, HEALTHY), CRASHED, {}, "stops"),
        (merge_baselines(HEALTHY, CRASHED), CRASHED, {}, "stops"),
        (HEALTHY, CRASHED, {"accepted": ["shop/web"]}, "accepted"),
        (HEALTHY, CRASHED, {"displaced": ["shop/web"]}, "stops"),
        (HEALTHY, health(pod(node="", ready=False), workloads=[WEB]), {"displaced": ["shop/web"]}, "as forecast"),
        (HEALTHY, REDEPLOYED, {}, "its spec has changed"),
        (HEALTHY, REDEPLOYED, {"excuses_spec_changes": False}, "stops"),
    ],
)
def test_workload(before, now, expected, verdict):
    assert verdicts(before, now, **expected) == ([("shop/web", verdict)] if verdict else [])


def test_new_template_does_not_excuse_a_system_component():
    dns = replace(WEB, namespace="kube-system")

    assert verdicts(health(pod(dns), workloads=[dns]), health(workloads=[replace(dns, uid="new")])) == [
        ("kube-system/web", "stops")
    ]


@pytest.mark.parametrize(
    ("before", "now", "changed", "verdict"),
    [
        (NODE, FULL, ["n1"], "stops"),
        (FULL, DOWN, ["n1"], "stops"),
        (FULL, FULL, ["n1"], "already before the run"),
        (NODE, DOWN, [], "not changed by this run"),
    ],
)
def test_node(before, now, changed, verdict):
    assert verdicts(health(nodes=[before]), health(nodes=[now]), changed_nodes=changed) == [("n1", verdict)]


def test_daemon_only_counts_on_a_changed_node():
    before = health(pod(AGENT), workloads=[AGENT])
    now = health(pod(AGENT, ready=False), pod(AGENT, "n2"), workloads=[AGENT])

    assert verdicts(before, now) == [("shop/agent", "stops")]
    assert verdicts(before, now, changed_nodes=[]) == []
    assert verdicts(health(), now) == [("shop/agent", "created during the run")]


@pytest.mark.parametrize(
    ("ready", "wanted", "scope", "verdict"),
    [
        (5, 10, {}, "still available"),
        (4, 10, {}, "stops"),
        (4, 10, {"skips_nodes": True}, "still available"),
        (4, 8, {}, "still available"),
        (4, 4, {}, None),
    ],
)
def test_losing_most_pods_is_a_failure(ready, wanted, scope, verdict):
    before = health(*[pod()] * 10, workloads=[replace(WEB, wanted=10)])
    now = health(*[pod()] * ready, workloads=[replace(WEB, wanted=wanted)])

    assert verdicts(before, now, **scope) == ([("shop/web", verdict)] if verdict else [])


AGENTS = health(pod(AGENT), pod(AGENT, "n2"), workloads=[AGENT])
ONE_AGENT = health(pod(AGENT, "n2"), workloads=[AGENT])


@pytest.mark.parametrize(
    ("changes", "scope", "verdict"),
    [
        ({}, {}, "stops"),
        ({}, {"changed_nodes": ["n2"]}, None),
        ({}, {"accepted": ["n1"]}, None),
        ({"revision": "2"}, {}, "its spec has changed"),
        ({"wanted": 1}, {}, "stops"),  # the node has lost a label
        ({"wanted": 1}, {"is_repair": True}, None),
        ({"wanted": 1, "revision": "2"}, {"excuses_spec_changes": False}, None),
    ],
)
def test_daemon_set_needs_its_pod_on_each_changed_node(changes, scope, verdict):
    now = health(pod(AGENT, "n2"), workloads=[replace(AGENT, **changes)])

    found = compare(AGENTS, now, RunScope(**{"changed_nodes": ["n1"]} | scope))

    assert [each.excuse or "stops" for each in found if "has no pod on n1" in each.text] == [verdict] * bool(verdict)


def test_daemon_set_for_the_new_kernel_may_take_over():
    successor = replace(AGENT, name="agent-6.1", uid="new", wanted=1)
    now = health(pod(AGENT, "n2"), pod(successor), pod(), workloads=[replace(AGENT, wanted=1), successor, WEB])

    assert verdicts(AGENTS, now) == []


def test_missing_daemon_is_remembered_by_the_next_run():
    assert ("shop/agent", "stops") in verdicts(merge_baselines(ONE_AGENT, AGENTS), ONE_AGENT)


KAFKA = "StrimziPodSet shop/kafka"


def brokers(ready, failing=0, revision="1", baseline=None):
    owner = OwnerRef("StrimziPodSet", "kafka", "core.strimzi.io/v1beta2", "set")
    found = health(*[pod(controller=owner)] * ready, *[pod(controller=owner, ready=False)] * failing)
    return with_operators(found, baseline, dict.fromkeys(operators_to_read(found, baseline), revision))


@pytest.mark.parametrize(
    ("pods", "revision", "evicted", "verdict"),
    [
        ((3, 0), "1", True, None),
        ((2, 0), "1", True, "stops"),
        ((2, 1), "", True, "stops"),
        ((2, 0), "1", False, "still available"),
        ((1, 0), "1", False, "stops"),
        ((0, 0), "1", False, "stops"),
        ((0, 0), "", False, "it cannot be read, and may have been scaled down"),
        ((0, 0), "", True, "stops"),
        ((1, 2), "", False, "stops"),
        ((1, 0), "2", True, None),
        ((1, 2), "2", True, "its spec has changed"),
        ((0, 0), DELETED, True, None),
    ],
)
def test_operators_resource_keeps_its_pods_until_its_spec_changes(pods, revision, evicted, verdict):
    before = brokers(3)

    found = verdicts(before, brokers(*pods, revision, before), evicted=[KAFKA] * evicted)

    assert found == ([("shop/kafka", verdict)] if verdict else [])


def test_operators_resource_without_pods_is_remembered_by_the_next_run():
    assert merge_baselines(brokers(0), brokers(3)).workloads[KAFKA].ready == 3


@pytest.mark.parametrize(
    ("resource", "had", "has", "text", "excuse"),
    [
        ("memory", 23.5e9, 1.5e9, "n1: allocatable memory fell from 23.5 GB to 1.5 GB", ""),
        ("nvidia.com/gpu", 2, None, "n1: allocatable nvidia.com/gpu fell from 2 to 0", ""),
        ("pods", 200, 110, "n1: allocatable pods fell from 200 to 110", "a smaller loss"),
        ("memory", 23.5e9, 23.4e9, None, None),
        ("attachable-volumes-aws-ebs", 25, None, None, None),
    ],
)
def test_allocatable(resource, had, has, text, excuse):
    before = health(nodes=[replace(NODE, allocatable={"cpu": 2, resource: had})])
    now = health(nodes=[replace(NODE, allocatable={"cpu": 2} | ({resource: has} if has else {}))])

    found = compare(before, now, RunScope(changed_nodes=["n1"]))

    assert [(each.text, each.excuse) for each in found] == ([(text, excuse)] if text else [])
    assert verdicts(before, now, changed_nodes=[]) == []


CRASHING = health(pod(ready=False, crashed=True), workloads=[WEB])
FAILING_AGENT = health(pod(AGENT, ready=False), pod(AGENT, "n2"), workloads=[AGENT])
WITH_GPU = health(nodes=[replace(NODE, allocatable={"gpu": 1})])


@pytest.mark.parametrize(
    ("broken", "recovered", "ready_s", "is_protected"),
    [
        (CRASHED, HEALTHY, 0, True),
        (CRASHED, CRASHED, 0, False),
        (CRASHING, HEALTHY, 5, False),
        (CRASHING, HEALTHY, CRASH_LOOP_S, True),
        (health(nodes=[FULL]), health(), 0, True),
        (health(nodes=[FULL]), health(nodes=[]), 0, False),
        (FAILING_AGENT, AGENTS, 0, True),
        (FAILING_AGENT, ONE_AGENT, 0, False),
        (health(nodes=[replace(NODE, allocatable={"gpu": 0})]), WITH_GPU, 0, True),
        (WITH_GPU, WITH_GPU, 0, False),
    ],
)
def test_what_has_recovered_must_not_break_again(broken, recovered, ready_s, is_protected):
    raised = updated(broken, recoveries(broken, recovered, now=ready_s))

    assert any(verdict == "stops" for _, verdict in verdicts(raised, broken)) is is_protected


def test_only_an_unhealthy_baseline_can_recover():
    assert [can_recover(each) for each in (HEALTHY, CRASHED, health(nodes=[FULL]))] == [False, True, True]


@pytest.mark.parametrize("reason", ["CrashLoopBackOff", "ImagePullBackOff", "ErrImagePull", "CreateContainerError"])
def test_static_pod_counts_if_it_crashes_or_cannot_start_and_a_bare_pod_never(reason):
    failing = pod(ready=False, controller=None, waiting_reason=reason)

    assert verdicts(health(), health(failing)) == []
    assert verdicts(health(), health(replace(failing, mirror=True))) == [("shop/p", "stops")]


@pytest.mark.parametrize(
    ("on_peer", "on_new_node", "verdict"),
    [
        (("vip", "ImagePullBackOff"), ("vip", "ErrImagePull"), "already before the run"),
        (("vip", "ImagePullBackOff"), ("proxy", "ImagePullBackOff"), "stops"),
        (("vip", "ImagePullBackOff"), ("vip", "CrashLoopBackOff"), "stops"),
        (("vip", "CrashLoopBackOff"), ("vip", "CrashLoopBackOff"), "stops"),
    ],
)
def test_static_pod_of_a_new_node_is_only_excused_if_it_cannot_start_on_a_peer_either(on_peer, on_new_node, verdict):
    def failing(node, name, reason):
        return replace(pod(node=node, ready=False, mirror=True, waiting_reason=reason), name=f"{name}-{node}")

    before = health(failing("n1", *on_peer))
    now = health(failing("n2", *on_new_node), nodes=(NODE, replace(NODE, name="n2")))

    [(_, found)] = verdicts(before, now, changed_nodes=["n2"])

    assert found == verdict


@pytest.mark.parametrize(("reason", "cannot_start"), [("ErrImagePull", True), ("CrashLoopBackOff", False)])
def test_baseline_of_an_earlier_release_has_the_reason_of_a_static_pod_in_its_text(reason, cannot_start):
    stored = {"daemons": {"n1": {"Pod shop/vip-n1": f"vip-n1 is not Ready: {reason}: back-off"}}}

    assert convert(stored, ClusterHealth).cannot_start_static_pod("n1", "Pod shop/vip-n1") is cannot_start


def test_reason_of_a_static_pod_is_stored_tracked_and_merged_apart_from_its_text():
    failing = pod(ready=False, mirror=True, waiting_reason="ErrImagePull", waiting_message="no CrashLoopBackOff")
    found = health(failing)

    stored = convert(msgspec.to_builtins(found), ClusterHealth)
    tracked = HealthTracker().health([NODE], [failing], [], ())

    for each in (stored, tracked, merge_baselines(found, found)):
        assert each.cannot_start_static_pod("n1", "Pod shop/p")
    assert "static_pod_reasons" not in msgspec.to_builtins(HEALTHY)


@pytest.mark.parametrize("reason", ["", "ContainerCreating", "ContainersNotReady"])
def test_static_pod_whose_status_may_only_lag_does_not_count(reason):
    assert verdicts(health(), health(pod(ready=False, mirror=True, waiting_reason=reason))) == []


def test_users_check_counts_for_new_subjects():
    before, now = ClusterHealth(checks={"alerts: A": "A"}), ClusterHealth(checks={"alerts: A": "A", "alerts: B": "B"})

    assert verdicts(before, now) == [("alerts", "already before the run"), ("alerts", "stops")]


def test_pod_that_crashed_twice_has_to_stay_up():
    watch, baseline = RestartWatch(), health(pod(restarts=5))
    looks = [(6, 0), (7, 1), (7, 1 + STABLE_S), (8, 2 + STABLE_S)]

    seen = [bool(watch.observe([pod(restarts=count, crashed=True)], baseline, now)) for count, now in looks]

    assert seen == [False, True, False, True]


def test_crash_loop_is_recognized_in_the_baseline_while_the_pod_is_ready():
    flapping = [pod(restarts=9, crashed=True, ready_since=100.0)]

    assert (crash_looping(flapping, 105.0), crash_looping(flapping, 5000.0)) == ({"uid"}, set())


def test_old_crash_loops_keep_their_stable_pods_and_their_nodes():
    looping = {"ready": False, "crashed": True, "restarts": 2}
    pods = [pod(), pod(**looping), pod(AGENT, **looping), pod(AGENT, "n2")]

    loops = crash_loops(health(*pods, workloads=[WEB, AGENT]))

    assert loops.ready == {"Deployment shop/web": 1, "DaemonSet shop/agent": 1}
    assert loops.daemon_sets == {"n1": ["DaemonSet shop/agent"]}


@pytest.mark.parametrize(
    "pods",
    [
        [pod(AGENT, ready=False, crashed=True, restarts=1)],
        [pod(AGENT, ready=False), pod(AGENT, "n2", crashed=True, restarts=9)],
    ],
    ids=["one crash", "the crashed pod is stable"],
)
def test_failing_pod_is_not_always_a_crash_loop(pods):
    assert crash_loops(health(*pods, workloads=[AGENT])) == excuses.OldCrashLoops()


def test_excuses_come_from_the_journal():
    first = excuses.InitialRevisions(revisions={"a": "1", "b": "1"})
    previous = {first.NAME: msgspec.to_builtins(first), excuses.ACCEPTED: {"subjects": ["n1"]}}

    assert excuses.changed_workloads(previous, {"a": "1", "b": "2", "c": "1"}) == {"b", "c"}
    assert (excuses.changed_workloads({}, {"a": "1"}), excuses.accepted_in(previous)) == (set(), ("n1",))


def test_job_is_not_a_workload_to_keep_running():
    assert health(workloads=[replace(AGENT, kind="Job")]).workloads == {}


def test_tracker_agrees_with_a_new_summary_after_each_change():
    tracker = HealthTracker()
    crashed, elsewhere = pod(crashed=True, restarts=3), pod(replace(AGENT, namespace="logs", uid="logs"), ready=False)
    states = [
        ([NODE], [pod(), elsewhere], [WEB], ()),
        ([DOWN], [crashed, elsewhere], [WEB], ()),
        ([NODE], [crashed, elsewhere], [WEB], ["uid"]),
        ([NODE], [crashed, elsewhere], [replace(WEB, wanted=5)], ["uid"]),
        ([NODE], [pod(AGENT, ready=False), elsewhere], [AGENT], ()),
        ([NODE], [elsewhere], [], ()),
        ([NODE], [], [WEB], ()),
    ]

    assert [tracker.health(*state) for state in states] == [cluster_health(*state) for state in states]


def test_node_that_an_autoscaler_removes_is_left_out():
    leaving = replace(DOWN, taints=(Taint(key="ToBeDeletedByClusterAutoscaler", value="", effect="NoSchedule"),))

    assert health(nodes=[leaving]).nodes == {}


def test_replica_set_belongs_to_its_deployment_and_other_owners_to_themselves():
    assert excuses.workloads_by_owner([pod(), pod(AGENT), pod(controller=None)], [WEB]) == {
        "ReplicaSet shop/web-1": "Deployment shop/web",
        "DaemonSet shop/agent": "DaemonSet shop/agent",
    }
