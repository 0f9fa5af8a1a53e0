"""The real script discovers the paths, and other scripts receive them. Hosts are directories."""

import pytest

from orchestrator.cluster.facts.layout import HostLayout
from orchestrator.cluster.layouts import Layouts
from orchestrator.engine.clock import SystemClock
from orchestrator.transport.detached import Unit, run_detached
from tests.fakes import scripts
from tests.fakes.hosts import machine
from tests.fakes.restorehost import Below

INCLUDE = scripts.whole("cluster/facts/layout.sh")
#: Units are stopped. `systemctl show --property=… -- UNIT` prints lines of the file `UNIT`.
SYSTEMCTL = """#!/bin/sh
echo asked >> {root}/asked
for unit; do :; done
lines=$(grep -s -E "^($(echo "${{2#*=}}" | tr , '|'))=" {root}/units/$unit)
if [ "$3" = --value ]; then echo "$lines" | cut -d = -f 2-; else echo "$lines"; fi
"""


class Host:
    def __init__(self, root):
        self.root, self.layouts = root, Layouts()
        self.write("bin/systemctl", SYSTEMCTL.format(root=root))
        self.machine = machine(Below(root))
        self.machine.environment = self.layouts.environment

    def write(self, path, text=""):
        file = self.root / path
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_text(text)
        file.chmod(0o755)
        return str(file)

    def unit(self, name, binary, flags, *env_files):
        lines = [f"ExecStart={{ path={binary} ; argv[]={binary} {flags} ; ignore_errors=no }}", "MainPID=0"]
        lines += [f"EnvironmentFiles={file} (ignore_errors=yes)" for file in env_files]
        self.write(f"units/{name}", "\n".join(lines))

    def kubelet(self, ca_file, binary="/usr/bin/kubelet"):
        config = self.write("kubelet.yaml", f"authentication:\n  x509:\n    clientCAFile: {ca_file}\n")
        env_file = self.write("kubelet.env", f'ARGS="--kubeconfig=/etc/kubernetes/kubelet.conf \\\n--config={config}"')
        self.unit("kubelet", binary, "$ARGS", env_file)

    def layout(self):
        return self.layouts.of(self.machine)


@pytest.fixture
def host(tmp_path):
    return Host(tmp_path)


def test_script_defaults_match_those_of_python(host):
    default = HostLayout()
    show = 'echo "$pki" "$kubelet_config" "$kubelet_env_files" "$containerd_config"'

    printed = machine(Below(host.root)).run(["sh", "-c", INCLUDE + show], timeout_s=60.0).text

    paths = [default.pki, default.kubelet_config, *default.kubelet_env_files, default.containerd_config]
    assert printed.replace(str(host.root), "").split() == paths


def test_stopped_worker_shows_its_files_in_its_units(host):
    host.kubelet("/var/lib/minikube/certs/ca.crt")
    host.unit("containerd", "/usr/bin/containerd", "--config /usr/share/containerd/config.toml")

    layout = host.layout()

    assert layout.pki == "/var/lib/minikube/certs"
    assert layout.kubelet_config == f"{host.root}/kubelet.yaml"
    assert layout.kubelet_env_files == (f"{host.root}/kubelet.env",)
    assert layout.containerd_config == "/usr/share/containerd/config.toml"


@pytest.mark.parametrize("directory", ["manifests", "orchestrator-restore-1"])
def test_certificate_directory_comes_from_api_server_manifest_even_if_moved_aside(host, directory):
    host.write(f"etc/kubernetes/{directory}/kube-apiserver.yaml", '    - "--client-ca-file=/srv/certs/ca.crt"\n')

    assert host.layout().pki == "/srv/certs"


def test_kubelet_with_its_own_client_ca_does_not_move_the_certificate_directory(host):
    host.write("etc/kubernetes/pki/ca.crt")
    host.kubelet("/etc/ssl/company/ca.crt")

    assert host.layout().pki == HostLayout().pki


@pytest.mark.parametrize("detached", [False, True])
def test_scripts_get_the_paths_and_find_binaries_next_to_the_kubelet(host, detached):
    host.kubelet("/var/lib/minikube/certs/ca.crt", host.write("binaries/kubelet"))
    host.write("binaries/kubeadm", "#!/bin/sh\necho kubeadm of minikube")
    # This machine may have a kubeadm of its own.
    argv = ["sh", "-c", f'PATH={host.root}/bin\n{INCLUDE}echo "$pki"; kubeadm']
    host.machine.environment = lambda _, words: host.layouts.environment(without_own_binaries, words)
    without_own_binaries = machine(_WithoutKubeadm(host.root))

    if detached:
        unit = Unit("run", "step", root=str(host.root / "state"), systemd=False)
        done = run_detached(host.machine, argv, unit=unit, timeout_s=60.0, clock=SystemClock())
    else:
        done = host.machine.run(argv, timeout_s=60.0)

    assert done.text.splitlines() == ["/var/lib/minikube/certs", "kubeadm of minikube"]


class _WithoutKubeadm(Below):
    def _moved(self, word):
        return f"command() {{ false; }}\n{super()._moved(word)}" if "\n" in word else word


def test_host_is_asked_once_and_only_for_scripts_that_need_it(host):
    asked = host.root / "asked"

    host.machine.run(["sh", "-c", "true"], timeout_s=60.0)
    assert not asked.exists()
    host.machine.run(["sh", "-c", INCLUDE], timeout_s=60.0)
    asked.unlink()
    host.machine.run(["sh", "-c", INCLUDE], timeout_s=60.0)

    assert not asked.exists()
