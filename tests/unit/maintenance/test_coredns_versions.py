"""The table of CoreDNS versions keeps up with the releases that the lab knows."""

from lab.versions import KUBERNETES
from orchestrator.kube.versions import parse
from orchestrator.maintenance.kubeadm.components.addons import COREDNS_SINCE


def test_table_has_the_coredns_of_the_newest_release():
    releases = {parse(each.version): parse(each.coredns) for each in KUBERNETES.values()}

    newest = max(version for version in releases if version.released)

    assert COREDNS_SINCE[max(COREDNS_SINCE)] == releases[newest]
