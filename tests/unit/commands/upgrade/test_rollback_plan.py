"""The plan that rolls back one control plane node."""

from dataclasses import replace

import pytest

from orchestrator.commands.upgrade.rollback.kubeadm_backups import RollbackTarget
from orchestrator.commands.upgrade.rollback.kubelet_steps import RestoreKubeletConfig
from orchestrator.commands.upgrade.rollback.original_steps import Overwritten, RestoreKubeletFiles
from orchestrator.commands.upgrade.rollback.plan import RollbackRequest, rollback, with_upgrade_cleanup
from orchestrator.commands.upgrade.rollback.steps import DowngradePackages
from orchestrator.commands.upgrade.rollback.undo import undo
from orchestrator.commands.upgrade.rollback_hints import rollback_hint
from orchestrator.engine.plan import Lane, Plan, PlanBuilder, Wave
from orchestrator.errors import ApiUnreachable, CommandTimedOut, GoalNotReached, LeaseLost, Refused
from orchestrator.kube.versions import parse
from orchestrator.maintenance.kubeadm.edits.put_back_steps import PutBackEdits
from orchestrator.maintenance.run_steps import TidyHost
from tests.fakes import steps
from tests.fakes.site_world import SiteWorld
from tests.fakes.world import FLAGS

OLD = parse("1.36.3")
FILES = {
    "kube-scheduler": "/etc/kubernetes/tmp/kubeadm-backup-manifests-2/kube-scheduler.yaml",
    "kube-apiserver": "/etc/kubernetes/tmp/kubeadm-backup-manifests-1/kube-apiserver.yaml",
}
KEPT = RollbackTarget(OLD, FILES, None, "")


def plan(kept=KEPT, **changes):
    wish = {
        "name": "back-1",
        "owner": "ann@laptop",
        "control_planes": ("cp-1", "cp-2"),
        "drain_params": FLAGS,
        "drain_timeout_s": 60.0,
        "etcd_data_copy": "",
        "takes_snapshot": True,
        "etcd_version": "v3.6.8",
        "updates_kubeadm_config": True,
    }
    return rollback("cp-1", OLD, kept, RollbackRequest(**{**wish, **changes}))


def actions(found):
    return [step.action for step in found.steps()]


def test_the_kubelet_goes_first_then_static_pods_then_kubeadm():
    """A kubelet is never newer than its API server."""
    found = plan()

    packages = [step.params.packages for step in found.steps() if step.action == "packages.downgrade"]
    order = actions(found)
    assert packages == [("kubelet", "kubectl"), ("kubeadm",)]
    assert order.index("node.drain") < order.index("packages.downgrade") < order.index("kubeadm.rollback")
    assert order.index("kubeadm.rollback") < order.index("cluster.gate") < order.index("node.return")


def test_a_snapshot_comes_before_everything_where_etcd_answers():
    assert actions(plan())[0] == "etcd.snapshot"
    assert "etcd.snapshot" not in actions(plan(takes_snapshot=False))


@pytest.mark.parametrize(("changes", "missing"), [({"updates_kubeadm_config": False}, "kubeadm.settings")])
def test_what_is_not_asked_for_is_left_out(changes, missing):
    assert missing in actions(plan())
    assert missing not in actions(plan(**changes))


def test_manifests_that_kubeadm_restored_are_left_alone():
    assert "kubeadm.rollback" not in actions(plan(kept=None))


def test_the_copy_of_the_data_is_named_in_the_plan():
    [step] = [
        s
        for s in plan(etcd_data_copy="/etc/kubernetes/tmp/kubeadm-backup-etcd-1/etcd").steps()
        if getattr(s.params, "etcd_data_copy", None)
    ]

    assert (step.params.etcd_data_copy, step.params.manifests) == (
        "/etc/kubernetes/tmp/kubeadm-backup-etcd-1/etcd",
        (FILES["kube-apiserver"], FILES["kube-scheduler"]),
    )


def test_ids_are_unique_and_the_node_returns_as_its_cordon_found_it():
    steps = list(plan().steps())

    assert len({step.id for step in steps}) == len(steps)
    [back] = [step for step in steps if step.action == "node.return"]
    assert back.params.cordon_step_id in {step.id for step in steps if step.action == "node.cordon"}


def test_without_an_api_server_nothing_is_asked_of_it_before_its_static_pods_are_back():
    found = plan(api_down=True)

    order = actions(found)
    assert not {name for name in order if name.startswith("node.")}
    assert order.index("kubeadm.rollback") < order.index("cluster.gate") < order.index("kubeadm.settings")
    assert all(step.params.without_api for step in found.steps())


UPGRADE = steps.step("kubeadm.upgrade", control_planes=["cp-1"])


def upgrading(step=UPGRADE):
    return Plan("upgrade", "upgrade to v1.37.2", (Wave((Lane(step.node, (step,)),)),))


def lost(*, api_was_down=True):
    err = LeaseLost("in vain", remedy="look")
    err.api_was_down = api_was_down
    return err


@pytest.mark.parametrize("err", [lost(), ApiUnreachable("no answer", remedy="wait")])
def test_losing_the_only_api_server_suggests_a_rollback(err):
    assert rollback_hint(upgrading(), {UPGRADE.id: {}}, err).endswith("orchestrator upgrade rollback cp-1")


@pytest.mark.parametrize(
    ("found", "previous", "err"),
    [
        (upgrading(), {}, lost()),
        (upgrading(), {UPGRADE.id: {}}, CommandTimedOut("still running", remedy="look")),
        (upgrading(), {UPGRADE.id: {}}, lost(api_was_down=False)),
        (upgrading(replace(UPGRADE, node="node-1")), {UPGRADE.id: {}}, lost()),
        (
            upgrading(steps.step("kubeadm.upgrade", control_planes=["cp-1", "cp-2"])),
            {UPGRADE.id: {}},
            lost(),
        ),
    ],
    ids=["not begun", "another end", "somebody took it", "a worker", "others serve"],
)
def test_other_failures_do_not_suggest_a_rollback(found, previous, err):
    assert rollback_hint(found, previous, err) == ""


@pytest.mark.parametrize("nodes", [{"cp-1"}, {"cp-1", "node-1"}])
def test_unhealthy_cluster_suggests_the_rollback_of_the_whole_upgrade(tmp_path, nodes):
    upgrade = SiteWorld(tmp_path).upgrade("1.37.2")
    previous = {step.id: {} for step in upgrade.steps() if step.node in nodes}

    assert "the upgrade: orchestrator upgrade rollback" in rollback_hint(
        upgrade, previous, GoalNotReached("", remedy="x")
    )


def test_half_finished_trial_only_suggests_the_guide():
    finish = steps.step("kubeadm.upgrade", control_planes=["cp-1"], emulated="")

    assert rollback_hint(upgrading(finish), {finish.id: {}}, GoalNotReached("", remedy="x")).endswith("help rollback")


def test_node_whose_kubelet_is_down_is_cordoned_but_not_drained():
    assert {name for name in actions(plan(kubelet_down=True)) if name.startswith("node.")} == {
        "node.cordon",
        "node.return",
    }


def test_undo_restores_the_kubelet_files_that_were_replaced():
    build = PlanBuilder(plan="back-1")
    build.add("node-1", RestoreKubeletConfig.Params(copies="/originals"), 60)
    build.add("node-2", RestoreKubeletConfig.Params(copies="/originals"), 60)

    [step] = release(build.plan("rollback", ""), RestoreKubeletConfig.name).steps()

    assert (step.node, step.params.copies) == ("node-1", "/etc/kubernetes/tmp/rollback-back-1/files")


def test_missing_images_are_pulled_before_the_node_is_cordoned():
    assert actions(plan(pulls_images=True))[1:3] == ["packages.prefetch", "node.cordon"]


BEFORE = {
    "node.cordon": {"unschedulable": False},
    "packages.repository": {"sources": {"kubernetes.list": ["1.37"]}},
    "packages.downgrade": {"installed": {"kubelet": "v1.37.2", "kubeadm": "v1.37.2"}},
    "kubeadm.rollback": {"manifests": {"kube-apiserver": "v1.37.2"}, "components": {"kube-apiserver": "v1.37.2"}},
}


def release(made, last, before=BEFORE):
    """Plan the undo of a run that began every step up to the action `last`."""
    begun = list(made.steps())[: actions(made).index(last) + 1]
    return undo("run-1", made, {step.id: before.get(step.action, {}) for step in begun})


def test_undo_reverts_the_last_change_first():
    released = release(plan(), "cluster.gate")

    assert [step.id.split("/")[2] for step in released.steps() if step.action != "host.tidy"] == [
        "kubeadm.reinstate",
        "cluster.gate:reinstated",
        "packages.repository",
        "packages.downgrade:kubeadm",
        "packages.downgrade:kubelet",
        "node.restore_scheduling",
    ]
    assert list(released.steps())[-1].params.only_if == "0/cp-1/kubeadm.reinstate"


def test_undo_does_not_wait_for_an_api_server_that_was_already_down():
    before = BEFORE | {"kubeadm.rollback": {"manifests": {"kube-apiserver": "v1.37.2"}, "components": {}}}

    assert "cluster.gate" not in actions(release(plan(api_down=True), "kubeadm.rollback", before))


def test_undo_before_any_host_change_only_uncordons():
    assert actions(release(plan(), "node.drain")) == ["node.restore_scheduling"]


@pytest.mark.parametrize(
    ("changes", "last"), [({"etcd_data_copy": "/copy"}, "kubeadm.rollback"), ({}, "kubeadm.settings")]
)
def test_undo_is_refused_after_an_irreversible_step(changes, last):
    with pytest.raises(Refused) as refused:
        release(plan(**changes), last)

    assert "orchestrator uncordon cp-1" in refused.value.remedy


def test_undo_of_a_finished_rollback_suggests_a_new_upgrade():
    with pytest.raises(Refused) as refused:
        release(plan(), "host.tidy")

    assert refused.value.remedy.endswith("orchestrator upgrade plan")


def test_only_the_rollback_of_a_trial_deletes_the_trials_options():
    assert "trial.options" in [step.action for step in plan(api_down=True, ends_trial=True).steps()]
    assert "trial.options" not in [step.action for step in plan(api_down=True).steps()]


@pytest.mark.parametrize(("hosts", "cleaned"), [(["cp-1", "node-1"], [("cp-1", "upgrade-1")]), (["node-1"], [])])
def test_files_of_an_unfinished_upgrade_are_only_removed_from_the_node_that_is_rolled_back(hosts, cleaned):
    upgrade = PlanBuilder(plan="upgrade-1")
    upgrade.wave(*([upgrade.step(host, TidyHost.Params(), 60)] for host in hosts))
    own_steps = list(plan().steps())

    steps = list(with_upgrade_cleanup(plan(), upgrade.plan("upgrade", "upgrade")).steps())

    assert [(step.node, step.params.plan) for step in steps[len(own_steps) :]] == cleaned


def test_overwritten_settings_return_before_the_kubelet_restarts_and_objects_once_the_api_is_healthy():
    overwritten = Overwritten(RestoreKubeletFiles.Params(directory="/d"), PutBackEdits.Params(edits=(), directory="/d"))

    actions = [step.action for step in plan(overwritten=overwritten).steps()]

    assert actions[actions.index(RestoreKubeletFiles.name) + 1] == DowngradePackages.name
    assert actions[actions.index(PutBackEdits.name) - 1] == "cluster.gate"
