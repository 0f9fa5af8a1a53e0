"""What a host reports about its packages, from captured output."""

from dataclasses import replace

import pytest

from lab.installation import CHECKOUT
from orchestrator.cluster.facts import packages
from orchestrator.errors import FactUnreadable
from orchestrator.kube.versions import parse

FACTS = CHECKOUT / "tests/facts/apt"


def captured(name):
    return (FACTS / name).read_text()


def test_installed_packages_have_version_and_hold():
    found = packages.parse_installed(captured("installed.1.36.txt"))

    assert {name: str(found[name].version) for name in packages.KUBERNETES_BINARIES} == dict.fromkeys(
        packages.KUBERNETES_BINARIES, "v1.36.3-1.1"
    )
    assert all(found[name].held and found[name].fully_installed for name in packages.KUBERNETES_BINARIES)
    assert not found["containerd"].held


@pytest.mark.parametrize("state", ["install ok half-installed", "hold ok unpacked", "install reinstreq installed"])
def test_a_package_that_is_half_installed_is_not_whole(state):
    found = packages.parse_installed(f"kubelet\t1.36.3-1.1\t{state}\n")

    assert not found["kubelet"].fully_installed


def test_what_is_offered_has_the_newest_revision_of_each_version():
    two = captured("offered.1.37.txt") + "   kubeadm | 1.37.1-2.1 | x\n   kubeadm | 1.37.1-1.1 | x\n"

    found = packages.parse_offered(two)

    assert found == {parse("1.37.2"): "1.37.2-1.1", parse("1.37.1"): "1.37.1-2.1"}


@pytest.mark.parametrize("line", ["kubelet 1.36", "kubelet\t1\tok", "E: no such thing"])
def test_malformed_dpkg_output_is_an_error(line):
    with pytest.raises(FactUnreadable, match="dpkg-query printed"):
        packages.parse_installed(line)


@pytest.mark.parametrize("line", ["N: Unable to locate package", " kubeadm | none | x"])
def test_malformed_apt_output_is_an_error(line):
    with pytest.raises(FactUnreadable, match="madison printed"):
        packages.parse_offered(line)


@pytest.mark.parametrize("state", ["unknown ok not-installed", "hold ok not-installed", "deinstall ok config-files"])
def test_a_package_that_was_removed_is_not_there(state):
    assert packages.parse_installed(f"kubernetes-cni\t\t{state}\n") == {}


def test_pre_release_uses_apts_notation():
    found = packages.parse_offered("   kubeadm | 1.38.0~rc.1-1.1 | x\n   kubeadm | 1.38.0~beta.0-1.1 | x\n")

    assert [str(replace(version, vendor="")) for version in found] == ["v1.38.0-rc.1", "v1.38.0-beta.0"]
    assert packages.pattern(parse("v1.38.0-rc.1")) == "1.38.0~rc.1-*"
    assert packages.pattern(parse("v1.37.2")) == "1.37.2-*"
