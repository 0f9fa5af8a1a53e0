"""The contract of a cluster's hosts, as actions see them. Test modules with a `place` fixture import all of it.

`place` has `writer`, a ClusterWriter; `clock`, its time; `looks()`, how many questions came to the host of `node-1`;
`command`, one that notes each of its runs (`runs()`) and ends with `rc`, or not at all when it `hangs`; `another` one;
`lose(errand)`, as if the host had gone down under it; `file(contents)`, a file on the host; `endpoints()`, a
context with an address and a port that take connections, and others that refuse them.
"""

import hashlib
import threading
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace

import pytest

from orchestrator.cluster.client import FRESH_S
from orchestrator.cluster.facts import queries
from orchestrator.cluster.facts.host import parse_connections, parse_host
from orchestrator.cluster.protocols import JobId, JobStatus
from orchestrator.errors import BadUsage, CommandTimedOut, HostFileMissing, Refused, StoreError
from orchestrator.maintenance.backups.store.destinations.url import open_store

LONG_S = 60.0
STEP = JobId("plan-1", "1/node-1/packages.install")


def finish(place, errand=STEP, argv=None, **how):
    return place.writer.run_to_completion("node-1", argv or place.command, errand, **{"timeout_s": LONG_S, **how})


# ---- questions --------------------------------------------------------------------------------------------------


def test_only_defined_queries_are_run(place):
    another = replace(queries.HOST_VERSIONS, script="reboot")

    with pytest.raises(ValueError, match="is not a defined query"):
        place.writer.ask("node-1", another)

    assert place.looks() == 0


def test_answer_uses_the_section_format(place):
    assert parse_host("node-1", place.writer.ask("node-1", queries.HOST_VERSIONS)).boot_id


def test_fresh_answer_is_reused(place):
    first = place.writer.ask("node-1", queries.HOST_VERSIONS)
    place.clock.pass_to(place.clock.now() + FRESH_S * 0.9)

    assert place.writer.ask("node-1", queries.HOST_VERSIONS) == first
    assert place.looks() == 1


def test_stale_answer_is_fetched_again(place):
    place.writer.ask("node-1", queries.HOST_VERSIONS)
    place.clock.pass_to(place.clock.now() + FRESH_S * 1.1)

    place.writer.ask("node-1", queries.HOST_VERSIONS)

    assert place.looks() == 2


def test_concurrent_identical_queries_share_one_answer(place):
    with ThreadPoolExecutor(8) as pool:
        answers = set(pool.map(lambda _: place.writer.ask("node-1", queries.HOST_VERSIONS), range(8)))

    assert len(answers) == 1
    assert place.looks() == 1


@pytest.mark.parametrize(("touched", "looks"), [("node-1", 2), ("node-2", 1)])
def test_write_access_drops_only_that_hosts_cached_answers(place, touched, looks):
    place.writer.ask("node-1", queries.HOST_VERSIONS)
    place.writer.host(touched)

    place.writer.ask("node-1", queries.HOST_VERSIONS)

    assert place.looks() == looks


def test_command_invalidates_earlier_answers(place):
    place.writer.ask("node-1", queries.HOST_VERSIONS)
    finish(place)

    assert STEP.plan in place.writer.ask("node-1", queries.JOB_PLANS).split()
    assert place.looks() == 2


def test_connection_check_reports_success_or_the_error(place):
    with place.endpoints() as (there, not_there):
        answer = place.writer.ask("node-1", queries.CONNECT, *map(str, (*there, *not_there)))

    assert parse_connections(answer) == {there: "", not_there: "Connection refused"}


# ---- commands that outlast a process ----------------------------------------------------------------------------


def test_a_command_that_was_never_started_has_left_nothing(place):
    assert place.writer.job_status("node-1", STEP) == JobStatus("absent")


@pytest.mark.parametrize("rc", [0, 7])
def test_command_runs_to_completion_and_its_result_is_kept(place, rc):
    place.rc = rc

    done = finish(place)

    assert (done.rc, done.stdout, done.stderr) == (rc, b"out\n", b"err\n")
    assert place.writer.job_status("node-1", STEP) == JobStatus("ended", rc)


def test_successful_command_is_not_run_again(place):
    first = finish(place)

    again = finish(place)

    assert (again.rc, again.stdout) == (first.rc, first.stdout)
    assert place.runs() == 1


def test_successful_command_is_run_again_on_restart(place):
    finish(place)

    finish(place, restart=True)

    assert place.runs() == 2


def test_failed_command_is_run_again(place):
    place.rc = 100
    finish(place)
    place.rc = 0

    assert finish(place).rc == 0
    assert place.runs() == 2


def test_command_that_runs_once_starts_again_only_after_its_failure_was_returned(place):
    place.rc = 100
    finish(place)  # as if its process had been killed before it saw the result
    place.rc = 0

    assert (finish(place, report_earlier_failure=True).rc, place.runs()) == (100, 1)
    assert (finish(place, report_earlier_failure=True).rc, place.runs()) == (0, 2)
    assert (finish(place, report_earlier_failure=True).rc, place.runs()) == (0, 2)


def test_two_concurrent_starts_share_one_run(place):
    seen = []
    threads = [threading.Thread(target=lambda: seen.append(finish(place).rc)) for _ in range(3)]

    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join(LONG_S)

    assert seen == [0, 0, 0]
    assert place.runs() == 1


def test_commands_of_other_steps_and_plans_are_separate(place):
    for errand in (STEP, JobId("plan-1", "2/node-1/packages.install"), JobId("plan-2", STEP.step)):
        finish(place, errand)

    assert place.runs() == 3


def test_result_of_a_different_command_is_not_reused(place):
    finish(place)

    with pytest.raises(Refused, match="belongs to"):
        finish(place, argv=place.another)


def test_output_lines_are_streamed(place):
    reported = []

    finish(place, on_line=reported.append)

    assert sorted(reported) == ["err", "out"]


def test_timeout_is_remembered_until_the_command_is_run_again(place):
    place.hangs = True
    with pytest.raises(CommandTimedOut):
        finish(place, timeout_s=1.0)
    assert place.writer.job_status("node-1", STEP).state == "late"
    place.hangs = False

    assert finish(place).rc == 0
    assert place.runs() == 2


def test_vanished_command_is_run_again(place):
    finish(place)
    place.lose(STEP)
    assert place.writer.job_status("node-1", STEP).state == "vanished"

    assert finish(place).rc == 0
    assert place.runs() == 2


# ---- files ------------------------------------------------------------------------------------------------------


def test_a_file_that_was_fetched_is_found_by_its_name(place):
    path = place.file(b"\x00snapshot\xff")
    assert place.writer.local_file("cluster.db") is None

    local = place.writer.download("node-1", path, "cluster.db", timeout_s=LONG_S)

    assert place.writer.local_file("cluster.db") == local
    assert local.read_bytes() == b"\x00snapshot\xff"
    assert local.stat().st_mode & 0o777 == 0o600


def test_a_file_that_does_not_exist_is_not_kept(place):
    missing = f"{place.file(b'x')}.missing"

    with pytest.raises(HostFileMissing):
        place.writer.download("node-1", missing, "cluster.db", timeout_s=LONG_S)

    assert place.writer.local_file("cluster.db") is None


def test_fetched_file_can_go_into_a_private_directory(place):
    path = place.file(b"snapshot")

    local = place.writer.download("node-1", path, "staging/plan-1.db", timeout_s=LONG_S)

    assert place.writer.local_file("staging/plan-1.db") == local
    assert local.parent.name == "staging"
    assert [each.stat().st_mode & 0o777 for each in (local.parent, local.parent.parent)] == [0o700, 0o700]


def test_local_path_is_returned_without_creating_anything(place):
    before = place.writer.local_path("staging/plan-1.db")
    assert not before.parent.parent.exists()
    assert place.writer.local_file("staging/plan-1.db") is None

    local = place.writer.download("node-1", place.file(b"snapshot"), "staging/plan-1.db", timeout_s=LONG_S)

    assert place.writer.local_path("staging/plan-1.db") == before == local


def test_a_directory_is_not_a_file_that_was_fetched(place):
    place.writer.download("node-1", place.file(b"snapshot"), "staging/plan-1.db", timeout_s=LONG_S)

    assert place.writer.local_file("staging") is None


# ---- destinations of backups ------------------------------------------------------------------------------------


def test_stored_file_is_visible_in_the_read_only_store(place, tmp_path):
    (tmp_path / "local").write_bytes(b"snapshot")
    where = str(tmp_path / "new" / "backups")
    store = place.writer.store(where, "node-1", open_store)

    store.put(tmp_path / "local", "a.db", hashlib.sha256(b"snapshot").hexdigest())
    store.put_bytes(b"{}", "a.json")

    shelf = place.writer.read_store(where, "node-1", open_store)
    assert (store.url, shelf.url) == (where, where)
    assert [(file.name, file.size_bytes) for file in shelf.list_files()] == [("a.db", 8), ("a.json", 2)]
    assert shelf.get_bytes("a.json") == b"{}"
    shelf.get("a.db", tmp_path / "back", limit_bytes=8)
    assert (tmp_path / "back").read_bytes() == b"snapshot"


def test_store_rejects_a_wrong_checksum_and_can_remove_files(place, tmp_path):
    (tmp_path / "local").write_bytes(b"snapshot")
    store = place.writer.store(str(tmp_path / "backups"), "node-1", open_store)

    with pytest.raises(StoreError, match=r"a\.db.*SHA-256"):
        store.put(tmp_path / "local", "a.db", hashlib.sha256(b"another").hexdigest())
    store.put_bytes(b"{}", "b.json")
    store.remove("b.json")
    store.remove("c.json")

    assert list((tmp_path / "backups").iterdir()) == []


def test_read_only_store_has_no_write_methods(place, tmp_path):
    shelf = place.writer.read_store(str(tmp_path / "backups"), "node-1", open_store)

    assert [name for name in ("put", "put_bytes", "remove", "tidy") if hasattr(shelf, name)] == []
    assert list(shelf.list_files()) == []
    assert not (tmp_path / "backups").exists()


def test_a_destination_that_cannot_be_used_says_so(place, tmp_path):
    (tmp_path / "file").write_bytes(b"")
    where = str(tmp_path / "file")

    with pytest.raises(StoreError, match=where):
        place.writer.read_store(where, "node-1", open_store).list_files()
    with pytest.raises(StoreError, match=where):
        place.writer.store(where, "node-1", open_store).put_bytes(b"", "a")
    with pytest.raises(StoreError, match=": a not found"):
        place.writer.read_store(str(tmp_path), "node-1", open_store).get_bytes("a")


def test_node_destination_is_on_that_nodes_host(place, tmp_path):
    directory = tmp_path / "on-node"

    place.writer.store(f"node:{directory}", "node-1", open_store).put_bytes(b"{}", "a.json")

    assert place.writer.read_store(f"node-1:{directory}", "node-2", open_store).get_bytes("a.json") == b"{}"
    assert place.writer.read_store(f"node:{directory}", "node-1", open_store).get_bytes("a.json") == b"{}"
    assert [
        place.writer.read_store(f"{name}:{directory}", "node-1", open_store).url for name in ("node", "node-1")
    ] == [
        f"node:{directory}",
        f"node-1:{directory}",
    ]


@pytest.mark.parametrize("url", ["ftp://host/dir", "s3://user:secret@bucket/x"])
def test_invalid_destination_is_rejected(place, url):
    with pytest.raises(BadUsage):
        place.writer.read_store(url, "node-1", open_store)
    with pytest.raises(BadUsage):
        place.writer.store(url, "node-1", open_store)


# ---- files on a host --------------------------------------------------------------------------------------------


def test_a_host_reads_what_was_written_and_sent_there(place, tmp_path):
    host, path = place.writer.host("node-1"), place.file(b"old")
    local = tmp_path / "local"
    local.write_bytes(b"sent")

    host.write(path, b"new", mode=0o644, owner="", timeout_s=LONG_S)
    digest = host.send(local, f"{path}.2", mode=0o600, owner="", timeout_s=LONG_S)

    assert host.read(path, timeout_s=LONG_S) == b"new"
    assert host.read(f"{path}.2", timeout_s=LONG_S) == b"sent"
    assert host.fetch(f"{path}.2", tmp_path / "back", timeout_s=LONG_S) == digest == hashlib.sha256(b"sent").hexdigest()
    with pytest.raises(HostFileMissing):
        host.read(f"{path}.3", timeout_s=LONG_S)
