"""`cluster stop` and `cluster start` as command lines, on the simulated cluster."""

import json
import re
import shlex
import socket
from dataclasses import replace
from functools import cache, partial
from types import SimpleNamespace

import pyrage
import pytest

from orchestrator.commands.cluster.api_steps import UntaintNodes
from orchestrator.commands.cluster.facts import RECORD_FILE
from orchestrator.commands.cluster.order import SKIPPED_HOST_TAINT
from orchestrator.engine.lease import LeaseRecord
from orchestrator.kube.model import CordonRecord, PersistentVolume, PodStorage, StorageKind
from orchestrator.kube.protocols import Denied
from tests.fakes.crash import Crash
from tests.fakes.pki import DAY_S
from tests.fakes.screens import stable
from tests.fakes.simulation import Simulation, kubeadm_cluster
from tests.fakes.site_world import At
from tests.fakes.steps import step
from tests.fakes.terminal import ROWS, on_terminal

STOP, START = ("cluster", "stop", "--yes", "--no-snapshot"), ("cluster", "start", "--yes")
RESUME, UNDO = ("resume", "last"), ("undo", "last", "--yes")
VOLUME = "kubernetes.io/csi/disks^one"
REGISTRY = PodStorage(StorageKind.HOST_PATH, "/var/lib/kubelet/plugins_registry/")
NOTES = PodStorage(StorageKind.HOST_PATH, "/mnt/notes")
POD_SECURITY = 'violates PodSecurity "restricted:latest"'


def shop(planes=1, **certificates):
    """Web servers, a database of two, the driver of its volumes, DNS, and a pod without a controller."""
    cluster = kubeadm_cluster(planes, workers=2, **certificates)
    cluster.add_controller("ReplicaSet", "shop", "web", 2, on=("node-1", "node-2"))
    cluster.add_budget("shop", "web", min_available=2, app="web")
    cluster.add_controller("StatefulSet", "shop", "db", 2, on=("node-1", "node-2"), claims=("data",))
    cluster.add_controller("DaemonSet", "disks", "driver", 1, on=("node-1",), storage=(REGISTRY,))
    cluster.add_controller("ReplicaSet", "kube-system", "dns", 1, on=("node-2",))
    cluster.add_pod("office", "notebook", "node-1")
    cluster.volumes.append(PersistentVolume("pv-data", "shop/data", attached_as=VOLUME))
    return cluster


@pytest.fixture
def cluster():
    return shop()


@pytest.fixture
def operator(tmp_path, monkeypatch):
    """Returns the one operator of a cluster."""
    return cache(lambda cluster: Simulation(cluster, tmp_path, monkeypatch))


@pytest.fixture
def run(operator):
    """Run a command line on a cluster, and return all of its output."""

    def called(cluster, *words, **how):
        output = operator(cluster).run(*words, **how)
        cluster.pass_time(60)
        return output.out if "json" in words else " ".join((output.err + output.out).split())

    return called


def power(cluster, *names, on):
    for name in names or cluster.machines:
        host = cluster.machines[name]
        if on and not host.on:
            host.power_on()
        elif host.on and not on:
            host.power_off()


def state(cluster):
    """Everything that a stop and a start must leave unchanged."""
    pods = sorted((p.controller.name if p.controller else p.name, p.ready) for p in cluster.pods.values())
    nodes = [(n.unschedulable, n.cordon, n.taints) for n in cluster.nodes.values()]
    hosts = cluster.machines.values()
    return pods, nodes, [({*h.units.holds}, {*h.power.halted}, {*h.components}, RECORD_FILE in h.files) for h in hosts]


def held(cluster):
    """Return the hosts on which a unit is kept stopped."""
    return [host.name for host in cluster.machines.values() if host.units.holds]


def is_stopped(cluster):
    hosts = cluster.machines.values()
    return held(cluster) == list(cluster.machines) and not any(h.components or h.power.containers() for h in hosts)


def happened_in_order(cluster, *beginnings):
    """Whether all entries of the diary with each beginning come before all with the next."""
    turns = [turn for entry in cluster.diary for turn, text in enumerate(beginnings) if entry.startswith(text)]
    return turns == sorted(turns) and len(set(turns)) == len(beginnings)


def killed_at(run, cluster, words, effect):
    """Kill a command right after its first change of this kind."""
    with pytest.raises(Crash):
        run(cluster, *words, life=At((effect,)))


# ---- backup ----------------------------------------------------------------------------------------------------------


@pytest.fixture
def encrypted_backups(tmp_path, monkeypatch, operator, cluster):
    """Set a destination and a recipient in the settings file. Returns the destination."""
    operator(cluster)
    recipient = pyrage.x25519.Identity.generate().to_public()
    settings = tmp_path / "settings.yaml"
    settings.write_text(f"backup: {{to: [{tmp_path}/backups], recipients: [{recipient}]}}")
    monkeypatch.setenv("ORCHESTRATOR_CONFIG", str(settings))
    return tmp_path / "backups"


def test_stop_encrypts_its_backup_for_the_recipients_in_the_settings(run, cluster, encrypted_backups):
    run(cluster, "cluster", "stop", "--yes")

    assert is_stopped(cluster)
    endings = {path.name.partition(".")[2] for path in encrypted_backups.iterdir()}
    assert endings == {"json", "db.zst.age", "recovery.tar.zst.age"}


def test_stop_only_resumes_with_a_complete_recovery_set(run, cluster, encrypted_backups):
    faults = cluster.machines["cp-1"].faults
    faults["collect"] = "/etc/kubernetes/pki/sa.key"
    run(cluster, "cluster", "stop", "--yes", code=40)
    run(cluster, *RESUME, code=40)
    assert held(cluster) == []

    faults.clear()
    run(cluster, *RESUME)

    assert is_stopped(cluster)
    assert len(list(encrypted_backups.glob("*.recovery.*"))) == 1


def test_hint_to_skip_the_recovery_set_keeps_the_destinations_and_recipients(run, cluster, tmp_path):
    cluster.machines["cp-1"].faults["collect"] = "/etc/kubernetes/pki/sa.key"
    destinations = [tmp_path / "backups", tmp_path / "off site"]
    recipient = str(pyrage.x25519.Identity.generate().to_public())
    flags = [*(f"--to={each}" for each in destinations), "--recipient", recipient]
    run(cluster, "cluster", "stop", "--yes", *flags, code=40)
    output = run(cluster, *RESUME, code=40)  # this command line has none of the flags
    (hint,) = re.findall(r"`orchestrator (etcd backup .*?)`", output)

    run(cluster, *UNDO)
    run(cluster, *shlex.split(hint))
    run(cluster, *STOP)

    assert is_stopped(cluster)
    assert [len(list(each.glob("*.db.zst.age"))) for each in destinations] == [1, 1]


@pytest.mark.parametrize(("holder", "stays"), [("cluster-stop-1", False), ("upgrade-1", True)])
def test_start_deletes_only_the_lock_of_a_stop(cluster, holder, stays):
    cluster.leases.put(LeaseRecord("ann@laptop", holder, acquired=0.0, renewed=0.0, duration_s=60))
    facts, context = UntaintNodes.Facts(tainted=[]), SimpleNamespace(guard=lambda: None)

    UntaintNodes().apply(cluster.writer(), step(UntaintNodes.name), facts, context)

    assert (cluster.leases.record is not None) is stays


# ---- screens --------------------------------------------------------------------------------------------------------


def test_start_of_a_stopped_cluster_does_not_warn_about_the_lock(run, cluster):
    run(cluster, *STOP)

    assert "cannot take the cluster's lock" not in run(cluster, *START)


def test_stop_confirmation(operator, cluster, screen):
    session = on_terminal("cluster", "stop", "--no-snapshot", make_app=operator(cluster).app(), typed="no\n")

    assert session.text == screen
    assert len(session.text.splitlines()) < ROWS


def test_last_lines_of_a_stop_and_a_start(operator, cluster, screen):
    outputs = [operator(cluster).run(*words).out for words in (STOP, START)]

    assert stable("".join(outputs)) == screen


# ---- the order ------------------------------------------------------------------------------------------------------


def test_applications_stop_before_their_storage_then_workers_control_plane_nodes_etcd_and_hosts(run):
    cluster = shop(planes=3)
    cluster.machines["node-1"].power.mounts = ["/var/lib/kubelet/pods/1/volumes/kubernetes.io~csi/one/mount"]

    said = run(cluster, *STOP, "--poweroff")

    assert happened_in_order(
        cluster, "record cp", "end shop/web", "end shop/db-1", "end shop/db-0", "end kubelet", "end office/notebook",
        "unmount", "end disks/driver", "end kube-system/dns", "end kube-system/kube-apiserver", "end kube-system/etcd",
        "poweroff node", "poweroff cp",
    )  # fmt: skip
    assert is_stopped(cluster)
    assert "power off" in said


def test_the_start_reverses_the_order_and_keeps_existing_cordons(run):
    cluster = shop(planes=3)
    cluster.change_node("cp-2", unschedulable=True, cordon=CordonRecord("bob@desk", "disk", "", 0.0))
    before = state(cluster)
    run(cluster, *STOP)

    result = json.loads(run(cluster, *START, "-o", "json"))

    order = "start kubelet cp", "start kubelet node", "start shop/db-0", "start shop/db-1", "start shop/web", "remove"
    assert happened_in_order(cluster, *order)
    assert state(cluster) == before
    assert [(each["name"], each["stage"], each["readyBefore"], each["ready"]) for each in result["applications"]] == [
        ("notebook", "clients", 1, 1),
        ("web", "clients", 2, 2),
        ("db", "databases", 2, 2),
        ("driver", "storage", 1, 1),
        ("dns", "system", 1, 1),
    ]


def test_etcd_and_api_servers_that_are_services_stop_last_and_start_first(run, cluster):
    cluster.machines["cp-1"].units.replace_static_pods("etcd", "kube-apiserver")

    run(cluster, *STOP)
    run(cluster, *START)

    order = (
        "end kubelet",
        "end kube-apiserver",
        "end etcd",
        "start etcd",
        "start kube-apiserver",
        "start kubelet node",
    )
    assert happened_in_order(cluster, *order)


def test_the_storage_system_runs_until_the_nodes_have_given_up_the_volumes(run, cluster):
    cluster.change_node("node-1", attached_volumes=(VOLUME,))

    said = run(cluster, *STOP, code=30)

    assert VOLUME in said
    assert "disks/driver-1" in cluster.machines["node-1"].power.containers()


def test_a_dry_run_shows_the_order_that_the_operator_has_corrected_and_changes_nothing(run, cluster):
    cluster.add_service("shop", name="hook", app="db")
    cluster.webhook_services.add(("shop", "hook"))
    cluster.add_controller("ReplicaSet", "mail", "spool", 1, on=("node-1",), empty_dir=True)

    said = run(cluster, *STOP, "--dry-run", "--stage", "shop/web=stateful", code=3)

    assert "(stateful): shop/web 2." in said
    assert "(clients): mail/spool (emptyDir data)" in said
    assert "(system): kube-system/dns, shop/db" in said
    assert "--delete-emptydir-data" in said
    assert cluster.diary == []


@pytest.mark.slow
def test_a_stuck_stage_does_not_block_the_start(run, cluster):
    run(cluster, *STOP)
    cluster.update_refusal = "admission webhook denied the request"

    said = run(cluster, *START)

    assert "shop/db 0/2; admission webhook denied" in said
    assert "5 of 5" in said


@pytest.mark.lab_full
def test_an_application_that_does_not_come_back_is_listed_with_its_cause(run, cluster):
    run(cluster, *STOP)
    cluster.change_pod("office/notebook", ready=False, waiting_message="back-off 5m0s restarting failed container")

    said = run(cluster, *START, code=30)

    assert "office/notebook 0/1; notebook: back-off 5m0s" in said
    assert not any(node.taints for node in cluster.nodes.values())


def test_stale_pod_status_does_not_count_as_ready(run, cluster):
    run(cluster, *STOP)
    cluster.change_pod("office/notebook", containers=("containerd://before",))
    cluster.after(60, lambda: cluster.change_pod("office/notebook", containers=("containerd://office/notebook",)))
    began = cluster.clock.now()

    run(cluster, *START)

    assert cluster.clock.now() - began >= 60


# ---- pods in doubt --------------------------------------------------------------------------------------------------


def stays(result):
    return {each["name"]: each["stays"] for each in json.loads(result)["applications"]}


def test_pods_with_local_data_keep_their_node_through_a_stop_and_a_start(run, cluster):
    cluster.volumes.append(PersistentVolume("pv-files", "wiki/files", directory=True))
    volumes = {
        "notes": {"storage": (NOTES,)},
        "files": {"storage": (PodStorage(StorageKind.CLAIM, "files"),), "claims": ("files",)},
        "scratch": {"storage": (PodStorage(StorageKind.EPHEMERAL, "scratch"),)},
    }
    for name, facts in volumes.items():
        cluster.add_controller("ReplicaSet", "wiki", name, 1, on=("node-1",), **facts)
    before = {pod.uid: pod.node for pod in cluster.pods.values() if pod.namespace == "wiki"}

    planned = run(cluster, *STOP, "--dry-run", code=3)
    found = stays(run(cluster, *STOP, "--delete-emptydir-data", "-o", "json"))
    run(cluster, *START)

    assert [found[name] for name in volumes] == ["hostPath data", "hostPath data", "ephemeral volume"]
    assert "/mnt/notes" in planned
    assert {pod.uid: pod.node for pod in cluster.pods.values() if pod.namespace == "wiki"} == before


def test_pod_stays_if_its_replacement_would_not_be_admitted(run, cluster):
    cluster.add_controller("ReplicaSet", "hard", "legacy", 1, on=("node-1",))
    cluster.refuse_pods("hard", POD_SECURITY)

    stopped = run(cluster, *STOP, "-v")
    started = run(cluster, *START)

    assert "hard/legacy (new pod refused)" in stopped
    assert POD_SECURITY in stopped
    assert "hard/legacy clients 1 1" in started


def test_stateful_set_stays_if_its_pods_may_need_each_other_to_become_ready(run, cluster):
    cluster.add_controller("StatefulSet", "bus", "raft", 3, on=("node-1", "node-2"), readiness_probe=True)

    found = stays(run(cluster, *STOP, "-o", "json"))

    assert (found["raft"], found["db"]) == ("may need a quorum", None)
    assert all(pod.node for pod in cluster.pods.values() if pod.namespace == "bus")


def test_stop_warns_if_it_may_not_send_dry_runs(run, cluster):
    cluster.forbidden.add("create_pod")

    assert "create pods" in run(cluster, *STOP, "--dry-run", code=3)


@pytest.mark.slow
def test_start_quotes_why_a_controller_cannot_create_its_pod(run, cluster):
    run(cluster, *STOP)
    cluster.refuse_pods("shop", POD_SECURITY)
    cluster.remove_pod(next(key for key in cluster.pods if key.startswith("shop/web")))

    said = run(cluster, *START, "--timeout", "10s", code=30)

    assert f"shop/web 1/2; web: {POD_SECURITY}" in said


@pytest.mark.slow
def test_start_quotes_an_api_server_that_crashes(run, cluster):
    run(cluster, *STOP)
    cluster.machines["cp-1"].crash_log = "2026-12-26T17:00:00Z stderr F Error: unknown flag: --mistyped"

    said = run(cluster, *START, "--timeout", "10s", code=30)

    assert "unknown flag: --mistyped" in said.partition("error:")[2]
    assert "systemctl restart kubelet" in said


# ---- hosts ----------------------------------------------------------------------------------------------------------


def test_a_colleague_starts_the_cluster_from_another_machine_while_its_hosts_boot(run, cluster, operator):
    before = state(cluster)
    run(cluster, *STOP)
    power(cluster, on=False)
    operator(cluster).use_machine("desk")

    lost = run(cluster, *START, code=12)
    for after_s, name in ((20, "node-2"), (40, "cp-1"), (60, "node-1")):
        cluster.after(after_s, partial(power, cluster, name, on=True))
    said = run(cluster, *START, "--via", "root@cp-1")

    assert "--via" in lost
    assert "power on node-1" in said
    assert state(cluster) == before


@pytest.mark.lab_full
def test_a_host_that_does_not_come_back_is_left_out_and_started_later(run):
    cluster = shop(planes=3)
    before = state(cluster)
    run(cluster, *STOP)
    power(cluster, "cp-1", "node-1", on=False)

    refused = run(cluster, *START, code=11)
    said = run(cluster, *START, "--skip-node", "cp-1,node-1", "--stage-timeout", "1m")
    tainted = [node.name for node in cluster.nodes.values() if SKIPPED_HOST_TAINT in node.taints]
    placed = {pod.node for pod in cluster.pods.values() if pod.namespace == "shop"}
    power(cluster, on=True)
    run(cluster, *START)

    assert "--skip-node cp-1 --skip-node node-1" in refused
    assert "office/notebook, disks/driver" in said
    assert "orchestrator cluster start --stage-timeout 1m Checked:" in said
    assert tainted == ["cp-1", "node-1"]
    assert placed == {"node-2"}
    assert state(cluster) == before


def test_start_does_not_wait_for_pods_that_can_only_run_on_a_host_that_is_left_out(run, cluster):
    on_worker = {"kubernetes.io/hostname": "node-1"}
    cluster.add_controller("ReplicaSet", "lab", "gpu", 1, on=("node-1",), node_selector=on_worker)
    cluster.add_controller("ReplicaSet", "wiki", "notes", 1, on=("node-1",), storage=(NOTES,))
    run(cluster, *STOP)
    power(cluster, "node-1", on=False)

    said = run(cluster, *START, "--skip-node", "node-1")

    assert "lab/gpu clients 1 0" in said
    assert re.search(r"warning: wiki/notes [^.]* node-1", said)


@pytest.mark.slow
def test_start_without_a_quorum_releases_the_kubelets_so_that_a_restore_can_run(run):
    cluster = shop(planes=3)
    run(cluster, *STOP)
    power(cluster, "cp-1", "cp-2", on=False)

    said = run(cluster, *START, "--skip-node", "cp-1", "--skip-node", "cp-2", code=20)

    assert "orchestrator etcd restore last --skip-node cp-1 --skip-node cp-2" in said
    assert "orchestrator cluster start --skip-node cp-1 --skip-node cp-2" in said
    assert held(cluster) == ["cp-1", "cp-2"]
    assert RECORD_FILE in cluster.machines["cp-3"].files


def test_a_host_that_is_down_blocks_the_stop_until_it_is_skipped(run, cluster):
    power(cluster, "node-2", on=False)

    refused = run(cluster, *STOP, code=11)
    untouched = cluster.diary == []
    run(cluster, *STOP, "--skip-node", "node-2")

    assert "--skip-node node-2" in refused
    assert untouched
    assert "shop/db-1" in cluster.pods


def test_nothing_starts_on_a_host_whose_clock_was_reset(run, cluster):
    run(cluster, *STOP)
    cluster.machines["node-1"].ahead_s = -1000 * DAY_S

    said = run(cluster, *START, "--timeout", "10s", code=11)

    assert re.search("clock .* node-1", said)
    assert is_stopped(cluster)


@pytest.mark.slow
def test_the_stop_warns_about_swap_and_the_start_reports_the_failing_kubelet(run, cluster):
    cluster.machines["node-2"].units.swap = "/swap.img"

    warned = run(cluster, *STOP)
    failed = run(cluster, *START, "--timeout", "10s", code=30)

    assert re.search("warning: node-2: .*swap", warned)
    assert re.search("node-2: kubelet.service .*running with swap on", failed)
    assert "orchestrator cluster start --skip-node node-2" in failed
    assert "shop/web clients 2 2" in run(cluster, *START, "--skip-node", "node-2")


def test_start_quotes_a_failing_kubelet_that_systemd_has_just_restarted(run, cluster):
    units = cluster.machines["node-2"].units
    units.swap = "/swap.img"
    run(cluster, *STOP)
    cluster.after(28, lambda: setattr(units, "just_restarted", True))

    failed = run(cluster, *START, "--timeout", "30s", code=30)

    assert units.just_restarted
    assert "running with swap on" in failed.partition("error:")[2]


def test_skipped_node_that_still_shows_as_ready_does_not_fail_the_start(run, cluster):
    def notice_the_failure():
        cluster.change_node("node-2", ready=False, ready_reason="NodeStatusUnknown")
        for pod in [pod for pod in cluster.pods.values() if pod.node == "node-2"]:
            cluster.change_pod(pod.key, ready=False)

    cluster.add_controller("ReplicaSet", "wiki", "notes", 1, on=("node-2",), storage=(NOTES,))
    cluster.machines["node-2"].units.swap = "/swap.img"
    run(cluster, *STOP)
    run(cluster, *START, "--timeout", "10s", code=30)
    cluster.after(1, notice_the_failure)

    said = run(cluster, *START, "--skip-node", "node-2", "--stage-timeout", "10s")

    assert "Still stopped: node-2" in said
    assert "wiki/notes has 0 of 1 pods Ready" in said.partition("Checked:")[2]


@pytest.mark.slow
def test_command_that_leaves_out_a_failing_node_keeps_the_hosts_that_were_left_out_before(run):
    cluster = shop(planes=3)
    run(cluster, *STOP)
    power(cluster, "cp-3", on=False)
    cluster.machines["node-2"].units.swap = "/swap.img"

    failed = run(cluster, *START, "--skip-node", "cp-3", "--timeout", "10s", code=30)

    assert "orchestrator cluster start --skip-node cp-3 --skip-node node-2 --timeout 10s" in failed


def test_a_certificate_that_expires_during_the_stop_is_reported_by_both_commands(run):
    cluster = shop(days=(-360, 5))

    warned = run(cluster, *STOP)
    cluster.clock.step_wall(9 * DAY_S)
    refused = run(cluster, *START, code=20)
    still_held = held(cluster)
    run(cluster, "certificates", "renew", "--yes")

    assert "/etc/kubernetes/pki/apiserver.crt on cp-1" in warned
    assert "orchestrator certificates renew" in refused.partition("error:")[2]
    assert still_held == []
    assert "5 of 5" in run(cluster, *START)


# ---- twice, and interrupted -----------------------------------------------------------------------------------------


@pytest.mark.slow
def test_a_second_stop_powers_the_hosts_off_and_a_second_start_changes_nothing(run, cluster):
    run(cluster, *STOP)
    again = run(cluster, *STOP, "--poweroff")
    power(cluster, on=True)
    first = run(cluster, *START)
    cluster.diary.clear()

    second = json.loads(run(cluster, *START, "-o", "json"))

    assert "ann@laptop" in again
    assert "shop/web clients 2 2" in first
    assert (second["run"], cluster.diary) == (None, [])


def test_after_a_power_cut_the_start_waits_for_the_desired_replicas(run, cluster):
    cluster.change_pod("shop/db-1", ready=False)
    cluster.after(90, lambda: cluster.change_pod("shop/db-1", ready=True))

    said = run(cluster, *START)

    assert "shop/db 1/2" in said
    assert "shop/db - 2 2" in said


@pytest.mark.parametrize(
    ("effect", "then"),
    [
        ("record", [UNDO]),
        ("taint", [START]),
        ("delete", [UNDO]),
        ("delete", [RESUME, START]),
        ("delete", [STOP, START]),
        ("halt", [RESUME, START]),
        ("halt", [STOP, START]),
        ("sync", [UNDO]),
    ],
)
def test_a_stop_that_was_killed_is_finished_or_undone(run, cluster, effect, then):
    before = state(cluster)
    killed_at(run, cluster, STOP, effect)

    for words in then:
        assert words is not START or len(then) == 1 or is_stopped(cluster)
        said = run(cluster, *words)

    assert "shop/db databases 2 2" in said
    assert state(cluster) == before


@pytest.mark.parametrize(("flags", "advice"), [((), "You can now power off"), (("--poweroff",), "The hosts power off")])
def test_resumed_stop_says_what_comes_next(run, cluster, flags, advice):
    killed_at(run, cluster, (*STOP, *flags), "halt")

    said = run(cluster, *RESUME)

    assert advice in said
    assert "To start it: orchestrator cluster start" in said


@pytest.mark.parametrize(
    ("effect", "then"), [("wake", [RESUME]), ("wake", [STOP, START]), ("tolerate", [RESUME]), ("untaint", [START])]
)
def test_a_killed_start_can_be_continued(run, cluster, effect, then):
    before = state(cluster)
    run(cluster, *STOP)
    killed_at(run, cluster, START, effect)

    said = [run(cluster, *words) for words in then][-1]

    assert "shop/web clients 2 2" in said
    assert state(cluster) == before


@pytest.mark.slow
def test_after_a_start_there_is_nothing_to_resume(run, cluster):
    killed_at(run, cluster, STOP, "halt")
    run(cluster, *START)
    before = state(cluster)

    said = run(cluster, *RESUME, code=20)

    assert said.index("has been started since") < said.index("orchestrator cluster stop --no-snapshot")
    assert state(cluster) == before


def test_the_record_is_not_used_if_only_this_machine_cannot_reach_the_api(run, cluster):
    killed_at(run, cluster, STOP, "record")
    cluster.down = True

    said = run(cluster, *STOP, code=12)

    assert "cp-1" in said
    assert not cluster.machines["node-1"].units.holds


def test_a_start_cannot_be_undone(run, cluster):
    run(cluster, *STOP)
    killed_at(run, cluster, START, "wake")

    run(cluster, "undo", "cluster-start", code=20)


# ---- refusals -------------------------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("words", "told"),
    [
        ((*STOP, "--stage", "shop"), "NAMESPACE=STAGE"),
        ((*STOP, "--stage", "shop/mysql=databases"), "shop/mysql"),
        ((*STOP, "--skip-node", "node-9"), "node-9"),
        ((*STOP, "--timeout", "10"), "--timeout"),
        ((*START, "--via", "a b"), "a b"),
    ],
)
def test_what_is_not_valid_is_refused_and_nothing_changes(run, cluster, words, told):
    assert told in run(cluster, *words, code=2)
    assert cluster.diary == []


@pytest.mark.parametrize(
    ("facts", "words", "told"),
    [
        ({"kubelet_version": "v1.34.3+k3s1"}, STOP, "k3s"),
        ({"kubelet_version": "v1.34.3-eks-113cf36"}, START, "EKS"),
        ({"labels": {"minikube.k8s.io/name": "dev"}}, STOP, "minikube stop --profile dev"),
        ({"container_runtime": "cri-o://1.34.0"}, STOP, "crictl"),
        ({}, (*STOP, "--skip-node", "cp-1"), "API server"),
        ({}, ("cluster", "stop", "--no-snapshot"), "--yes"),
    ],
)
def test_what_cannot_work_is_refused_and_nothing_changes(run, cluster, facts, words, told):
    cluster.change_node("node-1", **facts)

    assert told in run(cluster, *words, code=20)
    assert cluster.diary == []


@pytest.mark.parametrize(("alarm", "remedy"), [(1, "orchestrator etcd disarm"), (2, "orchestrator etcd status")])
def test_stop_is_refused_while_etcd_has_an_alarm(run, cluster, alarm, remedy):
    cluster.alarms.append({"memberID": 1, "alarm": alarm})

    assert remedy in run(cluster, *STOP, code=20)
    assert cluster.diary == []


def test_poweroff_is_refused_only_for_containers_without_a_boot_of_their_own(run, cluster):
    for host in cluster.machines.values():
        host.power.container, host.power.own_boot_id = True, host.name != "node-2"

    refused = run(cluster, *STOP, "--poweroff", code=20)
    untouched = cluster.diary == []
    run(cluster, *STOP)

    assert "CannotPowerOff (node-2):" in refused
    assert untouched


def test_a_pod_does_not_stop_the_cluster_that_it_runs_in(run, cluster, monkeypatch):
    monkeypatch.setenv("KUBERNETES_SERVICE_HOST", "198.19.128.1")
    cluster.add_pod("tools", socket.gethostname(), "node-1")

    assert f"tools/{socket.gethostname()}" in run(cluster, *STOP, code=20).partition("error:")[2]


def test_a_pod_that_may_not_be_deleted_stops_the_run_before_its_database_ends(run, cluster):
    cluster.answers["shop/web-1"] = [Denied("a webhook forbids it", "ask its owner")]

    said = run(cluster, *STOP, code=20)

    assert "--stage shop=system" in said
    assert cluster.pods["shop/db-0"].ready


def test_the_record_of_another_cluster_starts_nothing(run, cluster):
    run(cluster, *STOP)
    files = cluster.machines["cp-1"].files
    files[RECORD_FILE] = files[RECORD_FILE].replace(cluster.ca_sha256.encode(), b"ca-of-staging")

    assert "different cluster" in run(cluster, *START, code=20)
    assert is_stopped(cluster)


def test_the_old_flag_names_still_work(run, cluster, operator):
    run(cluster, *STOP)
    power(cluster, "node-1", on=False)
    operator(cluster).use_machine("desk")

    run(cluster, *START, "--node", "cp-1", "--without", "node-1")

    assert cluster.serves()


def test_stop_does_not_count_the_leftover_pods_of_a_removed_node(cluster, run):
    [driver] = [pod for pod in cluster.pods.values() if pod.namespace == "disks"]
    leftover = replace(driver, name="driver-old", uid="uid-driver-old", node="node-9")
    cluster.pods[leftover.key] = leftover

    run(cluster, *STOP)

    assert b"node-9" not in cluster.machines["cp-1"].files[RECORD_FILE]
