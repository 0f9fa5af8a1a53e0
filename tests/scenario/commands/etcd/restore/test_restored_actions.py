"""What follows a restore: the comparison, kubeadm-config, and the inspection of the cluster; in memory."""

import json
from dataclasses import replace

import pytest

from orchestrator.cluster.facts.layout import HostLayout
from orchestrator.commands.etcd.restore import plan as restore
from orchestrator.commands.etcd.restore import verify
from orchestrator.commands.etcd.restore.steps import CompareStates, UpdateKubeadmDataDir, comparison_path
from orchestrator.engine.actions import StepContext
from orchestrator.engine.host import Completed
from orchestrator.engine.plan import Done, History, Needed
from orchestrator.errors import ApiForbidden, ApiUnreachable, HostUnreachable
from orchestrator.kube.model import LeaseRenewal, Node, OwnerRef, Pod, Workload
from orchestrator.maintenance.backups.format import diff
from orchestrator.maintenance.backups.store import records
from orchestrator.maintenance.kubeadm.components.static_pod_steps import ControlPlane
from tests.fakes import steps
from tests.fakes.boltfiles import Keys, snapshot
from tests.fakes.restores import restore_plan
from tests.fakes.time import FakeClock

POD = b"/registry/configmaps/shop/"
OLD = "prod-20261124T010203Z-r70"
SETTINGS = "etcd:\n  local:\n    dataDir: /var/lib/etcd\n"


class Site:
    """The reader and writer for these steps."""

    def __init__(self, directory):
        self.directory = directory
        self.settings = SETTINGS
        self.away = False
        self.commands = []

    def local_file(self, name):
        path = self.directory / name
        return path if name and path.is_file() else None

    def local_path(self, name):
        return self.directory / name

    def kubeadm_configuration(self):
        if self.away:
            raise ApiUnreachable("no answer", remedy="wait")
        return self.settings

    def layout(self, node):
        return HostLayout()

    def ask(self, node, query):
        return ""

    def host(self, node):
        self.name = node
        return self

    def run(self, argv, *, stdin=b"", **how):
        del how
        self.commands.append(argv)
        self.settings = json.loads(stdin)["data"]["ClusterConfiguration"]
        return Completed(tuple(argv), 0, b"", b"", 0.1)


@pytest.fixture
def site(tmp_path):
    return Site(tmp_path)


def record(path, revision):
    """Write the record of a downloaded snapshot."""
    known = records.Record(
        name=f"prod-20261124T010203Z-r{revision}", at=1.0, reason="pre-restore", run="r", cluster="prod",
        cluster_id="1", ca_sha256="a",
        node="cp-1", etcd="3.6.8", storage="3.6.0", kubernetes="", revision=revision, compact_revision=1, raft_index=1,
        raft_term=1, keys=1, prefixes={}, alarms=(), size_bytes=1, sha256="x",
        data=records.Part(file=path.name, size_bytes=1, sha256="x"), members=(), tool="1",
    )  # fmt: skip
    path.with_suffix(".json").write_bytes(records.encode(known))


def states(site, *, trailer=True):
    """The old state has `a` and `b`, the restored one `b` and `c`."""
    old = site.directory / "restore-1-before.db"
    old.write_bytes(snapshot(Keys().put(POD + b"a").put(POD + b"b").pairs))
    record(old, 70)
    new = snapshot(Keys().put(POD + b"b").put(POD + b"c").pairs)
    (site.directory / "x.db").write_bytes(new if trailer else new[:-32])


def compare_of(**changes):
    params = {"plan": "restore-1", "before": "restore-1-before.db", "file": "x.db", "trailer": True, **changes}
    return steps.step("restore.compare", step_id="9/cp-1/restore.compare", **params)


def apply(action, site, step):
    applying = StepContext("run-1", step, None, FakeClock(), lambda *_, **__: None, lambda: None)
    action.apply(site, step, action.probe(site, step), applying)


def found(site):
    path = comparison_path(site, "restore-1")
    return diff.decode(path.read_bytes(), str(path))


# ---- restore.compare --------------------------------------------------------------------------------------------


@pytest.mark.parametrize("trailer", [True, False])
def test_the_old_state_is_compared_with_the_restored_one_once(site, trailer):
    states(site, trailer=trailer)
    action, step = CompareStates(), compare_of(trailer=trailer)
    assert isinstance(action.decide(action.probe(site, step), step, History()), Needed)

    apply(action, site, step)

    assert isinstance(action.decide(action.probe(site, step), step, History()), Done)
    reported = found(site)
    assert [(g.outcome, g.kind, g.names) for g in reported.groups] == [
        ("lost", "ConfigMap", ("a",)),
        ("back", "ConfigMap", ("c",)),
    ]
    assert (reported.before, reported.before_revision, reported.unknown) == (OLD, 70, "")


@pytest.mark.parametrize(
    ("changes", "removed", "why"),
    [
        ({"before": ""}, "", "member"),
        ({}, "x.db", "is missing"),
        ({}, "restore-1-before.db", "is missing"),
        ({}, "restore-1-before.json", "is missing"),
    ],
)
def test_missing_snapshot_is_reported_and_the_restore_continues(site, changes, removed, why):
    states(site)
    if removed:
        (site.directory / removed).unlink()

    apply(CompareStates(), site, compare_of(**changes))

    assert why in found(site).unknown


def test_unreadable_record_does_not_fail_the_restore(site):
    states(site)
    (site.directory / "restore-1-before.json").write_text('{"name": ')

    apply(CompareStates(), site, compare_of())

    assert "restore-1-before.json" in found(site).unknown


def test_unreadable_snapshot_is_reported_with_the_reason(site):
    states(site)
    path = site.directory / "restore-1-before.db"
    path.write_bytes(path.read_bytes()[:-4096])

    apply(CompareStates(), site, compare_of())

    assert found(site).before == OLD
    assert "restore-1-before.db" in found(site).unknown


# ---- restore.datadir --------------------------------------------------------------------------------------------


def datadir_of(path="/var/lib/new"):
    return steps.step("restore.datadir", plan="restore-1", path=path)


def decide(site, step):
    return UpdateKubeadmDataDir().decide(UpdateKubeadmDataDir().probe(site, step), step, History())


def test_data_dir_in_kubeadm_config_is_updated_once(site):
    step = datadir_of()
    assert isinstance(decide(site, step), Needed)

    apply(UpdateKubeadmDataDir(), site, step)

    assert isinstance(decide(site, step), Done)
    assert site.settings == SETTINGS.replace("/var/lib/etcd", "/var/lib/new")
    assert site.commands[0][-1] == "--patch-file=/dev/stdin"
    assert isinstance(decide(site, datadir_of("/var/lib/etcd")), Needed)


def test_nothing_to_update_without_kubeadm_config(site):
    site.settings = ""

    assert isinstance(decide(site, datadir_of()), Done)


def test_update_is_still_needed_while_the_api_is_down(site):
    site.away = True

    assert isinstance(decide(site, datadir_of()), Needed)


# ---- inspecting the cluster -------------------------------------------------------------------------------------


class Cluster(Site):
    """A cluster that recovers gradually: heartbeats and leaders return after a few seconds."""

    def __init__(self, directory, clock):
        super().__init__(directory)
        self.clock = clock
        self.speaks = {"n1": 5.0, "n2": 8.0}
        self.leads_after = 20.0
        self.ready_after = 12.0
        self.unread_until = 0.0
        self.unreachable = ()

    def nodes(self):
        if self.clock.now() < self.unread_until:
            raise ApiUnreachable("no answer", remedy="wait")
        return tuple(Node(name, "u", "1", unschedulable=False, ready=True) for name in self.speaks)

    def kubelet_lease(self, node):
        return self.renewal(self.speaks[node])

    def renewal(self, since):
        """A lease that is renewed from then on."""
        now = self.clock.now()
        return LeaseRenewal(100.0 + now if now >= since else 90.0, server_now=100.0 + now)

    def leader_lease(self, component):
        assert component in verify.LEADERS
        return self.renewal(self.leads_after)

    def pods(self):
        of = OwnerRef("DaemonSet", "d", "apps/v1", "d")
        ready = self.clock.now() >= self.ready_after
        return (Pod("shop", "d-1", "u", "n1", "Running", ready=ready, controller=of),)

    def workloads(self):
        return (Workload("DaemonSet", "shop", "d", "d", None, 1, 1),)

    def ask(self, node, query, *words):
        assert (query.name, words) == ("restore", ("restore-1", "/var/lib/etcd"))
        if node in self.unreachable:
            raise HostUnreachable(f"{node}: no connection", remedy="see")
        return "@@old_data_saved /var/lib/etcd.before-restore-1\n 5000\n@@has_member_dir\n@@end\n"


class FakeApp:
    def __init__(self, directory):
        self.clock = FakeClock()
        self.clock.pass_to(0.0)
        self.read_client = Cluster(directory, self.clock)


@pytest.fixture
def app(tmp_path):
    return FakeApp(tmp_path)


PLANES = [ControlPlane(f"cp-{n}", f"m{n}", f"https://198.18.0.{n}:2380", "/var/lib/etcd") for n in (1, 2)]


def plan_of(**changes):
    known = {"diff_args": ("prod-7", "--from", "s3://a b"), "source": "cp-1", "file": "x.db", "snapshot": "prod-7"}
    return restore_plan(PLANES, **{**known, **changes})


def looked(app, plan=None, said=None):
    return verify.inspect_cluster(app, "run-1", plan or plan_of(), (said if said is not None else []).append)


def test_temporary_problems_are_waited_out_until_the_cluster_is_stable(app):
    said = []

    reported = looked(app, said=said)

    assert reported.findings == []
    assert 20.0 + verify.STABLE_S - verify.PAUSE_S <= app.clock.now() < 30.0
    assert "leader" in said[-1]


def test_healthy_cluster_is_not_said_to_recover_before_its_next_heartbeats_are_due(app):
    cluster, said = app.read_client, []
    cluster.speaks, cluster.leads_after, cluster.ready_after = {"n1": 3.0, "n2": 10.0}, 2.0, 0.0

    looked(app, said=said)

    assert said == ["Checking the restored cluster"]


def test_remaining_problem_is_reported_after_the_timeout(app):
    app.read_client.speaks["n2"] = 1e9

    reported = looked(app)

    assert [each.check for each in reported.findings] == ["NodeSilent"]
    assert app.clock.now() >= verify.SETTLE_S


def test_skipped_node_is_not_waited_for(app):
    app.read_client.speaks["n2"] = 1e9

    reported = looked(app, plan_of(skipped_nodes=("n2",)))

    assert [each.check for each in reported.findings] == ["NodeDead"]
    assert app.clock.now() < 30.0


def test_inspection_waits_for_the_api(app):
    app.read_client.unread_until = 15.0

    assert looked(app).findings == []


def forbidden():
    raise ApiForbidden("this user may not list nodes", remedy="see docs/reference/rbac.md")


def test_api_that_stays_down_is_one_finding(app):
    app.read_client.unread_until = 1e9

    [only] = looked(app).findings

    assert only.check == "ApiUnread"
    assert "orchestrator resume run-1" in only.remedy


def test_forbidden_request_is_not_retried(app):
    app.read_client.nodes = forbidden

    [only] = looked(app).findings

    assert "may not" in only.text
    assert app.clock.now() < 10.0


def test_report_has_the_comparison_and_the_commands(app):
    states(app.read_client)
    apply(CompareStates(), app.read_client, compare_of())

    reported = looked(app)

    assert reported.lost == 1
    assert reported.diff == f"orchestrator etcd diff {OLD} prod-7 --from 's3://a b'"
    assert [(each.path, each.size_bytes) for each in reported.old_data] == [
        ("/var/lib/etcd.before-restore-1", 5000)
    ] * 2
    assert (reported.cleanup_command, reported.undo_command) == (
        "orchestrator etcd cleanup run-1",
        "orchestrator undo run-1",
    )


def test_no_diff_command_without_a_comparison(app):
    reported = looked(app)

    assert "comparison" in reported.unknown
    assert reported.diff == ""


def test_old_run_without_a_comparison_step_still_gets_a_report(app):
    plan = plan_of()
    older = replace(plan, waves=tuple(w for w in plan.waves if w.lanes[0].steps[0].action != "restore.compare"))

    assert "comparison" in looked(app, older).unknown


def test_unreachable_host_does_not_hide_the_others(app):
    app.read_client.unreachable = ("cp-2",)

    reported = looked(app)

    assert [(each.node, each.path is not None, each.why) for each in reported.old_data] == [
        ("cp-1", True, ""),
        ("cp-2", False, "cp-2: no connection"),
    ]


def test_cleanup_deletes_the_comparison(app):
    states(app.read_client)
    apply(CompareStates(), app.read_client, compare_of())
    plan = restore.cleanup("run-1", plan_of())

    verify.delete_comparison(app, plan)
    verify.delete_comparison(app, plan)

    assert not comparison_path(app.read_client, "restore-1").exists()
