"""What `replace-ca` does to pods and other clients, and what it reports about them."""

from functools import partial

import pytest
from cryptography.hazmat.primitives.serialization import load_pem_private_key

from orchestrator.commands.certificates.facts import parse_certificates
from orchestrator.kube.model import PodStorage, StorageKind
from tests.fakes.crash import Crash, Death, Life
from tests.fakes.pki import KUBELET, PKI, Pair
from tests.scenario.commands.certificates.checks import REPLACE, assert_replaced, files_of, last_command, with_web

WEB, CACHE, NOTES = (f"shop/Deployment/{name}" for name in ("web", "cache", "notes"))
LEGACY, NETWORK = "strict/Deployment/legacy", "kube-system/DaemonSet/cni"
EMPTY_DIR, HOST_PATH = {"empty_dir": True}, {"storage": (PodStorage(StorageKind.HOST_PATH, "/mnt/notes"),)}


def add_workload(cluster, workload, *, on_delete=False, webhook=False, **pod):
    namespace, kind, name = workload.split("/")
    add = cluster.add_deployment if kind == "Deployment" else partial(cluster.add_controller, kind)
    add(namespace, name, 1, on=("node-1",), **pod).on_delete = on_delete
    if webhook:
        cluster.add_service(namespace, name=name, app=name)
        cluster.webhook_services.add((namespace, name))
    cluster.pass_time(5)


def restart_by_hand(cluster, workload):
    cluster.restart_workload(*workload.split("/"))
    cluster.rollouts.remove(workload)


def with_workloads_at_risk(**settings):
    cluster = with_web(1, **settings)
    for workload, traits in {CACHE: EMPTY_DIR, NOTES: HOST_PATH, LEGACY: {}, NETWORK: HOST_PATH}.items():
        add_workload(cluster, workload, **traits)
    cluster.refuse_pods("strict", 'pods "legacy" is forbidden: violates PodSecurity "restricted:latest"')
    return cluster


def with_network_at_risk(**settings):
    cluster = with_web(**settings)
    add_workload(cluster, NETWORK, **EMPTY_DIR)
    return cluster


def test_workloads_that_would_lose_data_or_not_come_back_stay_and_are_listed(operate):
    cluster = with_workloads_at_risk()
    run = operate(cluster)

    plan = run(*REPLACE, "--dry-run", code=3).err
    result = run(*REPLACE).out

    assert cluster.rollouts == [NETWORK, WEB]
    for text in (plan, result):
        assert all(f"    {name}\n" in text for name in (CACHE, NOTES, LEGACY))
        assert "PodSecurity" in text
    assert WEB not in result


def test_delete_emptydir_data_allows_only_that_loss(operate):
    cluster = with_workloads_at_risk()

    operate(cluster)(*REPLACE, "--delete-emptydir-data")

    assert cluster.rollouts == [NETWORK, CACHE, WEB]


def test_workloads_are_also_spared_after_the_ca_has_expired(operate):
    cluster = with_workloads_at_risk(days=(-400, -35), ca_days=(-3685, -35))

    result = operate(cluster)(*REPLACE, "--via", "cp-1").out

    assert cluster.rollouts == [NETWORK, WEB]
    assert CACHE in result


def test_a_resumed_run_spares_and_lists_the_same_workloads_and_a_later_one(operate):
    cluster = with_workloads_at_risk()
    run = operate(cluster)
    with pytest.raises(Crash):
        run(*REPLACE, life=Life(Death("effect", 1, "after")))
    add_workload(cluster, "shop/Deployment/late", **EMPTY_DIR)

    result = run("resume", "last").out

    assert cluster.rollouts == [NETWORK, WEB]
    assert CACHE in result
    assert "shop/Deployment/late" in result


@pytest.mark.parametrize(
    ("name", "traits", "listed"),
    [
        (NETWORK, EMPTY_DIR, NETWORK),
        ("net/DaemonSet/cni", {"on_delete": True}, "net/cni-1"),
        ("policy/Deployment/gate", {**EMPTY_DIR, "webhook": True}, "policy/Deployment/gate"),
        ("csi/Deployment/controller", EMPTY_DIR, "csi/Deployment/controller"),
    ],
)
def test_the_old_ca_is_not_taken_from_a_system_workload_unless_that_is_accepted(operate, name, traits, listed):
    cluster, plugin = with_web(1), "csi/DaemonSet/plugin"
    add_workload(cluster, plugin, storage=(PodStorage(StorageKind.HOST_PATH, "/var/lib/kubelet/plugins_registry"),))
    add_workload(cluster, name, **traits)
    run = operate(cluster)

    refusal = run(*REPLACE, code=20).err
    changes = list(cluster.changes)
    result = run(*REPLACE, "--accept", "StalePods").out

    assert (changes, cluster.rollouts) == ([], [plugin, WEB])
    assert listed in refusal
    assert listed in result
    assert "--delete-emptydir-data" not in result


@pytest.mark.lab_full
@pytest.mark.parametrize("by_hand", [False, True])
def test_after_the_ca_has_expired_the_hosts_are_repaired_and_no_rollout_begins_without_the_network(operate, by_hand):
    cluster = with_network_at_risk(days=(-400, -35), ca_days=(-3685, -35))
    run, before, words = operate(cluster), files_of(cluster), (*REPLACE, "--via", "cp-1")

    refusal = run(*words, code=20).err
    stopped_at = (cluster.machines["cp-1"].serves(), list(cluster.rollouts))
    if by_hand:
        restart_by_hand(cluster, NETWORK)
    run(*words, *([] if by_hand else ["--delete-emptydir-data"]))

    assert NETWORK in refusal
    assert "has installed the new CAs" in refusal
    assert stopped_at == (True, [])
    assert cluster.rollouts == ([WEB] if by_hand else [NETWORK, WEB])
    assert_replaced(cluster, run, before)


@pytest.mark.lab_full
def test_a_workload_that_the_operator_restarts_during_the_pause_is_not_listed_again(operate):
    cluster = with_network_at_risk()
    run = operate(cluster)
    first_remedy = run(*REPLACE, code=20).err.partition("hint: ")[2].splitlines()[0]
    paused = run(*last_command(first_remedy), "--yes").out
    run(*REPLACE, code=20)

    restart_by_hand(cluster, NETWORK)
    finished = run(*REPLACE)

    assert NETWORK in paused
    assert NETWORK not in finished.out + finished.err
    assert cluster.rollouts == [WEB]


@pytest.mark.lab_full
@pytest.mark.parametrize("resumed", [False, True])
def test_the_command_that_keep_old_prints_removes_the_old_ca(operate, resumed):
    cluster = with_web()
    run, before = operate(cluster), files_of(cluster)
    words = (*REPLACE, "--keep-old", "--no-restart-pods")
    if resumed:
        with pytest.raises(Crash):
            run(*words, life=Life(Death("effect", 2, "after")))
        words = ("resume", "last")

    run(*last_command(run(*words).out), "--yes")

    assert_replaced(cluster, run, before)
    assert cluster.rollouts == []


@pytest.mark.parametrize("flags", [(), ("--keep-old",)])
def test_the_plan_names_copies_of_old_certificates_and_the_kubeconfigs_of_ci(operate, flags):
    cluster = with_web(1)
    cluster.pki.copies = {
        "monitoring/Secret/etcd-client": cluster.machines["cp-1"].files[f"{PKI}/etcd/server.crt"],
        "ci/ConfigMap/cluster-ca": cluster.pki.ca.pem,
        "shop/Secret/tls": Pair("shop.example", Pair("company")).pem,
    }
    run = operate(cluster)

    everything = run(*REPLACE, "--dry-run", *flags, code=3).err
    of_etcd = run(*REPLACE, "--dry-run", "--only", "etcd", *flags, code=3).err

    assert [name for name in cluster.pki.copies if name in everything] == list(cluster.pki.copies)[:2]
    assert [name for name in cluster.pki.copies if name in of_etcd] == ["monitoring/Secret/etcd-client"]
    assert ("User alice" in everything, "User alice" in of_etcd) == (True, False)


def test_a_kubelet_with_server_tls_bootstrap_gets_a_serving_certificate_from_the_new_ca(operate):
    cluster, path = with_web(1), f"{KUBELET}/kubelet-server-current.pem"
    serving = Pair("system:node:node-1", cluster.pki.ca, server=True)
    cluster.machines["node-1"].files[path] = serving.pem + serving.key

    operate(cluster)(*REPLACE)

    [new], [old] = cluster.machines["node-1"].pki.certificates(path), parse_certificates(serving.pem.decode())
    assert new.is_issued_by(cluster.machines["cp-1"].pki.certificates(f"{PKI}/ca.crt")[0])
    assert new.alternative_names == old.alternative_names


def with_path_length(limit):
    cluster = with_web(1)
    files = cluster.machines["cp-1"].files
    key = load_pem_private_key(files[f"{PKI}/ca.key"], None)
    files |= Pair("kubernetes", key=key, path_length=limit, now=cluster.wall()).files(f"{PKI}/ca")
    return cluster


@pytest.mark.parametrize("override", ["--accept NoCrossSigning", "--only etcd,front-proxy,service-accounts"])
def test_ca_that_cannot_cross_sign_is_refused_with_hints_that_work(operate, override):
    cluster = with_path_length(0)
    run = operate(cluster)

    refusal = run(*REPLACE, code=20).err
    assert cluster.changes == []
    assert override in refusal

    run(*REPLACE, *override.split())


@pytest.mark.parametrize(("flags", "expected"), [((), 1), (("--keep-old",), 0)])
def test_retry_without_cross_signing_is_not_offered_with_keep_old(operate, flags, expected):
    refusal = operate(with_path_length(0))(*REPLACE, *flags, code=20).err

    commands = [line for line in refusal.splitlines() if "orchestrator certificates replace-ca" in line]
    assert len(commands) == expected, refusal
    assert "omit --keep-old" in refusal


def test_ca_that_allows_one_intermediate_is_replaced(operate):
    assert "Replaced the CAs" in operate(with_path_length(1))(*REPLACE).out
