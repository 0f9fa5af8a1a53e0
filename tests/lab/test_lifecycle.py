"""`lab up` reuses a running cluster and refuses invalid requests, and `lab status` describes it."""

from concurrent.futures import ThreadPoolExecutor
from itertools import count, takewhile

import pytest

from lab import docker, network, state
from tests.lab.real import CONTROL_PLANE, NAME, WORKER, WORKER2, guard, lab

pytestmark = [pytest.mark.lab, pytest.mark.lab_full]
SETTINGS = ("--version", "1.33.4", "--offer", "1.33.4", "1.34.3")


@pytest.fixture
def daemon(real):
    return docker.current()


def nodes(daemon):
    """Containers of the shared cluster."""
    return daemon.containers(NAME)


def test_up_reuses_an_existing_cluster(real, daemon):
    before = nodes(daemon)

    done = lab("up", "--name", NAME, "--shape", "1+2", *SETTINGS)

    assert nodes(daemon) == before
    assert done.stdout.decode().split()[:3] == ["kubectl", "--kubeconfig", str(real.cluster.kubeconfig)]
    assert f"creating {NAME}" not in done.stderr


@pytest.mark.parametrize(
    "other", [("--shape", "1+1"), ("--version", "1.34.3"), ("--offer", "1.33.4"), ("--image", "kindest/node:v1.33.0")]
)
def test_up_with_other_settings_is_refused(real, daemon, other):
    before = nodes(daemon)

    done = lab("up", "--name", NAME, *SETTINGS, *other, code=1)

    assert f"error: {NAME} is up with other settings: 1+2, 1.33.4, offering 1.33.4, 1.34.3" in done.stderr
    assert f"hint: python -m lab down --name {NAME}, or choose another --name" in done.stderr
    assert nodes(daemon) == before


@pytest.mark.parametrize(
    ("words", "said"),
    [
        (("up", "--name", "Not a name"), "small letters, digits and hyphens"),
        (("up", "--name", "wrong", "--shape", "0+1"), "--shape 1+2"),
        (("up", "--name", "wrong", "--version", "1.2.3"), "choose one of 1.20.3, 1.21.2"),
        (("up", "--name", "wrong", "--offer", "1.2.3"), "choose one of 1.20.3, 1.21.2"),
        (("kubeconfig", "--name", "wrong"), "python -m lab up --name wrong"),
        (("demo", "--context", "production"), "begins with kind- or minikube"),
        (("clean",), "python -m lab down --all"),
    ],
)
def test_invalid_request_is_refused_with_a_remedy(real, words, said):
    done = lab(*words, code=1)

    error, _, remedy = done.stderr.partition("hint: ")
    assert "error: " in error
    assert said in remedy
    assert state.load("wrong") is None


@pytest.mark.parametrize(
    "words", [("power", "wrong", "off"), ("network", "wrong", "cut"), ("ssh", "wrong", "--", "true")]
)
def test_error_for_an_unknown_node_lists_the_existing_ones(real, words):
    done = lab(*words, code=1)

    error, _, remedy = done.stderr.partition("hint: ")
    assert "error: " in error
    reported = remedy.partition("nodes are: ")[2]  # including those of any other running clusters
    assert {CONTROL_PLANE, WORKER, WORKER2} <= set(reported.strip().split(", "))
    assert state.load("wrong") is None


def test_packet_guard_stays_in_place_throughout_another_up(daemon):
    rules = guard()
    with ThreadPoolExecutor(1) as pool:
        others = pool.submit(lambda: [network.ensure(daemon, sealed=True) for _ in range(10)])

        seen = [guard() for _ in takewhile(lambda _: not others.done(), count())]

        others.result()
    assert len(seen) > 10
    assert [each for each in seen if each != rules] == []


def test_down_reports_a_cluster_that_does_not_exist(real):
    done = lab("down", "--name", "nobody")

    assert "there is no cluster nobody" in done.stderr


def test_status_shows_every_node_with_address_role_and_condition(real):
    reported = lab("status").stdout.decode()

    lines = [line.split() for line in reported.splitlines() if line.startswith(f"  {NAME}-")]
    slot = real.cluster.slot
    assert f"{NAME}: 1+2 nodes, 1.33.4, up, {real.cluster.kubeconfig}" in reported.splitlines()
    assert lines == [
        [CONTROL_PLANE, f"198.18.{slot}.11", "control-plane", "on"],
        [WORKER, f"198.18.{slot}.12", "worker", "on"],
        [WORKER2, f"198.18.{slot}.13", "worker", "on"],
    ]
