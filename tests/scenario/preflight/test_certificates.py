"""`certificates renew` and `replace-ca` report independent problems in one attempt, but not their consequences."""

import pytest

from orchestrator.engine import journal, runs
from orchestrator.maintenance.declared_checks import acceptable_checks
from tests.fakes.crash import Crash, Death, Life
from tests.fakes.pki import CLIENT, PKI
from tests.fakes.refusals import blocking_checks
from tests.fakes.simulation import Simulation, kubeadm_cluster
from tests.fakes.site_etcd import ALARMS
from tests.scenario.commands.certificates.checks import RENEW, REPLACE, days_left

EXPIRED = (-400, -35)
NOSPACE = {"memberID": 1, "alarm": ALARMS["NOSPACE"]}


@pytest.fixture
def refusing_checks(tmp_path, monkeypatch):
    """Run a command that must be refused without any change, and return the checks that block it."""

    def run(cluster, *words):
        out = Simulation(cluster, tmp_path, monkeypatch).run(*words, code=20)
        assert cluster.changes == []
        return blocking_checks(out.err)

    return run


@pytest.mark.parametrize("words", [RENEW, REPLACE], ids=["renew", "replace-ca"])
def test_alarm_admin_conf_and_hosts_are_reported_together(refusing_checks, words):
    cluster = kubeadm_cluster(2)
    cluster.alarms = [NOSPACE]
    cluster.pki.admin_forbidden = True
    cluster.machines["cp-2"].missing_binaries.add("flock")

    assert refusing_checks(cluster, *words) == {"EtcdAlarm", "Unverified", "MissingBinary"}


@pytest.mark.parametrize(
    ("words", "check"), [(RENEW, "ExternalCa"), (REPLACE, "UnreplaceableCa")], ids=["renew", "replace-ca"]
)
def test_clock_and_ca_are_reported_together(refusing_checks, words, check):
    cluster = kubeadm_cluster()
    del cluster.machines["cp-1"].files[f"{PKI}/ca.key"]
    cluster.machines["node-1"].ahead_s = -900

    assert refusing_checks(cluster, *words) == {"WrongClock", check}


def test_replacement_reports_pods_together_with_hosts(refusing_checks):
    cluster = kubeadm_cluster()
    cluster.add_deployment("kube-system", "dns", 1, on=("node-1",), empty_dir=True)
    cluster.pass_time(5)
    cluster.machines["node-1"].missing_binaries.add("flock")

    assert refusing_checks(cluster, *REPLACE) == {"StalePods", "MissingBinary"}


def test_ca_is_not_judged_by_a_wrong_clock(refusing_checks):
    cluster = kubeadm_cluster(days=EXPIRED, ca_days=(-3685, -35))
    cluster.machines["cp-1"].ahead_s = -900

    assert refusing_checks(cluster, *RENEW, "--via", "cp-1") == {"WrongClock"}


@pytest.mark.parametrize(("flags", "check"), [((), "EtcdAlarm"), (("--accept", "EtcdAlarm"), "LeaderDown")])
def test_stale_lease_is_only_reported_once_the_alarm_is_accepted(refusing_checks, flags, check):
    cluster = kubeadm_cluster()
    cluster.alarms = [NOSPACE]
    cluster.machines["cp-1"].stop_component("kube-scheduler")

    assert refusing_checks(cluster, *REPLACE, *flags) == {check}


@pytest.mark.parametrize(
    ("command", "names"),
    [("renew", ["EtcdAlarm", "Unverified"]), ("replace-ca", ["EtcdAlarm", "NoCrossSigning", "StalePods"])],
)
def test_each_command_accepts_only_its_own_checks(command, names):
    assert [check.name for check in acceptable_checks(f"certificates {command}")] == names


def test_accepted_checks_are_stored_in_their_old_spelling_and_apply_after_a_resume(tmp_path, monkeypatch):
    cluster = kubeadm_cluster(days=EXPIRED)
    run = Simulation(cluster, tmp_path, monkeypatch)
    with pytest.raises(Crash):
        run(*RENEW, "--via", "cp-1", "--accept", "Unverified,EtcdAlarm", life=Life(Death("effect", 1, "after")))
    stored = journal.read(runs.directory(runs.last().id)).meta["accept"]

    out = run("resume", "last")

    assert stored == ["unverified", "etcd-alarm"]
    assert "Accepted: Unverified, EtcdAlarm" in out.err
    assert days_left(cluster, "node-1", CLIENT) == 365
