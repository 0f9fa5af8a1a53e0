"""Choosing the rollback target from the backups of one or several kubeadm runs."""

import pytest

from orchestrator.cluster.facts.kubeadm import CONTROL_PLANE, STATIC_PODS, KubeadmBackup
from orchestrator.commands.upgrade.rollback.kubeadm_backups import rollback_target
from orchestrator.kube.versions import parse

OLDER, OLD, NEW, NEWER = (parse(v) for v in ("v1.35.4", "v1.36.3", "v1.37.2", "v1.38.0"))
ETCD = {OLDER: parse("v3.5.24"), OLD: parse("v3.6.8"), NEW: parse("v3.7.0"), NEWER: parse("v3.8.0")}
SERVER, MANAGER, SCHEDULER = CONTROL_PLANE


def of(version, *names):
    return {name: ETCD[version] if name == "etcd" else version for name in names or STATIC_PODS}


def kept(when, version, *names):
    """What one run of kubeadm kept; it copied etcd's data at its start."""
    return KubeadmBackup(f"/kept/manifests-{when}", of(version, *names), f"/kept/etcd-{when}/etcd")


def files(found):
    return {name: path.split("-")[1].partition("/")[0] for name, path in found.files.items()}


def test_single_backup_has_everything():
    found = rollback_target([kept("2", OLD), kept("1", OLDER)], of(NEW), NEW)

    assert (found.version, found.etcd_version, found.etcd_data_copy) == (OLD, ETCD[OLD], "/kept/etcd-2/etcd")
    assert files(found) == dict.fromkeys(STATIC_PODS, "2")
    assert found.files["etcd"] == "/kept/manifests-2/etcd.yaml"


def test_interrupted_and_repeated_run_are_combined():
    """The second one copied etcd's data when etcd was the new one already."""
    runs = [kept("3", OLD, MANAGER, SCHEDULER), kept("2", OLD, "etcd", SERVER), kept("1", OLDER)]

    found = rollback_target(runs, of(NEW), NEW)

    assert files(found) == {"etcd": "2", SERVER: "2", MANAGER: "3", SCHEDULER: "3"}
    assert (found.version, found.etcd_data_copy) == (OLD, "/kept/etcd-2/etcd")


def test_etcd_replaced_by_a_separate_run_is_marked():
    runs = [kept("3", OLD, *CONTROL_PLANE), kept("2", OLD, "etcd"), kept("1", OLDER)]

    found = rollback_target(runs, of(NEW), NEW)

    assert files(found) == {"etcd": "2", **dict.fromkeys(CONTROL_PLANE, "3")}
    assert (found.etcd_from_separate_run, found.etcd_data_copy) == (True, "/kept/etcd-2/etcd")
    assert files(found.without_etcd()) == dict.fromkeys(CONTROL_PLANE, "3")
    assert (found.without_etcd().etcd_version, found.without_etcd().etcd_data_copy) == (None, "")


def test_upgrade_that_stopped_after_etcd_rolls_back_only_etcd():
    """A later run of it found etcd's manifest replaced, and wrote it with other options."""
    runs = [kept("3", NEWER, "etcd"), kept("2", NEW, "etcd"), kept("1", OLD)]

    found = rollback_target(runs, {**of(NEW), **of(NEWER, "etcd")}, NEWER)

    assert (found.version, files(found), found.etcd_from_separate_run) == (NEW, {"etcd": "2"}, True)
    assert found.without_etcd() is None


def test_unchanged_components_are_not_touched():
    now = {**of(OLD), **of(NEW, "etcd", SERVER)}

    found = rollback_target([kept("2", OLD, "etcd", SERVER), kept("1", OLD)], now, NEW)

    assert files(found) == {"etcd": "2", SERVER: "2"}


def test_backups_of_the_new_version_are_ignored():
    """The first one was cut after the API server; the second one replaced that again."""
    second = KubeadmBackup("/kept/manifests-3", {SERVER: NEW, MANAGER: OLD, SCHEDULER: OLD}, "/kept/etcd-3/etcd")

    found = rollback_target([second, kept("2", OLD, "etcd", SERVER), kept("1", OLDER)], of(NEW), NEW)

    assert (found.version, found.etcd_data_copy) == (OLD, "/kept/etcd-2/etcd")
    assert files(found) == {"etcd": "2", SERVER: "2", MANAGER: "3", SCHEDULER: "3"}


def test_incomplete_version_is_skipped():
    """The first run, to 1.37.1, was cut after the API server; the second one went to 1.37.2."""
    between = parse("v1.37.1")
    second = KubeadmBackup("/kept/manifests-3", {SERVER: between, MANAGER: OLD, SCHEDULER: OLD}, "/kept/etcd-3/etcd")

    found = rollback_target([second, kept("2", OLD, "etcd", SERVER)], of(NEW), NEW)

    assert (found.version, found.etcd_version) == (OLD, ETCD[OLD])
    assert files(found) == {"etcd": "2", SERVER: "2", MANAGER: "3", SCHEDULER: "3"}
    assert rollback_target([second], of(NEW), NEW) is None


def test_the_latest_of_several_upgrades_from_the_same_version_counts():
    assert set(files(rollback_target([kept("2", OLD), kept("1", OLD)], of(NEW), NEW)).values()) == {"2"}


@pytest.mark.parametrize(
    ("runs", "now", "kubeadm"),
    [
        ([kept("1", OLD)], of(NEW), NEWER),  # kubeadm moved its manifests back: only packages are ahead
        ([kept("2", NEW, "etcd"), kept("1", OLD)], of(NEW), NEWER),  # etcd went back before
        ([kept("2", OLD), kept("1", OLD, "etcd")], of(OLD), OLD),  # all of it went back before
        ([], of(NEW), NEW),
        ([kept("1", OLD)], {}, NEW),
        ([kept("1", OLD, "etcd")], of(NEW), NEW),
    ],
)
def test_no_target_without_usable_backups(runs, now, kubeadm):
    assert rollback_target(runs, now, kubeadm) is None


def test_an_etcd_of_the_same_version_goes_back_with_the_run_that_replaced_its_manifest():
    """kubeadm replaces what differs in anything."""
    assert rollback_target([kept("1", OLD)], {**of(NEW), **of(OLD, "etcd")}, NEW).etcd_version == ETCD[OLD]
