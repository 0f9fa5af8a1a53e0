"""The changes that a plan attributes to the new version."""

import pytest

from orchestrator.commands.upgrade.changes import version_changes
from orchestrator.kube.versions import parse
from tests.fakes.situations import at, plane, situation


@pytest.mark.parametrize(
    ("old", "path", "times"),
    [
        ("1.35.4", ["1.35.5"], 1),
        ("1.34.3", ["1.35.4", "1.36.3", "1.37.2"], 1),
        ("1.32.9", ["1.33.12"], 1),
        ("1.36.0", ["1.37.0"], 1),
        ("1.35.4", ["1.36.0"], 0),
        ("1.36.3", ["1.37.2"], 0),
    ],
)
def test_backported_binding_is_announced_by_the_upgrade_that_creates_it(old, path, times):
    lines = version_changes(situation(at(plane(), parse(old)), to=tuple(map(parse, path))))

    assert sum("ClusterRoleBinding" in line for line in lines) == times
