"""A new kubelet that rejects its settings before the drain, or that crashes after it."""

import pytest

from orchestrator.cluster.facts import queries
from orchestrator.commands.upgrade.kubelet_check_steps import kubelet_check
from orchestrator.errors import CommandFailed, GoalNotReached, Refused
from orchestrator.maintenance.kubeadm.components.crashes import GIVE_UP_AFTER_S
from orchestrator.maintenance.kubeadm.packages.sources import APT
from tests.fakes import site_answers
from tests.fakes.services import section
from tests.fakes.simulation import Simulation, kubeadm_cluster

pytestmark = pytest.mark.slow
APPLY, OLD, NEW = "upgrade apply --to 1.37 --yes --no-try-data", "1.36.3", "1.37.2"
ENV = "/var/lib/kubelet/kubeadm-flags.env"
REJECTION = section("flag", "network-plugin", ENV, text="unknown flag: --network-plugin")
FATAL = "failed to run Kubelet: unable to determine reserved CPU resources for static policy"


@pytest.fixture
def site():
    return kubeadm_cluster(planes=1, workers=1)


@pytest.fixture
def run(site, tmp_path, monkeypatch):
    return Simulation(site, tmp_path, monkeypatch)


def one_line(output):
    return " ".join((output.err + output.out).split())


def test_rejection_stops_the_run_before_the_drain_until_it_is_fixed(site, run):
    worker = site.machines["node-1"]
    worker.units.rejected_flags["kubelet"] = REJECTION

    stopped = run(APPLY, code=Refused.exit_code)

    assert f"unknown flag: --network-plugin (in {ENV})" in one_line(stopped)
    assert (worker.settings, worker.running, site.nodes["node-1"].unschedulable) == (NEW, OLD, False)

    run("resume last", code=Refused.exit_code)
    worker.units.rejected_flags.clear()
    run("resume last")

    assert worker.running == NEW


def test_accepted_rejection_is_a_warning(site, run):
    site.machines["node-1"].units.rejected_flags["kubelet"] = REJECTION

    assert "--network-plugin" in one_line(run(f"{APPLY} --accept FlagsRefused"))


def test_check_that_cannot_run_is_reported_as_not_checked(site, run):
    def fail():
        raise CommandFailed("cannot run binaries from /var/tmp", remedy="free some space", rc=1)

    site.machines["cp-1"].units.rejected_flags["kubelet"] = section("unchecked", text="the binary does not run")
    site.machines["node-1"].answers[kubelet_check(APT)] = fail

    done = run(APPLY)

    assert one_line(done).count("were not checked") == 2
    summary = " ".join(done.out.partition("Not checked:")[2].split())
    assert "kubelet settings on cp-1: the binary does not run" in summary
    assert "kubelet settings on node-1: cannot run binaries" in summary


@pytest.mark.parametrize(
    ("node", "is_seen_running"),
    [("node-1", True), ("cp-1", True), ("node-1", False)],
    ids=["worker", "cp", "no process"],
)
def test_restart_loop_stops_the_run_early_with_the_kubelets_error(site, run, node, is_seen_running):
    machine, crashing_since = site.machines[node], []
    machine.units.fatal_errors[NEW] = FATAL

    def versions():
        answer = site_answers._look(machine)
        if not machine.units.fatal_error:
            return answer
        crashing_since.append(site.wall())
        return answer if is_seen_running else answer.replace("@@running", "@@none")

    machine.answers[queries.HOST_VERSIONS] = versions

    stopped = run(APPLY, code=GoalNotReached.exit_code)

    assert f"the kubelet on {node} is in a restart loop: {FATAL}" in one_line(stopped)
    assert "firewall" not in one_line(stopped)
    assert site.wall() - crashing_since[0] < 2 * GIVE_UP_AFTER_S

    machine.units.fatal_errors.clear()
    machine.start_kubelet()
    run("resume last")
