"""A control plane that reboots gives its leadership back: the real kubectl changes a real lease."""

import pytest

from tests.fakes import scripts
from tests.fakes.shellhost import ShellHost

pytestmark = pytest.mark.api
LEASES = "/apis/coordination.k8s.io/v1/namespaces/kube-system/leases"
REBOOT = scripts.whole("maintenance/nodes/updates/reboot.sh")
#: It asks for another lease than that of the control plane's own controller manager.
KUBECTL = """shift 2; exec {kubectl} --kubeconfig={kubeconfig} $(echo "$@" | sed 's/kube-controller-manager/left/')"""


@pytest.mark.parametrize(("holder", "kept"), [("cp-1", False), ("another-host", True)])
@pytest.mark.essential
def test_lease_held_by_this_host_loses_its_holder(plane, load, tmp_path, holder, kept):
    rest = {"leaseDurationSeconds": 15}
    spec = {"holderIdentity": f"{holder}_1b2c", **rest}
    load.attempt("DELETE", f"{LEASES}/left")
    load.ask("POST", LEASES, {"metadata": {"name": "left"}, "spec": spec})
    host = ShellHost(tmp_path, "systemctl")
    host.shares_network, host.shared_directories = True, (plane.kubectl.resolve().parent, plane.kubeconfig.parent)
    host.program("hostname", "echo cp-1")
    host.program("kubectl", KUBECTL.format(kubectl=plane.kubectl.resolve(), kubeconfig=plane.kubeconfig))
    host.start_static_pod("kube-apiserver")

    host.do(REBOOT)

    assert load.get(f"{LEASES}/left")["spec"] == (spec if kept else rest)
