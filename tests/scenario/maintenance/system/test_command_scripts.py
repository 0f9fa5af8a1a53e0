"""The scripts of `node run` in a real shell, and the commands that its playbooks run."""

import hashlib
import subprocess

import pytest

from orchestrator.cli.playbooks import shipped
from orchestrator.cluster.facts.sections import sections
from orchestrator.maintenance.playbooks.file import parse
from orchestrator.maintenance.system.command_steps import RUN_USER_COMMAND, WORKING_DIRECTORY
from orchestrator.shell import command_line, invocation
from tests.fakes.shellhost import ShellHost


def output(argv):
    return subprocess.run(argv, capture_output=True, text=True, check=True, umask=0o077).stdout


def test_script_without_a_first_line_runs_in_its_directory_with_its_words_intact(tmp_path):
    (tmp_path / "go").write_text('printf "%s\\n" "$PWD" "$(umask)" "$ORCHESTRATOR_NODE" "$@"')
    (tmp_path / "go").chmod(0o755)

    argv = invocation(RUN_USER_COMMAND, directory=str(tmp_path), node="n1", run="r", command=["./go", "a b", "$x;"])

    assert output(argv).splitlines() == [str(tmp_path), "0022", "n1", "a b", "$x;"]


def test_query_prints_checksums_and_finds_programs(tmp_path):
    (tmp_path / "a b").write_bytes(b"x")

    found = sections(output(command_line(WORKING_DIRECTORY.script, [str(tmp_path), "sh"])))
    missing = sections(output(command_line(WORKING_DIRECTORY.script, [str(tmp_path / "none"), "no-such-program"])))

    assert found.text("files") == f"{hashlib.sha256(b'x').hexdigest()}  {tmp_path}/a b"
    assert found.text("program").endswith("/sh")
    assert ("files" in missing, missing.text("program")) == (False, "")


@pytest.mark.parametrize("name", ["k3s-upgrade", "rke2-upgrade"])
def test_command_of_a_playbook_is_valid_shell(name):
    playbook, mistakes = parse(shipped()[name].read_text(), {"version": "v1.37.2+k3s1"})

    [command] = playbook.tasks[0].flags["command"]

    assert mistakes == []
    assert output(["sh", "-n", "-c", command.text]) == ""


@pytest.mark.parametrize("units", [["k3s"], ["k3s-node"], [], ["k3s-a", "k3s-b"]])
def test_k3s_playbook_upgrades_the_only_unit_that_starts_k3s(tmp_path, units):
    playbook, _ = parse(shipped()["k3s-upgrade"].read_text(), {"version": "v1.37.2+k3s1"})
    host = ShellHost(tmp_path)
    host.add_tools("install", "sha256sum")
    binary = host.write("/opt/bin/k3s", "old\n", 0o755)
    states = {"k3s-agent": "inactive", **dict.fromkeys(units, "active")}
    start = "ExecStart={ path=/opt/bin/k3s ; argv[]=/opt/bin/k3s agent }"
    host.write("/units", "".join(f"{start}\nId={u}.service\nActiveState={state}\n\n" for u, state in states.items()))
    host.program("systemctl", "cat /units")
    host.program("uname", "echo x86_64")
    host.program("curl", "echo new > k3s; sha256sum k3s > sha256sum-amd64.txt")

    done = host.run(f"set -e; cd /tmp\n{playbook.tasks[0].flags['command'][0].text}")

    expected = (0, "new\n", [f"systemctl restart {units[0]}.service"]) if len(units) == 1 else (1, "old\n", [])
    assert (done.returncode, binary.read_text(), host.calls("systemctl")[1:]) == expected, done.stderr
