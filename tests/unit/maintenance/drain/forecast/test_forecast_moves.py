"""When a pod moves first, which labels change, and what the forecast says about it."""

from dataclasses import replace

import msgspec
import pytest

from orchestrator.errors import ApiForbidden, ApiUnreachable
from orchestrator.kube.admission import RefusedBy, is_refusal, read_refusal
from orchestrator.kube.model import MoveRecord, PolicySelector
from orchestrator.kube.policy_engines import CILIUM_SOCKET_LB, identity_engine, is_unevaluated_policy
from orchestrator.kube.selectors import Selector
from orchestrator.kube.workloads import ApplicationKey
from orchestrator.maintenance.drain.forecast import drains, plan
from orchestrator.maintenance.drain.forecast.facts import Verdict
from tests.fakes import manifests as m
from tests.fakes.forecasts import DEFAULTS, by_name, drain, remove
from tests.fakes.manifests import ZONE, budget, deployment, node, service

NODES = [node("n1", zone="a"), node("n2", zone="b"), node("n3", zone="c")]
WEB = ApplicationKey("shop", "Deployment", "web")
HASH = {"pod-template-hash": "5d9c"}
SHARED = m.volume("data", accessModes=["ReadWriteMany"])
HOOK = [{"lifecycle": {"preStop": {"sleep": {"seconds": 5}}}}]
AVOIDS_ZONE = {
    "podAntiAffinity": {
        "preferredDuringSchedulingIgnoredDuringExecution": [
            {"podAffinityTerm": {"topologyKey": ZONE, "labelSelector": {"matchLabels": {"app": "web"}}}}
        ]
    }
}


def judge(*objects, nodes=("n1",), flags=None, unread=(), **facts):
    """The handling of web's pod on n1, and the impact of web."""
    known = replace(m.facts(NODES, *objects, unread=unread), **facts)
    stages = plan.drain_stages([each] for each in nodes)
    forecast = drains.forecast(known, stages, msgspec.structs.replace(DEFAULTS, **flags or {}))
    return forecast.eviction_strategies["n1"]["shop/web-0"], by_name(forecast)["web"].worst_impact


def with_strategy(objects, *, pods=1, **rolling):
    objects[0]["spec"]["strategy"]["rollingUpdate"] = rolling
    objects[0]["status"]["replicas"] = pods
    return objects


def mounting(source, *, read_only=False, on=("n1",)):
    mounts = [{"volumeMounts": [{"name": "data", "readOnly": read_only}]}]
    return deployment("web", *on, volumes=[{"name": "data", **source}], containers=mounts)


@pytest.mark.parametrize(
    ("objects", "nodes", "moves"),
    [
        ([deployment("web", "n1")], ["n1"], True),
        ([deployment("web", "n1", "n1")], ["n1"], True),
        ([deployment("web", "n1", "n2")], ["n1"], False),
        ([deployment("web", "n1", "n2")], ["n1", "n2"], True),
        ([deployment("web", "n1", "n2"), budget("web", 1, of=2)], ["n1"], False),
        ([deployment("web", "n1", "n2"), budget("web", 2, of=2)], ["n1"], True),
    ],
)
def test_a_pod_moves_only_if_no_ready_pod_stays_in_service_or_its_pdb_is_closed(objects, nodes, moves):
    handling, impact = judge(*objects, nodes=nodes)

    assert (handling.moves_first, handling.obstacle, impact.verdict) == (moves, None, Verdict.RESCHEDULED)


@pytest.mark.parametrize(
    ("objects", "why", "always_moves"),
    [
        ([with_strategy(deployment("web", "n1"), maxSurge=0)], "maxSurge is 0", False),
        ([with_strategy(deployment("web", "n1"), pods=2)], "a rollout", False),
        ([deployment("web", "n1")[1:]], "does not exist", False),
        ([deployment("web", "n1", port={"hostPort": 80})], "host port", False),
        ([deployment("web", "n1", claim="unknown")], "only one node", False),
        ([mounting({"iscsi": {}})], "only one node", False),
        ([deployment("web", "n1"), service("web", **HASH)], "a Service selects it by", False),
        ([deployment("web", "n1"), budget("web", 0, of=1, selector={"matchLabels": HASH})], "PDB web", False),
        (
            [deployment("web", "n1"), m.made("apps/v1", "DaemonSet", "d", spec={"selector": m.among("app", "web")})],
            "DaemonSet d would adopt it",
            False,
        ),
        (
            [deployment("web", "n1"), m.made("v1", "ReplicationController", "r", spec={"selector": {"app": "web"}})],
            "ReplicationController r would adopt it",
            False,
        ),
        ([deployment("web", "n1", claim="data"), SHARED], "two pods would write", True),
        ([mounting({"nfs": {}})], "two pods would write", True),
        ([mounting({"hostPath": {"path": "/srv"}})], "hostPath /srv", True),
        ([deployment("web", "n1", "n1", topologySpreadConstraints=m.spread("web", ZONE, maxSkew=2))], "spread", True),
        ([deployment("web", "n1", "n1", affinity=AVOIDS_ZONE)], "spread", True),
    ],
)
def test_a_pod_at_risk_is_evicted_and_always_overrides_only_the_risks(objects, why, always_moves):
    handling, impact = judge(*objects)
    always, _ = judge(*objects, flags={"move_first": "always"})

    assert not handling.relabels
    assert why in handling.obstacle.why
    assert why in impact.why
    assert always.moves_first == always_moves


@pytest.mark.parametrize(
    "objects",
    [
        [mounting({"persistentVolumeClaim": {"claimName": "data"}}, read_only=True), SHARED],
        [mounting({"nfs": {"readOnly": True}})],
        [mounting({"nfs": {}}, on=("n1", "n1"))],
        [mounting({"hostPath": {"path": "/etc/localtime"}}, read_only=True)],
        [mounting({"hostPath": {"path": "/var/run/docker.sock"}})],
        [mounting({"ephemeral": {}})],
        [deployment("web", "n1", topologySpreadConstraints=m.spread("web", ZONE))],
        [deployment("web", "n1", "n1", topologySpreadConstraints=m.spread("web", maxSkew=2))],
        [deployment("web", "n1", "n1", topologySpreadConstraints=m.spread("web", ZONE, matchLabelKeys=[*HASH]))],
        [deployment("web", "n1"), budget("web", 0, of=1)],
    ],
)
def test_these_pods_are_safe_to_move(objects):
    assert judge(*objects)[0].moves_first


def test_a_pod_that_cannot_leave_its_node_does_not_move():
    pinned = deployment("web", "n1")
    pinned[1]["metadata"]["managedFields"] = [{"fieldsV1": {"f:spec": {"f:nodeName": {}}}}]

    for objects in (pinned, deployment("web", "n1", tolerations=[{"operator": "Exists"}])):
        assert not judge(objects)[0].relabels


def test_a_pod_is_evicted_immediately_if_only_its_own_place_takes_the_replacement():
    rules = {"affinity": m.away_from("web", ZONE), "nodeSelector": {ZONE: "a"}}
    autoscaled = node("n4", zone="a", labels={"karpenter.sh/nodepool": "default"})

    handling, impact = judge(deployment("web", "n1", **rules), autoscaled)

    assert (handling.moves_first, handling.fits_elsewhere, impact.verdict) == (False, True, Verdict.DOWNTIME)


@pytest.mark.parametrize(("autoscaled", "verdict"), [(True, Verdict.DELAYED), (False, Verdict.BLOCKED)])
def test_a_pod_without_room_moves_only_with_an_autoscaler(autoscaled, verdict):
    handling, impact = judge(deployment("web", "n1", cpu="5"), autoscaled=autoscaled)

    assert (handling.moves_first, handling.fits_elsewhere, impact.verdict) == (autoscaled, autoscaled, verdict)


def test_a_pdb_that_needs_all_pods_opens_for_a_move_once_they_are_ready():
    objects = deployment("web", "n1", "n2")
    objects[2]["status"]["conditions"][0]["status"] = "False"

    handling, impact = judge(objects, budget("web", 2, of=2, healthy=1))

    assert (handling.moves_first, impact.verdict) == (True, Verdict.DELAYED)


def test_without_the_list_of_nodes_pods_still_move():
    known = replace(m.facts(NODES, deployment("web", "n1", cpu="5")), unread=frozenset({"nodes"}))

    assert (
        drains.forecast(known, plan.drain_stages([["n1"]]), DEFAULTS)
        .eviction_strategies["n1"]["shop/web-0"]
        .moves_first
    )


@pytest.mark.parametrize("unread", ["workloads", "services"])
def test_a_pod_does_not_move_if_other_selectors_are_unknown(unread):
    assert judge(deployment("web", "n1"), unread=(unread,))[0].obstacle.access_denied


# ---- dry runs -------------------------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("message", "by", "verdict", "moves"),
    [
        ('User "jo" cannot create resource "pods" in API group ""', RefusedBy.RBAC, Verdict.RESCHEDULED, True),
        ('pods "web-x" is forbidden: exceeded quota: all', RefusedBy.QUOTA, Verdict.DOWNTIME, False),
        ('pods "web-x" is forbidden: violates PodSecurity', RefusedBy.KUBERNETES, Verdict.BLOCKED, True),
        ('admission webhook "a" denied the request: no bare pods', RefusedBy.POLICY, Verdict.UNKNOWN, True),
        ("unable to validate against any security context constraint", RefusedBy.POLICY, Verdict.UNKNOWN, True),
    ],
)
def test_the_dry_run_of_a_new_pod_counts_as_far_as_it_holds_for_the_replica_set(message, by, verdict, moves):
    handling, impact = judge(deployment("web", "n1"), refused_pods={WEB: read_refusal(message)})

    assert (read_refusal(message).by, impact.verdict, handling.moves_first) == (by, verdict, moves)
    assert bool(impact.verdict_to_accept) == (verdict is Verdict.BLOCKED)


def test_a_webhook_that_is_down_refuses_a_label_change_but_an_api_server_that_is_down_does_not():
    assert is_refusal(ApiForbidden("denied request", remedy="ask"))
    assert is_refusal(ApiUnreachable('failed calling webhook "a"', remedy="wait"))
    assert not is_refusal(ApiUnreachable("no answer", remedy="wait"))


def test_accept_evicts_a_pod_immediately_whose_replacement_is_known_to_be_refused():
    refused = {WEB: read_refusal("violates PodSecurity")}

    assert not judge(deployment("web", "n1"), refused_pods=refused, flags={"accepted_risks": ("shop/web",)})[
        0
    ].moves_first


def test_a_pod_whose_labels_a_policy_protects_is_evicted():
    handling, impact = judge(deployment("web", "n1"), refused_moves={WEB: read_refusal("denied request: immutable")})

    assert (handling.relabels, impact.verdict) == (False, Verdict.DOWNTIME)
    assert "immutable" in impact.why


# ---- the labels of Services -----------------------------------------------------------------------------------------


def policy(namespace, **labels):
    return PolicySelector("db/from-web", namespace, Selector(labels))


FRONT = deployment("web", "n1", labels={"tier": "front"})


@pytest.mark.parametrize(
    ("services", "policies", "labels"),
    [
        ([], [], {}),
        ([{"app": "web"}, {"app": "web", "tier": "front"}], [], {"app": "web"}),
        ([{"app": "web"}, {"tier": "front"}], [], {"app": "web", "tier": "front"}),
        ([{"app": "web"}], [policy("shop", app="web")], {}),
        ([{"app": "web"}], [policy("", app="web")], {}),
        ([{"app": "web"}], [policy("db", app="web"), policy("", app="db")], {"app": "web"}),
        ([{"app": "web", "tier": "front"}], [policy("", app="web")], {"tier": "front"}),
        ([{"app": "web"}, {"tier": "front"}], [policy("", app="web")], {}),
    ],
)
def test_a_pod_leaves_its_services_by_the_fewest_labels_that_no_policy_uses(services, policies, labels):
    made = [service(f"s{number}", **selector) for number, selector in enumerate(services)]

    assert judge(FRONT, made, policies=policies)[0].service_labels == labels


@pytest.mark.parametrize(
    ("spec", "facts", "why"),
    [
        ({"externalTrafficPolicy": "Local"}, {}, "Local"),
        ({}, {"policy_engines": ("Cilium",)}, "Cilium"),
        ({}, {"policies": (policy("", app="web"),)}, "NetworkPolicy db/from-web"),
        ({}, {"unread": ("policies",)}, "could not be read"),
    ],
)
def test_the_forecast_says_why_requests_can_fail_without_a_hook(spec, facts, why):
    made = m.made("v1", "Service", "web", spec={"selector": {"app": "web"}, **spec})

    handling, impact = judge(deployment("web", "n1"), made, **facts)
    hooked, hooked_impact = judge(deployment("web", "n1", containers=HOOK), made, **facts)

    assert (handling.moves_first, handling.service_labels, hooked.service_labels) == (True, {}, {})
    assert why in impact.why
    assert "no downtime" in hooked_impact.why


@pytest.mark.parametrize(
    ("spec", "drops"),
    [
        ({"type": "ClusterIP", "ports": [{"port": 80}]}, False),
        ({"type": "NodePort"}, True),
        ({"externalIPs": ["192.0.2.1"]}, True),
        ({"ports": [{"protocol": "UDP"}]}, True),
    ],
)
def test_with_cilium_a_pod_leaves_only_internal_tcp_services(spec, drops):
    made = m.made("v1", "Service", "web", spec={"selector": {"app": "web"}, **spec})

    handling, impact = judge(deployment("web", "n1"), made, policy_engines=(CILIUM_SOCKET_LB,))

    assert (impact.drops_requests, bool(handling.service_labels)) == (drops, not drops)


@pytest.mark.parametrize(
    ("workload", "facts", "drops"),
    [
        (deployment("web", "n1", "n2"), {}, False),
        (deployment("web", "n1", "n2"), {"policies": (policy("", app="web"),)}, True),
        (deployment("web", "n1", "n2"), {"flags": {"move_first": "never"}}, True),
        (deployment("web", "n1", "n2", strategy="Recreate"), {}, True),
        (m.stateful_set("web", "n1", "n2"), {}, True),
        (m.stateful_set("web", "n1", "n2", "n3", affinity=m.away_from("web")), {}, True),
    ],
)
def test_replica_may_drop_requests_unless_it_leaves_its_services(workload, facts, drops):
    handling, impact = judge(workload, service("web"), **facts)

    assert (impact.drops_requests, "requests may fail" in impact.why) == (drops, drops)
    assert bool(handling.service_labels) is not drops


def test_a_pod_does_not_move_if_a_policy_uses_its_hash():
    assert "NetworkPolicy" in judge(FRONT, policies=[policy("shop", **HASH)])[0].obstacle.why


def test_a_pod_that_is_spread_over_zones_leaves_its_service_because_the_scheduler_stops_counting_it():
    objects = deployment("web", "n1", "n2", topologySpreadConstraints=m.spread("web", ZONE, maxSkew=2))

    handling, _ = judge(objects, service("web"))

    assert (handling.moves_first, handling.service_labels) == (False, {"app": "web"})


def test_a_pod_that_keeps_its_replacement_out_of_its_zone_keeps_its_labels():
    handling, _ = judge(deployment("web", "n1", "n2", affinity=m.away_from("web", ZONE)), service("web"))

    assert not handling.relabels


def test_a_pod_of_a_killed_run_continues_with_the_labels_that_it_lacks():
    known = m.facts(NODES, deployment("web", "n1", "n2", strategy="Recreate"), service("web"))
    record = MoveRecord("web-5d9c", {**HASH, "app": "web"}, 2, "run-1", 0.0)
    out = replace(known.pods[0], controller=None, labels={"app": "moved"}, move_record=record)

    handling, _ = judge(FRONT, pods=(out, known.pods[1]), deployments=known.deployments, flags={"move_first": "never"})

    assert (handling.moves_first, handling.service_labels) == (True, {"app": "web"})


def test_meshes_count_by_their_api_groups_and_other_policies_by_their_kinds():
    groups = ("cilium.io", "security.istio.io", "notistio.io", "crd.projectcalico.org")

    assert [identity_engine(group) for group in groups] == ["Cilium", "Istio", "", ""]
    assert is_unevaluated_policy("crd.projectcalico.org", "globalnetworkpolicies")
    assert not is_unevaluated_policy("networking.k8s.io", "networkpolicies")
    assert is_unevaluated_policy("cilium.io", "ciliumegressgatewaypolicies")
    assert not is_unevaluated_policy("kyverno.io", "policies")


# ---- data and work that do not come along ---------------------------------------------------------------------------


@pytest.mark.parametrize(
    "objects",
    [
        [mounting({"hostPath": {"path": "/srv"}})],
        [deployment("web", "n1", claim="data"), m.volume("data", hostPath={"path": "/srv"})],
    ],
)
def test_the_data_of_a_host_path_stays_on_the_node(objects):
    _, impact = judge(*objects)

    assert impact.leaves_host_path_data
    assert impact.why.endswith("stays on n1")


def test_an_ephemeral_volume_goes_with_its_pod_and_does_not_block_a_removal():
    found = remove(NODES, mounting({"ephemeral": {}}), m.local_volume("web-0-data", "n1"))

    assert [*found] == ["web"]
    assert not found["web"].blocks_command
    assert "ephemeral volume data is deleted" in found["web"].worst_impact.why


@pytest.mark.parametrize(
    ("kind", "wait_s", "verdict"),
    [
        ("Runner", 0.0, Verdict.UNKNOWN),
        ("Runner", 60.0, Verdict.DELAYED),
        ("VirtualMachineInstance", 60.0, Verdict.DOWNTIME),
    ],
)
def test_a_pod_that_runs_to_completion_is_work_under_any_owner(kind, wait_s, verdict):
    runner = m.pod("runner", "n1", owner=m.owned_by(kind, "runner", "example.com/v1"), restartPolicy="Never")

    found = drain(NODES, runner, wait_for_jobs_s=wait_s)["runner"]

    assert (found.worst_impact.verdict, found.blocks_command) == (verdict, False)


@pytest.mark.parametrize(
    ("kubelet", "rule", "moves"),
    [
        ("v1.21.2", "maxUnavailable: 1", False),
        ("v1.21.2", "minAvailable: 50%", False),
        ("v1.21.2", "minAvailable: 1", True),
        ("v1.22.0", "maxUnavailable: 1", True),
    ],
)
def test_before_1_22_a_pod_does_not_move_if_its_pdb_needs_its_controller(kubelet, rule, moves):
    facts = m.facts(NODES, deployment("web", "n1"), budget("web", 1, of=1))
    nodes = tuple(replace(each, kubelet_version=kubelet) for each in facts.nodes)
    facts = replace(facts, nodes=nodes, budgets=(replace(facts.budgets[0], rule=rule),))

    forecast = drains.forecast(facts, plan.drain_stages([["n1"]]), DEFAULTS)

    strategy = forecast.eviction_strategies["n1"]["shop/web-0"]
    assert strategy.moves_first is moves
    assert moves or "before Kubernetes 1.22" in strategy.obstacle.why
