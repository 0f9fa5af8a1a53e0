"""Preparing upgrades and rollbacks: what is checked and refused before a plan is built."""

from types import SimpleNamespace

import pytest

from orchestrator.cluster.connection import ConnectionSettings, DryRun
from orchestrator.cluster.facts import queries
from orchestrator.cluster.facts.kubeadm import STATIC_PODS
from orchestrator.cluster.facts.layout import LAYOUT
from orchestrator.commands.upgrade import prepare as upgrades
from orchestrator.commands.upgrade.options import TrialPhase, UpgradeOptions
from orchestrator.commands.upgrade.rollback import command as rollbacks
from orchestrator.commands.upgrade.summary import rollback_confirmation
from orchestrator.engine import runs
from orchestrator.engine.journal import Journal
from orchestrator.engine.plan import Lane, Plan, Wave
from orchestrator.errors import ApiForbidden, ApiThrottled, ApiUnreachable, BadUsage, HostUnreachable, Locked, Refused
from orchestrator.kube.versions import WorkerOrder
from orchestrator.maintenance.etcd.queries import ETCD_HOST, RESTORE_TOOL
from orchestrator.maintenance.kubeadm.edits.queries import RENDER
from orchestrator.maintenance.nodes.updates.options import HostOptions, RebootPolicy
from tests.fakes import apt_scripts, steps
from tests.fakes.apt_scripts import OFFERS
from tests.fakes.mentions import Mentions
from tests.fakes.refusals import refused_by
from tests.fakes.services import section
from tests.fakes.site import FakeSite, FakeSiteView
from tests.fakes.site_answers import without_restore_tool
from tests.fakes.site_machines import FakeErrand
from tests.fakes.time import FakeClock
from tests.fakes.world import FLAGS
from tests.scenario.maintenance.kubeadm.packages.test_locations import image, program, put

SERVER = "https://198.18.0.11:6443"


@pytest.fixture
def site(tmp_path):
    found = FakeSite(FakeClock(), tmp_path, planes=1, workers=2)
    found.add_applications()
    return found


@pytest.fixture
def said():
    return []


def application(site, *, dry_run=DryRun.CLIENT, held=None):
    def check_not_locked():
        if held:
            raise held

    reader = site.reader() if dry_run is not DryRun.NONE else site.writer()
    return SimpleNamespace(
        settings=ConnectionSettings(dry_run=dry_run),
        reader=reader,
        session=SimpleNamespace(server=SERVER, ca_sha256=""),
        machines=reader.machines,
        clock=site.clock,
        owner="ann@laptop",
        check_not_locked=check_not_locked,
    )


class Asking(FakeSiteView):
    """A reader with altered host output. `other` returns an error, an (old, new) replacement, or None."""

    def __init__(self, site, other):
        super().__init__(site)
        self._other = other

    def ask(self, node, query, *words, stdin=None):
        other = self._other(node, query)
        if isinstance(other, Exception):
            raise other
        answer = super().ask(node, query, *words, stdin=stdin)
        return answer.replace(*other) if other else answer


LOST = HostUnreachable("the connection broke", remedy="see that it is up")


def asking(site, other):
    app = application(site)
    app.reader = Asking(site, other)
    app.machines = app.reader.machines
    return app


def prepared(site, said=None, app=None, **wish):
    asked = {
        "name": "upgrade-1",
        "owner": "ann@laptop",
        "to": "1.37",
        "nodes": (),
        "accept": (),
        "strategy": "rolling",
        "workers": WorkerOrder.EACH_HOP,
        "max_unavailable": 1,
        "drain_params": FLAGS,
        "drain_timeout_s": 60.0,
        "pause_after": "",
    }
    lines = said if said is not None else []
    return upgrades.prepare(app or application(site), UpgradeOptions(**{**asked, **wish}), lines.append)


def back(site, node="cp-1", app=None):
    return rollbacks.prepare(
        app or application(site), node, flags=FLAGS, drain_timeout_s=60.0, say=lambda _: None
    )  # fmt: skip


def nodes_of(plan, action):
    return [step.node for step in plan.steps() if step.action == action]


# ---- upgrade --------------------------------------------------------------------------------------------------------


def test_plan_covers_all_nodes_control_plane_first(site, said):
    found = prepared(site, said)

    assert (str(found.facts.current), [str(h.to) for h in found.facts.hops]) == ("v1.36.3", ["v1.37.2"])
    assert nodes_of(found.plan, "kubeadm.upgrade") == ["cp-1", "node-1", "node-2"]
    assert found.blocking_findings == ()
    assert any("3 hosts" in line for line in said)


def test_default_target_is_the_next_minor_version(site):
    assert [str(h.to) for h in prepared(site, to="").facts.hops] == ["v1.37.2"]


def test_two_minors_are_two_hops(site):
    assert [str(h.to) for h in prepared(site, to="1.38").facts.hops] == ["v1.37.2", "v1.38.1"]


def test_nothing_to_do_without_a_newer_version(site):
    for machine in site.machines.values():
        machine.offers = {"1.36": ("1.36.3",)}

    found = prepared(site, to="")
    assert (found.facts.hops, list(found.plan.steps()), found.blocking_findings) == ((), [], ())


def test_host_clocks_are_compared_with_this_machines(site):
    site.machines["node-2"].ahead_s = 60.0

    assert [f.where for f in prepared(site).blocking_findings if f.check == "ClockSkew"] == ["node-2"]
    for machine in site.machines.values():
        machine.ahead_s = 60.0
    assert [f.where for f in prepared(site).blocking_findings if f.check == "ClockSkew"] == ["cluster"]


UNREAD = ("@@update 0\n", "@@update 0\n W: Failed to fetch http://x  Could not connect\n")


def test_unreachable_repository_is_not_mistaken_for_no_newer_version(site):
    for machine in site.machines.values():
        machine.offers = {"1.36": ("1.36.3",), "1.37": ("1.36.3",)}

    def unread(_, query):
        return UNREAD if query == OFFERS else None

    found = prepared(site, app=asking(site, unread), to="")
    assert found.facts.hops == ()
    assert {(f.check, f.where) for f in found.blocking_findings} == {("Repository", name) for name in site.machines}
    with pytest.raises(Refused, match=r"1\.37") as caught:
        prepared(site, app=asking(site, unread), to="1.37")
    assert any("Could not connect" in note for note in caught.value.__notes__)


def test_version_without_a_kubelet_package_is_not_available(site):
    for machine in site.machines.values():
        machine.lacks = {"kubelet"}

    assert prepared(site, to="").facts.hops == ()
    with pytest.raises(Refused, match=r"1\.37"):
        prepared(site)


def test_older_unselected_nodes_are_reported(site):
    for name in ("cp-1", "node-1"):
        machine = site.machines[name]
        machine.manifests = {n: v.replace("1.36.3", "1.37.2") for n, v in machine.manifests.items()}
        machine.components = dict(machine.manifests)
        for package in machine.packages.values():
            package.version = package.version.replace("1.36.3", "1.37.2")
        machine.running = "1.37.2"
        site.change_node(name, kubelet_version="v1.37.2")

    found = prepared(site, nodes=("cp-1", "node-1"))

    assert (found.facts.hops, found.blocking_findings, found.facts.behind) == ((), (), ("node-2 (v1.36.3)",))


def test_single_node_with_an_old_kubelet_is_upgraded(tmp_path):
    site = FakeSite(FakeClock(), tmp_path, planes=1, workers=0)
    machine = site.machines["cp-1"]
    machine.manifests = {name: version.replace("1.36.3", "1.37.2") for name, version in machine.manifests.items()}
    machine.components = dict(machine.manifests)
    site.kubernetes = machine.packages["kubeadm"].version = "1.37.2"

    assert [str(h.to) for h in prepared(site).facts.hops] == ["v1.37.2"]


@pytest.mark.parametrize(
    ("wish", "error", "words"),
    [
        ({"to": "1.35"}, Refused, "downgrade"),
        ({"to": "1.36.1"}, Refused, "1.36.1"),
        ({"to": "1.39"}, Refused, "1.39"),
        ({"to": "tomorrow"}, BadUsage, 'invalid --to "tomorrow"'),
        ({"nodes": ("node-9",)}, BadUsage, "node-9"),
    ],
)
def test_invalid_target_or_node_is_refused(site, wish, error, words):
    with pytest.raises(error, match=words):
        prepared(site, **wish)


def test_a_downgrade_is_refused_with_the_source_of_its_rule(site):
    with pytest.raises(Refused) as caught:
        prepared(site, to="1.35")
    assert "https://kubernetes.io/docs/tasks/administer-cluster/kubeadm/kubeadm-upgrade/" in caught.value.remedy


def test_locked_cluster_is_refused_immediately(site):
    held = Locked("bob holds it", remedy="wait")

    with pytest.raises(Locked, match="bob"):
        prepared(site, app=application(site, dry_run=DryRun.NONE, held=held))
    prepared(site, app=application(site, dry_run=DryRun.CLIENT, held=held))  # looking is free


def test_a_managed_cluster_is_refused_with_its_own_command(site):
    site.change_node("node-1", kubelet_version="v1.36.3-gke.1000")

    with pytest.raises(Refused, match="kubeadm") as caught:
        prepared(site)
    assert "gcloud" in caught.value.remedy


def test_reboot_readiness_blocks_only_an_upgrade_that_reboots(site):
    site.machines["node-1"].readiness = ("@@services\n Id=kubelet.service\n UnitFileState=disabled\n", float("inf"))
    hosts = HostOptions(policy=RebootPolicy.ALWAYS, is_local=lambda _: False)

    found = [prepared(site).findings, prepared(site, host_updates=hosts).findings]

    severities = [[(f.where, f.severity.value) for f in each if f.check == "NotEnabled"] for each in found]
    assert severities == [[("node-1", "warning")], [("node-1", "error")]]


def test_upgrade_waits_for_a_package_lock_before_its_checks(site, said):
    locked_s = 60.0
    site.machines["node-1"].readiness = ("@@lock /var/lib/dpkg/lock 812\n apt-get\n", site.clock.wall() + locked_s)
    began = site.clock.wall()

    found = prepared(site, said, application(site, dry_run=DryRun.NONE)).findings

    assert [finding for finding in found if finding.check == "PackageLock"] == []
    assert Mentions("node-1", "812", "/var/lib/dpkg/lock") in said
    assert site.clock.wall() - began >= locked_s


def test_unreachable_worker_is_a_finding_and_the_others_are_checked(site):
    site.machines["node-2"].cut = True
    site.machines["node-1"].offers = {"1.36": ("1.36.3",)}

    found = prepared(site)

    [unknown] = [f for f in found.blocking_findings if f.check == "HostUnknown"]
    assert unknown.where == "node-2"
    assert "--skip-node node-2" in unknown.remedy
    [lacking] = [f for f in found.blocking_findings if f.check == "PackageVersion"]
    assert "node-1" in lacking.text


def test_unreachable_worker_does_not_block_other_nodes(site):
    site.machines["node-2"].cut = True

    found = prepared(site, nodes=("cp-1", "node-1"))

    assert found.blocking_findings == ()
    assert [f.where for f in found.findings if f.check == "HostUnknown"] == ["node-2"]
    assert set(found.plan.nodes()) == {"cp-1", "node-1"}


def test_a_control_plane_that_cannot_be_reached_is_a_finding(tmp_path):
    site = FakeSite(FakeClock(), tmp_path, planes=3, workers=1)
    site.machines["cp-3"].cut = True

    found = prepared(site, nodes=("cp-1",))

    assert [f.where for f in found.blocking_findings if f.check == "HostUnknown"] == ["cp-3"]
    assert {
        step.params.control_planes[-1] for step in found.plan.steps() if getattr(step.params, "control_planes", None)
    } == {"cp-3"}


@pytest.mark.parametrize("nodes", [("node-2",), ("node-1", "node-2")])
def test_error_if_all_selected_nodes_are_unreachable(site, nodes):
    for name in nodes:
        site.machines[name].cut = True

    with pytest.raises(HostUnreachable) as caught:
        prepared(site, nodes=nodes)
    assert len(getattr(caught.value, "__notes__", ())) == len(nodes) - 1


def test_error_if_the_control_plane_is_unreachable(site):
    with pytest.raises(HostUnreachable):
        prepared(site, app=asking(site, lambda node, _: LOST if node == "cp-1" else None))


def test_host_lost_during_the_checks_is_a_finding(site):
    later = (("node-2", OFFERS), ("cp-1", queries.API))

    found = prepared(site, app=asking(site, lambda *asked: LOST if asked in later else None))

    checks = {f.check: f for f in found.blocking_findings}
    assert {"Repository", "ApiServer"} <= set(checks)
    assert "the connection broke" in checks["Repository"].text


def test_a_host_that_is_lost_during_kubeadms_checks_is_a_finding(site):
    found = prepared(site, app=asking(site, lambda _, query: LOST if query == apt_scripts.PREFLIGHT else None))

    assert {f.where for f in found.blocking_findings if f.check == "KubeadmPreflight"} == {"cp-1", "node-1", "node-2"}


def test_manually_moved_etcd_data_blocks_the_upgrade(site):
    site.machines["cp-1"].data_dir = "/var/lib/etcd-from-backup"
    site.machines["cp-1"].written["/var/lib/etcd"] = "2026-12-01 08:00 UTC"

    refused = prepared(site, accept=("EtcdData",)).blocking_findings

    assert [f.check for f in refused if "2026-12-01 08:00 UTC" in f.text] == ["EtcdData"]


@pytest.mark.parametrize("other", [LOST, ("@@manifest", "@@failed")])
def test_manifests_that_cannot_be_compared_are_a_finding(site, other):
    found = prepared(site, app=asking(site, lambda _, query: other if query is RENDER else None))

    assert [(f.check, f.where) for f in found.blocking_findings] == [("ManifestsNotCompared", "cp-1")]


def test_each_api_server_is_asked_for_the_deprecated_apis_that_clients_use(tmp_path):
    site = FakeSite(FakeClock(), tmp_path, planes=3, workers=1)
    labels = 'group="batch",version="v1",resource="cronjobs",removed_release="1.40"'
    site.machines["cp-3"].requested = [f"apiserver_requested_deprecated_apis{{{labels}}} 1"]

    found = prepared(
        site, app=asking(site, lambda *asked: LOST if asked == ("cp-2", queries.DEPRECATED_API_REQUESTS) else None)
    )

    assert ["batch/v1/cronjobs" in f.text for f in found.findings if f.check == "DeprecatedApis"] == [True]


def test_a_host_without_packages_needs_files_or_is_left_out(site):
    def plain(node, _):
        return ("@@boot", "@@install-method files\n@@boot") if node == "node-2" else None

    assert prepared(site, app=asking(site, plain), nodes=("cp-1", "node-1")).blocking_findings == ()
    with pytest.raises(Refused, match="node-2") as refused:
        prepared(site, app=asking(site, plain))
    assert "--files" in refused.value.remedy
    assert "--skip-node" in refused.value.remedy


def test_a_trial_gives_workers_the_image_of_kubeadms_test_job(site, tmp_path):
    def plain(node, query):
        if query.name == "preflight":
            return HostUnreachable("the simulated hosts cannot run a kubeadm from files", remedy="")
        return ("@@boot", "@@install-method files\n@@boot") if node == "node-2" else None

    release = tmp_path / "files/v1.37.2/bin/linux/amd64"
    for name in ("kubeadm", "kubectl", "kubelet"):
        put(release / name, program(name))
    put(release / "pause.tar", image("example.org/pause:3.11"))

    found = prepared(site, app=asking(site, plain), files=(str(tmp_path / "files"),), trial_phase=TrialPhase.BEGIN)

    [staged] = [step.params for step in found.plan.steps() if step.node != "cp-1"]
    assert (staged.programs, [each.names for each in staged.images]) == ((), [{"example.org/pause:3.11"}])


def test_version_missing_on_one_node_is_a_finding(site):
    site.machines["node-2"].offers = {"1.36": ("1.36.3",)}

    found = prepared(site)
    [lacking] = [f for f in found.blocking_findings if f.check == "PackageVersion"]
    assert "node-2" in lacking.text
    assert "node-1" not in lacking.text


def test_only_some_nodes_are_upgraded_when_only_they_are_named(site):
    found = prepared(site, nodes=("cp-1",))

    assert set(found.plan.nodes()) == {"cp-1"}


def test_all_at_once_drains_all_workers_together_and_ignores_pdbs(site):
    found = prepared(site, strategy="all-at-once")

    [wave] = [w for w in found.plan.waves if any(s.action == "kubelet.upgrade" for s in w.lanes[0].steps)][1:]
    assert {lane.node for lane in wave.lanes} == {"node-1", "node-2"}
    drains = [s for s in found.plan.steps() if s.action == "node.drain" and s.node != "cp-1"]
    assert all(step.params.disable_eviction for step in drains)


def test_pods_that_block_a_drain_cannot_be_accepted(site):
    site.add_pod("default", "bare", "node-1")

    found = prepared(site, accept=("PodsRefused",))

    [refused] = found.blocking_findings
    assert (refused.check, refused.where, refused.remedy) == ("PodsRefused", "node-1", Mentions("--force"))


def test_pods_are_checked_with_the_plans_drain_options(site):
    site.add_budget("default", "web-too", max_unavailable=1, app="web")

    assert {f.check for f in prepared(site).blocking_findings} == {"PodsRefused"}
    found = prepared(site, strategy="all-at-once")
    assert found.blocking_findings == ()
    assert "ReplicaSet default/web" in next(f.text for f in found.findings if f.check == "AllAtOnce")


def test_accepted_checks_are_passed_to_kubeadm(site):
    found = prepared(site, accept=("SystemVerification",))

    assert {tuple(s.params.accept) for s in found.plan.steps() if s.action == "kubeadm.upgrade"} == {
        ("SystemVerification",)
    }


def test_system_verification_is_ignored_only_on_nodes_that_are_containers(site):
    failed = "@@preflight 1\n [ERROR SystemVerification]: failed to parse kernel config\n"
    for machine in site.machines.values():
        machine.answers[apt_scripts.PREFLIGHT] = lambda: failed
    for name in ("cp-1", "node-1"):
        site.machines[name].answers[LAYOUT] = lambda: "@@container\n docker\n"

    found = prepared(site)

    assert [(f.check, f.where) for f in found.blocking_findings] == [("SystemVerification", "node-2")]
    assert {s.node: s.params.accept for s in found.plan.steps() if s.action == "kubeadm.upgrade"} == {
        "cp-1": ("SystemVerification",),
        "node-1": ("SystemVerification",),
        "node-2": (),
    }


@pytest.mark.parametrize(("down_s", "failing"), [(3600, ["cluster", "cp-1"]), (5, [])])
def test_later_health_checks_run_before_anything_changes(site, down_s, failing):
    site.machines["cp-1"].gone(["kube-scheduler"], -12, 12 + down_s)

    assert [f.where for f in prepared(site).blocking_findings if f.check == "HealthCheck"] == failing


def test_endpoint_that_a_control_plane_node_cannot_reach_is_found_in_the_plan(site):
    site.breaks["endpoint"] = 1000

    assert [(f.check, f.where) for f in prepared(site).blocking_findings] == [("HealthCheck", "cp-1")]


def test_etcd_leader_comes_last(tmp_path):
    site = FakeSite(FakeClock(), tmp_path, planes=3, workers=1)
    site.leader = "cp-2"

    assert nodes_of(prepared(site).plan, "kubeadm.upgrade")[:3] == ["cp-1", "cp-3", "cp-2"]


def test_no_snapshot_is_planned_for_external_etcd(site):
    assert nodes_of(prepared(site).plan, "etcd.snapshot") == ["cp-1"]
    site.use_external_etcd("https://etcd-1:2379")

    found = prepared(site)

    assert nodes_of(found.plan, "etcd.snapshot") == []
    assert "ExternalEtcd" in [f.check for f in found.findings]


# ---- rollback -------------------------------------------------------------------------------------------------------


def upgraded(site, name, *, etcd="3.7.0-0", kept=True, data=True):
    """A control plane after `kubeadm upgrade`, with kubeadm's backups."""
    machine = site.machines[name]
    old = dict(machine.manifests)
    machine.manifests = {n: "1.37.2" if n != "etcd" else etcd for n in old}
    machine.components = dict(machine.manifests)
    machine.packages["kubeadm"].version = "1.37.2"
    machine.kept = [("2026-11-24-10-00-00", old, data)] if kept else []
    return machine


def test_rollback_refuses_a_stale_data_directory(site):
    upgraded(site, "cp-1", etcd="3.6.8-0")
    site.machines["cp-1"].data_dir = "/var/lib/etcd-from-backup"

    with refused_by("DataDirChanged", match="/var/lib/etcd-from-backup"):
        back(site)


def test_rollback_uses_kubeadms_backups(site):
    upgraded(site, "cp-1", etcd="3.6.8-0")

    found = back(site)
    assert (str(found.to), found.losses) == ("v1.36.3", ())
    [step] = [s for s in found.plan.steps() if s.action == "kubeadm.rollback"]
    kept = "/etc/kubernetes/tmp/kubeadm-backup-manifests-2026-11-24-10-00-00"
    assert step.params.manifests == tuple(f"{kept}/{name}.yaml" for name in STATIC_PODS)


def test_stray_manifest_blocks_upgrade_and_rollback(site):
    copy = "/etc/kubernetes/manifests/etcd.yaml.backup"
    site.machines["cp-1"].files[copy] = b""

    forward = prepared(site)
    upgraded(site, "cp-1")
    with pytest.raises(Refused) as refused:
        back(site)

    assert [finding.check for finding in forward.blocking_findings] == ["StrayManifest"]
    assert copy in str(refused.value)
    assert f"mv {copy} /etc/kubernetes/" in refused.value.remedy


@pytest.mark.parametrize(("image", "pulls"), [("registry.k8s.io/pause:3.10", True), (None, False)])
def test_deleted_images_are_pulled_before_a_rollback_drains(site, image, pulls):
    upgraded(site, "cp-1")
    site.machines["cp-1"].images = (image,) if image else ()

    actions = [step.action for step in back(site).plan.steps()]

    assert ("packages.prefetch" in actions[: actions.index("node.cordon")]) is pulls


def test_rollback_of_a_single_etcd_member_reports_the_data_loss(site):
    upgraded(site, "cp-1")

    found = back(site)
    changes, pods = found.losses
    assert "2026-11-24-10-00-00" in changes
    assert "pods" in pods
    assert "/var/lib/etcd on cp-1" in rollback_confirmation(found, "prod", ())
    [step] = [s for s in found.plan.steps() if s.action == "kubeadm.rollback"]
    assert step.params.etcd_data_copy.endswith("2026-11-24-10-00-00/etcd")


def test_rollback_refuses_a_data_directory_with_other_contents(site):
    upgraded(site, "cp-1")
    answer = section("entries", text="ca.key") + site.reader().ask("cp-1", ETCD_HOST).replace("\n member\n", "\n")
    site.machines["cp-1"].answers[ETCD_HOST] = lambda: answer
    site.pass_time(60)

    with pytest.raises(Refused, match=r"ca\.key"):
        back(site)


def test_rollback_uses_the_data_from_the_first_of_two_kubeadm_runs(site):
    """It was interrupted once, so the second attempt copied data of the new etcd."""
    machine = upgraded(site, "cp-1")
    old = machine.kept[0][1]
    first, second = ("etcd", "kube-apiserver"), ("kube-controller-manager", "kube-scheduler")
    machine.kept = [
        ("2026-11-24-10-05-00", {name: old[name] for name in second}, True),
        ("2026-11-24-10-00-00", {name: old[name] for name in first}, True),
    ]

    found = back(site)
    [step] = [s for s in found.plan.steps() if s.action == "kubeadm.rollback"]
    assert step.params.etcd_data_copy.endswith("2026-11-24-10-00-00/etcd")
    assert step.params.etcd_version == "v3.6.8"
    assert [path.rpartition("manifests-2026-11-24-")[2] for path in step.params.manifests] == [
        *(f"10-00-00/{name}.yaml" for name in first),
        *(f"10-05-00/{name}.yaml" for name in second),
    ]


def test_etcd_upgraded_alone_is_kept_if_its_rollback_would_lose_data(site):
    machine = site.machines["cp-1"]
    machine.packages["kubeadm"].version = "1.37.2"
    machine.manifests["etcd"] = machine.components["etcd"] = "3.7.0-0"
    machine.kept = [("2026-11-24-10-00-00", {"etcd": "3.6.8-0"}, True)]

    found = back(site)

    assert (found.losses, nodes_of(found.plan, "kubeadm.rollback")) == ((), [])


def test_etcd_upgraded_alone_is_rolled_back_if_it_can_keep_its_data(tmp_path):
    site = FakeSite(FakeClock(), tmp_path, planes=3, workers=1)
    machine = site.machines["cp-1"]
    machine.packages["kubeadm"].version = "1.37.2"
    machine.manifests["etcd"] = machine.components["etcd"] = "3.7.0-0"
    machine.kept = [("2026-11-24-10-00-00", {"etcd": "3.6.8-0"}, True)]

    found = back(site)

    [step] = [s for s in found.plan.steps() if s.action == "kubeadm.rollback"]
    assert (found.losses, step.params.etcd_data_copy, step.params.etcd_version) == ((), "", "v3.6.8")
    assert [path.rpartition("/")[2] for path in step.params.manifests] == ["etcd.yaml"]


def test_rollback_is_refused_without_a_backup_of_the_data(site):
    upgraded(site, "cp-1", data=False)

    with refused_by("EtcdDowngrade", match=r"etcd v3\.6\.8"):
        back(site)


def test_rollback_with_the_old_data_needs_a_restore_tool_for_the_old_etcd(site):
    upgraded(site, "cp-1")
    site.machines["cp-1"].answers[RESTORE_TOOL] = lambda: without_restore_tool("3.6.4-0")

    with pytest.raises(Refused, match="etcdutl"):
        back(site)


def test_newer_kubelet_blocks_the_rollback(site):
    upgraded(site, "cp-1")
    site.change_node("node-1", kubelet_version="v1.37.2")

    with refused_by("RollbackSkew", match=r"node-1 \(v1.37.2\)"):
        back(site)


def test_only_packages_are_downgraded_if_kubeadm_restored_the_manifests(site):
    site.machines["cp-1"].packages["kubeadm"].version = "1.37.2"

    found = back(site)
    assert nodes_of(found.plan, "kubeadm.rollback") == []
    assert nodes_of(found.plan, "packages.downgrade") == ["cp-1", "cp-1"]


@pytest.mark.parametrize(("node", "error"), [("node-1", BadUsage), ("nobody", BadUsage), ("cp-1", Refused)])
def test_node_that_was_never_upgraded_cannot_be_rolled_back(site, node, error):
    with pytest.raises(error):
        back(site, node)


def test_locked_cluster_refuses_a_rollback(site):
    upgraded(site, "cp-1")

    with pytest.raises(Locked):
        back(site, app=application(site, dry_run=DryRun.NONE, held=Locked("bob holds it", remedy="wait")))


# ---- rollback without the API ---------------------------------------------------------------------------------------


NOW = FakeClock().wall()
PLACES = {"cp-1": ("198.18.0.11", "kind://docker/k/cp-1"), "node-1": ("198.18.0.12", ""), "node-2": ("198.18.0.13", "")}


@pytest.fixture
def upgrading(tmp_path, monkeypatch, site):
    """An upgrade from here that got as far as its only control plane, whose API server does not come back."""
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / "state"))
    upgraded(site, "cp-1")
    del site.machines["cp-1"].components["kube-apiserver"]

    def begun(name="upgrade-1", planes=("cp-1",), server=SERVER, at=NOW, kind="upgrade", *, under_way=True, **meta):
        step = steps.step("kubeadm.upgrade", step_id="kubeadm", control_planes=planes)
        plan = Plan(kind, "upgrade to v1.37.2", (Wave((Lane("cp-1", (step,)),)),))
        noted = {"server": server, "hosts": PLACES, "kubeconfig": ["/there.conf"], "context": "there", **meta}
        journal = Journal.create(runs.directory(name), name, plan, meta=noted, wall=lambda: at)
        if under_way:
            journal.started("kubeadm", {})
        return journal

    return begun


def silent(site):
    """Its etcd answers nobody."""
    del site.machines["cp-1"].components["etcd"]


def goes_back(site, said=None, app=None):
    lines = said if said is not None else []
    return rollbacks.prepare(
        app or application(site), "cp-1", flags=FLAGS, drain_timeout_s=60.0, say=lines.append
    )  # fmt: skip


def test_only_control_plane_node_is_rolled_back_without_the_api(site, upgrading, said):
    upgrading(ssh=True).close()
    app = application(site)

    found = goes_back(site, said, app)

    actions = [step.action for step in found.plan.steps()]
    assert [action for action in actions if action.startswith("node.")] == []
    assert all(step.params.without_api for step in found.plan.steps())
    assert {"etcd.snapshot", "kubeadm.rollback", "cluster.gate"} <= {*actions}
    assert Mentions("upgrade-1", "cp-1, node-1, node-2") in said
    assert app.settings.ssh
    assert app.machines.locations() == PLACES


def test_unreachable_lock_does_not_block_that_rollback(site, upgrading):
    upgrading().close()
    held = ApiUnreachable("no answer", remedy="see to it")

    found = goes_back(site, app=application(site, dry_run=DryRun.NONE, held=held))

    assert nodes_of(found.plan, "kubeadm.rollback") == ["cp-1"]


def test_latest_upgrade_of_the_same_cluster_supplies_the_nodes(site, upgrading):
    upgrading("upgrade-1", at=NOW - 30).close()
    upgrading("upgrade-2", planes=("cp-1", "cp-2"), at=NOW - 20).close()
    upgrading("restore-1", kind="restore", at=NOW - 10).close()
    upgrading("upgrade-3", server="https://elsewhere:6443", at=NOW).close()

    with pytest.raises(ApiUnreachable) as caught:
        goes_back(site)

    assert "cp-2" in caught.value.__notes__[0]


@pytest.mark.parametrize(
    ("node", "planes", "server", "note"),
    [
        ("node-9", ("cp-1",), SERVER, "node-9"),
        (
            "cp-1",
            ("cp-1",),
            "https://there:6443",
            "https://there:6443",
        ),
        ("node-1", ("cp-1",), SERVER, "node-1"),
        ("cp-1", ("cp-1", "cp-2", "cp-3"), SERVER, "cp-2, cp-3"),
    ],
)
def test_rollback_without_the_api_requires_a_single_known_control_plane_node(
    site, upgrading, node, planes, server, note
):
    upgrading(planes=planes, server=server).close()

    with pytest.raises(ApiUnreachable) as caught:
        back(site, node)

    assert note in caught.value.__notes__[0]


def test_api_server_that_responds_locally_does_not_count_as_down(site, upgrading):
    upgrading().close()
    site.machines["cp-1"].components["kube-apiserver"] = "1.37.2"
    app = application(site, dry_run=DryRun.NONE, held=ApiUnreachable("no way there", remedy="see to it"))

    with pytest.raises(ApiUnreachable) as caught:
        goes_back(site, app=app)

    assert "cp-1" in caught.value.__notes__[0]


@pytest.mark.parametrize(
    "err",
    [
        ApiForbidden("may not read leases", remedy="ask for the right", status=403),
        ApiThrottled("too many requests", remedy="wait", status=429),
    ],
)
def test_api_error_response_does_not_count_as_down(site, upgrading, err):
    upgrading().close()

    with pytest.raises(type(err)):
        goes_back(site, app=application(site, dry_run=DryRun.NONE, held=err))


def test_other_etcd_members_block_a_rollback_without_the_api(tmp_path, upgrading):
    three = FakeSite(FakeClock(), tmp_path / "three", planes=3, workers=2)
    upgraded(three, "cp-1")
    for machine in three.planes():
        del machine.components["kube-apiserver"]
    upgrading().close()

    with refused_by("OtherEtcdMembers", match="3 etcd members"):
        goes_back(three)


def test_unresponsive_etcd_is_rolled_back_during_an_unfinished_upgrade(site, upgrading):
    silent(site)
    upgrading().close()

    found = goes_back(site)

    [step] = [s for s in found.plan.steps() if s.action == "kubeadm.rollback"]
    assert step.params.etcd_data_copy.endswith("2026-11-24-10-00-00/etcd")
    assert nodes_of(found.plan, "etcd.snapshot") == []


@pytest.mark.parametrize("why", ["ended", "long ago", "not begun there"])
def test_unresponsive_etcd_blocks_a_rollback_without_an_unfinished_upgrade(site, upgrading, why):
    silent(site)
    with upgrading(at=NOW - (100_000.0 if why == "long ago" else 0.0), under_way=why != "not begun there") as journal:
        if why == "ended":
            journal.mark("ended")

    with refused_by("OtherEtcdMembers", match="upgrade-1"):
        goes_back(site)


def test_node_with_an_interrupted_rollback_is_not_mistaken_for_a_worker(site, upgrading):
    """It had set aside the manifests of the API server and etcd."""
    silent(site)
    for name in ("kube-apiserver", "etcd"):
        del site.machines["cp-1"].manifests[name]
    upgrading().close()

    found = goes_back(site)

    [step] = [s for s in found.plan.steps() if s.action == "kubeadm.rollback"]
    assert step.params.etcd_data_copy.endswith("2026-11-24-10-00-00/etcd")
    assert [path.rpartition("/")[2] for path in step.params.manifests] == [f"{name}.yaml" for name in STATIC_PODS]


@pytest.mark.parametrize("name", ["upgrade-1", "upgrade-0"])
def test_active_run_blocks_a_rollback_without_the_api(site, upgrading, name):
    upgrading().close()
    busy = runs.directory(name)

    with Journal.open(busy) if name == "upgrade-1" else upgrading(name, at=NOW - 40), pytest.raises(Locked) as caught:
        goes_back(site)

    assert name in str(caught.value)


@pytest.mark.parametrize("away", [True, False])
def test_running_kubeadm_blocks_a_rollback(site, upgrading, away):
    upgrading().close()
    if not away:
        site.machines["cp-1"].components["kube-apiserver"] = "1.37.2"
    site.machines["cp-1"].errands["a"] = FakeErrand(("kubeadm", "upgrade", "apply"))

    with pytest.raises(Refused, match=r"kubeadm .*77"):
        goes_back(site)


@pytest.mark.parametrize("which", ["running", "installed"])
def test_without_the_api_kubelet_versions_come_from_the_hosts(site, upgrading, which):
    upgrading().close()
    if which == "running":
        site.machines["node-2"].running = "1.37.2"
    else:
        site.machines["node-2"].packages["kubelet"].version = "1.37.2"

    with refused_by("RollbackSkew", match=r"node-2 \(v1.37.2\)"):
        goes_back(site)


def test_unreachable_host_is_a_warning_without_the_api(site, upgrading, said):
    upgrading().close()

    goes_back(site, said, asking(site, lambda node, _: LOST if node == "node-2" else None))

    assert Mentions("warning", "node-2", "v1.36.3") in said


def test_old_data_is_not_restored_on_one_of_several_nodes_if_the_members_are_unknown(tmp_path):
    site = FakeSite(FakeClock(), tmp_path, planes=3, workers=1)
    for machine in site.planes():
        upgraded(site, machine.name)
        machine.faults["etcd"] = "mute"

    with refused_by("OtherEtcdMembers", match="cannot list etcd's members"):
        back(site)
