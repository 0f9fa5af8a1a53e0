"""Each command that takes a node out checks its workloads first."""

from types import SimpleNamespace

import pytest

from orchestrator.cli.main import main
from orchestrator.kube.model import PersistentVolume, Taint
from orchestrator.kube.selectors import Selector
from tests.fakes.application import SiteApp
from tests.fakes.site import FakeSite
from tests.fakes.time import FakeClock


class Looking(SiteApp):
    """Goes as far as the command does before it asks whether to begin."""

    def perform(self, plan, **how):
        return super(SiteApp, self).perform(plan, **how)


@pytest.fixture
def site(tmp_path):
    made = FakeSite(FakeClock(), tmp_path / "site", planes=1, workers=3)
    made.add_controller("StatefulSet", "shop", "db", 1, on=("node-1",))
    made.pass_time(1)
    return made


@pytest.fixture
def run(site, kubeconfig, capsys):
    def called(*words):
        with pytest.raises(SystemExit) as end:
            main(list(words), make_app=lambda *args, **kwargs: Looking(site, *args, **kwargs))
        return SimpleNamespace(code=end.value.code, err=" ".join(capsys.readouterr().err.split()))

    return called


@pytest.mark.parametrize("command", ["drain", "reboot", "os-upgrade --reboot always", "node remove"])
def test_a_pdb_that_can_never_open_stops_a_command_before_the_first_cordon(site, run, command):
    site.add_budget("shop", "db", min_available=1, app="db")
    site.pass_time(1)

    refused = run(*command.split(), "node-1", "--yes")
    accepted = run(*command.split(), "node-1", "--accept", "ApplicationsAtRisk=shop/db", "--dry-run")

    assert (refused.code, accepted.code) == (20, 3), refused.err + accepted.err
    assert "PDB db (minAvailable: 1)" in refused.err
    assert f"orchestrator {command} node-1" in refused.err
    assert "--accept ApplicationsAtRisk=shop/db" in refused.err
    assert not site.nodes["node-1"].unschedulable


@pytest.mark.parametrize(
    "command", ["node remove", "os-upgrade --reboot always --strategy replace --create-machine true"]
)
def test_data_on_its_disk_stop_the_removal_of_a_node(site, run, command):
    site.change_node("node-1", labels={"disk": "one"})
    site.volumes.append(PersistentVolume("pv-1", "shop/archive", (Selector({"disk": "one"}),), directory=True))

    refused = run(*command.split(), "node-1", "--yes")

    assert refused.code == 20
    assert "shop/archive (data loss)" in refused.err
    assert not site.nodes["node-1"].unschedulable


def test_giving_up_a_lost_node_names_its_workloads_and_is_not_stopped(site, run):
    site.add_pod("shop", "shell", "node-1")
    site.machines["node-1"].power_off()
    site.change_node("node-1", taints=(Taint("node.kubernetes.io/unreachable", "", "NoExecute"),))
    site.pass_time(120)

    done = run("node", "lost", "node-1", "--fenced", "--dry-run")

    assert done.code == 3, done.err
    assert "shop/shell: data loss" in done.err
