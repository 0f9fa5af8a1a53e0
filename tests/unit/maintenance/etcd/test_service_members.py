"""etcd members that are systemd services: their facts, refusals and plans."""

import re

import pytest
from msgspec.structs import replace

from orchestrator.cluster.facts.sections import sections
from orchestrator.commands.etcd.output import document, table
from orchestrator.commands.etcd.replace_member import plan as replacements
from orchestrator.commands.etcd.replace_member import steps
from orchestrator.commands.etcd.restore import plan as restores
from orchestrator.engine.plan import Blocked, Done, Needed
from orchestrator.maintenance.backups import plan as backups
from orchestrator.maintenance.backups.store.records import RecordedHost
from orchestrator.maintenance.etcd.hosts import Etcd, parse_host, service_findings
from orchestrator.maintenance.etcd.member_changes import MemberParams
from orchestrator.maintenance.etcd.members import EtcdFacts
from orchestrator.maintenance.kubeadm.components.static_pod_steps import (
    KUBE_COMPONENTS,
    ControlPlane,
    parse_static_pods,
)
from orchestrator.maintenance.runs.undo import plan_undo
from tests.fakes.restores import restore_plan
from tests.fakes.steps import decision_of, stored

HOLD = "/etc/systemd/system/etcd.service.d/orchestrator-hold-restore-1.conf"
FLAGS = " name=etcd1\n initial-cluster=etcd1=https://a:2380,etcd2=https://b:2380\n"
UNIT = "@@directory /data/etcd\n@@home /opt/etcd\n@@version\n etcd Version: 3.6.5\n"


def stopped(more="", *, flags="", holds=""):
    return parse_host("a", f"@@unit etcd etcd.service\n{holds}{UNIT}@@configured\n{FLAGS}{flags}{more}")


def test_a_stopped_service_is_known_by_its_unit():
    host = stopped("@@unit kube-apiserver api.service\n@@release\n Kubernetes v1.34.3\n@@servers\n https://a:2379\n")

    assert (host.start_method, host.member_name, host.data_path, host.config_source) == (
        "stopped",
        "etcd1",
        "/data/etcd",
        "etcd.service",
    )
    assert (host.is_static_pod_or_service, host.stacked, host.uses_external_etcd) == (True, False, False)
    assert (str(host.binary_version), str(host.api_server_version)) == ("v3.6.5", "v1.34.3")
    assert host.initial_cluster == (("etcd1", "https://a:2380"), ("etcd2", "https://b:2380"))
    assert host.unit_args == ("etcd=etcd.service", "kube-apiserver=api.service")
    assert list(service_findings(host)) == []


def test_a_host_without_services_has_nothing_to_refuse():
    host = parse_host("a", "@@servers\n https://b:2379\n")

    assert list(service_findings(host)) == []
    assert (host.is_static_pod_or_service, host.uses_external_etcd, host.data_path, host.config_source) == (
        False,
        True,
        "",
        "etcd.yaml",
    )


@pytest.mark.parametrize(
    ("host", "why", "remedy"),
    [
        (stopped("@@forced\n"), "force-new-cluster", "systemctl cat etcd.service"),
        (stopped("@@lacks /pki/a.pem\n@@lacks /pki/a.pem\n"), "missing on a: /pki/a.pem$", "etcd's CA"),
        (stopped(flags=" key-file=/data/etcd/ssl/key.pem\n"), "key.pem is in etcd's data directory", "move it out"),
        (stopped("@@needs\n \n /data/etcd/etcd.env\n"), "etcd.env is in etcd's data directory", "move it out"),
    ],
)
def test_a_service_that_would_not_start_on_new_data_is_refused(host, why, remedy):
    [finding] = service_findings(host)

    assert finding.check == "ServiceSettings"
    assert re.search(why, finding.text)
    assert remedy in finding.remedy


def test_files_next_to_the_data_directory_are_fine():
    assert list(service_findings(stopped(flags=" key-file=/data/etcd-ssl/key.pem\n"))) == []


def test_service_that_another_run_holds_down_is_refused():
    [finding] = service_findings(stopped(holds=f" {HOLD}\n"))

    assert f"rm {HOLD}" in finding.remedy


def test_the_status_names_units_holds_and_a_missing_client():
    runs = parse_host("b", f"@@unit etcd etcd.service\n{UNIT}@@process 7\n{FLAGS}@@cgroup\n 0::/etcd.service\n")
    etcd = Etcd("prod", 0.0, {"a": stopped(holds=f" {HOLD}\n"), "b": runs}, EtcdFacts())

    assert etcd.problems[:2] == (
        "a: `cluster stop` or an unfinished run keeps its services stopped; see `orchestrator status`",
        "b has no etcdctl to query its member: copy etcdctl from etcd-v3.6.5-linux-*.tar.gz to /opt/etcd on b",
    )
    assert "unit exists" in table(etcd)
    assert [host.unit for host in document(etcd).hosts] == ["etcd.service"] * 2


# ---- plans ------------------------------------------------------------------------------------------------------

UNITS = ("etcd=etcd.service",)
APART = [
    ControlPlane("cp", "", "", "", "198.18.0.9", components=KUBE_COMPONENTS),
    ControlPlane(
        "api", "", "", "", "198.18.0.8", components=KUBE_COMPONENTS[:1], units=("kube-apiserver=api.service",)
    ),
    *(ControlPlane(n, f"m{n}", f"https://{n}:2380", "/data", n, components=("etcd",), units=UNITS) for n in "ab"),
]
START = [
    "a b: restore.start etcd",
    "a: restore.quorum",
    "cp api: restore.start kube-apiserver",
    "cp: cluster.gate api",
    "a: holds.keep",
    "cp: restore.start kube-controller-manager kube-scheduler",
    "cp: cluster.gate api",
    "a: cluster.gate etcd",
]
STOP = ["cp api: restore.stop kube-apiserver kube-controller-manager kube-scheduler", "a b: restore.stop etcd"]


def waves(plan):
    """The hosts of each wave, and what the first of them does."""
    found = []
    for wave in plan.waves:
        step = wave.lanes[0].steps[0]
        words = (step.action, *getattr(step.params, "names", ()), *getattr(step.params, "checks", ()))
        found.append(f"{' '.join(lane.node for lane in wave.lanes)}: {' '.join(words)}")
    return found


def test_restore_stops_and_starts_each_hosts_services_without_kubeadm():
    plan = restore_plan(APART, source="a")

    assert waves(plan) == [
        "a: etcd.snapshot", "a b: restore.stage", "a: holds.note", *STOP, "a b: restore.swap", *START,
        "a: restore.compare", "a b: host.tidy", "a: etcd.unstage",
    ]  # fmt: skip
    snapshot, stage, *_ = plan.steps()
    assert snapshot.params.control_planes == ("cp", "api")
    assert (stage.params.initial_cluster, stage.params.units) == ("ma=https://a:2380,mb=https://b:2380", UNITS)


def test_undo_also_stops_api_servers_on_hosts_without_old_data():
    plan = restore_plan(APART)

    undo = restores.undo("run-1", plan, {step.id: {} for step in plan.steps()})

    assert waves(undo)[:-2] == [
        "a b: restore.kept",
        "a: holds.note",
        *STOP,
        "a b: restore.back",
        *START,
    ]
    stops = [
        (s.node, s.params.only_if_old_data_saved, s.params.units) for s in undo.steps() if s.action == "restore.stop"
    ]
    assert stops == [("cp", False, ()), ("api", False, APART[1].units), ("a", True, UNITS), ("b", True, UNITS)]
    assert waves(restores.cleanup("run-1", plan)) == ["a b: restore.forget"]


def test_undo_does_not_mistake_held_units_for_held_packages():
    plan = restore_plan(APART)
    facts = stored(parse_static_pods(sections("@@stopped_services etcd\n")))
    previous = {step.id: facts for step in plan.steps() if step.action == "restore.swap"}

    assert plan_undo("run-1", plan, previous) == restores.undo("run-1", plan, previous)


def test_a_backup_on_a_host_of_etcd_takes_the_recovery_set_of_a_control_plane():
    hosts = (RecordedHost("a", "", "ssh://198.18.0.1"),)
    request = backups.BackupRequest(name="b", node="a", recovery_node="cp", api_server_hosts=("cp",), hosts=hosts)

    snapshot, recovery, *_ = backups.backup(request).steps()

    assert (snapshot.node, snapshot.params.hosts, snapshot.params.control_planes) == ("a", hosts, ("cp",))
    assert (recovery.node, recovery.action) == ("cp", "etcd.recovery")


MEMBER = MemberParams(
    plan="replace-1", member="etcd3", peers=("https://c:2380",), data_dir="/data", others=("a", "b"), units=UNITS
)


def replacement():
    return replacements.replace("c", MEMBER, "a", components_to_stop=(), separate_api_hosts=("cp",))


def step_of(action):
    return next(step for step in replacement().steps() if step.action == action)


def test_service_joins_with_a_temporary_drop_in_while_api_servers_keep_running():
    assert waves(replacement()) == [
        "a: etcd.snapshot", "c: member.stop etcd", "c: member.aside", "c: member.remove", "c: member.add",
        "c: member.join", "c: member.start etcd", "c: member.promote", "c: member.joined", "a: member.quorum",
        "c: cluster.gate api", "c: cluster.gate etcd", "a: host.tidy",
    ]  # fmt: skip


@pytest.mark.parametrize(
    ("facts", "decision"),
    [
        ({"joins": "all"}, Done),
        ({"joins": "those of a moment ago"}, Needed),
        ({"new": ""}, Blocked),
        ({"speaker": ""}, Blocked),
    ],
)
def test_drop_in_must_list_the_current_members(facts, decision):
    now = {"speaker": "a", "new": "c1", "cluster": "all", "joins": ""} | facts
    host = {"joins": now.pop("joins"), "listed": now}

    assert isinstance(decision_of(steps.JoinByUnit(), host, step_of("member.join"), {"begun": {}}), decision)


def test_a_service_that_does_not_respond_is_reported_with_its_journal():
    now = {"speaker": "a", "new": "c1", "votes": False, "behind": None}
    step = step_of("member.promote")

    assert "journalctl -u etcd.service" in decision_of(steps.PromoteLearner(), now, step, {"begun": {}}).why


def test_promoting_a_learner_removes_an_earlier_runs_drop_in():
    plan = replacements.replace(
        "c",
        replace(MEMBER, old_ids=()),
        "a",
        only_needs_promotion=True,
        components_to_stop=(),
        separate_api_hosts=("cp",),
    )

    assert waves(plan)[1:3] == ["c: member.promote", "c: member.joined"]


def test_a_restore_has_no_wave_for_components_that_no_host_has():
    assert "kube-scheduler" not in " ".join(waves(restore_plan(APART[1:])))
