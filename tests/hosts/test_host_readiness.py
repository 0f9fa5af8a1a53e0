"""What dpkg, findmnt and the kernel's locks say against a boot. The lab has systemd's part."""

import pytest

from lab import sshd, testtools
from orchestrator.maintenance.nodes.updates.readiness import READINESS, host_findings
from tests.fakes.apthost import AptHost, package
from tests.fakes.situations import node

pytestmark = pytest.mark.root

KUBELET = "@@kubelet\n /usr/bin/kubelet\n"
#: Another process has a lock of dpkg meanwhile.
HOLDER = """
mkfifo /run/ready
python3 -c '
import fcntl, signal
file = open("/var/lib/dpkg/lock-frontend", "w")
fcntl.lockf(file, fcntl.LOCK_EX)
signal.alarm(20)
print(file=open("/run/ready", "w"))
signal.pause()
' > /dev/null 2>&1 &
read -r _ < /run/ready
"""
FSTAB = """\
UUID=00000000-dead-4000-8000-000000000000 /srv/gone ext4 defaults 0 2
UUID=00000000-dead-4000-8000-000000000001 /srv/may ext4 defaults,nofail 0 2
/dev/no-such-disk /srv/disk xfs noatime 0 2
nas:/backups /srv/nas nfs defaults 0 0
tmpfs /srv/tmp tmpfs defaults 0 0
/swap.img none swap sw 0 0
/swap.old none swap sw,noauto 0 0
# /swap.out none swap sw 0 0
"""
MOUNTS = """
mount -t tmpfs tmpfs /var/lib; mkdir /var/lib/etcd /var/lib/kubelet; mount -t tmpfs tmpfs /var/lib/etcd
"""


@pytest.fixture
def host(tmp_path):
    return AptHost(tmp_path / "host")


def found(host, before=""):
    done = host.run(READINESS.script, before=before)
    assert done.returncode == 0, done.stderr
    return {(f.check, f.text) for f in host_findings(node("n"), KUBELET + done.stdout, reboots=True)}


def test_a_package_whose_installation_failed_is_reported(host, tmp_path):
    package(tmp_path, "broken", "1", scripts={"postinst": "exit 1"})
    host.run(f"dpkg -i {tmp_path}/broken_1_all.deb")

    assert any(check == "UnfinishedPackages" and "broken" in text for check, text in found(host))


def test_who_locks_the_packages_is_reported(host):
    [text] = [text for check, text in found(host, before=HOLDER) if check == "PackageLock"]

    assert "python3 -c" in text
    assert text.endswith("/var/lib/dpkg/lock-frontend")


def test_swap_and_lost_disks_in_fstab_are_reported(host):
    host.write("/etc/fstab", FSTAB)

    reported = found(host)

    [swap] = [text for check, text in reported if check == "SwapReturns"]
    assert swap.endswith(": /swap.img in /etc/fstab")
    assert sorted(text.split()[2] for check, text in reported if check == "FstabDevice") == [
        "/dev/no-such-disk",
        "UUID=00000000-dead-4000-8000-000000000000",
    ]


def test_manually_mounted_data_disk_is_reported(host):
    mounts = {text.split()[0] for check, text in found(host, before=MOUNTS) if check == "MountedByHand"}

    assert mounts == {"/var/lib/etcd", "/var/lib"}


def test_settings_with_which_sshd_would_not_start_again_are_reported_with_its_error(host, tmp_path):
    """The host would boot, and nobody would reach it."""
    config = sshd.create(tmp_path / "sshd").directory / "sshd_config"
    host.shared_directories += (testtools.openssh().parent,)
    host.write("/etc/passwd", host.read("/etc/passwd") + "sshd:x:100:65534::/var/empty:/bin/false\n")
    host.path("/var/empty").mkdir()
    host.program("systemctl")  # all services run
    host.program("sshd", f'exec {testtools.openssh()}/sshd -f {config} "$@"')

    found_now = found(host)
    config.write_text("PermitRotLogin no\n")
    changed = found(host)

    assert [text for check, text in found_now if check == "WouldNotStart"] == []
    [text] = [text for check, text in changed if check == "WouldNotStart"]
    assert f"{config}: line 1: Bad configuration option: PermitRotLogin" in text


PLANNED = """
mkdir -p /run/systemd/shutdown
printf 'USEC=1537242600000000\\nMODE=reboot\\n' > /run/systemd/shutdown/scheduled
"""


def test_scheduled_reboot_is_reported(host):
    assert "reboot at 2018-09-18 03:50 UTC" in dict(found(host, before=PLANNED))["ShutdownPlanned"]
