"""Drains that people reported as stuck or harmful, and those like them that work and must not be refused."""

from dataclasses import replace

import pytest

from orchestrator.kube.admission import Refusal, RefusedBy
from orchestrator.kube.workloads import ApplicationKey
from orchestrator.maintenance.drain.forecast import drains, plan
from orchestrator.maintenance.drain.forecast.facts import NodeStage, Verdict
from tests.fakes import manifests as m
from tests.fakes.forecasts import DEFAULTS, assert_impact, by_name, drain, reboot, remove, through
from tests.fakes.manifests import HOSTNAME, ZONE, among, budget, deployment, node, stateful_set

NODES = [node("n1", zone="a"), node("n2", zone="b"), node("n3", zone="c"), m.control_plane("cp")]
ALL = ("n1", "n2", "n3")


def selecting(**labels):
    return {"selector": {"matchLabels": labels}}


# ---- PDBs that somebody opens ------------------------------------------------------------------------------------


@pytest.mark.parametrize("command", [drain, reboot])
def test_the_disks_of_a_node_wait_for_their_operator_who_widens_the_pdb_when_the_first_is_down(command):
    # Source: rook/rook#12375
    ceph = m.owned_by("CephCluster", "rook", "ceph.rook.io/v1")
    disks = [
        deployment(f"osd-{i}", on, strategy="Recreate", owner=ceph, labels={"is": "osd"}, nodeSelector={HOSTNAME: on})
        for i, on in enumerate(("n1", "n1", "n2", "n3"))
    ]

    found = command(NODES, *disks, budget("osd", 3, of=4, owner=ceph, **selecting(**{"is": "osd"})))

    assert not any(each.blocks_command for each in found.values())
    assert {each.worst_impact.verdict for each in found.values()} <= {Verdict.DOWNTIME, Verdict.DELAYED}


def test_the_pdb_of_a_role_waits_for_another_pod_to_take_the_role():
    # Source: zalando/postgres-operator#611, #1400. Neither the PDB nor the StatefulSet has an owner.
    [controller, primary, replica] = stateful_set("db", "n1", "n2")
    primary["metadata"]["labels"] = {"app": "db", "role": "master"}

    found = drain(NODES, controller, primary, replica, budget("db", 1, of=1, **selecting(role="master")))["db"]

    assert_impact(found, Verdict.DELAYED, "PDB db", "role", "db-1")
    assert not found.blocks_command


@pytest.mark.parametrize(("replicas", "verdict"), [([], Verdict.BLOCKED), (["n2"], Verdict.DELAYED)])
def test_the_only_instance_of_an_operators_database_blocks_the_drain(replicas, verdict):
    # Source: cloudnative-pg/cloudnative-pg#2570
    cluster = m.owned_by("Cluster", "main", "postgresql.cnpg.io/v1")
    primary = m.pod("main-1", "n1", owner=cluster, labels={"app": "primary"}, claim="main-1")
    others = [m.pod("main-2", on, owner=cluster) for on in replicas]

    found = drain(NODES, primary, others, m.volume("main-1"), budget("primary", 1, of=1, owner=cluster))["main"]

    assert (found.worst_impact.verdict, found.blocks_command) == (verdict, not replicas)
    assert (f"--interrupt {found.name}" in found.worst_impact.remedy) == (not replicas)


def test_a_single_kafka_broker_only_delays_the_drain():
    """Strimzi's Drain Cleaner restarts it."""
    owner = m.owned_by("StrimziPodSet", "main", "core.strimzi.io/v1beta2")
    broker = m.pod("main-0", "n1", owner=owner, labels={"app": "kafka"}, claim="main-0")

    found = drain(NODES, broker, m.volume("main-0"), budget("kafka", 1, of=1, owner=owner))["main"]

    assert (found.worst_impact.verdict, found.blocks_command) == (Verdict.DELAYED, False)


@pytest.mark.parametrize(
    ("kind", "api", "on"),
    [
        ("StrimziPodSet", "core.strimzi.io/v1beta2", ALL),  # Source: strimzi/drain-cleaner#58
        ("VirtualMachineInstance", "kubevirt.io/v1", ["n1"]),  # Source: kubevirt/kubevirt#2091
        ("InstanceManager", "longhorn.io/v1beta2", ["n1"]),  # Source: longhorn/longhorn#5910
    ],
)
def test_pods_that_their_operator_moves_itself_wait_for_it(kind, api, on):
    pods = [m.pod(f"p-{name}", name, owner=m.owned_by(kind, "own", api), labels={"app": "p"}) for name in on]

    found = drain(NODES, pods, budget("p", len(on), of=len(on)))["own"]

    assert_impact(found, Verdict.DELAYED, "PDB p", "operator", f"{kind} own")


def test_a_job_that_its_pdb_protects_is_waited_for():
    [job, pod] = m.job("import", "n1", backoffLimit=0)
    pod["metadata"]["labels"] = {"app": "import"}

    found = drain(NODES, job, pod, budget("import", 1, of=1))["import"]

    assert_impact(found, Verdict.DELAYED, "PDB import", "Job", "3h")


# ---- pods that wait for their node ----------------------------------------------------------------------------------

ONE_ON_EACH = [
    stateful_set("db", *ALL, affinity=m.away_from("db")),
    stateful_set("db", *ALL, affinity=m.away_from("db", ZONE), cpu="3"),
    deployment("db", *ALL, port={"containerPort": 80, "hostPort": 80}),
    [*stateful_set("db", *ALL, claims=True), *(m.volume(f"db-{i}", among(ZONE, z)) for i, z in enumerate("abc"))],
]


@pytest.mark.parametrize("objects", ONE_ON_EACH)
def test_a_workload_with_one_pod_on_each_node_serves_without_one_until_the_node_is_back(objects):
    found = drain(NODES, objects, budget("db", 2, of=3))["db"]

    assert (found.worst_impact.verdict, found.blocks_command) == (Verdict.DOWNTIME, False)
    assert_impact(found, Verdict.DOWNTIME, "until n1", "other pods")


@pytest.mark.parametrize("objects", ONE_ON_EACH)
def test_one_pod_per_node_blocks_a_removal_a_full_drain_and_an_exhausted_pdb(objects):
    assert remove(NODES, objects)["db"].blocks_command
    assert drain(NODES, objects, nodes=ALL)["db"].blocks_command
    assert drain(NODES, objects, budget("db", 2, of=3), nodes=("n1", "n2"))["db"].blocks_command


def test_the_only_worker_is_not_said_to_come_back_from_its_removal():
    found = remove(node("n1"), m.control_plane("cp"), deployment("web", "n1"))["web"]

    assert (found.worst_impact.verdict, found.blocks_command) == (Verdict.BLOCKED, True)


@pytest.mark.parametrize("command", [drain, reboot])
def test_a_pod_that_is_down_already_does_not_stop_the_repair_of_its_node(command):
    broken = deployment("web", "n1", ready=False, nodeSelector={HOSTNAME: "n1"})

    found = command(node("n1", ready=False), NODES[1:], broken)["web"]

    assert (found.worst_impact.verdict, found.blocks_command) == (Verdict.DOWNTIME, False)
    assert found.worst_impact.pending
    assert "already not Ready" in found.worst_impact.why


def test_a_pod_that_its_operator_puts_on_the_node_takes_no_room_elsewhere():
    # Source: longhorn/longhorn#4103
    manager = m.pod("manager", "n1", owner=m.owned_by("InstanceManager", "im", "longhorn.io/v1beta2"), cpu="2")
    manager["metadata"]["managedFields"] = [{"fieldsV1": {"f:spec": {"f:nodeName": {}}}}]

    found = drain(node("n1"), node("n2", room={"cpu": "3"}), manager, deployment("web", "n1", cpu="2"))

    assert (found["im"].worst_impact.verdict, found["web"].worst_impact.verdict) == (Verdict.STAYS, Verdict.RESCHEDULED)


def test_pods_whose_template_sets_node_name_come_back_so_their_pdb_opens_again():
    found = drain(NODES, deployment("agent", "n1", "n1", template={"nodeName": "n1"}), budget("agent", 1, of=2))

    assert (found["agent"].worst_impact.verdict, found["agent"].blocks_command) == (Verdict.STAYS, False)


def test_pods_do_not_move_first_for_a_user_who_may_not_patch_them():
    refused = {ApplicationKey("shop", "Deployment", "web"): Refusal(RefusedBy.RBAC, "cannot patch")}
    known = replace(m.facts(NODES, deployment("web", "n1"), budget("web", 1, of=1)), refused_moves=refused)

    impact = by_name(drains.forecast(known, plan.drain_stages([["n1"]]), DEFAULTS))["web"].worst_impact

    assert impact.verdict is Verdict.BLOCKED
    assert "patch pods in shop" in impact.why


@pytest.mark.parametrize(
    ("ago_s", "flags", "waits"),
    [
        (3600, {}, True),
        (10, {}, False),
        (3600, {"skip_wait_for_delete_timeout_s": 60}, False),
        (3600, {"pod_selector": "app=web"}, False),
    ],
)
def test_a_pod_that_does_not_terminate_is_waited_for(ago_s, flags, waits):
    # Source: openshift/origin#24379
    [controller, pod] = stateful_set("es", "n1")
    pod["metadata"] |= {"deletionTimestamp": m.at(ago_s - 30), "deletionGracePeriodSeconds": 30}

    found = drain(NODES, controller, pod, **flags)

    assert bool(found) is waits
    if waits:
        assert_impact(found["es"], Verdict.DELAYED, "es-0", "terminating", "60m")
        assert (
            "orchestrator drain n1 --ignore-daemonsets --skip-wait-for-delete-timeout 60"
            in found["es"].worst_impact.remedy
        )


# ---- new nodes ------------------------------------------------------------------------------------------------------


@pytest.mark.parametrize("name", ["my-aws-cluster-autoscaler", "karpenter"])
def test_an_autoscaler_is_known_by_its_deployment_in_any_namespace(name):
    found = drain(NODES, deployment(name, "n2", namespace="scaling"), stateful_set("db", "n1", cpu="5"))["db"]

    assert (found.worst_impact.verdict, found.blocks_command) == (Verdict.DOWNTIME, False)
    assert "autoscaler" in found.worst_impact.why


@pytest.mark.parametrize("label", [HOSTNAME, "example.com/disk"])
def test_a_new_node_has_no_disk_of_the_old_one_whatever_label_the_volume_asks_for(label):
    old = node("n1", labels={label: "one"})
    stages = [NodeStage(replaced=("n1",), cordoned=("n1",), drained=("n1",), removed=("n1",))]
    db = [*stateful_set("db", "n1", claims=True), m.volume("db-0", among(label, "one"), local={"path": "/mnt"})]

    assert by_name(through(stages, old, node("n2"), db))["db"].worst_impact.verdict is Verdict.DATA_LOSS


# ---- what was right to expect ---------------------------------------------------------------------------------------


@pytest.mark.parametrize(("move_first", "verdict"), [("auto", Verdict.RESCHEDULED), ("never", Verdict.BLOCKED)])
def test_a_control_plane_of_a_mesh_with_one_pod_and_a_pdb_gets_through_only_by_moving_first(move_first, verdict):
    # Source: istio/istio#12602
    injector = m.webhook("istiod", namespaceSelector={"matchLabels": {"istio-injection": "enabled"}})

    found = drain(NODES, deployment("istiod", "n1"), budget("istiod", 1, of=1), injector, move_first=move_first)

    assert found["istiod"].worst_impact.verdict is verdict


def test_a_policy_engine_that_loses_all_its_nodes_and_admits_its_own_pods_is_blocked_even_with_an_autoscaler():
    # Source: kyverno/kyverno#4686
    engine = [*deployment("kyverno", "n1", "n2", cpu="3", strategy="Recreate"), *m.webhook("kyverno")]
    autoscaler = node("n3", labels={"karpenter.sh/nodepool": "default"}, room={"cpu": "1"})

    found = drain(NODES[:2], autoscaler, engine, nodes=("n1", "n2"))["kyverno"]

    assert (found.worst_impact.verdict, found.blocks_command) == (Verdict.BLOCKED, True)
    assert "webhook kyverno.example.com" in found.worst_impact.why


SPREAD = deployment("web", *ALL, *ALL, topologySpreadConstraints=m.spread("web"))
SPREAD_BUDGET = budget("web", len(SPREAD) - 2, of=len(SPREAD) - 1)


def test_a_cordoned_node_counts_as_an_empty_place_for_topology_spread():
    # Source: kubernetes/kubernetes#106127
    found = drain(NODES[:3], SPREAD, SPREAD_BUDGET, move_first="never")["web"]

    assert found.blocks_command
    assert "nodeTaintsPolicy: Honor" in found.worst_impact.remedy


def test_pods_that_move_first_together_get_through_because_the_old_ones_still_count():
    assert_impact(drain(NODES[:3], SPREAD, SPREAD_BUDGET)["web"], Verdict.RESCHEDULED, "no downtime")


def test_spread_blocks_moves_if_max_surge_is_too_small():
    [controller, *pods] = deployment("web", *ALL * 4, topologySpreadConstraints=m.spread("web"))
    controller["spec"]["strategy"]["rollingUpdate"] = {"maxSurge": 1}

    assert drain(NODES[:3], controller, pods, budget("web", 11, of=12))["web"].blocks_command


def test_a_pdb_over_the_pods_of_a_workflow_waits_for_the_workflow():
    # Source: argoproj/argo-workflows#1728
    workflow = m.owned_by("Workflow", "night", "argoproj.io/v1alpha1")
    step = m.pod("step", "n1", owner=workflow, labels={"app": "night"})

    assert (
        drain(NODES, step, budget("night", 9999, of=1, owner=workflow))["night"].worst_impact.verdict is Verdict.DELAYED
    )
