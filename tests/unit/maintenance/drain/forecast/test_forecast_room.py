"""Where new pods fit: each filter of the scheduler, and what only the scheduler knows."""

import pytest

from orchestrator.maintenance.drain.forecast import scheduler
from orchestrator.maintenance.drain.forecast.facts import Verdict
from tests.fakes import manifests as m
from tests.fakes.forecasts import drain
from tests.fakes.manifests import HOSTNAME, ZONE, among, deployment, node, stateful_set

N1, N2 = node("n1", zone="a"), node("n2", zone="b")
GPU = {"example.com/gpu": "1"}
NO_SCHEDULE = [{"key": "batch", "value": "yes", "effect": "NoSchedule"}]
PORT = {"containerPort": 80, "hostPort": 80}


def db(**of):
    return stateful_set("db", "n1", **of)


@pytest.mark.parametrize(
    ("objects", "reason"),
    [
        ([N2, db(cpu="3"), stateful_set("big", "n2", cpu="1100m")], f"{scheduler.INSUFFICIENT}cpu"),
        ([N2, db(requests=GPU)], f"{scheduler.INSUFFICIENT}example.com/gpu"),
        ([node("n2", room={"pods": "1"}), db(), m.daemon_set("logs", "n2")], scheduler.FULL),
        ([node("n2", taints=NO_SCHEDULE), db()], scheduler.TAINT),
        ([node("n2", unschedulable=True), db()], scheduler.CORDONED),
        ([node("n2", ready=False), db()], scheduler.NOT_READY),
        ([N2, db(nodeSelector={HOSTNAME: "n1"})], scheduler.SELECTOR),
        ([N2, db(affinity=m.node_affinity(among(ZONE, "b", operator="NotIn")))], scheduler.SELECTOR),
        ([N2, db(affinity=m.node_affinity({}))], scheduler.SELECTOR),
        (
            [N2, db(affinity=m.node_affinity({"matchFields": among("metadata.name", "n1")["matchExpressions"]}))],
            scheduler.SELECTOR,
        ),
        (
            [node("n2", labels={"size": "8"}), db(affinity=m.node_affinity(among("size", "8", operator="Gt")))],
            scheduler.SELECTOR,
        ),
        ([N2, db(claims=True), m.volume("db-0", among(ZONE, "a"))], scheduler.VOLUME),
        ([N2, db(claims=True), m.volume("db-0", labels={ZONE: "a__c"})], scheduler.VOLUME),
        ([N2, db(port=PORT), m.daemon_set("proxy", "n2", port={**PORT, "hostIP": "10.0.0.1"})], scheduler.PORT),
        ([N2, db(affinity=m.away_from("web"), cpu="3"), deployment("web", "n2", cpu="2")], scheduler.ANTI_AFFINITY),
        ([N2, db(), stateful_set("shy", "n2", affinity=m.away_from("db"))], scheduler.ANTI_AFFINITY),
        ([N2, db(affinity=m.near("logs")), m.daemon_set("logs", "n1", labels={"app": "logs"})], scheduler.AFFINITY),
        ([node("n2"), db(topologySpreadConstraints=m.spread("db", ZONE))], scheduler.SPREAD),
    ],
)
def test_a_pod_that_no_node_can_run_is_blocked_with_the_reason(objects, reason):
    found = drain(N1, *objects)["db"]

    assert (found.worst_impact.verdict, found.blocks_command) == (Verdict.BLOCKED, True)
    assert f": {reason} (" in found.worst_impact.why
    assert found.worst_impact.remedy


@pytest.mark.parametrize(
    "objects",
    [
        [N2, db(cpu="2900m"), stateful_set("big", "n2", cpu="1100m")],
        [node("n2", room={"cpu": "300m"}), db(cpu="100m"), stateful_set("small", "n2", "n2", cpu="100m")],
        [N2, db(cpu="3"), stateful_set("done", "n2", cpu="4", phase="Succeeded")],
        [node("n2", room=GPU), db(requests=GPU)],
        [N2, db(requests={"example.com/gpu": "0"})],
        [node("n2", taints=NO_SCHEDULE), db(tolerations=[{"key": "batch", "value": "yes"}])],
        [node("n2", taints=[{"key": "batch", "effect": "PreferNoSchedule"}]), db()],
        [N2, db(affinity=m.node_affinity(among(ZONE, "a"), among(ZONE, "b", "c")))],
        [node("n2", labels={"size": "8"}), db(affinity=m.node_affinity(among("size", "16", operator="Lt")))],
        [node("n2", zone="a"), db(claims=True), m.volume("db-0", among(ZONE, "a"))],
        [node("n2"), db(claims=True), m.volume("db-0", labels={ZONE: "a"})],
        [N2, db(port=PORT), m.daemon_set("proxy", "n2", port={**PORT, "protocol": "UDP"})],
        [N2, db(port={**PORT, "hostIP": "10.0.0.2"}), m.daemon_set("proxy", "n2", port={**PORT, "hostIP": "10.0.0.1"})],
        [N2, db(affinity=m.away_from("web")), deployment("web", "n2", namespace="other")],
        [node("n2", zone="a"), db(affinity=m.away_from("db", ZONE))],
        [N2, db(affinity=m.near("db"))],
        [N2, db(affinity=m.near("cache")), stateful_set("cache", "n1")],
        [N2, stateful_set("db", "n1", "n2", topologySpreadConstraints=m.spread("db", nodeTaintsPolicy="Honor"))],
        [
            N2,
            stateful_set(
                "db", "n1", "n2", topologySpreadConstraints=m.spread("db", whenUnsatisfiable="ScheduleAnyway")
            ),
        ],
        [N2, stateful_set("db", "n1", "n2", topologySpreadConstraints=m.spread("db", labelSelector={}))],
        [N2, stateful_set("db", "n1", "n2", topologySpreadConstraints=m.spread("db", labelSelector=None))],
        [
            N2,
            db(labels={"v": "2"}, topologySpreadConstraints=m.spread("db", matchLabelKeys=["v"])),
            m.pod("old", "n2", labels={"app": "db", "v": "1"}),
        ],
    ],
)
def test_a_pod_that_a_node_can_run_stops_nothing(objects):
    found = drain(N1, *objects)["db"]

    assert not found.worst_impact.pending
    assert not found.blocks_command


@pytest.mark.parametrize(
    ("term", "labels", "fits"),
    [
        ({"namespaces": ["other"]}, {}, False),
        ({"namespaceSelector": {}}, {}, False),
        ({"namespaceSelector": {"matchLabels": {"team": "a"}}}, {"team": "a"}, False),
        ({"namespaceSelector": {"matchLabels": {"team": "a"}}}, {"team": "b"}, True),
        ({"namespaces": ["other"], "labelSelector": None}, {}, True),
    ],
)
def test_anti_affinity_reaches_the_namespaces_that_it_suggests(term, labels, fits):
    web = deployment("web", "n2", namespace="other")

    found = drain(N1, N2, db(affinity=m.away_from("web", **term)), web, m.namespace("other", **labels))["db"]

    assert found.worst_impact.pending is not fits


def test_fewer_domains_than_the_minimum_count_as_an_empty_one():
    rule = m.spread("db", nodeTaintsPolicy="Honor", minDomains=2)

    found = drain(N1, N2, stateful_set("db", "n1", "n2", topologySpreadConstraints=rule))["db"]

    assert (found.worst_impact.verdict, found.worst_impact.pending) == (Verdict.DOWNTIME, True)


def test_the_reasons_of_all_nodes_are_counted_and_those_that_can_be_fixed_come_first():
    nodes = [node("n1"), node("n2", room={"cpu": "1"}), node("n3", room={"cpu": "1"}), m.control_plane("cp")]

    found = drain(*nodes, stateful_set("db", "n1", "n1", cpu="2"))["db"]

    assert found.worst_impact.why.endswith(f"cpu (2 nodes), {scheduler.TAINT} (1 node), {scheduler.CORDONED} (1 node)")
    assert "requests" in found.worst_impact.remedy


def test_pods_do_not_fit_on_a_node_that_is_drained_with_theirs():
    found = drain(N1, N2, db(), nodes=("n1", "n2"))["db"]

    assert found.worst_impact.why.endswith(f": {scheduler.CORDONED} (2 nodes)")


def test_in_a_large_cluster_the_one_node_with_room_is_found():
    full = [node(f"full-{i}", room={"cpu": "1"}) for i in range(50)]

    found = drain(N1, *full, N2, db(cpu="2"), stateful_set("small", "n1"))

    assert not found["db"].worst_impact.pending
    assert not found["small"].worst_impact.pending


@pytest.mark.parametrize(
    ("objects", "unread", "why"),
    [
        ([db(schedulerName="volcano")], (), "volcano"),
        ([db(resourceClaims=[{"name": "gpu"}])], (), "devices"),
        ([db(claims=True)], ("volumes",), "volumes"),
        (
            [db(affinity=m.away_from("x", namespaceSelector=among("team", "a")))],
            ("namespaces",),
            "namespace labels",
        ),
        ([db(cpu="3", priority=10), stateful_set("filler", "n2", cpu="2", priority=-1)], (), "preempts"),
    ],
)
def test_what_only_the_scheduler_knows_is_unknown_and_stops_nothing(objects, unread, why):
    found = drain(N1, N2, *objects, unread=unread)["db"]

    assert (found.worst_impact.verdict, found.blocks_command) == (Verdict.UNKNOWN, False)
    assert why in found.worst_impact.why


@pytest.mark.parametrize("own", [{"cpu": "3", "preemptionPolicy": "Never"}, {"cpu": "5"}])
def test_priority_does_not_help_if_the_pod_may_not_preempt_or_would_not_fit(own):
    found = drain(N1, N2, db(priority=10, **own), stateful_set("filler", "n2", cpu="2", priority=-1))["db"]

    assert found.worst_impact.verdict is Verdict.BLOCKED


def test_a_pod_whose_room_another_may_take_is_unknown():
    picky = db(cpu="3", nodeSelector={"disk": "ssd"})
    nodes = [node("n1", labels={"disk": "ssd"}), node("n2", labels={"disk": "ssd"}), node("n3")]

    found = drain(*nodes, picky, stateful_set("any", "n1", cpu="2"))

    assert (found["db"].worst_impact.verdict, found["db"].blocks_command) == (Verdict.UNKNOWN, False)
    assert "order" in found["db"].worst_impact.why
    assert not found["any"].worst_impact.pending


def test_room_for_one_of_two_workloads_stops_a_drain_though_nobody_knows_which():
    found = drain(N1, node("n2", room={"cpu": "3"}), db(cpu="2"), stateful_set("cache", "n1", cpu="1500m"))

    assert {(each.worst_impact.verdict, each.blocks_command) for each in found.values()} == {(Verdict.UNKNOWN, True)}
    assert "Pending" in found["db"].worst_impact.why


def test_a_workload_that_fits_only_if_all_its_pods_leave_first_is_unknown_and_one_that_never_fits_is_blocked():
    rivals = [deployment(name, *["n1"] * 6, cpu="500m") for name in ("api", "shop", "web")]

    found = drain(node("n1", room={"cpu": "16"}), node("n2", room={"cpu": "3"}), *rivals, db(cpu="4"))

    assert {name: each.worst_impact.verdict for name, each in found.items() if each.blocks_command} == {
        "api": Verdict.UNKNOWN,
        "shop": Verdict.UNKNOWN,
        "web": Verdict.UNKNOWN,
        "db": Verdict.BLOCKED,
    }


@pytest.mark.parametrize(
    "autoscaler",
    [
        m.made("v1", "ConfigMap", "cluster-autoscaler-status", "kube-system"),
        node("n3", labels={"karpenter.sh/nodepool": "default"}, room={"cpu": "1"}),
    ],
)
@pytest.mark.parametrize("budgets", [[], [m.budget("db", 1, of=2)]])
def test_with_an_autoscaler_pods_that_fit_nowhere_wait_for_a_node(autoscaler, budgets):
    found = drain(N1, node("n2", room={"cpu": "1"}), autoscaler, stateful_set("db", "n1", "n1", cpu="2"), budgets)["db"]

    assert (found.worst_impact.verdict, found.blocks_command) == (Verdict.DELAYED, False)
    assert "autoscaler" in found.worst_impact.why


@pytest.mark.parametrize(("priority", "verdict"), [(9, Verdict.UNKNOWN), (10, Verdict.BLOCKED)])
def test_only_pods_of_lower_priority_are_preempted(priority, verdict):
    small = stateful_set("small", "n2", cpu="100m", priority=-1)
    large = stateful_set("large", "n2", cpu="2", priority=priority)

    assert drain(N1, N2, db(cpu="3", priority=10), small, large)["db"].worst_impact.verdict is verdict
