"""What `cluster stop` and `cluster start` do on a host: the real scripts."""

import pytest

from orchestrator.commands.cluster.facts import HOST_ACTIVITY, parse_activity
from tests.fakes.shellhost import ShellHost

HOLD = "/etc/systemd/system/kubelet.service.d/orchestrator-hold-cluster-stop.conf"
VOLUME = "/var/lib/kubelet/pods/u1/volumes/kubernetes.io~csi/data/mount"
DEVICE = "/var/lib/kubelet/plugins/kubernetes.io/csi/rbd/1/globalmount"


@pytest.fixture
def host(tmp_path):
    made = ShellHost(tmp_path, "sync", "crictl", "systemd-run")
    made.program("systemctl", "case $1 in show) echo inactive ;; is-active) exit 3 ;; esac")
    return made


def test_kubelet_is_held_down_before_containers_stop_and_starts_again(host):
    stopped = host.invoke("commands/cluster/halt.sh", units="kubelet.service", wait_limit_s="5", containers=["c1=20"])
    held = host.path(HOLD).exists()
    started = host.invoke("commands/cluster/wake.sh", units="kubelet.service")

    assert (stopped.returncode, held, started.returncode, host.path(HOLD).parent.exists()) == (0, True, 0, False)
    assert [call for call in host.calls() if call.split()[1] in ("stop", "start")] == [
        "systemctl stop --no-block --job-mode=ignore-requirements -- kubelet.service",
        "crictl stop --timeout 20 c1",
        "systemctl start --no-block -- kubelet.service",
    ]


def test_nothing_stops_if_the_drop_in_cannot_be_written(host):
    host.path(HOLD).parent.mkdir(parents=True)
    host.path(f"{HOLD}.new").symlink_to("/dev/full")

    stopped = host.invoke("commands/cluster/halt.sh", units="kubelet.service", wait_limit_s="5", containers=["c1=20"])

    assert stopped.returncode == 1
    assert list(host.path(HOLD).parent.iterdir()) == []
    assert [call for call in host.calls() if call.split()[1] == "stop"] == []


def test_only_storage_volumes_are_unmounted_the_newest_first_and_lazily_if_busy(host):
    mounts = ("/", DEVICE, "/var/lib/kubelet/pods/u1/volumes/kubernetes.io~projected/token", VOLUME)
    host.write("/proc/1/mounts", "".join(f"device {path} ext4 rw 0 0\n" for path in mounts))
    host.program("umount", f'[ "$2" != {DEVICE} ]')

    assert host.invoke("commands/cluster/unmount.sh").returncode == 0

    assert host.calls("umount") == [f"umount -- {VOLUME}", f"umount -- {DEVICE}", f"umount --lazy -- {DEVICE}"]


@pytest.mark.parametrize("scheduled", [False, True])
def test_power_off_is_scheduled_once(host, scheduled):
    host.program("systemctl", "true" if scheduled else "false")

    assert host.invoke("commands/cluster/power_off.sh", delay_s="3").returncode == 0

    assert host.calls()[0] == "sync"
    assert ["--on-active=3 " in call for call in host.calls("systemd-run")] == ([] if scheduled else [True])


def test_record_is_replaced_and_private(host):
    for text in ("first", "second"):
        host.invoke("commands/cluster/write_record.sh", file="/var/lib/new/record", stdin=text)

    [record] = host.path("/var/lib/new").iterdir()
    assert (record.read_text(), record.stat().st_mode & 0o777) == ("second", 0o600)


def test_record_that_cannot_be_written_leaves_no_file(host):
    host.path("/var/lib/new").mkdir(parents=True)
    host.path("/var/lib/new/record.new").symlink_to("/dev/full")

    done = host.invoke("commands/cluster/write_record.sh", file="/var/lib/new/record", stdin="first")

    assert "No space left on device" in done.stderr
    assert (done.returncode, list(host.path("/var/lib/new").iterdir())) == (1, [])


@pytest.mark.parametrize(("failing_call", "client"), [(0, "crictl"), (2, ""), (3, "")])
def test_failed_listing_counts_as_an_unreachable_runtime(host, failing_call, client):
    host.program("crictl", f'echo >> /count; [ "$(grep -c "" /count)" != {failing_call} ] && echo c1')

    activity = parse_activity("n1", host.ask("n1", HOST_ACTIVITY, "", "shop/db"))

    assert activity.client == client
    assert activity.pods["shop/db"] == ({"c1"} if client else set())
