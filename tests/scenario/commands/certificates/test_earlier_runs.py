"""A cluster is still the same after a CA replacement, so the runs from before it can be finished."""

import pytest

from orchestrator.commands.certificates.facts import ADMIN_CONF
from orchestrator.engine import runs
from tests.fakes.simulation import Simulation, kubeadm_cluster
from tests.scenario.operations import etcd

pytestmark = pytest.mark.slow
REPLACE_CA = "certificates replace-ca --yes"


@pytest.fixture
def cli(tmp_path, monkeypatch):
    return Simulation(kubeadm_cluster(), tmp_path, monkeypatch)


def test_cordon_is_undone_after_a_replacement_in_two_runs(cli):
    cli("cordon node-1")
    cordon = runs.last().id
    cli(f"{REPLACE_CA} --keep-old")
    cli(REPLACE_CA)

    cli("undo", cordon)

    assert not cli.site.nodes["node-1"].unschedulable


def test_restore_can_be_cleaned_up_but_not_undone(cli):
    etcd.back_up(cli)
    cli(etcd.RESTORE)
    restore = runs.last().id
    cli(REPLACE_CA)

    assert "the CA has been replaced" in cli("undo", restore, "--yes", code=20).err
    assert "Deleted the old etcd data" in cli("etcd", "cleanup", restore, "--yes").out


def test_restore_that_has_not_replaced_the_data_is_not_resumed(cli):
    etcd.back_up(cli)
    cli.kill(etcd.RESTORE, after="restore_data")
    restore = runs.last().id
    cli(REPLACE_CA)
    revision = cli.site.revision

    assert "the CA has been replaced" in cli("resume", restore, code=20).err
    assert cli.site.revision == revision


def test_new_cluster_at_the_same_address_is_still_refused(cli):
    cli("cordon node-1")
    cordon = runs.last().id
    cli(REPLACE_CA)
    cli.kubeconfig.write_bytes(kubeadm_cluster().planes()[0].files[ADMIN_CONF])

    error, _, hint = cli("undo", cordon, code=2).err.partition("hint: ")

    assert "belongs to a different cluster" in error
    assert "--context" not in hint  # it would select what has just been refused
