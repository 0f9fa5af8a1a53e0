"""A real etcd whose certificate is not valid for the address that it advertises."""

import subprocess

import pytest

from lab import gobuild
from lab.api.tier import Ports
from lab.processes import TIED_TO_US, Daemon, wait_for
from orchestrator.maintenance.etcd.members import find_problems, parse_etcd
from tests.fakes import scripts
from tests.fakes.certificates import Certificates

pytestmark = [pytest.mark.api, pytest.mark.compiled, pytest.mark.lab_full]


@pytest.mark.parametrize("version", ["3.5.21", "3.6.5"])
def test_single_member_is_healthy_and_with_two_members_the_cause_is_quoted(tmp_path, version):
    binaries, ports, certificates = gobuild.etcd(version), Ports.free(), Certificates(tmp_path)
    certificate, key = certificates.issue("127.0.0.1")
    old, new = (f"https://{address}:{ports.etcd}" for address in ("127.0.0.1", "127.0.0.2"))
    client = f"{binaries}/etcdctl --endpoints={old} --cacert={certificates.ca_file} --command-timeout=2s -w json"
    prelude = f'etcdctl() {{ {client} "$@"; }}\n' + scripts.alone("maintenance/etcd/ask_members.sh")

    def run(command):
        script = scripts.using("cluster/facts/frame.sh", prelude + command)
        return subprocess.run(["sh", "-c", script], capture_output=True, text=True, check=False)

    etcd = Daemon("etcd", tmp_path / "etcd.pid", tmp_path / "etcd.log")
    etcd.start([
        *TIED_TO_US, f"{binaries}/etcd", f"--data-dir={tmp_path}/data", f"--listen-client-urls={old},{new}",
        f"--advertise-client-urls={new}", f"--cert-file={certificate}", f"--key-file={key}",
        "--listen-peer-urls=http://127.0.0.1:0",
    ])  # fmt: skip
    try:
        wait_for("etcd", lambda: run("etcdctl endpoint health").returncode == 0, timeout_s=120, pause_s=0.1, remedy="")
        alone = parse_etcd(run("ask_members").stdout)
        assert run("etcdctl member add second --learner --peer-urls=http://127.0.0.1:1").returncode == 0
        with_second = parse_etcd(run("ask_members").stdout)
    finally:
        etcd.stop()

    assert find_problems(alone) == ()
    assert with_second.health == {new: "x509: certificate is valid for 127.0.0.1, not 127.0.0.2"}
