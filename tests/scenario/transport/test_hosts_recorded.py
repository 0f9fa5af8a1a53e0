"""What runs on hosts is in the run's record; work on many hosts at once."""

import threading
from contextlib import suppress
from types import SimpleNamespace

import pytest

from orchestrator.cluster.client import NodeHosts, WriteClient
from orchestrator.engine.clock import SystemClock
from orchestrator.engine.parallel import attempt_all
from orchestrator.errors import BadUsage, CommandTimedOut, HostError
from orchestrator.kube.model import Node
from orchestrator.transport.config import SshConfig
from orchestrator.transport.locate import ContainerLocation, SshLocation
from orchestrator.transport.pool import HostPool
from orchestrator.transport.recorded import RecordingHost
from orchestrator.transport.secrets import Secrets
from tests.fakes.disk import small_disk
from tests.fakes.hosts import local
from tests.fakes.sink import Recorder

LONG_S = 30.0


@pytest.fixture
def events():
    return []


@pytest.fixture
def host(tmp_path, events):
    def emit(name, *, level="info", **fields):
        events.append((name, level, fields))

    return RecordingHost(local(name="node-1"), tmp_path / "run-1", emit, SystemClock())


def record(tmp_path, number):
    return tmp_path / "run-1" / "hosts" / "node-1" / f"{number:04d}.log"


def test_a_command_is_an_event_and_a_file_that_only_its_owner_reads(host, tmp_path, events):
    done = host.run(["sh", "-c", "echo out; printf '\\377' >&2; exit 3"], timeout_s=LONG_S)

    [(name, level, fields)] = events
    assert (name, level, fields["host"], fields["rc"]) == ("host.command", "debug", "node-1", 3)
    assert fields["argv"] == list(done.argv)
    assert fields["took_s"] == round(done.took_s, 3)
    path = tmp_path / "run-1" / fields["output"].removeprefix("run-1/")
    lines = path.read_text().splitlines()
    assert lines[0].startswith("$ sh -c ")
    assert sorted(lines[1:-1]) == ["\\xff", "out"]
    assert lines[-1].startswith("# rc=3 after ")
    assert path.stat().st_mode & 0o777 == 0o600
    assert path.parent.stat().st_mode & 0o777 == 0o700


def test_commands_after_a_run_are_not_recorded(tmp_path):
    machines = NodeHosts(lambda node: local(name=node.name), SystemClock(), tmp_path / "kept")
    machines.add_nodes([Node.at("node-1", "198.18.0.11")])
    writer, written = WriteClient(SimpleNamespace(), SystemClock(), Recorder(), machines=machines), []
    journal = SimpleNamespace(run="run-1", command=lambda **fields: written.append(fields["argv"]))

    with suppress(ZeroDivisionError), writer.recording(tmp_path / "run-1", journal, Recorder()):
        writer.host("node-1").run(["true"], timeout_s=LONG_S)
        raise ZeroDivisionError
    writer.host("node-1").run(["false"], timeout_s=LONG_S)

    assert written == [["true"]]


def test_interrupted_command_is_recorded_with_its_error(host, tmp_path, events):
    with pytest.raises(CommandTimedOut):
        host.run(["sleep", "5"], timeout_s=0.2)

    assert events[0][2]["rc"] is None
    assert "CommandTimedOut" in record(tmp_path, 1).read_text()


def test_lines_still_reach_the_callback(host):
    reported = []

    host.run(["echo", "hello"], timeout_s=LONG_S, on_line=reported.append)

    assert reported == ["hello"]


def test_output_of_a_private_command_is_not_recorded(host, tmp_path):
    reported = []

    done = host.run(["echo", "a-join-token"], timeout_s=LONG_S, private=True, on_line=reported.append)

    assert done.text == "a-join-token"
    assert "a-join-token" not in record(tmp_path, 1).read_text().split("\n", 1)[1]


def test_contents_of_files_are_in_no_record(host, tmp_path, events):
    (tmp_path / "there").mkdir()
    path, copy = f"{tmp_path}/there/file", tmp_path / "copy"

    host.write(path, b"s3cret", mode=0o600, owner="", timeout_s=LONG_S)
    assert host.read(path, timeout_s=LONG_S) == b"s3cret"
    host.fetch(path, copy, timeout_s=LONG_S)
    host.send(copy, path, mode=0o600, owner="", timeout_s=LONG_S)
    host.close()

    assert [(n, f["what"], f["path"], f["size_bytes"]) for n, _, f in events] == [
        ("host.file", what, path, 6) for what in ("write", "read", "fetch", "send")
    ]
    assert "s3cret" not in str(events)
    assert not (tmp_path / "run-1").exists()


def test_records_of_a_resumed_run_follow_those_before(host, tmp_path, events):
    host.run(["true"], timeout_s=LONG_S)

    RecordingHost(local(name="node-1"), tmp_path / "run-1", lambda *_, **__: None, SystemClock()).run(
        ["true"], timeout_s=LONG_S
    )

    assert record(tmp_path, 2).exists()


# ---- many -------------------------------------------------------------------------------------------------------


def test_pool_shares_hosts_and_closes_them_on_exit(tmp_path):
    with HostPool(SshConfig(tmp_path / "none", None), Secrets(), SystemClock(), retry_timeout_s=0) as pool:
        one = pool.host(SshLocation("node-1", "10.0.0.1"))

        assert pool.host(SshLocation("node-1", "10.0.0.1")) is one
        assert pool.host(ContainerLocation("docker", "kind-worker")).name == "kind-worker"
        with pytest.raises(BadUsage, match="invalid host name"):
            pool.host(SshLocation("node 1", ""))


def test_parallel_work_continues_after_a_failure_and_keeps_its_order():
    def work(item):
        if item == 3:
            raise HostError("3 is broken", remedy="mend it")
        return item * 10

    outcomes = attempt_all(range(6), work, at_once=2)

    assert [o.item for o in outcomes] == list(range(6))
    assert [o.value for o in outcomes] == [0, 10, 20, None, 40, 50]
    assert [str(o.error) for o in outcomes if o.error] == ["3 is broken"]
    assert attempt_all([], work) == ()


def test_parallelism_is_limited():
    lock, gate = threading.Lock(), threading.Barrier(3, timeout=30)
    now = most = 0

    def work(_):
        nonlocal now, most
        with lock:
            now += 1
            most = max(most, now)
        gate.wait()
        with lock:
            now -= 1

    attempt_all(range(9), work, at_once=3)

    assert most == 3


def test_a_bug_is_not_mistaken_for_the_failure_of_a_host():
    with pytest.raises(ZeroDivisionError):
        attempt_all([1], lambda n: n // 0)


@pytest.mark.parametrize("lines", [1, 10_000])
def test_full_disk_does_not_interrupt_a_command(host, lines):
    with small_disk(1):
        done = host.run(["seq", str(lines)], timeout_s=LONG_S)

    assert (done.rc, len(done.stdout.split())) == (0, lines)


def test_command_runs_although_its_log_cannot_be_created(host, tmp_path):
    (tmp_path / "run-1").write_text("not a directory")

    assert host.run(["true"], timeout_s=LONG_S).rc == 0
