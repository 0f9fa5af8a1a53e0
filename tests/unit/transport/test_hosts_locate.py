"""Where a node is, by what the cluster says of it; and how hosts are shown."""

import pytest

from orchestrator.commands.hosts import output as hosts
from orchestrator.engine.host import HostKeyStatus
from orchestrator.errors import FactUnreadable
from orchestrator.kube.model import Node, NodeAddress
from orchestrator.transport.locate import ContainerLocation, SshLocation, format_destination, locate, parse_destination


def node(name="node-1", **what):
    return Node(name, "uid", "1", unschedulable=False, ready=True, **what)


@pytest.mark.parametrize(
    ("what", "expected"),
    [
        ({"provider_id": "kind://docker/kind/kind-worker"}, ContainerLocation("docker", "kind-worker")),
        ({"provider_id": "kind://podman/kind/kind-worker"}, ContainerLocation("podman", "kind-worker")),
        ({"labels": {"minikube.k8s.io/name": "m"}, "os_image": "Ubuntu 22.04"}, ContainerLocation("docker", "node-1")),
        (
            {
                "labels": {"minikube.k8s.io/name": "m"},
                "os_image": "Buildroot 2025.02",
                "addresses": (NodeAddress("InternalIP", "192.168.39.2"),),
            },
            SshLocation("node-1", "192.168.39.2"),
        ),
        (
            {"addresses": (NodeAddress("ExternalIP", "1.2.3.4"), NodeAddress("InternalIP", "10.0.0.5"))},
            SshLocation("node-1", "10.0.0.5"),
        ),
        (
            {"addresses": (NodeAddress("InternalIP", "10.0.0.5"), NodeAddress("InternalIP", "fd00::5"))},
            SshLocation("node-1", "10.0.0.5", fallback_addresses=("fd00::5",)),
        ),
        ({"addresses": (NodeAddress("Hostname", "n1"),), "provider_id": "aws:///eu/i-1"}, SshLocation("node-1", "n1")),
    ],
)
def test_location_depends_on_the_kind_of_cluster(what, expected):
    assert locate(node(**what)) == expected


@pytest.mark.parametrize("provider_id", ["kind://docker/kind", "kind://rm -rf/kind/x"])
def test_malformed_kind_provider_id_is_an_error(provider_id):
    with pytest.raises(FactUnreadable, match="provider ID"):
        locate(node(provider_id=provider_id))


def test_a_node_without_an_address_is_an_error():
    with pytest.raises(FactUnreadable, match="no address"):
        locate(node())


def test_places_are_shown_as_the_commands_that_reach_them():
    assert [str(p) for p in (ContainerLocation("docker", "c"), SshLocation("n", "10.0.0.5"), SshLocation("n", ""))] == [
        "docker exec c",
        "ssh 10.0.0.5",
        "ssh n",
    ]


def test_keys_are_shown_under_their_hosts():
    found = (
        HostKeyStatus("n1", "n1", "ssh-ed25519", "SHA256:abc", "new", "kh"),
        HostKeyStatus("n1", "n1", "ssh-rsa", "SHA256:def", "known", "kh"),
        HostKeyStatus("n2", "[10.0.0.2]:2222", "ssh-rsa", "SHA256:ghi", "changed", "kh"),
    )

    assert hosts.keys(found).splitlines() == [
        "n1:",
        "  new     ssh-ed25519          SHA256:abc",
        "  known   ssh-rsa              SHA256:def",
        "n2 ([10.0.0.2]:2222 in known_hosts):",
        "  changed ssh-rsa              SHA256:ghi",
    ]
    assert [k.type for k in hosts.key_list(found).keys] == ["ssh-ed25519", "ssh-rsa", "ssh-rsa"]


@pytest.mark.parametrize(
    ("text", "host", "user", "port"),
    [
        ("bastion", "bastion", "", 0),
        ("jo@corp@10.0.0.5", "10.0.0.5", "jo@corp", 0),
        ("ssh://jo@bastion:2222/", "bastion", "jo", 2222),
        ("[fd00::5]:2222", "fd00::5", "", 2222),
    ],
)
def test_a_host_is_named_as_for_ssh(text, host, user, port):
    assert parse_destination(text) == SshLocation(host, "", user, port)
    assert parse_destination(format_destination(host, port)) == SshLocation(host, "", "", port)


def test_an_address_of_ipv6_alone_has_no_port():
    assert parse_destination("fd00::5") is None
