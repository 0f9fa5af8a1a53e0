"""A control plane node with its own kernel. Each class is a suite, and gets a cluster of its own.

QEMU emulates its CPUs, so it is much slower than a Raspberry Pi. Every command runs with its default timeouts.
"""

from pathlib import Path

import pytest

from lab import network
from lab.vm import VirtualMachine
from tests.lab import certifying
from tests.lab.exercises import Exercises, boot_ids, cordoned, course_cluster
from tests.lab.real import Place, pod, service, serving, until
from tests.lab.upgrading import RETRY_TIMEOUT_S

pytestmark = [pytest.mark.lab, pytest.mark.lab_full]
FILL_BOOT = "fallocate --length $(($(df --output=avail /boot | tail -n 1) - 1024))K /boot/filler"


@pytest.fixture(scope="class")
def site(tmp_path_factory):
    """Neither QEMU nor its port outlive the cluster."""
    with course_cluster(tmp_path_factory, own_kernel=True) as made:
        port = VirtualMachine(made.real.cluster, made.real.cluster.nodes()[0]).port
        made.command.timeout_s = RETRY_TIMEOUT_S
        yield made
    assert not Path("/sys/class/net", port).exists()


def node_info(site):
    return site.real.node(site.plane)["status"]["nodeInfo"]


class TestEmulatedExercises(Exercises):
    """They need a fast machine. On a slow one, kubeadm and the API server run into their own timeouts."""

    def test_certificates_are_renewed(self, site):
        certifying.renew_and_check(site)


class TestKernelUpdates:
    def test_a_kernel_that_does_not_fit_into_boot_is_refused_before_the_cordon(self, site):
        before = boot_ids(site)
        site.access.ssh(site.plane, FILL_BOOT)

        try:
            refused = site.command("os-upgrade", site.plane, "--yes", code=20)
        finally:
            site.access.ssh(site.plane, "rm /boot/filler")

        assert "/boot" in refused.stderr
        assert "cordon" not in refused.stderr
        assert (boot_ids(site), cordoned(site)) == (before, [])

    def test_an_os_update_boots_the_new_kernel(self, site):
        old_kernel = node_info(site)["kernelVersion"]

        site.command("os-upgrade", site.plane, "--yes")

        assert node_info(site)["kernelVersion"] != old_kernel
        assert (cordoned(site), site.real.ready(site.plane)) == ([], "True")

    def test_a_reboot_restarts_only_that_node(self, site):
        before = boot_ids(site)

        site.command("reboot", site.plane, "--yes")

        assert [node for node, boot_id in boot_ids(site).items() if boot_id != before[node]] == [site.plane]
        assert (cordoned(site), site.real.ready(site.plane)) == ([], "True")

    def test_the_cluster_still_has_its_traits(self, site):
        [worker], place = site.workers, Place(site.real, "default")
        ipv6_service = service("there")
        ipv6_service["spec"]["ipFamilies"] = ["IPv6"]

        place.create(pod("here", serving("here"), node=site.plane), pod("there", serving("there"), node=worker))
        place.create(ipv6_service)
        address = place.read("service", "there")["spec"]["clusterIP"]

        until("the IPv6 Service to answer", lambda: place.fetched("here", f"[{address}]") == "there\n")
        assert address.startswith(network.RANGE_6.partition("::")[0])
        assert site.access.ssh(site.plane, "stat --file-system --format=%T /sys/fs/cgroup") == "cgroup2fs\n"
        assert node_info(site)["containerRuntimeVersion"].startswith("containerd://2.")
        assert "table ip6 kube-proxy" in site.access.ssh(site.plane, "nft list tables")
