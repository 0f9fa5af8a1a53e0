import pytest

from orchestrator.cli.machine_flags import MachineFlags, read_machines
from orchestrator.errors import BadUsage


def test_host_list_may_be_longer_than_a_file_name(tmp_path):
    hosts = [f"worker-{number}.example.com" for number in range(20)]
    file = tmp_path / "hosts"
    file.write_text("\n".join(hosts))

    from_list = read_machines(MachineFlags(machines=",".join(hosts)), "5m")

    assert from_list == read_machines(MachineFlags(machines=str(file)), "5m")


def test_ssh_url_is_not_a_file_name():
    assert read_machines(MachineFlags(machines="a,ssh://me@b:2222"), "5m").hosts == ("a", "ssh://me@b:2222")


def test_file_of_an_unknown_user_is_a_usage_error():
    with pytest.raises(BadUsage, match="No such file"):
        read_machines(MachineFlags(machines="~no-such-user/hosts"), "5m")
