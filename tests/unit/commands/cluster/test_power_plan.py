"""The plans of `cluster stop` and `cluster start`, and the facts that they are built from."""

from dataclasses import replace

import msgspec
import pytest

from orchestrator.cluster.facts.services import HostServices, SystemdService
from orchestrator.commands.cluster import facts, order, output, plan
from orchestrator.commands.cluster.api_steps import DeletePods
from orchestrator.commands.cluster.facts import ClusterHost, StopRecord
from orchestrator.commands.cluster.host_steps import Halt, WriteRecord
from orchestrator.commands.cluster.order import RunningCluster
from orchestrator.commands.cluster.start_blockers import EXPIRED_CERTIFICATE
from orchestrator.engine.plan import History, Plan
from orchestrator.errors import FactUnreadable
from orchestrator.kube.model import Node, OwnerRef, Pod, Workload
from orchestrator.maintenance.backups import plan as backups
from orchestrator.maintenance.drain.forecast import replacements
from orchestrator.maintenance.drain.forecast.facts import ClusterFacts
from orchestrator.maintenance.preflight import CLUSTER

KUBELET = ("kubelet", "kubelet.service")
EXPIRED = EXPIRED_CERTIFICATE.finding(CLUSTER, "expired", "renew")
HOSTS = (
    ClusterHost("cp", static_pods=("kube-apiserver", "kube-scheduler"), units=(KUBELET,)),
    ClusterHost("etcd", is_node=False, units=(("etcd", "etcd.service"),)),
    ClusterHost("worker", units=(KUBELET,)),
)


def request(**options):
    """A Deployment and a StatefulSet that share a volume, and a pod without a controller."""
    workloads = [Workload(kind, "shop", kind, kind, None, 1, 1) for kind in ("ReplicaSet", "StatefulSet")]
    base = Pod("shop", "", "", "worker", "Running", ready=True, claims=("files",), grace_s=900.0)
    pods = [replace(base, name=w.name, controller=OwnerRef(w.kind, w.name, "apps/v1", w.uid)) for w in workloads]
    pods.append(replace(base, namespace="office", name="notebook", claims=()))
    node = Node("worker", "", "", unschedulable=False, ready=True)
    forecast = replacements.forecast(ClusterFacts([node], pods, workloads=workloads), rollout=False)
    running = RunningCluster([node], pods, workloads, forecast, volumes={"shop/files": "disk", "shop/other": "other"})
    applications = order.stage_applications(running, {}, delete_emptydir_data=False)
    record = StopRecord("stop-1", "ann", 0.0, "", HOSTS, applications)
    return replace(plan.StopRequest(record, HOSTS, "prod", running), **options)


def waves(of):
    return [
        " ".join(s.id.partition("/")[2].replace("power.", "") for lane in w.lanes for s in lane.steps) for w in of.waves
    ]


def test_a_stop_begins_with_the_snapshot_and_ends_with_etcd_and_the_host_that_it_runs_on():
    backup = backups.backup(backups.BackupRequest(name="backup-1", node="etcd"))

    stop = plan.stop(request(backup=backup, local_host="worker"))

    assert stop.waves[0] == backup.waves[0]
    assert waves(stop)[1:] == [
        "cp/record etcd/record",
        "cluster/taint",
        "cluster/delete:stateful",
        "cluster/delete:databases",
        "cp/halt:controllers worker/halt:controllers",
        "cluster/resign",
        "worker/halt:clients",
        "cp/unmount worker/unmount",
        "worker/halt:system",
        "cp/halt:system",
        "cp/halt:kube-apiserver",
        "etcd/halt:etcd",
        "cp/flush etcd/flush worker/flush",
    ]


def test_a_volume_is_waited_for_after_its_last_user_and_grace_periods_add_to_the_timeout():
    stop = plan.stop(request())

    assert [(s.params.volumes, s.timeout_s) for s in stop.steps_of(DeletePods.Params)] == [
        ((), 1500),
        (("disk",), 1500),
    ]
    assert [s.timeout_s for s in stop.steps_of(Halt.Params) if s.id.endswith("clients")] == [1500]


def test_a_stop_without_the_api_has_only_steps_on_hosts():
    assert "cluster" not in plan.stop(request(running=None)).nodes()


def test_undo_starts_the_cluster_from_the_record_in_the_journal():
    stop = Plan.from_json(plan.stop(request()).to_json())

    release = plan.undo("run-1", stop, History({next(stop.steps_of(WriteRecord.Params)).id: {}}))

    assert (release.kind, release.undone_run) == ("release", "run-1")
    assert waves(release) == [
        "cp/record etcd/record",
        "etcd/wake:etcd",
        "cp/wake:control plane",
        "cp/server",
        "worker/wake:worker",
        "cluster/nodes",
        "cluster/cluster.gate",
        "cluster/admit:databases",
        "cluster/admit:stateful",
        "cluster/admit:clients",
        "cluster/untaint",
        "cluster/applications",
        "cp/forget etcd/forget",
    ]
    assert plan.undo("run-1", stop, History()).waves == ()


def test_a_start_without_a_record_has_no_stages_and_one_with_expired_certificates_waits_for_nothing():
    start = plan.StartRequest("start-1", HOSTS, None, api_answers=True)

    assert waves(plan.start(start))[-3:] == ["cluster/nodes", "cluster/untaint", "cluster/applications"]
    assert {step.action for step in plan.start(replace(start, api_blockers=(EXPIRED,))).steps()} == {"power.wake"}


def test_a_disabled_unit_counts_if_it_runs_or_was_stopped_by_a_stop():
    hold = "/etc/systemd/system/kubelet.service.d/orchestrator-hold-cluster-stop.conf"
    services = (
        SystemdService("kubelet", "kubelet.service", enabled=False, files=(hold,)),
        SystemdService("kube-proxy", "proxy.service", enabled=False, pid=7),
        SystemdService("etcd", "etcd.service", enabled=False),
    )

    host = ClusterHost.of(Node.at("worker", "198.18.0.2"), HostServices("worker", services))

    assert [unit for _, unit in host.units] == ["kubelet.service", "proxy.service"]
    assert (host.control_plane, host.as_node.internal_ip) == (False, "198.18.0.2")


def test_a_record_of_a_later_version_is_read_and_a_damaged_one_is_listed():
    record = request().record
    later = msgspec.json.encode({**msgspec.to_builtins(record), "new": 1}).decode()
    broken = "@@certificate ca.crt\n -----BEGIN CERTIFICATE-----\n A\n -----END CERTIFICATE-----\n"

    assert facts.parse_power_facts("cp", f"@@record\n {later}\n@@clock\n 5\n{broken}") == facts.HostPowerFacts(
        record, 5, {}, powers_off=False
    )
    with pytest.raises(FactUnreadable, match="cp: "):
        facts.parse_power_facts("cp", "@@record\n {\n@@clock\n 5\n")


def test_an_answer_that_was_cut_off_does_not_count_as_a_host_on_which_nothing_runs():
    answer = "@@unit kubelet.service\n active\n@@client\n ctr\n@@containers\n a\n b\n@@pod shop/web\n a\n"

    assert facts.parse_activity("cp", f"{answer}@@end\n").pods == {"shop/web": {"a"}}
    with pytest.raises(FactUnreadable):
        facts.parse_activity("cp", answer)


def test_a_start_without_a_working_api_announces_no_wait():
    start = plan.StartRequest("start-1", HOSTS, None, api_blockers=(EXPIRED,))

    assert "Wait" not in output.start_text(start, "prod", verbose=False)
