"""Plans and findings for hosts that have no apt."""

from dataclasses import replace

import pytest

from orchestrator.cluster.facts.host import Disk, parse_host
from orchestrator.cluster.facts.packages import AvailablePackages, Package, parse_available
from orchestrator.commands.upgrade.kubeadm.plan import UpgradeNode
from orchestrator.commands.upgrade.preflight import all_checks
from orchestrator.commands.upgrade.rollback.plan import RollbackRequest, rollback
from orchestrator.engine.plan import Plan
from orchestrator.kube.versions import parse
from orchestrator.maintenance.kubeadm.packages.checks import unusable_repository
from orchestrator.maintenance.kubeadm.packages.files.facts import BinaryFile, ImageArchive
from orchestrator.maintenance.kubeadm.packages.staging_steps import StageFiles
from orchestrator.maintenance.preflight import Severity
from tests.fakes.situations import node, plane, situation, worker
from tests.fakes.world import FLAGS
from tests.unit.commands.upgrade.test_upgrade_plan import V137, plan

PROXY = ImageArchive(("registry.k8s.io/kube-proxy:v1.37.2",), "/proxy.tar", "ab")
SENT = StageFiles.Params(programs=(BinaryFile("kubelet", "v1.37.2", "/kubelet", "cd"),), images=(PROXY,))


def actions(made, name):
    return [step.action for step in made.steps() if step.node == name]


def findings(made, check):
    return [finding for finding in all_checks.findings(made) if finding.check == check]


def test_files_come_first_and_nodes_that_wait_get_the_images_of_addons():
    plain = {"uses_packages": False, "files": {V137.to: SENT}}
    nodes = [UpgradeNode("cp", control_plane=True, **plain), UpgradeNode("a", control_plane=False, **plain)]

    made = plan([*nodes, UpgradeNode("b", control_plane=False, selected=False, **plain)], V137)

    assert [[step.action for step in lane.steps] for lane in made.waves[0].lanes] == [
        ["etcd.snapshot", "files.stage", "packages.prefetch"], ["files.stage"], ["files.stage"],
    ]  # fmt: skip
    assert actions(made, "b") == ["files.stage"]
    assert "packages.repository" not in actions(made, "cp") + actions(made, "a")
    assert next(Plan.from_json(made.to_json()).steps_of(StageFiles.Params)).params.programs == SENT.programs


def test_a_rollback_without_packages_changes_no_repository():
    request = RollbackRequest(
        "r",
        "ann",
        ("cp",),
        FLAGS,
        None,
        "",
        takes_snapshot=False,
        etcd_version="",
        updates_kubeadm_config=False,
        uses_packages=False,
    )

    assert "packages.repository" not in actions(rollback("cp", parse("1.36.3"), None, request), "cp")


def test_a_host_reports_its_source_and_architecture():
    host = parse_host("w1", "@@architecture\n aarch64\n@@install-method files\n@@readonly /usr/bin/kubelet\n")

    assert (host.install_method, host.architecture, host.read_only_binaries) == (
        "files",
        "arm64",
        ("/usr/bin/kubelet",),
    )


def test_binaries_on_a_read_only_file_system_block_the_upgrade():
    made = situation(plane(), worker(install_method="files", packages={}, read_only_binaries=("/usr/bin/kubelet",)))

    assert [(f.severity, f.where) for f in findings(made, "ProgramsReadOnly")] == [(Severity.FORBIDDEN, "w1")]
    assert findings(made, "NotPackaged") == []


def test_images_that_the_files_have_are_not_pulled():
    made = replace(situation(plane(), worker()), needed_images={"cp1": ("a:1", "b:1")}, imported_images={"a:1"})

    assert [image for image in ("a:1", "b:1") if image in findings(made, "ImagesToPull")[0].text] == ["b:1"]


@pytest.mark.parametrize(("source", "managers"), [("dnf", ["dnf"]), ("files", [])])
def test_hint_for_a_full_disk_uses_the_hosts_package_manager(source, managers):
    made = situation(plane(), worker(install_method=source, disks={"/": Disk("/", 100, 1)}))

    assert [name for name in ("apt", "dnf") if name in findings(made, "DiskSpace")[0].remedy] == managers


def test_hints_for_dnf_hosts_use_dnf():
    host = worker(
        install_method="dnf",
        packages={"kubelet": Package("kubelet", "1.36.3-150500.1.1", held=False, fully_installed=False)},
    )
    made = situation(plane(), host)

    assert "dnf remove --duplicates" in findings(made, "UnfinishedPackages")[0].remedy
    assert "dnf" in findings(made, "NotPackaged")[0].remedy
    assert "dnf makecache" in unusable_repository(host, "1.37", AvailablePackages({}, "no"), Severity.ERROR).remedy


def test_old_containerd_is_upgraded_by_its_package_or_else_by_a_script():
    nodes = [node(name, container_runtime="containerd://1.6.20") for name in ("cp1", "w1")]

    made = situation(plane(), worker(containerd_package="containerd.io"), nodes=nodes)

    unpackaged, packaged = findings(made, "Containerd")
    assert unpackaged.remedy.endswith("node run cp1 -- ./SCRIPT")
    assert packaged.remedy.endswith("os-upgrade w1 --packages containerd.io")


def test_a_host_with_dnf_and_cgroup_v1_gets_the_command_for_its_boot_loader():
    made = situation(plane(), worker(install_method="dnf", cgroup="v1"))

    assert "grubby --update-kernel=ALL" in findings(made, "CgroupV1")[0].remedy


def test_missing_dnf_repository_is_recognized():
    said = "@@update 1\n   - Status code: 404 for http://a/repomd.xml\n Error: Failed to download metadata\n@@madison\n"

    assert parse_available(said).not_released
