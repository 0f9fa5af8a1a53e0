"""Claiming a new machine, its bootstrap token, and stopping a node that leaves: the real scripts."""

import pytest
import yaml

from tests.fakes.shellhost import ShellHost

ADD = "maintenance/nodes/membership/add"
OWN = "/var/lib/orchestrator/add-1"


@pytest.fixture
def host(tmp_path):
    made = ShellHost(tmp_path, "sync", "systemctl", "apt-get", "dpkg", "dpkg-query", "sleep", "ss")
    made.write("/etc/os-release", "ID=debian\n")
    made.program("apt-mark", "echo containerd")
    made.program("kubectl", 'case $* in *" create "*) cat > /created ;; esac')
    return made


def test_claim_records_what_was_there_and_survives_the_kubelets_start(host):
    host.write("/etc/cni/net.d/10-own.conf")

    first = host.invoke(f"{ADD}/claim_machine.sh", plan="add-1")
    host.listen(10250)
    again = host.invoke(f"{ADD}/claim_machine.sh", plan="add-1")

    assert (first.returncode, again.returncode) == (0, 0)
    assert (
        host.read(f"{OWN}/added/there") + host.read(f"{OWN}/added/held") == "/etc/cni/net.d/10-own.conf\ncontainerd\n"
    )
    host.invoke("maintenance/remove_plan_files.sh", directory=OWN)
    assert not host.path(OWN).parent.exists()


def test_machine_that_runs_another_kubelet_is_not_claimed(host):
    host.listen(10250)

    done = host.invoke(f"{ADD}/claim_machine.sh", plan="add-1")

    assert (done.returncode, host.path(OWN).exists()) == (6, False)
    assert "10250" in done.stderr


def test_secret_of_the_token_is_in_no_argument_list(host):
    host.invoke(f"{ADD}/create_token.sh", token_id="abc123", delete_node="", stdin="0123456789abcdef\n")

    assert yaml.safe_load(host.read("/created"))["stringData"]["token-secret"] == "0123456789abcdef"
    assert "0123456789abcdef" not in host.read("/calls")


@pytest.mark.parametrize(("node", "deleted"), [("", []), ("node-4", ["node node-4"])])
def test_token_is_deleted_with_the_node_of_a_failed_attempt(host, node, deleted):
    host.invoke(f"{ADD}/delete_token.sh", token_id="abc123", delete_node=node)

    assert deleted_objects(host) == ["secret bootstrap-token-abc123", *deleted]


@pytest.mark.parametrize(("node", "deleted"), [("", []), ("node-4", ["node node-4"])])
def test_new_token_replaces_the_old_one_and_the_node_of_a_failed_attempt(host, node, deleted):
    host.invoke(f"{ADD}/create_token.sh", token_id="abc123", delete_node=node, stdin="0123456789abcdef\n")

    assert deleted_objects(host) == [*deleted, "secret bootstrap-token-abc123"]


def deleted_objects(host):
    calls = (call for call in host.calls("kubectl") if " delete " in call)
    return [call.partition(" delete ")[2].removesuffix(" --ignore-not-found") for call in calls]


def test_label_with_spaces_reaches_kubectl_as_one_argument(host):
    host.program("kubectl", 'for last; do :; done; echo "$last"')

    assert host.invoke(f"{ADD}/run_kubectl.sh", arguments=["label", "node", "n1", "a=b c"]).stdout == "a=b c\n"


@pytest.mark.parametrize(
    ("stubborn", "listener", "waited_s", "closes"),
    [(False, "", 0, False), (True, "", 4, True), (True, "load balancer", 4, False), (True, "API server", 30, False)],
)
@pytest.mark.lab_full
def test_api_server_is_killed_4s_after_closing_its_port_or_else_after_30s(host, stubborn, listener, waited_s, closes):
    server = host.start_static_pod("kube-apiserver", "--secure-port=7443", stubborn=stubborn)
    if listener:
        host.listen(7443, process=server if listener == "API server" else host.start("haproxy"))

    assert host.invoke("maintenance/nodes/membership/remove/stop_api_server.sh").returncode == 0

    assert host.calls()[:2] == ["systemctl stop kubelet", "kill -TERM kube-apiserver"]
    assert ("kill -KILL kube-apiserver" in host.calls()) is stubborn
    assert (len(host.calls("sleep")) // 4, bool(host.calls("ss"))) == (waited_s, closes)
