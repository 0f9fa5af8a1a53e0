"""What `status --hosts` and `hosts check` report about the next reboot."""

import json
import os
import re

import paramiko
import pytest

from orchestrator.cli.main import main
from tests.fakes import wire
from tests.fakes.api import Api
from tests.fakes.hosts import settings
from tests.fakes.sshd import FakeSshd

SAID = (
    "Core libraries or services have been updated since boot-up:\n  * kernel\n\nReboot is required to fully use them."
)


@pytest.fixture
def server(tmp_path, monkeypatch):
    """The host of n1, which needs a reboot. n2 has no address, so it cannot be asked."""
    program = tmp_path / "bin/needs-restarting"
    program.parent.mkdir()
    program.write_text(f"#!/bin/sh\necho '{SAID}'\nexit 1\n")
    program.chmod(0o755)
    monkeypatch.setenv("PATH", f"{program.parent}:{os.environ['PATH']}")
    monkeypatch.setenv("HOME", str(tmp_path))
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / "state"))
    monkeypatch.setenv("COLUMNS", "200")
    monkeypatch.delenv("SSH_AUTH_SOCK", raising=False)
    n1, n2 = wire.node("n1"), wire.node("n2")
    n1["status"]["addresses"] = [{"type": "InternalIP", "address": "127.0.0.1"}]
    (tmp_path / ".ssh").mkdir(mode=0o700)
    paramiko.ECDSAKey.generate().write_private_key_file(tmp_path / ".ssh/id_ecdsa")
    with FakeSshd() as sshd, Api(nodes=[n1, n2]) as api:
        monkeypatch.setenv("KUBECONFIG", str(api.kubeconfig(tmp_path)))
        (tmp_path / ".ssh/config").write_text(settings("n1", sshd.port))
        (tmp_path / ".ssh/known_hosts").write_text(sshd.known)
        yield sshd


def status(capsys, *words):
    with pytest.raises(SystemExit) as ended:
        main(["status", *words])
    return ended.value.code, *capsys.readouterr()


def test_hosts_are_asked_only_with_the_flag(server, capsys):
    code, out, _ = status(capsys, "--check", "-o", "json")

    assert (code, server.commands) == (0, [])
    assert [node["reboot"] for node in json.loads(out)["nodes"]] == [None, None]


def test_a_pending_reboot_does_not_fail_the_check(server, capsys, tmp_path):
    code, out, err = status(capsys, "--hosts", "--check", "--metrics-file", str(tmp_path / "status.prom"))

    assert code == 0
    assert err.startswith("hint: ")
    assert re.findall(r"node (n\d)", out.partition("REBOOTS")[2]) == ["n1", "n2"]
    metrics = (tmp_path / "status.prom").read_text()
    assert 'node_reboot_required{context="stub",node="n1"} 1\n' in metrics
    assert 'node_reboot_required{context="stub",node="n2"}' not in metrics


def test_the_reboot_status_of_an_unreachable_host_is_unknown(server, capsys):
    _, out, _ = status(capsys, "--hosts", "-o", "json")

    asked, unreached = (node["reboot"] for node in json.loads(out)["nodes"])
    assert (asked["required"], asked["unknown"]) == (True, "")
    assert (unreached["required"], unreached["packages"]) == (None, [])
    assert "address" in unreached["unknown"]


@pytest.mark.slow
def test_hosts_check_reports_what_a_reboot_would_break(server, capsys, tmp_path):
    systemctl = tmp_path / "bin/systemctl"
    systemctl.write_text(
        "#!/bin/sh\n[ \"$2\" != '*.service' ] || printf 'Id=kubelet.service\\nUnitFileState=disabled\\n'\n"
    )
    systemctl.chmod(0o755)

    with pytest.raises(SystemExit) as ended:
        main(["hosts", "check", "n1"])

    assert ended.value.code == 0
    assert re.search(r"NotEnabled.*n1.*kubelet", capsys.readouterr().out)
