"""The check for a stale member list, against real etcd 3.5 and 3.6."""

import shutil
from contextlib import ExitStack

import pytest

from lab import gobuild, programs
from lab.processes import run, wait_for
from orchestrator.commands.upgrade.preflight import stale_members
from orchestrator.commands.upgrade.read_membership import survey_membership
from orchestrator.maintenance.etcd import members
from tests.api.test_snapshots_real import Etcd, ended
from tests.fakes.membership import ProcessReader

pytestmark = [pytest.mark.api, pytest.mark.compiled]


class EtcdProcess(Etcd):
    @property
    def pid(self):
        return self._process.pid


def check(etcd):
    facts = members.EtcdFacts(
        members.parse_members(etcd.ctl("member", "list", "-w", "json")),
        members.parse_status(etcd.ctl("endpoint", "status", "-w", "json")),
    )
    reader = ProcessReader(etcd.pid, f"{etcd.binaries}/etcdctl --endpoints={etcd.url} -w json")
    survey = survey_membership(reader, ["cp-1"])
    return list(stale_members.findings(facts, survey, stale_members.RepairCommands("etcdctl", "")))


def start(etcd):
    """etcd commits its own member to the database a moment after it starts to serve."""

    def is_stored():
        return not any("could not check" in each.text or "would be missing" in each.detail for each in check(etcd))

    etcd.start()
    wait_for("etcd to store its member", is_stored, timeout_s=60, remedy=f"see {etcd.data}")


def restore(source, etcdctl, target):
    """Start `target` from a snapshot of `source`, restored with this etcdctl."""
    snapshot = source.save(target.data.with_suffix(".db"))
    peer_flags = [f"--initial-cluster=default={target.peer}", f"--initial-advertise-peer-urls={target.peer}"]
    run([str(etcdctl), "snapshot", "restore", str(snapshot), f"--data-dir={target.data}", *peer_flags])
    start(target)


def members_after_upgrade(etcd, binaries):
    """Return the peer URLs that a newer etcd lists when it starts on a copy of the data."""
    etcd.end()
    upgraded = Etcd(binaries, shutil.copytree(etcd.data, etcd.data.with_name(f"{etcd.data.name}-upgraded")))
    with ended(upgraded):
        upgraded.start()
        return {url for member in upgraded.asked("member", "list")["members"] for url in member["peerURLs"]}


def test_member_left_by_an_old_restore_is_reported_and_a_new_restore_removes_it(tmp_path):
    etcd_34, etcd_35, etcd_36 = programs.etcd("", ready_made=True), gobuild.etcd("3.5.21"), gobuild.etcd("3.6.5")
    with ExitStack() as stack:
        original, stale, repaired = (
            stack.enter_context(ended(EtcdProcess(etcd_35, tmp_path / name)))
            for name in ("original", "stale", "repaired")
        )
        start(original)
        assert check(original) == []

        restore(original, etcd_34 / "etcdctl", stale)
        (finding,) = check(stale)
        restore(stale, etcd_35 / "etcdctl", repaired)

        assert finding.detail.endswith(f"would return: {original.peer}")
        assert members_after_upgrade(stale, etcd_36) == {original.peer, stale.peer}
        assert check(repaired) == []
        assert members_after_upgrade(repaired, etcd_36) == {repaired.peer}
