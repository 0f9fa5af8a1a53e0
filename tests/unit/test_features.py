"""What commands declare about themselves exists, and each is in the directory of its first word."""

from pathlib import Path

import pytest

from orchestrator import commands
from orchestrator.features import features, load

DIRECTORIES = sorted(path.parent.name for path in Path(commands.__file__).parent.glob("*/feature.py"))
BY_DIRECTORY = dict(zip(DIRECTORIES, features(), strict=True))


@pytest.mark.parametrize("feature", BY_DIRECTORY.values(), ids=BY_DIRECTORY)
def test_the_functions_that_a_feature_refers_to_exist(feature):
    named = [command.function for command in feature.commands]
    for run in feature.runs.values():
        named += [run.undo, run.precheck, run.error_hint, run.resume_wrapper, run.result, run.undo_result]

    assert all(load(name) for name in named if name)


@pytest.mark.parametrize("directory", BY_DIRECTORY)
def test_directory_is_named_as_its_commands_are_typed(directory):
    shown = [command for command in BY_DIRECTORY[directory].commands if not command.hidden]

    assert {command.name.split()[0].replace("-", "_") for command in shown} == {directory.removesuffix("_")}
    assert all(command.function.startswith(f"commands.{directory}.") for command in shown if command.function)
