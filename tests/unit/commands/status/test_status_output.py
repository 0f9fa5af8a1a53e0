"""The text and the documents of `status`, `unmanaged` and `doctor`."""

import json
import re
from textwrap import indent

import msgspec
import pytest

from lab.installation import CHECKOUT
from orchestrator.cluster.facts.reboot import RebootNeed
from orchestrator.commands.doctor import checks
from orchestrator.commands.doctor.checks import worst
from orchestrator.commands.doctor.output import doctor, doctor_report
from orchestrator.commands.status import output as tables
from orchestrator.commands.status.overview import NewestBackup, StatusReport, overview
from orchestrator.commands.unmanaged import output
from orchestrator.kube.model import (
    Budget,
    CordonRecord,
    FieldManager,
    MoveRecord,
    Node,
    OwnerRef,
    Pod,
    Taint,
    Toleration,
    Workload,
)
from orchestrator.kube.selectors import Selector
from orchestrator.kube.server_info import Credentials
from orchestrator.maintenance.drain.rules.unmanaged import UnmanagedResult, unmanaged
from orchestrator.maintenance.preflight import Severity
from orchestrator.messages.text import names
from orchestrator.output import bodies
from orchestrator.output.text import MAX_PARAGRAPH_WIDTH, columns, count, limited, wrap_long_lines
from tests.fakes.terminal import COLUMNS, ROWS, terminal

NOW = 1_795_000_000.0
HOUR = 3600.0
DAY = 24 * HOUR
ROLE = {"node-role.kubernetes.io/control-plane": ""}
TAINT = Taint("node-role.kubernetes.io/control-plane", "", "NoSchedule")
WEB = Workload("Deployment", "shop", "web", "d1", None, wanted=3, ready=2)
WEB_SET = Workload("ReplicaSet", "shop", "web-7d", "r1", OwnerRef("Deployment", "web", "apps/v1", "d1"), 3, 2)
OF_WEB = OwnerRef("ReplicaSet", "web-7d", "apps/v1", "r1")


def node(name="w1", **fields):
    known = {"unschedulable": False, "ready": True, "kubelet_version": "v1.36.3", "ready_since": NOW - 5 * HOUR}
    return Node(name, f"uid-{name}", "1", **{**known, **fields})


def pod(name="web-1", **fields):
    known = {"namespace": "shop", "uid": f"uid-{name}", "node": "w1", "phase": "Running", "ready": True}
    return Pod(name=name, **{**known, "controller": OF_WEB, "labels": {"app": "web"}, **fields})


def budget(name="web", **fields):
    known = {"allowed": 0, "healthy": 2, "needed": 2, "expected": 3, "rule": "minAvailable: 2"}
    return Budget("shop", name, **{"selector": Selector({"app": "web"}), **known, **fields})


def etcd(on, *, ready=True):
    owner = OwnerRef("Node", on, "v1", f"uid-{on}")
    return pod(
        f"etcd-{on}", namespace="kube-system", node=on, ready=ready, mirror=True, controller=owner,
        labels={"component": "etcd"},
    )  # fmt: skip


def status(nodes=(), pods=(), budgets=(), workloads=(), *, version="v1.36.3", answers=None, **reached):
    seen = overview(nodes, pods, budgets, workloads, server_version=version, etcd_check_passes=answers)
    known = {"server_expires": None, "credentials": Credentials("none", None), "context": "prod"}
    return StatusReport(server="https://10.0.0.1:6443", at=NOW, overview=seen, **{**known, **reached})


def shown(found, **options):
    return tables.status(found, **options)


def flat(text):
    """The text on one line, so that it does not matter where it is wrapped."""
    return " ".join(text.split())


def row(text, label):
    """A row of the summary."""
    return flat(re.search(rf"^{label} .*(\n {{10}}.*)*", text, re.MULTILINE)[0])


def section(text, title):
    return flat(text.partition(f"\n{title}\n")[2].partition("\n\n")[0])


def on_screen(render, *arguments, **options):
    with terminal():
        return wrap_long_lines(render(*arguments, **options), COLUMNS) + "\n"


def shop(*, healthy=False):
    """The cluster of the examples in docs/reference/status.md."""
    cordon = {} if healthy else {"unschedulable": True, "cordon": CordonRecord("jo@ops", "bad disk", "", NOW - 6420)}
    nodes = [node("cp-1", roles=("control-plane",), taints=(TAINT,)), node("node-1"), node("node-2", **cordon)]
    proxy = {
        "namespace": "kube-system",
        "controller": OwnerRef("DaemonSet", "kube-proxy", "apps/v1", "ds"),
        "tolerations": (Toleration("", "Exists", "", ""),),
    }
    broken = {} if healthy else {"ready": False, "ready_since": NOW - 41, "waiting_reason": "ImagePullBackOff"}
    pods = [
        etcd("cp-1"),
        *(pod(f"kube-proxy-{number}", node=each.name, **proxy) for number, each in enumerate(nodes)),
        pod("web-a1", node="node-1"),
        pod("web-b2", node="node-1"),
        pod("web-c3", node="node-1", **broken),
    ]
    workloads = (WEB, WEB_SET, Workload("DaemonSet", "kube-system", "kube-proxy", "ds", None, 3, 3))
    expires = NOW + 200 * DAY
    certificates = {"server_expires": expires, "credentials": Credentials("client certificate", expires)}
    return status(nodes, pods, [budget(allowed=int(healthy))], workloads, answers=True, **certificates)


@pytest.mark.parametrize("healthy", [True, False], ids=["healthy", "attention"])
def test_status_of_a_small_cluster_fits_one_screen(screen, healthy):
    text = on_screen(tables.status, shop(healthy=healthy))

    assert text == screen
    assert len(text.splitlines()) <= ROWS - 2  # the command line, and the next prompt


def test_the_example_in_the_manual_is_how_the_output_begins():
    page = (CHECKOUT / "docs/reference/status.md").read_text()

    summary_and_attention = on_screen(tables.status, shop()).partition("\nNODES\n")[0]

    assert indent(f"$ orchestrator status\n{summary_and_attention}", "    ") in page


def test_verbose_status(screen):
    assert on_screen(tables.status, shop(), verbose=True) == screen


def test_long_node_names_drop_columns_except_in_wide_output():
    cluster = status([node("ip-10-0-113-27.eu-central-1.compute.internal", roles=("control-plane",))])

    with terminal():
        narrow, wide = (shown(cluster, wide=wide).partition("NODES\n")[2].splitlines() for wide in (False, True))

    assert (len(narrow[1]) <= COLUMNS, "SCHEDULABLE" in narrow[0], "APPS" in narrow[0]) == (True, True, False)
    assert "APPS" in wide[0]


def test_an_empty_cluster_has_no_empty_sections():
    text = shown(status(context="", version=""), verbose=True)

    assert "in-cluster" in row(text, "cluster")
    assert "unknown" in row(text, "version")
    assert "ATTENTION" not in text
    assert "APPLICATIONS" not in text


@pytest.mark.parametrize(
    ("backup", "text"),
    [
        (NewestBackup(), "none"),
        (NewestBackup("prod-20270115T090000Z-r7", NOW - 7200), "2h ago, prod-20270115T090000Z-r7"),
        (NewestBackup(why_unreadable="/x cannot be read"), "/x cannot be read"),
    ],
)
def test_the_last_backup_has_its_age_and_name(backup, text):
    assert text in row(shown(status(backup=backup)), "last backup")


def test_the_summary_counts_nodes_by_state():
    text = shown(status([node("w1"), node("w2", ready=False, unschedulable=True), node("cp1", labels=ROLE)]))

    assert re.findall(r"\d+ (?:Ready|NotReady|cordoned|schedulable)", row(text, "nodes")) == [
        "2 Ready", "1 NotReady", "1 cordoned", "2 schedulable"
    ]  # fmt: skip


@pytest.mark.parametrize(
    ("kubelet", "note", "attention"),
    [("v1.36.9", "v1.36.9", False), ("v1.37.0", "newer", True), ("v1.30.0", "too old", True), ("", "unknown", False)],
)
def test_kubelets_outside_the_version_skew_need_attention(kubelet, note, attention):
    text = shown(status([node(kubelet_version=kubelet)]))

    assert note in row(text, "version")
    assert (note in section(text, "ATTENTION")) is attention


def test_reboots_are_listed_only_if_the_hosts_were_checked_and_unknown_ones_come_last():
    reboots = {
        "w1": RebootNeed(required=None, unknown="no route"),
        "w2": RebootNeed(required=True),
        "w3": RebootNeed(required=True, packages=("libc6", "linux")),
        "w4": RebootNeed(required=False),
    }

    listed = section(shown(status([node()], reboots=reboots)), "REBOOTS")

    assert re.findall(r"w\d|libc6|no route", listed) == ["w2", "w3", "libc6", "w1", "no route"]
    assert section(shown(status([node()], reboots={"w4": reboots["w4"]})), "REBOOTS")
    assert "REBOOTS" not in shown(status([node()]))


@pytest.mark.parametrize(
    ("fields", "words"),
    [
        ({"ready": False, "ready_reason": "KubeletStopped", "ready_since": NOW - 600}, ["10m", "KubeletStopped"]),
        ({"ready": False, "ready_reason": "no Ready condition", "ready_since": None}, ["no Ready condition"]),
        ({"unschedulable": True, "cordon": CordonRecord("jo", "disk", "", NOW - 2 * DAY)}, ["jo", "disk", "2d"]),
        ({"unschedulable": True, "cordoned_by": FieldManager("kubectl-cordon", None)}, ["kubectl-cordon"]),
    ],
)
def test_a_node_that_needs_attention_says_since_when_by_whom_and_why(fields, words):
    text = section(shown(status([node(**fields)])), "ATTENTION")

    assert all(word in text for word in ("w1", *words))


@pytest.mark.parametrize(
    ("fields", "words"),
    [
        ({"node": "", "phase": "Pending", "waiting_reason": "Unschedulable"}, ["no node", "Unschedulable"]),
        ({"deleting_since": NOW - 5, "waiting_reason": "x"}, ["w1", "terminating"]),
        ({"created": NOW - 4 * HOUR}, ["w1", "4h"]),
    ],
)
def test_an_unready_pod_is_listed_with_what_is_known(fields, words):
    text = section(shown(status([node()], [pod("b", ready=False, **fields)])), "ATTENTION")

    assert all(word in text for word in ("shop/b", *words))


def test_overlapping_pdbs_are_listed_with_their_pods():
    text = section(shown(status([node()], [pod("a")], [budget("x", allowed=1), budget("y", allowed=1)])), "ATTENTION")

    assert all(word in text for word in ("PDBs x and y", "shop/a"))


def test_a_failing_etcd_needs_attention_and_a_missing_member_is_listed():
    control_planes = [node(f"cp{i}", labels=ROLE, roles=("control-plane",)) for i in (1, 2, 3)]

    text = shown(status(control_planes, [etcd("cp1"), etcd("cp2", ready=False)], answers=False))

    assert all(word in row(text, "etcd") for word in ("failing", "1 of 2", "cp3"))
    assert "etcd is failing" in section(text, "ATTENTION")


@pytest.mark.parametrize(
    ("fields", "words"),
    [
        ({}, ["unknown", "no credentials"]),
        ({"server_expires": NOW + 90 * DAY, "credentials": Credentials("token", None)}, ["90d", "token", "unknown"]),
        (
            {"server_expires": NOW - 3 * DAY, "credentials": Credentials("client certificate", NOW + 3 * HOUR)},
            ["EXPIRED 3d ago", "in 3h"],
        ),
        ({"credentials": Credentials("token", NOW, renews=True)}, ["token", "renewed"]),
    ],
)
def test_certificate_expiry_is_shown_or_unknown(fields, words):
    assert all(word in row(shown(status(**fields)), "certificates") for word in words)


def test_a_node_without_facts_has_placeholders():
    text = shown(status([node("w2", ready=False, ready_since=None, kubelet_version="")]))

    assert "w2 - NotReady ? ? 0 0 no" in section(text, "NODES")


def test_long_sections_show_notable_rows_first_and_count_the_rest():
    cluster = status([node(f"w{i:03}") for i in range(tables.VERBOSE_ROWS + 5)] + [node("z-sick", ready=False)])

    brief, verbose, full = (shown(cluster, **options) for options in ({}, {"verbose": True}, {"everything": True}))

    assert "z-sick" in brief.partition("\nNODES\n")[2].splitlines()[1]
    assert len(brief.splitlines()) <= ROWS
    assert "6 more" in section(verbose, "NODES")
    assert f"w{tables.VERBOSE_ROWS + 4:03}" in section(full, "NODES")
    assert "EMPTY NODES" in full


# ---- documents ------------------------------------------------------------------------------------------------


def full_status():
    control_plane = node("cp1", labels=ROLE, roles=("control-plane",), taints=(TAINT,))
    cordoned = node("w2", unschedulable=True, cordon=CordonRecord("jo", "disk", "drain-1", NOW - DAY))
    return status(
        [control_plane, node("w1"), cordoned],
        [etcd("cp1"), pod("a"), pod("b", ready=False), pod("c", phase="Succeeded"), pod("d", node="cp1")],
        [budget("x"), budget("y")],
        (WEB, WEB_SET),
        server_expires=NOW + DAY,
    )


def test_every_document_can_be_read_by_its_shape_after_a_trip_through_json():
    pods = UnmanagedResult((), 1, unmanaged((pod(controller=None),), (), (), now=NOW))
    documents = [
        tables.cluster_status(full_status()),
        output.document(pods),
        doctor_report([checks.passed("python", "3.11")]),
    ]

    for document in documents:
        again = msgspec.json.decode(msgspec.json.encode(document), type=type(document))
        assert again == document


def test_the_numbers_of_the_document_are_those_of_the_table():
    document = json.loads(msgspec.json.encode(tables.cluster_status(full_status())))

    assert document["readAt"] == "2026-11-18T11:06:40Z"
    assert document["summary"] | {"nodes": 3, "ready": 3, "cordoned": 1, "unreadyPods": 1} == document["summary"]
    assert (document["summary"]["finishedPods"], document["summary"]["staticPods"]) == (1, 1)
    assert next(n for n in document["nodes"] if n["name"] == "w2")["cordon"]["owner"] == "jo"
    assert document["overlappingBudgets"][0]["budgets"] == ["x", "y"]
    assert document["unreadyPods"][0]["pod"] == "shop/b"


def test_a_body_has_no_api_version_or_kind():
    body = bodies.body(doctor_report([]))

    assert set(body) == {"outcome", "findings"}


def test_the_worst_finding_counts():
    ok, bad = checks.passed("a", "x"), checks.failed("b", "y", "z")

    assert worst([]) is Severity.NOTE
    assert worst([ok, bad, ok]) is Severity.ERROR
    assert worst([ok, checks.warning("c", "")]) is Severity.WARNING


# ---- unmanaged and doctor -------------------------------------------------------------------------------------


def unmanaged_on_w1(*pods, checked=9):
    return UnmanagedResult(("w1",), checked, unmanaged(pods, (), (), now=NOW))


def test_unmanaged_pods(screen):
    pods = (pod("hr-app", controller=None), pod("debug", controller=None, empty_dir=True), etcd("w1"))

    assert on_screen(output.text, unmanaged_on_w1(*pods)) == screen


@pytest.mark.parametrize(
    ("fields", "words"),
    [
        ({"controller": None}, ["no controller", "lost", "--force"]),
        ({"controller": OwnerRef("CloneSet", "x", "apps.example.org/v1", "u")}, ["CloneSet x", "evicted"]),
        ({"controller": None, "node": ""}, ["shop/p - "]),
        ({"controller": None, "move_record": MoveRecord("web-7d", {}, 1, "drain-7", NOW)}, ["detached", "deleted"]),
        ({}, ["controller deleted"]),
    ],
)
def test_an_unmanaged_pod_is_listed_with_its_problem_and_its_outcome(fields, words):
    text = output.text(unmanaged_on_w1(pod("p", **fields)), wide=True)

    [line] = [flat(line) for line in text.splitlines() if line.startswith("shop/p")]
    assert all(word in line for word in words)


def test_static_pods_are_only_counted():
    text = output.text(unmanaged_on_w1(etcd("w1"), checked=3))

    assert "etcd-w1" not in text
    assert all(word in text for word in ("2 pods", "1 static pod"))


@pytest.mark.parametrize("checked", [0, 3])
def test_without_unmanaged_pods_the_forecast_is_suggested_for_the_other_pods(checked):
    text = output.text(unmanaged_on_w1(checked=checked))

    assert ("orchestrator forecast w1" in text) is bool(checked)


def test_a_cordon_of_a_stopped_run_has_the_commands_that_resume_and_undo_it():
    cordon = CordonRecord("jo@ops", "", "drain-1", 0.0)

    text = shown(status([node(unschedulable=True, cordon=cordon)], stopped_runs={"drain-1": "play-1"}))

    assert "orchestrator resume play-1" in text
    assert "orchestrator undo play-1" in text


def doctor_findings():
    return [
        checks.python((3, 15, 7)),
        checks.file_mode("kubeconfig", "/home/jo/.kube/config", 0o644, directory=False),
        checks.expiry("server certificate", "certificate", NOW + 200 * DAY, NOW, ""),
        *checks.permissions({"status": {}, "drain": {}, "cordon": {}, "release": {"patch nodes": ""}}),
    ]


def test_doctor(screen):
    assert on_screen(doctor, doctor_findings()) == screen


def test_verbose_doctor_has_a_row_for_each_command():
    assert doctor(doctor_findings(), verbose=True).count("permissions: ") == 4


# ---- text -----------------------------------------------------------------------------------------------------


def test_long_lines_are_wrapped_and_indented():
    remedy = "word " * 40

    lines = doctor([checks.warning("clock", "x", remedy.strip())]).splitlines()

    assert all(len(line) <= MAX_PARAGRAPH_WIDTH for line in lines)
    assert all(line.startswith(" " * 9) for line in lines[1:3])


def test_names_and_rows_beyond_a_few_are_counted():
    assert names(["a", "b", "c"], max_names=2) == "a, b and 1 more"
    assert limited(["a", "b", "c"], 2) == ["a", "b", "... and 1 more (--all shows them)"]
    assert limited(["a", "b", "c"], None) == ["a", "b", "c"]
    assert (count(1, "pod"), count(2, "pod"), count(0, "pod")) == ("1 pod", "2 pods", "0 pods")
    assert columns(("A", "B"), [("long", "x"), ("y", "")]) == ["A     B", "long  x", "y"]
