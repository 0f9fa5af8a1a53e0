"""The lab cleans up after a killed `up`, and leaves other clusters and unrelated containers alone."""

import os
import signal
import subprocess

import pytest

from lab import docker, state
from tests.lab.real import begin, guard, lab, until
from tests.lab.upgrading import powered_off_cluster

pytestmark = [pytest.mark.lab, pytest.mark.lab_full]
CRASH = "crash"
SETTINGS = ("--version", "1.33.4", "--offer", "1.33.4", "1.34.3")
NEIGHBOR = "neighbor"


@pytest.fixture(scope="module")
def neighbor(tmp_path_factory):
    with powered_off_cluster(NEIGHBOR, tmp_path_factory.mktemp(NEIGHBOR)) as site:
        yield site


@pytest.fixture
def daemon(neighbor):
    return docker.current()


@pytest.fixture
def crash(neighbor, tmp_path):
    """Starts a cluster, and removes what is left of it after the test."""
    started = []

    def start():
        with (tmp_path / "said").open("wb") as said:
            started.append(begin("up", "--name", CRASH, "--shape", "1+1", *SETTINGS, stdout=said, stderr=said))
        return started[-1]

    yield start
    for process in started:
        process.kill()
        process.wait()
    lab("down", "--name", CRASH)


@pytest.fixture
def stranger(daemon):
    """Someone else's container in the same daemon, with the name that a node could have."""
    name = "strange-worker"
    image = state.load(NEIGHBOR).image
    daemon.run("run", "--detach", "--network=none", f"--name={name}", "--entrypoint=sleep", image, "infinity")
    yield name
    daemon.run("rm", "--force", name)


def recorded(daemon):
    return state.load(CRASH) is not None


def node_asked_for(daemon):
    return any(f"--name {CRASH}-" in line for line in processes_of(CRASH))


def first_node(daemon):
    return bool(daemon.containers(CRASH))


def kubeadm_at_work(daemon):
    return daemon.succeeds("exec", f"{CRASH}-control-plane", "test", "-e", "/etc/kubernetes/admin.conf")


def joined(daemon):
    return daemon.succeeds("exec", f"{CRASH}-worker", "test", "-e", "/etc/kubernetes/kubelet.conf")


def processes_of(name):
    """Command lines of living processes that work on a cluster."""
    found = subprocess.run(["ps", "-eo", "pid,args"], capture_output=True, text=True, check=True).stdout
    return [line for line in found.splitlines() if f"--name={name}" in line or f"--name {name}-" in line]


def free(daemon, name):
    """Whether a container name is free. A container that is being created holds its name before it is listed."""
    image = state.load(NEIGHBOR).image
    made = daemon.succeeds("create", f"--name={name}", "--network=none", image)
    return made and daemon.succeeds("rm", name)


@pytest.mark.parametrize("moment", [recorded, node_asked_for, first_node, kubeadm_at_work])
def test_down_cleans_up_after_a_killed_up(crash, daemon, moment):
    rules = guard()
    process = crash()
    until("the moment", lambda: moment(daemon))

    process.kill()
    process.wait()
    lab("down", "--name", CRASH)

    assert guard() == rules
    assert daemon.containers(CRASH) == {}
    assert state.load(CRASH) is None
    assert not (state.run_directory() / "clusters" / CRASH).exists()
    assert processes_of(CRASH) == []
    assert [name for name in (f"{CRASH}-control-plane", f"{CRASH}-worker") if not free(daemon, name)] == []


def test_interrupted_up_exits_immediately_and_says_what_to_do(crash, daemon, tmp_path):
    process = crash()
    until("the moment", lambda: first_node(daemon))

    os.killpg(process.pid, signal.SIGINT)

    assert process.wait(timeout=30) == 130
    assert "`python -m lab down` removes what was begun" in (tmp_path / "said").read_text()
    until("what it started to end", lambda: processes_of(CRASH) == [])  # kind's docker ends when its daemon answered
    assert f"{CRASH}: 1+1 nodes, 1.33.4, creating" in lab("status").stdout.decode()


def test_down_leaves_other_clusters_and_unrelated_containers_alone(crash, daemon, stranger, neighbor):
    before = daemon.containers(NEIGHBOR)
    process = crash()
    until("the moment", lambda: recorded(daemon))
    process.kill()
    process.wait()

    lab("down", "--name", CRASH)

    assert stranger in daemon.run("ps", "--format={{.Names}}").split()
    assert daemon.containers(NEIGHBOR) == before
    lab("power", neighbor.plane, "on")
    neighbor.real.until_ready(neighbor.plane)
    lab("power", neighbor.plane, "off")


def test_up_refuses_names_used_by_unrelated_containers(daemon, stranger):
    done = lab("up", "--name", "strange", "--shape", "1+1", *SETTINGS, code=1)

    assert f"error: containers named {stranger} exist and are not the lab's" in done.stderr
    assert "hint: choose another name" in done.stderr
    assert state.load("strange") is None
    assert stranger in daemon.run("ps", "--format={{.Names}}").split()


def test_next_up_cleans_up_after_a_killed_one_and_completes_the_cluster(crash, daemon):
    process = crash()
    until("the moment", lambda: joined(daemon))
    process.kill()
    process.wait()

    again = lab("up", "--name", CRASH, "--shape", "1+1", *SETTINGS)

    assert f"{CRASH} was left half made: removing it first" in again.stderr
    assert state.load(CRASH).status == "up"
    assert len(daemon.containers(CRASH)) == 2
