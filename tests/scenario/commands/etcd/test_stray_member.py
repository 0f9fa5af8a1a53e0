"""A member that lost its data has started a new, empty cluster at its old address."""

import json
from types import SimpleNamespace

import pytest

from orchestrator.commands.etcd.replace_member.workloads import RETURN_S, wait_for_pods, workloads_with_downtime
from orchestrator.commands.status.control_plane import with_strays
from orchestrator.engine import runs
from orchestrator.maintenance.backups.snapshot_steps import TakeSnapshot
from orchestrator.maintenance.etcd.members import STRAY_MESSAGE
from orchestrator.maintenance.etcd.queries import ETCD
from orchestrator.maintenance.health.gates.etcd import etcd_problems, find_absent_members
from tests.fakes import statuses
from tests.fakes.simulation import Simulation, kubeadm_cluster
from tests.fakes.time import FakeClock

pytestmark = pytest.mark.slow
NODES = ("cp-1", "cp-2", "cp-3")
first_or_last = pytest.mark.parametrize("node", ["cp-1", "cp-3"])


@pytest.fixture
def cluster(tmp_path, monkeypatch):
    site = kubeadm_cluster(planes=3)
    site.leader = "cp-2"
    return Simulation(site, tmp_path, monkeypatch)


def last_plan():
    return max(runs.journals(), key=lambda run: run.started).plan


def snapshot_source():
    return next(last_plan().steps_of(TakeSnapshot.Params)).node


@first_or_last
def test_etcd_status_names_the_stray_and_its_repair(cluster, node):
    cluster.site.machines[node].etcd.lose_disk()

    text = cluster.run("etcd status").out
    document = json.loads(cluster.run("etcd status -o json").out)

    assert "2 of 3 members healthy" in text
    assert {member["node"]: member["health"] for member in document["members"]} == dict.fromkeys(NODES, "") | {
        node: STRAY_MESSAGE
    }
    [trouble] = document["troubles"]
    assert f"orchestrator etcd replace-member {node}" in trouble


@first_or_last
def test_health_check_does_not_tolerate_a_stray_as_an_absent_member(cluster, node):
    cluster.site.machines[node].etcd.lose_disk()
    reader = cluster.site.reader()

    [problem] = etcd_problems(reader, "cp-2", NODES, None)

    assert node in problem
    assert find_absent_members(reader, NODES) == {}


@first_or_last
def test_replacement_stops_the_stray_before_anything_else(cluster, node):
    cluster.site.machines[node].etcd.lose_disk()

    cluster.run(f"etcd replace-member {node} --yes")

    actions = [step.action for step in last_plan().steps()]
    assert actions[:4] == ["cluster.baseline", "member.stop", "member.stop", "etcd.snapshot"]
    assert snapshot_source() != node
    assert json.loads(cluster.run("etcd status -o json").out)["troubles"] == []


def test_healthy_member_is_not_replaced_next_to_a_stray(cluster):
    cluster.site.machines["cp-1"].etcd.lose_disk()

    assert STRAY_MESSAGE in " ".join(cluster.run("etcd replace-member cp-3 --yes", code=20).err.split())


def test_unknown_hash_is_not_a_reason_to_restore(cluster):
    cluster.site.machines["cp-3"].etcd.lose_disk()
    cluster.site.machines["cp-1"].faults["hash"] = None

    refusal = cluster.run("etcd replace-member cp-3 --yes", code=20).err

    assert "cp-1" in refusal
    assert "restore" not in refusal


@first_or_last
def test_backup_never_saves_the_stray(cluster, node):
    cluster.site.machines[node].etcd.lose_disk()

    cluster.run(f"etcd backup --via {node}", code=20)
    cluster.run("etcd backup")

    assert snapshot_source() != node


def test_backup_refuses_a_lone_member_while_the_others_are_down(cluster):
    cluster.run("etcd backup")
    cluster.site.machines["cp-1"].etcd.lose_disk()
    for name in ("cp-2", "cp-3"):
        cluster.site.machines[name].stop_component("etcd")

    assert "--via cp-1" in cluster.run("etcd backup", code=20).err


def test_restore_suggests_a_replacement_and_does_not_keep_the_stray_for_its_undo(cluster):
    cluster.run("etcd backup")
    cluster.site.pass_time(60)
    cluster.site.machines["cp-1"].etcd.lose_disk()

    refusal = cluster.run("etcd restore last --yes", code=20).err
    cluster.run("etcd restore last --yes --accept OneMemberLost")

    assert "etcd replace-member cp-1" in refusal
    assert snapshot_source() != "cp-1"


def test_status_asks_the_hosts_which_cluster_they_serve(cluster):
    pods = [statuses.etcd(node=name) for name in NODES]
    seen = statuses.status([statuses.node(name) for name in NODES], pods).overview
    app = SimpleNamespace(read_client=cluster.site.reader())
    assert with_strays(app, seen, NODES) == seen

    cluster.site.machines["cp-1"].etcd.lose_disk()
    cluster.site.pass_time(60)
    etcd = with_strays(app, seen, NODES).etcd

    assert (etcd.health, etcd.strays) == ("degraded", ("cp-1",))


@pytest.mark.parametrize(("own_api_server", "exposed"), [(True, ("shop/lonely",)), (False, ())])
def test_workloads_are_exposed_if_the_kubelet_uses_its_own_api_server(cluster, own_api_server, exposed):
    cluster.site.machines["cp-3"].asks_itself = own_api_server
    pod = statuses.pod("lonely", node="cp-3", controller=None)
    cluster.site.pods[pod.key] = pod

    assert workloads_with_downtime(cluster.site.reader(), "cp-3") == exposed


@pytest.mark.parametrize(("ready_after_s", "waited_s", "warns"), [(20, 20, False), (999, RETURN_S, True)])
def test_replacement_waits_for_pods_that_the_node_controller_marked_unready(ready_after_s, waited_s, warns):
    clock = FakeClock()
    began = clock.now()
    crashing = statuses.pod("crashing", ready=False, waiting_reason="CrashLoopBackOff")

    def pods_on(_node):
        return SimpleNamespace(pods=[crashing, statuses.pod(ready=clock.now() - began >= ready_after_s)])

    reader = SimpleNamespace(node=statuses.node, pods_on=pods_on)

    missing = wait_for_pods(reader, "n1", clock, lambda _: None)

    assert (clock.now() - began, "shop/web-1" in (missing or "")) == (waited_s, warns)


def test_replacement_times_out_until_the_pods_are_back(cluster):
    cluster.site.machines["cp-3"].etcd.lose_disk()
    pod = statuses.pod("lonely", node="cp-3", controller=None, ready=False)
    cluster.site.pods[pod.key] = pod

    replaced = cluster.run("etcd replace-member cp-3 --yes -o json", code=30)

    assert pod.key in replaced.err
    run = json.loads(replaced.out)["run"]
    cluster.run("resume", run, code=30)
    del cluster.site.pods[pod.key]
    cluster.run("resume", run)


@pytest.mark.parametrize("second_fault", [lambda host: host.etcd.lose_disk(), lambda host: host.stop_component("etcd")])
def test_replacement_is_not_suggested_if_one_member_has_the_data(cluster, second_fault):
    cluster.run("etcd status")  # saves the hosts
    cluster.site.machines["cp-1"].etcd.lose_disk()
    second_fault(cluster.site.machines["cp-3"])

    troubles = " ".join(json.loads(cluster.run("etcd status -o json").out)["troubles"])

    assert "help disaster-recovery" in troubles
    assert "replace-member" not in troubles


def test_members_with_two_leaders_are_not_called_healthy(cluster):
    first, leader = (cluster.site.machines[node] for node in ("cp-1", "cp-2"))
    answer = cluster.site.reader().ask("cp-1", ETCD)
    forced = answer.replace(f'"leader": {leader.etcd.member_id}', f'"leader": {first.etcd.member_id}', 1)
    first.answers[ETCD] = lambda: forced

    assert "split brain: cp-1 and cp-2" in cluster.run("etcd status").out
