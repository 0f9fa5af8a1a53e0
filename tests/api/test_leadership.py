"""A control plane that reboots gives its leadership back: the real kubectl changes a real lease."""

import socket
import subprocess

import pytest

from tests.fakes import scripts

pytestmark = pytest.mark.api
LEASES = "/apis/coordination.k8s.io/v1/namespaces/kube-system/leases"
REBOOT = scripts.alone("maintenance/system/reboot.sh")
#: Nothing ends here, and the lease is another one than that of the control plane's own controller manager.
AROUND = """
systemctl() { :; }
runs() { :; }
pids_of() { :; }
kill() { :; }
unit_of() { :; }
stop_api_server() { :; }
own_api() { "$KUBECTL" --kubeconfig="$KUBECONFIG" $(echo "$@" | sed 's/kube-controller-manager/left/'); }
"""


@pytest.mark.parametrize(("host", "kept"), [(socket.gethostname(), False), ("another-host", True)])
def test_lease_held_by_this_host_loses_its_holder(plane, load, host, kept):
    rest = {"leaseDurationSeconds": 15}
    spec = {"holderIdentity": f"{host}_1b2c", **rest}
    load.attempt("DELETE", f"{LEASES}/left")
    load.ask("POST", LEASES, {"metadata": {"name": "left"}, "spec": spec})
    env = {"PATH": "/usr/bin:/bin", "KUBECTL": str(plane.kubectl), "KUBECONFIG": str(plane.kubeconfig)}

    subprocess.run(["sh", "-c", AROUND + REBOOT], env=env, check=True)

    assert load.get(f"{LEASES}/left")["spec"] == (spec if kept else rest)
