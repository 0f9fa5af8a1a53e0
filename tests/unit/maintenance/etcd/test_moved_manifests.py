"""A restore takes over manifests that were moved away by hand, if it can identify them."""

import pytest

from orchestrator.maintenance.etcd.hosts import (
    MovedManifest,
    manifests_to_put_back,
    moved_manifest_findings,
    parse_host,
)


def host(absent):
    answer = ""
    for component, paths in absent.items():
        answer += f"@@absent {component}\n" + "".join(f" abc  {path}\n" for path in paths)
    return parse_host("cp-1", answer)


def test_single_copy_is_put_back():
    moved = manifests_to_put_back(host({"etcd": ["/root/etcd.yaml"]}))

    assert moved == (MovedManifest("etcd", "abc", "/root/etcd.yaml"),)


def test_scheduler_without_a_manifest_is_left_alone():
    assert manifests_to_put_back(host({"kube-scheduler": []})) == ()
    assert list(moved_manifest_findings(host({"kube-scheduler": [], "etcd": ["/root/etcd.yaml"]}))) == []


def test_different_copies_of_the_schedulers_manifest_are_refused():
    [finding] = moved_manifest_findings(host({"kube-scheduler": ["/root/a.yaml", "/opt/b.yaml"]}))

    assert "kube-scheduler.yaml is missing" in finding.text


@pytest.mark.parametrize(
    ("paths", "remedy"),
    [
        ([], "move it back to /etc/kubernetes/manifests/kube-apiserver.yaml"),
        (["/root/a.yaml", "/opt/b.yaml"], "mv /opt/b.yaml /etc/kubernetes/manifests/kube-apiserver.yaml"),
    ],
)
def test_manifest_that_cannot_be_identified_is_refused(paths, remedy):
    [finding] = moved_manifest_findings(host({"kube-apiserver": paths}))

    assert (finding.check, finding.where) == ("MissingManifest", "cp-1")
    assert "kube-apiserver.yaml is missing" in finding.text
    assert remedy in finding.remedy
