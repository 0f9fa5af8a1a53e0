"""What the demos check before they deploy anything."""

import io
import json
import re
import sys
from importlib.metadata import packages_distributions

import pytest
from packaging.utils import canonicalize_name

from lab import cli
from lab.demo import consent
from lab.demo.places import Place
from lab.demo.story import Story
from lab.errors import LabError
from lab.installation import CHECKOUT
from lab.processes import run


class Terminal(io.StringIO):
    def isatty(self):
        return True


@pytest.fixture
def tools(tmp_path, monkeypatch):
    """The only directory on the PATH, empty at first. The lab's cache is empty, too."""
    monkeypatch.setenv("PATH", str(tmp_path))
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path / "cache"))
    return tmp_path


def test_the_lab_starts_without_the_development_tools():
    """`make demo` and `make lab-down` only install requirements/demo.txt."""
    installed = re.findall(r"^([\w.-]+)==", (CHECKOUT / "requirements/demo.txt").read_text(), re.MULTILINE)
    owners = packages_distributions()

    modules = run([sys.executable, "-c", "import sys, lab.cli; print(*sys.modules)"], cwd=CHECKOUT).split()

    needed = {canonicalize_name(owner) for module in modules for owner in owners.get(module, ())}
    assert "msgspec" in needed
    assert needed - {*installed, "kubectl-orchestrator"} == set()


@pytest.mark.parametrize(
    ("words", "problem"),
    [
        (["demo", "--context", "kind-mine"], "kubectl is not on PATH"),
        (["demo-upgrade", "--on", "docker"], "there is no docker command"),
        (["demo-upgrade", "--to", "127.0.0.1:9/node:latest"], "is not a version\nhint: make demo-upgrade TO="),
        (["demo-upgrade", "--image", "127.0.0.1:9/node:v1.33.1"], "without an image to upgrade to"),
    ],
)
def test_what_is_missing_is_reported(tools, capsys, words, problem):
    assert cli.main(words) == 1
    assert problem in capsys.readouterr().err


def test_a_context_that_is_not_kind_or_minikube_is_not_drained(tools, capsys):
    (tools / "kubectl").symlink_to("/bin/false")

    assert cli.main(["demo", "--context", "production"]) == 1
    assert "production is not a kind or minikube cluster" in capsys.readouterr().err


def test_a_docker_daemon_that_does_not_respond_is_reported(tools, capsys):
    (tools / "docker").symlink_to("/bin/false")

    assert cli.main(["demo-upgrade", "--on", "docker"]) == 1
    assert "no Docker daemon answers this user" in capsys.readouterr().err


def test_the_packages_to_install_and_the_duration_are_announced(tools, capsys):
    consent.for_lab(yes=True)

    announced = capsys.readouterr().out
    assert "docker.io" in announced
    assert "minutes" in announced


@pytest.mark.parametrize("keyboard", [Terminal("\n"), Terminal("no\n"), Terminal(""), io.StringIO("y\n")])
def test_packages_are_not_installed_without_a_yes_at_a_terminal(keyboard):
    with pytest.raises(LabError) as refused:
        consent.confirm(keyboard, installs_packages=True)

    assert "YES=1" in refused.value.remedy


@pytest.mark.parametrize(("keyboard", "installs_packages"), [(Terminal("Y\n"), True), (io.StringIO(), False)])
def test_yes_or_having_nothing_to_install_is_enough(keyboard, installs_packages, capsys):
    consent.confirm(keyboard, installs_packages=installs_packages)

    assert ("Continue?" in capsys.readouterr().out) == keyboard.isatty()


def story_on(directory, *answers):
    """Return a demo whose kubectl lists the next nodes at each call. An answer maps node names to taint keys."""
    for number, nodes in enumerate(answers):
        items = [
            {"metadata": {"name": name}, "spec": {"taints": [{"key": key}]} if key else {}}
            for name, key in nodes.items()
        ]
        (directory / f"{number}.json").write_text(json.dumps({"items": items}))
    kubectl = ("sh", "-c", 'set -- "$0"/*.json; cat "$1" && rm "$1"', str(directory))
    return Story(Place("kubeconfig", "kind-demo", kubectl, "image"))


def test_the_demo_waits_for_a_worker_that_is_still_starting(tmp_path):
    started = {"cp": "node-role.kubernetes.io/control-plane", "worker": "", "worker2": ""}
    story = story_on(tmp_path, {**started, "worker2": "node.kubernetes.io/not-ready"}, started)

    assert story._workers() == ["worker", "worker2"]


def test_a_cluster_with_one_worker_is_refused_without_waiting(tmp_path):
    story = story_on(tmp_path, {"cp": "node-role.kubernetes.io/control-plane", "worker": ""})

    with pytest.raises(LabError, match="needs 2 schedulable nodes, but kind-demo has 1"):
        story._workers()
