"""What the scripts about reboots find on Flatcar, and on hosts with IPv6 only."""

import pytest

from orchestrator.cluster.facts.queries import REBOOT
from orchestrator.cluster.facts.reboot import BOOT_ID, has_own_boot_id, parse_reboot
from orchestrator.cluster.facts.sections import sections
from orchestrator.maintenance.system.reboot_steps import BOOT
from tests.fakes.rootedhost import RootedHost


@pytest.fixture
def host(tmp_path):
    return RootedHost(tmp_path / "host")


@pytest.mark.parametrize(
    ("service_runs", "status", "required"),
    [
        (True, "CURRENT_OP=UPDATE_STATUS_UPDATED_NEED_REBOOT", True),
        (True, "CURRENT_OP=UPDATE_STATUS_IDLE", False),
        (True, "", None),
        (False, "", False),
    ],
)
def test_flatcar_is_asked_through_its_update_engine(host, service_runs, status, required):
    host.program("systemctl", "true" if service_runs else "false")
    host.program("update_engine_client", f"echo {status}")

    done = host.run(REBOOT.script.replace("/run/", f"{host.root}/run/"))

    assert parse_reboot(done.stdout.decode()).required is required


def test_kube_proxy_is_found_if_it_listens_on_ipv6_only(host):
    host.program("systemctl", "false")
    # In place of the connection, whose last argument is the address.
    host.program("bash", '[ "$4" = ::1 ] && echo kubeproxy_sync_proxy_rules_last_timestamp_seconds 1.8e+09')

    units = sections(host.run(BOOT.script).stdout.decode())["unit"]

    assert [unit.words for unit in units] == [("kube-proxy", "active")]


@pytest.mark.parametrize(("mount_point", "own"), [("/proc/sys/kernel/random/boot_id", True), ("/proc/sys", False)])
def test_container_has_its_own_boot_id_if_a_file_is_mounted_over_it(host, mount_point, own):
    seen = host.root.parent / "root"  # the script's paths are rewritten to begin with this
    mounts = host.write("/mountinfo", f"917 905 0:52 /boot_id {seen}{mount_point} rw - overlay overlay rw\n")

    done = host.run(BOOT_ID.script.replace("/proc/1/mountinfo", str(mounts)))

    assert has_own_boot_id(done.stdout.decode()) is own
