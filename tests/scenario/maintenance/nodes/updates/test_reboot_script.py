"""The script that reboots a host, with fake commands."""

import json

import pytest

from tests.fakes import scripts
from tests.fakes.shellhost import ShellHost

REBOOT = scripts.whole("maintenance/nodes/updates/reboot.sh")
COMPONENTS = ("kube-apiserver", "kube-controller-manager", "kube-scheduler")
_HOLDER = {"path": "/spec/holderIdentity"}
_PATCH = [{"op": "test", **_HOLDER, "value": "cp-1_1b2c"}, {"op": "remove", **_HOLDER}]
RELEASED = f"patch {json.dumps(_PATCH, separators=(',', ':'))}"
#: /units lists the services. One that is told to stop stays `deactivating` until it is killed.
SYSTEMCTL = """
case $* in
  *--all*) cat /units ;;
  *=ActiveState*) if grep -q '^systemctl kill' /calls; then echo failed; else echo deactivating; fi ;;
  reboot*) [ ! -e /inhibited ] ;;
esac
"""


@pytest.fixture
def host(tmp_path):
    made = ShellHost(tmp_path, "sleep")
    made.write("/units")
    made.write("/etc/kubernetes/admin.conf")
    made.program("systemctl", SYSTEMCTL)
    made.program("hostname", "echo cp-1")
    made.program(
        "kubectl", 'case $* in *" get "*) cat /lease ;; *) for last; do :; done; echo "patch $last" >> /calls ;; esac'
    )
    return made


def with_static_pods(host):
    for name in COMPONENTS:
        host.start_static_pod(name)


def with_service(host, unit, program):
    lines = f"Id={unit}.service\nMainPID={host.start(program)}\nExecStart={{ path=/usr/bin/{program} ;\n\n"
    host.write("/units", host.read("/units") + lines)


def rebooted(host, *words, holder=""):
    """Return what the script changed, in order."""
    host.write("/lease", holder)
    host.do(REBOOT, *words)
    return [call for call in host.calls("systemctl", "kill", "patch") if " show " not in call and " list-" not in call]


def test_a_control_plane_node_releases_its_leases_before_it_reboots(host):
    with_static_pods(host)

    assert rebooted(host, holder="cp-1_1b2c") == [
        "systemctl stop kubelet",
        "kill -TERM kube-scheduler",
        "kill -TERM kube-controller-manager",
        RELEASED,
        "kill -TERM kube-apiserver",
        "systemctl reboot",
    ]


@pytest.mark.parametrize("holder", ["another-host_1b2c", ""])
def test_the_leadership_of_another_host_stays(host, holder):
    with_static_pods(host)

    assert not [change for change in rebooted(host, holder=holder) if change.startswith("patch")]


def test_kube_vip_exits_before_the_api_server(host):
    with_static_pods(host)
    host.start_static_pod("kube-vip")

    assert rebooted(host)[:2] == ["systemctl stop kubelet", "kill -TERM kube-vip"]


def test_a_worker_only_reboots(host):
    assert rebooted(host, "-i") == ["systemctl reboot -i"]


def test_rke2_is_stopped_instead_of_the_kubelet(host):
    with_static_pods(host)
    with_service(host, "rke2-server", "rke2")

    done = rebooted(host)

    assert (done[0], done[-2:]) == ("systemctl stop rke2-server", ["kill -TERM kube-apiserver", "systemctl reboot"])


def test_services_release_their_leases_and_start_again_if_the_host_does_not_reboot(host):
    for name in COMPONENTS:
        with_service(host, f"my-{name}", name)
    host.write("/inhibited")

    assert rebooted(host, holder="cp-1_1b2c") == [
        "systemctl stop my-kube-scheduler my-kube-controller-manager",
        RELEASED,
        "systemctl stop --no-block -- my-kube-apiserver",
        "systemctl kill --signal=KILL -- my-kube-apiserver",
        "systemctl reboot",
        "systemctl start my-kube-apiserver my-kube-scheduler my-kube-controller-manager",
    ]
