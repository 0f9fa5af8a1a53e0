"""The script that reboots a host, with fake commands."""

import json
import socket
import subprocess

import pytest

from tests.fakes import scripts

REBOOT = scripts.alone("maintenance/system/reboot.sh")
#: What the script has around it; each writes down that it was called.
AROUND = """
systemctl() { echo "systemctl $*"; }
runs() { [ -s "$SERVER" ]; }
unit_of() { :; }
process_of() { :; }
stop_api_server() { echo "stop the API server"; }
pids_of() { echo "$1"; }
kill() { echo "end $*"; }
timeout() { shift; echo "$*"; }
own_api() { case $* in *" get "*) cat "$LEASE" ;; *) echo "put $(cat)" >&2 ;; esac; }
"""


def rebooted(tmp_path, *, holder, control_plane=True, more=""):
    """What the script did, in order."""
    lease, server = tmp_path / "lease", tmp_path / "server"
    spec = {"holderIdentity": holder, "leaseDurationSeconds": 15}
    lease.write_text(json.dumps({"spec": spec}, separators=(",", ":")))
    server.write_text("runs" if control_plane else "")
    env = {"PATH": "/usr/bin:/bin", "LEASE": str(lease), "SERVER": str(server)}
    done = subprocess.run(
        ["sh", "-c", AROUND + more + REBOOT],
        env=env,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
        check=True,
    )
    return done.stdout.splitlines()


def test_a_control_plane_node_releases_its_leases_before_it_reboots(tmp_path):
    assert rebooted(tmp_path, holder=f"{socket.gethostname()}_1b2c") == [
        "systemctl stop kubelet",
        "end kube-scheduler kube-controller-manager",
        "tail -s 0.1 --pid=kube-scheduler -f /dev/null",
        "tail -s 0.1 --pid=kube-controller-manager -f /dev/null",
        'put {"spec":{"leaseDurationSeconds":15}}',
        "stop the API server",
        "systemctl reboot",
    ]


@pytest.mark.parametrize("holder", ["another-host_1b2c", ""])
def test_the_leadership_of_another_host_stays(tmp_path, holder):
    done = rebooted(tmp_path, holder=holder)

    assert f'put {{"spec":{{"holderIdentity":"{holder}","leaseDurationSeconds":15}}}}' in done


def test_a_worker_only_reboots(tmp_path):
    assert rebooted(tmp_path, holder="", control_plane=False) == ["systemctl reboot"]


def test_rke2_is_stopped_instead_of_the_kubelet(tmp_path):
    done = rebooted(tmp_path, holder="", more='unit_of() { [ "$1" != rke2 ] || echo rke2-server; }\n')

    assert (done[0], done[-2:]) == ("systemctl stop rke2-server", ["stop the API server", "systemctl reboot"])


def test_services_release_their_leases_and_start_again_if_the_host_does_not_reboot(tmp_path):
    services = """
unit_of() { [ "$1" = rke2 ] || echo "my-$1"; }
process_of() { echo 7; }
systemctl() { echo "systemctl $*"; [ "$1" != reboot ]; }
timeout() { return 124; }
"""

    assert rebooted(tmp_path, holder=f"{socket.gethostname()}_1b2c", control_plane=False, more=services) == [
        "systemctl stop my-kube-scheduler my-kube-controller-manager",
        'put {"spec":{"leaseDurationSeconds":15}}',
        "systemctl stop --no-block my-kube-apiserver",
        "systemctl kill --signal=KILL my-kube-apiserver",
        "systemctl reboot",
        "systemctl start my-kube-apiserver my-kube-scheduler my-kube-controller-manager",
    ]
