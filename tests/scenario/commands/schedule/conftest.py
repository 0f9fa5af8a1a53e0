"""Fake scheduler binaries. Nothing is installed on this machine."""

import os
import shutil

import pytest

from lab.installation import CHECKOUT
from orchestrator.cli.main import main

FAKES = CHECKOUT / "tests/fakes/schedulers"
KUBECONFIG = """\
apiVersion: v1
kind: Config
current-context: prod
contexts: [{name: prod, context: {cluster: c, user: u}}, {name: test, context: {cluster: c, user: u}}]
clusters: [{name: c, cluster: {server: "https://127.0.0.1:1"}}]
users: [{name: u, user: {token: x}}]
"""


@pytest.fixture
def programs(tmp_path, monkeypatch):
    """The directory with the fake binaries and their state."""
    directory = tmp_path / "bin"
    shutil.copytree(FAKES, directory)
    monkeypatch.setenv("PATH", f"{directory}{os.pathsep}/usr/bin{os.pathsep}/bin")
    return directory


@pytest.fixture
def run(programs, tmp_path, monkeypatch, capsys):
    """Runs a command line in a directory with a playbook; gives exit code, stdout and stderr."""
    (tmp_path / "config").write_text(KUBECONFIG)
    (tmp_path / "night.yaml").write_text("vars:\n  node:\nsteps:\n  - cordon: ${node}\n")
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("HOME", str(tmp_path))
    monkeypatch.setenv("KUBECONFIG", "config")

    def command(*words):
        with pytest.raises(SystemExit) as ended:
            main(["schedule", *words])
        out, err = capsys.readouterr()
        return ended.value.code, out, err

    return command
