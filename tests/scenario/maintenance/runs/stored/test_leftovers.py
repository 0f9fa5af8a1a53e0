"""What a killed run has left in the cluster is reported once its lock has expired, and removed by the next run."""

import pytest

from tests.fakes.site_outcome import leftovers
from tests.fakes.stored_runs import DRAIN

pytestmark = pytest.mark.slow


@pytest.fixture
def run(simulate):
    """A drain was killed in the middle of a move, and its journal is on another machine."""
    simulation = simulate(workers=2)
    simulation.site.add_deployment("shop", "cart", 1, on=("node-1",))
    simulation.kill(DRAIN, after="relabel")
    simulation.use_machine("elsewhere")
    return simulation


def detached(site):
    return [pod.key for pod in site.pods.values() if pod.move_record]


def test_status_reports_a_detached_pod_as_soon_as_the_lock_has_expired(run):
    [pod] = detached(run.site)
    assert "was detached" not in run("status").out

    run.site.pass_time(16)

    assert f"pod {pod} on node-1 was detached" in run("status --check", code=None).out


@pytest.mark.parametrize("line", ["cordon cp-1", "etcd backup"])
def test_next_run_returns_a_detached_pod_on_any_node(run, line):
    [pod] = detached(run.site)
    run.site.pass_time(16)

    assert pod in run(line).err
    assert detached(run.site) == []


@pytest.mark.parametrize("line", ["drain node-1 --ignore-daemonsets", "reboot node-1 --yes"])
def test_next_drain_of_the_node_finishes_the_move_instead_of_returning_the_pod(run, line):
    [pod] = detached(run.site)
    run.site.pass_time(16)

    assert "it was returned" not in run(line).err
    assert pod not in [each.key for each in run.site.pods.values()]


def test_drain_that_stops_early_leaves_the_pod_to_the_next_run(run):
    [pod] = detached(run.site)
    run.site.pass_time(16)
    run.site.rules.max_unavailable = 2
    run.kill("drain node-2 node-1 --ignore-daemonsets --yes", after="cordon")
    assert detached(run.site) == [pod]
    run.site.pass_time(16)

    assert pod in run("etcd backup").err
    assert detached(run.site) == []


def test_drain_that_does_not_select_a_detached_pod_returns_it(run):
    run.site.add_deployment("shop", "other", 1, on=("node-1",))
    run.site.pass_time(16)

    assert "it was returned" in run("drain node-1 --ignore-daemonsets --pod-selector app=other").err
    assert detached(run.site) == []


def test_dry_run_leaves_a_detached_pod(run):
    run.site.pass_time(16)

    run("cordon cp-1 --dry-run", code=3)

    assert detached(run.site)


def test_run_that_may_not_change_the_pod_prints_the_command_for_it(run):
    run.site.fixed_labels.add("shop")
    run.site.pass_time(16)

    assert "label --overwrite pod -n shop" in run("cordon cp-1").err


def test_probe_pod_is_reported_and_deleted(simulate):
    run = simulate(workers=2)
    run.kill("reboot node-1 --yes", after="probe")
    run.use_machine("elsewhere")
    run.site.pass_time(16)

    assert "probe pod kube-system/orchestrator-probe" in run("status").out
    run("cordon cp-1")

    assert leftovers(run.site) == []
