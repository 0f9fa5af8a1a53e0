"""When an upgrade changes containerd and its pause image, and what blocks that."""

from dataclasses import replace

import pytest

from orchestrator.commands.upgrade.chores.table import ChoreParams
from orchestrator.commands.upgrade.facts import RuntimeWork
from orchestrator.commands.upgrade.runtime import checks
from orchestrator.commands.upgrade.runtime.facts import parse_containerd
from orchestrator.commands.upgrade.runtime.plan import RuntimePlanner
from orchestrator.commands.upgrade.runtime.steps import SetPauseImage, UpgradeContainerd
from orchestrator.engine.plan import Done, Needed, PlanBuilder
from orchestrator.kube.versions import Stage, Version
from orchestrator.maintenance.drain.rules.params import DrainParams
from orchestrator.maintenance.nodes.updates.containerd import CONTAINERD_CONFIG
from orchestrator.maintenance.rolling.plan import MaintenanceOptions, MaintenanceSteps
from tests.fakes.services import section
from tests.fakes.situations import plane, situation, worker
from tests.fakes.steps import decision_of, step

V124, V125, V126, V127 = (Version(1, minor, 1) for minor in range(24, 28))
STUCK = RuntimeWork(Version(1, 5, 9))
OLD = replace(STUCK, moves_pause_image=True, new=Version(1, 6, 20), updates=("containerd=1.6.20-1",))
FROZEN, IMAGE = "k8s.gcr.io/pause:3.7", "registry.k8s.io/pause:3.8"


def planner(*versions):
    drain = step(DrainParams.ACTION).params
    maintenance = MaintenanceSteps(PlanBuilder(), ("cp-1",), MaintenanceOptions("p", "ann", drain, 60.0), "upgrade")
    return RuntimePlanner(maintenance, {"cp-1": OLD, "node-1": OLD}, tuple(Stage(to, workers=True) for to in versions))


def chores(steps):
    return [each.params.summary for each in steps if isinstance(each.params, ChoreParams)]


@pytest.mark.parametrize(
    ("node", "drains", "expected"),
    [
        ("cp-1", (V124, V125, V126, V127), [[], ["containerd 1.6.20", "pause image"], [], []]),
        ("node-1", (V124, V125, V126, V127), [[], ["pause image"], ["containerd 1.6.20"], []]),
        ("node-1", (V127,), [["containerd 1.6.20", "pause image"]]),
        ("node-with-cri-o", (V127,), [[]]),
    ],
)
def test_each_chore_is_in_one_drain(node, drains, expected):
    runtime = planner(V124, V125, V126, V127)

    assert [chores(runtime.for_drain(node, to).while_drained) for to in drains] == expected


def test_control_plane_node_only_gets_an_extra_drain_without_an_earlier_hop():
    direct, longer = planner(V126), planner(V125, V126)
    longer.for_drain("cp-1", V125)

    actions = [each.action for each in direct.extra_drain("cp-1", V126)]

    assert actions.index("system.fetch") < actions.index(DrainParams.ACTION) < actions.index("containerd.upgrade")
    assert chores(direct.for_drain("cp-1", V126).while_drained) == ["pause image"]
    assert longer.extra_drain("cp-1", V126) == []


def findings(work, to, package="containerd"):
    host = replace(worker(), containerd_package=package)
    return list(checks.containerd(situation(plane(), host, to=to, runtimes={host.node: work})))


@pytest.mark.parametrize(("package", "remedy"), [("containerd.io", "has containerd.io 1.6 or later"), ("", "node run")])
def test_containerd_that_cannot_be_upgraded_blocks(package, remedy):
    [finding] = findings(STUCK, (V125, V126), package)

    assert finding.check == "ContainerdTooOld"
    assert remedy in finding.remedy


def test_findings_only_apply_to_a_path_that_needs_a_newer_containerd():
    rejected = replace(OLD, findings=(CONTAINERD_CONFIG.finding("node-1", "rejected", "fix it"),))

    assert findings(rejected, (V125, V126)) == list(rejected.findings)
    assert findings(rejected, (V125,)) == findings(STUCK, (V125,)) == []
    assert findings(RuntimeWork(Version(1, 6, 0)), (V126,)) == []


@pytest.mark.parametrize(
    ("image", "mirrored", "expected"),
    [(FROZEN, "docker.io", True), (FROZEN, "k8s.gcr.io", False), ("harbor.example/k8s.gcr.io/pause:3.7", "", False)],
)
def test_private_registry_or_mirror_is_left_alone(image, mirrored, expected):
    state = parse_containerd(section("sandbox", text=image) + section("mirrored", text=mirrored))

    assert state.uses_frozen_registry is expected


@pytest.mark.parametrize(
    ("facts", "expected"),
    [
        ({"running": "v1.6.20"}, Done),
        ({"running": "v1.7.2"}, Done),
        ({"running": "v1.5.9"}, Needed),
        ({"running": ""}, Needed),
        ({"running": "v1.6.20", "missing": ["runc"]}, Needed),
        ({"running": "v1.6.20", "trace": "vanished"}, Needed),
    ],
)
def test_upgrade_is_done_once_the_new_daemon_serves_cri(facts, expected):
    upgrade = step("containerd.upgrade", containerd="v1.6.20")

    assert type(decision_of(UpgradeContainerd(), facts, upgrade, {})) is expected


@pytest.mark.parametrize(
    ("facts", "expected"),
    [
        ({"image": FROZEN}, Needed),
        ({"image": "registry.k8s.io/pause:3.6", "kubelet_image": FROZEN}, Needed),
        ({"image": IMAGE, "job_state": "vanished"}, Needed),
        ({"image": IMAGE, "kubelet_image": IMAGE}, Done),
        ({"image": "harbor.example/pause:3.8", "job_state": "ended"}, Done),
        ({"image": FROZEN, "job_state": "ended", "job_succeeded": True}, Done),
    ],
)
def test_pause_image_is_set_unless_the_operator_chose_one(facts, expected):
    assert type(decision_of(SetPauseImage(), facts, step("containerd.pause_image", image=IMAGE), {})) is expected
