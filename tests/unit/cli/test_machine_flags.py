from orchestrator.cli.machine_flags import MachineFlags, read_machines


def test_host_list_may_be_longer_than_a_file_name(tmp_path):
    hosts = [f"worker-{number}.example.com" for number in range(20)]
    file = tmp_path / "hosts"
    file.write_text("\n".join(hosts))

    from_list = read_machines(MachineFlags(machines=",".join(hosts)), "5m")

    assert from_list == read_machines(MachineFlags(machines=str(file)), "5m")
