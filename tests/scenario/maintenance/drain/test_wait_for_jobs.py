"""`--wait-for-jobs`: Jobs end before any pod of their node is evicted."""

import pytest

from orchestrator.engine.plan import Blocked, Done, Needed
from orchestrator.engine.stopping import Stop
from orchestrator.errors import GoalNotReached, Interrupted
from orchestrator.kube.model import OwnerRef
from tests.fakes.crash import Crash, Life
from tests.fakes.world import drain

HOURS_2 = 7200.0
CORDON = ("cordon", "node-1")


@pytest.fixture(autouse=True)
def _web(cluster):
    cluster.add_controller("ReplicaSet", "default", "web", 1, on=("node-1",))


def job(cluster, name="night", *, pod="a", ends_in_s=None, api="batch/v1", **facts):
    """The pod of a Job that has run for 12 minutes."""
    owner = OwnerRef("Job", name, api, f"uid-{name}")
    made = cluster.add_pod("shop", f"{name}-{pod}", "node-1", controller=owner, created=cluster.wall() - 720, **facts)
    if ends_in_s:
        cluster.after(ends_in_s, lambda: cluster.change_pod(made.key, phase="Succeeded", ready=False))


def patient(**flags):
    return drain("node-1", **{"wait_for_jobs_s": HOURS_2, "timeout_s": 30.0, **flags})


def left(cluster):
    return sorted(pod.name for pod in cluster.pods.values() if pod.node == "node-1")


def test_no_pod_is_evicted_before_the_last_job_has_finished_and_the_drain_keeps_its_own_time(world, cluster):
    job(cluster, ends_in_s=100)
    job(cluster, "report", ends_in_s=300)
    evicted_at = []

    world.start(patient(), life=Life(then={2: lambda: evicted_at.append(world.clock.now())}))

    assert 300 <= evicted_at[0] <= 303
    assert left(cluster) == []


def test_the_plan_and_the_wait_say_which_jobs_run_and_for_how_long(world, cluster):
    job(cluster, ends_in_s=100)
    job(cluster, pod="b", ends_in_s=100)

    _, planned, _ = world.preview(patient())
    world.start(patient())

    assert all(part in planned.decision.why for part in ("2h", "shop/night", "2 pods", "12m"))
    assert all(part in world.sink.named("gate.waiting")[-1].fields["why"] for part in ("shop/night", "13m"))


def test_when_the_time_is_up_the_run_fails_with_all_jobs_named_and_nothing_evicted(world, cluster):
    for number in range(7):
        job(cluster, f"night-{number}")

    with pytest.raises(GoalNotReached) as raised:
        world.start(patient(wait_for_jobs_s=60.0))

    assert raised.value.exit_code == 30
    head, *lines = str(raised.value).splitlines()
    jobs = [f"shop/night-{number}" for number in range(7)]
    assert all(part in head for part in ("node-1", "7 Jobs", "1m"))
    assert [line.split()[0] for line in lines] == jobs
    assert raised.value.with_flags == ("--wait-for-jobs 0", f"--accept ApplicationsAtRisk={','.join(jobs)}")
    assert world.effects == [CORDON]


def test_ctrl_c_ends_the_wait_immediately_and_a_resume_continues_with_it(world, cluster):
    job(cluster, ends_in_s=100)
    stop = Stop()
    cluster.after(20, stop.request)
    with pytest.raises(Interrupted):
        world.start(patient(), stop=stop)
    assert world.clock.now() < 23
    assert world.effects == [CORDON]

    world.resume()

    assert world.clock.now() >= 100
    assert left(cluster) == []


def test_a_run_that_is_killed_while_it_waits_keeps_waiting(world, cluster):
    job(cluster, ends_in_s=100)
    life = Life()
    cluster.after(20, lambda: setattr(life, "dead", True))
    with pytest.raises(Crash):
        world.start(patient(), life=life)

    world.resume()

    assert world.clock.now() >= 100
    assert left(cluster) == []


def test_a_resume_cordons_a_node_again_before_it_waits(world, cluster):
    job(cluster, ends_in_s=100)
    with pytest.raises(GoalNotReached):
        world.start(patient(wait_for_jobs_s=60.0))
    cluster.change_node("node-1", unschedulable=False, cordon=None)

    world.resume()

    assert world.effects[:2] == [CORDON, CORDON]
    assert left(cluster) == []


@pytest.mark.parametrize(
    "facts",
    [
        {"phase": "Succeeded"},
        {"phase": "Failed"},
        {"deleting_since": 1.0},
        {"phase": "Pending", "waiting_reason": "ImagePullBackOff"},
        {"phase": "Pending", "waiting_reason": "CreateContainerConfigError"},
        {"api": "batch.volcano.sh/v1alpha1"},
    ],
)
def test_nobody_waits_for_a_pod_that_does_no_work_of_a_job(world, cluster, facts):
    job(cluster, **facts)

    _, planned, _ = world.preview(patient())

    assert isinstance(planned.decision, Done)


def test_a_pod_whose_init_containers_run_is_waited_for(world, cluster):
    job(cluster, phase="Pending", ready=False, waiting_reason="PodInitializing")

    _, planned, _ = world.preview(patient())

    assert all(part in planned.decision.why for part in ("shop/night", "PodInitializing"))


def test_a_job_that_the_drain_would_not_evict_is_not_waited_for(world, cluster):
    job(cluster)

    world.start(patient(pod_selector="app=web"))

    assert left(cluster) == ["night-a"]


def test_the_scratch_space_of_a_job_that_is_waited_for_needs_no_flag(world, cluster):
    job(cluster, ends_in_s=100, empty_dir=True)

    without, planned = world.preview(drain("node-1"))[-1], world.preview(patient())[-1]
    world.start(patient())

    assert isinstance(without.decision, Blocked)
    assert isinstance(planned.decision, Needed)
    assert "2 pods" in planned.decision.why
    assert left(cluster) == []
