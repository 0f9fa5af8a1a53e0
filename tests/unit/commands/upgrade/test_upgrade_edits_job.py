"""The dry run of kubeadm's health check Job."""

import pytest

from orchestrator.commands.upgrade.edits import newest_pause_tag


@pytest.mark.parametrize(
    ("tags", "expected"),
    [(("3.9", "3.10"), "3.10"), (("3.10.1", "3.10", "custom"), "3.10.1"), (("custom",), "custom"), ((), "latest")],
)
def test_pause_tags_are_compared_as_versions(tags, expected):
    images = ["registry.k8s.io/etcd:3.60", *(f"registry.k8s.io/pause:{tag}" for tag in tags)]

    assert newest_pause_tag(images) == expected
