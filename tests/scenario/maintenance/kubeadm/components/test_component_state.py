"""The real script that finds crashing units and static pods."""

import pytest

from orchestrator.cluster.facts.pod_logs import RECENT_LOGS, fatal_errors
from orchestrator.cluster.facts.sections import sections
from orchestrator.maintenance.kubeadm.components.crashes import ALL_COMPONENTS, read_failures
from tests.fakes.shellhost import ShellHost
from tests.fakes.static_pods import static_pod

pytestmark = pytest.mark.slow
#: Every unit but CRI-O has failed. `/run/units` lists those of Kubernetes.
SYSTEMCTL = """case $* in
  *--all*) cat /run/units ;;
  *crio) echo inactive ;;
  *ActiveState,*) echo ActiveState=failed ;;
esac"""
LOGS = "/var/log/pods/kube-system_etcd-cp-1_1/etcd"


@pytest.fixture
def host(tmp_path):
    made = ShellHost(tmp_path)
    made.program("systemctl", SYSTEMCTL)
    made.program("journalctl", 'echo "Error: log of $3"')
    return made


def install_units(host, **programs):
    units = (
        f"Id={unit}.service\nExecStart={{ path=/bin/{name} ; }}\nActiveState=failed\nMainPID=0\n\n"
        for unit, name in programs.items()
    )
    host.write("/run/units", "".join(units))


def errors(host):
    return {failure.component: failure.last_error for failure in read_failures(host, "cp-1", ALL_COMPONENTS)}


def test_units_of_the_runtime_and_of_kubernetes_are_quoted(host):
    install_units(host, kubelet="kubelet", api="kube-apiserver")

    assert errors(host) == {
        "containerd": "Error: log of --unit=containerd",
        "kubelet": "Error: log of --unit=kubelet",
        "kube-apiserver": "Error: log of --unit=api",
    }


def test_k3s_needs_no_other_unit(host):
    install_units(host, k3s="k3s")

    assert list(errors(host)) == ["k3s"]


def test_static_pod_is_quoted_instead_of_a_leftover_unit(host):
    install_units(host, etcd="etcd")
    host.write("/etc/kubernetes/manifests/etcd.yaml", static_pod("etcd"))
    host.write(f"{LOGS}/3.log", "2027-01-04T01:57:33Z stderr F panic: bad page\n")

    assert errors(host)["etcd"] == "panic: bad page"

    host.start_static_pod("etcd")
    host.write(f"{LOGS}/4.log", "2027-01-04T01:57:53Z stderr F starting\n")

    assert "etcd" not in errors(host)
    assert fatal_errors(sections(host.ask("cp-1", RECENT_LOGS))) == {"etcd": "panic: bad page"}
