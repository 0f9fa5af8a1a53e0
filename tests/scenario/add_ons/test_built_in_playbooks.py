"""Each built-in playbook runs to its end on a cluster with add-ons."""

from functools import partial

import pytest

from orchestrator.cli.playbooks import built_in_playbooks
from tests.fakes.add_ons import WORKERS
from tests.fakes.site_outcome import shortcomings

pytestmark = pytest.mark.slow

VARIABLES = {
    "k3s-upgrade": "-e version=v1.36.4+k3s1",
    "rke2-upgrade": "-e version=v1.36.4+rke2r1",
    "maintenance": "-e version=1.37 -e backups=./backups",
    "rolling-upgrade": "-e version=1.37 -e backups=./backups",
}
BACKUP = "nightly-etcd-backup"


def install(machine, version, _job):
    """Simulate the script of a k3s or RKE2 playbook. `test_rancher_playbooks.py` tests the real ones."""
    yield 5.0
    if machine.site.nodes[machine.name].unschedulable:
        machine.packages["kubelet"].version = version
        machine.restart_kubelet()


@pytest.mark.lab_full
@pytest.mark.parametrize("name", sorted(set(built_in_playbooks()) - {BACKUP}))
def test_playbook_drains_all_workers_once_it_may_delete_empty_dirs(simulation, site, name):
    variables = VARIABLES.get(name, "")
    for machine in site.machines.values():
        machine.programs["sh"] = partial(install, machine, variables.partition("version=v")[2])
        machine.harmless_programs = {"sh"}  # `prepare` runs before the drain
    line = f"play {name} {variables} --yes"
    refused = simulation.run(line, code=20)
    assert "-e drain.delete-emptydir-data=true" in refused.out + refused.err
    assert site.changes == []

    simulation.run(f"{line} -e drain.delete-emptydir-data=true")

    assert all(("cordon", node) in site.changes for node in WORKERS)
    assert shortcomings(site, None) == []
    simulation.run("status --check")


def test_backup_needs_no_option(simulation):
    simulation.run(f"play {BACKUP} -e backups=./backups --yes")

    assert len(list((simulation.home / "backups").glob("*.json"))) == 1
