"""What needs attention, by kind and in one line."""

import re

import pytest

from lab.installation import CHECKOUT
from orchestrator.cluster.facts.reboot import RebootNeed
from orchestrator.commands.status import output
from orchestrator.commands.status.attention import FindingKind, findings, hint, summary
from tests.fakes.statuses import budget, etcd, node, pod, status

PAGE = (CHECKOUT / "docs/reference/status.md").read_text()
CORDONED = node("n2", unschedulable=True)
SICK = pod("web-2", ready=False)

CASES = {
    "nothing": (status([node()], [pod(), etcd()], [budget(allowed=1)]), {}),
    "node": (status([node(ready=False)]), {FindingKind.NODE_NOT_READY: ("n1",)}),
    "cordon": (status([node(), CORDONED]), {FindingKind.NODE_CORDONED: ("n2",)}),
    "newer kubelet": (status([node(kubelet_version="v1.37.0")]), {FindingKind.KUBELET_NOT_SUPPORTED: ("n1",)}),
    "old kubelet": (status([node(kubelet_version="v1.30.0")]), {FindingKind.KUBELET_NOT_SUPPORTED: ("n1",)}),
    "unknown kubelet": (status([node(kubelet_version="")]), {}),
    "etcd fails": (status([node()], answers=False), {FindingKind.ETCD_NOT_HEALTHY: ("failing",)}),
    "etcd is not known": (status([node()], answers=None), {}),
    "member": (
        status([node()], [etcd(ready=False)]),
        {FindingKind.ETCD_NOT_HEALTHY: ("degraded",), FindingKind.POD_NOT_READY: ("kube-system/etcd-n1",)},
    ),
    "budget": (status([node()], [pod()], [budget()]), {FindingKind.BUDGET_ALLOWS_NO_EVICTION: ("shop/web",)}),
    "budgets": (
        status([node()], [pod()], [budget("a", allowed=1), budget("b", allowed=1)]),
        {FindingKind.BUDGETS_OVERLAP: ("shop/a+b",)},
    ),
    "pod": (status([node()], [pod(), SICK]), {FindingKind.POD_NOT_READY: ("shop/web-2",)}),
    "all": (
        status([node(ready=False, unschedulable=True), CORDONED], [SICK], [budget()], answers=False),
        {
            FindingKind.NODE_NOT_READY: ("n1",),
            FindingKind.NODE_CORDONED: ("n1", "n2"),
            FindingKind.ETCD_NOT_HEALTHY: ("failing",),
            FindingKind.BUDGET_ALLOWS_NO_EVICTION: ("shop/web",),
            FindingKind.POD_NOT_READY: ("shop/web-2",),
        },
    ),
}


@pytest.mark.parametrize(("cluster", "expected"), CASES.values(), ids=CASES)
def test_findings_match_the_attention_section(cluster, expected):
    text = output.status(cluster, everything=True)

    found = findings(cluster.overview)

    section = text.partition("\nATTENTION\n")[2].partition("\n\n")[0].splitlines()
    items = [line for line in section if line.startswith("  ") and line[2] != " "]
    assert {kind: objects for kind, objects in found.items() if objects} == expected
    assert len(items) == sum(map(len, found.values()))


def test_every_kind_is_counted_even_without_a_finding():
    assert findings(status().overview) == dict.fromkeys(FindingKind, ())


def test_the_summary_is_one_line_with_a_few_names():
    cluster = status([node(), CORDONED], [pod(f"web-{number}", ready=False) for number in range(1, 6)])

    text = summary(cluster.overview)

    assert text.count(";") == 1
    assert "(n2)" in text
    assert "(shop/web-1, shop/web-2 and 3 more)" in text


def test_a_healthy_cluster_has_no_summary():
    assert summary(status([node()], [pod()]).overview) == ""


def test_a_pending_reboot_is_a_hint_and_not_a_finding():
    due, done, unknown = (
        RebootNeed(required=True),
        RebootNeed(required=False),
        RebootNeed(required=None, unknown="no answer"),
    )
    cluster = status([node("n1"), node("n2"), node("n3")], reboots={"n1": due, "n2": done, "n3": unknown})

    assert (hint(cluster).endswith("(n1)"), summary(cluster.overview)) == (True, "")
    assert hint(status([node()])) == ""


def test_the_page_lists_every_kind():
    [table] = re.findall(r"\| kind \|.*?\n\n", PAGE, re.DOTALL)

    assert re.findall(r"`([a-z_]+)`", table) == list(FindingKind)
