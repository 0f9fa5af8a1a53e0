"""Which hosts can become nodes."""

from dataclasses import replace

import pytest

from orchestrator.errors import FactUnreadable
from orchestrator.kube.model import Node, NodeAddress
from orchestrator.kube.versions import parse
from orchestrator.node.add.facts import (
    ClusterToJoin,
    RoleNeeds,
    dual_stack_addresses,
    machine_problem,
    parse_cluster,
    parse_endpoint,
    parse_flags,
    parse_machine,
)

BARE = {
    "name": "Node-4", "system": "Debian GNU/Linux 12 (bookworm)", "family": "apt", "init": "systemd", "cpus": "2",
    "memory": "4000000", "free": "9000000000", "authority": "", "others": "", "boot": "running", "next_name": "Node-4",
    "cgroup": "cgroup2fs", "containerd": "", "offered": "1.7.24-1", "kubeadm": "",
}  # fmt: skip

CLUSTER = ClusterToJoin("api.example:6443", "OURS", token=False, node=False, runtime="containerd.io")
V1 = {"cgroup": "tmpfs"}


def answer(*heads, **changes):
    asked = {**BARE, **changes}
    sections = [f"@@{name}\n" + "".join(f" {line}\n" for line in text.splitlines()) for name, text in asked.items()]
    return "".join((*sections, *(f"@@{head}\n" for head in heads), "@@end\n"))


def problem(*heads, plane=False, version="v1.36.3", accept=(), cluster=CLUSTER, files=False, **changes):
    machine = parse_machine("h", answer(*heads, **changes))
    found = machine_problem(machine, {"node-1", "node-2"}, cluster, RoleNeeds(parse(version), plane, accept, files))
    return found[0] if found else ""


def test_a_bare_host_can_become_a_worker_or_a_control_plane():
    assert problem() == problem(plane=True) == ""


def test_its_hostname_becomes_the_name_of_the_node_in_lower_case():
    assert parse_machine("h", answer()).name == "node-4"


@pytest.mark.parametrize(
    ("changes", "heads", "why"),
    [
        ({"authority": "THEIRS"}, ["occupied /etc/kubernetes/kubelet.conf"], "it belongs to another cluster"),
        ({"authority": "OURS", "name": "node-1"}, ["occupied x"], "it is already the node node-1"),
        ({"authority": "OURS"}, ["occupied /etc/kubernetes/x.conf"], "not bare: it has /etc/kubernetes"),
        ({"others": "node-add-1"}, [], "an earlier run began there"),
        ({}, ["occupied /var/lib/etcd/member"], "it has /var/lib/etcd/member"),
        ({"name": "node-2"}, [], "its hostname is node-2, and another node has that name"),
        ({"next_name": "debian"}, [], "its hostname is node-4 now, and debian after the next boot"),
        ({}, ["bridge"], "the network bridge cni0 of a former node"),
        ({"containerd": "1.4.13~ds1"}, [], "containerd 1.4.13~ds1 is too old: a node needs 1.6"),
        ({"containerd": "v1.5.9"}, [], "containerd v1.5.9 is too old"),
        ({"name": "my_host", "next_name": ""}, [], 'its hostname "my_host" cannot be the name of a node'),
        ({"system": "openSUSE Leap 16", "family": ""}, [], "it runs openSUSE Leap 16, without apt or dnf"),
        ({"system": "", "family": ""}, [], "it runs an unknown system"),
        ({"init": "runit"}, [], "without systemd"),
        ({"free": "1000000000"}, [], "/var has 1.0 GB free"),
    ],
)  # fmt: skip
def test_a_host_is_refused_with_one_reason(changes, heads, why):
    assert why in problem(*heads, **changes)


@pytest.mark.parametrize(("changes", "why"), [({"cpus": "1"}, "1 CPU"), ({"memory": "1000000"}, "1.0 GB of memory")])
def test_a_control_plane_needs_more_than_a_worker(changes, why):
    assert why in problem(plane=True, **changes)
    assert problem(**changes) == ""


@pytest.mark.parametrize("name", ["", "localhost", "localhost.localdomain"])
def test_a_hostname_that_the_network_gives_needs_no_file(name):
    assert problem(next_name=name) == ""


def test_an_old_runtime_that_is_only_offered_matters_if_the_cluster_has_none_from_elsewhere():
    assert problem(offered="1.4.13~ds1") == ""
    assert "containerd 1.4.13~ds1 is too old" in problem(offered="1.4.13~ds1", cluster=replace(CLUSTER, runtime=""))


def test_control_groups_v1_need_a_kubelet_that_starts_with_them_and_the_users_word():
    allowed = replace(CLUSTER, cgroup_v1=True)

    assert problem(version="v1.34.3", **V1) == ""
    assert "kubelets of 1.35 and later do not start with it" in problem(**V1, accept=("SystemVerification",))
    assert "kubeadm refuses it" in problem(**V1, cluster=allowed)
    assert problem(**V1, cluster=allowed, accept=("systemverification",)) == ""


def refusal(*, cluster=CLUSTER, **changes):
    return machine_problem(parse_machine("h", answer(**changes)), (), cluster, RoleNeeds(parse("v1.36.3"), plane=False))


def test_rhel_8_is_told_how_it_gets_control_groups_v2():
    assert "grubby --update-kernel=ALL --args=systemd.unified_cgroup_hierarchy=1" in refusal(family="dnf", **V1)[1]


def test_a_system_without_apt_and_dnf_needs_files_and_a_runtime_of_its_own():
    assert "has no containerd" in problem(family="", files=True)
    assert problem(family="", files=True, containerd="v2.1.4") == ""


#: Lines of `firewall-cmd --list-all` on a new host.
ZONE = "public (active)\n  target: default\n  services: dhcpv6-client ssh\n  ports: \n  rich rules: "


@pytest.mark.parametrize(
    ("old", "new", "worker", "plane"),
    [
        ("", "", "10250/tcp", "6443/tcp, 10250/tcp, 2379/tcp, 2380/tcp"),
        ("ports:", "ports: 10250/udp 2379-2380/tcp", "10250/tcp", "6443/tcp, 10250/tcp"),
        ("ports:", "ports: 10248-10260/tcp", "", "6443/tcp, 2379/tcp, 2380/tcp"),
        ("ssh", "ssh etcd-client etcd-server", "10250/tcp", "6443/tcp, 10250/tcp"),
        ("ssh", "ssh kube-worker", "", ""),
        ("default", "ACCEPT", "", ""),
        ("rules:", 'rules:\n\trule family="ipv4" source address="10.0.0.0/8" accept', "", ""),
    ],
)
def test_firewalld_has_to_let_the_cluster_in(old, new, worker, plane):
    zones, cluster = ZONE.replace(old, new), replace(CLUSTER, firewalld=True)

    found = [problem(firewalld=zones, cluster=cluster, plane=role) for role in (False, True)]

    assert [text.removeprefix("firewalld closes ") for text in found] == [worker, plane]


def test_the_remedy_for_firewalld_follows_the_control_plane():
    assert refusal(firewalld=ZONE)[1] == "on that host: systemctl disable --now firewalld"
    assert "--add-port=10250/tcp" in refusal(firewalld=ZONE, cluster=replace(CLUSTER, firewalld=True))[1]


def test_half_an_answer_is_no_answer():
    with pytest.raises(FactUnreadable, match="not whole"):
        parse_machine("h", "@@name\n n\n")
    with pytest.raises(FactUnreadable, match="does not answer"):
        parse_cluster("cp-1", "")


def test_the_cluster_tells_where_nodes_find_it():
    settings = "@@kubelets\n resolvConf: /run/x.conf\n failCgroupV1: false\n@@runtime\n containerd\n"
    known = parse_cluster(
        "cp-1", f"{settings}@@endpoint\n https://api.example:6443\n@@authority\n PEM\n@@token\n secret/x\n@@end\n"
    )

    assert (known.endpoint, known.authority, known.token, known.node) == ("api.example:6443", "PEM", True, False)
    assert (known.runtime, known.cgroup_v1, known.resolver) == ("containerd", True, "/run/x.conf")


def test_a_host_tells_whether_it_reaches_the_api_server():
    assert parse_endpoint("@@reached\n@@address\n 10.0.0.4\n") == (True, "10.0.0.4")
    assert parse_endpoint("@@address\n 10.0.0.4\n") == (False, "10.0.0.4")


def test_a_host_tells_which_flags_its_kubelet_needs():
    assert parse_flags("@@flag node-ip 10.0.0.4\n@@end\n") == {"node-ip": "10.0.0.4"}
    assert parse_flags("@@end\n") == {}


def test_a_host_of_another_cluster_is_refused():
    assert problem(authority="THEIRS") == "it belongs to another cluster"


def test_a_host_that_still_boots_may_change_its_name():
    assert problem(boot="starting").startswith("its boot has not ended")


@pytest.mark.parametrize(
    ("server", "local_proxy"),
    [("https://localhost:6443", "localhost:6443"), ("https://[::1]:6443/", "[::1]:6443"), ("https://api:6443", "")],
)
def test_kube_proxys_server_counts_only_on_loopback(server, local_proxy):
    assert parse_cluster("cp", f"@@proxy\n {server}\n@@end\n").local_proxy == local_proxy


@pytest.mark.parametrize(
    ("addresses", "found"),
    [(("fd00::1", "10.0.0.1", "10.0.1.1"), ("fd00::1", "10.0.0.1")), (("10.0.0.1", "10.0.1.1"), ())],
)
def test_node_is_dual_stack_only_with_both_ip_families(addresses, found):
    node = replace(Node.at("cp", ""), addresses=tuple(NodeAddress("InternalIP", each) for each in addresses))

    assert dual_stack_addresses(node) == found
