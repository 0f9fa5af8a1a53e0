"""A bare machine next to a cluster has what `node add` expects; nodes have system packages that can be upgraded."""

import pytest

from lab import state
from tests.lab.real import NAME, WORKER, WORKER2, lab

pytestmark = [pytest.mark.lab, pytest.mark.lab_full]
BARE = f"{NAME}-bare"
PROGRAMS = "containerd runc kubeadm kubelet kubectl"


@pytest.fixture(scope="module")
def bare(real):
    """A machine next to the shared cluster."""
    lab("machine", "add", BARE, "--cluster", NAME)
    yield BARE
    lab("machine", "remove", BARE)


@pytest.fixture
def older(real):
    """A worker with the older packages."""
    lab("packages", WORKER, "older")
    yield WORKER
    real.ssh(
        WORKER,
        "apt-get purge -y lab-plain lab-kernel lab-security; rm /etc/apt/sources.list.d/lab.list; apt-get update",
    )


def upgradable(real, node):
    """Package -> what apt says of its newer version."""
    simulated = real.ssh(node, "apt-get update -q > /dev/null; apt-get upgrade -s")
    return {line.split()[1]: line for line in simulated.splitlines() if line.startswith("Inst ")}


def test_a_machine_has_neither_kubernetes_nor_a_runtime_and_apt_offers_both(real, bare):
    programs = real.ssh(bare, f"for name in {PROGRAMS}; do command -v $name || true; done")
    settings = real.ssh(bare, "find /etc/cni /etc/kubernetes -type f 2> /dev/null || true")
    offered = real.ssh(bare, "apt-get install -s -y kubeadm kubelet kubectl containerd containernetworking-plugins")

    assert (programs, settings) == ("", "")
    installed = {line.split()[1] for line in offered.splitlines() if line.startswith("Inst ")}
    assert installed == {*PROGRAMS.split(), "containernetworking-plugins"}


def test_a_machine_keeps_its_address_and_is_bare_after_a_power_cut(real, bare):
    look = (
        "ip -4 -o address show eth0 | cut -d ' ' -f 7; cat /etc/ssh/ssh_host_*_key.pub; command -v containerd || true"
    )
    before = real.ssh(bare, look)

    lab("power", bare, "cycle")

    assert real.ssh(bare, look) == before


def test_nodes_have_a_route_to_the_pods_of_a_machine_as_long_as_it_exists(real, bare):
    last = next(host for host in state.load(NAME).machines() if host.name == bare).address.rpartition(".")[2]

    assert f"198.19.{last}.0/24 via " in real.ssh(WORKER2, "ip route")


def test_apt_upgrades_the_older_packages_and_identifies_security_updates(real, older):
    found = upgradable(real, older)

    lab("packages", older, "newer")

    assert found.keys() == {"containerd", "lab-kernel", "lab-plain", "lab-security"}
    assert [name for name, line in found.items() if "-Security" in line] == ["lab-security"]
    assert "lab-kernel" in real.ssh(older, "cat /run/reboot-required.pkgs")
    assert upgradable(real, older) == {}
