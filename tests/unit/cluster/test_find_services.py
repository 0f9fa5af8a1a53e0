"""Which hosts are asked for their services, and which of them belong to the cluster."""

from types import SimpleNamespace

import pytest

from orchestrator.cluster.connection import ConnectionSettings
from orchestrator.cluster.services import find_services
from orchestrator.errors import ApiForbidden, BadUsage, HostUnreachable
from orchestrator.kube.model import Node
from tests.fakes.services import section, service_answer

WORKER = Node.at("worker", "10.0.0.9")


def host(name, address, *answers):
    return "".join([section("hostname", text=name), section("addresses", text=address), *answers])


def server(etcd):
    return service_answer("kube-apiserver", flags=f"etcd-servers={etcd}")


class Network:
    """Hosts by their SSH names and addresses, and an API that reports some addresses."""

    def __init__(self, addresses, reached, **settings):
        self.addresses, self.reached, self.places = addresses, {"worker": host("worker", "10.0.0.9"), **reached}, {}
        self.asked = []
        self.settings = ConnectionSettings(**settings)
        self.reader = self.machines = self
        self.session = SimpleNamespace(server="https://api", ca_sha256="ours")

    def api_server_addresses(self):
        if self.addresses is None:
            raise ApiForbidden("no", remedy="")
        return self.addresses

    def add_nodes(self, nodes):
        self.places |= {node.name: node.provider_id.removeprefix("ssh://") or node.name for node in nodes}

    def ask(self, name, query, *words):
        self.asked.append((self.places[name], *words))
        if self.places[name] not in self.reached:
            raise HostUnreachable(f"{name} is down", remedy="start it")
        return self.reached[self.places[name]]


@pytest.fixture(autouse=True)
def _own_state(tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path))


HARD_WAY = {
    "10.0.0.1": host("server", "10.0.0.1", server("https://10.0.0.5:2379,https://10.0.0.6:2379")),
    "10.0.0.5": host("store", "10.0.0.5", service_answer("etcd")),
}


def test_api_servers_lead_to_etcd_and_a_host_that_is_down_is_not_an_error():
    found = find_services(Network(["10.0.0.1"], HARD_WAY), [WORKER])

    assert {name: each.is_node for name, each in found.hosts.items()} == {
        "worker": True,
        "server": False,
        "store": False,
    }
    assert found.nodes_by_host["store"].provider_id == "ssh://10.0.0.5"
    assert list(found.unreached) == ["10.0.0.6"]
    assert "services.hosts" in found.unreached["10.0.0.6"][1]


def test_hosts_are_found_again_without_the_api():
    find_services(Network(["10.0.0.1"], HARD_WAY), [WORKER])

    assert list(find_services(Network([], HARD_WAY), [], api_is_up=False).hosts) == ["server", "store"]


def test_a_host_of_the_settings_is_not_asked_again_by_its_address():
    reached = {"admin@jump": host("server", "10.0.0.1", server("http://127.0.0.1:2379"))}
    network = Network(["10.0.0.1"], reached, service_hosts=("admin@jump",), service_units=("server/etcd=kv",))

    found = find_services(network, [WORKER], include_workers=False)

    assert (list(found.hosts), found.unreached) == (["server"], {})
    assert network.asked == [("admin@jump",), ("admin@jump", "etcd=kv")]


@pytest.mark.parametrize(("ca_sha256", "hosts"), [("ours", ["worker", "server"]), ("theirs", ["worker"])])
def test_configured_host_of_a_different_cluster_is_left_alone(ca_sha256, hosts):
    reached = {"server": host("server", "10.1.0.1", server(""), section("authority", text=f"{ca_sha256}  ca.crt"))}

    assert list(find_services(Network(None, reached, service_hosts=("server",)), [WORKER]).hosts) == hosts


@pytest.mark.parametrize("settings", [{"service_hosts": ("a b",)}, {"service_units": ("etcd",)}])
def test_a_mistake_in_the_variables_is_refused_before_a_host_is_asked(settings):
    network = Network([], {}, **settings)

    with pytest.raises(BadUsage):
        find_services(network, [WORKER])

    assert network.asked == []
