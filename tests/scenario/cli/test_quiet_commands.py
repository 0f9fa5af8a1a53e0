"""`--quiet` of the commands that leave it to `@command`."""

import json
from contextlib import closing

import pytest

from tests.fakes.simulation import Simulation, kubeadm_cluster
from tests.fakes.terminal import on_terminal

pytestmark = pytest.mark.slow


@pytest.fixture
def run(tmp_path, monkeypatch):
    with closing(Simulation(kubeadm_cluster(workers=2), tmp_path, monkeypatch)) as simulation:
        yield simulation


@pytest.mark.parametrize(
    "line",
    [
        "status",
        "status --wait 1m",
        "certificates",
        "cordon node-1",
        "etcd list",
        "etcd verify last",
        "etcd prune --keep last=1",
        "etcd status",
        "etcd defrag --yes",
    ],
)
def test_success_prints_nothing(run, line):
    run("etcd backup")

    done = run(f"{line} -q")

    assert (done.out, done.err) == ("", "")


@pytest.mark.parametrize("line", ["certificates --expires-within 20000d", "etcd list --max-age 1h", "cordon node-9"])
def test_a_failure_prints_what_it_would_without_the_flag(run, line):
    loud = run(line, code=None)

    quiet = run(f"{line} -q", code=None)

    assert loud.code
    assert (quiet.code, quiet.out, quiet.err) == (loud.code, loud.out, loud.err)


def test_a_document_is_still_written_and_the_next_command_is_not_quiet(run):
    done = run("cordon node-1 -q -o json")

    assert (json.loads(done.out)["outcome"], done.err) == ("cordoned", "")
    assert run("uncordon node-1").out


def test_a_question_comes_after_its_plan_and_ends_the_output(run):
    session = on_terminal("certificates", "renew", "-q", make_app=run.app(), typed="y\n")

    plan, _, rest = session.text.partition("Proceed? [y/N] ")
    assert session.code == 0
    assert "cp-1" in plan
    assert rest.strip() == "y"
