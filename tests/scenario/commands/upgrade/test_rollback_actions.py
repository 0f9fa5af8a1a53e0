"""The actions of a rollback: what each one detects, and what it runs on the host."""

from types import SimpleNamespace

import pytest

from orchestrator.cluster.client import FRESH_S
from orchestrator.cluster.protocols import JobStatus
from orchestrator.commands.upgrade.rollback.steps import (
    DowngradePackages,
    ReinstateStaticPods,
    RestoreKubeadmSettings,
    RollBackStaticPods,
)
from orchestrator.engine.actions import StepContext
from orchestrator.engine.host import Completed
from orchestrator.engine.plan import Blocked, Done, History, Needed
from orchestrator.errors import CommandFailed, Refused
from tests.fakes.apt_scripts import DOWNGRADE
from tests.fakes.mentions import Mentions
from tests.fakes.site import FakeSite
from tests.fakes.site_machines import FakePackage
from tests.fakes.steps import step, stored
from tests.fakes.time import FakeClock

OLD = "v1.36.3"
BACK = {
    "plan": "back-1",
    "version": OLD,
    "manifests": ["/etc/kubernetes/tmp/kubeadm-backup-manifests-1/kube-apiserver.yaml"],
    "data": "",
    "etcd": "",
    "control_planes": ["cp-1"],
}


class RecordingWriter:
    """Reads a cluster in memory, and writes down what a host is asked to do instead of doing it."""

    def __init__(self, site, *, rc=0):
        self._reader = site.reader()
        self._rc = rc
        self.done = []
        self.ran = JobStatus("absent")

    def ask(self, node, query, *words):
        return self._reader.ask(node, query, *words)

    def job_status(self, node, errand):
        return self.ran

    def kubeadm_configuration(self):
        return self._reader.kubeadm_configuration()

    def layout(self, node):
        return self._reader.layout(node)

    def ping_api(self):
        self._reader.ping_api()

    def host(self, node):
        def run(argv, *, stdin=b"", **how):
            del how
            self.stdin = stdin.decode()
            return self._note(node, argv)

        return SimpleNamespace(name=node, run=run)

    def run_to_completion(
        self,
        node,
        argv,
        errand,
        *,
        timeout_s,
        restart=False,
        on_line=None,
        on_unreachable=None,
        report_earlier_failure=False,
    ):
        del errand, timeout_s, restart, on_line, on_unreachable
        return self._note(node, argv)

    def _note(self, node, argv):
        self.done.append((node, list(argv)))
        return Completed(tuple(argv), self._rc, b"", b"no room" if self._rc else b"", 0.1)


@pytest.fixture
def site(tmp_path):
    return FakeSite(FakeClock(), tmp_path)


def upgraded(site):
    machine = site.machines["cp-1"]
    machine.manifests = {name: "3.7.0-0" if name == "etcd" else "1.37.2" for name in machine.manifests}
    machine.components = dict(machine.manifests)
    machine.packages = {name: FakePackage("1.37.2") for name in machine.packages}
    machine.running = "1.37.2"
    return machine


def carried_out(doing, writer, it, before=None):
    now = doing.probe(writer, it)
    clock = FakeClock()
    run = StepContext("run-1", it, None, clock, lambda *_, **__: None, lambda: None, before or stored(now))
    doing.apply(writer, it, now, run)
    return writer.done


# ---- static pods ----------------------------------------------------------------------------------------------------


def test_rollback_is_done_when_manifests_and_processes_are_old(site):
    writer, it = RecordingWriter(site), step("kubeadm.rollback", **BACK)

    assert isinstance(RollBackStaticPods().decide(RollBackStaticPods().probe(writer, it), it, History()), Done)
    upgraded(site)
    site.pass_time(FRESH_S)
    found = RollBackStaticPods().decide(RollBackStaticPods().probe(writer, it), it, History())
    assert isinstance(found, Needed)
    assert "kube-apiserver v1.37.2" in found.why


def test_old_manifest_without_its_process_is_not_done(site):
    machine = upgraded(site)
    machine.manifests = {name: "3.6.8-0" if name == "etcd" else "1.36.3" for name in machine.manifests}
    writer, it = RecordingWriter(site), step("kubeadm.rollback", **BACK)

    assert isinstance(RollBackStaticPods().decide(RollBackStaticPods().probe(writer, it), it, History()), Needed)


@pytest.mark.parametrize(
    ("running", "job_state", "decision"),
    [("3.6.9", "ended", Done), ("3.6.9", "running", Needed), ("3.7.0", "ended", Needed)],
)
def test_restarted_etcd_may_have_a_newer_patch_than_its_tag(site, running, job_state, decision):
    site.machines["cp-1"].components["etcd"] = running
    writer, it = RecordingWriter(site), step("kubeadm.rollback", **{**BACK, "etcd": "v3.6.8-0"})
    writer.ran = JobStatus(job_state, rc=0)

    assert isinstance(RollBackStaticPods().decide(RollBackStaticPods().probe(writer, it), it, History()), decision)


def test_data_is_restored_once_even_if_the_static_pods_are_already_old(site):
    writer, it = RecordingWriter(site), step("kubeadm.rollback", **{**BACK, "data": "/etc/kubernetes/tmp/copy/etcd"})

    before = RollBackStaticPods().decide(RollBackStaticPods().probe(writer, it), it, History())
    writer.ran = JobStatus("ended", 0)
    assert isinstance(before, Needed)
    assert "/etc/kubernetes/tmp/copy/etcd" in before.why
    assert isinstance(RollBackStaticPods().decide(RollBackStaticPods().probe(writer, it), it, History()), Done)


def test_script_gets_the_backups_to_restore(site):
    upgraded(site)

    [(node, argv)] = carried_out(RollBackStaticPods(), RecordingWriter(site), step("kubeadm.rollback", **BACK))
    assert (node, argv[-3:]) == ("cp-1", ["", "back-1", *BACK["manifests"]])


def test_run_from_an_earlier_release_passes_a_directory(site):
    upgraded(site)
    before = {name: value for name, value in BACK.items() if name not in ("manifests", "etcd")}

    [(_, argv)] = carried_out(
        RollBackStaticPods(), RecordingWriter(site), step("kubeadm.rollback", **before, backup="/kept/1")
    )

    assert argv[-3:] == ["", "back-1", "/kept/1"]


def test_wrong_version_after_the_restore_blocks_immediately(site):
    """One was kept nowhere: waiting does not bring it."""
    machine, writer, it = upgraded(site), RecordingWriter(site), step("kubeadm.rollback", **BACK)
    writer.ran = JobStatus("ended", 0)
    machine.manifests |= {"kube-scheduler": "1.36.3", "kube-controller-manager": "1.36.3"}

    found = RollBackStaticPods().decide(RollBackStaticPods().probe(writer, it), it, History())

    assert isinstance(found, Blocked)
    assert found.why == Mentions("kube-apiserver", OLD)
    assert "kube-scheduler" not in found.why


def test_rollback_of_only_etcd_waits_for_it(site):
    machine, writer = site.machines["cp-1"], RecordingWriter(site)
    it = step("kubeadm.rollback", **{**BACK, "etcd": "v3.6.8"})
    machine.manifests["etcd"] = machine.components["etcd"] = "3.7.0-0"

    assert RollBackStaticPods().decide(RollBackStaticPods().probe(writer, it), it, History()) == Needed(
        Mentions("etcd", "v3.7.0", "v1.36.3")
    )
    writer.ran, machine.manifests["etcd"] = JobStatus("ended", 0), "3.6.8-0"
    site.pass_time(FRESH_S)
    assert isinstance(RollBackStaticPods().decide(RollBackStaticPods().probe(writer, it), it, History()), Needed)
    machine.components["etcd"] = "3.6.8-0"
    site.pass_time(FRESH_S)
    assert isinstance(RollBackStaticPods().decide(RollBackStaticPods().probe(writer, it), it, History()), Done)


PLANES = ["cp-1", "cp-2", "cp-3"]
KUBELET = {"plan": "back-1", "version": OLD, "packages": ["kubelet", "kubectl"], "control_planes": PLANES}


@pytest.fixture
def lost(tmp_path):
    """Three members, of which one is lost; the first control plane was upgraded."""
    site = FakeSite(FakeClock(), tmp_path, planes=3)
    upgraded(site)
    site.machines["cp-3"].gone(["etcd"], 0.0, 600.0)
    return site


@pytest.mark.parametrize(
    ("doing", "action", "params"),
    [
        (RollBackStaticPods(), "kubeadm.rollback", {**BACK, "control_planes": PLANES, "etcd": "v3.6.8"}),
        (ReinstateStaticPods(), "kubeadm.reinstate", {"control_planes": PLANES, "before": {"etcd": "v3.7.1"}}),
        (DowngradePackages(), "packages.downgrade", KUBELET),
    ],
)
def test_etcd_member_is_not_restarted_if_quorum_needs_it(lost, doing, action, params):
    writer = RecordingWriter(lost)

    with pytest.raises(Refused, match=r"cp-3 .*1 of 3"):
        carried_out(doing, writer, step(action, **params))

    assert writer.done == []


@pytest.mark.parametrize(
    ("doing", "action", "params"),
    [
        (RollBackStaticPods(), "kubeadm.rollback", {**BACK, "control_planes": PLANES}),
        (DowngradePackages(), "packages.downgrade", {**KUBELET, "version": "v1.37.1"}),
    ],
    ids=["the same etcd", "the same minor"],
)
def test_steps_that_do_not_restart_etcd_ignore_quorum(lost, doing, action, params):
    assert carried_out(doing, RecordingWriter(lost), step(action, **params))


def test_a_failure_says_what_runs(site):
    upgraded(site)

    with pytest.raises(CommandFailed, match="no room") as caught:
        carried_out(RollBackStaticPods(), RecordingWriter(site, rc=5), step("kubeadm.rollback", **BACK))
    assert caught.value.__notes__[0] == Mentions("cp-1", "etcd v3.7.0", "kube-apiserver v1.37.2")
    assert "resume" in caught.value.remedy


# ---- settings and packages ------------------------------------------------------------------------------------------


def test_kubeadm_config_gets_the_old_version(site):
    writer, it = RecordingWriter(site), step("kubeadm.settings", plan="back-1", version=OLD)

    assert isinstance(RestoreKubeadmSettings().decide(RestoreKubeadmSettings().probe(writer, it), it, History()), Done)
    site.kubernetes = "1.37.2"
    assert RestoreKubeadmSettings().decide(RestoreKubeadmSettings().probe(writer, it), it, History()) == Needed(
        Mentions("v1.37.2", OLD)
    )
    assert carried_out(RestoreKubeadmSettings(), writer, it)[0][1][0] == "/usr/bin/kubectl"
    assert f"kubernetesVersion: {OLD}" in writer.stdin


@pytest.mark.parametrize("names", [("kubelet", "kubectl"), ("kubeadm",)])
def test_earlier_packages_are_installed_and_held(site, names):
    upgraded(site)
    it = step("packages.downgrade", plan="back-1", version=OLD, packages=list(names))

    [(_, argv)] = carried_out(DowngradePackages(), RecordingWriter(site), it, before={"held": list(names)})
    script, held, wanted = argv[2], argv[4], argv[6:]
    assert script == DOWNGRADE
    assert held == " ".join(names)
    assert wanted == [f"{name}=1.36.3-*" for name in names]


def test_kubelet_downgrade_is_done_only_when_the_old_one_runs(site):
    machine, it = upgraded(site), step("packages.downgrade", plan="b", version=OLD, packages=["kubelet", "kubectl"])
    writer = RecordingWriter(site)
    machine.packages = {name: FakePackage("1.36.3") for name in machine.packages}

    assert isinstance(DowngradePackages().decide(DowngradePackages().probe(writer, it), it, History()), Needed)
    machine.running = "1.36.3"
    site.pass_time(FRESH_S)
    assert isinstance(DowngradePackages().decide(DowngradePackages().probe(writer, it), it, History()), Done)


def test_lost_package_hold_is_detected(site):
    writer, it = RecordingWriter(site), step("packages.downgrade", plan="b", version=OLD, packages=["kubeadm"])
    site.machines["cp-1"].packages["kubeadm"] = FakePackage("1.36.3", held=False)
    now = DowngradePackages().probe(writer, it)

    assert DowngradePackages().decide(now, it, History({it.id: {**stored(now), "held": ["kubeadm"]}})) == Needed(
        Mentions("kubeadm")
    )


def test_kubeadm_config_is_not_read_while_the_api_is_down(site):
    """Before the run: its own steps bring it back."""
    it = step("kubeadm.settings", plan="back-1", version=OLD, without_api=True)
    asked = RestoreKubeadmSettings().probe(RecordingWriter(site), it)
    del site.machines["cp-1"].components["kube-apiserver"]
    writer = RecordingWriter(site)

    assert isinstance(RestoreKubeadmSettings().decide(asked, it, History()), Done)
    assert RestoreKubeadmSettings().decide(RestoreKubeadmSettings().probe(writer, it), it, History()) == Needed(
        Mentions(OLD)
    )
