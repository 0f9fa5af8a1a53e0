"""The chores, checks and table of an upgrade that starts at an old version."""

from dataclasses import replace

import pytest

from orchestrator.cluster.facts.packages import Package
from orchestrator.commands.upgrade import itinerary
from orchestrator.commands.upgrade.chores import table
from orchestrator.commands.upgrade.chores.facts import (
    KUBELET_ENV,
    SOCKET_ANNOTATION,
    annotated_socket,
    corrected_socket,
    flags_to_remove,
    without_flags,
)
from orchestrator.commands.upgrade.kubeadm.plan import UpgradeNode
from orchestrator.commands.upgrade.options import UpgradeOptions
from orchestrator.commands.upgrade.preflight import all_checks
from orchestrator.commands.upgrade.preflight.long_path import find_network_plugins
from orchestrator.commands.upgrade.prepared import PreparedUpgrade
from orchestrator.errors import Refused
from orchestrator.kube.versions import Stage, Version, WorkerOrder, upgrade_path
from orchestrator.maintenance.kubeadm import removed_apis
from orchestrator.maintenance.preflight import CLUSTER, Finding, Severity
from tests.fakes.situations import at, found, kubelet, node, only, plane, situation
from tests.fakes.upgrade_plans import upgrade
from tests.fakes.world import FLAGS

CONTAINERD = "unix:///run/containerd/containerd.sock"
OPTIONS = UpgradeOptions("up", "owner", FLAGS, None)


def v(minor):
    return Version(1, minor, 3)


def with_flags(flags, **changes):
    return kubelet(files={KUBELET_ENV: f'KUBELET_KUBEADM_ARGS="{flags}"\n'}, **changes)


def old_cluster(start, end, worker=None, **changes):
    hosts = [replace(at(host, v(start)), kube_proxy_version=v(start)) for host in (plane(), worker or kubelet())]
    nodes = tuple(node(host.node, kubelet_version=str(v(start))) for host in hosts)
    return situation(*hosts, to=tuple(map(v, range(start + 1, end + 1))), nodes=nodes, **changes)


def prepared(facts, nodes=()):
    nodes = nodes or [UpgradeNode("cp1", control_plane=True)]
    return PreparedUpgrade(OPTIONS, facts, upgrade(nodes, facts.hops, OPTIONS), all_checks.findings(facts))


@pytest.mark.parametrize(
    ("before", "after"),
    [
        ('A="--logtostderr=true --v=2"\n', 'A="--v=2"\n'),
        ('A="--v=2 --logtostderr"\n', 'A="--v=2"\n'),
        ('A="--v=2 --logtostderr --x=1"', 'A="--v=2 --x=1"'),
        ("A='--v=2 --container-runtime remote'\r\n", "A='--v=2'\r\n"),
        ("A=--container_runtime=remote", "A="),
        ('A="--container-runtime=\\"remote\\" --v=2"', 'A="--v=2"'),
        ("A=\"--container-runtime='remote' --v=2\"", 'A="--v=2"'),
        (
            'A="--container-runtime-endpoint=x --alsologtostderr"',
            'A="--container-runtime-endpoint=x --alsologtostderr"',
        ),
    ],
)
def test_only_the_named_flags_are_removed(before, after):
    assert without_flags(before, ["--container-runtime", "--logtostderr"]) == after


def test_flag_is_removed_for_the_first_kubelet_of_the_node_that_rejects_it():
    host = with_flags("--container-runtime=remote --logtostderr --v=2")
    hops = (
        Stage(v(25), workers=True),
        Stage(v(26), workers=False),
        Stage(v(27), workers=True),
        Stage(v(28), workers=True),
    )

    assert flags_to_remove(host, hops) == {v(27): ("--container-runtime", "--logtostderr")}
    assert flags_to_remove(replace(plane(), files=host.files), hops) == {
        v(26): ("--logtostderr",),
        v(27): ("--container-runtime",),
    }


@pytest.mark.parametrize("minor", range(24, 39))
def test_dead_flags_are_among_the_removed_ones(minor):
    dead = table.dead_flags(v(minor))

    assert {each.name for each in removed_apis.removed_flags(dead, v(minor))} == dead


def test_version_inherits_what_the_one_before_needs():
    assert [table.pause_tag(v(minor)) for minor in (19, 25, 30, 31)] == ["", "3.8", "3.9", "3.10"]
    assert [table.containerd_needed(v(minor)) for minor in (25, 34)] == [None, Version(1, 6, 0)]


@pytest.mark.parametrize(
    ("annotated", "host", "corrected"),
    [
        ("/var/run/dockershim.sock", kubelet(arguments=(f"--container-runtime-endpoint={CONTAINERD}",)), CONTAINERD),
        ("/var/run/dockershim.sock", kubelet(f"containerRuntimeEndpoint: {CONTAINERD}"), CONTAINERD),
        ("/var/run/containerd/containerd.sock", kubelet(f"containerRuntimeEndpoint: {CONTAINERD}"), ""),
        ("", kubelet(f"containerRuntimeEndpoint: {CONTAINERD}"), ""),
        ("/var/run/dockershim.sock", kubelet(), ""),
    ],
)
def test_socket_is_corrected_only_if_the_kubelet_uses_another(annotated, host, corrected):
    manifest = {"metadata": {"annotations": {SOCKET_ANNOTATION: annotated} if annotated else None}}

    assert corrected_socket(host, annotated_socket(manifest)) == corrected


def test_chores_come_once_before_the_step_that_needs_them():
    cp1 = UpgradeNode("cp1", control_plane=True, dead_flags={v(26): ("--logtostderr",)}, cri_socket=CONTAINERD)

    planned = prepared(old_cluster(24, 26), [cp1])

    watched = ("node.cri_socket", "kubeadm.upgrade", "kubelet.remove_flags", "kubelet.check")
    assert [step.action for step in planned.plan.steps() if step.action in watched] == [
        *("node.cri_socket", "kubeadm.upgrade", "kubelet.check"),
        *("kubeadm.upgrade", "kubelet.remove_flags", "kubelet.check"),
    ]
    assert [leg.chores for leg in itinerary.legs(planned)] == [("correct the CRI socket",), ("remove --logtostderr",)]


@pytest.mark.parametrize(("to", "probed_after"), [(27, "cp1"), (28, "cp2")])
def test_addons_are_probed_after_the_node_that_upgrades_them(to, probed_after):
    nodes = [UpgradeNode(name, control_plane=True, installed_version=v(to - 1)) for name in ("cp1", "cp2")]

    plan = upgrade(nodes, (Stage(v(to), workers=True),), OPTIONS)

    assert [step.node for step in plan.steps() if step.action == "addons.probe"] == [probed_after]


def test_workers_stay_within_one_version_until_kubeadm_allows_three():
    offered = list(map(v, range(25, 35)))

    path = upgrade_path(v(24), v(34), offered, workers=WorkerOrder.LAST, kubelet=v(24))

    assert [hop.to.minor for hop in path if hop.workers] == [25, 26, 27, 30, 33, 34]


def test_missing_minor_version_offers_the_one_before():
    with pytest.raises(Refused) as refusal:
        upgrade_path(v(24), v(27), [v(25), v(27)], workers=WorkerOrder.LAST, kubelet=v(24))

    assert refusal.value.with_flags == ("--to 1.25",)


def test_old_kubeadm_refuses_an_unselected_worker_that_the_policy_allows():
    facts = old_cluster(25, 27, upgrading=("cp1",))

    blocking = [each for each in found(facts, "SkewOnTheWay") if each.severity is Severity.FORBIDDEN]

    assert [(each.where, "kubeadm 1.27" in each.text) for each in blocking] == [("w1", True)]


@pytest.mark.parametrize(("start", "count"), [(23, 1), (24, 0)])
def test_upgrade_from_before_1_24_needs_consent(start, count):
    findings = found(old_cluster(start, start + 1), "Untested")

    assert ["resources export" in each.remedy for each in findings] == [True] * count


def daemon_set(name, *host_paths):
    volumes = [{"name": "config"}, *({"hostPath": {"path": path}} for path in host_paths)]
    pod = {"volumes": volumes, "containers": [{"image": "docker.io/calico/node:v3.23.1@sha256:ab"}]}
    return {"metadata": {"namespace": "kube-system", "name": name}, "spec": {"template": {"spec": pod}}}


def test_reminder_names_the_daemon_set_that_mounts_the_cni_configuration():
    plugins = find_network_plugins([daemon_set("calico-node", "/etc/cni/net.d/"), daemon_set("logs", "/var/log")])

    reminder = only(old_cluster(24, 31, network_plugins=plugins), "NetworkPlugin")

    assert "kube-system/calico-node (node:v3.23.1)" in reminder.text
    assert "logs" not in reminder.text
    assert "1.27, 1.30: --to 1.27" in reminder.remedy
    assert found(old_cluster(24, 27), "NetworkPlugin") == []


def blocked(upgrade):
    return {leg.hop.to.minor: leg.blocked_by for leg in itinerary.legs(upgrade) if leg.blocked_by}


def test_finding_is_listed_at_the_first_step_that_it_blocks():
    planned = prepared(old_cluster(29, 35, with_flags("--keep-terminated-pod-volumes --cloud-config=/etc/cloud")))

    path = itinerary.legs(planned)

    assert blocked(planned) == {31: ("RemovedFlags",), 34: ("RemovedFlags",)}
    assert itinerary.furthest_version(path) == v(30)
    assert [row.split(maxsplit=3)[3:] for row in itinerary.table(planned, path)[2:4]] == [
        ["BLOCKED by RemovedFlags"],
        ["then check the network plugin"],
    ]


@pytest.mark.parametrize(("version", "step", "furthest"), [("", 30, None), (str(v(31)), 31, v(30))])
def test_finding_of_a_later_check_blocks_its_version_or_else_the_first(version, step, furthest):
    later = Finding("DataRefused", Severity.ERROR, CLUSTER, "rejected", "", version=version)

    planned = prepared(old_cluster(29, 32)).with_findings([later])

    assert blocked(planned) == {step: ("DataRefused",)}
    assert itinerary.furthest_version(itinerary.legs(planned)) == furthest


@pytest.mark.parametrize(("start", "end", "warned"), [(24, 25, []), (24, 26, ["w1"]), (26, 27, [])])
def test_cri_dockerd_is_reported_on_the_way_to_1_26(start, end, warned):
    facts = old_cluster(start, end)
    nodes = (facts.nodes[0], replace(facts.nodes[1], container_runtime="docker://20.10.17"))

    assert [each.where for each in found(replace(facts, nodes=nodes), "CriDockerd")] == warned


@pytest.mark.parametrize(("installed", "replaced"), [("1.27.16-1.1", True), ("1.25.9-00", True), ("1.25.3-1.1", False)])
def test_kubeadm_that_was_installed_ahead_of_the_cluster_is_announced(installed, replaced):
    worker = kubelet(packages={"kubeadm": Package("kubeadm", installed, held=False, fully_installed=True)})

    reported = found(old_cluster(24, 27, worker), "NewerPackages")

    assert ["with v1.25.3" in each.text for each in reported if each.where == "w1"] == [True] * replaced


@pytest.mark.parametrize(("kubeadm", "reported"), [(26, 1), (27, 0)])
def test_flag_that_a_stopped_run_has_removed_is_not_blamed_on_the_unit(kubeadm, reported):
    worker = replace(at(kubelet(arguments=("--container-runtime=remote",)), v(26)), kubeadm=v(kubeadm))

    assert len(found(situation(at(plane(), v(26)), worker, to=(v(27),)), "RemovedFlags")) == reported


def test_upgrade_that_would_downgrade_a_control_plane_node_is_forbidden():
    facts = situation(at(plane(), v(29)), at(plane("cp2"), v(30)), at(kubelet(), v(28)), to=(v(29),))

    assert only(facts, "AlreadyNewer").where == "cp2"
