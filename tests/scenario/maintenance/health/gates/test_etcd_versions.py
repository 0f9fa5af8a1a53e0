"""The version of a running etcd member, compared with the tag in its manifest."""

import pytest

from orchestrator.maintenance.health.gates.etcd import etcd_problems
from tests.fakes.simulation import kubeadm_cluster


@pytest.mark.parametrize(
    ("running", "is_healthy"), [("3.6.8", True), ("3.6.9", True), ("3.6.7", False), ("3.7.9", False)]
)
def test_member_may_only_differ_from_its_tag_by_a_newer_patch(running, is_healthy):
    site = kubeadm_cluster()
    site.machines["cp-1"].manifests["etcd"] = "3.6.8-0"
    site.machines["cp-1"].components["etcd"] = running

    problems = etcd_problems(site.reader(), "cp-1", ("cp-1",), None)

    assert (problems == []) == is_healthy
