"""Fake binaries for kind and the container engines."""

import pytest

from orchestrator.commands.rehearse.kind import KindCluster
from orchestrator.errors import CommandFailed

#: Source: podman 4.3 with the settings of Debian.
PODMAN = """\
case $* in
  "pull --quiet docker.io/"*v1.36.2) ;;
  "pull --quiet docker.io/"*v1.37.0) echo "toomanyrequests: You have reached your pull rate limit." >&2; exit 1 ;;
  "pull --quiet docker.io/"*) echo "manifest unknown" >&2; exit 125 ;;
  pull*) echo "short-name did not resolve to an alias and no unqualified-search registries are defined" >&2; exit 125 ;;
  *) exit 1 ;;
esac
"""
KIND = """\
[ "$1" = delete ] || { echo "ERROR: could not find a log line that matches Reached target" >&2; exit 1; }
"""


@pytest.fixture
def cluster(tmp_path, monkeypatch):
    for name, text in {"podman": PODMAN, "kind": KIND}.items():
        (tmp_path / name).write_text(f"#!/bin/sh\n{text}")
        (tmp_path / name).chmod(0o755)
    monkeypatch.setenv("PATH", f"{tmp_path}:/usr/bin:/bin")
    monkeypatch.setenv("KIND_EXPERIMENTAL_PROVIDER", "podman")
    monkeypatch.delenv("DOCKER_HOST", raising=False)
    return KindCluster("copy", tmp_path)


def test_podman_gets_a_fully_qualified_image_name(cluster):
    assert cluster.image("1.36.3") == "docker.io/kindest/node:v1.36.2"


@pytest.mark.parametrize(
    ("limit", "nodes", "version", "lacks"),
    [("128", 3, 2, ["sysctl"]), ("128", 1, 2, []), ("1280", 3, 2, []), ("1280", 1, 1, ["cgroup v1"])],
)
def test_host_limits_are_reported_before_kind_starts(cluster, tmp_path, limit, nodes, version, lacks):
    (tmp_path / "limit").write_text(f"{limit}\n")
    (tmp_path / "cgroup").mkdir()
    if version == 2:
        (tmp_path / "cgroup" / "cgroup.controllers").touch()

    found = cluster.host_problems(nodes, tmp_path / "limit", tmp_path / "cgroup")

    assert [word for word in ("sysctl", "cgroup v1") for line in found if word in line] == lacks
    assert cluster.host_problems(nodes, tmp_path / "no", tmp_path / "linux") == []


def test_registry_error_is_quoted_and_suggests_a_mirror(cluster):
    with pytest.raises(CommandFailed, match=r"kindest/node:v1.37.0") as failed:
        cluster.image("1.37.0")

    assert failed.value.__notes__ == ["toomanyrequests: You have reached your pull rate limit."]
    assert "--node-image" in failed.value.remedy


def test_why_kind_failed_is_quoted(cluster):
    with pytest.raises(CommandFailed, match="kind") as failed:
        cluster.create(["control-plane"], "image")

    assert failed.value.__notes__ == ["ERROR: could not find a log line that matches Reached target"]
