"""`canary` and `soak` in the settings file and in playbooks."""

import pytest

from orchestrator.engine import runs
from tests.fakes.simulation import Simulation, kubeadm_cluster
from tests.fakes.site_incidents import UPGRADE

pytestmark = pytest.mark.slow
REBOOT = "reboot node-1 node-2 --yes"


@pytest.fixture
def cluster(tmp_path, monkeypatch):
    return Simulation(kubeadm_cluster(workers=2), tmp_path, monkeypatch)


def soaks():
    steps = (step for run in runs.journals() for step in run.plan.steps() if step.action == "cluster.soak")
    return [(step.node, step.params["soak_s"]) for step in steps]


@pytest.mark.parametrize(
    ("settings", "line", "expected"),
    [
        ("soak: 20s", REBOOT, [("node-1", 20)]),
        ("soak: 20s", f"{REBOOT} --soak 10s", [("node-1", 10)]),
        ("canary: 1", f"{REBOOT} --soak 10s", [("node-1", 10)]),
        ("soak: 20s", f"{REBOOT} --soak 0", []),
        ("soak: 20s", f"{REBOOT} --canary 0", []),
        ("soak: 20s\ncanary: 3", "reboot node-1 --yes", []),
        ("soak: 20s\ncanary: 1", f"{UPGRADE} --trial", []),
    ],
)
def test_settings_apply_where_they_can_and_flags_override_them(cluster, settings, line, expected):
    cluster.use_settings(settings)

    cluster.run(line)

    assert soaks() == expected


def test_playbook_overrides_the_settings_file(cluster):
    cluster.use_settings("soak: 1h")
    (cluster.home / "reboot.yaml").write_text("soak: 20s\nsteps:\n  - reboot:\n      nodes: [node-1, node-2]\n")

    cluster.run("play reboot.yaml --yes")

    assert soaks() == [("node-1", 20)]


@pytest.mark.parametrize(("settings", "expected"), [("canary: 1", "Soak: none"), ("soak: 5m", "Soak: 5m after")])
def test_upgrade_plan_says_whether_there_is_a_soak(cluster, settings, expected):
    cluster.use_settings(settings)

    assert expected in " ".join(cluster.run("upgrade plan --to 1.37 --no-try-data").out.split())


@pytest.mark.parametrize("settings", ["canary: -1", "canary: 10%", "canary: true", "soak: long"])
def test_invalid_value_is_refused_with_its_line(cluster, settings):
    cluster.use_settings(settings)

    assert "settings.yaml:1:" in cluster.run(REBOOT, code=2).err
