"""Nodes in containers, by a runtime that is a script: what it is called with, and what its own complaints mean."""

import pytest

from orchestrator.errors import HostLacks, HostUnreachable
from orchestrator.transport.process import ContainerTransport
from tests.fakes.hosts import machine
from tests.fakes.time import FakeClock

LONG_S = 30.0


@pytest.fixture
def runtime(tmp_path):
    """Create a fake docker binary, and return its path."""

    def of(script):
        path = tmp_path / "docker"
        path.write_text(f"#!/bin/sh\n{script}\n")
        path.chmod(0o755)
        return str(path)

    return of


def test_a_command_runs_in_the_container_as_root(runtime, tmp_path):
    engine = runtime(f'echo "$1 $2 $3 $4" > {tmp_path}/called; shift 4; exec "$@"')
    host = machine(ContainerTransport("kind-worker", engine))

    done = host.run(["sh", "-c", "cat; exit 3"], stdin=b"input", timeout_s=LONG_S)

    assert (done.rc, done.stdout) == (3, b"input")
    assert (tmp_path / "called").read_text() == "exec -i --user=0 kind-worker\n"
    host.close()


@pytest.mark.parametrize(
    "complaint",
    [
        "Error response from daemon: No such container: kind-worker",
        "Error response from daemon: container 3f is not running",
        "Cannot connect to the Docker daemon at unix:///dev/null. Is the docker daemon running?",
    ],
)
def test_missing_container_is_an_unreachable_host(runtime, complaint):
    host = machine(ContainerTransport("kind-worker", runtime(f"echo '{complaint}' >&2; exit 1")))

    with pytest.raises(HostUnreachable, match="kind-worker") as caught:
        host.run(["true"], timeout_s=LONG_S)

    assert caught.value.retryable


def test_missing_runtime_is_reported_without_retries():
    clock = FakeClock()
    host = machine(ContainerTransport("kind-worker", "no-such-runtime"), retry_timeout_s=30, clock=clock)

    with pytest.raises(HostLacks, match="no-such-runtime") as caught:
        host.run(["true"], timeout_s=LONG_S)

    assert clock.slept == []
    assert "--ssh" in caught.value.remedy


@pytest.mark.parametrize(
    "complaint",
    [
        "Cannot connect to the Docker daemon at unix:///no/such.sock. Is the docker daemon running?",
        "failed to connect to the docker API at unix:///no/such.sock; check if the path is correct: no such file",
        "permission denied while trying to connect to the Docker daemon socket at unix:///dev/null",
    ],
)
def test_unavailable_daemon_is_reported_without_retries(runtime, complaint):
    clock = FakeClock()
    transport = ContainerTransport("kind-worker", runtime(f"echo '{complaint}' >&2; exit 1"))

    with pytest.raises(HostLacks, match="connect") as caught:
        machine(transport, retry_timeout_s=30, clock=clock).run(["true"], timeout_s=LONG_S)

    assert clock.slept == []
    assert "DOCKER_HOST" in caught.value.remedy
