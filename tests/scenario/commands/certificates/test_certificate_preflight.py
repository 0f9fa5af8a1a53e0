"""What `renew` and `replace-ca` refuse before they change anything, and how to override that."""

import json

import pytest

from tests.fakes.cluster import HASH
from tests.fakes.pki import CLIENT, DAY_S, KUBELET, MANIFESTS, PKI, Pair
from tests.fakes.site_etcd import ALARMS
from tests.scenario.commands.certificates.checks import (
    RENEW,
    REPLACE,
    assert_replaced,
    days_left,
    files_of,
    last_command,
    with_web,
)

SERVER = f"{PKI}/apiserver.crt"
TOMORROW = (1, 366)


def without(node, *binaries):
    return lambda cluster: cluster.machines[node].missing_binaries.update(binaries)


def forbid_the_admin(cluster):
    cluster.pki.admin_forbidden = True


def raise_an_alarm(cluster):
    cluster.alarms = [{"memberID": 1, "alarm": ALARMS["NOSPACE"]}]


def with_stray_manifest(cluster):
    files = cluster.machines["cp-1"].files
    files[f"{MANIFESTS}/kube-controller-manager.yaml.bak"] = files[f"{MANIFESTS}/kube-controller-manager.yaml"]


@pytest.mark.parametrize("words", [RENEW, REPLACE], ids=["renew", "replace-ca"])
@pytest.mark.parametrize(
    ("fault", "named"),
    [
        (without("cp-2", "flock"), "MissingBinary (cp-2): flock"),
        (without("cp-2", "curl", "kubectl"), "MissingBinary (cp-2): kubectl or curl"),
        (without("cp-1", "kubectl"), "kubectl"),
        (forbid_the_admin, "leases is forbidden"),
        (raise_an_alarm, "orchestrator etcd disarm"),
        (
            lambda cluster: cluster.machines["cp-1"].units.stop("kubelet", hold="cluster-stop"),
            "orchestrator cluster start",
        ),
    ],
)
def test_a_run_that_could_not_finish_does_not_begin(operate, words, fault, named):
    cluster = with_web()
    fault(cluster)

    assert named in operate(cluster)(*words, code=20).err
    assert cluster.changes == []


@pytest.mark.parametrize(
    ("fault", "named"),
    [
        (with_stray_manifest, "kube-controller-manager.yaml.bak"),
        (lambda cluster: cluster.machines["cp-1"].stop_component("kube-scheduler"), "kube-scheduler"),
    ],
)
def test_a_replacement_needs_controllers_that_work_and_restart(operate, fault, named):
    cluster = with_web(1)
    fault(cluster)

    assert named in operate(cluster)(*REPLACE, code=20).err
    assert cluster.changes == []


@pytest.mark.parametrize("fault", [without("cp-1", "kubectl"), forbid_the_admin, raise_an_alarm])
def test_the_printed_command_renews_despite_the_failed_check(operate, fault):
    cluster = with_web(1)
    fault(cluster)
    run = operate(cluster)

    run(*last_command(run(*RENEW, code=20).err))

    assert days_left(cluster, "cp-1", SERVER) == 365


def test_an_alarm_does_not_block_the_renewal_of_expired_certificates(operate):
    cluster = with_web(1, days=(-400, -35))
    raise_an_alarm(cluster)

    said = operate(cluster)(*RENEW, "--via", "cp-1").err

    assert "orchestrator etcd disarm" in said
    assert days_left(cluster, "cp-1", SERVER) == 365


def test_no_file_is_written_if_the_only_working_api_server_would_have_to_restart(operate):
    cluster = with_web()
    cluster.machines["cp-2"].stop_component("kube-apiserver")
    run = operate(cluster)

    refusal = run(*RENEW, "cp-1", code=20).err
    changes = list(cluster.changes)
    run(*RENEW, "cp-1", "--skip-node", "cp-2")

    assert "--skip-node cp-2" in refusal
    assert changes == []


def test_no_file_is_written_if_etcd_would_lose_its_quorum(operate):
    cluster = with_web(3)
    cluster.members.add("cp-4", "https://198.18.0.99:2380")

    assert "cp-4" in operate(cluster)(*RENEW, code=20).err
    assert cluster.changes == []


def test_renewal_does_not_wait_for_an_unready_node_with_an_expired_self_signed_certificate(operate):
    cluster = with_web(1)
    issuer = Pair("node-1-ca@1", now=cluster.wall())
    expired = Pair("node-1@1", issuer, days=(-400, -35), server=True, now=cluster.wall())
    cluster.machines["node-1"].files |= expired.files(f"{KUBELET}/kubelet")
    cluster.change_node("node-1", ready=False)

    operate(cluster)(*RENEW)

    assert days_left(cluster, "node-1", f"{KUBELET}/kubelet.crt") == 365
    assert not cluster.nodes["node-1"].ready


def test_certificates_that_are_not_valid_yet_fail_the_check_and_are_renewed(operate):
    cluster = with_web(1, days=TOMORROW)
    run = operate(cluster)

    table = run("certificates", "--via", "cp-1").out
    said = run("certificates", "--expires-within", "1h", "--via", "cp-1", "-o", "json", code=20)
    run(*last_command(said.err), "--via", "cp-1", "--yes")

    listed = json.loads(said.out)["certificates"]
    assert "NOT YET VALID" in table
    assert {each["authority"] for each in listed if each["due"]} == {False}
    assert [days_left(cluster, "node-1", path) for path in (CLIENT, f"{KUBELET}/kubelet.crt")] == [365, 365]
    run("certificates", "--expires-within", "300d")


@pytest.mark.slow
def test_a_ca_that_is_not_valid_yet_is_replaced_at_once(operate):
    cluster = with_web(days=TOMORROW, ca_days=(1, 3651))
    run, before = operate(cluster), files_of(cluster)
    cluster.change_pod(f"shop/web-{HASH}-1", created=cluster.wall() + 30 * DAY_S)

    refusal = run(*RENEW, "--via", "cp-1", code=20).err
    run(*last_command(refusal), "--via", "cp-1", "--yes")

    assert_replaced(cluster, run, before)
    assert cluster.rollouts == ["shop/Deployment/web"]
