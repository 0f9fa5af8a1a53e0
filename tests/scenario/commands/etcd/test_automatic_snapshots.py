"""The snapshots that are taken before upgrades, restores and replacements: their encryption and their retention."""

import json
import re

import pytest
from pyrage import x25519

from orchestrator.engine import runs
from orchestrator.kube.discovery import ResourceType
from tests.fakes.simulation import Simulation, kubeadm_cluster

pytestmark = pytest.mark.slow
IDENTITY = x25519.Identity.generate()
RECIPIENTS = f"backup:\n  recipients: [{IDENTITY.to_public()}]\n"
DAEMON_SETS = ResourceType("apps", "v1", "daemonsets", "DaemonSet", namespaced=True, verbs=frozenset())
UPGRADE = "upgrade apply --to 1.37 --yes"


@pytest.fixture
def cluster(tmp_path, monkeypatch):
    (tmp_path / "key.txt").touch(mode=0o600)
    (tmp_path / "key.txt").write_text(f"{IDENTITY}\n")
    return Simulation(kubeadm_cluster(), tmp_path, monkeypatch)


def back_up(cluster, *flags):
    cluster.run("etcd", "backup", *flags)
    cluster.site.revision += 1
    cluster.site.pass_time(3600)


def plain_copies():
    return [path.name for path in runs.snapshots().rglob("*.db")]


def reasons():
    return sorted(json.loads(path.read_text())["reason"] for path in runs.snapshots().glob("*.json"))


def test_snapshot_before_an_upgrade_is_encrypted_and_can_be_restored(cluster):
    cluster.use_settings(RECIPIENTS)

    result = cluster.run(UPGRADE).out

    assert plain_copies() == []
    assert str(IDENTITY.to_public()) in result
    cluster.run("etcd", "verify", re.search(r"Backup: +(\S+)", result)[1], "-i", "key.txt")
    assert "--identity" in cluster.run("etcd restore last --yes", code=2).err
    cluster.run("etcd restore last -i key.txt --yes")


def test_restore_is_compared_and_undone_without_the_key(cluster):
    back_up(cluster, "--to", "./backups")
    cluster.use_settings(RECIPIENTS)

    result = json.loads(cluster.run("etcd restore last --from ./backups --yes -o json").out)

    assert (plain_copies(), result["restore"]["unknown"]) == ([], "")
    cluster.run(result["restore"]["diff"].removeprefix("orchestrator ").replace("KEY_FILE", "key.txt"))
    cluster.run("undo", result["run"], "--yes")
    assert plain_copies() == []
    assert sorted(run.id.partition("-")[0] for run in runs.listing()) == ["backup", "restore", "undo"]
    assert runs.last(include_undos=False).id.partition("-")[0] != "undo"


def test_run_of_a_cleanup_is_named_after_its_command(cluster):
    back_up(cluster)
    cluster.run("etcd restore last --yes")

    assert json.loads(cluster.run("etcd cleanup last --yes -o json").out)["run"].startswith("cleanup-")


def test_invalid_recipient_is_refused_before_any_change(cluster):
    cluster.use_settings("backup:\n  recipients: ['@/no/such/recipients']\n")

    cluster.run(UPGRADE, code=2)

    assert not runs.listing()


def test_prune_covers_them_although_the_settings_name_another_destination(cluster):
    back_up(cluster)
    for _ in range(2):
        cluster.run("etcd restore last --yes")
        cluster.run("etcd cleanup last --yes")
        cluster.site.pass_time(3600)
    elsewhere = cluster.home / "backups"
    cluster.use_settings(f"backup:\n  to: [{elsewhere}]\n")
    back_up(cluster)

    cluster.run(f"etcd prune --keep last=1 --from {elsewhere}")
    assert reasons() == ["manual", "pre-restore", "pre-restore"]
    cluster.run("etcd prune --keep last=1")
    assert reasons() == ["manual", "pre-restore"]


@pytest.mark.parametrize("end", ["upgrade finish --yes", "upgrade rollback --yes"])
def test_prune_keeps_the_snapshot_of_a_trial_until_it_ends(cluster, end):
    cluster.run(f"{UPGRADE} --trial")
    back_up(cluster)

    cluster.run("etcd prune --keep last=1")
    assert reasons() == ["manual", "pre-upgrade"]
    cluster.run(end)
    back_up(cluster)
    cluster.run("etcd prune --keep last=1")
    assert reasons() == ["manual"]


def test_restore_of_an_older_version_reports_the_outdated_addons(cluster):
    cluster.run(UPGRADE)
    template = {"spec": {"containers": [{"image": "registry.k8s.io/kube-proxy:v1.36.3"}]}}
    kube_proxy = {"metadata": {"name": "kube-proxy"}, "spec": {"template": template}}
    cluster.site.custom[DAEMON_SETS] = lambda: [kube_proxy]

    [finding] = json.loads(cluster.run("etcd restore last --yes -o json").out)["restore"]["findings"]

    assert finding["check"] == "OutdatedAddons"
    assert "orchestrator upgrade apply --to 1.37.2" in finding["remedy"]


@pytest.mark.lab_full
def test_prune_keeps_the_snapshot_of_a_trial_after_the_rollback_of_one_node(tmp_path, monkeypatch):
    cluster = Simulation(kubeadm_cluster(planes=3, workers=0), tmp_path, monkeypatch)
    cluster.run(f"{UPGRADE} --trial")
    cluster.run("upgrade rollback cp-1 --yes")
    back_up(cluster)

    cluster.run("etcd prune --keep last=1")

    assert reasons() == ["manual", "pre-upgrade"]


def test_report_of_a_restore_explains_the_placeholder_for_the_key(cluster):
    back_up(cluster, "--to", "./backups")
    cluster.use_settings(RECIPIENTS)

    text = cluster.run("etcd restore last --from ./backups --yes").out

    assert "backup.recipients" in text.partition("-i KEY_FILE")[2]
