"""Hooks, `run` steps and `on-end` get a shell, the run's cluster, and variables as text."""

import json
import os
import shlex
import sys
from pathlib import Path

import pytest
import yaml

from orchestrator.cluster.user_commands import local_environment
from orchestrator.kube import kubeconfig

pytestmark = pytest.mark.slow

_PRINT_CONTEXT = "from orchestrator.kube.kubeconfig import choose; print(choose(None, None).context)"
TELL_CONTEXT = f"{shlex.join([sys.executable, '-c', _PRINT_CONTEXT])} >> told"
SECRET = "hunter2 `touch executed` 3.5\" it's"


@pytest.fixture
def contexts(desk):
    path = Path(os.environ["KUBECONFIG"])
    config = yaml.safe_load(path.read_text())
    config["contexts"] = [{**config["contexts"][0], "name": name} for name in ("staging", "prod")]
    path.write_text(json.dumps({**config, "current-context": "prod"}))
    return path


def play(desk, steps, *flags, **variables):
    (desk.path / "p.yaml").write_text(json.dumps({"vars": variables, "steps": steps}))
    return desk.run("play", "p.yaml", "--yes", *flags)


@pytest.mark.lab_full
def test_every_command_reaches_the_runs_context_also_after_resume(desk, contexts, monkeypatch):
    monkeypatch.setenv("ORCHESTRATOR_ON_END", TELL_CONTEXT)
    steps = [
        {"run": f"{TELL_CONTEXT}; test -e ready"},
        {"drain": {"nodes": "n1", "before-node": TELL_CONTEXT}},
        {"run": TELL_CONTEXT, "when": "failed"},
    ]
    assert play(desk, steps, "--context=staging").code == 11
    (desk.path / "ready").touch()

    done = desk.run("resume", "last", "--context=staging")

    assert (done.code, desk.told()) == (0, ["staging"] * 6)


def test_own_commands_never_record_the_temporary_file(contexts, monkeypatch):
    with local_environment(kubeconfig.choose(None, "staging"), {}) as environment:
        paths = environment["KUBECONFIG"]
        monkeypatch.setenv("KUBECONFIG", paths)
        choices = [kubeconfig.choose(None, None), kubeconfig.choose(paths, None)]

    assert {(choice.files, choice.context) for choice in choices} == {((contexts,), "staging")}
    assert not Path(paths.split(":")[0]).exists()


def test_kubeconfig_with_one_context_stays_one_file(desk):
    play(desk, [{"run": 'echo "$KUBECONFIG" > told'}])

    assert desk.told() == [os.environ["KUBECONFIG"]]


@pytest.mark.parametrize("hook", ["echo checking && false", "! true", "exit 1"])
def test_one_line_hook_has_a_shell(desk, hook):
    done = desk.run("drain", "n1", "--before-node", hook)

    assert done.code == 11
    assert "code 1:" in " ".join(done.err.split())


def test_value_reaches_hooks_as_text_and_is_not_shown(desk, monkeypatch):
    monkeypatch.setenv("ORCHESTRATOR_ON_END", 'echo "$token" >> told')
    drain = {"nodes": "n1", "output": "json", "before-node": "echo '${token}' ${ORCHESTRATOR_NODE} > told"}

    done = play(desk, [{"drain": drain}], "-v", "-o", "json", token=SECRET)

    assert desk.told() == [f"{SECRET} n1", SECRET]
    assert "hunter2" not in done.out + done.err + desk.run("runs", "show", "last", "-v", "-o", "json").out
    assert not [path for path in desk.path.rglob("*.log") if "hunter2" in path.read_text()]


@pytest.mark.parametrize(
    ("at_once", "hook", "warns"), [(2, "true", True), (1, "true", False), (2, "echo $ORCHESTRATOR_NODE", False)]
)
def test_plan_lists_hooks_and_warns_if_they_overlap(desk, at_once, hook, warns):
    hooks = ["--before-node", hook, "--after-node", hook]

    done = desk.run("drain", "n1", "n2", "--yes", f"--max-unavailable={at_once}", *hooks)

    assert "Hooks: before-node, after-node" in done.err
    assert ("warning: the hooks" in done.err) == warns
