"""The scripts that find the API's address and hand it over."""

import pytest

from orchestrator.maintenance.kubeadm.api_address.facts import ADDRESS, KEEPALIVED, KUBE_VIP, find_api_address
from orchestrator.maintenance.kubeadm.api_address.survey import read_addresses
from tests.fakes.shellhost import ShellHost

VIP = "198.18.0.100"
CONFIGURATION = f"""
vrrp_instance api {{
  authentication {{ auth_pass 12.34 }}
  virtual_ipaddress {{ {VIP}/24 dev eth0 }}
  ! virtual_ipaddress {{ 198.18.0.101 }}
  unicast_peer {{ 198.18.0.12 }}
  # nopreempt
}}
"""
SYSTEMCTL = """
case $* in "stop keepalived") : > /addresses ;; "is-active keepalived") echo active ;; is-*) exit 1 ;; esac
"""


@pytest.fixture
def host(tmp_path):
    made = ShellHost(tmp_path, "sleep", "systemd-run", "ss")
    made.write("/addresses", f"2: eth0    inet {VIP}/32 scope global eth0\n")
    made.write("/etc/kubernetes/admin.conf", f"clusters:\n- cluster:\n    server: https://{VIP}:8443\n")
    made.program("ip", "cat /addresses")
    made.program("systemctl", SYSTEMCTL)
    made.program("bash", "[ -e /taken-over ]")
    return made


def hand_over(host, manager=KEEPALIVED):
    return host.invoke(
        "maintenance/kubeadm/api_address/hand_over.sh", manager=manager, address=VIP, port="8443", pause_s="900"
    )


def changes(host):
    return [call for call in host.calls("systemctl", "systemd-run") if ".timer" not in call]


def test_keepalived_is_recognized_without_printing_its_password(host):
    host.write("/etc/keepalived/keepalived.conf", CONFIGURATION)

    found = read_addresses(host, "cp-1")

    assert (found.endpoints, found.assigned, found.manager_by_address) == (
        {VIP: 8443},
        {VIP: "eth0"},
        {VIP: KEEPALIVED},
    )
    assert found.preempts_without_health_check
    assert "12.34" not in host.ask("cp-1", ADDRESS)


def test_kube_vip_is_recognized_without_printing_its_password(host):
    host.start("kube-vip", "manager", environ={"address": VIP, "bgp_peerpass": "hunter2"})

    found = read_addresses(host, "cp-1", "https://[2001:db8::1]:6443")

    assert (found.endpoints, found.manager_by_address) == ({VIP: 8443, "2001:db8::1": 6443}, {VIP: KUBE_VIP})
    assert "hunter2" not in host.ask("cp-1", ADDRESS)


def test_keepalived_only_stops_while_a_timer_would_start_it(host):
    host.write("/taken-over")

    assert hand_over(host).returncode == 0

    short, stop, long = changes(host)
    assert ("--on-active=40" in short, stop, "--on-active=900" in long) == (True, "systemctl stop keepalived", True)
    assert host.calls("systemctl")[-1] == "systemctl stop orchestrator-keepalived-short.timer"


def test_keepalived_keeps_running_if_no_timer_can_be_set(host):
    host.program("systemd-run", "exit 1")

    assert hand_over(host).returncode == 1
    assert "systemctl stop keepalived" not in changes(host)


def test_keepalived_starts_again_if_no_other_host_takes_over(host):
    assert hand_over(host).returncode == 6
    assert changes(host)[-1] == "systemctl start keepalived"


def test_kube_vip_is_asked_to_exit(host):
    host.start("kube-vip", "manager")
    host.write("/addresses")
    host.write("/taken-over")

    assert hand_over(host, KUBE_VIP).returncode == 0
    assert host.calls("kill", "systemctl") == ["kill -TERM kube-vip"]


def test_interfaces_of_a_host_that_has_not_joined_yet(host):
    host.path("/etc/kubernetes/admin.conf").unlink()
    host.write("/addresses", "2: ens3: <UP> mtu 1500\\    altname enp0s3\n3: bond0.7@bond0: <UP> mtu 1500\n")

    assert read_addresses(host, "new-1").interfaces == {"ens3", "enp0s3", "bond0.7"}


@pytest.mark.parametrize(("weight", "blind"), [("weight -5", ("cp-1",)), ("weight -60", ()), ("", ())])
def test_health_check_with_too_little_weight_does_not_count(host, weight, blind):
    """Source: lablabs/ansible-role-rke2#60."""
    hosts = {}
    for node, priority in (("cp-1", 150), ("cp-2", 100)):
        check = f"vrrp_script api {{\n  script /etc/check.sh\n  {weight}\n}}"
        instance = CONFIGURATION.replace("# nopreempt", f"priority  {priority}\n  track_script {{ api }}")
        host.write("/etc/keepalived/keepalived.conf", check + instance)
        hosts[node] = read_addresses(host, node)

    assert find_api_address(hosts).nodes_ignoring_api_health == blind


@pytest.mark.parametrize(
    ("settings", "other_instance", "preempts"),
    [
        ("state BACKUP", "", False),
        ("state MASTER", "", True),
        ("priority 255", "", True),
        ("state BACKUP", "vrrp_instance web {\n state MASTER\n virtual_ipaddress { 198.18.0.200 }\n}", False),
        ("state MASTER", "vrrp_instance web {\n nopreempt\n virtual_ipaddress { 198.18.0.200 }\n}", True),
    ],
)
def test_nopreempt_has_no_effect_on_a_master_or_the_owner(host, settings, other_instance, preempts):
    instance = CONFIGURATION.replace("# nopreempt", f"{settings}\n  nopreempt")
    host.write("/etc/keepalived/keepalived.conf", instance + other_instance)

    assert read_addresses(host, "cp-1").preempts_without_health_check == preempts


@pytest.mark.parametrize(
    ("socket", "in_pod", "balances"),
    [
        ("*:8443", False, True),
        ("0.0.0.0:8443", False, True),
        (f"{VIP}:8443", False, True),
        ("127.0.0.1:8443", False, False),
        ("*:443", False, False),
        ("*:8443", True, False),
    ],
)
def test_load_balancer_counts_if_it_serves_the_address_outside_a_pod(host, socket, in_pod, balances):
    host.write("/etc/keepalived/keepalived.conf", CONFIGURATION)
    process = host.start_static_pod("haproxy") if in_pod else host.start("haproxy")
    sockets = [
        f'LISTEN 0 4096 {socket} *:* users:(("haproxy",pid={process},fd=7))',
        'LISTEN 0 4096 198.18.0.11:8443 *:* users:(("kube-apiserver",pid=9,fd=3))',
    ]
    host.write("/sockets", "\n".join(sockets))
    host.program("ss", "cat /sockets")

    address = find_api_address({"cp-1": read_addresses(host, "cp-1")})

    assert address.balancing_nodes == (("cp-1",) if balances else ())


def test_local_addresses_of_connections_are_read(host):
    lines = [f"0 0 [::ffff:{VIP}]:6443 [::ffff:198.18.0.14]:40000", "0 0 [2001:2::1]:22 [2001:2::2]:40000"]
    host.write("/connections", "\n".join([*lines, "0 0 198.18.0.11:2380 198.18.0.12:40000"]))
    host.program("ss", "cat /connections")

    assert read_addresses(host, "cp-1").connected == {VIP, "2001:2::1", "198.18.0.11"}


@pytest.mark.parametrize(("address", "pauses"), [(VIP, 0), ("198.18.0.101", 16), ("", 0)])
def test_keepalived_gets_a_limited_time_to_take_the_address_back(host, address, pauses):
    done = host.invoke("maintenance/kubeadm/api_address/start_keepalived.sh", address=address)

    assert (done.returncode, len(host.calls("sleep"))) == (0, pauses)


@pytest.mark.parametrize(("address", "closes"), [(VIP, False), ("198.18.0.101", True)])
def test_connections_are_only_closed_on_an_address_that_the_host_has_lost(host, address, closes):
    host.invoke("maintenance/kubeadm/api_address/close_stale_connections.sh", address=address)

    assert bool(host.calls("ss")) is closes
