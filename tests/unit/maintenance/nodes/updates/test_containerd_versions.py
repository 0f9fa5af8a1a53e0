"""Choosing a version of containerd, and the result of trying it."""

import pytest

from orchestrator.kube.versions import Version
from orchestrator.maintenance.nodes.updates.containerd import changes_minor_version, parse_trial, smallest_upgrade
from orchestrator.maintenance.nodes.updates.facts import Update
from orchestrator.maintenance.preflight import Severity
from tests.fakes.services import section

SIMULATED = section("simulated", "0", text="Inst runc [1.0] (1.1 Debian:12/stable [amd64])")
#: Source: containerd#12612.
MIRRORS = "invalid cri image config: `mirrors` cannot be set when `config_path` is provided"


@pytest.mark.parametrize(
    ("offered", "chosen"),
    [
        ("2.2.0-1 1.7.27-1 1.6.33-2 1.6.33-1 1.6.4-1 1.5.11-1", "1.6.33-2"),
        ("1:1.6.20~ds1-1+deb12u3 1.4.13~ds1-1", "1:1.6.20~ds1-1+deb12u3"),
        ("1.7.24-0ubuntu1~20.04.2 1.3.3-0ubuntu2", "1.7.24-0ubuntu1~20.04.2"),
        ("1.5.11-3.1.el8 nightly", ""),
    ],
)
def test_newest_patch_of_the_oldest_sufficient_minor_is_chosen(offered, chosen):
    assert smallest_upgrade(offered.split(), Version(1, 6, 0)) == chosen


@pytest.mark.parametrize(
    ("name", "old", "new", "expected"),
    [
        ("containerd.io", "1.7.28-1", "2.2.0-1", True),
        ("containerd", "1.6.20~ds1-1", "1.6.24~ds1-1", False),
        ("containerd", "", "1.6.24-1", False),
        ("curl", "7.88.1", "8.1.0", False),
    ],
)
def test_only_another_minor_version_of_containerd_is_tried(name, old, new, expected):
    assert changes_minor_version(Update(name, old, new, size=0, security=False)) is expected


def test_version_that_works_comes_with_its_dependencies():
    trial = parse_trial("n", "containerd", "2.2.0-1", SIMULATED + section("works"))

    assert (trial.updates, trial.findings) == (("runc=1.1", "containerd=2.2.0-1"), ())


def rejected(log):
    return SIMULATED + section("rejected", "/etc/c.toml", text=log)


@pytest.mark.parametrize(
    ("answer", "severity", "reason", "remedy"),
    [
        (rejected(f'msg="failed to load plugin" error="{MIRRORS}" id=x'), Severity.FORBIDDEN, MIRRORS, "hosts.toml"),
        (rejected("containerd: invalid plugin"), Severity.FORBIDDEN, "toml: invalid plugin", "fix /etc/c.toml on n"),
        (rejected(""), Severity.FORBIDDEN, "its CRI plugin is not loaded", "fix /etc/c.toml on n"),
        (SIMULATED + section("unchecked", text="no space"), Severity.WARNING, "no space", "compare"),
        (section("simulated", "100", text="E: Broken"), Severity.FORBIDDEN, "E: Broken", "containerd=2.2.0-1"),
    ],
)
def test_finding_has_the_cause_and_a_remedy(answer, severity, reason, remedy):
    [finding] = parse_trial("n", "containerd", "2.2.0-1", answer).findings

    assert finding.severity is severity
    assert finding.text.startswith("containerd 2.2.0 ")
    assert finding.text.endswith(reason)
    assert remedy in finding.remedy
