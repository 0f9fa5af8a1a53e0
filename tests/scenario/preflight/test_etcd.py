"""The `etcd` commands report independent problems in one attempt."""

import json

import pytest

from orchestrator.commands.etcd.preflight.facts import PREREQUISITES
from orchestrator.commands.etcd.restore.steps import CompareStates
from orchestrator.engine import runs
from orchestrator.maintenance.declared_checks import acceptable_checks
from tests.fakes.prerequisites import prerequisites
from tests.fakes.refusals import blocking_checks
from tests.fakes.simulation import Simulation, kubeadm_cluster
from tests.fakes.site_etcd import ALARMS
from tests.scenario.operations import etcd


@pytest.fixture
def simulation(tmp_path, monkeypatch):
    return Simulation(kubeadm_cluster(planes=3), tmp_path, monkeypatch)


def checks_that_block(simulation, line):
    """Run a command line that must be refused, and must change nothing."""
    changes = list(simulation.site.changes)
    refusal = simulation.run(line, code=20).err
    assert simulation.site.changes == changes
    return blocking_checks(refusal)


def test_restore_reports_all_problems(simulation):
    etcd.back_up(simulation)
    etcd.damage_a_member(simulation)
    line = f"{etcd.RESTORE} --data-dir-mode new-path --data-dir /var/lib/etcd/new"

    assert checks_that_block(simulation, line) == {"OneMemberLost", "NewDataDir"}
    assert checks_that_block(simulation, f"{line} --accept one-member-lost") == {"NewDataDir"}


def test_restore_stores_accepted_names_as_earlier_releases_did(tmp_path, monkeypatch):
    simulation = Simulation(kubeadm_cluster(), tmp_path, monkeypatch)
    etcd.back_up(simulation)

    simulation.run(f"{etcd.RESTORE} --accept OtherCluster,OneMemberLost,UndecryptableData,FailedPreflight")

    [step] = (step for run in runs.journals() for step in run.plan.steps_of(CompareStates.Params))
    assert step.params.accepted == ("other-cluster", "one-member-lost", "undecryptable-data", "failed-preflight")


def test_rebuild_reports_all_problems(tmp_path, monkeypatch):
    simulation = Simulation(kubeadm_cluster(), tmp_path, monkeypatch)
    etcd.lose_the_control_plane(simulation)
    simulation.site.machines["cp-1"].joining.clean = False
    [record] = (tmp_path / "backups").glob("*.json")
    record.write_text(json.dumps(json.loads(record.read_text()) | {"authority": "1" * 64}))

    assert checks_that_block(simulation, etcd.REBUILD) == {"OtherRecoverySet", "UnsuitableMachine"}


def test_replacement_reports_all_problems(simulation):
    simulation.site.machines["cp-3"].answers |= {PREREQUISITES: lambda: prerequisites(kubelet="LoadState=masked")}

    assert checks_that_block(simulation, etcd.REPLACE_MEMBER) == {"HealthyMember", "FailedPreflight"}


def test_defragmentation_reports_all_problems(simulation):
    etcd.damage_a_member(simulation)
    simulation.site.machines["cp-2"].cut = True

    assert checks_that_block(simulation, "etcd defrag --yes") == {"EtcdHealth", "UnknownHost"}


def test_disarm_reports_all_problems(simulation):
    etcd.damage_a_member(simulation)
    simulation.site.alarms = [{"memberID": 2, "alarm": ALARMS["CORRUPT"]}]

    assert checks_that_block(simulation, "etcd disarm --yes") == {"EtcdAlarm", "EtcdHealth"}


def test_backup_reports_all_problems(simulation):
    simulation.site.machines["cp-3"].faults["etcd"] = "differs"
    for machine in simulation.site.planes():
        machine.db_size_bytes = 10**18

    assert checks_that_block(simulation, "etcd backup") == {"DifferentKeys", "DiskSpace"}


@pytest.mark.parametrize(
    ("command", "names"),
    [
        ("etcd restore", ["FailedPreflight", "OneMemberLost", "OtherCluster", "UndecryptableData"]),
        ("etcd replace-member", ["FailedPreflight", "HealthyMember", "NoSpare"]),
    ],
)
def test_names_that_can_be_accepted(command, names):
    assert [check.name for check in acceptable_checks(command)] == names
