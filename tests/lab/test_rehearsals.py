"""Faults that are planted in a saved cluster are found by an upgrade of its copy, on real nodes."""

import json

import pytest

from lab import aptsite, releasefiles, versions
from lab.api import objects
from tests.lab.imitating import machine_with_kind

pytestmark = [pytest.mark.lab, pytest.mark.lab_full]
OLD, NEW = versions.USUAL
#: A feature gate of 1.33 that 1.34 does not know.
GONE = {"feature-gates": "PodDisruptionConditions=true"}
CONTROL_PLANE = {"node-role.kubernetes.io/control-plane": ""}


@pytest.fixture
def command(tmp_path):
    with machine_with_kind(tmp_path) as made:
        yield made


@pytest.fixture
def rehearse(command, tmp_path):
    """Rehearses an upgrade of a saved cluster with one control plane, one worker and one application."""

    def upgrade(code, *, needed=1, replicas=2, arguments=(), flags=(), more=()):
        web = objects.deployment("web", replicas, namespace="shop")
        given = {"kube-apiserver": dict(arguments)}
        known = {
            "name": "prod",
            "nodes": [
                {"name": "cp-1", "version": OLD, "labels": CONTROL_PLANE, "flags": {"kube-apiserver": dict(flags)}},
                {"name": "w-1", "version": OLD},
            ],
            "arguments": given,
            "applications": [web],
            "budgets": [objects.budget("web", {"minAvailable": needed}, namespace="shop")],
        }
        saved = tmp_path / "prod.json"
        saved.write_text(json.dumps(known))
        words = (
            "--saved",
            str(saved),
            "--node-image",
            f"kindest/node:v{OLD}",
            "--package-repo",
            aptsite.url("{minor}"),
        )
        flags_of_upgrade = ("--", "--drain-timeout=60s", *more)
        done = command(
            "rehearse", "upgrade", "--to", NEW, *words, "-o", "json", *flags_of_upgrade, code=code, timeout_s=1500
        )
        return json.loads(done.stdout)

    return upgrade


@pytest.mark.parametrize("source", ["packages", "files"])
def test_upgrade_of_a_healthy_cluster_passes(rehearse, source):
    result = rehearse(0, more=[f"--files={releasefiles.directory([NEW])}"] if source == "files" else [])

    assert result["ok"]
    assert result["wrong"] == []


@pytest.mark.parametrize(
    ("planted", "found"),
    [
        ({"needed": 2, "more": ["--move-first=never"]}, "shop/web"),  # by default, a new pod would start first
        ({"flags": {"max-requests-inflight": "800"}}, "EditedManifests"),
        ({"arguments": GONE, "flags": GONE}, "PodDisruptionConditions"),
    ],
    ids=["a PDB that blocks", "an edited manifest", "a removed flag"],
)
def test_a_planted_fault_is_found(rehearse, planted, found):
    result = rehearse(20, **planted)

    assert not result["ok"]
    assert found in result["error"]
