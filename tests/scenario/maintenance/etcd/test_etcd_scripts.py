"""The real etcd host scripts, run against a process that is configured in each way that etcd supports."""

import json

import pytest
import yaml

from lab.installation import CHECKOUT
from orchestrator.cluster.facts.sections import sections
from orchestrator.commands.etcd.steps import _DEFRAGMENT
from orchestrator.maintenance.backups.snapshot_steps import _SAVE
from orchestrator.maintenance.etcd.hosts import parse_host
from orchestrator.maintenance.etcd.member_changes import ETCDCTL
from orchestrator.maintenance.etcd.members import parse_etcd
from orchestrator.maintenance.etcd.queries import ETCD, ETCD_ELSEWHERE, ETCD_HOST, RESTORE_TOOL
from tests.fakes.shellhost import ShellHost
from tests.fakes.static_pods import static_pod

pytestmark = pytest.mark.slow

FACTS = CHECKOUT / "tests/facts/etcd"
#: As Kubespray sets it.
SERVICE = {
    "name": "etcd1",
    "data-dir": "/nowhere/etcd",
    "listen-client-urls": "https://198.18.0.11:2379,https://127.0.0.1:2379",
    "advertise-client-urls": "https://198.18.0.11:2379",
    "initial-advertise-peer-urls": "https://198.18.0.11:2380",
    "trusted-ca-file": "/etc/ssl/etcd/ssl/ca.pem",
    "cert-file": "/etc/ssl/etcd/ssl/member-1.pem",
    "key-file": "/etc/ssl/etcd/ssl/member-1-key.pem",
    "peer-cert-file": "/etc/ssl/etcd/ssl/peer-1.pem",
}
SNAPSHOT = "/made/snapshot.db"
PKI = "/etc/kubernetes/pki/etcd"
KUBEADM = SERVICE | {
    "listen-client-urls": "https://127.0.0.1:2379,https://198.18.0.11:2379",
    "trusted-ca-file": f"{PKI}/ca.crt",
    "cert-file": f"{PKI}/server.crt",
    "key-file": f"{PKI}/server.key",
}
YAML = """# of etcd1
name: "etcd1"   # a name
data-dir: /nowhere/etcd
listen-client-urls: 'https://198.18.0.11:2379,https://127.0.0.1:2379'
advertise-client-urls: https://198.18.0.11:2379
initial-advertise-peer-urls: https://198.18.0.11:2380
client-transport-security: # TLS
  # cert-file: /old
  cert-file: /etc/ssl/etcd/ssl/member-1.pem
  key-file: /etc/ssl/etcd/ssl/member-1-key.pem
  trusted-ca-file: "/etc/ssl/etcd/ssl/ca.pem"
peer-transport-security:
  cert-file: /etc/ssl/etcd/ssl/peer-1.pem
"""
MEMBERS = {"members": [{"ID": 1, "name": "etcd1", "peerURLs": ["https://198.18.0.11:2380"],
                        "clientURLs": ["https://198.18.0.11:2379"]}]}  # fmt: skip


class Host(ShellHost):
    """A host on which a process runs that has etcd's flags, and a client that records its arguments."""

    process = 0

    def client(self):
        status = json.loads((FACTS / "status.three.json").read_text())[:1]
        health = [{"endpoint": "https://198.18.0.11:2379", "health": True, "took": "7ms"}]
        answers = {"member list": MEMBERS, "endpoint status": status, "endpoint health": health, "alarm list": {}}
        cases = "".join(f"*'{words}'*) echo '{json.dumps(said)}';;\n" for words, said in answers.items())
        self.program("etcdctl", f'case "$*" in\n{cases}*save*) : > "${{2:-}}";; esac')

    def start_etcd(self, flags=(), **environ):
        """As a service of the host."""
        self.process = self.start("etcd", *flags, environ=environ)

    def answer(self, query, *words):
        return self.ask("cp-1", query, *words)

    def told(self):
        """Return the connection options and the other arguments of each etcdctl call."""
        lines = [line.split() for line in self.calls("etcdctl")]
        own = f"/proc/{self.process}/root"
        found = [{w.partition("=")[0]: w.partition("=")[2].removeprefix(own) for w in line} for line in lines]
        return [{key: of[key] for key in ("--endpoints", "--cacert", "--cert", "--key") if key in of} for of in found]


@pytest.fixture
def host(tmp_path):
    made = Host(tmp_path)
    made.client()
    return made


def by_flags(host, flags=SERVICE):
    host.start_etcd([f"--{name}={value}" for name, value in flags.items()])


def by_words(host):
    host.start_etcd([word for name, value in SERVICE.items() for word in (f"--{name}", value)])


def by_environment(host):
    host.start_etcd(**{f"ETCD_{name.upper().replace('-', '_')}": value for name, value in SERVICE.items()})


def by_file(host, **environ):
    (host.root / "etcd.yaml").write_text(YAML)
    host.start_etcd(["--config-file", "/etcd.yaml"], **environ)


def by_file_of_the_environment(host):
    (host.root / "etcd.yaml").write_text(YAML)
    host.start_etcd(ETCD_CONFIG_FILE="/etcd.yaml")


def by_json_file(host):
    host.write("/etcd.json", json.dumps(yaml.safe_load(YAML)))
    host.start_etcd(["--config-file=/etcd.json"])


WAYS = [by_flags, by_words, by_environment, by_file, by_json_file, by_file_of_the_environment]
THERE = {
    "--endpoints": "https://127.0.0.1:2379",
    "--cacert": SERVICE["trusted-ca-file"],
    "--cert": SERVICE["cert-file"],
    "--key": SERVICE["key-file"],
}


@pytest.mark.parametrize("start", WAYS)
def test_members_are_queried_with_the_processs_settings(host, start):
    start(host)

    found = parse_etcd(host.answer(ETCD))

    assert [m.name for m in found.members] == ["etcd1"]
    assert found.statuses
    assert host.told() == [THERE] * 4


@pytest.mark.lab_full
@pytest.mark.parametrize("start", WAYS)
def test_flags_variables_and_config_files_give_the_same_facts(host, start):
    start(host)

    found = parse_host("cp-1", host.answer(ETCD_HOST))

    assert {name: value for name, value in found.flags.items() if value} == SERVICE
    assert found.tools["etcdctl"] == f"/proc/{host.process}/root/usr/bin/etcdctl"
    assert (found.member_name, found.peer_urls) == ("etcd1", ("https://198.18.0.11:2380",))
    assert found.status
    assert not found.problem


def test_only_etcds_own_variables_are_passed_on(host):
    host.start_etcd(ETCD_NAME="etcd1", HTTPS_PROXY="http://me:secret@proxy", SERVICE_LINKS="x" * 200_000)
    host.program("etcdctl", "env > /environment")

    assert parse_host("cp-1", host.answer(ETCD_HOST)).member_name == "etcd1"
    assert "secret" not in host.read("/environment")


def test_config_file_overrides_everything(host):
    by_file(host, ETCD_LISTEN_CLIENT_URLS="http://127.0.0.1:1", ETCD_NAME="other")

    assert parse_host("cp-1", host.answer(ETCD_HOST)).member_name == "etcd1"
    assert host.told() == [THERE] * 2


def test_a_member_of_kubeadm_is_queried_as_ever(host):
    by_flags(host, KUBEADM)

    assert parse_etcd(host.answer(ETCD)).members
    pki = {"--cacert": f"{PKI}/ca.crt", "--cert": f"{PKI}/server.crt", "--key": f"{PKI}/server.key"}
    assert host.told() == [{"--endpoints": "https://127.0.0.1:2379", **pki}] * 4


def test_without_a_listener_on_loopback_the_address_is_queried_that_clients_are_given(host):
    by_flags(host, SERVICE | {"listen-client-urls": "https://198.18.0.11:2379"})

    host.answer(ETCD_HOST)

    assert host.told()[0]["--endpoints"] == "https://198.18.0.11:2379"


def test_unconfigured_member_is_queried_at_the_default_address(host):
    host.start_etcd()

    host.answer(ETCD_HOST)

    assert host.told() == [{"--endpoints": "http://localhost:2379"}] * 2


def test_a_member_without_an_ca_of_clients_is_queried_without_one(host):
    by_flags(host, SERVICE | {"trusted-ca-file": ""})

    host.answer(ETCD_HOST)

    assert host.told()[0].keys() == {"--endpoints", "--cert", "--key"}


def test_where_no_etcd_runs_nothing_is_queried(host):
    assert not parse_etcd(host.answer(ETCD)).members
    assert parse_host("cp-1", host.answer(ETCD_HOST)).start_method == ""
    assert host.calls("etcdctl") == []


# ---- on other machines ------------------------------------------------------------------------------------------


def server(host, **flags):
    """A control plane's API server."""
    pods = host.path("/etc/kubernetes/manifests")
    pods.mkdir(parents=True)
    words = [f"--{name.replace('_', '-')}={value}" for name, value in flags.items()]
    (pods / "kube-apiserver.yaml").write_text(static_pod("kube-apiserver", *words))
    return pods


FLAGS = {
    "etcd_servers": "https://198.18.9.1:2379,https://198.18.9.2:2379",
    "etcd_cafile": "/pki/etcd-ca.crt",
    "etcd_certfile": "/pki/client.crt",
    "etcd_keyfile": "/pki/client.key",
}
AS_SERVER = {"--cacert": "/pki/etcd-ca.crt", "--cert": "/pki/client.crt", "--key": "/pki/client.key"}


def test_an_external_etcd_is_queried_as_the_api_server_asks_it(host):
    server(host, **FLAGS)

    assert [m.name for m in parse_etcd(host.answer(ETCD_ELSEWHERE)).members] == ["etcd1"]
    assert host.told() == [{"--endpoints": "https://198.18.9.1:2379", **AS_SERVER}] * 5


def test_snapshot_comes_from_the_first_healthy_server(host):
    server(host, **FLAGS)
    host.program("etcdctl", 'case "$*" in *9.1*) exit 1;; *health*) exit;; esac\n'
                            'for file; do :; done; echo saved > "$file"')  # fmt: skip

    done = host.run(_SAVE, SNAPSHOT, "5s", "1", "")

    assert done.returncode == 0, done.stderr
    assert host.read(SNAPSHOT) == "saved\n"
    assert [of["--endpoints"][-6] for of in host.told()] == ["1", "2", "2"]


@pytest.mark.parametrize("why", ["local", "manifest", "process", "no client"])
def test_an_etcd_of_this_host_or_one_without_a_client_is_not_asked_elsewhere(host, why):
    pods = server(host, **FLAGS | ({"etcd_servers": "https://127.0.0.1:2379"} if why == "local" else {}))
    if why == "manifest":
        (pods / "etcd.yaml").touch()
    if why == "process":
        by_flags(host, SERVICE | {"advertise-client-urls": "https://198.18.9.1:2379"})
    if why == "no client":
        host.path("/usr/bin/etcdctl").unlink()

    assert host.answer(ETCD_ELSEWHERE) == ""
    assert host.calls("etcdctl") == []


# ---- next to an application's etcd ------------------------------------------------------------------------------


def test_the_static_pod_s_member_is_queried_and_not_an_application_s(host):
    (server(host, etcd_servers="https://127.0.0.1:2379") / "etcd.yaml").touch()
    own = host.start_static_pod("etcd", *(f"--{k}={v}" for k, v in KUBEADM.items()))
    host.start("etcd", "--name=app", cgroup="0::/kubepods/besteffort/pod3f2504e0-4f89-11d3-9a0c-0305e82c3301/1")
    host.start_etcd(["--name=batch", "--listen-client-urls=http://127.0.0.1:12379"])

    assert parse_host("cp-1", host.answer(ETCD_HOST)).member_name == "etcd1"
    host.process = own
    assert {of["--endpoints"] for of in host.told()} == {"https://127.0.0.1:2379"}


def test_an_application_s_etcd_is_never_queried_while_the_cluster_s_own_is_down(host):
    (server(host, etcd_servers="https://127.0.0.1:2379") / "etcd.yaml").touch()
    host.start_etcd(["--name=app"])

    assert parse_etcd(host.answer(ETCD)).members == ()
    assert host.run(_SAVE, SNAPSHOT, "5s", "1", "").returncode == 3
    assert host.calls("etcdctl") == []


@pytest.mark.parametrize(
    ("servers", "own"),
    [
        ("https://198.18.0.11:2379,https://198.18.0.12:2379", SERVICE),
        ("http://localhost:2379", {"name": "etcd1"}),
        ("http://[::1]:2379", {"name": "etcd1", "listen-client-urls": "http://127.0.0.1:2379"}),
    ],
)
def test_service_that_the_api_server_uses_is_chosen(host, servers, own):
    server(host, etcd_servers=servers)
    app = ["--name=app", "--listen-client-urls=http://127.0.0.1:12379", "--advertise-client-urls=http://10.0.0.1:12379"]
    host.start_etcd(app)
    by_flags(host, own)
    host.start("etcd", *app)

    assert parse_host("cp-1", host.answer(ETCD_HOST)).member_name == "etcd1"


@pytest.mark.lab_full
def test_an_api_server_that_is_a_service_itself_reports_which_etcd_it_uses(host):
    host.start_etcd(["--name=app", "--listen-client-urls=http://127.0.0.1:12379"])
    host.start("kube-apiserver", "--etcd-servers", "https://127.0.0.1:2379")

    assert not parse_etcd(host.answer(ETCD)).members
    by_flags(host)
    assert parse_etcd(host.answer(ETCD)).members


# ---- its manifest ----------------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("name", "text", "found"),
    [
        ("etcd.yaml.backup", "metadata:\n  labels: {}\n  name: etcd\n", ["etcd"]),
        ("old-server.yaml", 'metadata:\n  name: "kube-apiserver"\n', ["kube-apiserver"]),
        (".etcd.yaml.swp", "metadata:\n  name: etcd\n", []),
        ("etcd-events.yaml", "metadata:\n  name: etcd-events\nspec:\n  containers:\n  - name: etcd\n", []),
    ],
)
def test_a_second_manifest_of_a_static_pod_is_found_whatever_its_file_is_called(host, name, text, found):
    file = server(host) / name
    file.write_text(text)

    assert parse_host("cp-1", host.answer(ETCD_HOST)).duplicate_manifests == tuple(
        (each, f"/etc/kubernetes/manifests/{name}") for each in found
    )


# ---- a snapshot -------------------------------------------------------------------------------------------------


def test_a_snapshot_that_fails_takes_nothing_away_but_itself(host):
    """The key of the member is a file, too."""
    key = host.write("/key.pem", "key")
    by_flags(host, SERVICE | {"key-file": "/key.pem"})
    host.program("etcdctl", "exit 9")

    done = host.run(_SAVE, SNAPSHOT, "5s", "1", "")

    assert done.returncode == 9
    assert key.read_text() == "key"
    assert not host.path(SNAPSHOT).exists()


@pytest.mark.parametrize("script", [ETCDCTL, _DEFRAGMENT])
def test_the_member_on_the_host_is_changed_by_its_own_client(host, script):
    assert host.run(script, "5s", "alarm", "disarm").returncode == 3

    host.client()
    host.start_etcd([f"--{name}={value}" for name, value in KUBEADM.items()])
    done = host.run(script, "5s", "alarm", "disarm")

    assert (done.returncode, done.stderr) == (0, "")
    assert host.calls("etcdctl")[-1].endswith("alarm disarm")


def test_a_member_that_was_not_defragmented_is_reported_and_not_noted(host):
    host.program("etcdctl", "exit 5")
    host.start_etcd([f"--{name}={value}" for name, value in KUBEADM.items()])

    assert host.run(_DEFRAGMENT, "5s", "defrag").returncode == 5
    assert not any(host.path("/var/lib/orchestrator").iterdir())


# ---- a service of systemd -----------------------------------------------------------------------------------------

#: Answers `show` with the lines of the unit's file in the directory, and lists these files.
SYSTEMCTL = r"""cd /units; for last; do :; done
case $1 in
  list-units) ls $last;;
  show) names=$(echo "${2#*=}" | tr , '|'); cut=; [ "$3" != --value ] || cut='s/^[^=]*=//'
    grep -E "^($names)=" "$last" | sed "$cut";;
esac"""


def unit(host, name, command, *more):
    """A unit that is stopped, as `systemctl show` prints it."""
    units = host.root / "units"
    units.mkdir(exist_ok=True)
    host.program("systemctl", SYSTEMCTL)
    start = f"ExecStart={{ path={command.split()[0]} ; argv[]={command} ; ignore_errors=no ; pid=0 }}"
    (units / name).write_text("\n".join([start, "MainPID=0", "ActiveState=inactive", *more, ""]))


def variables(host, flags, name="etcd.env"):
    """As somebody saved them on Windows."""
    lines = [f'ETCD_{flag.upper().replace("-", "_")}="{value}"\r\n' for flag, value in flags.items()]
    (host.root / name).write_text("".join(["# ETCD_NAME=old\r\n", *lines]), newline="")
    return f"EnvironmentFiles=/{name} (ignore_errors=no)"


def stopped_with_flags(host):
    unit(host, "etcd.service", f"/opt/etcd/bin/etcd {' '.join(f'--{name} {value}' for name, value in SERVICE.items())}")


def stopped_with_variables(host):
    unit(host, "etcd.service", "/opt/etcd/bin/etcd", variables(host, SERVICE))


def stopped_with_a_file(host):
    (host.root / "etcd.yaml").write_text(YAML.replace("\n", "\r\n"), newline="")
    unit(host, "etcd.service", "/opt/etcd/bin/etcd --config-file=/etcd.yaml")


def stopped_behind_a_shell(host):
    """Source: Fedora's etcd.service."""
    command = '/bin/bash -c GOMAXPROCS=$(nproc) /opt/etcd/bin/etcd --name="${ETCD_NAME}" --data-dir="${ETCD_DATA_DIR}"'
    unit(host, "etcd.service", command, variables(host, SERVICE))


@pytest.mark.lab_full
@pytest.mark.parametrize(
    "make", [stopped_with_flags, stopped_with_variables, stopped_with_a_file, stopped_behind_a_shell]
)
def test_a_stopped_service_reports_what_its_process_would(host, make):
    make(host)

    found = parse_host("cp-1", host.answer(ETCD_HOST))

    assert {name: value for name, value in found.flags.items() if value} == SERVICE
    assert (found.start_method, found.units, found.data_path) == ("stopped", {"etcd": "etcd.service"}, "/nowhere/etcd")
    assert (found.service.binary_dir, found.service.wrapped) == ("/opt/etcd/bin", False)
    assert parse_etcd(host.answer(ETCD)).stacked


@pytest.mark.lab_full
def test_the_file_of_a_stopped_service_is_found_before_another_command_of_its_shell(host):
    (host.root / "etcd.yaml").write_text(YAML)
    unit(host, "etcd.service", "/bin/sh -c /usr/bin/etcd --config-file /etcd.yaml; exit $$?")

    assert parse_host("cp-1", host.answer(ETCD_HOST)).member_name == "etcd1"


def test_neither_the_etcd_for_events_nor_a_backup_job_is_the_member(host):
    events = {name: value.replace(":2379", ":2383") for name, value in SERVICE.items()} | {"name": "etcd1-events"}
    host.start("etcd", *(f"--{k}={v}" for k, v in events.items()), cgroup="0::/etcd-events.service")
    unit(host, "etcd-b.service", "/usr/bin/tar cf /backup /var/lib/etcd --list", variables(host, SERVICE))
    unit(host, "etcd-main.service", "/opt/etcd/bin/etcd", variables(host, SERVICE))

    found = parse_host("cp-1", host.answer(ETCD_HOST))

    assert (found.start_method, found.member_name, found.units) == ("stopped", "etcd1", {"etcd": "etcd-main.service"})


def test_unconfigured_package_unit_is_not_a_member(host):
    unit(host, "etcd.service", "/usr/bin/etcd", "Environment=ETCD_NAME=cp-1 ETCD_DATA_DIR=/var/lib/etcd/default")

    assert parse_host("cp-1", host.answer(ETCD_HOST)).start_method == ""


@pytest.mark.lab_full
@pytest.mark.parametrize(("given", "data"), [("link/", "disk"), ("disk/", "disk"), ("", "etcd1.etcd")])
def test_data_directory_of_a_service_is_resolved(host, given, data):
    host.path("/srv/disk").mkdir(parents=True)
    host.path("/srv/link").symlink_to("disk")
    settings = variables(host, SERVICE | {"data-dir": given})
    unit(host, "etcd.service", "/opt/etcd/bin/etcd", settings, "WorkingDirectory=/srv")

    assert parse_host("cp-1", host.answer(ETCD_HOST)).data_path == f"/srv/{data}"


@pytest.mark.lab_full
@pytest.mark.parametrize(
    ("flag", "fact"), [("--force-new-cluster", "forces_new_cluster"), ("--initial-cluster=a=b", "wrapped")]
)
def test_flags_behind_a_shell_that_block_a_new_member_are_found(host, flag, fact):
    unit(host, "etcd.service", f"/bin/sh -c /usr/bin/etcd {flag} --log-level=warn", variables(host, SERVICE))

    assert getattr(parse_host("cp-1", host.answer(ETCD_HOST)).service, fact)


@pytest.mark.parametrize(("help_text", "restores"), [("--data-dir string", True), ("COMMANDS: save", False)])
def test_etcdctl_that_can_restore_replaces_etcdutl(host, help_text, restores):
    stopped_with_variables(host)
    host.program("etcdctl", f"echo '{help_text}'")

    assert bool(sections(host.answer(RESTORE_TOOL)).text("tool")) is restores


def test_the_client_has_certificates_for_the_others_even_if_loopback_is_plain(host):
    by_flags(host, SERVICE | {"listen-client-urls": "https://198.18.0.11:2379,http://127.0.0.1:2379"})

    host.answer(ETCD)

    assert host.told() == [THERE | {"--endpoints": "http://127.0.0.1:2379"}] * 4
