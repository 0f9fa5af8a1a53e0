"""The problems in a cluster after a restore, and the report."""

import json

import msgspec
import pytest

from orchestrator.cluster.facts.kubeadm import data_dir, with_data_dir
from orchestrator.commands.etcd.restore import output as restores
from orchestrator.commands.etcd.restore.checks import RestoredCluster, findings, renewed_leases
from orchestrator.errors import FactUnreadable
from orchestrator.kube.model import Node, OwnerRef, Pod, Workload
from orchestrator.maintenance.backups.format import diff
from orchestrator.maintenance.backups.format.contents import Key
from orchestrator.maintenance.backups.format.diff import Change, ChangeGroup, RestoreDiff
from orchestrator.maintenance.preflight import CLUSTER, Finding, Severity
from orchestrator.output import bodies
from orchestrator.output.run_result import OldDataShape
from orchestrator.output.text import wrap_long_lines
from tests.fakes.terminal import COLUMNS, terminal

WEB = OwnerRef("ReplicaSet", "web-1", "apps/v1", "rs")


def node(name, **changes):
    return Node(name, "u", "1", **{"unschedulable": False, "ready": True, **changes})


def pod(name, on="n1", *, ready=True, controller=WEB, **changes):
    return Pod("shop", name, f"uid-{name}", on, "Running", ready=ready, controller=controller, **changes)


def workload(kind, name, uid, wanted, ready, controller=None):
    return Workload(kind, "shop", name, uid, controller, wanted, ready)


def world(**changes):
    """One node, and a workload with two healthy pods."""
    deployment = workload("Deployment", "web", "d", 2, 2)
    sets = workload("ReplicaSet", "web-1", "rs", 2, 2, OwnerRef("Deployment", "web", "apps/v1", "d"))
    known = {"nodes": (node("n1"),), "pods": (pod("a"), pod("b")), "workloads": (deployment, sets)}
    return RestoredCluster(**{**known, **changes})


def checks(found):
    return [(each.check, each.temporary) for each in found]


# ---- what is found ----------------------------------------------------------------------------------------------


def test_healthy_cluster_has_no_findings():
    assert findings(world()) == ()


AWAY = node("n1", ready=False, ready_reason="NodeStatusUnknown")
WELL = (pod("a"), pod("b"))
LONE = pod("x", ready=False, controller=None)
PULLS = pod("x", ready=False, controller=None, waiting_reason="ImagePullBackOff")
WORKS = pod("x", ready=False, controller=OwnerRef("Job", "j", "batch/v1", "j"))


@pytest.mark.parametrize(
    ("changes", "expected", "says"),
    [
        ({"leaderless": ("kube-scheduler",)}, [("NoLeader", True)], "kube-scheduler"),
        ({"nodes": (AWAY,)}, [("NodeNotReady", True)], "NodeStatusUnknown"),
        ({"nodes": (node("n1", ready=False),)}, [("NodeNotReady", True)], "n1"),
        ({"unresponsive": frozenset({"n1"})}, [("NodeSilent", True)], "n1"),
        ({"unresponsive": frozenset({"n1"}), "nodes_recreated": ("n1",)}, [("NodeBack", True)], "n1"),
        ({"nodes_recreated": ("n1",)}, [], ""),
        ({"nodes_removed": ("n2",)}, [("NodeUnknown", False)], "n2"),
        ({"nodes_removed": ("n1",)}, [], ""),  # its kubelet has registered it again
        ({"skipped_nodes": ("n9",)}, [], ""),  # the snapshot has no node of it
        ({"volumes_recreated": ("v1",)}, [("VolumesBack", False)], "v1"),
        ({"volumes_removed": tuple("abcdefg")}, [("VolumesLost", False)], "a, b, c, d, e and 2 more"),
        ({"pods": (*WELL, pod("c", "n7"))}, [("PodsOfUnknownNodes", False)], "shop/c"),
        ({"pods": (pod("a"), pod("b", ready=False))}, [("NotBack", True)], "Deployment shop/web (1 of 2)"),
        ({"pods": (pod("a"),)}, [("NotBack", True)], "(1 of 2)"),
        ({"pods": (*WELL, PULLS)}, [("PodsNotReady", True)], "shop/x (ImagePullBackOff)"),
        ({"pods": (*WELL, LONE)}, [("PodsNotReady", True)], "shop/x"),
        ({"pods": (*WELL, pod("x", ready=False, mirror=True))}, [], ""),
        ({"pods": (*WELL, WORKS)}, [], ""),
    ],
)
def test_each_problem_is_found_and_marked_as_temporary_or_not(changes, expected, says):
    found = findings(world(**changes))

    assert checks(found) == expected
    assert says in " ".join(each.text for each in found)
    assert all(each.remedy for each in found)


def test_skipped_node_gets_a_hint_and_its_pods_are_not_waited_for():
    daemons = workload("DaemonSet", "proxy", "p", 2, 1)
    of = OwnerRef("DaemonSet", "proxy", "apps/v1", "p")
    pods = (
        pod("p1", controller=of),
        pod("p2", "cp-3", ready=False, controller=of),
        pod("x", "cp-3", ready=False, controller=None),
    )

    found = findings(
        RestoredCluster((node("n1"), node("cp-3", ready=False)), pods, (daemons,), skipped_nodes=("cp-3",))
    )

    assert checks(found) == [("NodeDead", False), ("NotBack", False), ("PodsNotReady", False)]
    assert "kubectl delete node cp-3" in found[0].remedy
    assert "kubeadm reset" in found[0].remedy
    assert "DaemonSet shop/proxy (1 of 2, 1 " in found[1].text


def test_lease_counts_as_renewed_if_it_changed_between_two_readings():
    assert renewed_leases({"a": 5.0, "b": 5.0, "c": None}, {"a": 9.0, "b": 5.0, "c": 1.0, "d": 3.0, "e": None}) == {
        "a",
        "c",
    }


# ---- kubeadm's settings -----------------------------------------------------------------------------------------

CONFIGURATION = """apiServer: {}
# a remark
etcd:
  local:
    dataDir: /var/lib/etcd
kubernetesVersion: v1.36.3
"""


@pytest.mark.parametrize(
    ("configuration", "path"),
    [
        (CONFIGURATION, "/var/lib/etcd"),
        ("etcd: {local: {}}", "/var/lib/etcd"),
        ("kubernetesVersion: v1", "/var/lib/etcd"),
        ("etcd: {external: {endpoints: []}}", ""),
        ("", ""),
        (f"{CONFIGURATION}---\n", "/var/lib/etcd"),
        (f"{CONFIGURATION}---\n{{", "/var/lib/etcd"),
    ],
)
def test_the_data_directory_that_kubeadm_has(configuration, path):
    assert data_dir(configuration) == path


@pytest.mark.parametrize("text", ["{", "[]", f"{CONFIGURATION}\tx: y\n"])
def test_unreadable_kubeadm_config_is_not_mistaken_for_an_external_etcd(text):
    with pytest.raises(FactUnreadable, match="not valid") as caught:
        data_dir(text)

    assert "edit -n kube-system configmap kubeadm-config" in caught.value.remedy


def test_another_data_directory_changes_one_line_of_the_settings():
    changed = with_data_dir(CONFIGURATION, "/var/lib/new")

    assert changed == CONFIGURATION.replace("/var/lib/etcd", "/var/lib/new")


@pytest.mark.parametrize("text", ["etcd: {local: {}}", f"{CONFIGURATION}x:\n  dataDir: /y\n", "a:\n  dataDir: /y\n"])
def test_ambiguous_data_dir_in_kubeadm_config_is_left_to_the_user(text):
    with pytest.raises(FactUnreadable, match="dataDir") as caught:
        with_data_dir(text, "/new")

    assert "configmap kubeadm-config" in caught.value.remedy


# ---- what was lost ----------------------------------------------------------------------------------------------


def change(what, kind, name, namespace="shop"):
    before, after = {"lost": (5, 0), "back": (0, 5), "different": (4, 5)}[what]
    return Change(Key(kind, "", kind.lower(), namespace, name), before, after)


def test_differences_are_counted_by_kind_and_namespace_with_the_first_names_and_without_routine():
    changes = [
        *(change("lost", "Secret", f"s{n}") for n in range(9)),
        change("back", "Deployment", "web"),
        change("different", "ConfigMap", "c"),
        change("different", "Pod", "web-1"),
        change("different", "Node", "n1", ""),
        change("lost", "Lease", "n1", "kube-node-lease"),
        change("lost", "Event", "e"),
        change("lost", "Node", "n2", ""),
        change("back", "PersistentVolume", "v", ""),
    ]

    found = diff.summarize(changes, "prod-1", 70)

    assert [(g.outcome, g.kind, g.namespace, g.objects) for g in found.groups] == [
        ("lost", "Node", "", 1), ("lost", "Secret", "shop", 9),
        ("back", "Deployment", "shop", 1), ("back", "PersistentVolume", "", 1),
        ("different", "ConfigMap", "shop", 1),
    ]  # fmt: skip
    assert found.groups[1].names == ("s0", "s1", "s2", "s3", "s4")
    assert (found.routine, found.total("lost")) == (4, 10)
    assert (found.nodes, found.volumes) == ({"lost": ("n2",)}, {"back": ("v",)})
    assert diff.decode(diff.encode(found), "x") == found


def test_damaged_comparison_is_an_error():
    with pytest.raises(FactUnreadable, match="there"):
        diff.decode(b"{", "there")


# ---- the report -------------------------------------------------------------------------------------------------

KNOWN = RestoreDiff(
    before="prod-9",
    before_revision=900,
    groups=(
        ChangeGroup(outcome="lost", kind="Secret", namespace="shop", objects=9, names=("s0", "s1")),
        *(ChangeGroup(outcome="back", kind=f"K{n:02}", namespace="", objects=1, names=("x",)) for n in range(25)),
    ),
    routine=7,
)


def report(**changes):
    known = {
        "run": "restore-1", "snapshot": "prod-7", "changes": KNOWN, "diff": "orchestrator etcd diff prod-9 prod-7",
        "findings": (Finding("NodeDead", Severity.WARNING, CLUSTER, "cp-3 is dead", "kubectl delete node cp-3"),),
        "old_data": (OldDataShape("cp-1", "/var/lib/etcd.before-restore-1", 5_000_000, ""),
        OldDataShape("cp-2", None, None, "cp-2: no connection")),
    }  # fmt: skip
    return restores.report(**{**known, **changes})


def on_screen(restored):
    with terminal():
        return wrap_long_lines(restores.text(restored, took_s=48.0), COLUMNS) + "\n"


def test_screen_after_a_successful_restore(screen):
    run, before, restored = "restore-20261124-0159-7f3a", "prod-20261124T015901Z-r9214", "prod-20261123T230000Z-r8410"
    groups = (
        ChangeGroup(outcome="lost", kind="ConfigMap", namespace="shop", objects=1, names=("banner",)),
        ChangeGroup(outcome="back", kind="Deployment", namespace="shop", objects=2, names=("cart", "web")),
    )
    changes = RestoreDiff(before=before, before_revision=9214, groups=groups, routine=41)
    old_data = [OldDataShape(f"cp-{n}", f"/var/lib/etcd.before-{run}", 134_000_000, "") for n in (1, 2, 3)]

    done = restores.report(run, restored, changes, f"orchestrator etcd diff {before} {restored}", (), old_data)

    assert on_screen(done) == screen


def test_screen_with_many_changes_a_finding_and_an_unreachable_host(screen):
    assert on_screen(report()) == screen


def test_unknown_previous_state_is_reported_with_the_reason():
    said = restores.text(report(changes=RestoreDiff(unknown="no member responded"), findings=(), diff=""))

    assert "no member responded" in said
    assert "etcd diff" not in said


def test_backup_is_shown_even_if_it_could_not_be_compared():
    said = restores.text(report(changes=RestoreDiff(before="prod-9", unknown="page 3 is damaged"), diff=""))

    assert all(word in said for word in ("prod-9", "page 3 is damaged"))


def test_no_command_is_offered_without_changes_or_old_data():
    old_data = (OldDataShape("cp-1", None, None, ""),)

    said = restores.text(report(changes=RestoreDiff(before="prod-9"), old_data=old_data, diff=""))

    assert "orchestrator" not in said


def test_json_has_the_same_report():
    body = bodies.body(report())

    assert json.loads(msgspec.json.encode(body)) == body
    assert (body["before"], body["beforeRevision"], body["lost"], body["back"], body["routine"]) == (
        "prod-9",
        900,
        9,
        25,
        7,
    )
    assert body["oldData"][0] == {
        "node": "cp-1", "path": "/var/lib/etcd.before-restore-1", "sizeBytes": 5_000_000, "why": "",
    }  # fmt: skip
    assert body["oldData"][1]["path"] is None
    assert body["findings"] == [{"check": "NodeDead", "text": "cp-3 is dead", "remedy": "kubectl delete node cp-3"}]
