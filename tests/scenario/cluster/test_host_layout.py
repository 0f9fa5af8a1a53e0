"""The real script discovers the paths, and other scripts receive them."""

import pytest

from orchestrator.cluster.facts.layout import HostLayout
from orchestrator.cluster.layouts import Layouts
from orchestrator.engine.clock import SystemClock
from orchestrator.transport.detached import Unit, run_detached
from tests.fakes import scripts
from tests.fakes.shellhost import ShellHost
from tests.fakes.static_pods import static_pod

#: Units are stopped. `systemctl show --property=… -- UNIT` prints lines of the file `UNIT`.
SYSTEMCTL = """
for unit; do :; done
lines=$(grep -s -E "^($(echo "${2#*=}" | tr , '|'))=" /units/$unit)
if [ "$3" = --value ]; then echo "$lines" | cut -d = -f 2-; else echo "$lines"; fi
"""


def with_layout(code):
    return scripts.using("cluster/facts/layout.sh", code)


class Host(ShellHost):
    def __init__(self, root):
        super().__init__(root)
        self.program("systemctl", SYSTEMCTL)
        self.layouts, self.reached = Layouts(), self.machine()
        self.reached.environment = self.layouts.environment

    def unit(self, name, binary, flags, *env_files):
        lines = [f"ExecStart={{ path={binary} ; argv[]={binary} {flags} ; ignore_errors=no }}", "MainPID=0"]
        lines += [f"EnvironmentFiles={file} (ignore_errors=yes)" for file in env_files]
        self.write(f"units/{name}", "\n".join(lines))

    def kubelet(self, ca_file, binary="/usr/bin/kubelet"):
        self.write("/kubelet.yaml", f"authentication:\n  x509:\n    clientCAFile: {ca_file}\n")
        self.write("/kubelet.env", 'ARGS="--kubeconfig=/etc/kubernetes/kubelet.conf \\\n--config=/kubelet.yaml"')
        self.unit("kubelet", binary, "$ARGS", "/kubelet.env")

    def layout(self):
        return self.layouts.of(self.reached)


@pytest.fixture
def host(tmp_path):
    return Host(tmp_path)


def test_script_defaults_match_those_of_python(host):
    default = HostLayout()
    show = 'echo "$pki" "$kubelet_config" "$kubelet_env_files" "$containerd_config"'

    printed = host.do(with_layout(show))

    paths = [default.pki, default.kubelet_config, *default.kubelet_env_files, default.containerd_config]
    assert printed.split() == paths


def test_stopped_worker_shows_its_files_in_its_units(host):
    host.kubelet("/var/lib/minikube/certs/ca.crt")
    host.unit("containerd", "/usr/bin/containerd", "--config /usr/share/containerd/config.toml")

    layout = host.layout()

    assert layout.pki == "/var/lib/minikube/certs"
    assert layout.kubelet_config == "/kubelet.yaml"
    assert layout.kubelet_env_files == ("/kubelet.env",)
    assert layout.containerd_config == "/usr/share/containerd/config.toml"


@pytest.mark.parametrize("directory", ["manifests", "orchestrator-restore-1"])
def test_certificate_directory_comes_from_api_server_manifest_even_if_moved_aside(host, directory):
    host.write(
        f"etc/kubernetes/{directory}/kube-apiserver.yaml", static_pod("server", "--client-ca-file=/srv/certs/ca.crt")
    )

    assert host.layout().pki == "/srv/certs"


def test_kubelet_with_its_own_client_ca_does_not_move_the_certificate_directory(host):
    host.write("etc/kubernetes/pki/ca.crt")
    host.kubelet("/etc/ssl/company/ca.crt")

    assert host.layout().pki == HostLayout().pki


@pytest.mark.parametrize("detached", [False, True])
def test_scripts_get_the_paths_and_find_binaries_next_to_the_kubelet(host, detached):
    host.kubelet("/var/lib/minikube/certs/ca.crt", "/binaries/kubelet")
    host.program("/binaries/kubelet")
    host.program("/binaries/kubeadm", "echo kubeadm of minikube")
    argv = ["sh", "-c", with_layout('echo "$pki"; kubeadm')]

    if detached:
        unit = Unit("run", "step", systemd=False)
        done = run_detached(host.reached, argv, unit=unit, timeout_s=60.0, clock=SystemClock())
    else:
        done = host.reached.run(argv, timeout_s=60.0)

    assert done.text.splitlines() == ["/var/lib/minikube/certs", "kubeadm of minikube"]


def test_host_is_asked_once_and_only_for_scripts_that_need_it(host):
    host.reached.run(["sh", "-c", "true"], timeout_s=60.0)
    assert host.calls() == []
    host.reached.run(["sh", "-c", with_layout(":")], timeout_s=60.0)
    asked = host.calls()
    host.reached.run(["sh", "-c", with_layout(":")], timeout_s=60.0)

    assert host.calls() == asked != []
