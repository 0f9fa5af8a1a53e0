"""The command lines of the README and the guides work on a cluster with add-ons."""

import re
import shlex

import pytest

from lab.installation import CHECKOUT
from tests.fakes.matrix import sample
from tests.fakes.site_outcome import shortcomings

pytestmark = pytest.mark.slow

GUIDES = CHECKOUT / "docs/how-to"
PAGES = (CHECKOUT / "README.md", CHECKOUT / "docs/tutorial.md", *GUIDES.glob("*.md"))
COMMAND = re.compile(
    r"(?:^ {4,}|\$ |`)orchestrator ((?:drain|forecast|status|reboot|os-upgrade|play)\b[^`#\n]*)", re.MULTILINE
)
#: Lines with these words need other clusters, files, programs or a shell.
NEEDS_MORE = ("--contexts", "--fleet", "--from", "./", "k3s", "rke2", ">", "|")
#: The guides use this line to show a refusal.
REFUSED = "drain node-1"


def documented_lines():
    lines = (line.strip() for page in PAGES for line in COMMAND.findall(page.read_text()))
    runnable = (line for line in lines if not any(word in line for word in NEEDS_MORE))
    return sorted({re.sub(r"\b(NODE|learn-worker)\b", "node-1", line) for line in runnable})


@pytest.fixture(autouse=True)
def allow_empty_dirs(simulation):
    """The guides leave this decision to the reader."""
    simulation.use_settings("delete-emptydir-data: true\n")


def test_each_command_has_an_example():
    commands = {line.split()[0] for line in documented_lines()}

    assert commands == {"drain", "forecast", "status", "reboot", "os-upgrade", "play"}


@pytest.mark.matrix
@pytest.mark.parametrize("line", sample(documented_lines(), kind=lambda line: line.split()[0]))
def test_line_works_and_the_cluster_recovers(simulation, site, line):
    command, *arguments = shlex.split(line)
    confirmation = () if command in {"status", "forecast"} else ("--yes",)
    success = 3 if "--dry-run" in arguments else 0

    simulation.run(command, *arguments, *confirmation, code=20 if line == REFUSED else success)
    if command == "drain":
        simulation.run("uncordon node-1")

    assert shortcomings(site, None) == []


def test_example_playbook_passes_its_dry_run(simulation):
    example = re.search(r"```yaml\n(.*?)```", (GUIDES / "playbooks.md").read_text(), re.DOTALL)[1]
    (simulation.home / "night.yaml").write_text(re.sub(r"s3://[\w/]+", "./backups", example))

    simulation.run("play ./night.yaml -e version=1.37 --dry-run", code=3)
