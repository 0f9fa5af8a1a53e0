"""The scripts that find Kubernetes on a host by its services. systemd, processes and kubectl are made up."""

import base64
import hashlib
import json

import pytest

from orchestrator.cluster.facts.sections import sections
from orchestrator.cluster.recognition import ASK_IDENTITY
from orchestrator.maintenance.nodes.updates.readiness import READINESS
from tests.fakes import scripts
from tests.fakes.shellhost import ShellHost, real

#: As systemd 252 prints it.
UNIT = """Type={type}
MainPID={process}
ExecStart={{ path={path} ; argv[]={path} {words} ; ignore_errors=no ; start_time=[n/a] ; pid=0 ; status=0/0 }}
Id={name}.service
ActiveState={state}
UnitFileState={enabled}

"""


class Host(ShellHost):
    def __init__(self, root):
        super().__init__(root)
        self.write("/units")
        # Without `--all`, systemd leaves out units that are inactive.
        self.program("systemctl", "case $* in *--all* | *--property=*) cat /units ;; esac")

    def unit(self, name, path, process=0, **more):
        usual = {"type": "notify", "state": "active" if process else "inactive", "enabled": "enabled", "words": ""}
        self.write("/units", self.read("/units") + UNIT.format(name=name, path=path, process=process, **(usual | more)))

    def asks(self):
        return self.do(scripts.OWN_API).split()


KUBECTL = 'echo "$0" "$@"'


@pytest.fixture
def host(tmp_path):
    return Host(tmp_path)


def test_units_are_recognized_by_their_binaries_and_not_by_their_names(host):
    host.unit("k3s-edge", "/opt/bin/k3s", 7)
    host.unit("rke2-agent", "/usr/bin/rke2", enabled="disabled")
    host.unit("snapshot", "/opt/bin/k3s", type="oneshot", state="failed")
    host.unit("api", "/usr/bin/start-api.sh", server := host.start("/opt/kube-apiserver"))
    host.unit("scheduler", "/usr/bin/kube-scheduler")
    host.unit("etcd", "/usr/bin/something", 8)

    assert host.do(scripts.using("cluster/facts/node_programs.sh", "node_units")).splitlines() == [
        "k3s k3s-edge active 7 /opt/bin/k3s",
        f"kube-apiserver api active {server} -",
        "kube-scheduler scheduler inactive 0 /usr/bin/kube-scheduler",
    ]


def test_k3s_is_asked_with_the_files_of_its_own_data_directory(host):
    host.unit("k3s", "/usr/local/bin/k3s", host.start("/data/k3s/data/0a1b/bin/k3s"))
    host.program("/data/k3s/data/current/bin/kubectl", KUBECTL)
    host.write("/data/k3s/server/cred/admin.kubeconfig", "clusters:\n- cluster:\n    server: https://[::1]:6444\n")

    assert host.asks()[:3] == [
        "/data/k3s/data/current/bin/kubectl",
        "--kubeconfig=/data/k3s/server/cred/admin.kubeconfig",
        "--server=https://[::1]:6444",
    ]


def test_rke2_has_its_usual_directory_while_its_kubelet_does_not_run(host):
    host.unit("rke2-server", "/usr/bin/rke2", state="activating")
    host.program("/var/lib/rancher/rke2/bin/kubectl", KUBECTL)
    host.write("/var/lib/rancher/rke2/agent/pod-manifests/etcd.yaml", "")

    assert host.asks()[0] == "/var/lib/rancher/rke2/bin/kubectl"
    assert host.do(scripts.whole("cluster/facts/units.sh")) == "@@unit rke2 rke2-server activating\n@@stopped etcd\n"


def test_a_service_is_asked_as_the_controller_manager_by_the_name_that_its_certificate_has(host):
    host.write("/manager.json", json.dumps({"clusters": [{"cluster": {"server": "https://api.example:443"}}]}))
    host.unit("api", "/bin/kube-apiserver", host.start("kube-apiserver", "--secure-port", "8443", "--bind-address=::"))
    host.unit(
        "kcm", "/bin/kube-controller-manager", host.start("kube-controller-manager", "--kubeconfig=/manager.json")
    )
    host.program("/bin/kubectl", KUBECTL)

    assert host.asks()[1:4] == [
        "--kubeconfig=/manager.json",
        "--server=https://127.0.0.1:8443",
        "--tls-server-name=api.example",
    ]


def test_health_check_reports_a_missing_kubeconfig_and_passes_on_an_etcd_only_host(host):
    host.unit("etcd", "/bin/etcd", 7)
    alone = host.run(scripts.whole("cluster/facts/api.sh"), "0").stdout
    host.unit("api", "/bin/kube-apiserver")

    assert alone == "@@none\n"
    assert "no kubeconfig" in host.run(scripts.whole("cluster/facts/api.sh"), "0").stdout


@pytest.mark.parametrize("kind", ["k3s", "named", "within"])
def test_the_ca_is_found_before_the_kubelet_runs(host, kind):
    host.write("/var/lib/rancher/k3s/agent/server-ca.crt" if kind == "k3s" else "kubelet/ca.crt", "ours\n")
    data = f"certificate-authority-data: {base64.b64encode(b'ours' + bytes([10])).decode()}"
    host.write(
        "kubelet/config", f"- cluster:\r\n    {data if kind == 'within' else 'certificate-authority: ca.crt'}\r\n"
    )
    host.unit("node", "/bin/k3s" if kind == "k3s" else "/bin/kubelet", words="--kubeconfig /kubelet/config")

    assert host.run(ASK_IDENTITY[-1]).stdout.split()[0] == hashlib.sha256(b"ours\n").hexdigest()


def readiness(host):
    return sections(host.do(READINESS.script))


def test_a_newer_rke2_that_the_boot_would_start_is_named(host):
    """rancher/rke2#9305: `dnf update` had installed it. Here, two other binaries represent the two versions."""
    host.unit("rke2-server", "/new/rke2", host.start("/usr/bin/rke2"))
    host.path("/usr/bin/rke2").symlink_to(real("bash"))
    host.path("/new").mkdir()
    host.path("/new/rke2").symlink_to(real("find"))

    text, _, remedy = readiness(host).text("temporary").splitlines()[0].partition("\t")

    assert text.startswith("rke2 ")
    assert "new/rke2" in remedy


@pytest.mark.parametrize(("setting", "follows"), [("node-name: n1", False), ("# node-name: n1", True)])
def test_the_node_follows_its_hosts_name_unless_the_settings_have_one(host, setting, follows):
    host.unit("k3s", "/usr/local/bin/k3s", host.start("k3s"))
    host.write("etc/rancher/k3s/config.yaml.d/50-name.yaml", f"{setting}\n")

    assert ("named" in readiness(host)) is follows
