"""What happens, and when, if a node loses its power."""

import pytest

from orchestrator.forecast import node_loss, output
from orchestrator.forecast.facts import Verdict
from tests.fakes import manifests as m
from tests.fakes.forecasts import lose
from tests.fakes.manifests import deployment, job, node, stateful_set

NODES = [node("n1", attached=True), node("n2"), m.control_plane("cp")]
UNREACHABLE = {"key": "node.kubernetes.io/unreachable", "operator": "Exists", "effect": "NoExecute"}
STATIC = m.pod("app", "n1", annotations={"kubernetes.io/config.mirror": "1"})


@pytest.mark.parametrize(
    ("objects", "verdict", "given_up_s", "why"),
    [
        (deployment("app", "n1", "n2"), Verdict.MOVES, 350, "a new pod starts elsewhere after about 6 min"),
        (deployment("app", "n1"), Verdict.DOWN, 350, "no pod serves elsewhere"),
        (
            deployment("app", "n1", "n2", tolerations=[{**UNREACHABLE, "tolerationSeconds": 10}]),
            Verdict.MOVES,
            60,
            "after about 64 s",
        ),
        (deployment("app", "n1", "n2", tolerations=[]), Verdict.MOVES, 50, "after about 54 s"),
        (deployment("app", "n1", tolerations=[UNREACHABLE]), Verdict.DOWN, None, "bound to the node"),
        (deployment("app", "n1", cpu="5"), Verdict.NEVER, 350, "too little cpu"),
        (deployment("app", "n1", schedulerName="volcano"), Verdict.UNKNOWN, 350, "volcano"),
        ([*deployment("app", "n1", claim="data"), m.volume("data")], Verdict.DOWN, 350, "waits for a volume"),
        (
            [*deployment("app", "n1", "n2", claim="data"), m.volume("data", accessModes=["ReadWriteMany"])],
            Verdict.MOVES,
            350,
            "elsewhere",
        ),
        (stateful_set("app", "n1"), Verdict.DOWN, 350, "hangs: a StatefulSet"),
        (stateful_set("app", "n1", "n2"), Verdict.WAITS, 350, "hangs: a StatefulSet"),
        (
            [*stateful_set("app", "n1", claims=True), m.local_volume("app-0", "n1")],
            Verdict.DOWN,
            350,
            "its volume is on n1",
        ),
        (job("app", "n1"), Verdict.MOVES, 350, "elsewhere"),
        (job("app", "n1", podReplacementPolicy="Failed"), Verdict.DOWN, 350, "hangs: its Job"),
        (job("app", "n1", backoffLimit=0), Verdict.LOST, 350, "backoffLimit: 0"),
        ([m.pod("app", "n1")], Verdict.LOST, 350, "no controller"),
        (m.daemon_set("app", "n1"), Verdict.STAYS, None, "a DaemonSet"),
        ([STATIC], Verdict.STAYS, None, "a static pod"),
    ],
)
def test_each_kind_of_pod_has_its_fate_and_its_time(objects, verdict, given_up_s, why):
    found = lose(NODES, objects)["app"]

    assert (found.fate.verdict, found.fate.given_up_s, found.stops) == (verdict, given_up_s, False)
    assert why in found.fate.why


def test_after_node_lost_nothing_hangs_and_nothing_waits_for_a_time():
    found = lose(NODES, stateful_set("db", "n1", "n2", claims=True), fenced=True)["db"]

    assert (found.fate.verdict, found.fate.given_up_s) == (Verdict.MOVES, 0)


@pytest.mark.parametrize(("planes", "told"), [(1, True), (2, True), (3, False)])
def test_the_loss_of_a_control_plane_that_etcd_needs_is_told(planes, told):
    facts = m.facts(*(m.control_plane(f"cp{i}") for i in range(planes)), deployment("dns", "cp0"))

    assert any("the API is down" in note for note in node_loss.forecast(facts, ["cp0"]).notes) is told


def test_the_time_line_tells_who_is_given_up_when_and_what_the_node_has_afterwards():
    quick = deployment("quick", "n1", "n2", tolerations=[{**UNREACHABLE, "tolerationSeconds": 10}])
    facts = m.facts(NODES, quick, stateful_set("db", "n1"), m.daemon_set("logs", "n1"))

    text = output.text(node_loss.forecast(facts, ["n1"]), "lost", pods=False)

    assert text.split("\n\n")[2].splitlines() == [
        "WITHOUT POWER  WHAT HAPPENS",
        "at once        Kubernetes notices nothing; Services still send requests to the pods",
        "50 s           the pods are not ready; Services leave them out",
        "1 min          given up: shop/quick",
        "5 min 50 s     given up: shop/db",
        "from then on   hanging until the node is back or given up: shop/db",
        "back soon      within 1 min: pods start again in place, but fail with restartPolicy: Never",
        "back later     the node has only shop/logs; hanging pods end, and their new pods may start there",
    ]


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
    assert ("the node has only shop/app" in output.text(forecast, "lost", pods=False)) is returns
