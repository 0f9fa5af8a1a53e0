"""The commands of both jobs in docs/how-to/ci.md, read from that page, on the imitation of kind."""

import os
import re
import shutil
import subprocess
import sys
from xml.etree import ElementTree as ET

import pytest
import yaml

from lab import aptsite
from lab.processes import run
from lab.state import Shape
from tests.lab.imitating import imitation, machine_with_kind
from tests.lab.real import ROOT
from tests.lab.upgrading import NEW, RETRY_TIMEOUT_S

pytestmark = [pytest.mark.lab, pytest.mark.lab_full]
PAGE = (ROOT / "docs" / "how-to/ci.md").read_text()
GITHUB, GITLAB = (yaml.safe_load(block) for block in re.findall(r"```yaml\n(.*?)```", PAGE, re.DOTALL))
[SAVE] = re.findall(r"^    (orchestrator rehearse --save .*)$", PAGE, re.MULTILINE)
#: These commands download Docker's client and kind from the internet. The test provides both instead.
DOWNLOADS = ("apt-get update && apt-get install", "wget -qO /usr/local/bin/kind", "chmod +x /usr/local/bin/kind")


def for_the_lab(command):
    """A job's command with the version that the lab offers, and the lab's repository instead of pkgs.k8s.io."""
    return re.sub(r"--to [0-9.]+", f"--to {NEW.rpartition('.')[0]} --package-repo '{aptsite.url('{minor}')}'", command)


@pytest.fixture(scope="module")
def repository(tmp_path_factory):
    """A repository with a cluster that was saved by the page's command."""
    directory = tmp_path_factory.mktemp("repository")
    *words, saved = SAVE.split()[1:]
    (directory / saved).parent.mkdir()
    with imitation("kind", tmp_path_factory.mktemp("production"), shape=Shape(1, 0)) as site:
        site.command(*words, str(directory / saved))
    return directory


@pytest.fixture
def checkout(repository, tmp_path):
    return shutil.copytree(repository, tmp_path / "checkout")


@pytest.fixture
def python(tmp_path):
    """The `bin` directory of a Python without orchestrator."""
    run([sys.executable, "-m", "venv", str(tmp_path / "python")])
    return tmp_path / "python" / "bin"


def run_job(commands, checkout, binaries, variables):
    """Run each command in a shell of its own. Return the `orchestrator` that the job found."""
    with machine_with_kind(checkout.parent / "runner") as runner:
        inherited = {name: value for name, value in os.environ.items() if name != "PYTHONPATH"}  # pip's settings
        own = {name: value for name, value in runner.environ.items() if name not in ("HOME", "PYTHONPATH")}
        path = f"{binaries}:{own['PATH']}"
        env = inherited | own | variables | {"PATH": path, "ORCHESTRATOR_SOURCE": str(ROOT)}
        for command in commands:
            done = subprocess.run(
                ["bash", "-e", "-c", for_the_lab(command)],
                cwd=checkout,
                env=env,
                stdin=subprocess.DEVNULL,
                capture_output=True,
                text=True,
                timeout=2 * RETRY_TIMEOUT_S,
                check=False,
            )
            assert done.returncode == 0, f"{command}: exit code {done.returncode}\n{done.stdout}\n{done.stderr}"
    return shutil.which("orchestrator", path=path)


def test_github_job_installs_with_pip_and_leaves_a_report_and_a_summary(checkout, python, tmp_path):
    steps, summary = GITHUB["jobs"]["rehearse"]["steps"], tmp_path / "summary.md"
    variables = {"GITHUB_STEP_SUMMARY": str(summary)}

    installed = run_job([step["run"] for step in steps if "run" in step], checkout, python, variables)

    [artifact] = [step["with"]["path"] for step in steps if "upload-artifact" in step.get("uses", "")]
    assert installed == str(python / "orchestrator")
    assert NEW in (checkout / artifact).read_text()
    assert NEW in summary.read_text()


def test_gitlab_job_installs_with_pip_and_leaves_a_junit_report(checkout, python):
    job = GITLAB["rehearse"]
    commands = [command for command in (*job["before_script"], *job["script"]) if not command.startswith(DOWNLOADS)]

    installed = run_job(commands, checkout, python, {})

    report = ET.parse(checkout / job["artifacts"]["reports"]["junit"])
    assert installed == str(python / "orchestrator")
    assert report.findall(".//testcase")
    assert report.findall(".//failure") + report.findall(".//error") == []
