"""Two clusters with kubeadm's default name share a destination and a metrics file."""

import re

import pytest

from tests.fakes.metrics_file import read_backups, samples
from tests.fakes.simulation import Simulation, kubeadm_cluster

pytestmark = pytest.mark.slow
FAILED, WOULD_CHANGE = 40, 3


class Pair:
    """The clusters `prod` and `test`, each with an operator's machine of its own."""

    def __init__(self, home, monkeypatch):
        self.shared, self.metrics, self._monkeypatch = home / "shared", home / "etcd.prom", monkeypatch
        self.clusters = {name: Simulation(kubeadm_cluster(), home / name, monkeypatch) for name in ("prod", "test")}

    def run(self, name, line, code=0, *, has_kubeconfig=True):
        cluster = self.clusters[name]
        self._monkeypatch.setenv("KUBECONFIG", str(cluster.kubeconfig if has_kubeconfig else cluster.home / "none"))
        cluster.use_machine("state")
        return cluster.run(line, code=code)

    def back_up(self, name, *, days=0.01, code=0):
        for cluster in self.clusters.values():
            cluster.site.pass_days(days)
        return self.run(name, f"etcd backup --to {self.shared} --metrics-file {self.metrics}", code)

    def check(self, name, flags="", code=0, **how):
        return self.run(name, f"etcd list -q --from {self.shared} --max-age 26h {flags}", code, **how)

    def ca(self, name):
        return self.clusters[name].site.ca_sha256[:8]

    def attempts(self):
        return {each.ca_sha256: each.attempt_ok for each in read_backups(self.metrics)}


@pytest.fixture
def pair(tmp_path, monkeypatch):
    return Pair(tmp_path, monkeypatch)


def test_max_age_checks_the_cluster_of_the_kubeconfig(pair):
    pair.back_up("prod")
    pair.back_up("test", days=30)

    pair.check("prod", code=FAILED)
    pair.check("prod", "--cluster kubernetes", code=FAILED)
    pair.check("test")


def test_without_a_kubeconfig_max_age_checks_each_cluster_unless_one_is_named(pair):
    pair.back_up("prod")
    pair.back_up("test", days=30)

    said = " ".join(pair.check("test", code=FAILED, has_kubeconfig=False).err.split())

    assert f"cluster kubernetes/{pair.ca('prod')}: the newest snapshot is" in said
    assert f"--cluster kubernetes/{pair.ca('test')}" in said
    pair.check("prod", f"--cluster kubernetes/{pair.ca('test').upper()}")
    pair.check("test", f"--cluster kubernetes/{pair.ca('prod')}", code=FAILED)


def test_cluster_that_was_never_backed_up_is_not_covered_by_the_other(pair):
    pair.back_up("test")

    failed = pair.check("prod", f"--kubeconfig {pair.clusters['prod'].kubeconfig}", code=FAILED)

    assert f"--cluster kubernetes/{pair.ca('test')}" in failed.err  # behind a proxy, that is the same cluster
    assert "no snapshot matches" in pair.check("prod").err  # the current context may be unrelated
    assert not pair.check("prod", has_kubeconfig=False).err


def test_last_is_a_snapshot_of_the_cluster_of_the_kubeconfig(pair):
    [name] = re.findall(r"Name: +(\S+)", pair.back_up("prod").out)
    pair.back_up("test")

    assert name in pair.run("prod", f"etcd restore last --from {pair.shared} --dry-run", WOULD_CHANGE).err
    assert "several clusters" in pair.run("prod", f"etcd verify last --from {pair.shared}", has_kubeconfig=False).err


@pytest.mark.parametrize("has_succeeded", [True, False])
def test_success_of_one_cluster_does_not_hide_the_failure_of_the_other(pair, has_succeeded):
    pair.back_up("test")
    if has_succeeded:
        pair.back_up("prod")
    faults = pair.clusters["prod"].site.machines["cp-1"].faults
    faults["snapshot"] = "refuses"
    pair.back_up("prod", code=None)

    pair.back_up("test")

    assert pair.attempts() == {pair.ca("prod"): False, pair.ca("test"): True}
    faults.clear()
    pair.back_up("prod")
    assert [each.attempt_ok for each in read_backups(pair.metrics)] == [True, True]


def test_series_of_an_earlier_release_continue(pair):
    pair.back_up("prod")
    pair.metrics.write_text(re.sub(r',ca="\w+"', "", pair.metrics.read_text()))

    pair.back_up("prod")

    assert pair.attempts() == {pair.ca("prod"): True}


def test_new_cluster_at_the_same_url_takes_over_the_series(pair):
    """Otherwise the deleted cluster's missed backups would alert forever."""
    pair.back_up("prod")
    pair.run("prod", f"drain node-1 --ignore-daemonsets -y --metrics-file {pair.metrics}.run")
    pair.clusters["test"].home = pair.clusters["prod"].home

    pair.back_up("test")
    pair.run("test", f"drain node-1 --ignore-daemonsets -y --metrics-file {pair.metrics}.run")

    assert pair.attempts() == {pair.ca("test"): True}
    assert pair.ca("prod") not in pair.metrics.with_suffix(".prom.run").read_text()


@pytest.mark.parametrize("command", ["status", "certificates", "drain node-1 -y", "etcd list --max-age 1h"])
def test_other_metrics_have_separate_series_too(pair, command):
    series = []
    for name in pair.clusters:
        file = pair.metrics.with_name(f"{name}.prom")
        pair.run(name, f"{command} --metrics-file {file}", code=None)
        series.append(set(samples(file.read_text())))

    assert all(series)
    assert not series[0] & series[1]


def edit_newest_record(pair, old, new):
    record = max(pair.shared.glob("*.json"))
    record.write_text(record.read_text().replace(old, new))


@pytest.mark.parametrize("flag", ["--context typo", "--kubeconfig missing", "--kubeconfig config"])
def test_max_age_warns_if_the_chosen_kubeconfig_identifies_no_cluster(pair, flag, monkeypatch):
    pair.back_up("test")
    kubeconfig = pair.clusters["prod"].kubeconfig
    kubeconfig.write_text(re.sub(r" *certificate-authority-data: \S+\n", "", kubeconfig.read_text()))
    monkeypatch.chdir(kubeconfig.parent)

    assert f"--cluster kubernetes/{pair.ca('test')}" in pair.check("prod", flag).err
    assert not pair.check("prod", f"{flag} --cluster kubernetes/{pair.ca('test')}").err


def test_snapshots_without_a_ca_are_not_taken_for_those_of_another_cluster(pair):
    pair.back_up("test")
    edit_newest_record(pair, pair.clusters["test"].site.ca_sha256, "")

    assert not pair.check("prod", f"--kubeconfig {pair.clusters['prod'].kubeconfig}").err


def test_kubeconfig_with_a_replaced_ca_does_not_hide_the_newer_snapshots(pair):
    pair.back_up("prod")
    pair.clusters["prod"].site.revision += 1
    pair.back_up("prod", days=30)
    edit_newest_record(pair, pair.clusters["prod"].site.ca_sha256, "ab" * 32)

    checked = pair.check("prod", code=FAILED)
    verified = pair.run("prod", f"etcd verify last --from {pair.shared}")

    assert f"cluster kubernetes/{pair.ca('prod')}: the newest" in checked.err
    assert "--cluster kubernetes/abababab" in checked.err
    assert "kubernetes/abababab" in verified.err


def test_last_warns_about_clusters_that_share_a_ca(pair):
    pair.back_up("prod")
    pair.back_up("prod")
    edit_newest_record(pair, '"cluster": "kubernetes"', '"cluster": "clone"')

    assert "several clusters" in pair.run("prod", f"etcd verify last --from {pair.shared}").err


def test_failure_without_a_name_is_replaced_by_the_first_result_with_one(pair):
    faults = pair.clusters["prod"].site.machines["cp-1"].faults
    faults["snapshot"] = "refuses"
    pair.back_up("prod", code=None)
    faults.clear()
    faults["drill"] = "loses"

    pair.run("prod", f"etcd backup --drill --to {pair.shared} --metrics-file {pair.metrics}", FAILED)

    assert [each.cluster for each in read_backups(pair.metrics)] == ["kubernetes"]
    faults["snapshot"] = "refuses"
    pair.back_up("prod", code=None)
    assert [each.cluster for each in read_backups(pair.metrics)] == ["kubernetes"]
