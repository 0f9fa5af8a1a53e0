"""What happens, and when, if a node loses its power."""

import pytest

from orchestrator.maintenance.drain.forecast import node_loss, output
from orchestrator.maintenance.drain.forecast.facts import Verdict
from tests.fakes import manifests as m
from tests.fakes.forecasts import lose
from tests.fakes.manifests import deployment, job, node, stateful_set
from tests.fakes.terminal import COLUMNS, terminal

NODES = [node("n1", attached=True), node("n2"), m.control_plane("cp")]
UNREACHABLE = {"key": "node.kubernetes.io/unreachable", "operator": "Exists", "effect": "NoExecute"}
STATIC = m.pod("app", "n1", annotations={"kubernetes.io/config.mirror": "1"})


@pytest.mark.parametrize(
    ("objects", "verdict", "deleted_after_s", "why"),
    [
        (deployment("app", "n1", "n2"), Verdict.RESCHEDULED, 350, "6m"),
        (deployment("app", "n1"), Verdict.DOWNTIME, 350, "no Ready pod"),
        (
            deployment("app", "n1", "n2", tolerations=[{**UNREACHABLE, "tolerationSeconds": 10}]),
            Verdict.RESCHEDULED,
            60,
            "64s",
        ),
        (deployment("app", "n1", "n2", tolerations=[]), Verdict.RESCHEDULED, 50, "54s"),
        (deployment("app", "n1", tolerations=[UNREACHABLE]), Verdict.DOWNTIME, None, "bound"),
        (deployment("app", "n1", cpu="5"), Verdict.BLOCKED, 350, "cpu"),
        (deployment("app", "n1", schedulerName="volcano"), Verdict.UNKNOWN, 350, "volcano"),
        ([*deployment("app", "n1", claim="data"), m.volume("data")], Verdict.DOWNTIME, 350, "attached"),
        (
            [*deployment("app", "n1", "n2", claim="data"), m.volume("data", accessModes=["ReadWriteMany"])],
            Verdict.RESCHEDULED,
            350,
            "another node",
        ),
        (stateful_set("app", "n1"), Verdict.DOWNTIME, 350, "StatefulSet"),
        (stateful_set("app", "n1", "n2"), Verdict.DELAYED, 350, "StatefulSet"),
        (
            [*stateful_set("app", "n1", claims=True), m.local_volume("app-0", "n1")],
            Verdict.DOWNTIME,
            350,
            "n1",
        ),
        (job("app", "n1"), Verdict.RESCHEDULED, 350, "another node"),
        (job("app", "n1", podReplacementPolicy="Failed"), Verdict.DOWNTIME, 350, "Job"),
        (job("app", "n1", backoffLimit=0), Verdict.DATA_LOSS, 350, "backoffLimit: 0"),
        ([m.pod("app", "n1")], Verdict.DATA_LOSS, 350, "no controller"),
        (m.daemon_set("app", "n1"), Verdict.STAYS, None, "DaemonSet"),
        ([STATIC], Verdict.STAYS, None, "static pod"),
    ],
)
def test_each_kind_of_pod_has_its_impact_and_its_time(objects, verdict, deleted_after_s, why):
    found = lose(NODES, objects)["app"]

    assert (found.worst_impact.verdict, found.worst_impact.deleted_after_s, found.blocks_command) == (
        verdict,
        deleted_after_s,
        False,
    )
    assert why in found.worst_impact.why


def test_after_node_lost_nothing_hangs_and_nothing_waits_for_a_time():
    found = lose(NODES, stateful_set("db", "n1", "n2", claims=True), fenced=True)["db"]

    assert (found.worst_impact.verdict, found.worst_impact.deleted_after_s) == (Verdict.RESCHEDULED, 0)


@pytest.mark.parametrize(("planes", "told"), [(1, True), (2, True), (3, False)])
def test_the_loss_of_a_control_plane_that_etcd_needs_is_reported(planes, told):
    facts = m.facts(*(m.control_plane(f"cp{i}") for i in range(planes)), deployment("dns", "cp0"))

    assert any("the API is down" in note for note in node_loss.forecast(facts, ["cp0"]).notes) is told


def test_timeline_of_a_power_loss(screen):
    quick = deployment("quick", "n1", "n2", tolerations=[{**UNREACHABLE, "tolerationSeconds": 10}])
    facts = m.facts(NODES, quick, stateful_set("db", "n1"), m.daemon_set("logs", "n1"))

    with terminal():
        text = output.text(node_loss.forecast(facts, ["n1"]), "lost", show_pods=False, width=COLUMNS)

    assert f"{text}\n" == screen


@pytest.mark.parametrize(
    ("objects", "hangs", "returns"),
    [
        (deployment("app", "n1"), False, False),
        (deployment("app", "n1", cpu="5"), False, True),
        (deployment("app", "n1", template={"nodeName": "n1"}), False, True),
        (deployment("app", "n1", tolerations=[UNREACHABLE]), False, True),
        (stateful_set("app", "n1"), True, False),
        ([*stateful_set("app", "n1", claims=True), m.local_volume("app-0", "n1")], False, True),
        ([m.pod("app", "n1")], False, False),
    ],
)
def test_a_node_that_is_back_has_the_pods_that_can_run_nowhere_else(objects, hangs, returns):
    forecast = node_loss.forecast(m.facts(NODES, objects), ["n1"])

    [pod] = output.document(forecast, "lost")["applications"][0]["pods"]

    assert (pod["hangs"], pod["returns"]) == (hangs, returns)
    assert (
        "shop/app" in output.text(forecast, "lost", show_pods=False).partition("back later")[2].splitlines()[0]
    ) is returns
