"""Help, completion and short commands answer at once because they import little."""

import os
import subprocess
import sys

import pytest

from tests.fakes import wire
from tests.fakes.api import Api

PROGRAM = """
import atexit, sys
atexit.register(lambda: sys.stderr.write("loaded: " + " ".join(sys.modules)))
from orchestrator.cli.main import main
main(sys.argv[1:])
"""
#: Packages that no list of commands needs.
HEAVY = {
    "kubernetes", "paramiko", "pydantic", "rich", "structlog", "msgspec", "urllib3", "yaml", "tenacity",
    "pyrage", "backports", "obstore", "fsspec", "botocore",
}  # fmt: skip
#: A cordon asks no host and stores nothing.
OF_HOSTS_AND_BACKUPS = {"paramiko", "pyrage", "obstore"}


def run(words, home, **environ):
    """Run a command line. Return what it says, and the packages that it imported."""
    done = subprocess.run(
        [sys.executable, "-c", PROGRAM, *words], capture_output=True, text=True, check=True, stdin=subprocess.DEVNULL,
        env={"PATH": os.defpath, "HOME": str(home), **environ},
    )  # fmt: skip
    loaded = done.stderr.rpartition("loaded: ")[2].split()
    return done.stdout, {name.partition(".")[0] for name in loaded}


@pytest.mark.parametrize("words", [["--help"], ["--version"], ["etcd", "--help"]], ids=" ".join)
def test_lists_of_commands_import_no_command(words, tmp_path):
    said, loaded = run(words, tmp_path)

    assert said
    assert loaded & HEAVY == set()


def test_completion_of_a_command_imports_no_command(tmp_path):
    typed = {"COMP_WORDS": "orchestrator dra", "COMP_CWORD": "1"}

    said, loaded = run([], tmp_path, _ORCHESTRATOR_COMPLETE="complete_bash", **typed)

    assert said.split() == ["drain"]
    assert loaded & HEAVY == set()


def test_only_s3_destinations_import_botocore(tmp_path):
    _, loaded = run(["etcd", "list", "--from", str(tmp_path)], tmp_path)

    assert "obstore" in loaded
    assert "botocore" not in loaded


def test_a_cordon_imports_nothing_for_hosts_and_backups(tmp_path):
    with Api(nodes=[wire.node("n1")]) as api:
        said, loaded = run(["cordon", "n1"], tmp_path, KUBECONFIG=str(api.kubeconfig(tmp_path)))

    assert said
    assert "kubernetes" in loaded
    assert loaded & OF_HOSTS_AND_BACKUPS == set()
