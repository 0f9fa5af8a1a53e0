"""The detour around an API server that restarts: the real script and iptables, between three network namespaces."""

import pytest

from lab import host as this_machine
from orchestrator.commands.upgrade.steps import WITH_DETOUR
from orchestrator.shell import invocation
from tests.fakes.shellhost import TOO_LONG, ShellHost
from tests.fakes.static_pods import static_pod

pytestmark = pytest.mark.root

OWN, PEER, SERVICE = "198.18.250.1", "198.18.251.2", "198.18.252.1"
#: The host is between a client and its peer, and forwards nothing by default, like a host with Docker. As on a node,
#: kube-proxy's rule for the Service is already there. Runs a command, and then shows what is left of the detour.
NETWORK = f"""
set -e
link() {{
  ip netns add "$1"; ip link add "$1" type veth peer name eth0 netns "$1"
  ip address add "$2.1/24" dev "$1"; ip link set "$1" up
  within "$1" sh -c "ip address add $2.2/24 dev eth0; ip link set eth0 up; ip route add default via $2.1"
}}
ip link set lo up; link client 198.18.250; link peer 198.18.251
ip route add {SERVICE} dev peer
echo 1 > /proc/sys/net/ipv4/ip_forward
iptables -P FORWARD DROP
for hook in PREROUTING OUTPUT; do
  iptables -t nat -A $hook -d {SERVICE} -p tcp --dport 443 -j DNAT --to-destination {OWN}:6443
done
mkfifo /run/own /run/peer
/serve own & own=$!
within peer /serve peer & peer=$!
trap 'kill $own $peer' EXIT
cat /run/own /run/peer
timeout 60 "$@" || echo "exit code $?"
/ask
iptables-save | grep ORCHESTRATOR || true
"""
SERVE = """#!/usr/bin/python3
import socket, sys
with socket.create_server(("", 6443)) as server:
    open(f"/run/{sys.argv[1]}", "w").close()
    while True:
        with server.accept()[0] as client:
            client.sendall(sys.argv[1].encode())
"""
#: Prints which server answers a client, the Service's clients elsewhere and here, a user of the host, and its root.
ASK = f"""
who() {{ echo "cat < /dev/tcp/$1/$2"; }}
echo $(within client bash -c "$(who {OWN} 6443)") $(within client bash -c "$(who {SERVICE} 443)") \\
  $(bash -c "$(who {SERVICE} 443)") $(setpriv --reuid 42 bash -c "$(who {OWN} 6443)") $(bash -c "$(who {OWN} 6443)")
"""
KUBECTL = f"""
case $* in
  *endpointslice*) echo {OWN} {PEER} ;;
  *"get service"*) echo {SERVICE} ;;
  *{PEER}*readyz) [ ! -e /peer-is-down ] ;;
esac
"""
DIRECT, DETOUR = "own own own own own", "peer peer peer peer own"


@pytest.fixture
def host(tmp_path):
    this_machine.ensure_tools()
    made = ShellHost(tmp_path / "host")
    made.shares_processes = True
    made.add_tools("ip", "iptables", "iptables-save", "nsenter", "python3", "setpriv")
    made.add_directories("lib", "python3*")
    made.write("/etc/kubernetes/manifests/kube-apiserver.yaml", static_pod("server", f"--advertise-address={OWN}"))
    made.write("/serve", SERVE, 0o755)
    made.path("/var/run").symlink_to("/run")
    made.program("within", 'name=$1; shift; exec nsenter --net="/run/netns/$name" "$@"')
    made.program("/ask", ASK)
    made.program("kubectl", KUBECTL)
    return made


def answers(host, command):
    """Return who answers while a command runs behind the detour, and afterwards."""
    return host.do(NETWORK, *invocation(WITH_DETOUR, command=["sh", "-c", command])).splitlines()


@pytest.mark.parametrize(("then", "end"), [("true", []), ("exit 3", ["exit code 3"]), (TOO_LONG, ["exit code 124"])])
def test_clients_reach_the_peer_until_the_command_ends_in_any_way(host, then, end):
    assert answers(host, f"/ask; {then}") == [DETOUR, *end, DIRECT]


def test_no_client_is_sent_to_a_peer_that_is_not_ready(host):
    host.write("/peer-is-down")

    assert answers(host, "/ask") == [DIRECT, DIRECT]
