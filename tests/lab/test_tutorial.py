"""The tutorial runs as printed, on the imitation of kind, and shows what it says."""

import re

import pytest

from lab.installation import CHECKOUT
from tests.journeys.samples import missing_samples, typed_commands
from tests.journeys.terminal import Terminal
from tests.lab.imitating import machine_with_kind
from tests.lab.upgrading import NEW, OLD

pytestmark = [pytest.mark.lab, pytest.mark.lab_full]
PAGE = (CHECKOUT / "docs/tutorial.md").read_text()
REFUSED = 20


def test_tutorial_runs_as_printed(tmp_path):
    [name] = re.findall(r"kind create cluster --name (\S+)", PAGE)

    with machine_with_kind(tmp_path, name=name, versions=(OLD, NEW)) as command:
        terminal = Terminal(tmp_path, command.environ)
        for line, output in typed_commands(PAGE):
            terminal.run(line, codes=(REFUSED if output.startswith("error:") else 0,))

    assert missing_samples(PAGE, [screen.text for screen in terminal.screens]) == []
    assert "API server" in (tmp_path / "upgrade.html").read_text()
