"""Which saved files a worker returns to, and the plan for a worker without packages."""

import pytest

from orchestrator.commands.upgrade.rollback.cluster_plan import ClusterRollback, KubeletRollback, rollback
from orchestrator.commands.upgrade.rollback.history import copy_before, last_upgrade_versions
from orchestrator.kube.versions import parse
from orchestrator.maintenance.kubeadm.edits.unplanned import ComparedState
from orchestrator.maintenance.rolling.plan import MaintenanceOptions
from tests.fakes.world import FLAGS

OLD, NEW = "v1.36.3", "v1.37.2"


def copies(*saved):
    """Each copy has the version of its upgrade, of the kubelet and of kubeadm. The newest comes first."""
    return {
        f"/originals/upgrade-{9 - age}-{to}": ComparedState(versions={"kubelet": kubelet, "kubeadm": kubeadm})
        for age, (to, kubelet, kubeadm) in enumerate(saved)
    }


@pytest.mark.parametrize(
    ("saved", "chosen"),
    [
        ([(NEW, OLD, OLD), (OLD, "v1.35.4", "v1.35.4")], 0),
        ([(NEW, NEW, NEW), (NEW, OLD, NEW), (NEW, OLD, OLD)], 2),
        ([(NEW, OLD, "v1.37.1"), ("v1.37.1", OLD, OLD)], 1),
        ([(NEW, OLD, NEW)], 0),
    ],
    ids=["two upgrades", "repeated runs", "retried with another patch", "kubeadm was installed by hand"],
)
def test_copy_is_the_last_one_that_kubeadm_had_not_touched(saved, chosen):
    found = copies(*saved)

    assert copy_before(parse(NEW), found) == (list(found)[chosen], parse(OLD))


def test_copy_of_an_earlier_upgrade_is_not_used_after_a_manual_one():
    """system-upgrade-controller#212: a downgrade by several minor versions left the node unusable."""
    assert copy_before(parse(NEW), copies((OLD, "v1.33.4", "v1.33.4"))) is None


def test_last_upgrade_has_all_versions_on_its_path():
    directories = ["/o/upgrade-1-v1.35.4", "/o/upgrade-2-v1.38.0-rc.0", f"/o/upgrade-2-{NEW}"]

    assert [str(version) for version in last_upgrade_versions(directories, [])] == [NEW, "v1.38.0-rc.0"]


def test_worker_without_packages_needs_no_repository():
    worker = KubeletRollback("node-1", parse(OLD), changes_kubelet=True, uses_packages=False, originals="/o")
    options = MaintenanceOptions("back-1", "ann@laptop", FLAGS, 60.0)

    plan = rollback(ClusterRollback(upgraded_to=parse(NEW), workers=(worker,)), options)

    assert [step.id.split("/")[2] for step in plan.steps()] == [
        *("cluster.note", "node.cordon", "node.drain", "kubelet.restore_files"),
        *("packages.downgrade:kubelet", "packages.downgrade:kubeadm", "cluster.gate:back", "node.probe"),
        *("node.return", "cluster.gate:settled", "host.tidy"),
    ]
