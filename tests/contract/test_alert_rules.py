"""The alerting rules, against the files that the commands write, and evaluated by Prometheus's promtool."""

import re
import subprocess
from dataclasses import replace

import pytest
import yaml

from lab import debianprograms
from lab.installation import CHECKOUT
from orchestrator.commands.play.rollout.output import OUTCOMES
from orchestrator.commands.status.metrics import render
from orchestrator.kube.server_info import Credentials
from orchestrator.maintenance.runs.holds.model import HoldState
from tests.fakes import statuses
from tests.fakes.fleet import FakeFleet, stage
from tests.fakes.metrics_file import samples
from tests.fakes.simulation import Simulation, kubeadm_cluster

HOUR, DAY = 60, 24 * 60  # in minutes
BACKUP = "etcd backup --scheduled --metrics-file etcd.prom"
REBOOT = "reboot node-1 --yes"
STATUS = "status --metrics-file status.prom"


@pytest.fixture
def cluster(tmp_path, monkeypatch):
    return Simulation(kubeadm_cluster(workers=2), tmp_path, monkeypatch)


def written(cluster):
    return {
        series: value for path in cluster.home.rglob("*.prom") for series, value in samples(path.read_text()).items()
    }


@pytest.fixture(scope="module")
def promtool():
    return debianprograms.unpacked(debianprograms.MONITORING) / "usr/bin/promtool"


@pytest.fixture
def expect(promtool, cluster):
    """Assert which alerts with a pattern in their name fire some minutes after `now`, if the files stay as they are."""
    (cluster.home / "rules.yml").write_text(cluster.run("schedule alerts").out)

    def check(pattern, firing, *, now=None, more=()):
        # Source: Prometheus, "Unit Testing for Rules": time starts at 0, and `a+0xn` is n + 1 samples of a.
        now, series = now or cluster.site.clock.wall(), list(more)
        for (name, labels), value in written(cluster).items():
            shifted = value - now if name.endswith("timestamp_seconds") else value
            series.append((f"{name}{{{labels}}}", f"{shifted:.0f}+0x{max(firing) // 5}"))
        queries = [
            {
                "expr": f'group by (alertname) (ALERTS{{alertstate="firing",alertname=~".*({pattern}).*"}})',
                "eval_time": f"{minutes}m",
                "exp_samples": [{"labels": f'{{alertname="Orchestrator{n}"}}', "value": 1} for n in names.split()],
            }
            for minutes, names in firing.items()
        ]
        inputs = [{"series": name, "values": values} for name, values in series]
        test = {"interval": "5m", "input_series": inputs, "promql_expr_test": queries}
        document = {"rule_files": ["rules.yml"], "evaluation_interval": "5m", "tests": [test]}
        (cluster.home / "test.yml").write_text(yaml.safe_dump(document))
        done = subprocess.run([promtool, "test", "rules", "test.yml"], capture_output=True, text=True, check=False)
        assert done.returncode == 0, done.stdout + done.stderr

    return check


def write_healthy(cluster):
    for command in (BACKUP, "certificates --metrics-file pki.prom", "drain node-1 --metrics-file run.prom", STATUS):
        cluster.run(command)
    # The simulated API server has no TLS, so `status` knows no expiry dates there.
    expires = min(value for (name, _), value in written(cluster).items() if "expiration" in name)
    report = statuses.status([], server_expires=expires, credentials=Credentials("client certificate", expires))
    (cluster.home / "tls.prom").write_text(render(replace(report, context="tls", at=cluster.site.clock.wall())))


def test_rules_use_only_metrics_and_labels_that_commands_write(cluster):
    write_healthy(cluster)
    cluster.kill("reboot node-2 --yes", after="cordon")
    cluster.run("hold --reason incident")
    cluster.run(STATUS)
    FakeFleet(cluster.home).call(stage("prod"))
    series, text = written(cluster), cluster.run("schedule alerts").out
    page = (CHECKOUT / "docs/reference/metrics.md").read_text()

    for rule in (rule for group in yaml.safe_load(text)["groups"] for rule in group["rules"]):
        assert f"`{rule['alert'].removeprefix('Orchestrator')}`" in page
        used = set(re.findall(r"\{\{ \$labels\.(\w+)", str(rule["annotations"])))
        for metric in re.findall(r"orchestrator_\w+", rule["expr"]):
            assert any(used <= set(re.findall(r'(\w+)="', labels)) for name, labels in series if name == metric), metric
    assert set("|".join(re.findall(r'state=~"(.*?)"', text)).split("|")) == OUTCOMES.keys() - {"waiting", "held"}


def test_killed_run_with_nothing_to_undo_leaves_no_metrics_once_it_is_closed(cluster):
    cluster.kill("drain node-1", after="cordon")
    leftover = cluster.site.leases.record
    cluster.run("undo last")
    cluster.site.leases.create(leftover)
    cluster.site.clock.sleep(60)

    cluster.run(STATUS)

    assert [name for name, _ in written(cluster) if "_run_" in name] == []


@pytest.mark.root
class TestWithPromtool:
    def test_healthy_cluster_is_quiet_until_its_timers_stop(self, cluster, expect):
        write_healthy(cluster)

        missed = "StatusStale BackupMissed"
        expect("", {50: "", 25 * HOUR: "StatusStale", 27 * HOUR: missed, 51 * HOUR: f"{missed} CertificatesUnchecked"})

    def test_backup_that_has_never_succeeded(self, cluster, expect):
        cluster.run(f"{BACKUP} --keep typo", code=2)
        expect("Backup", {5: "BackupFailed", 27 * HOUR: "BackupFailed BackupMetricsMissing"})

        cluster.run(BACKUP)
        expect("Backup", {5: ""})

    def test_refusal_is_a_failure_but_a_hold_only_alerts_when_it_is_old(self, cluster, expect):
        cluster.run("drain node-9 --metrics-file run.prom", code=2)
        expect("Run|Hold", {5: "RunFailed"})

        cluster.run("hold --reason incident")
        cluster.run("drain node-1 --metrics-file run.prom", code=4)
        cluster.run(STATUS)
        expect("Run|Hold", {71 * HOUR: "", 73 * HOUR: "HoldForgotten"})

    @pytest.mark.parametrize("repair", ["resume last", "undo last --abandon --yes", REBOOT])
    def test_killed_run(self, cluster, expect, repair):
        cluster.kill(REBOOT, after="cordon")
        cluster.site.clock.sleep(60)
        cluster.run(STATUS)
        expect("Run", {10: "", 20: "RunKilled", 27 * HOUR: "RunKilled RunLeftStopped"})

        cluster.run(repair)
        cluster.run(STATUS)
        expect("Run", {27 * HOUR: ""})

    def test_long_run_is_only_stuck_without_progress(self, expect):
        first = ('orchestrator_status_run_active{progress="node 1 of 2"}', "1+0x18 stale")
        second = ('orchestrator_status_run_active{progress="node 2 of 2"}', "_x19 1+0x40")

        expect("Run", {3 * HOUR: "", 4 * HOUR: "RunStuck"}, more=[first, second])

    def test_expiring_certificates(self, cluster, expect):
        write_healthy(cluster)
        expires = min(value for (name, _), value in written(cluster).items() if "expiration" in name)

        soon = "CertificateExpiring ApiCertificateExpiring CredentialsExpiring"
        for days, names in ((31, ""), (29, soon), (-1, f"{soon} CertificateNotRotated")):
            expect("Expiring|Rotated", {5: names}, now=expires - days * 86400)

    @pytest.mark.parametrize("abandoned", [False, True])
    def test_rollout_from_its_soak_to_its_end(self, cluster, expect, abandoned):
        fleet = FakeFleet(cluster.home)
        fleet.call(stage("staging", soak="1h"), stage("prod", approval=True))
        expect("Rollout", {11 * HOUR: "", 13 * HOUR: "RolloutTimerStopped"}, now=fleet.clock.wall())

        fleet.clock.sleep(3600)
        fleet.call()
        expect("Rollout", {20: "", 40: "RolloutNeedsAttention"}, now=fleet.clock.wall())

        if abandoned:
            fleet.decide("staging", HoldState.ABANDONED)
        fleet.call(approve=["prod"])
        expect("Rollout", {DAY: ""}, now=fleet.clock.wall())
