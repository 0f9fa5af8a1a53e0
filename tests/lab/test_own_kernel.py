"""A worker with a kernel, a bootloader and a /boot of its own: real reboots, and a kernel that does not fit."""

from pathlib import Path

import pytest

from lab import cluster, versions
from lab.state import Shape
from lab.vm import VirtualMachine
from tests.lab.real import Place, lab, pod, serving
from tests.lab.upgrading import own_cluster

pytestmark = [pytest.mark.lab, pytest.mark.lab_full]
NAME = "kernel"
VM = f"{NAME}-vm"
UPGRADE = ("os-upgrade", VM, "--yes", "--ssh")
#: Under emulation, a reboot takes minutes.
RETRY_TIMEOUT_S = 1800


@pytest.fixture(scope="module")
def site(tmp_path_factory):
    """A control plane, and a virtual machine as its only worker. Neither QEMU nor its port outlive the cluster."""
    home = tmp_path_factory.mktemp(NAME)
    with own_cluster(NAME, home, shape=Shape(1, 0), version=versions.DEFAULT, offered=versions.USUAL) as made:
        lab("machine", "add", VM, "--cluster", NAME, "--vm")
        port = VirtualMachine(*cluster.find_node(VM)).port
        yield made
    assert not Path("/sys/class/net", port).exists()


@pytest.fixture
def operator(site, tmp_path):
    """Somebody with no runs yet."""
    return site.operator(tmp_path / "operator")


def kernel(site):
    return site.real.node(VM)["status"]["nodeInfo"]["kernelVersion"]


def in_service(site):
    return site.real.ready(VM) == "True" and not site.real.node(VM)["spec"].get("unschedulable")


def test_the_worker_has_cgroup_v2_and_runs_a_pod_that_other_nodes_reach(site):
    place = Place(site.real, "default")

    place.create(pod("here", serving("here"), node=VM), pod("there", serving("there"), node=site.plane))
    try:
        place.until_ready(2)
        answer = place.fetched("there", place.pods()["here"]["status"]["podIP"])
    finally:
        place.clear()

    assert answer == "here\n"
    assert site.real.ssh(VM, "stat --file-system --format=%T /sys/fs/cgroup") == "cgroup2fs\n"
    assert in_service(site)


def test_a_reboot_takes_the_worker_out_and_brings_it_back(site, operator):
    boot, before = site.real.boot_id(VM), kernel(site)

    operator("reboot", VM, "--yes", "--ssh", timeout_s=RETRY_TIMEOUT_S)

    assert site.real.boot_id(VM) != boot
    assert kernel(site) == before
    assert in_service(site)


def test_a_kernel_that_does_not_fit_into_boot_is_refused_before_the_cordon(site, operator):
    boot = site.real.boot_id(VM)
    site.real.ssh(VM, "fallocate --length $(($(df --output=avail /boot | tail -n 1) - 1024))K /boot/filler")

    try:
        said = " ".join(operator(*UPGRADE, code=20, timeout_s=RETRY_TIMEOUT_S).stderr.split())
    finally:
        site.real.ssh(VM, "rm /boot/filler")

    assert "/boot" in said
    assert "cordon" not in said
    assert site.real.boot_id(VM) == boot
    assert in_service(site)
