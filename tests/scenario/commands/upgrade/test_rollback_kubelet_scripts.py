"""The scripts that give a kubelet its old files, and start it without the newer one's checkpoints."""

import pytest

from orchestrator.commands.upgrade.rollback.steps import DOWNGRADE_AND_RESTART
from orchestrator.shell import script
from tests.fakes.shellhost import ShellHost

SCRIPTS = "commands/upgrade/rollback"
CONFIG, FLAGS, DEFAULTS = "/var/lib/kubelet/config.yaml", "/var/lib/kubelet/kubeadm-flags.env", "/etc/default/kubelet"
#: The new kubelet writes a checkpoint when it stops.
SYSTEMCTL = """
case $1 in
  show) echo 'ExecStart={{ path=/usr/bin/kubelet ; argv[]=/usr/bin/kubelet {flags} ; ignore_errors=no }}' ;;
  stop) echo new > {root}/cpu_manager_state ;;
  restart) ls {root} > /at-start ;;
esac
"""


def test_changed_files_are_restored_and_the_replaced_ones_survive_a_second_attempt(tmp_path):
    host = ShellHost(tmp_path)
    for path, old, new in ((CONFIG, "old", "new"), (FLAGS, "same", "same")):
        host.write(f"/copies{path}", old)
        host.write(path, new)
    host.write(DEFAULTS, "has no copy")

    def changed():
        return host.invoke(f"{SCRIPTS}/compare_files.sh", copies="/copies", files=[CONFIG, FLAGS, DEFAULTS]).stdout

    assert changed().split() == [CONFIG]
    for _ in range(2):
        restored = host.invoke(f"{SCRIPTS}/restore_files.sh", copies="/copies", replaced="/replaced", files=[CONFIG])

    assert (restored.returncode, changed()) == (0, "")
    assert host.do(f"cat {CONFIG} /replaced{CONFIG}") == "oldnew"


def downgrade(host, *packages, install="true"):
    functions = f"install_packages() {{ {install}; }}; hold_again() {{ :; }}"
    return host.run(f"{functions}\n{script(DOWNGRADE_AND_RESTART, DOWNGRADE_AND_RESTART)}", "", "", *packages)


@pytest.mark.parametrize(
    ("flags", "root"), [("--v=2", "/var/lib/kubelet"), ("--root-dir=/data", "/data"), ("--root-dir /data", "/data")]
)
def test_older_kubelet_starts_without_the_checkpoints_of_the_newer_one(tmp_path, flags, root):
    """kubernetes#86689 and rancher-desktop#508: it would exit with "checkpoint is corrupted"."""
    host = ShellHost(tmp_path)
    host.program("systemctl", SYSTEMCTL.format(flags=flags, root=root))
    for name in ("allocated_pods_state", "dra_manager_state"):
        host.write(f"{root}/{name}", "new")

    assert downgrade(host, "kubelet=1.36.3-*").returncode == 0

    at_start = host.do("cat /at-start").split()
    assert at_start == [
        "allocated_pods_state.before-rollback",
        "cpu_manager_state.before-rollback",
        "dra_manager_state",
    ]


@pytest.mark.parametrize(("package", "install", "code"), [("kubeadm=1.36.3-*", "true", 0), ("kubelet=1", "exit 9", 9)])
def test_kubelet_keeps_running_unless_its_package_was_installed(tmp_path, package, install, code):
    host = ShellHost(tmp_path)
    host.program("systemctl", "touch /called")

    assert downgrade(host, package, install=install).returncode == code

    assert not (tmp_path / "called").exists()
