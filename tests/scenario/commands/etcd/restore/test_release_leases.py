"""A host releases the leader Leases of its own stopped components, and no others."""

import json

import pytest

from tests.fakes.shellhost import ShellHost

pytestmark = pytest.mark.slow


def host_with_lease(directory, holder, *, patch_code=0):
    host = ShellHost(directory, "systemctl")
    host.write("/etc/kubernetes/admin.conf")
    host.program("/usr/local/bin/uname", "echo cp-1")
    host.program("kubectl", f'case "$*" in *"get lease"*) echo {holder} ;; *"patch lease"*) exit {patch_code} ;; esac')
    return host


def release(host):
    """Run the script, and return the patches that it sent."""
    script = "maintenance/kubeadm/components/release_leases.sh"
    result = host.invoke(script, plan="restore-1", data="", target="", units="", names=["kube-scheduler"])
    assert result.returncode == 0, result.stderr
    return [json.loads(call.partition("--patch=")[2]) for call in host.calls("kubectl") if "patch lease" in call]


@pytest.mark.parametrize("patch_code", [0, 1])
def test_own_lease_is_released_unless_its_holder_has_changed(tmp_path, patch_code):
    [patch] = release(host_with_lease(tmp_path, "cp-1_7f3a", patch_code=patch_code))

    assert [(each["op"], each["value"]) for each in patch] == [("test", "cp-1_7f3a"), ("replace", "")]


@pytest.mark.parametrize("holder", ["cp-10_7f3a", ""])
def test_other_leases_are_left_alone(tmp_path, holder):
    assert release(host_with_lease(tmp_path, holder)) == []


def test_running_component_keeps_its_lease(tmp_path):
    host = host_with_lease(tmp_path, "cp-1_7f3a")
    host.start_static_pod("kube-scheduler")

    assert release(host) == []
