"""The commands that read the hosts of several clusters."""

import pytest

from lab import docker
from tests.lab.real import VERSION

pytestmark = [pytest.mark.lab, pytest.mark.lab_full]


def test_certificates_and_upgrade_plan_have_a_row_for_each_context(real, orchestrator):
    orchestrator.extra["DOCKER_HOST"] = f"unix://{docker.current().socket}"
    contexts = ("--contexts", f"{real.cluster.context},typo")

    found, missing = orchestrator.json("certificates", *contexts, "--expires-within", "2y", code=20)["clusters"]
    planned = orchestrator("upgrade", "plan", *contexts, "--to", VERSION, code=2)

    assert (found["exitCode"], found["due"] > 0, found["first"]["authority"]) == (20, True, False)
    assert (missing["exitCode"], "not found" in missing["error"]) == (2, True)
    assert planned.stdout.splitlines()[1].split() == [real.cluster.context, f"v{VERSION}", "-", "up", "to", "date"]
