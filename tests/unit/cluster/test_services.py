"""What hosts say of their services, and how units are read there."""

import subprocess

import pytest

from orchestrator.cluster.facts.services import (
    ClusterServices,
    HostServices,
    SystemdService,
    known_units,
    parse_services,
    parse_unit,
    without_other_etcds,
)
from orchestrator.errors import BadUsage
from orchestrator.kube.versions import parse
from tests.fakes import scripts
from tests.fakes.services import section, service_answer


def test_a_service_has_the_flags_of_its_process_and_knows_those_of_its_next_start():
    answer = service_answer(
        "kube-apiserver",
        flags="etcd-servers=https://a:2379\netcd-servers=https://b:2379\nv=1\nv=2",
        next_flags="v=3",
        EnvironmentFiles="/etc/default/api server (ignore_errors=yes)",
        DropInPaths="/etc/a.conf /etc/b.conf",
        User="kube",
    )

    host = parse_services("cp", answer + section("addresses", text="2: eth0    inet 10.0.0.1/24 scope global"))

    server = host.of("kube-apiserver")
    assert (server.is_running, server.version, server.user, server.config_file) == (True, parse("1.33.4"), "kube", "")
    assert (server.flags["v"], server.next_flags) == ("2", {"v": "3"})
    assert server.files[1:] == ("/etc/a.conf", "/etc/b.conf", "/etc/default/api server")
    assert (host.etcd_servers, host.addresses) == (("https://a:2379", "https://b:2379"), ("10.0.0.1",))


def test_a_stopped_service_has_the_flags_of_its_unit_and_the_version_of_its_binary():
    etcd = parse_services("cp", service_answer("etcd", version="3.5.21", pid="", next_flags="name=one")).of("etcd")

    assert (etcd.is_running, etcd.running_version, etcd.version, etcd.flags) == (
        False,
        None,
        parse("3.5.21"),
        {"name": "one"},
    )


@pytest.mark.parametrize(
    ("text", "flags"),
    [
        ("name: one\nwal-dir:\npeer-transport-security:\n  cert-file: /p\n", {"name": "one", "peer-cert-file": "/p"}),
        ('{"name": "one", "client-transport-security": {"auto-tls": false}}', {"name": "one", "auto-tls": "false"}),
        ("name: [", {}),
        ("- name", {}),
    ],
)
def test_the_file_of_etcd_replaces_its_flags(text, flags):
    answer = service_answer("etcd", flags="config-file=/etc/etcd.yml\nname=ignored")

    etcd = parse_services("cp", answer + section("process-file", "etcd", "etcd.service", text=text)).of("etcd")

    assert etcd.flags == {"config-file": "/etc/etcd.yml", **flags}


def test_a_stopped_unit_next_to_a_manifest_is_a_leftover():
    answer = service_answer("etcd", pid="") + section("manifest", "etcd") + section("servers", text="https://x:2379")

    found = ClusterServices({"cp": parse_services("cp", answer)})

    assert (found.units_by_host("etcd"), found.hosts_of("etcd"), found.etcd_servers) == (
        {},
        ("cp",),
        ("https://x:2379",),
    )


def test_of_several_etcds_the_one_on_the_port_of_the_api_servers_counts():
    events = SystemdService("etcd", "etcd-events.service", pid=1, flags={"listen-client-urls": "https://[::]:2383"})
    host = HostServices("cp", (events, SystemdService("etcd", "etcd.service")))

    assert without_other_etcds(host, ["https://lb:2379"]).of("etcd").unit == "etcd.service"
    assert without_other_etcds(host, ["https://lb:443"]) == host


@pytest.mark.parametrize(
    ("address", "own"),
    [("10.0.0.1", True), ("CP.example.org", True), ("10.0.0.2", False), ("127.0.0.1", False), ("cp2", False)],
)
def test_a_host_is_known_by_its_addresses_and_its_short_name(address, own):
    assert HostServices("cp", hostname="cp", addresses=("127.0.0.1", "10.0.0.1")).has_address(address) is own


def test_a_unit_for_one_host_wins_over_one_for_all():
    assert known_units(["cp/etcd=a", "etcd=b", "other/kubelet=c"], "cp") == ("etcd=a",)


@pytest.mark.parametrize("text", ["etcd", "ectd=a", "etcd=", "etcd=a b", "etcd=--all", "etcd=*"])
def test_a_unit_of_another_form_is_refused(text):
    with pytest.raises(BadUsage, match="must be"):
        parse_unit(text)


def flags_of_unit(directory, component, shown, variables=""):
    """The flags that the host's script reads of what `systemctl show` prints, and of a file of variables."""
    (directory / "env").write_bytes(variables.encode())
    (directory / "shown").write_text(f"{shown}\nEnvironmentFiles={directory}/env (ignore_errors=yes)\n")
    code = f"systemctl() {{ cat {directory}/shown; }}\nunit_env_and_args u | flags_of {component} | without_secrets"
    text = scripts.using("cluster/facts/services_unit.sh", code)
    said = subprocess.run(["sh", "-uc", text], capture_output=True, text=True, check=True).stdout
    return dict(line.split("=", 1) for line in said.splitlines())


def exec_start(words):
    return f"ExecStart={{ path=/bin/x ; argv[]=/bin/x {words} ; ignore_errors=no ; start_time=[n/a] }}"


def test_variables_are_expanded_as_systemd_does(tmp_path):
    shown = f'{exec_start("$ARGS --c=${C}/x --prefix=oidc: a $NONE --on --name one")}\nEnvironment="C=b c" ARGS=--lost'
    variables = "# ARGS=--no\r\n\r\nARGS=\"--a=1 \\\r\n  --b='two words'\r\n --d=$(id)\"\r\n"

    assert flags_of_unit(tmp_path, "kubelet", shown, variables) == {
        "a": "1", "b": "two words", "d": "$(id)", "c": "b c/x", "prefix": "oidc: a", "on": "true", "name": "one",
    }  # fmt: skip


def test_secrets_do_not_leave_the_host(tmp_path):
    shown = exec_start("--discovery-password hunter2 --proxy=http://me:hunter2@proxy --key-file=/k --token-auth=true")
    variables = "ETCD_ROOT_PASSWORD='hunter2\nhunter2'\nAWS_KEY=hunter2\nETCD_DATA_DIR=/data \nETCD_WAL_DIR=\n"

    assert flags_of_unit(tmp_path, "etcd", shown, variables) == {
        "discovery-password": "***", "proxy": "http://me:***@proxy", "key-file": "/k", "token-auth": "true",
        "root-password": "***", "data-dir": "/data",
    }  # fmt: skip


@pytest.mark.parametrize(
    ("state", "starts_at_boot"),
    [
        ("enabled", True),
        ("static", True),
        ("generated", True),
        ("disabled", False),
        ("enabled-runtime", False),
        ("linked", False),
        ("linked-runtime", False),
        ("masked", False),
        ("masked-runtime", False),
    ],
)
def test_unit_file_state_decides_whether_a_service_starts_at_boot(state, starts_at_boot):
    etcd = parse_services("cp", service_answer("etcd", UnitFileState=state)).of("etcd")

    assert etcd.enabled is starts_at_boot
