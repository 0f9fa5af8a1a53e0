"""The function that `@command` passes to Typer."""

import inspect
from dataclasses import dataclass
from typing import Annotated, get_type_hints

import pytest
import typer
from typer.testing import CliRunner

from orchestrator.cli.declare import command
from orchestrator.features import features, load

FUNCTIONS = {c.name: c.function for feature in features() for c in feature.commands if c.function}


@dataclass(frozen=True, slots=True)
class Machines:
    machines: Annotated[str, typer.Option("--machines")] = ""
    count: Annotated[int, typer.Option("--count")] = 1


def test_option_group_can_have_the_name_of_one_of_its_options():
    received = []

    @command("example", reads_settings=False)
    def replace(machines: Machines) -> None:
        received.append(machines)

    result = CliRunner().invoke(replace, ["--machines", "a,b"])

    assert result.exit_code == 0, result.output
    assert received == [Machines(machines="a,b", count=1)]


@pytest.mark.parametrize("name", FUNCTIONS)
def test_signature_and_type_hints_describe_the_same_parameters(name):
    [declared] = load(FUNCTIONS[name]).registered_commands

    parameters = inspect.signature(declared.callback).parameters
    hints = get_type_hints(declared.callback, include_extras=True)

    assert hints == {name: parameter.annotation for name, parameter in parameters.items()}
    assert inspect.unwrap(declared.callback) is declared.callback
