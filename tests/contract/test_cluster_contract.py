"""The contract of KubeReader and KubeWriter, for the fake and for a real cluster."""

from dataclasses import replace

import pytest

from orchestrator.errors import ApiConflict, ApiNotFound
from orchestrator.kube.admission import RefusedBy
from orchestrator.kube.model import (
    EXCLUDE_FROM_BALANCERS,
    BalancerExclusion,
    CordonRecord,
    Deployment,
    MoveRecord,
    NodeCondition,
    Service,
    Taint,
    Webhook,
)
from orchestrator.kube.protocols import BudgetExhausted, Evicted, Gone, TryLater
from orchestrator.kube.selectors import Selector
from tests.contract.harness import first

RECORD = CordonRecord("ann@laptop", "a new kernel", "run-1", 1_795_000_000.25)


def evict(harness, pod, grace_s=None):
    return harness.writer.evict(pod, grace_s=grace_s, timeout_s=30.0)


def delete(harness, pod, grace_s=None):
    return harness.writer.delete(pod, grace_s=grace_s, timeout_s=30.0)


def there(harness, pod):
    """The pod as it is now; None when it is gone."""
    return next((p for p in harness.reader.pods() if p.uid == pod.uid), None)


def gone(harness, pod):
    return harness.until(f"{pod.key} to go", lambda: there(harness, pod) is None)


def budget(harness, name):
    return next((b for b in harness.reader.budgets() if b.key == f"{harness.namespace}/{name}"), None)


def pods_of(harness, app):
    return [p for p in harness.reader.pods() if p.namespace == harness.namespace and p.labels.get("app") == app]


def ready_of(harness, app):
    return [p for p in pods_of(harness, app) if p.ready and p.deleting_since is None]


# ---- nodes ------------------------------------------------------------------------------------------------------


def test_a_node_is_read_by_its_name(harness):
    name = harness.node()

    node = harness.reader.node(name)

    assert (node.name, node.unschedulable, node.ready, node.cordon) == (name, False, True, None)
    assert node.uid
    assert node.resource_version


def test_a_node_that_does_not_exist_is_not_found_and_named(harness):
    with pytest.raises(ApiNotFound, match="no-such-node"):
        harness.reader.node("no-such-node")


def test_nodes_come_by_name_and_by_selector(harness):
    names = [harness.node(shelf="a"), harness.node(shelf="b"), harness.node(shelf="a")]

    assert [n.name for n in harness.reader.nodes() if n.name in names] == sorted(names)
    assert [n.name for n in harness.reader.nodes("shelf=b")] == [names[1]]


def test_schedulable_nodes_are_uncordoned_and_limited_in_number(harness):
    cordoned, other = harness.node(), harness.node()
    harness.cordon_by_hand(cordoned)

    names = {n.name for n in harness.reader.schedulable_nodes(500)}

    assert other in names
    assert cordoned not in names
    assert len(harness.reader.schedulable_nodes(1)) == 1


def test_a_cordon_is_stored_with_its_record(harness):
    name = harness.node()

    stored = harness.writer.cordon(harness.writer.node(name), RECORD)

    assert (stored.unschedulable, stored.cordon) == (True, RECORD)
    seen = harness.reader.node(name)
    assert (seen.unschedulable, seen.cordon, seen.uid) == (True, RECORD, stored.uid)


def test_an_uncordon_removes_the_cordon_and_its_record(harness):
    name = harness.node()
    cordoned = harness.writer.cordon(harness.writer.node(name), RECORD)

    stored = harness.writer.uncordon(cordoned)

    assert (stored.unschedulable, stored.cordon) == (False, None)
    seen = harness.reader.node(name)
    assert (seen.unschedulable, seen.cordon) == (False, None)


def test_a_taint_is_added_and_removed_next_to_others(harness):
    name, kept = harness.node(), Taint("lab/kept", "yes", "NoSchedule")
    harness.writer.add_taint(harness.writer.node(name), kept)

    for value in ("first", "second"):
        harness.writer.add_taint(harness.writer.node(name), Taint("lab/ours", value, "NoSchedule"))
    both = harness.reader.node(name).taints
    harness.writer.remove_taint(harness.writer.node(name), Taint("lab/ours", "", "NoSchedule"))

    assert [str(taint) for taint in both] == ["lab/kept=yes:NoSchedule", "lab/ours=second:NoSchedule"]
    assert [str(taint) for taint in harness.reader.node(name).taints] == ["lab/kept=yes:NoSchedule"]


def test_exclusion_from_load_balancers_is_set_and_removed_with_its_record(harness):
    name, exclusion = harness.node(), BalancerExclusion("reboot-1", 5.5)
    before = harness.writer.node(name).labels

    harness.writer.exclude_from_balancers(harness.writer.node(name), exclusion)
    excluded = harness.writer.node(name)
    harness.writer.exclude_from_balancers(excluded, None)

    assert (excluded.labels, excluded.exclusion) == ({**before, EXCLUDE_FROM_BALANCERS: "true"}, exclusion)
    assert (harness.writer.node(name).labels, harness.writer.node(name).exclusion) == (before, None)


def test_conditions_are_set_next_to_others(harness):
    name, busy, idle = harness.node(), NodeCondition("True", "Begun", "busy"), NodeCondition("False", "Ended", "idle")

    for condition in (busy, idle):
        harness.writer.set_conditions(harness.writer.node(name), {"LabFirst": condition})
    harness.writer.set_conditions(harness.writer.node(name), {"LabSecond": busy})

    conditions = harness.reader.node(name).conditions
    assert (conditions["LabFirst"], conditions["LabSecond"]) == (idle, busy)


def test_every_change_of_a_node_gives_it_another_version(harness):
    node = harness.writer.node(harness.node())

    cordoned = harness.writer.cordon(node, RECORD)

    assert cordoned.resource_version != node.resource_version


def test_cordon_succeeds_after_an_unrelated_change_to_the_node(harness):
    node = harness.writer.node(harness.node())
    harness.touch_node(node.name)

    assert harness.writer.cordon(node, RECORD).unschedulable
    assert harness.reader.node(node.name).cordon == RECORD


def test_a_cordon_is_a_conflict_when_someone_cordoned_the_node_in_the_meantime(harness):
    node = harness.writer.node(harness.node())
    harness.cordon_by_hand(node.name)

    with pytest.raises(ApiConflict):
        harness.writer.cordon(node, RECORD)

    assert harness.reader.node(node.name).cordon is None


def test_an_uncordon_is_a_conflict_when_someone_uncordoned_the_node_in_the_meantime(harness):
    node = harness.writer.cordon(harness.writer.node(harness.node()), RECORD)
    harness.cordon_by_hand(node.name, unschedulable=False)

    with pytest.raises(ApiConflict):
        harness.writer.uncordon(node)


def test_a_node_that_is_removed_in_the_meantime_cannot_be_cordoned(harness):
    node = harness.writer.node(harness.node())
    harness.remove_node(node.name)

    with pytest.raises(ApiNotFound, match=node.name):
        harness.writer.cordon(node, RECORD)


def test_a_deleted_node_is_gone_and_may_be_deleted_again(harness):
    node = harness.writer.node(harness.node())

    harness.writer.delete_node(node)
    harness.writer.delete_node(node)

    with pytest.raises(ApiNotFound, match=node.name):
        harness.writer.node(node.name)


def test_a_node_is_not_deleted_when_another_one_has_its_name(harness):
    node = harness.writer.node(harness.node())

    harness.writer.delete_node(replace(node, uid="00000000-0000-0000-0000-000000000000"))

    assert harness.writer.node(node.name).uid == node.uid


# ---- pods -------------------------------------------------------------------------------------------------------


def test_the_pods_of_a_node_are_those_bound_to_it(harness):
    here, elsewhere = harness.node(), harness.node()
    pods = [harness.pod(here), harness.pod(here)]
    other = harness.pod(elsewhere)

    found = harness.reader.pods_on(here)

    assert {p.uid for p in found.pods} == {p.uid for p in pods}
    assert found.resource_version
    assert there(harness, other).node == elsewhere


def test_the_pods_of_a_node_can_be_selected_by_label(harness):
    node = harness.node()
    harness.pod(node, shelf="a")
    wanted = harness.pod(node, shelf="b")

    assert [p.uid for p in harness.reader.pods_on(node, "shelf=b").pods] == [wanted.uid]


def test_a_pod_is_described_by_its_phase_labels_grace_and_readiness(harness):
    pod = there(harness, harness.pod(harness.node(), grace_s=7, shelf="a"))

    assert (pod.phase, pod.ready, pod.grace_s, pod.labels["shelf"]) == ("Running", True, 7, "a")
    assert (pod.controller, pod.deleting_since, pod.mirror) == (None, None, False)


def test_a_pod_names_the_controller_that_would_bring_it_back(harness):
    harness.controller("ReplicaSet", "web", 1, harness.node())

    (pod,) = pods_of(harness, "web")

    assert (pod.controller.kind, pod.controller.name, pod.controller.api_version) == ("ReplicaSet", "web", "apps/v1")


def test_a_controller_that_cannot_create_its_pods_has_the_reason_until_it_can(harness):
    harness.controller("ReplicaSet", "web", 1, harness.node())
    (pod,) = pods_of(harness, "web")

    def warning():
        return harness.reader.newest_warning(harness.namespace, pod.controller.uid)

    before = warning()
    harness.set_quota(0)
    harness.remove_pod(pod)
    said = harness.until("the reason", warning)
    harness.set_quota(None)

    assert before == ""
    assert "is forbidden: exceeded quota: pods" in said
    harness.until("another pod", lambda: ready_of(harness, "web"))
    assert harness.until("the end of the failure", lambda: warning() == "")


def test_an_object_without_events_has_no_warning(harness):
    assert harness.reader.newest_warning(harness.namespace, "no-such-uid") == ""


# ---- evictions --------------------------------------------------------------------------------------------------


def test_evicted_pod_terminates_after_its_grace_period(harness):
    pod = harness.pod(harness.node(), grace_s=20, goes_after_s=2.0)

    assert evict(harness, pod) == Evicted()

    leaving = there(harness, pod)
    assert leaving.deleting_since is not None
    assert leaving.deletion_grace_s == 20
    gone(harness, pod)


def test_grace_period_can_be_overridden(harness):
    pod = harness.pod(harness.node(), grace_s=600, stuck=True)

    assert evict(harness, pod, grace_s=3) == Evicted()

    assert there(harness, pod).deletion_grace_s == 3


def test_terminating_pod_can_be_given_a_shorter_grace_period(harness):
    pod = harness.pod(harness.node(), grace_s=600, stuck=True)
    evict(harness, pod)
    since = there(harness, pod).deleting_since

    assert evict(harness, pod, grace_s=3) == Evicted()

    again = there(harness, pod)
    assert again.deletion_grace_s == 3
    assert abs(again.deleting_since - since) <= 2


def test_terminating_pod_cannot_be_given_a_longer_grace_period(harness):
    pod = harness.pod(harness.node(), grace_s=5, stuck=True)
    evict(harness, pod)

    assert evict(harness, pod, grace_s=600) == Evicted()

    assert there(harness, pod).deletion_grace_s == 5


def test_a_pod_that_does_not_exist_is_gone(harness):
    pod = harness.pod(harness.node())
    harness.remove_pod(pod)

    assert evict(harness, pod) == Gone()
    assert delete(harness, pod) == Gone()


def test_a_pod_is_gone_when_another_one_has_its_name_and_that_one_stays(harness):
    node = harness.node()
    pod = harness.pod(node, name="db-0")
    harness.remove_pod(pod)
    other = harness.pod(node, name="db-0")

    assert evict(harness, pod) == Gone()
    assert delete(harness, pod) == Gone()

    assert there(harness, other).deleting_since is None


def test_deleted_pod_terminates_like_an_evicted_one(harness):
    pod = harness.pod(harness.node(), grace_s=20, goes_after_s=2.0)

    assert delete(harness, pod) == Evicted()

    assert there(harness, pod).deletion_grace_s == 20
    gone(harness, pod)


# ---- PDBs ----------------------------------------------------------------------------------------------------


def test_a_pdb_is_read_with_its_numbers_and_its_rule(harness):
    node = harness.node()
    for _ in range(3):
        harness.pod(node, app="web")
    harness.budget("web", min_available=2, app="web")

    found = harness.until("the count", lambda: (b := budget(harness, "web")) and b.allowed == 1 and b)

    assert (found.allowed, found.healthy, found.needed, found.expected) == (1, 3, 2, 3)
    assert (found.observed, found.rule) == (True, "minAvailable: 2")


def test_max_unavailable_pdb_counts_the_controllers_desired_replicas(harness):
    harness.controller("ReplicaSet", "web", 3, harness.node())
    harness.budget("web", max_unavailable=1, app="web")

    found = harness.until("the count", lambda: (b := budget(harness, "web")) and b.allowed == 1 and b)

    assert (found.healthy, found.needed, found.expected) == (3, 2, 3)
    assert found.rule == "maxUnavailable: 1"


def test_pdb_allows_exactly_its_number_of_evictions(harness):
    node = harness.node()
    pods = [harness.pod(node, goes_after_s=60.0, grace_s=60, app="web") for _ in range(3)]
    harness.budget("web", min_available=2, app="web")

    answers = [evict(harness, pod) for pod in pods]

    assert answers[0] == Evicted()
    assert [type(a) for a in answers[1:]] == [BudgetExhausted, BudgetExhausted]
    assert answers[1].budget == "web"
    assert there(harness, pods[1]).deleting_since is None


def test_an_exhausted_pdb_says_what_it_needs_and_has(harness):
    node = harness.node()
    pods = [harness.pod(node, app="web") for _ in range(2)]
    harness.budget("web", min_available=2, app="web")

    answer = evict(harness, pods[0])

    assert answer.message == "The disruption budget web needs 2 healthy pods and has 2 currently"
    assert answer.budget == "web"


def test_an_eviction_is_seen_in_the_pdb_at_once(harness):
    node = harness.node()
    pods = [harness.pod(node, stuck=True, app="web") for _ in range(3)]
    harness.budget("web", min_available=2, app="web")

    evict(harness, pods[0])

    found = budget(harness, "web")
    assert found.allowed == 0
    assert pods[0].name in found.disrupted or found.healthy == 2


def test_pdb_allows_evictions_again_once_the_pod_is_replaced(harness):
    harness.controller("ReplicaSet", "web", 2, harness.node())
    harness.budget("web", max_unavailable=1, app="web")
    before = harness.until("two pods", lambda: len(found := ready_of(harness, "web")) == 2 and found)

    evict(harness, before[0])

    gone(harness, before[0])
    harness.until("room again", lambda: budget(harness, "web").allowed == 1)
    after = ready_of(harness, "web")
    assert len(after) == 2
    assert before[0].name not in {p.name for p in after}


def test_deletion_ignores_pdbs(harness):
    pod = harness.pod(harness.node(), app="web")
    harness.budget("web", min_available=1, app="web")

    assert delete(harness, pod) == Evicted()
    gone(harness, pod)


@pytest.mark.since(21)  # in the beta API, an empty selector covers no pods
def test_pdb_with_an_empty_selector_covers_all_pods(harness):
    pod = harness.pod(harness.node(), app="web")
    harness.budget("all", min_available=0)

    assert budget(harness, "all").covers(pod)


def test_pod_with_two_pdbs_is_retried_while_both_cover_it(harness):
    pod = harness.pod(harness.node(), app="web")
    harness.budget("web", min_available=0, app="web")
    harness.budget("other", min_available=0, app="web")

    answer = evict(harness, pod)

    assert isinstance(answer, TryLater)
    assert "more than one PodDisruptionBudget" in answer.why
    assert answer.overlapping


def test_unready_pod_is_evicted_while_the_pdb_is_met_without_it(harness):
    node = harness.node()
    harness.pod(node, app="web")
    broken = harness.pod(node, ready=False, app="web")
    harness.budget("web", min_available=1, app="web")

    assert evict(harness, broken) == Evicted()


def test_unready_pod_is_blocked_while_the_pdb_is_not_met(harness):
    node = harness.node()
    harness.pod(node, app="web")
    broken = harness.pod(node, ready=False, app="web")
    harness.budget("web", min_available=2, app="web")

    answer = evict(harness, broken)

    assert answer.message == "The disruption budget web needs 2 healthy pods and has 1 currently"


@pytest.mark.parametrize("phase", ["Succeeded", "Pending"])
def test_finished_and_pending_pods_are_evicted_regardless_of_the_pdb(harness, phase):
    pod = harness.pod(harness.node(), phase=phase, ready=False, app="web")
    harness.budget("web", min_available=1, app="web")

    assert evict(harness, pod) == Evicted()
    gone(harness, pod)


def test_the_pods_of_a_pdb_are_those_that_it_covers_on_any_node(harness):
    covered = [harness.pod(harness.node(), app="web"), harness.pod(harness.node(), app="web")]
    harness.pod(harness.node(), app="api")
    harness.budget("web", min_available=0, app="web")

    found = harness.reader.pods_covered_by(budget(harness, "web"))

    assert {p.uid for p in found} == {p.uid for p in covered}


# ---- controllers ------------------------------------------------------------------------------------------------


def test_a_pod_of_a_stateful_set_comes_back_with_its_name_and_another_uid(harness):
    harness.controller("StatefulSet", "db", 1, harness.node())
    (before,) = harness.until("db-0", lambda: ready_of(harness, "db"))

    evict(harness, before)

    (after,) = harness.until("another db-0", lambda: [p for p in ready_of(harness, "db") if p.uid != before.uid])
    assert (after.name, before.name) == ("db-0", "db-0")


def test_no_pod_is_brought_back_onto_a_cordoned_node(harness):
    node = harness.node()
    harness.node()
    harness.controller("ReplicaSet", "web", 1, node)
    (before,) = harness.until("a pod", lambda: ready_of(harness, "web"))
    harness.writer.cordon(harness.writer.node(before.node), RECORD)

    evict(harness, before)

    (after,) = harness.until("another pod", lambda: [p for p in ready_of(harness, "web") if p.uid != before.uid])
    assert after.node != before.node


@pytest.mark.parametrize("kind", ["ReplicaSet", "StatefulSet"])
def test_a_workload_is_read_with_how_many_pods_it_wants_and_has_ready(harness, kind):
    harness.controller(kind, "web", 2, harness.node())

    def found():
        known = [w for w in harness.reader.workloads() if (w.namespace, w.name) == (harness.namespace, "web")]
        return next((w for w in known if w.kind == kind and w.ready == 2), None)

    assert harness.until("two ready pods", found).wanted == 2


def test_missing_daemon_set_is_reported_with_the_api_error(harness):
    harness.controller("DaemonSet", "proxy", 1, harness.node())

    assert harness.reader.why_daemon_set_missing(harness.namespace, "proxy") == ""
    assert harness.reader.why_daemon_set_missing(harness.namespace, "other") == 'daemonsets.apps "other" not found'


# ---- moves ------------------------------------------------------------------------------------------------------

HASH = "pod-template-hash"


def leave(harness, pod):
    """The pod leaves its ReplicaSet. Returns how it goes back."""
    record = MoveRecord(pod.controller.name, {HASH: pod.labels[HASH]}, 1, "run-1", 1_795_000_000.25)
    stored = harness.writer.relabel(pod, {HASH: None}, record)
    assert (stored.uid, stored.move_record, HASH in stored.labels) == (pod.uid, record, False)
    return record


def test_a_pod_without_its_hash_has_no_controller_and_serves_next_to_a_new_one(harness):
    harness.deployment("web", 1, harness.node())
    (pod,) = ready_of(harness, "web")

    record = leave(harness, pod)

    harness.until("a new pod", lambda: len(ready_of(harness, "web")) == 2)
    old = there(harness, pod)
    assert (old.controller, old.move_record, old.labels, old.ready) == (None, record, {"app": "web"}, True)


def test_pod_that_gets_its_hash_back_is_adopted_without_exceeding_the_replicas(harness):
    harness.deployment("web", 1, harness.node())
    (pod,) = ready_of(harness, "web")
    record = leave(harness, pod)
    harness.until("no controller", lambda: there(harness, pod).controller is None)

    back = harness.writer.relabel(pod, record.labels, None)

    assert (back.move_record, back.labels) == (None, pod.labels)
    # The ReplicaSet deletes either this one or the new one.
    harness.until("one pod, which it has", lambda: [p.controller for p in pods_of(harness, "web")] == [pod.controller])


def test_noting_a_replacement_recalculates_the_pdb(harness):
    harness.deployment("web", 2, harness.node())
    harness.budget("web", min_available=1, app="web")
    pod, other = ready_of(harness, "web")

    def healthy():
        return next(b.healthy for b in harness.reader.budgets() if b.namespace == harness.namespace)

    leave(harness, pod)
    harness.until("the new pod to count, too", lambda: healthy() == 3)
    harness.writer.relabel(pod, {"app": "moved"}, None)

    assert harness.writer.annotate_replacement(other, pod)
    harness.until("a new count", lambda: healthy() == 2)
    assert not harness.writer.annotate_replacement(replace(other, name="missing"), pod)


def test_orphaned_pod_is_deleted_with_its_deployment(harness):
    harness.deployment("web", 1, harness.node())
    (pod,) = ready_of(harness, "web")
    leave(harness, pod)
    harness.until("a new pod", lambda: len(ready_of(harness, "web")) == 2)

    harness.remove_deployment("web")

    harness.until("no pod", lambda: not pods_of(harness, "web"))


def test_a_service_connects_ready_pods_with_its_labels(harness):
    harness.deployment("web", 1, harness.node())
    (pod,) = ready_of(harness, "web")
    assert harness.reader.ready_endpoint_pod_uids(harness.namespace) == frozenset()
    harness.service("web", app="web")

    harness.until("an endpoint", lambda: harness.reader.ready_endpoint_pod_uids(harness.namespace) == {pod.uid})
    harness.writer.relabel(pod, {"app": None, HASH: None}, None)
    harness.until("none", lambda: pod.uid not in harness.reader.ready_endpoint_pod_uids(harness.namespace))


def test_labels_are_given_to_no_other_pod_of_the_same_name(harness):
    node = harness.node()
    pod = harness.pod(node, name="db-0")
    harness.remove_pod(pod)

    missing = harness.writer.relabel(pod, {"shelf": "a"}, None)
    other = harness.pod(node, name="db-0")

    assert (missing, harness.writer.relabel(pod, {"shelf": "a"}, None)) == (None, None)
    assert "shelf" not in there(harness, other).labels


def test_dry_run_eviction_does_not_evict(harness):
    free, kept = harness.pod(harness.node()), harness.pod(harness.node(), app="web")
    harness.budget("web", min_available=1, app="web")

    answers = [harness.writer.would_evict(pod, grace_s=None, timeout_s=30.0) for pod in (free, kept)]

    assert [type(answer) for answer in answers] == [Evicted, BudgetExhausted]
    assert there(harness, free).deleting_since is None


def test_what_moves_depend_on_is_read_for_one_namespace(harness):
    harness.deployment("web", 2, harness.node(), max_surge=3, min_ready_s=1)
    harness.service("web", app="web")
    harness.policy("policy", {"app": "web"}, {"app": "shop"})

    def counted():
        return next((d for d in harness.reader.deployments(harness.namespace) if d.pods == 2), None)

    expected = Deployment(harness.namespace, "web", 2, 2, "RollingUpdate", 3, 1.0)
    assert harness.until("its pods", counted) == expected
    [found] = harness.reader.services(harness.namespace)
    assert found == Service({"app": "web"}, namespace=harness.namespace, name="web", target_ports=(80,))
    assert found in harness.reader.services("")
    own = [each for each in harness.reader.policies() if each.policy == f"{harness.namespace}/policy"]
    assert [(each.namespace, each.selector.labels["app"]) for each in own] == [
        (harness.namespace, "web"),
        (harness.namespace, "shop"),
    ]
    assert harness.reader.policy_engines() == ()
    assert harness.reader.last_replicas() == {}
    assert harness.reader.deployments("elsewhere") == ()


def test_dry_runs_of_a_move_change_nothing(harness):
    node = harness.node()
    harness.deployment("web", 1, node)
    [pod] = harness.reader.pods_on(node).pods
    replica_set = pod.controller.name
    record = MoveRecord(replica_set, {"pod-template-hash": pod.labels["pod-template-hash"]}, 1, "", 0.0)

    assert harness.reader.check_relabel(pod, {"pod-template-hash": None}, record) is None
    assert harness.reader.check_new_pod(pod.namespace, replica_set).refusal is None
    assert harness.reader.creation_failure(pod.namespace, replica_set) is None
    assert [each for each in harness.reader.pods() if each.namespace == pod.namespace] == [pod]


@pytest.mark.since(23)  # Pod Security admission
def test_a_pod_that_is_not_admitted_is_refused_in_a_dry_run_and_to_its_replica_set(harness):
    node = harness.node()
    harness.deployment("web", 1, node)
    [pod] = harness.reader.pods_on(node).pods
    names = pod.namespace, pod.controller.name

    harness.restrict_pods()
    checked = harness.until("the refusal", lambda: harness.reader.check_new_pod(*names).refusal)
    harness.writer.evict(pod, grace_s=0, timeout_s=30)
    failure = harness.until("the failure", lambda: harness.reader.creation_failure(*names))

    assert (checked.by, failure.by) == (RefusedBy.KUBERNETES, RefusedBy.KUBERNETES)
    assert checked.message.startswith("violates PodSecurity")


# ---- watches ----------------------------------------------------------------------------------------------------


def test_pod_watch_reports_termination_and_deletion(harness):
    node = harness.node()
    pod = harness.pod(node, goes_after_s=1.0)

    with harness.reader.watch_pods(node, harness.reader.pods_on(node)) as changes:
        evict(harness, pod)
        leaving = first(changes, lambda c: c.pod.uid == pod.uid and c.pod.deleting_since is not None)
        end = leaving if leaving.gone else first(changes, lambda c: c.gone)

    assert (end.pod.uid, end.gone) == (pod.uid, True)


def test_a_watch_of_pods_misses_nothing_since_the_list(harness):
    node = harness.node()
    pod = harness.pod(node)
    since = harness.reader.pods_on(node)
    evict(harness, pod)
    gone(harness, pod)

    with harness.reader.watch_pods(node, since) as changes:
        end = first(changes, lambda c: c.gone)

    assert end.pod.uid == pod.uid


def test_pod_watch_ignores_other_nodes_and_labels(harness):
    node = harness.node()
    others = [harness.pod(harness.node(), app="web"), harness.pod(node, app="api")]
    wanted = harness.pod(node, app="web")

    with harness.reader.watch_pods(node, harness.reader.pods_on(node, "app=web"), "app=web") as changes:
        for pod in (*others, wanted):
            evict(harness, pod)
            gone(harness, pod)
        seen = []
        first(changes, lambda c: seen.append(c.pod.uid) or c.gone)

    assert set(seen) == {wanted.uid}


def test_pod_watch_without_a_node_covers_all_nodes(harness):
    node = harness.node()

    with harness.reader.watch_pods("", harness.reader.pods_on(node)) as changes:
        pods = {harness.pod(node).uid, harness.pod(harness.node()).uid}
        seen = set()
        first(changes, lambda c: seen.add(c.pod.uid) or pods <= seen)

    assert pods <= seen


def test_a_watch_of_pods_reports_new_ones(harness):
    node = harness.node()

    with harness.reader.watch_pods(node, harness.reader.pods_on(node)) as changes:
        pod = harness.pod(node)
        change = first(changes, lambda c: c.pod.uid == pod.uid)

    assert not change.gone


def test_a_watch_of_pdbs_begins_with_all_of_them_as_they_are(harness):
    harness.pod(harness.node(), app="web")
    harness.budget("web", min_available=1, app="web")
    harness.budget("api", min_available=0, app="api")

    with harness.reader.watch_budgets() as changes:
        found = {first(changes, lambda b: b.name == "api").name, first_of(harness, "web").name}

    assert found == {"api", "web"}


def first_of(harness, name):
    with harness.reader.watch_budgets() as changes:
        return first(changes, lambda b: b.key == f"{harness.namespace}/{name}")


def test_a_watch_of_pdbs_reports_that_an_eviction_was_counted(harness):
    node = harness.node()
    pods = [harness.pod(node, stuck=True, app="web") for _ in range(2)]
    harness.budget("web", min_available=1, app="web")

    with harness.reader.watch_budgets() as changes:
        before = first(changes, lambda b: b.key == f"{harness.namespace}/web" and b.allowed == 1)
        evict(harness, pods[0])
        after = first(changes, lambda b: b.key == before.key and b.allowed == 0)

    assert after.needed == 1


def test_pdb_watch_reports_a_deleted_pdb_without_a_selector(harness):
    pod = harness.pod(harness.node(), app="web")
    harness.budget("web", min_available=1, app="web")

    with harness.reader.watch_budgets() as changes:
        first(changes, lambda b: b.key == f"{harness.namespace}/web")
        harness.remove_budget("web")
        last = first(changes, lambda b: b.key == f"{harness.namespace}/web" and b.selector is None)

    assert not last.covers(pod)


def test_leaving_the_context_stops_the_watch(harness):
    node = harness.node()

    with harness.reader.watch_pods(node, harness.reader.pods_on(node)) as changes:
        pass

    assert list(changes) == []


# ---- what a forecast reads ------------------------------------------------------------------------------------------


@pytest.mark.since(21)
def test_namespaces_are_read_with_the_label_of_their_name(harness):
    assert harness.reader.namespaces()[harness.namespace] == {"kubernetes.io/metadata.name": harness.namespace}


def test_volumes_webhooks_namespaces_the_autoscaler_and_a_permission_are_read(harness):
    autoscaled_before, own = harness.reader.has_cluster_autoscaler(), harness.namespace
    harness.local_volume("data", "node-7")
    harness.webhook("policy")
    harness.autoscaler()

    reader = harness.reader

    [volume] = [each for each in reader.volumes() if each.claim == f"{own}/data"]
    assert (volume.directory, volume.shared) == (True, False)
    assert [term.holds({"kubernetes.io/hostname": "node-7"}) and not term.holds({}) for term in volume.node_terms] == [
        True
    ]
    assert Webhook("policy.example.com", own, "policy", pods=Selector({"app": "policy"})) in reader.webhooks()
    assert (own, "policy") in reader.webhook_services()
    assert own in reader.namespaces()
    assert (autoscaled_before, reader.has_cluster_autoscaler()) == (False, True)
