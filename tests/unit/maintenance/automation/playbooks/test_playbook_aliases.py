"""Playbooks that were written for an earlier release keep their meaning, and errors only suggest current names."""

import json
from pathlib import Path

import pytest
import yaml

from lab.installation import CHECKOUT
from orchestrator.cli.command_line import find_command
from orchestrator.cli.main import _command_tree
from orchestrator.cli.playbooks import built_in_playbooks
from orchestrator.commands.play.schema import schema
from orchestrator.features import features, permissions
from orchestrator.maintenance.automation.playbooks.commands import PLAYBOOK_OPTIONS, argument_keys, is_current
from tests.unit.maintenance.automation.playbooks.test_playbook_file import lines

HERE = Path(__file__).parent
RELEASED_ARGUMENTS = json.loads((HERE / "argument-keys-0dfe122.json").read_text())
RELEASED_FLAGS = json.loads((CHECKOUT / "tests/released/0dfe122/commands.json").read_text())


@pytest.fixture(scope="module")
def steps():
    return schema(_command_tree())["properties"]["steps"]["items"]["anyOf"][0]["properties"]


def keys_of(step):
    return step["anyOf"][0]["properties"]


def command_of(path):
    return find_command(_command_tree(), path.split())[0]


def test_every_released_key_is_still_in_the_schema(steps):
    missing = [
        (path, name)
        for path, flags in RELEASED_FLAGS.items()
        if path in steps
        for name in (name for flag in flags for name in flag["names"] if name.startswith("--"))
        if name not in (*PLAYBOOK_OPTIONS, "--help") and name[2:] not in keys_of(steps[path])
    ]

    assert missing == []
    assert set(RELEASED_ARGUMENTS) <= set(steps)


def test_every_released_argument_key_is_still_an_argument():
    lost = {path: set(keys) - set(argument_keys(command_of(path), path)) for path, keys in RELEASED_ARGUMENTS.items()}

    assert {path: keys for path, keys in lost.items() if keys} == {}


def test_released_option_does_not_become_an_argument(steps):
    changed = [
        (path, name)
        for path, flags in RELEASED_FLAGS.items()
        if path in steps
        for name in (name[2:] for flag in flags for name in flag["names"])
        if name in argument_keys(command_of(path), path) and name not in RELEASED_ARGUMENTS.get(path, ())
    ]

    assert sorted(changed) == [(f"upgrade {name}", "nodes") for name in ("apply", "finish", "plan")]


@pytest.mark.parametrize(("value", "nodes"), [("'a,b'", ("a,b",)), ("[a, b]", ("a", "b"))])
def test_nodes_of_an_upgrade_are_a_list_or_separated_by_commas(value, nodes):
    assert lines(f"steps:\n  - upgrade apply: {{nodes: {value}}}") == ([("upgrade", "apply", "--", *nodes)], [])


@pytest.mark.parametrize(
    ("old", "new"),
    [
        ("etcd backup: {node: cp-1}", "etcd backup: {via: cp-1}"),
        ("etcd verify: {trailer: false}", "etcd verify: {skip-hash-check: true}"),
        ("etcd verify: {no-trailer: true}", "etcd verify: {hash-check: false}"),
    ],
)
def test_old_and_new_key_give_the_same_command_line(old, new):
    words, mistakes = lines(f"steps:\n  - {old}\n  - {new}")

    assert mistakes == []
    assert words[0] == words[1]


def test_permissions_depend_on_the_current_names_of_flags():
    """An alias in a playbook becomes the current name before the permissions are looked up."""
    commands = [command.name for feature in features() for command in feature.commands if not command.has_subcommands]
    for first, rules in permissions().items():
        options = [p for name in commands if name.split()[0] == first for p in command_of(name).params]
        flags = {rule.needed_for.partition("=")[0] for rule in rules if rule.needed_for.startswith("--")}

        assert [f for f in flags for p in options if f in p.opts and not is_current(f, p)] == []


@pytest.mark.parametrize(("step", "old"), [("etcd backup: {nod: x}", "node"), ("etcd verify: {trailr: x}", "trailer")])
def test_misspelled_key_is_not_answered_with_an_old_name(step, old):
    [mistake] = lines(f"steps:\n  - {step}")[1]

    assert old not in mistake.replace("`", " ").replace(",", " ").split()


def test_schema_marks_old_names_as_deprecated(steps):
    hidden = [command.name for feature in features() for command in feature.commands if command.hidden]
    keys = keys_of(steps["etcd backup"])

    assert keys["node"]["deprecated"]
    assert "deprecated" not in keys["via"]
    assert all(steps[name]["deprecated"] for name in hidden if name in steps)


@pytest.mark.parametrize("name", built_in_playbooks())
def test_built_in_playbook_uses_current_names(steps, name):
    for step in yaml.safe_load(built_in_playbooks()[name].read_text())["steps"]:
        for command, flags in step.items():
            assert "deprecated" not in steps[command]
            assert [key for key in flags if "deprecated" in keys_of(steps[command])[key]] == []
