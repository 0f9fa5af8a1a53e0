"""Switching a service to another binary, and back if it does not stay up: the real script."""

import pytest

from tests.fakes.shellhost import ShellHost

OLD, NEW = "v1.36.3", "v1.37.2"
#: The service runs unless its binary has a version that /crashes lists.
SYSTEMCTL = """
case $1 in
  restart) if /usr/bin/kube-scheduler | grep -q -F -f /crashes; then echo 0; else echo $$; fi > /pid ;;
  show) cat /pid ;;
esac
"""


@pytest.mark.parametrize(("crashes", "code", "version"), [((), 0, NEW), ((NEW,), 3, OLD), ((NEW, OLD), 4, OLD)])
def test_service_is_switched_back_if_the_new_version_exits(tmp_path, crashes, code, version):
    host = ShellHost(tmp_path, "sync", "sleep")
    host.program("systemctl", SYSTEMCTL)
    host.program("journalctl", "echo 'Error: cannot reach https://me:secret@api'")
    host.write("/pid", "7\n")
    host.write("/crashes", "".join(f"{each}\n" for each in crashes))
    for name in ("kube-scheduler", "kubectl"):
        host.program(name, f"echo Kubernetes {OLD}")
        host.program(f"/usr/bin/.orchestrator/{NEW}/{name}", f"echo Kubernetes {NEW}")

    done = host.invoke(
        "commands/upgrade/services/switch.sh", unit="scheduler", program="/usr/bin/kube-scheduler", version=NEW,
        before=OLD, lasts="5", port="", tools=["/usr/bin/kubectl"],
    )  # fmt: skip

    assert done.returncode == code
    assert host.do("kube-scheduler; kubectl").split()[1::2] == [version, version]
    assert done.stderr == ("Error: cannot reach https://me:***@api\n" if crashes else "")
