"""Objects of the API, from their bytes into the model."""

import json
import math

import msgspec
import pytest

from orchestrator.kube.model import (
    KURED_LOCK,
    MOVE_ANNOTATION,
    CordonRecord,
    MoveRecord,
    OwnerRef,
    Service,
    Taint,
    Toleration,
)
from orchestrator.kube.selectors import Requirement
from orchestrator.kube.wire import (
    BudgetObject,
    DeploymentObject,
    NodeObject,
    ServiceObject,
    WorkloadObject,
    quantity,
    read_cordon,
    read_move,
    read_status,
    write_cordon,
    write_move,
)
from orchestrator.kube.wirepods import PodObject
from tests.fakes import wire

CORDON = "kube-orchestrator.io/cordon"


def read(kind, obj):
    return msgspec.json.decode(json.dumps(obj).encode(), type=kind).fact()


def pod(**status):
    """A pod with that status; `spec` and `metadata` add to its others."""
    metadata = {"namespace": "shop", "name": "web-1", "uid": "u1", **status.pop("metadata", {})}
    return read(PodObject, {"metadata": metadata, "spec": status.pop("spec", {}), "status": status})


def node(spec=None, **metadata):
    return read(
        NodeObject, {"metadata": {"name": "n1", "uid": "u", "resourceVersion": "7", **metadata}, "spec": spec or {}}
    )


# ---- pods -----------------------------------------------------------------------------------------------------


@pytest.mark.parametrize(("policy", "counts"), [("Always", True), ("", False)])
def test_crash_of_a_sidecar_counts_unlike_that_of_an_init_container(policy, counts):
    crash = {"exitCode": 1, "startedAt": "2026-01-01T00:00:00Z", "finishedAt": "2026-01-01T00:00:05Z"}
    found = pod(
        spec={"initContainers": [{"name": "proxy", "restartPolicy": policy}]},
        initContainerStatuses=[{"name": "proxy", "lastState": {"terminated": crash}}],
    )

    assert found.crashed is counts


@pytest.mark.parametrize(("policy", "paths"), [("Always", ["/data"]), ("", [])])
def test_empty_dir_of_a_sidecar_counts_unlike_that_of_an_init_container(policy, paths):
    container = {"restartPolicy": policy, "volumeMounts": [{"name": "data", "mountPath": "/data"}]}
    found = pod(spec={"initContainers": [container], "volumes": [{"name": "data", "emptyDir": {}}]})

    assert [mount.path for mount in found.empty_dir_mounts] == paths


def test_an_object_with_nothing_but_metadata_can_be_read():
    found = pod()

    assert (found.key, found.node, found.phase, found.ready, found.ready_since) == ("shop/web-1", "", "", False, None)
    assert (found.controller, found.deleting_since, found.grace_s) == (None, None, 30.0)
    assert (found.mirror, found.empty_dir, found.waiting_reason, found.tolerations) == (False, False, "", ())


def test_unknown_fields_and_nulls_are_ignored():
    found = pod(
        metadata={"labels": None, "ownerReferences": None, "annotations": None, "managedFields": [{"x": 1}]},
        spec={"volumes": None, "containers": [{"image": "x"}], "tolerations": None},
        conditions=None,
        containerStatuses=None,
    )

    assert found.labels == {}


def test_the_controller_is_the_owner_that_says_so():
    owners = [
        {"kind": "Foo", "name": "other", "apiVersion": "x/v1", "uid": "u8"},
        {"kind": "ReplicaSet", "name": "web", "apiVersion": "apps/v1", "uid": "u9", "controller": True},
    ]

    assert pod(metadata={"ownerReferences": owners}).controller == OwnerRef("ReplicaSet", "web", "apps/v1", "u9")
    assert pod(metadata={"ownerReferences": owners[:1]}).controller is None


def test_deletion_time_is_the_start_of_the_grace_period():
    found = pod(metadata={"deletionTimestamp": "2026-01-01T00:01:00Z", "deletionGracePeriodSeconds": 45})

    assert found.deleting_since == 1_767_225_660.0 - 45
    assert found.deletion_grace_s == 45


def test_a_mirror_and_an_empty_dir_are_seen():
    annotations = {"kubernetes.io/config.mirror": "hash"}

    assert pod(metadata={"annotations": annotations}).mirror
    assert pod(spec={"volumes": [{"name": "a"}, {"name": "b", "emptyDir": {}}]}).empty_dir
    assert not pod(spec={"volumes": [{"name": "a", "configMap": {}}]}).empty_dir


@pytest.mark.parametrize(
    ("status", "why"),
    [
        ({"containerStatuses": [{"state": {"waiting": {"reason": "CrashLoopBackOff"}}}]}, "CrashLoopBackOff"),
        ({"containerStatuses": [{"state": {"running": {}}}, {}]}, ""),
        ({"conditions": [{"type": "PodScheduled", "status": "False", "reason": "Unschedulable"}]}, "Unschedulable"),
        ({"conditions": [{"type": "Ready", "status": "False", "reason": "ContainersNotReady"}]}, "ContainersNotReady"),
        ({"conditions": [{"type": "Ready", "status": "True", "reason": "x"}], "reason": "Evicted"}, "Evicted"),
    ],
)
def test_waiting_reason_comes_from_the_best_source(status, why):
    assert pod(**status).waiting_reason == why


def _waits(reason, message="", **last):
    return {"state": {"waiting": {"reason": reason, "message": message}}, "lastState": last}


@pytest.mark.parametrize(
    ("status", "reason", "message"),
    [
        (
            {
                "conditions": [
                    {"type": "PodScheduled", "status": "False", "reason": "Unschedulable", "message": "0/2 …"}
                ]
            },
            "Unschedulable",
            "0/2 …",
        ),
        ({"containerStatuses": [_waits("ImagePullBackOff", "not found")]}, "ImagePullBackOff", "not found"),
        (
            {
                "containerStatuses": [
                    _waits("CrashLoopBackOff", "back-off", terminated={"exitCode": 1, "reason": "Error"})
                ]
            },
            "CrashLoopBackOff",
            "its container exited with code 1",
        ),
        (
            {
                "containerStatuses": [_waits("PodInitializing")],
                "initContainerStatuses": [
                    _waits("CrashLoopBackOff", terminated={"exitCode": 137, "reason": "OOMKilled", "message": "secret"})
                ],
            },
            "CrashLoopBackOff",
            "its container exited with code 137 (OOMKilled)",
        ),
        ({"containerStatuses": [_waits("PodInitializing")]}, "PodInitializing", ""),
        (
            {"conditions": [{"type": "Ready", "status": "False", "reason": "ContainersNotReady", "message": "[c]"}]},
            "ContainersNotReady",
            "",
        ),
    ],
)
def test_waiting_message_is_kept_only_if_it_adds_something(status, reason, message):
    assert (pod(**status).waiting_reason, pod(**status).waiting_message) == (reason, message)


def test_a_pod_takes_connections_at_probed_and_declared_tcp_ports_of_each_address():
    containers = [
        {
            "ports": [{"name": "dns", "containerPort": 53, "protocol": "UDP"}, {"name": "web", "containerPort": 8080}],
            "readinessProbe": {"httpGet": {"port": 8181, "path": "/ready"}},
        },
        {"ports": [{"containerPort": 8080, "protocol": "TCP"}], "readinessProbe": {"tcpSocket": {"port": "web"}}},
        {"readinessProbe": {"grpc": {"port": 9000, "service": ""}}},
        {"readinessProbe": {"exec": {"command": ["true"]}}},
    ]
    addresses = [{"ip": "10.244.1.3"}, {"ip": "fd00::3"}]

    found = pod(spec={"containers": containers}, podIPs=addresses).endpoints

    assert [port for address, port in found if address == "10.244.1.3"] == [8181, 8080, 9000]
    assert {address for address, _ in found} == {"10.244.1.3", "fd00::3"}
    assert pod(spec={"containers": containers, "hostNetwork": True}, podIPs=addresses).endpoints == ()


def test_a_pod_has_the_ids_of_containers_that_run():
    statuses = [
        {"containerID": "containerd://1", "state": {"running": {"startedAt": "2026-01-01T00:00:00Z"}}},
        {"containerID": "containerd://2", "state": {"terminated": {"exitCode": 0}}},
        {"state": None},
    ]

    assert pod(containerStatuses=statuses).containers == ("containerd://1",)


def test_readiness_and_its_time_come_from_the_ready_condition():
    found = pod(conditions=[{"type": "Ready", "status": "True", "lastTransitionTime": "2026-01-01T00:00:00Z"}])

    assert (found.ready, found.ready_since) == (True, 1_767_225_600.0)


def test_tolerations_and_the_own_grace_period_are_read():
    found = pod(spec={"tolerations": [{"operator": "Exists"}], "terminationGracePeriodSeconds": 0})

    assert found.tolerations == (Toleration("", "Exists", "", ""),)
    assert found.grace_s == 0.0


# ---- nodes ----------------------------------------------------------------------------------------------------


def test_a_node_without_conditions_is_not_ready_and_says_so():
    assert (node().ready, node().ready_reason) == (False, "no Ready condition")


def test_a_nodes_facts_are_read():
    found = read(
        NodeObject,
        {
            "metadata": {
                "name": "n1", "uid": "u", "resourceVersion": "7", "creationTimestamp": "2026-01-01T00:00:00Z",
                "labels": {"node-role.kubernetes.io/control-plane": "", "node-role.kubernetes.io/a": "", "x": "y"},
            },
            "spec": {"taints": [{"key": "k", "effect": "NoSchedule", "timeAdded": "2026-01-01T00:00:00Z"}]},
            "status": {
                "conditions": [{"type": "Ready", "status": "Unknown"}],
                "addresses": [
                    {"type": "InternalIP", "address": "10.0.0.1"},
                    {"type": "Hostname", "address": "n1"},
                    {"type": "InternalIP", "address": "fd00::1"},
                ],
                "nodeInfo": {"kubeletVersion": "v1.37.2", "bootID": "b1", "osImage": "Debian", "kernelVersion": "6.1"},
                "allocatable": {"cpu": "1500m", "memory": "2Gi"},
            },
        },
    )  # fmt: skip

    assert (found.ready, found.ready_reason, found.roles, found.control_plane) == (
        False,
        "Unknown",
        ("a", "control-plane"),
        True,
    )
    assert found.taints == (Taint("k", "", "NoSchedule", 1_767_225_600.0),)
    assert (found.boot_id, found.kubelet_version) == ("b1", "v1.37.2")
    assert (found.internal_ip, found.addresses_of("InternalIP")) == ("10.0.0.1", ("10.0.0.1", "fd00::1"))
    assert (found.allocatable, found.created) == ({"cpu": 1.5, "memory": 2.0**31}, 1_767_225_600.0)


def test_field_manager_of_a_cordon_is_reported_only_while_cordoned():
    fields = [
        {"manager": "kubelet", "fieldsV1": {"f:status": {}}},
        {"manager": "kubectl-cordon", "time": "2026-01-01T00:00:00Z", "fieldsV1": {"f:spec": {"f:unschedulable": {}}}},
    ]

    found = node({"unschedulable": True}, managedFields=fields)

    assert (found.cordoned_by.name, found.cordoned_by.at) == ("kubectl-cordon", 1_767_225_600.0)
    assert node({}, managedFields=fields).cordoned_by is None
    assert node({"unschedulable": True}, managedFields=fields[:1]).cordoned_by is None


def test_a_record_comes_back_as_it_was_written():
    record = CordonRecord("jo@desk", 'a "quoted" reason', "drain-1", 1_795_000_000.25)

    assert read_cordon(write_cordon(record)) == record
    assert node(annotations={CORDON: write_cordon(record)}).cordon == record
    assert read_cordon(None) is None


@pytest.mark.parametrize("text", ["", "{", "[]", "{}", '{"owner": "a", "reason": "b", "run": "c", "at": "noon"}', "3"])
def test_a_record_that_cannot_be_read_still_says_that_someone_owns_the_cordon(text):
    found = read_cordon(text)

    assert found.owner == "unknown"
    assert found.reason.startswith("unreadable record")


# ---- PDBs and controllers ----------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("spec", "rule"),
    [
        ({"minAvailable": 3}, "minAvailable: 3"),
        ({"minAvailable": 0}, "minAvailable: 0"),
        ({"minAvailable": "50%"}, "minAvailable: 50%"),
        ({"maxUnavailable": 1}, "maxUnavailable: 1"),
    ],
)
def test_the_rule_of_a_pdb_is_reported_as_it_was_written(spec, rule):
    assert read(BudgetObject, {"metadata": {"name": "web"}, "spec": spec}).rule == rule


def test_a_pdb_is_read_with_its_numbers_and_its_selector():
    found = read(
        BudgetObject,
        {
            "metadata": {"namespace": "shop", "name": "web", "generation": 2},
            "spec": {
                "unhealthyPodEvictionPolicy": "AlwaysAllow",
                "selector": {
                    "matchLabels": {"app": "web"},
                    "matchExpressions": [
                        {"key": "tier", "operator": "In", "values": ["a", "b"]},
                        {"key": "x", "operator": "Exists"},
                    ],
                },
            },
            "status": {
                "disruptionsAllowed": 1, "currentHealthy": 3, "desiredHealthy": 2, "expectedPods": 4,
                "observedGeneration": 1, "disruptedPods": {"web-1": "2026-01-01T00:00:00Z"},
            },
        },
    )  # fmt: skip

    assert (found.allowed, found.healthy, found.needed, found.expected) == (1, 3, 2, 4)
    assert not found.observed
    assert found.always_allow_unhealthy
    assert found.disrupted == {"web-1"}
    assert found.selector.expressions == (Requirement("tier", "In", ("a", "b")), Requirement("x", "Exists"))
    assert str(found.selector) == "app=web,tier in (a,b),x"


def test_pdb_without_a_selector_differs_from_an_empty_selector():
    assert read(BudgetObject, {"metadata": {}, "spec": {}}).selector is None
    assert read(BudgetObject, {"metadata": {}, "spec": {"selector": {}}}).selector is not None


@pytest.mark.parametrize(
    ("kind", "spec", "status", "numbers"),
    [
        ("Deployment", {"replicas": 3}, {"readyReplicas": 2}, (3, 2)),
        ("Deployment", {}, {}, (None, 0)),
        ("DaemonSet", {}, {"desiredNumberScheduled": 5, "numberReady": 4}, (5, 4)),
        ("Job", {"parallelism": 2}, {"ready": 1}, (2, 1)),
    ],
)
def test_each_kind_of_controller_has_its_numbers_where_that_kind_has_them(kind, spec, status, numbers):
    sent = msgspec.convert({"metadata": {"name": "x"}, "spec": spec, "status": status}, type=WorkloadObject)

    found = sent.fact(kind)

    assert (found.kind, (found.wanted, found.ready)) == (kind, numbers)


def test_the_lock_of_kured_is_read():
    sent = {"metadata": {"name": "kured", "annotations": {KURED_LOCK: '{"nodeID":"w1"}'}}}

    assert msgspec.convert(sent, type=WorkloadObject).fact("DaemonSet").kured_lock == '{"nodeID":"w1"}'


# ---- small things ---------------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("text", "number"),
    [("2", 2.0), ("100m", 0.1), ("1.5Gi", 1.5 * 2**30), ("1e3", 1000.0), ("2k", 2000.0), ("5n", 5e-9), ("0", 0.0)],
)
def test_quantities_have_their_number(text, number):
    assert quantity(text) == pytest.approx(number)


@pytest.mark.parametrize("text", ["", "many", "1Xi", "1mi", "Gi", ".", "1.2.3"])
def test_invalid_quantity_is_nan(text):
    assert math.isnan(quantity(text))


@pytest.mark.parametrize("body", [b"", b"<html>", b"[]", b'{"kind": "Pod"}', b"404 page not found"])
def test_only_a_status_is_a_status(body):
    assert read_status(body) is None


# ---- what a pod requests ----------------------------------------------------------------------------------------


def container(*, sidecar=False, **requests):
    made = {"name": "c", "resources": {"requests": requests}}
    return {**made, "restartPolicy": "Always"} if sidecar else made


@pytest.mark.parametrize(
    ("spec", "cpu"),
    [
        ({}, None),
        ({"containers": [{"name": "c"}, {"name": "d", "resources": {}}]}, None),
        ({"containers": [container(cpu="250m"), container(cpu="1")]}, 1.25),
        # An init container runs before the others: the larger of the two counts.
        ({"containers": [container(cpu="1")], "initContainers": [container(cpu="3"), container(cpu="2")]}, 3.0),
        ({"containers": [container(cpu="4")], "initContainers": [container(cpu="3")]}, 4.0),
        # A sidecar runs next to the containers, and next to the init containers after it.
        ({"containers": [container(cpu="1")], "initContainers": [container(cpu="2", sidecar=True)]}, 3.0),
        (
            {
                "containers": [container(cpu="1")],
                "initContainers": [container(cpu="2", sidecar=True), container(cpu="5")],
            },
            7.0,
        ),
        (
            {
                "containers": [container(cpu="1")],
                "initContainers": [container(cpu="5"), container(cpu="2", sidecar=True)],
            },
            5.0,
        ),
        # Of the pod as a whole, in place of its containers'.
        ({"containers": [container(cpu="1")], "resources": {"requests": {"cpu": "3"}}}, 3.0),
        ({"containers": [container(cpu="1")], "overhead": {"cpu": "500m"}}, 1.5),
    ],
)
def test_a_pod_requests_what_the_scheduler_counts(spec, cpu):
    assert pod(spec=spec).requests.get("cpu") == cpu


def test_requests_are_in_the_models_units_and_of_every_resource():
    found = pod(spec={"containers": [container(memory="1Gi", **{"example.com/gpu": "2"})], "nodeSelector": {"a": "b"}})

    assert found.requests == {"memory": 2.0**30, "example.com/gpu": 2.0}
    assert found.node_selector == {"a": "b"}


def test_pdb_that_cannot_be_computed_has_the_reason():
    failed = {"type": "DisruptionAllowed", "status": "False", "reason": "SyncFailed", "message": "no scale"}
    shut = {**failed, "reason": "InsufficientPods", "message": ""}

    def fact(*conditions):
        raw = wire.budget()
        raw["metadata"]["creationTimestamp"] = "2026-12-18T00:00:00Z"
        raw["status"]["conditions"] = list(conditions)
        return msgspec.json.decode(json.dumps(raw).encode(), type=BudgetObject).fact()

    assert (fact(failed).failed, fact({**failed, "message": ""}).failed, fact(shut).failed) == (
        "no scale",
        "SyncFailed",
        "",
    )
    assert fact().created == 1_797_552_000.0


def test_a_pod_that_only_finalizers_keep_is_known():
    leaving = {"deletionTimestamp": "2026-12-18T00:00:10Z", "deletionGracePeriodSeconds": 0, "finalizers": ["a/hold"]}

    ended, running = pod(metadata=leaving, phase="Failed"), pod(metadata=leaving, phase="Running")

    assert ended.finalizers == ("a/hold",)
    assert (ended.held_by_finalizers_s(1_797_552_020.0), running.held_by_finalizers_s(1_797_552_020.0)) == (10.0, None)


# ---- moves ----------------------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("strategy", "surge"),
    [
        ({"type": "RollingUpdate", "rollingUpdate": {"maxSurge": "25%"}}, 2),
        ({"type": "RollingUpdate", "rollingUpdate": {"maxSurge": 3}}, 3),
        ({"type": "RollingUpdate", "rollingUpdate": {"maxSurge": 0}}, 0),
        ({"type": "Recreate"}, 0),
    ],
)
def test_a_surge_in_percent_is_rounded_up_to_whole_pods(strategy, surge):
    metadata = {"namespace": "shop", "name": "web"}

    found = read(DeploymentObject, {"metadata": metadata, "spec": {"replicas": 5, "strategy": strategy}})

    assert (found.replicas, found.strategy, found.max_surge) == (5, strategy["type"], surge)


@pytest.mark.parametrize(("replicas", "surge", "unavailable"), [(3, 0, 1), (3, 1, 0), (0, 0, 0)])
def test_rollout_without_surge_may_stop_one_pod(replicas, surge, unavailable):
    strategy = {"type": "RollingUpdate", "rollingUpdate": {"maxSurge": surge, "maxUnavailable": "25%"}}
    spec = {"replicas": replicas, "strategy": strategy}

    found = read(DeploymentObject, {"metadata": {"namespace": "shop", "name": "web"}, "spec": spec})

    assert found.max_unavailable == unavailable


@pytest.mark.parametrize(
    ("spec", "service"),
    [
        ({"clusterIP": "10.96.0.7"}, Service({"app": "web"})),
        ({"clusterIP": "None"}, Service({"app": "web"}, headless=True)),
        ({"clusterIP": "10.96.0.7", "externalTrafficPolicy": "Local"}, Service({"app": "web"}, local=True)),
    ],
)
def test_a_service_reports_how_connections_find_its_pods(spec, service):
    assert read(ServiceObject, {"spec": {"selector": {"app": "web"}, **spec}}) == service


def test_the_record_of_a_move_comes_back_as_it_was_written():
    record = MoveRecord("web-5d9c", {"pod-template-hash": "5d9c", "app": "web"}, 3, "run-1", 1_795_000_000.25)

    assert read_move(write_move(record)) == record


@pytest.mark.parametrize("text", [None, "", "[]", "{}", '{"labels": "app"}'])
def test_a_record_of_a_move_that_cannot_be_read_is_none(text):
    assert read_move(text) is None


def test_what_ties_a_pod_to_its_node_is_read():
    volumes = [{"name": "a", "persistentVolumeClaim": {"claimName": "data"}}, {"name": "b", "emptyDir": {}}]
    containers = [{"ports": [{"containerPort": 80, "hostPort": 80}]}]

    found = pod(spec={"volumes": volumes, "containers": containers})

    assert (found.claims, len(found.scheduling.ports), pod().claims, pod().scheduling.ports) == (("data",), 1, (), ())


def test_move_record_is_void_once_the_pod_has_its_labels_again():
    record = MoveRecord("web-5d9c", {"pod-template-hash": "5d9c"}, 1, "run-1", 0.0)
    noted = {"annotations": {MOVE_ANNOTATION: write_move(record)}}

    assert pod(metadata=noted).move_record == record
    assert pod(metadata={**noted, "labels": {"pod-template-hash": "5d9c"}}).move_record is None


@pytest.mark.parametrize(("cordoned_by", "run"), [("orchestrator", "drain-1"), ("kubectl-cordon", None)])
def test_record_of_an_earlier_cordon_does_not_claim_that_of_another_tool(cordoned_by, run):
    """See NVIDIA/k8s-driver-manager#240."""
    name = "kube-orchestrator.io/cordon"
    record = {"owner": "ann", "reason": "", "run": "drain-1", "at": 1.0}
    fields = [
        {"manager": "orchestrator", "fieldsV1": {"f:metadata": {"f:annotations": {f"f:{name}": {}}}}},
        {"manager": cordoned_by, "fieldsV1": {"f:spec": {"f:unschedulable": {}}}},
    ]

    found = node({"unschedulable": True}, managedFields=fields, annotations={name: json.dumps(record)})

    assert (found.cordon and found.cordon.run) == run
