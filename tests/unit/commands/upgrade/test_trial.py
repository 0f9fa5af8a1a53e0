"""What a trial allows, its findings, and its plans."""

from dataclasses import replace

import pytest

from orchestrator.cluster.facts.emulation import Trial, with_emulation
from orchestrator.cluster.facts.kubeadm import CONTROL_PLANE, KubeadmBackup, with_version
from orchestrator.commands.upgrade.kubeadm.plan import UpgradeNode
from orchestrator.commands.upgrade.options import TrialPhase, UpgradeOptions
from orchestrator.commands.upgrade.rollback.trial_plan import TrialRollback, rollback
from orchestrator.commands.upgrade.steps import UpgradeWithKubeadm, kubeadm_command
from orchestrator.commands.upgrade.trial import facts
from orchestrator.commands.upgrade.trial.facts import TrialRollbackNode
from orchestrator.commands.upgrade.trial.plan import FinishTrialMethod, TrialMethod
from orchestrator.errors import Refused
from orchestrator.kube.versions import Stage, parse
from orchestrator.maintenance.preflight import Finding, Severity
from tests.fakes.situations import CONFIGURATION, V135, V136, V137, at, plane, situation
from tests.fakes.upgrade_plans import upgrade
from tests.fakes.world import FLAGS

BEGIN, FINISH = TrialPhase.BEGIN, TrialPhase.FINISH
ON = Trial(parse("1.36"), None)
HOP = Stage(V137, workers=True)


def flagged(host, flag):
    manifests = {
        name: replace(m, text=m.text.replace("\n    image: ", f"\n    - {flag}\n    image: "))
        for name, m in host.manifests.items()
    }
    return replace(host, manifests=manifests)


def on_trial(name="cp1"):
    return flagged(at(plane(name), V137, kubelet=V136), "--emulated-version=1.36")


def copies(day, version, names=CONTROL_PLANE):
    return KubeadmBackup(f"/tmp/{day}", dict.fromkeys(names, parse(version)), "")


def outline(plan):
    return [f"{step.node} {step.id.split('/', 2)[2]}" for step in plan.steps()]


def planned(method, *nodes):
    return upgrade(nodes, [HOP], UpgradeOptions("u", "ann", FLAGS, None), method, trial_since=7.0)


def test_a_trial_is_found_in_the_configuration_or_in_a_manifest():
    assert facts.find_trial(CONFIGURATION, [plane()]) is None
    assert facts.find_trial(with_emulation(CONFIGURATION, "1.36", None), [plane()]) == ON
    assert facts.find_trial(CONFIGURATION, [plane(), on_trial("cp2")]) == ON


def test_the_target_is_the_next_minor_version_or_the_one_that_runs():
    assert facts.target(BEGIN, None, [plane()], "") == "1.37"
    assert facts.target(BEGIN, ON, [plane(), on_trial("cp2")], "") == "v1.37.2"
    assert facts.target(FINISH, ON, [on_trial()], "1.37.4") == "1.37.4"


@pytest.mark.parametrize(
    ("phase", "trial", "hosts", "to", "said"),
    [
        (FINISH, None, [plane()], "", "no trial"),
        (FINISH, ON, [plane()], "", "stopped before"),
        (FINISH, ON, [on_trial()], "1.38", "invalid --to"),
        (BEGIN, None, [at(plane(), parse("1.30.2"))], "", "emulate 1.30"),
        (BEGIN, None, [plane(), at(plane("cp2"), V137)], "", "cp2"),
    ],
)
def test_what_a_trial_cannot_do_is_refused(phase, trial, hosts, to, said):
    with pytest.raises(Refused, match=said):
        facts.target(phase, trial, hosts, to)


def test_a_trial_has_nothing_to_do_when_components_and_configuration_have_its_version():
    assert facts.remaining_path((HOP,), [on_trial()], with_version(CONFIGURATION, "v1.37.2")) == ()
    assert facts.remaining_path((HOP,), [on_trial()], CONFIGURATION) == (HOP,)
    with pytest.raises(Refused, match="too old"):
        facts.remaining_path((Stage(V136, workers=True), HOP), [plane()], CONFIGURATION)


@pytest.mark.parametrize(
    ("phase", "host", "checks"),
    [
        (BEGIN, plane(), ["EditedAddons", "EtcdVersion"]),
        (BEGIN, flagged(plane(), "--runtime-config=a/v1alpha1=true"), ["EditedAddons", "EtcdVersion", "AlphaInTrial"]),
        (BEGIN, flagged(plane(), "--runtime-config=a/v1alpha1=false,b/v1beta1"), ["EditedAddons", "EtcdVersion"]),
        (FINISH, on_trial(), ["SingleReplica", "EditedAddons", "EtcdVersion"]),
    ],
)
def test_findings_fit_what_the_command_changes(phase, host, checks):
    found = [Finding(check, Severity.ERROR, "", "", "") for check in ("SingleReplica", "EditedAddons", "EtcdVersion")]

    assert [f.check for f in facts.findings(phase, situation(host), found)] == checks


def test_rollback_uses_the_latest_backup_from_before_the_trial():
    kept = [copies(4, "1.37.1"), copies(3, "1.36.3", CONTROL_PLANE[1:]), copies(2, "1.36.3"), copies(1, "1.36.1")]

    back = facts.rollback_target(on_trial(), kept, ON.emulated)

    paths = ("/tmp/2/kube-apiserver.yaml", "/tmp/3/kube-controller-manager.yaml", "/tmp/3/kube-scheduler.yaml")
    assert (back.version, back.manifests) == (V136, paths)


def test_deleted_images_are_detected():
    images = frozenset(f"registry.k8s.io/{name}:v1.36.3" for name in CONTROL_PLANE)
    hosts = (replace(on_trial(), images=images), replace(on_trial(), images=frozenset()))

    assert [facts.rollback_target(host, [copies(1, "1.36.3")], ON.emulated).lacks_images for host in hosts] == [
        False,
        True,
    ]


@pytest.mark.parametrize(
    ("host", "said"),
    [(at(plane(), V137), "ended on cp1"), (replace(on_trial(), kubelet=V135), "/etc/kubernetes/tmp")],
)
def test_no_rollback_after_the_trial_or_if_nothing_shows_the_old_version(host, said):
    with pytest.raises(Refused, match=said):
        facts.rollback_target(host, [], ON.emulated)


def test_components_without_a_backup_get_the_version_of_the_others_or_the_kubelet():
    some = facts.rollback_target(on_trial(), [copies(1, "1.36.1", CONTROL_PLANE[:2])], ON.emulated)
    none = facts.rollback_target(on_trial(), [], ON.emulated)

    assert (some.version, some.without_backup) == (parse("1.36.1"), CONTROL_PLANE[2:])
    assert (none.version, none.without_backup) == (V136, CONTROL_PLANE)


def test_kubeadm_keeps_etcd_kubelets_and_addons_back_in_a_trial():
    plan = planned(
        TrialMethod, UpgradeNode("a", control_plane=True, etcd_leader=True), UpgradeNode("b", control_plane=True)
    )

    first, second = (" ".join(kubeadm_command(step)) for step in plan.steps_of(UpgradeWithKubeadm.Params))
    skipped = "kubelet-config,addon,post-upgrade"
    assert f"upgrade apply --yes --etcd-upgrade=false --skip-phases=upload-config/kubelet,{skipped} v1.37.2" in first
    assert f"upgrade node --etcd-upgrade=false --skip-phases={skipped}" in second
    assert outline(plan)[:6] == [
        "b etcd.snapshot", "b packages.prefetch", "a packages.prefetch", "b trial.options", "a trial.options",
        "b kubeadm.emulate",
    ]  # fmt: skip


def test_finish_leaves_the_addons_to_the_last_control_plane_that_has_work():
    nodes = (
        UpgradeNode("a", control_plane=True),
        UpgradeNode("b", control_plane=True),
        UpgradeNode("c", control_plane=True, installed_version=V137),
        UpgradeNode("w", control_plane=False),
    )

    steps = planned(FinishTrialMethod, *nodes).steps_of(UpgradeWithKubeadm.Params)

    assert {s.node: ("--skip-phases=addon" in s.params.options, s.params.emulated) for s in steps} == {
        "a": (True, ""), "b": (False, ""), "c": (False, ""), "w": (False, None),
    }  # fmt: skip


def test_a_rollback_needs_a_repository_only_at_its_end_or_for_missing_images():
    returning = (
        TrialRollbackNode("a", V136, ("/tmp/1/kube-apiserver.yaml",), lacks_images=True),
        TrialRollbackNode("b", V136, (), packages=False),
    )
    request = TrialRollback("back", ("a", "b"), returning, snapshot_node="b", ends_trial=True)

    assert outline(rollback(request)) == [
        "a packages.prefetch", "b etcd.snapshot", "a kubeadm.rollback", "a cluster.gate:back", "a kubeadm.settings",
        "a packages.repository", "a packages.downgrade", "a trial.options", "a host.tidy", "b packages.downgrade",
        "b trial.options", "b host.tidy",
    ]  # fmt: skip
    assert "a kubeadm.settings" not in outline(rollback(replace(request, ends_trial=False)))


def test_trial_in_progress_forbids_another_upgrade():
    finding = facts.in_progress(ON)

    assert (finding.check, finding.severity) == ("TrialOn", Severity.FORBIDDEN)
