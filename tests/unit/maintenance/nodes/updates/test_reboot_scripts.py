"""What the scripts about reboots find on Flatcar, and on hosts with IPv6 only."""

import pytest

from orchestrator.cluster.facts.queries import REBOOT
from orchestrator.cluster.facts.reboot import BOOT_ID, has_own_boot_id, parse_reboot
from orchestrator.cluster.facts.sections import sections
from orchestrator.maintenance.nodes.updates.reboot_steps import BOOT
from tests.fakes.shellhost import ShellHost


@pytest.fixture
def host(tmp_path):
    return ShellHost(tmp_path / "host")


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

    assert parse_reboot(host.do(REBOOT.script)).required is required


def test_kube_proxy_is_found_if_it_listens_on_ipv6_only(host):
    host.program("systemctl", "false")
    # In place of the connection, whose last argument is the address.
    host.program("bash", '[ "$4" = ::1 ] && echo kubeproxy_sync_proxy_rules_last_timestamp_seconds 1.8e+09')

    units = sections(host.do(BOOT.script))["unit"]

    assert [unit.fields for unit in units] == [("kube-proxy", "active")]


@pytest.mark.parametrize(("mount_point", "own"), [("/proc/sys/kernel/random/boot_id", True), ("/proc/sys", False)])
def test_container_has_its_own_boot_id_if_a_file_is_mounted_over_it(host, mount_point, own):
    host.write("/proc/sys/kernel/random/boot_id", "0b5c\n")
    host.write("/proc/1/mountinfo", f"917 905 0:52 /boot_id {mount_point} rw - overlay overlay rw\n")

    assert has_own_boot_id(host.do(BOOT_ID.script)) is own
