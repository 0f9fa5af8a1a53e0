"""Bare machines next to a cluster, and the packages that nodes can upgrade."""

import subprocess

import pytest

from lab import cache, cluster, images, machine, podnetwork, ssh, state, systempackages
from lab.errors import LabError
from lab.state import Cluster, Node
from lab.vm import VirtualMachine


@pytest.fixture(autouse=True)
def home(tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path))


@pytest.fixture
def lab():
    """A cluster on record, with ssh to its nodes, and the pod ranges of these."""
    cache.artifact("ssh-key", ["ssh.py"], lambda out: (out / "id_ed25519.pub").write_text("ssh-ed25519 KEY\n"))
    made = Cluster("lab", "1+1", "1.36.3", ("1.36.3",), "node:1", 3, status="up").save()
    ssh.write(made, {"lab-worker": "ssh-ed25519 AAAA root@x\n"})
    (made.directory / cluster.POD_RANGES).write_text('{"lab-control-plane": "198.19.0.0/24"}')
    return made


def is_shell(script):
    return subprocess.run(["sh", "-n"], input=script, text=True, check=False).returncode == 0


def test_machines_get_addresses_that_are_free_and_are_found_by_name(lab):
    first = lab.free_address()
    lab.save_machines([Node("one", "machine", first)])

    second = lab.free_address()

    assert (first, second) == ("198.18.3.64", "198.18.3.65")
    assert cluster.find_node("one") == (state.load("lab"), Node("one", "machine", first))


def test_a_machines_pods_have_their_route_before_it_joins(lab):
    lab.save_machines([Node("one", "machine", "198.18.3.64")])

    routes = podnetwork.routes(lab, lab.nodes()[0], machine._ranges(lab))

    assert "ip route replace 198.19.64.0/24 via 198.18.3.64" in routes.splitlines()


def test_ssh_knows_a_machine_until_it_is_removed(lab):
    config, known = ssh.config(lab).read_text(), ssh.known_hosts(lab).read_text()
    one = Node("one", "machine", "198.18.3.64")

    ssh.add(lab, one, "ssh-ed25519 BBBB root@one\n")
    added = ssh.config(lab).read_text(), ssh.known_hosts(lab).read_text()
    ssh.forget(lab, one)

    assert added == (
        f"Host one 198.18.3.64\n  HostName 198.18.3.64\n{config}",
        f"{known}one,198.18.3.64 ssh-ed25519 BBBB\n",
    )
    assert (ssh.config(lab).read_text(), ssh.known_hosts(lab).read_text()) == (config, known)


@pytest.mark.parametrize(
    ("name", "beside", "message"),
    [
        ("lab-worker", "lab", "there is a lab-worker already"),
        ("one", "other", "there is no cluster other"),
        ("A", "lab", "cannot name"),
    ],
)
def test_invalid_machine_is_refused(lab, name, beside, message):
    with pytest.raises(LabError, match=message):
        machine.add(name, beside)

    assert lab.machines() == ()


def test_a_node_of_the_cluster_is_not_removed_as_a_machine(lab):
    with pytest.raises(LabError, match="was made with the cluster lab"):
        machine.remove("lab-worker")


def test_the_scripts_for_machines_and_packages_are_valid_shell():
    scripts = [(images.FILES / "machine.sh").read_text(), *map(systempackages.script, ("older", "newer"))]

    assert [is_shell(script) for script in scripts] == [True] * 3


def test_the_tap_device_of_the_last_address_has_a_name_that_linux_accepts(lab):
    port = VirtualMachine(lab, Node("one", "control-plane", "198.18.126.126")).port

    assert port == "orch-vm126-126"
    assert len(port) < 16


def test_half_created_virtual_machine_is_removed(lab):
    virtual = VirtualMachine(lab, lab.nodes()[0])
    (virtual.directory / "tree").mkdir(parents=True)

    virtual.remove()

    assert (virtual.exists, virtual.running) == (False, False)
