"""Preflight checks of the cluster, and which findings can be accepted."""

from dataclasses import replace

import pytest
from msgspec import structs

from orchestrator.cluster.facts.packages import Package
from orchestrator.commands.upgrade.facts import ClusterEdits
from orchestrator.commands.upgrade.preflight import all_checks
from orchestrator.kube.model import OwnerRef, Workload
from orchestrator.kube.selectors import Selector
from orchestrator.kube.versions import Stage, parse
from orchestrator.maintenance.declared_checks import parse_accept
from orchestrator.maintenance.drain.rules.filters import EMPTY_DIR, NO_CONTROLLER, Reason
from orchestrator.maintenance.etcd.members import EtcdFacts, Member
from orchestrator.maintenance.preflight import Finding, Severity, unaccepted
from tests.fakes.mentions import Mentions
from tests.fakes.situations import (
    V135,
    V136,
    V137,
    at,
    budget,
    etcd,
    found,
    node,
    only,
    plane,
    pod,
    situation,
    worker,
)

# ---- all of it --------------------------------------------------------------------------------------------------


def test_healthy_cluster_has_only_notes():
    notes = all_checks.findings(situation())

    assert [(f.check, f.severity, f.where) for f in notes] == [
        ("HeldPackages", Severity.NOTE, "cp1"),
        ("SingleControlPlane", Severity.NOTE, "cp1"),
        ("HeldPackages", Severity.NOTE, "w1"),
    ]
    assert unaccepted(notes, ()) == ()
    assert "kubeadm, kubectl, kubelet" in notes[0].text
    assert "downtime" in notes[1].text


def test_healthy_ha_cluster_has_no_warnings():
    assert found(situation(plane("cp1"), plane("cp2"), plane("cp3"), worker("w1"), worker("w2"))) == []


def test_version_checks_are_skipped_without_a_target():
    made = situation(to=(), deprecated_requests=("apps/v1beta1/deployments@1.16",), kubeadm_checks={})

    assert [f.check for f in all_checks.findings(made)] == ["HeldPackages", "HeldPackages"]


def test_the_worst_comes_first_then_the_cluster_then_nodes_by_name():
    made = situation(
        plane(),
        worker("w1", half_installed_packages="kubelet"),
        worker("a1", half_installed_packages="kubelet"),
        api_problems={"cp1": "readyz: no answer"},
        deprecated_requests=("x/v1/ys@1.36", "x/v1/zs@1.99"),
    )

    order = [(f.severity.value, f.where) for f in found(made)]

    assert order == [
        ("forbidden", "cp1"),
        ("error", "cluster"),
        ("error", "a1"),
        ("error", "w1"),
        ("warning", "cluster"),
    ]


def test_errors_may_be_accepted_by_name_and_what_is_forbidden_may_not():
    known = [
        Finding(check, severity, "n", "t", "r")
        for check, severity in [
            ("A", Severity.FORBIDDEN),
            ("B", Severity.ERROR),
            ("C", Severity.ERROR),
            ("D", Severity.WARNING),
            ("E", Severity.NOTE),
        ]
    ]

    assert [f.check for f in unaccepted(known, ())] == ["A", "B", "C"]
    assert [f.check for f in unaccepted(known, ("A", "B", "all", "*"))] == ["A", "C"]


def test_accept_normalizes_our_names_and_leaves_workloads_to_the_drain():
    values = ["disk-space, Port-6443", "ApplicationsAtRisk", "ApplicationsAtRisk=shop/db"]

    assert parse_accept("upgrade apply", values, runs_kubeadm=True) == ("DiskSpace", "Port-6443")


def test_every_finding_has_evidence_and_a_remedy():
    made = situation(
        plane(swap=True, half_installed_packages="x", cgroup="v1"),
        worker(packages={}),
        worker("w2"),
        api_problems={},
        etcd=EtcdFacts(),
        available_packages={},
        configuration="",
        edits=ClusterEdits(absent_addons=("coredns",)),
        clocks={"cp1": 0.0, "w1": 0.0, "w2": 100.0},
    )

    assert len(found(made)) >= 9
    assert all(f.text and f.remedy and f.where for f in found(made))


# ---- API servers and nodes --------------------------------------------------------------------------------------


def test_unhealthy_api_server_blocks_the_upgrade():
    one = only(situation(api_problems={"cp1": "readyz: [-]etcd failed"}), "ApiServer")

    assert (one.severity, one.where) == (Severity.FORBIDDEN, "cp1")
    assert "readyz: [-]etcd failed" in one.text
    assert only(situation(api_problems={}), "ApiServer").severity is Severity.FORBIDDEN


def test_single_control_plane_node_has_downtime_for_each_version():
    made = situation(plane(), worker(), to=(V136, V137))

    assert "2 times" in only(made, "SingleControlPlane").text
    assert found(replace(made, upgrading=("w1",)), "SingleControlPlane") == []
    assert found(situation(plane("cp1"), plane("cp2"), plane("cp3")), "SingleControlPlane") == []


@pytest.mark.parametrize(("upgrading", "severity"), [(("cp1", "w1"), Severity.ERROR), (("cp1",), Severity.WARNING)])
def test_unready_node_is_an_error_only_if_selected(upgrading, severity):
    made = situation(
        nodes=(node("cp1"), node("w1", ready=False, ready_reason="NodeStatusUnknown")), upgrading=upgrading
    )

    one = only(made, "NodesReady")

    assert (one.severity, one.where) == (severity, "w1")
    assert "NodeStatusUnknown" in one.text
    unknown = replace(made, nodes=(node("w1", ready=False),))
    assert only(unknown, "NodesReady").where == "w1"


def test_cordoned_node_is_a_note():
    made = situation(nodes=(node("cp1"), node("w1", unschedulable=True)))

    one = only(made, "Cordoned")

    assert (one.severity, one.where) == (Severity.NOTE, "w1")
    assert "kubectl uncordon w1" in one.remedy
    assert found(replace(made, upgrading=("cp1",)), "Cordoned") == []


# ---- etcd -------------------------------------------------------------------------------------------------------

HA = (plane("cp1"), plane("cp2"), plane("cp3"))


def test_learner_of_a_failed_join_gets_the_command_to_remove_it():
    healthy = etcd(3)
    lost = Member(0x9F, "", ("https://lost:2380",), (), learner=True)

    told = only(situation(*HA, etcd=replace(healthy, members=(*healthy.members, lost))), "EtcdHealth")

    assert "https://lost:2380" in told.remedy
    assert told.remedy.endswith(
        "kubectl -n kube-system exec etcd-cp1 -- etcdctl"
        " --cacert=/etc/kubernetes/pki/etcd/ca.crt --cert=/etc/kubernetes/pki/etcd/server.crt"
        " --key=/etc/kubernetes/pki/etcd/server.key member remove 9f"
    )


def test_one_of_three_members_down_blocks_the_upgrade():
    made = situation(*HA, etcd=etcd(3, down=(2,)))

    assert [(f.check, f.severity) for f in found(made)] == [
        ("EtcdQuorum", Severity.FORBIDDEN),
        ("EtcdHealth", Severity.ERROR),
        ("EtcdHealth", Severity.ERROR),
    ]
    assert only(made, "EtcdQuorum").text == Mentions("2 of 3", "quorum")
    assert [f.text for f in found(made, "EtcdHealth")] == [Mentions("cp2")] * 2


@pytest.mark.parametrize(
    ("count", "down", "severity"),
    [
        (1, (), None),
        (1, (1,), Severity.FORBIDDEN),
        (2, (), Severity.ERROR),
        (2, (2,), Severity.FORBIDDEN),
        (3, (), None),
        (5, (4,), None),
        (5, (3, 4), Severity.FORBIDDEN),
    ],
)
def test_quorum_must_survive_one_restart(count, down, severity):
    hosts = [plane(f"cp{i}") for i in range(1, count + 1)]

    assert [f.severity for f in found(situation(*hosts, etcd=etcd(count, down=down)), "EtcdQuorum")] == (
        [severity] if severity else []
    )


def test_member_of_unknown_health_is_not_healthy():
    made = situation(*HA, etcd=replace(etcd(3), health={}))

    assert only(made, "EtcdQuorum").severity is Severity.FORBIDDEN


def test_etcd_alarm_blocks_the_upgrade():
    one = only(situation(etcd=replace(etcd(), alarms=("NOSPACE on member ff",))), "EtcdAlarm")

    assert one.severity is Severity.FORBIDDEN
    assert "NOSPACE on member ff" in one.text
    assert "etcdctl alarm disarm" in one.remedy


def test_unresponsive_etcd_blocks_the_upgrade():
    one = only(situation(etcd=EtcdFacts()), "EtcdHealth")

    assert one.severity is Severity.FORBIDDEN


def test_external_etcd_is_a_warning_with_a_snapshot_command():
    bare = plane(manifests={n: m for n, m in plane().manifests.items() if n != "etcd"})

    one = only(situation(bare, worker(), etcd=EtcdFacts()), "ExternalEtcd")
    assert one.severity is Severity.WARNING
    assert one.remedy.splitlines()[-1] == (
        "`etcdctl --endpoints=https://127.0.0.1:2379 --cacert=/etc/kubernetes/pki/etcd/ca.crt "
        "--cert=/etc/kubernetes/pki/apiserver-etcd-client.crt --key=/etc/kubernetes/pki/apiserver-etcd-client.key "
        "snapshot save pre-upgrade.db`"
    )
    unknown = plane(manifests={}, components={"kube-apiserver": V136})
    assert "etcdctl  snapshot save" in only(situation(unknown, worker(), etcd=EtcdFacts()), "ExternalEtcd").remedy
    assert found(situation(worker(), etcd=EtcdFacts()), "ExternalEtcd", "EtcdHealth") == []


def test_etcd_service_is_checked_but_not_upgraded():
    bare = plane(manifests={n: m for n, m in plane().manifests.items() if n != "etcd"})
    facts = replace(etcd(2, version="3.5.21"), alarms=("NOSPACE on member ff",))
    old = situation(bare, worker(), to=(parse("v1.34.1"),), etcd=facts)

    assert "orchestrator etcd backup" in only(old, "ExternalEtcd").remedy
    assert only(old, "EtcdAlarm")
    assert found(old, "EtcdQuorum", "EtcdVersion") == []
    assert found(situation(worker(), etcd=etcd()), "ExternalEtcd") == []
    ill = replace(old, etcd=etcd(3, down=(2,)))
    assert found(ill, "EtcdHealth")[0].remedy.endswith("\netcdctl member list")


GB = 2**30


@pytest.mark.parametrize(
    ("used", "quota", "flag", "severity"),
    [
        (int(1.5 * GB), 2 * GB, "", None),
        (int(1.7 * GB), 2 * GB, "", Severity.WARNING),
        (int(1.95 * GB), 2 * GB, "", Severity.ERROR),
        (int(1.7 * GB), 0, "", Severity.WARNING),
        (int(1.7 * GB), 0, str(8 * GB), None),
        (int(1.7 * GB), 0, "many", Severity.WARNING),
    ],
)
def test_database_near_its_quota_is_reported(used, quota, flag, severity):
    manifest = plane().manifests["etcd"]
    manifest = replace(
        manifest, text=manifest.text.replace("- etcd\n", f"- etcd\n    - --quota-backend-bytes={flag}\n")
    )
    host = plane(manifests={**plane().manifests, "etcd": manifest})
    made = situation(host, worker(), etcd=etcd(db_size_bytes=used, quota_bytes=quota, in_use_bytes=300_000_000))

    reported = found(made, "EtcdSize")

    assert [f.severity for f in reported] == ([severity] if severity else [])
    assert all(f.text == Mentions("2.1 GB", "300 MB") for f in reported)


# ---- version skew -----------------------------------------------------------------------------------------------


def test_kubelet_with_a_newer_minor_version_is_an_error():
    newer = situation(plane(), at(worker(), V136, kubelet=V137))
    patch = situation(plane(), at(worker(), V136, kubelet=parse("v1.36.9")))

    one = only(newer, "Skew")

    assert (one.severity, one.where) == (Severity.ERROR, "w1")
    assert one.text == Mentions("kubelet", "v1.37.2")
    assert found(patch) == []


@pytest.mark.parametrize(("to", "severity"), [((V137,), Severity.WARNING), ((parse("v1.36.9"),), Severity.ERROR)])
def test_newer_kube_proxy_does_not_block_an_upgrade_that_resolves_the_skew(to, severity):
    made = situation(plane(), worker(kube_proxy_version=V137), to=to)

    one = only(made, "Skew")

    assert (one.severity, one.where) == (severity, "w1")
    assert one.text == Mentions("kube-proxy", "v1.37.2")


def planes_behind_kube_proxy():
    return [plane(f"cp{i}", kube_proxy_version=V137) for i in (1, 2, 3)]


def test_newer_kube_proxy_does_not_block_the_upgrade_of_several_control_plane_nodes():
    made = situation(*planes_behind_kube_proxy(), worker(kube_proxy_version=V137))

    assert {f.severity for f in found(made, "Skew")} == {Severity.WARNING}
    assert found(made, "SkewOnTheWay") == []


def test_newer_kube_proxy_blocks_an_upgrade_that_leaves_an_api_server_behind():
    made = situation(*planes_behind_kube_proxy(), worker(kube_proxy_version=V137), upgrading=("cp1",))

    assert {f.where for f in found(made, "SkewOnTheWay")} == {"cp2", "cp3", "w1"}


def test_partly_upgraded_control_plane_is_not_a_skew_violation():
    made = situation(at(plane("cp1"), V137), plane("cp2"), plane("cp3"), worker())

    assert found(made, "Skew", "SkewOnTheWay") == []


def test_api_servers_two_minors_apart_are_an_error():
    made = situation(at(plane("cp1"), V137), at(plane("cp2"), V135), at(plane("cp3"), V137))

    reported = found(made, "Skew")
    assert any(f.text == Mentions("kube-apiserver", "cp2") for f in reported)
    assert any(f.text == Mentions("kube-scheduler", "cp2") for f in reported)
    assert all(f.severity is Severity.ERROR for f in reported)


def test_worker_left_too_far_behind_blocks_the_upgrade():
    hosts = (at(plane(), parse("v1.36.3")), at(worker(), parse("v1.33.1")), at(worker("w2"), parse("v1.36.3")))

    one = only(situation(*hosts, upgrading=("cp1", "w2")), "SkewOnTheWay")

    assert (one.severity, one.where) == (Severity.FORBIDDEN, "w1")
    assert one.text == Mentions("cp1", "v1.37.2", "v1.33.1")
    assert found(situation(plane(), at(worker(), parse("v1.34.1")), upgrading=("cp1",)), "SkewOnTheWay") == []


def test_unselected_control_plane_nodes_block_a_jump_of_two_versions():
    hosts = [at(plane(f"cp{i}"), V135) for i in (1, 2, 3)]

    made = situation(*hosts, to=(V136, V137), upgrading=("cp1",))

    assert {f.where for f in found(made, "SkewOnTheWay")} >= {"cp2", "cp3"}
    assert found(replace(made, upgrading=("cp1", "cp2", "cp3")), "Skew", "SkewOnTheWay") == []


def test_workers_may_not_go_before_a_control_plane():
    made = situation(plane(), worker(), upgrading=("w1",))

    one = only(made, "SkewOnTheWay")

    assert one.text == Mentions("workers", "w1", "v1.37.2")


def test_workers_that_skip_a_hop_stay_where_they_are_in_it():
    hosts = [at(h, V135) for h in (plane(), worker())]
    made = situation(*hosts, to=(V136, V137))
    lazy = (Stage(V136, workers=False), Stage(V137, workers=True))

    assert found(replace(made, hops=lazy), "SkewOnTheWay") == []


def test_what_is_newer_than_a_hop_stays_as_it_is_in_it():
    made = situation(at(plane(), V137), at(worker(), V135), to=(V136, V137))

    assert found(made, "SkewOnTheWay") == []


def test_a_worker_that_is_too_old_now_may_be_brought_up_by_the_plan():
    hosts = (plane(), at(worker(), parse("v1.32.1")))
    made = situation(*hosts, to=(V136, V137))

    assert [(f.check, f.where) for f in found(made, "Skew", "SkewOnTheWay")] == [("Skew", "w1")]


def test_a_static_pod_that_does_not_run_counts_as_its_manifest_says():
    host = plane(components={})
    bare = plane("cp2", components={}, manifests={})

    assert found(situation(host, at(worker(), V136, kubelet=V137)), "Skew") != []
    assert found(situation(bare, worker(running_kubelet_version=None, kubelet=None), etcd=EtcdFacts()), "Skew") == []


def test_mixed_kubelet_versions_are_a_note():
    made = situation(plane(), at(worker("w1"), V136, kubelet=V135), worker("w2"))

    one = only(made, "MixedVersions")

    assert one.severity is Severity.NOTE
    assert "1.35: w1; 1.36: cp1, w2" in one.text


@pytest.mark.parametrize(
    ("changes", "told"),
    [
        ({"kubelet_binary_replaced": True}, True),
        ({"kubelet": parse("v1.36.9")}, True),
        ({"kubelet": parse("v1.36.9"), "running_kubelet_version": None}, False),
        ({}, False),
    ],
)
def test_kubelet_that_was_not_restarted_is_reported(changes, told):
    assert bool(found(situation(plane(), worker(**changes)), "KubeletNotRestarted")) is told


def test_skew_policy_covers_kube_proxy_and_kubectl():
    old = Package("kubectl", "1.34.1-1.1", held=False, fully_installed=True)
    host = worker(kube_proxy_version=parse("v1.32.1"), packages={**worker().packages, "kubectl": old})

    now = found(situation(plane(), host), "Skew")

    assert {(f.severity, f.where) for f in now} == {(Severity.ERROR, "w1"), (Severity.WARNING, "w1")}
    assert any("kube-proxy" in f.text for f in now if f.severity is Severity.ERROR)
    assert all("kubectl" in f.text for f in now if f.severity is Severity.WARNING)


def test_kube_proxy_follows_the_last_control_plane():
    host = worker(kube_proxy_version=V136)
    made = situation(plane(), host, to=(V137, parse("v1.38.1"), parse("v1.39.1"), parse("v1.40.1")))

    assert found(made, "SkewOnTheWay") == []


# ---- pods -------------------------------------------------------------------------------------------------------


def test_exhausted_pdbs_are_reported():
    made = situation(
        pods=(pod("a"), pod("b", where="elsewhere", labels={"app": "other"}, controller=None)),
        budgets=(
            budget("stuck", 0),
            budget("free", 1),
            budget("other", 0, selector=Selector({"app": "other"})),
            budget("none", 0, namespace="empty"),
        ),
    )

    one = only(made, "NoDisruptionAllowed")

    assert one.severity is Severity.WARNING
    assert one.text.count("web/") == 1
    assert "web/stuck" in one.text


@pytest.mark.parametrize(
    "change",
    [{"phase": "Succeeded"}, {"mirror": True}, {"node": "w9"}, {"controller": OwnerRef("DaemonSet", "d", "apps/v1")}],
)
def test_pdbs_of_pods_that_stay_are_ignored(change):
    made = situation(pods=(pod("a", **change),), budgets=(budget("stuck", 0),))

    assert found(made, "NoDisruptionAllowed") == []


def test_all_at_once_warns_that_it_ignores_pdbs():
    made = situation(pods=(pod("a"),), budgets=(budget("stuck", 0),), strategy="all-at-once")

    one = only(made, "NoDisruptionAllowed")

    assert "all-at-once" in one.text
    assert "--strategy rolling" in one.remedy


def test_all_at_once_names_the_workloads_that_will_be_down():
    deployment = OwnerRef("Deployment", "web", "apps/v1")
    alone = OwnerRef("StatefulSet", "alone", "apps/v1")
    daemon = OwnerRef("DaemonSet", "d", "apps/v1")
    made = situation(
        plane(),
        worker("w1"),
        worker("w2"),
        pods=(
            pod("a", "w1"),
            pod("b", "w2"),
            pod("c", "w1", controller=alone),
            pod("c2", "cp1", controller=alone),
            pod("d", "w1", controller=daemon),
            pod("e", "w2", controller=None),
        ),
        workloads=(Workload("ReplicaSet", "web", "web-1", "u", deployment, 2, 2),),
        strategy="all-at-once",
    )

    one = only(made, "AllAtOnce")

    assert (one.severity, one.where, one.detail) == (Severity.WARNING, "cluster", "")
    assert one.text == Mentions("w1, w2", "Deployment web/web, Pod web/e")
    assert one.text.count("web/") == 2
    assert "web/" not in only(replace(made, pods=()), "AllAtOnce").text
    assert found(replace(made, hops=()), "AllAtOnce") == []
    assert found(replace(made, strategy="rolling"), "AllAtOnce") == []
    many = tuple(pod(f"p{i}", controller=None) for i in range(6))
    assert len(only(replace(made, pods=many), "AllAtOnce").detail.splitlines()) == 6


def test_all_at_once_of_the_only_node_takes_down_what_runs_there():
    made = situation(plane(), pods=(pod("a", "cp1"),), strategy="all-at-once")

    assert "web/web-1" in only(made, "AllAtOnce").text


BY_PDB = Reason("matched by 2 PDBs", remedy="fix the PDBs")


@pytest.mark.parametrize(
    ("reasons", "remedy"),
    [
        ((NO_CONTROLLER,), Mentions("--force")),
        ((NO_CONTROLLER, EMPTY_DIR), Mentions("--delete-emptydir-data --force")),
        ((BY_PDB,), BY_PDB.remedy),
        ((BY_PDB, NO_CONTROLLER), Mentions("--force", BY_PDB.remedy)),
        ((Reason("something new"),), Mentions("manually")),
    ],
)
def test_pods_that_a_drain_would_refuse_come_with_the_flags_that_allow_it(reasons, remedy):
    made = situation(refused_pods={"cp1": {}, "w1": {"web/a": reasons}})

    one = only(made, "PodsRefused")

    assert (one.severity, one.where, one.remedy) == (Severity.FORBIDDEN, "w1", remedy)
    assert reasons[0].text in one.text


def test_of_many_refused_pods_a_few_are_named_and_all_are_in_the_detail():
    made = situation(refused_pods={"w1": {f"web/{i}": (NO_CONTROLLER,) for i in range(9)}})

    one = only(made, "PodsRefused")

    assert "9" in one.text
    assert one.text.endswith("and 4 more")
    assert len(one.detail.split("\n")) == 9


def test_single_replica_workloads_are_a_note():
    def workload(kind, name, wanted, controller=None):
        return Workload(kind, "web", name, "u", controller, wanted, 1)

    made = situation(
        workloads=(
            workload("Deployment", "one", 1),
            workload("Deployment", "two", 2),
            workload("ReplicaSet", "one-1", 1, OwnerRef("Deployment", "one", "apps/v1")),
            workload("StatefulSet", "db", 1),
            workload("DaemonSet", "d", None),
        )
    )

    one = only(made, "SingleReplica")

    assert one.severity is Severity.NOTE
    assert one.text.endswith("Deployment web/one, StatefulSet web/db")
    assert found(replace(made, hops=()), "SingleReplica") == []


def test_empty_dirs_are_one_finding_for_all_nodes():
    made = situation(refused_pods={"w1": {"web/a": (EMPTY_DIR,)}, "w2": {"web/b": (EMPTY_DIR,)}})

    assert len({(each.text, each.remedy, each.detail) for each in found(made, "PodsRefused")}) == 1


@pytest.mark.parametrize(
    ("upgrades", "accept", "expected"),
    [
        (True, (), ["DiskSpace", "Repository", "ApplicationsAtRisk"]),
        (False, (), ["Repository", "ApplicationsAtRisk"]),
        (False, ("Repository",), ["ApplicationsAtRisk"]),
    ],
)
def test_fewer_errors_block_without_a_new_version(upgrades, accept, expected):
    errors = [Finding(name, Severity.ERROR, "w1", "", "") for name in ("DiskSpace", "Repository", "ApplicationsAtRisk")]

    assert [f.check for f in all_checks.blocking(errors, accept, has_new_version=upgrades)] == expected


def test_only_accepted_checks_with_findings_are_waived():
    errors = [Finding(name, Severity.ERROR, "w1", "", "") for name in ("SwapOn", "Skew", "DiskSpace", "SwapOn")]

    assert all_checks.accepted_with_findings(errors, ("SwapOn", "ClockSkew", "DiskSpace")) == ("DiskSpace", "SwapOn")


def test_member_with_one_dead_url_of_two_still_counts_for_the_quorum():
    three = etcd(3)
    *others, last = three.members
    last = structs.replace(last, client_urls=("https://old:2379", *last.client_urls))
    three = replace(three, members=(*others, last), health={**three.health, "https://old:2379": "no route to host"})

    made = situation(plane("cp1"), plane("cp2"), plane("cp3"), etcd=three)

    assert [each.check for each in found(made, "EtcdHealth", "EtcdQuorum")] == ["EtcdHealth"]
