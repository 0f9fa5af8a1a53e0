"""The local node is accessed without SSH, and no other node is mistaken for it."""

import platform

import pytest

from orchestrator.kube.model import Node, NodeAddress
from orchestrator.transport.local import can_run_locally, is_this_machine, login_transport
from tests.fakes.hosts import machine

BOOT = "0a1b2c3d-0000-4000-8000-000000000001"


@pytest.fixture
def system(tmp_path):
    """The files of a system with a kubelet."""
    (tmp_path / "var/lib/kubelet").mkdir(parents=True)
    boot = tmp_path / "proc/sys/kernel/random/boot_id"
    boot.parent.mkdir(parents=True)
    boot.write_text(f"{BOOT}\n")
    return tmp_path


def node(*addresses, name="cp-1", boot_id=BOOT):
    kinds = ("InternalIP", "ExternalIP", "Hostname")
    listed = tuple(map(NodeAddress, kinds, addresses, strict=False))
    return Node(name, "", "", unschedulable=False, ready=True, addresses=listed, boot_id=boot_id)


@pytest.mark.parametrize("addresses", [("127.0.0.1",), ("198.18.255.250", "127.0.0.1", "cp-1")])
def test_a_node_with_an_address_and_the_boot_of_this_machine_is_this_machine(system, addresses):
    assert is_this_machine(node(*addresses), root=system)


def test_same_address_or_same_kernel_alone_is_not_this_machine(system):
    assert not is_this_machine(node("127.0.0.1", boot_id="another"), root=system)
    assert not is_this_machine(node("198.18.255.250"), root=system)
    assert not is_this_machine(node("cp-1"), root=system)
    assert not is_this_machine(node(), root=system)


def test_a_container_that_shares_the_nodes_network_is_not_the_node(system):
    (system / "var/lib/kubelet").rmdir()

    assert not is_this_machine(node("127.0.0.1"), root=system)


def test_while_the_api_is_down_a_node_is_known_by_its_name(system):
    assert is_this_machine(node("127.0.0.1", name=platform.node().lower(), boot_id=""), root=system)
    assert not is_this_machine(node("127.0.0.1", name="cp-2", boot_id=""), root=system)


def test_after_a_boot_a_node_is_known_by_its_name_until_its_kubelet_reports(system):
    assert is_this_machine(node("127.0.0.1", name=platform.node().lower(), boot_id="before"), root=system)


@pytest.mark.parametrize(
    ("root", "ssh", "attended", "sudo", "here"),
    [
        (True, True, False, False, True),
        (False, False, True, False, True),
        (False, False, False, True, True),
        (False, False, False, False, False),
        (False, True, True, True, False),
    ],
)
def test_user_who_cannot_become_root_locally_uses_ssh(root, ssh, attended, sudo, here):
    assert can_run_locally(is_root=root, prefers_ssh=ssh, can_prompt=attended, has_sudo=lambda: sudo) is here


def test_commands_have_the_environment_of_a_login_and_not_that_of_the_operators_shell(monkeypatch):
    for name in ("KUBECONFIG", "AWS_SECRET_ACCESS_KEY", "VIRTUAL_ENV", "https_proxy", "NO_PROXY"):
        monkeypatch.setenv(name, f"its {name}")
    monkeypatch.setenv("PATH", "/venv/bin:/usr/bin:/bin")

    text = machine(login_transport()).run(["env"], timeout_s=30.0, sudo=False).text

    assert "its https_proxy" in text
    assert "its NO_PROXY" in text
    assert not [word for word in ("KUBECONFIG", "AWS_", "VIRTUAL_ENV", "/venv") if word in text]
