"""Scripts that need temporary files, on a host whose disk is already full."""

import pytest

from orchestrator.maintenance.kubeadm.edits.queries import RENDER
from orchestrator.maintenance.nodes.membership.add.steps import CERTIFICATES, SETTINGS
from tests.fakes import scripts
from tests.fakes.shellhost import ShellHost
from tests.lab import disks

PRINT_TEMP_DIR = scripts.using("cluster/facts/temp_dir.sh", 'make_temp_dir; echo "$dir"')


@pytest.fixture
def host(tmp_path):
    host = ShellHost(tmp_path / "host")
    host.add_tools("mount")
    return host


def test_another_directory_is_used_if_var_tmp_is_full(host):
    assert host.do(PRINT_TEMP_DIR, before=disks.mount_full("/var/tmp")).startswith("/var/lib/orchestrator.")


def test_script_fails_if_every_temporary_directory_is_full(host):
    done = host.run(PRINT_TEMP_DIR, before=disks.mount_full("/var/tmp", "/var/lib"))

    assert (done.returncode, done.stdout) == (1, "")
    assert "/var/tmp or /var/lib" in done.stderr


def test_kubeadm_renders_into_a_private_directory_if_var_tmp_is_full(host):
    host.write("/root/configuration.yaml", "kind: ClusterConfiguration\n")
    host.program("kubeadm", 'cat configuration.yaml; stat -c "mode: %a" .')
    send_configuration = "tar -c -f /root/input -C /root configuration.yaml; exec < /root/input"

    rendered = host.do(RENDER.script, "coredns", before=f"{send_configuration}; {disks.mount_full('/var/tmp')}")

    assert "kind: ClusterConfiguration" in rendered
    assert "mode: 700" in rendered


@pytest.mark.parametrize("script", [SETTINGS, CERTIFICATES], ids=["settings", "certificates"])
def test_files_for_a_new_node_are_not_collected_if_run_is_full(host, script):
    host.write("/etc/os-release", "ID=debian\n")
    host.write("/etc/containerd/config.toml", "version = 2\n")
    host.write("/etc/kubernetes/pki/ca.crt", "a certificate\n")
    assert host.do(script, "1.36")

    done = host.run(script, "1.36", before=disks.mount_full("/run"))

    assert (done.returncode, done.stdout) == (1, "")
    assert "/run is full" in done.stderr
