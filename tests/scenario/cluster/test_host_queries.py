"""What hosts are asked before an upgrade: the real scripts."""

import os
import socket
import threading
import time
from http.server import BaseHTTPRequestHandler, HTTPServer

import pytest

from orchestrator.cluster.facts import queries
from orchestrator.cluster.facts.host import parse_connections, parse_host
from orchestrator.cluster.facts.kubeadm import (
    DataDirMismatch,
    data_dir_remedy,
    parse_data_dir_mismatch,
    parse_preflight,
)
from orchestrator.cluster.facts.packages import parse_available
from orchestrator.cluster.facts.reboot import RebootNeed, parse_reboot
from orchestrator.cluster.facts.sections import sections
from orchestrator.maintenance.nodes.updates.reboot_steps import BOOT
from tests.fakes import apt_scripts, scripts
from tests.fakes.openpgp import Signer
from tests.fakes.shellhost import ShellHost

MANIFESTS = "/etc/kubernetes/manifests"
POD = "apiVersion: v1\nkind: Pod\nmetadata:\n  name: {name}\nspec:\n  containers:\n  - command:\n    - {name}\n{more}"
PROXY = """\
    env:
    - name: HTTP_PROXY
      value: http://10.0.0.9:3128
    - name: no_proxy
      value: "10.0.0.0/8,.svc"
    - name: OTHER
      value: a proxy
    name: kube-apiserver
"""


class Host(ShellHost):
    """A control plane node's files, and fake binaries that only print fixed output."""

    def __init__(self, root):
        super().__init__(root, "kubectl", "apt-cache", "dpkg-query", "dpkg", "systemctl", "ctr", "kubelet")
        self.manifests = self.path(MANIFESTS)
        self.program("kubeadm", 'env | grep -i _proxy=; echo "$@"')

    def manifest(self, name, text):
        self.write(f"{MANIFESTS}/{name}", text)


@pytest.fixture
def host(tmp_path):
    made = Host(tmp_path)
    made.manifest("kube-apiserver.yaml", POD.format(name="kube-apiserver", more=PROXY))
    return made


def with_data(host, name, text="data"):
    database = host.root / name / "member/snap/db"
    database.parent.mkdir(parents=True)
    database.write_text(text)
    os.utime(database, (1780000000, 1780000000))
    return f"/{name}"


def test_other_etcd_data_directory_is_reported_with_its_date(host):
    now, then = with_data(host, "now"), with_data(host, "then")
    (host.root / "same").symlink_to(now)

    answers = [
        parse_data_dir_mismatch(host.do(queries.ETCD_DATA_MISMATCH.script, now, new), now)
        for new in (then, "/same", "/none", now)
    ]

    told = DataDirMismatch(now, then, "2026-05-28 20:26 UTC")
    assert answers == [told, None, DataDirMismatch(now, "/none", ""), None]


@pytest.mark.parametrize("new", ["old/restored", "new"])
def test_suggested_commands_move_etcds_data_to_kubeadms_directory(host, new):
    with_data(host, "old", "before")
    with_data(host, new, "after")
    now, then = f"/{new}", "/old"
    host.manifest("etcd.yaml", f"    path: {now}\n")

    _, commands = data_dir_remedy("cp-1", DataDirMismatch(now, then, ""), "", (now, then)).split("\n", 1)
    host.do(commands)

    assert (host.manifests / "etcd.yaml").read_text() == f"    path: {then}\n"
    assert [(host.root / name / "member/snap/db").read_text() for name in ("old", "old.old")] == ["after", "before"]


def test_files_that_the_kubelet_reads_next_to_the_manifests_are_found(host):
    host.program("kubeadm")
    copy = POD.format(name="etcd", more="    name: etcd\n")
    for name in ("etcd.yaml", "etcd.yaml.backup", ".etcd.yaml.swp", "my copy"):
        host.manifest(name, copy)
    host.manifest("etcd.json", '{"kind": "Pod", "metadata": {"name": "etcd", "namespace": "kube-system"}}')
    host.manifest("kube-vip.yaml", POD.format(name="kube-vip", more="    name: etcd\n"))
    (host.manifests / "old").mkdir()
    (host.manifests / "old/etcd.yaml").write_text(copy)

    found = parse_host("cp-1", host.do(queries.EXAMINE.script)).stray_manifests

    assert found == tuple(f"{MANIFESTS}/{name}" for name in ("etcd.json", "etcd.yaml.backup", "my copy"))


def test_only_the_clusters_own_static_pods_make_a_control_plane(host):
    (host.manifests / "kube-apiserver.yaml").unlink()
    host.start_static_pod("kube-scheduler")
    host.start("kube-apiserver", cgroup="0::/kubepods.slice/kubepods-pod3f2504e0_4f89_11d3_9a0c_0305e82c3301.slice/x")
    host.start("etcd")

    found = parse_host("node-1", host.do(queries.HOST_VERSIONS.script))

    assert (found.components, found.services) == ({"kube-scheduler": None}, {"etcd"})
    assert not found.control_plane


def test_cluster_api_machines_are_detected_on_a_control_plane_node(host):
    (host.root / "etc/kubernetes/admin.conf").touch()
    host.program("kubeadm")
    host.program("kubectl", "printf 'cp-1 dev-cp-x7\\nnode-1 \\n'")

    assert parse_host("cp-1", host.do(queries.EXAMINE.script)).capi_machines == {"cp-1": "dev-cp-x7"}


def test_kubeadm_that_shadows_the_packaged_one_is_detected(host):
    host.program("apt-get")
    host.program("dpkg-query", "printf 'kubeadm\\t1.36.3-1.1\\thold ok installed\\n'")
    host.program("kubeadm")
    shadow = host.program("/usr/local/bin/kubeadm")

    strangers = parse_host("cp-1", host.do(queries.EXAMINE.script)).shadowing_binaries
    shadow.unlink()
    shadow.symlink_to("/usr/bin/kubeadm")

    assert strangers == {"kubeadm": "/usr/local/bin/kubeadm"}
    assert parse_host("cp-1", host.do(queries.EXAMINE.script)).shadowing_binaries == {}


@pytest.mark.parametrize("told", [True, False])
def test_expiry_of_a_repository_key_is_read_from_its_file(host, told):
    host.write("/key.gpg", Signer("mirror").key(expires=time.time() + 5 * 86400 if told else None))
    sources = host.root / "etc/apt/sources.list.d"
    sources.mkdir(parents=True)
    entry = "deb [signed-by=/key.gpg] https://pkgs.k8s.io/core:/stable:/v1.36/deb/ /\n"
    (sources / "kubernetes.list").write_text(entry)
    host.program("apt-get")

    keys = parse_available(host.do(apt_scripts.OFFERS.script, "1.37")).key_expiry_by_file

    assert [round((at - time.time()) / 86400) for at in keys.values()] == ([5] if told else [])


def test_kubeadm_gets_the_manifests_proxies_if_its_environment_has_none(host):
    command = "export no_proxy=mine\nwith_proxies kubeadm upgrade; env | grep -c HTTP_PROXY || true"
    said = host.do(scripts.using("cluster/facts/proxies.sh", command))

    assert sorted(said.splitlines()) == ["0", "HTTP_PROXY=http://10.0.0.9:3128", "no_proxy=mine", "upgrade"]


@pytest.mark.parametrize(
    ("version", "minor", "asked"),
    [
        ("v1.37.2", "1.37", "upgrade apply phase preflight --dry-run --yes v1.37.2"),
        ("v1.31.9", "1.31", "upgrade apply --dry-run --yes v1.31.9"),
        ("v1.38.0-rc.1", "1.38",
         "upgrade apply phase preflight --dry-run --yes --allow-release-candidate-upgrades v1.38.0-rc.1"),
        ("v1.38.0-beta.0", "1.38",
         "upgrade apply phase preflight --dry-run --yes --allow-experimental-upgrades v1.38.0-beta.0"),
    ],
)  # fmt: skip
def test_each_kubeadm_version_gets_the_preflight_command_it_supports(host, version, minor, asked):
    new = 'echo "[ERROR Asked]: $*"'
    host.program("apt-get")
    host.program("apt-cache")
    host.program("dpkg-deb", f'mkdir -p "$3/usr/bin"; cd "$3/usr/bin"; echo \'{new}\' > kubeadm; chmod 755 kubeadm')

    [complaint], _ = parse_preflight(host.do(apt_scripts.PREFLIGHT.script, minor, f"{version[1:]}-1.1", version))

    assert complaint.text == asked


CORE = "Core libraries or services have been updated since boot-up:\n  * glibc\n  * kernel\n\n"
NOT_INSTALLED = "install unattended-upgrades, needrestart or needs-restarting"


@pytest.mark.parametrize(
    ("files", "restarting", "reboot"),
    [
        ({"run/reboot-required": "", "run/reboot-required.pkgs": "linux-image-6.1\nlibc6\nlibc6\n"}, None,
         RebootNeed(required=True, packages=("libc6", "linux-image-6.1"))),
        ({"run/reboot-required": ""}, None, RebootNeed(required=True)),
        ({"etc/kernel/postinst.d/unattended-upgrades": ""}, None, RebootNeed(required=False)),
        ({"etc/kernel/postinst.d/update-notifier": ""}, None, RebootNeed(required=False)),
        ({}, None, RebootNeed(required=None, unknown=NOT_INSTALLED)),
        ({}, (0, "Reboot should not be necessary."), RebootNeed(required=False)),
        ({}, (1, f"{CORE}Reboot is required to fully utilize these updates."),
         RebootNeed(required=True, packages=("glibc", "kernel"))),
        ({}, (1, "Error: the rpmdb cannot be opened"),
         RebootNeed(required=None, unknown="Error: the rpmdb cannot be opened")),
    ],
)  # fmt: skip
def test_reboot_required_file_is_read(host, files, restarting, reboot):
    for name, text in files.items():
        host.write(name, text)
    if restarting:
        host.program("needs-restarting", f"[ \"$*\" = -r ] || exit 9\necho '{restarting[1]}'\nexit {restarting[0]}")

    assert parse_reboot(host.do(queries.REBOOT.script)) == reboot


def test_dnf_plugin_is_used_without_needs_restarting(host):
    host.program("dnf", f"[ \"$*\" != '-q needs-restarting -r' ] || {{ echo '{CORE}Reboot is required'; exit 1; }}")

    assert parse_reboot(host.do(queries.REBOOT.script)) == RebootNeed(required=True, packages=("glibc", "kernel"))


@pytest.mark.parametrize(
    ("status", "boot", "reboot"),
    [
        ("1", 0, RebootNeed(required=False)),
        ("2", 0, RebootNeed(required=True)),
        ("3", 0, RebootNeed(required=True)),
        ("3", 4_000_000_000, RebootNeed(required=False)),  # an older kernel boots on purpose
    ],
)
def test_needrestart_reports_whether_the_newest_kernel_runs(host, status, boot, reboot):
    for name, text in {"boot/vmlinuz-6.1.0-38-amd64": "", "proc/stat": f"btime {boot}\n"}.items():
        host.write(name, text)
    host.program(
        "needrestart", f"[ \"$*\" = '-b -k' ] && echo 'NEEDRESTART-KCUR: 6.1.0-37'; echo 'NEEDRESTART-KSTA: {status}'"
    )

    assert parse_reboot(host.do(queries.REBOOT.script)) == reboot


@pytest.mark.parametrize(("boot", "needed"), [(0, True), (4_000_000_000, False)])
def test_kernel_installed_since_boot_needs_a_reboot_as_a_fallback(host, boot, needed):
    for name, text in {"boot/vmlinuz-6.1.0-37-amd64": "", "proc/stat": f"cpu 1\nbtime {boot}\nprocesses 1\n"}.items():
        host.write(name, text)

    assert parse_reboot(host.do(queries.REBOOT.script)) == RebootNeed(required=needed)


@pytest.mark.parametrize(
    ("metrics", "units"),
    [
        ('kubeproxy_sync_proxy_rules_last_timestamp_seconds{ip_family="IPv4"} 1.798e+09', ["kube-proxy"]),
        ("kubeproxy_sync_proxy_rules_last_timestamp_seconds 1.798e+09", ["kube-proxy"]),
        ("kubeproxy_sync_proxy_rules_last_timestamp_seconds 0", []),
        ("", []),
    ],
)
def test_kube_proxy_counts_as_started_when_it_has_written_its_rules(host, metrics, units):
    class Metrics(BaseHTTPRequestHandler):
        def do_GET(self):
            self.send_response(200)
            self.end_headers()
            self.wfile.write(f"# TYPE kubeproxy gauge\n{metrics}\n".encode())

        def log_message(self, *_):
            pass

    host.shares_network = True
    with HTTPServer(("127.0.0.1", 0), Metrics) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        answer = sections(host.do(BOOT.script.replace("/10249", f"/{server.server_port}")))
        server.shutdown()

    assert [section.fields[0] for section in answer.get("unit", ())] == units


def test_connections_are_tried_and_nothing_is_sent(host):
    host.shares_network = True
    with socket.create_server(("127.0.0.1", 0)) as open_, socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))  # nobody listens there
        there, not_there = open_.getsockname(), closed.getsockname()

        answer = host.do(queries.CONNECT.script, *map(str, (*there, *not_there)))
        connection, _ = open_.accept()
        with connection:
            sent = connection.recv(1)

    assert parse_connections(answer) == {there: "", not_there: "Connection refused"}
    assert sent == b""
