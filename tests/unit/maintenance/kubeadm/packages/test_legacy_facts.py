"""Which hosts count as users of the legacy package repository."""

import pytest

from orchestrator.cluster.facts.host import HostFacts
from orchestrator.cluster.facts.packages import AvailablePackages, Package, RepositoryFile, uses_legacy_repository
from orchestrator.maintenance.kubeadm.packages.checks import unusable_repository
from orchestrator.maintenance.preflight import Severity


@pytest.mark.parametrize(
    ("entry", "revision", "expected"),
    [
        ("deb https://mirror.test/apt kubernetes-xenial main", "1.24.3-1.1", True),
        ("[kubernetes] https://mirror.test/yum/repos/kubernetes-el7-$basearch", "1.24.3-0", True),
        ("deb https://pkgs.k8s.io/core:/stable:/v1.24/deb/ /", "1.24.3-00", False),
        ("", "1.24.3-00", True),
        ("", "1.24.3-0", True),
        ("", "1.24.3-1.1", False),
    ],
)
def test_enabled_source_decides_and_otherwise_the_revision(entry, revision, expected):
    source = RepositoryFile("k.list", entries=(entry,)) if entry else RepositoryFile("k.list", used=False)
    kubelet = Package("kubelet", revision, held=False, fully_installed=True)

    assert uses_legacy_repository([source], {"kubelet": kubelet}) is expected


def test_unusable_new_repository_suggests_a_mirror():
    offer = AvailablePackages({}, "timed out", new_repository="https://pkgs.k8s.io/core:/stable:/v1.25")

    assert "--repository" in unusable_repository(HostFacts(node="n"), "1.25", offer, Severity.ERROR).remedy
