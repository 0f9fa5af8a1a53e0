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
    "pyrage", "obstore", "fsspec", "botocore",
}  # fmt: skip
#: A cordon asks no host and stores nothing.
OF_HOSTS_AND_BACKUPS = {"paramiko", "pyrage", "obstore", "structlog", "rich"}


def run(words, home, **environ):
    """Run a command line. Return what it says, and the packages that it imported."""
    done = subprocess.run(
        [sys.executable, "-c", PROGRAM, *words], capture_output=True, text=True, check=True, stdin=subprocess.DEVNULL,
        env={"PATH": os.defpath, "HOME": str(home), **environ},
    )  # fmt: skip
    loaded = done.stderr.rpartition("loaded: ")[2].split()
    return done.stdout, {name.partition(".")[0] for name in loaded}


@pytest.mark.parametrize("words", ["--help", "--version", "etcd --help", "drain -h", "upgrade apply --help"])
def test_help_imports_no_command(words, tmp_path):
    said, loaded = run(words.split(), tmp_path)

    assert said
    assert loaded & HEAVY == set()


def test_completion_of_a_command_imports_no_command(tmp_path):
    typed = {"COMP_WORDS": "orchestrator dra", "COMP_CWORD": "1"}

    said, loaded = run([], tmp_path, _ORCHESTRATOR_COMPLETE="complete_bash", **typed)

    assert said.split() == ["drain"]
    assert loaded & HEAVY == set()


def complete(typed, home, **environ):
    line = {"COMP_WORDS": f"orchestrator {typed}", "COMP_CWORD": str(len(typed.split(" ")))}
    said, loaded = run([], home, _ORCHESTRATOR_COMPLETE="complete_bash", **line, **environ)
    return said.split(), loaded


@pytest.mark.parametrize(
    ("typed", "offered"),
    [
        ("drain n1 --move-first a", ["auto", "always"]),
        ("--context prod upgrade apply --strategy ro", ["rolling"]),
        ("uncordon --accept F", ["ForeignCordon"]),
        ("doctor --for unh", ["unhold"]),
        ("etcd --context prod restore --dry", ["--dry-run"]),
    ],
)
def test_values_of_flags_are_completed_without_importing_the_command(typed, offered, tmp_path):
    said, loaded = complete(typed, tmp_path)

    assert said == offered
    assert loaded & HEAVY == set()


def test_nodes_are_completed_from_a_cache_until_no_name_matches_or_the_kubeconfig_changes(tmp_path):
    with Api(nodes=[wire.node("n1")]) as api:
        kubeconfig = api.kubeconfig(tmp_path)

        def asks_cluster(typed, offered):
            said, loaded = complete(typed, tmp_path, KUBECONFIG=str(kubeconfig))
            assert said == offered
            return "kubernetes" in loaded

        assert asks_cluster("drain n", ["n1"])
        assert not asks_cluster("cordon node/n", ["node/n1"])
        assert asks_cluster("drain other", [])
        os.utime(kubeconfig, (1, 1))
        assert asks_cluster("drain n", ["n1"])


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
