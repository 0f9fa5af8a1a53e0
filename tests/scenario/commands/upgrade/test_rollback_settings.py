"""A rollback changes only the version, checks first that it can start, and can be undone. On fake hosts."""

import pytest

from orchestrator.cluster.facts.layout import LAYOUT
from orchestrator.engine.plan import StepParams
from orchestrator.errors import Refused
from orchestrator.kube.model import NodeAddress
from orchestrator.maintenance.backups.decryption.facts import LIST_STORED
from orchestrator.maintenance.runs.undo import plan_undo
from tests.fakes import encryption
from tests.fakes.crash import Crash
from tests.fakes.rollbacks import NEW_FLAG
from tests.fakes.site_world import At
from tests.scenario.commands.upgrade.test_trial_runs import AS_BEFORE, BEGIN, NEW, OLD, ON_TRIAL, ROLLBACK, Operator

AUDIT = "--audit-log-maxage=30"


@pytest.fixture
def operator(tmp_path, kubeconfig, capsys):
    return Operator(tmp_path / "site", capsys)


@pytest.fixture
def node(operator):
    """The control plane node of a cluster on trial."""
    operator.run(*BEGIN)
    machine = operator.site.machines["cp-1"]
    machine.copied_server_flags = ()
    return machine


@pytest.fixture
def encrypting(node, tmp_path):
    """Secrets are encrypted. Returns the flag that the API server needs to read them."""
    keys = tmp_path / "keys.yaml"
    keys.write_text(encryption.configuration(encryption.provider("aescbc", k1=encryption.NEW), encryption.IDENTITY))
    node.answers[LIST_STORED] = lambda: "@@keys\n k8s:enc:aescbc:v1:k1: /registry/secrets/shop/db\n@@end\n"
    return f"--encryption-provider-config={keys}"


@pytest.mark.slow
def test_encryption_that_began_in_the_trial_is_listed_and_kept(operator, node, encrypting):
    node.server_flags = (encrypting,)

    shown = operator.type(*ROLLBACK, "--dry-run")
    operator.run(*ROLLBACK)

    assert (shown.code, f"+ {encrypting}" in shown.err) == (3, True)
    assert (operator.planes(), node.server_flags) == (AS_BEFORE, (encrypting,))


def test_old_settings_are_refused_if_they_cannot_decrypt_the_data(operator, node, encrypting):
    node.server_flags = (encrypting,)

    refused = operator.type(*ROLLBACK, "--old-settings")
    accepted = operator.type(*ROLLBACK, "--old-settings", "--accept", "undecryptable-data")

    assert (refused.code, refused.plan, "--keep-settings" in refused.err) == (20, None, True)
    assert accepted.plan


def test_encryption_flag_that_the_upgrade_dropped_comes_back_with_old_settings(operator, node, encrypting):
    node.copied_server_flags = (encrypting,)

    refused = operator.type(*ROLLBACK)
    operator.run(*ROLLBACK, "--old-settings")

    assert (refused.code, refused.plan, "--old-settings" in refused.err) == (20, None, True)
    assert (operator.planes(), node.server_flags) == (AS_BEFORE, (encrypting,))


def test_keys_that_cannot_be_checked_do_not_block_a_rollback(operator, node, encrypting):
    node.server_flags = (encrypting,)
    node.answers[LIST_STORED] = lambda: ""

    assert operator.type(*ROLLBACK).plan


@pytest.mark.parametrize(
    ("flag", "named"), [(f"{NEW_FLAG}=1", NEW_FLAG), ("--feature-gates=Old=true,kube:New=true", "New")]
)
def test_setting_that_the_older_version_does_not_know_is_refused(operator, node, flag, named):
    node.server_flags = (AUDIT, flag)

    refused = operator.type(*ROLLBACK)

    assert (refused.code, refused.plan) == (20, None)
    assert [line.strip() for line in refused.err.splitlines() if "kube-apiserver: " in line] == [
        f"| kube-apiserver: {named}"
    ]
    assert operator.type(*ROLLBACK, "--accept", "unknown-flags").plan
    assert "--accept UnknownFlags" in refused.err


@pytest.mark.slow
def test_with_the_api_server_down_the_user_chooses_the_settings(tmp_path, kubeconfig, capsys):
    operator = Operator(tmp_path / "site", capsys, planes=3)
    operator.run(*BEGIN)
    node = operator.site.machines["cp-2"]
    node.copied_server_flags, node.server_flags = (), (AUDIT,)
    node.gone(["kube-apiserver"], 0, 3600)

    plans = [operator.type(*ROLLBACK, *flags).plan for flags in ((), ("--keep-settings",), ("--old-settings",))]

    kept = [plan and {s.params.keep_settings for s in plan.steps() if s.action == "kubeadm.rollback"} for plan in plans]
    assert kept == [None, {True}, {False}]


def test_trial_is_rolled_back_without_kubeadms_backups(operator, node):
    node.server_flags, node.kept = (AUDIT,), []

    refused = operator.type(*ROLLBACK, "--old-settings")
    operator.run(*ROLLBACK)

    assert (refused.code, refused.plan) == (20, None)
    assert (operator.planes(), node.server_flags) == (AS_BEFORE, (AUDIT,))


def test_rollback_is_refused_up_front_without_kubectl(operator, node):
    node.answers[LAYOUT] = lambda: ""

    refused = operator.type(*ROLLBACK)

    assert (refused.code, refused.plan, "kubectl" in refused.err) == (20, None, True)
    assert operator.type(*ROLLBACK, "--accept", "missing-kubectl").plan
    assert operator.type(*ROLLBACK, "--accept", "MissingKubectl").plan
    assert "--accept MissingKubectl" in refused.err


def test_unknown_check_cannot_be_accepted(operator):
    assert operator.type(*ROLLBACK, "--accept", "everything").code == 2


def test_rollback_accepts_workloads_at_risk(operator, node):
    assert operator.type(*ROLLBACK, "--accept", "ApplicationsAtRisk=shop/db").plan


def interrupt_rollback(operator, *words, after):
    with pytest.raises(Crash):
        operator.run(*ROLLBACK, *words, life=At(after))
    operator.site.pass_time(120)


def test_undo_restores_the_trials_manifests(operator, node):
    node.server_flags = (AUDIT,)
    interrupt_rollback(operator, "--old-settings", after=("start", "cp-1", "1/cp-1/kubeadm.rollback"))
    assert (node.server, node.server_flags) == (OLD, ())

    operator.world.undo("run-2")

    assert (operator.planes(), node.server_flags) == (ON_TRIAL, (AUDIT,))


def test_undo_restores_manifests_packages_and_scheduling(operator):
    node = operator.site.machines["cp-1"]
    operator.run("apply", "--nodes", "cp-1")
    operator.site.addons = OLD
    node.kept = [("2026-11-23-10-00-00", dict.fromkeys(set(node.manifests) - {"etcd"}, OLD), False)]
    upgraded = operator.planes()
    interrupt_rollback(operator, "cp-1", after=("start", "cp-1", "0/cp-1/packages.downgrade:kubeadm"))
    assert (node.server, node.running, operator.site.nodes["cp-1"].unschedulable) == (OLD, OLD, True)

    operator.world.undo("run-2")

    assert (operator.planes(), operator.site.nodes["cp-1"].unschedulable) == (upgraded, False)
    assert (node.server, operator.site.rules.broken) == (NEW, [])


def test_rollback_and_its_undo_can_find_the_host_without_the_api(operator, node):
    operator.site.change_node("cp-1", addresses=(NodeAddress("InternalIP", node.address),))
    interrupt_rollback(operator, after=("start", "cp-1", "1/cp-1/kubeadm.rollback"))
    run = operator.world.read("run-2")

    release = plan_undo("run-2", run.plan, run.history)

    for plan in (run.plan, release):
        assert node.address in {step.with_typed_params(StepParams).params.address for step in plan.steps()}


def test_undo_is_refused_once_the_trial_has_ended(operator, node):
    interrupt_rollback(operator, after=("configure",))
    run = operator.world.read("run-2")

    with pytest.raises(Refused) as refused:
        plan_undo("run-2", run.plan, run.history)

    assert "orchestrator resume run-2" in refused.value.remedy
