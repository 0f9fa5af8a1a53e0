"""The scripts of `node run` in a real shell."""

import hashlib
import subprocess

from orchestrator.cluster.facts.sections import sections
from orchestrator.maintenance.nodes.updates.command_steps import READ_WORKING_DIRECTORY, RUN_USER_COMMAND
from orchestrator.shell import command_line, invocation


def output(argv):
    return subprocess.run(argv, capture_output=True, text=True, check=True, umask=0o077).stdout


def test_script_without_a_first_line_runs_in_its_directory_with_its_words_intact(tmp_path):
    (tmp_path / "go").write_text('printf "%s\\n" "$PWD" "$(umask)" "$ORCHESTRATOR_NODE" "$@"')
    (tmp_path / "go").chmod(0o755)

    argv = invocation(RUN_USER_COMMAND, directory=str(tmp_path), node="n1", run="r", command=["./go", "a b", "$x;"])

    assert output(argv).splitlines() == [str(tmp_path), "0022", "n1", "a b", "$x;"]


def test_query_prints_checksums_and_finds_programs(tmp_path):
    (tmp_path / "a b").write_bytes(b"x")

    found = sections(output(command_line(READ_WORKING_DIRECTORY.script, [str(tmp_path), "sh"])))
    missing = sections(output(command_line(READ_WORKING_DIRECTORY.script, [str(tmp_path / "none"), "no-such-program"])))

    assert found.text("files") == f"{hashlib.sha256(b'x').hexdigest()}  {tmp_path}/a b"
    assert found.text("program").endswith("/sh")
    assert ("files" in missing, missing.text("program")) == (False, "")
