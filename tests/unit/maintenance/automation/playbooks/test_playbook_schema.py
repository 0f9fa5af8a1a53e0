"""The schema of playbooks, for editors, is that of the command line."""

import pytest
import yaml

from orchestrator.cli.main import _command_tree
from orchestrator.cli.playbooks import built_in_playbooks
from orchestrator.commands.play.schema import schema


@pytest.mark.parametrize("name", built_in_playbooks())
def test_the_playbooks_of_the_package_use_keys_that_it_has(name):
    known = schema(_command_tree())["properties"]
    steps = known["steps"]["items"]["anyOf"][0]["properties"]
    playbook = yaml.safe_load(built_in_playbooks()[name].read_text())

    assert set(playbook) <= set(known)
    for step in playbook["steps"]:
        for command, flags in step.items():
            assert command in steps
            assert set(flags if isinstance(flags, dict) else ()) <= set(steps[command]["anyOf"][0]["properties"])
