"""Upgrades of services: the order, the preflight checks, the decisions of the switch, and rollbacks."""

from dataclasses import replace
from types import SimpleNamespace

import msgspec
import pytest

from orchestrator.cluster.facts.services import ClusterServices, HostServices
from orchestrator.commands.upgrade.facts import (
    Membership,
    MembershipSurvey,
    RefusedSetting,
    ServiceLayout,
    UpgradeFacts,
)
from orchestrator.commands.upgrade.options import UpgradeOptions
from orchestrator.commands.upgrade.plan import upgrade
from orchestrator.commands.upgrade.preflight import all_checks
from orchestrator.commands.upgrade.services import facts, output, plan
from orchestrator.commands.upgrade.services.facts import parse_flag_check
from orchestrator.commands.upgrade.services.rollback_target import rollback_target
from orchestrator.commands.upgrade.services.steps import SwitchService
from orchestrator.engine.plan import Blocked, Done, Needed, PlanBuilder
from orchestrator.kube.model import Node
from orchestrator.kube.versions import Stage, parse
from orchestrator.maintenance.backups.snapshot_steps import TakeSnapshot
from orchestrator.maintenance.etcd.members import EtcdFacts, Member
from orchestrator.maintenance.hook_steps import HookCommand, NodeHooks
from orchestrator.maintenance.kubeadm.packages.files.facts import BinaryFile
from orchestrator.maintenance.preflight import Finding, refuse_unaccepted
from orchestrator.maintenance.rolling.plan import MaintenanceOptions
from tests.fakes.refusals import refused_by
from tests.fakes.services import members, placed, section
from tests.fakes.situations import found, node, plane, situation, worker
from tests.fakes.steps import decision_of
from tests.fakes.world import FLAGS

NEW, ETCD = parse("1.34.3"), parse("3.6.5")
OPTIONS = UpgradeOptions("upgrade-7", "ann@pc", FLAGS, 600.0)
ROLLBACK = MaintenanceOptions("upgrade-7", "ann@pc", FLAGS, 600.0)
PLANE = ("etcd", "kube-apiserver", "kube-controller-manager", "kube-scheduler")
NODE = ("kubelet", "kube-proxy")


def layout(*changed, planes=("a", "b", "c"), workers=("w",), without=(), **more):
    """Control plane hosts of which only the first is a node, and workers. `changed` replaces or adds services."""
    usual = [placed(h, c) for c in PLANE for h in planes] + [placed(h, c) for c in NODE for h in (planes[0], *workers)]
    services = {(p.host, p.component): p for p in (*usual, *changed) if p.component not in without}
    known = {"selected": frozenset(h for h, _ in services), "nodes": frozenset({planes[0], *workers})}
    return ServiceLayout(
        tuple(services.values()), **{**known, "etcd_hosts": planes, "snapshot_host": planes[0], **more}
    )


def files(service, to):
    places = {service.component: service.service.binary_path, **service.tools}
    return [BinaryFile(name, str(to), f"/files/{name}", "0", place) for name, place in places.items()]


def made(of, etcd=(ETCD,), path=(Stage(NEW, workers=True),), api_address=None, **options):  # noqa: B008
    known = UpgradeFacts(layout=of, etcd_hops=etcd, api_address=api_address)
    return upgrade(plan.ServicesMethod(PlanBuilder(plan=OPTIONS.name), replace(OPTIONS, **options), known, files), path)


def lanes(of):
    names = ((lane.node, [s.id.split("/")[2] for s in lane.steps]) for wave in of.waves for lane in wave.lanes)
    return [
        f"{node}: {' '.join(steps)}".replace("service.switch:", "").replace("cluster.", "") for node, steps in names
    ]


# ---- plans ----------------------------------------------------------------------------------------------------------


def test_etcd_comes_first_then_api_servers_then_managers_then_drained_nodes():
    node = "note node.cordon node.drain kubelet kube-proxy gate:upgraded node.return gate:settled"

    assert lanes(made(layout(planes=("a", "b")))) == [
        "a: etcd.snapshot", "a: files.stage", "b: files.stage", "a: etcd gate:served", "b: etcd gate:served",
        "a: etcd.snapshot", "a: files.stage", "b: files.stage", "w: files.stage",
        "a: note gate:before kube-apiserver gate:upgraded", "b: note gate:before kube-apiserver gate:upgraded",
        "a: kube-controller-manager kube-scheduler", "b: kube-controller-manager kube-scheduler",
        "a: gate:followed", f"a: {node}", f"w: {node}", "a: host.tidy", "b: host.tidy", "w: host.tidy",
    ]  # fmt: skip


def test_etcd_without_api_servers_waits_for_none():
    only_etcd = replace(layout(), services=tuple(placed(host, "etcd") for host in "ab"))

    assert [lane for lane in lanes(made(only_etcd, path=())) if "gate" in lane] == []


def test_what_has_the_version_already_or_is_not_selected_is_left_alone():
    done = [placed("w", "kubelet", "1.34.3"), placed("x", "kube-proxy", tools={"kubectl": "/bin/kubectl"})]

    upgrade = made(layout(*done, selected=frozenset({"w", "x"}), snapshot_host=""), max_unavailable=2)

    assert [(s.node, s.params.tools, bool(s.params.drain)) for s in upgrade.steps_of(SwitchService.Params)] == [
        ("w", (), True), ("x", ("/bin/kubectl",), False),
    ]  # fmt: skip
    assert [lane.node for lane in upgrade.waves[1].lanes] == ["w", "x"]
    assert made(layout(selected=frozenset())).waves == ()


def test_workers_may_wait_for_the_last_version():
    upgrade = made(layout(), (), (Stage(NEW, workers=False), Stage(parse("1.35.4"), workers=True)))

    assert {s.params.version for s in upgrade.steps_of(SwitchService.Params) if s.node == "w"} == {"v1.35.4"}


@pytest.mark.parametrize(
    ("after", "last"),
    [
        ("first-control-plane", ("a", "kube-apiserver")),
        ("control-planes", ("a", "kube-proxy")),
        ("first-worker", ("w", "kube-proxy")),
    ],
)
def test_the_run_pauses_once_where_it_is_asked_to(after, last):
    steps = list(made(layout(workers=("w", "x")), pause_after=after).steps())

    [at] = [n for n, step in enumerate(steps) if step.action == "run.pause"]
    assert [(s.node, s.params.component) for s in steps[:at] if s.action == "service.switch"][-1] == last


def test_hooks_run_around_each_visit_of_a_host():
    hook = HookCommand(("true",), 5.0)
    stopped = placed("a", "kube-apiserver", pid=0)

    found = lanes(made(layout(stopped, planes=("a",)), hooks=NodeHooks(hook, hook)))

    assert "a: hook.run:before etcd hook.run:after gate:served" in found
    assert "a: note hook.run:before kube-apiserver gate:upgraded hook.run:after" in found


def test_a_host_is_rolled_back_in_reverse_order_and_drains_only_with_an_api():
    cluster = layout(placed("a", "kube-apiserver", tools={"kubectl": "/bin/kubectl"}))
    own = [p for p in cluster.services if p.host == "a" and p.component != "etcd"]
    order = "kube-proxy kubelet kube-scheduler kube-controller-manager kube-apiserver"

    with_api, without = (
        plan.rollback(cluster, own, NEW, ["/bin/kubectl"], ROLLBACK, api_down=down) for down in (False, True)
    )

    assert lanes(with_api) == [f"a: node.cordon node.drain {order} gate:back node.return host.tidy"]
    assert lanes(without) == [f"a: {order} host.tidy"]
    assert list(without.steps_of(SwitchService.Params))[-1].params.tools == ("/bin/kubectl",)


# ---- facts ----------------------------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("offered", "path"),
    [("3.5.9 3.5.26 3.5.30 3.6.5 3.7.3", "3.5.30 3.6.5 3.7.3"), ("3.7.3", ""), ("3.6.0-rc.1 3.5.21", "")],
)
def test_etcd_goes_through_each_minor_version_and_skips_none(offered, path):
    assert facts.etcd_path(parse("3.5.21"), map(parse, offered.split())) == tuple(map(parse, path.split()))


def test_the_next_minor_of_etcd_waits_until_the_storage_has_followed():
    etcd = members("a", version="3.6.5")
    behind = replace(etcd, statuses=(msgspec.structs.replace(etcd.statuses[0], storage_version="3.5.0"),))

    assert facts.etcd_skew_problem(etcd, parse("3.7.3")) == ""
    assert "v3.5.0" in facts.etcd_skew_problem(behind, parse("3.7.3"))


def test_the_leader_is_known_by_the_name_of_its_member():
    assert [facts.leads(members("a", "b", leader=2), placed(h, "etcd").service) for h in "abc"] == [False, True, False]


def test_binaries_and_flag_checks_are_parsed():
    text = (
        "path=/bin/etcd\nversion=v3.6.5\nfree=2\nsize=9\npackage=\nkept=v3.6.5\nkept=v3.5.21\nkept=*\nunit=etcd.service"
    )
    checked = section("flag", "gone", "/etc/a b", text="unknown flag") + section("other", text="no")

    program = facts.parse_binaries(section("program", "/bin/etcd", text=text))["/bin/etcd"]

    assert (program.kept, program.free_bytes, program.units) == ((parse("3.5.21"), ETCD), 2048, ("etcd.service",))
    assert facts.parse_flag_check(checked) == (
        RefusedSetting("flag", "gone", "/etc/a b", "unknown flag"), RefusedSetting("other", "", "", "no"),
    )  # fmt: skip


def test_units_that_are_stopped_and_disabled_are_not_in_use_and_tools_follow_one_service():
    services = (placed("a", "etcd", pid=0, enabled=False), placed("a", "kube-apiserver", pid=0), placed("a", "kubelet"))
    found = ClusterServices({"a": HostServices("a", tuple(p.service for p in services))})

    assert [service.component for _, service in facts.in_use(found)] == ["kube-apiserver", "kubelet"]
    assert [facts.tool_names(found, "a", p.service) for p in services] == [
        ("/bin/etcdctl", "/bin/etcdutl"),
        ("kubectl",),
        (),
    ]


def test_the_diff_shows_settings_as_their_files_have_them():
    flags = {"gone": "1", "feature-gates": "Old=true,New=true", "plugins": "Psp", "config": "/k.yaml"}
    kubelet = placed("a", "kubelet", flags=flags, next_flags=flags).service
    etcd = placed("a", "etcd", flags={"config-file": "/e.yml"}, next_flags={"enable-v2": "true"}).service
    refused = [("flag", "gone", ""), ("item", "Old", ""), ("item", "Psp", ""), ("item", "Older", "/k.yaml")]
    ignored = [RefusedSetting("ignored", "enable-v2", file, "") for file in ("/etc/etcd.env", "/e.yml")]

    assert facts.settings_diff(kubelet, [RefusedSetting(*each, "") for each in refused]).splitlines() == [
        "--- kubelet.service", "-  --gone=1", "-  --feature-gates=Old=true,New=true", "+  --feature-gates=New=true",
        "-  --plugins=Psp", "--- /k.yaml", "-  Older: …",
    ]  # fmt: skip
    assert facts.settings_diff(etcd, ignored).splitlines()[1::2] == ["-  ETCD_ENABLE_V2=true", "-  enable-v2: true"]


def test_the_diff_tells_an_environment_file_from_a_drop_in():
    etcd = placed("a", "etcd", next_flags={"enable-v2": "true"}).service
    files = ("/etc/etcd/etcd.conf", "/etc/systemd/system/etcd.service.d/10-v2.conf")
    ignored = [RefusedSetting("ignored", "enable-v2", file, "") for file in files]

    assert facts.settings_diff(etcd, ignored).splitlines()[1::2] == ["-  ETCD_ENABLE_V2=true", "-  --enable-v2=true"]


def test_equal_services_share_a_row_and_the_document_has_the_flags():
    services = layout(placed("c", "etcd", pid=0, user="etcd"), without=(*PLANE[1:], *NODE)).services

    assert [" ".join(line.split()) for line in output.table(services)[1:]] == [
        "etcd v3.5.26 /bin/etcd a, b", "etcd v3.5.26, stopped /bin/etcd as etcd c",
    ]  # fmt: skip
    assert output.document(services)[0].flags == {"name": "a"}
    assert output.etcd_line(services, [ETCD]) == ["etcd v3.5.26 → v3.6.5"]


@pytest.mark.parametrize(("path", "snapshots"), [((), 1), ((Stage(NEW, workers=True),), 2)])
def test_external_etcd_is_backed_up_before_its_own_upgrade_and_before_kubeadms(path, snapshots):
    build = PlanBuilder(plan=OPTIONS.name)
    known = UpgradeFacts(layout=layout(without=(*PLANE[1:], *NODE)), etcd_hops=(ETCD,))

    plan.ServicesMethod(build, OPTIONS, known, files).prepare_external_etcd(path)

    planned = build.plan("upgrade", "upgrade")
    assert len(list(planned.steps_of(TakeSnapshot.Params))) == snapshots
    assert [step.node for step in planned.steps_of(SwitchService.Params)] == ["a", "b", "c"]


# ---- preflight ------------------------------------------------------------------------------------------------------


def situation_of(cluster=None, *, versions=(ETCD,), hosts=None, unreached=None, etcd=None, host_facts=None, **more):
    cluster = cluster or layout()
    names = dict.fromkeys(p.host for p in cluster.services)
    own = {n: tuple(p.service for p in cluster.services if p.host == n) for n in names}
    known = {n: HostServices(n, own[n], is_node=n in cluster.nodes, **(hosts or {}).get(n, {})) for n in names}
    etcd = etcd or members(*cluster.etcd_hosts)
    usual = UpgradeFacts(
        current=parse("1.36.3"),
        services=ClusterServices(known, unreached or {}),
        hosts=host_facts or {},
        layout=cluster,
        etcd=etcd,
        service_etcd=etcd,
        files=SimpleNamespace(locations=("/files",)),
        switches=plan.planned_switches(cluster, made(cluster, versions)),
    )
    return replace(usual, **more)


def findings(**changes):
    return sorted({f"{f.severity} {f.check} {f.where}" for f in all_checks.findings(situation_of(**changes))})


def gone(kind="flag"):
    return [RefusedSetting(kind, "gone", "", "unknown flag: --gone")]


def membership(*stale):
    active = members(*"abc").members
    return MembershipSurvey({member.name: Membership(member.id, active, (*active, *stale)) for member in active})


OLD_ETCD = {"cluster": layout(placed("b", "etcd", "3.5.21")), "etcd": members(*"abc", version="3.5.21")}
#: Member c passes the health check, but reports no status.
NO_STATUS = replace(members(*"abc"), statuses=members(*"abc").statuses[:2])
FULL = replace(
    members(*"abc"),
    statuses=tuple(msgspec.structs.replace(each, db_size_bytes=2**31) for each in members(*"abc").statuses),
)
#: Swap is only a problem for kubeadm's checks: the new kubelet is asked itself.
OLD_HOST = {
    "nodes": (node("w", container_runtime="containerd://1.7.2"),),
    "upgrading": ("w",),
    "hops": (Stage(parse("1.36.3"), workers=True),),
    "host_facts": {"w": worker("w", cgroup="v1", swap=True)},
}
DOWN = ("it is down", "start it")
NEWER = parse("1.34.0")


@pytest.mark.parametrize(
    ("situation", "expected"),
    [
        ({}, []),
        ({"cluster": layout(placed("w", "kubelet", installed_version=None))}, ["forbidden ProgramUnknown w"]),
        ({"cluster": layout(placed("w", "kube-proxy", pid=0))}, ["error ServiceDown w"]),
        ({"cluster": layout(placed("w", "kubelet", installed_version=NEWER))}, ["warning NotRestarted w"]),
        ({"cluster": layout(placed("w", "kubelet", needs_reload=True))}, ["error UnitChanged w"]),
        ({"cluster": layout(placed("w", "kubelet", program={"readonly": True}))}, ["forbidden ReadOnly w"]),
        ({"cluster": layout(placed("b", "etcd", program={"package": "etcd-server"}))}, ["error Packaged b"]),
        ({"cluster": layout(placed("b", "etcd", program={"units": ("events.service",)}))}, ["error SharedProgram b"]),
        ({"cluster": layout(placed("w", "kubelet", program={"size_bytes": 9}))}, ["error DiskSpace w"]),
        ({"cluster": layout(placed("w", "kubelet", next_flags={"v": "2"}))}, ["warning FlagsChanged w"]),
        ({"cluster": layout(placed("b", "etcd", flags={"name": "b", "enable-v2": "true"}))}, ["error EtcdV2 b"]),
        ({"flag_checks": {("w", "kubelet", NEW): gone()}}, ["error FlagsRefused w"]),
        ({"flag_checks": {("b", "etcd", ETCD): gone("ignored")}}, ["warning FlagsIgnored b"]),
        ({"etcd": EtcdFacts()}, ["forbidden EtcdUnknown cluster"]),
        ({"etcd": EtcdFacts(), "versions": ()}, ["error EtcdUnknown cluster"]),
        ({"etcd": members(*"abc", alarms=("NOSPACE",)), "versions": ()}, ["forbidden EtcdAlarm cluster"]),
        ({"etcd": members(*"abc", down="c")}, ["error EtcdHealth cluster", "forbidden EtcdQuorum cluster"]),
        ({"etcd": members(*"abcd")}, ["error EtcdMemberUnknown cluster"]),
        ({"cluster": layout(planes=("a", "b"))}, ["error EtcdQuorum cluster"]),
        ({"cluster": layout(planes=("a",))}, ["note EtcdQuorum cluster", "note SingleControlPlane a"]),
        (OLD_ETCD, ["error EtcdVersion cluster"]),
        (OLD_ETCD | {"membership": membership()}, []),
        (OLD_ETCD | {"membership": membership(Member(9))}, [f"error EtcdVersion {host}" for host in "abc"]),
        (OLD_ETCD | {"versions": (parse("3.5.26"), ETCD)}, []),
        ({"versions": (parse("3.7.3"),)}, ["forbidden EtcdSkew cluster"]),
        ({"versions": (), "offered_etcd": {parse("3.7.3")}}, ["warning EtcdStays cluster"]),
        ({"has_unversioned_etcd": True}, ["note EtcdStays cluster"]),
        ({"files": SimpleNamespace(locations=())}, ["forbidden NoFiles cluster"]),
        ({"etcd": NO_STATUS}, ["error EtcdHealth cluster", "forbidden EtcdQuorum cluster"]),
        ({"etcd": FULL}, ["error EtcdSize cluster"]),
        (OLD_HOST, ["warning CgroupV1 w", "warning Containerd w"]),
        ({"unreached": {"10.0.0.5": DOWN, "w": DOWN}}, ["error HostUnknown 10.0.0.5", "forbidden HostUnknown w"]),
        ({"unreached": {"x": DOWN}, "nodes": (node("x", kubelet_version="v1.33.4"),)}, ["warning HostUnknown x"]),
        ({"hosts": {"b": {"ca_sha256": "theirs"}}, "ca_hash": "ours"}, ["error OtherAuthority b"]),
        ({"hosts": {"b": {"static_pods": frozenset({"kube-apiserver"})}}}, ["forbidden NoService b"]),
        ({"cluster": layout(without=["kubelet"])}, ["error NoService a", "error NoService w"]),
        ({"cluster": layout(without=["kube-scheduler"])}, ["error NoService cluster"]),
        ({"cluster": layout(without=["kube-proxy"])}, ["note ProxyStays cluster"]),
        ({"api_problems": {"b": "readyz: no"}}, ["forbidden ApiServer b"]),
        ({"cluster": layout(placed("b", "kube-apiserver", pid=0))}, ["error ServiceDown b", "forbidden ApiServer b"]),
        ({"cluster": layout(placed("w", "kubelet", "1.34.3"))}, ["error Skew w"]),
        ({"cluster": layout(selected=frozenset("w"))}, ["forbidden SkewOnTheWay w"]),
        ({"cluster": layout(selected=frozenset("b"))}, ["forbidden SkewOnTheWay b"]),
    ],
    ids=lambda value: " ".join(value) if isinstance(value, list) else "",
)
def test_the_preflight_finds(situation, expected):
    assert findings(**situation) == expected


@pytest.mark.parametrize("direct", [True, False])
def test_hint_for_a_rejected_flag_restarts_only_a_service_that_a_script_starts(direct):
    cluster = layout(placed("w", "kubelet", direct=direct))
    rejected = {("w", "kubelet", NEW): gone()}

    [finding] = all_checks.findings(situation_of(cluster, flag_checks=rejected))

    assert ("systemctl restart kubelet.service" in finding.remedy) is not direct


@pytest.mark.parametrize(
    ("etcd", "versions", "expected"),
    [
        (members(*"abc"), (), []),
        (members(*"abc", down="c"), (), ["EtcdHealth"]),
        (members(*"abc", down="c"), (ETCD,), ["EtcdQuorum", "EtcdHealth"]),
        (EtcdFacts(), (ETCD,), ["EtcdUnknown"]),
        (EtcdFacts(), (), ["ExternalEtcd"]),
    ],
)
def test_external_etcd_of_a_kubeadm_cluster_is_checked_as_a_service(etcd, versions, expected):
    cluster = layout(without=(*PLANE[1:], *NODE))
    host = plane()
    host = replace(host, manifests={name: each for name, each in host.manifests.items() if name != "etcd"})
    switches = plan.planned_switches(cluster, made(cluster, versions))
    known = situation(host, etcd=EtcdFacts(), layout=cluster, service_etcd=etcd, etcd_hops=versions, switches=switches)

    assert [finding.check for finding in found(known)] == expected


# ---- the switch -----------------------------------------------------------------------------------------------------


def decision(component, **now):
    step = next(s for s in made(layout()).steps_of(SwitchService.Params) if s.params.component == component)
    usual = {"running": "v1.33.4", "switched": False, "trace": "absent", "servers": {"a": "v1.34.3"}}
    return decision_of(SwitchService(None), usual | now, step, {})


def test_nothing_gets_newer_than_an_api_server_which_may_be_one_minor_version_ahead_of_others():
    old = {"servers": {"a": "v1.34.3", "b": "v1.33.4"}}

    assert decision("kube-scheduler", **old).unblocked_by.endswith("/b/service.switch:kube-apiserver")
    assert isinstance(decision("kube-apiserver", **old), Needed)
    assert isinstance(decision("kube-apiserver", servers={"b": "v1.32.3"}), Blocked)
    assert isinstance(decision("kubelet", servers={"b": ""}), Blocked)


def test_a_kubelet_waits_for_its_drain_unless_its_switch_has_begun():
    assert decision("kubelet", unschedulable=False, left=[]).unblocked_by.endswith("node.drain")
    assert "shop/web" in decision("kubelet", unschedulable=True, left=["shop/web"]).why
    assert isinstance(decision("kubelet", unschedulable=False, trace="running"), Needed)


def test_a_switch_is_done_only_when_the_service_is_ready():
    assert decision("kube-apiserver", switched=True, problem="readyz: no") == Needed("readyz: no")
    assert isinstance(decision("kube-apiserver", switched=True, problem=""), Done)


# ---- rollbacks ------------------------------------------------------------------------------------------------------


def new(host, *components):
    return [placed(host, component, "1.34.3", kept=("1.33.4", "1.34.3")) for component in components]


def rolled_back(*changed, etcd=None, nodes=()):
    back = rollback_target(layout(*changed), "b", etcd or EtcdFacts(), nodes)
    if isinstance(back, Finding):
        refuse_unaccepted([back], (), "the rollback")
    return str(back.to), [p.component for p in back.services], back.note


def test_only_the_newest_components_are_rolled_back():
    earlier = placed("b", "kube-scheduler", kept=("1.32.3",))

    assert rolled_back(*new("b", "kube-apiserver"), earlier) == ("v1.33.4", ["kube-apiserver"], "")


def test_a_service_that_was_switched_back_and_not_restarted_is_rolled_back_to_its_binary():
    assert rolled_back(placed("b", "kube-scheduler", running_version=NEW))[:2] == ("v1.33.4", ["kube-scheduler"])


def test_the_api_server_stays_while_components_elsewhere_would_be_newer():
    node = replace(Node.at("x", ""), kubelet_version="v1.34.3")

    _, components, note = rolled_back(*new("b", *PLANE[1:]), nodes=[node])

    assert (components, " x " in note) == (list(PLANE[2:]), True)
    with refused_by("RollbackSkew", match=" c ") as refused:
        rolled_back(*new("b", "kube-apiserver"), *new("c", "kube-scheduler"))
    assert "upgrade rollback c" in refused.text


def test_etcd_is_rolled_back_only_while_a_member_has_the_older_minor_version():
    member = placed("b", "etcd", "3.6.5", kept=("3.5.26",))

    assert rolled_back(member, etcd=members(*"abc"))[:2] == ("v3.5.26", ["etcd"])
    with refused_by("EtcdDowngrade", match=r"etcd v3\.5\.26"):
        rolled_back(member, etcd=members(*"abc", version="3.6.5"))


def test_refused_rollback_says_that_etcd_is_down():
    member = placed("b", "etcd", "3.6.5", kept=("3.5.26",), pid=0)

    with refused_by("EtcdDowngrade", match="etcd is down"):
        rolled_back(member, *new("b", "kube-apiserver"), etcd=members(*"ac", version="3.6.5"))


def test_rollback_needs_kept_binaries():
    with refused_by("OldBinariesMissing", match="binaries"):
        rolled_back()


@pytest.mark.parametrize(
    ("files", "is_refused"),
    [([], True), (['{"failSwapOn": false}'], False), (["failSwapOn: false", "failSwapOn: true  # not false"], True)],
)
def test_swap_is_refused_unless_the_kubelets_last_file_allows_it(files, is_refused):
    answer = "@@swap\n" + "".join(f"@@kubelet-config\n {text}\n" for text in files)

    assert bool(parse_flag_check(answer)) is is_refused
