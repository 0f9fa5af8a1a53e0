"""The contract of a Host, over any transport. Test modules that have a `host` fixture import all of it.

`host` is a Host; `there` is a directory on it that is the test's own; nothing else of the machine is touched.
"""

import hashlib

import pytest

from orchestrator.engine.host import check_result
from orchestrator.errors import CommandFailed, CommandTimedOut, HostError, HostFileMissing

#: Long enough for a busy machine.
LONG_S = 60.0
BINARY = bytes(range(256)) * 300
HOSTILE = ["two  words", "it's", '"', "$HOME", "`id`", "a\nb", "*", "", "-n", "ä", "\\", "; exit 7", "!x"]


def run(host, *argv, **how):
    return host.run(argv, timeout_s=LONG_S, **how)


# ---- commands ---------------------------------------------------------------------------------------------------


@pytest.mark.parametrize("code", [0, 7, 124, 255])
def test_exit_status_is_returned(host, code):
    assert run(host, "sh", "-c", f"exit {code}").rc == code


def test_command_killed_by_a_signal_exits_with_128_plus_its_number(host):
    assert run(host, "sh", "-c", "kill -9 $$").rc == 128 + 9


def test_missing_binary_exits_with_127(host):
    done = run(host, "no-such-program")

    assert done.rc == 127
    assert b"no-such-program" in done.stderr


def test_output_and_errors_are_kept_apart(host):
    done = run(host, "sh", "-c", "echo out; echo err >&2")

    assert (done.stdout, done.stderr) == (b"out\n", b"err\n")


@pytest.mark.parametrize(("private", "quoted"), [(False, "a key"), (True, "no output")])
def test_error_quotes_standard_output_unless_it_is_private(host, private, quoted):
    done = run(host, "sh", "-c", "cat; exit 1", stdin=b"a key", private=private)

    with pytest.raises(CommandFailed, match=f"exited with code 1: {quoted}$"):
        check_result(host, done)


def test_bytes_go_in_and_come_out_as_they_are(host):
    assert run(host, "cat", stdin=BINARY).stdout == BINARY


def test_a_file_is_streamed_in_as_it_is(host, tmp_path):
    source = tmp_path / "source"
    source.write_bytes(BINARY * 20)

    assert run(host, "sha256sum", stdin=source).text.split()[0] == hashlib.sha256(BINARY * 20).hexdigest()


def test_command_without_input_sees_eof(host):
    assert run(host, "cat").stdout == b""


def test_unread_input_is_not_a_failure(host):
    assert run(host, "true", stdin=b"x" * 5_000_000).rc == 0


@pytest.mark.parametrize("word", HOSTILE)
def test_words_arrive_as_they_were_given(host, word):
    assert run(host, "printf", "<%s>", word).stdout == f"<{word}>".encode()


def test_the_locale_is_the_same_everywhere(host):
    done = run(host, "sh", "-c", "echo $LC_ALL; ls /no-such-file")

    assert done.text == "C.UTF-8"
    assert b"No such file" in done.stderr


def test_lines_are_streamed_as_they_arrive(host):
    reported = []

    done = run(host, "sh", "-c", "printf 'a\\nb\\n'; printf 'last'; printf '\\377\\n' >&2", on_line=reported.append)

    assert sorted(reported) == ["\\xff", "a", "b", "last"]
    assert done.stdout == b"a\nb\nlast"


def test_output_of_any_size_goes_to_a_file_that_only_its_owner_reads(host, tmp_path):
    out = tmp_path / "out"

    done = run(host, "head", "-c", "50000000", "/dev/zero", stdout_to=out)

    assert (done.rc, done.stdout) == (0, b"")
    assert (out.stat().st_size, out.stat().st_mode & 0o777) == (50_000_000, 0o600)


def test_timed_out_command_is_killed_with_its_children(host, there):
    mark = f"{there}/still-running"

    with pytest.raises(CommandTimedOut, match=r"0\.3s") as caught:
        host.run(["sh", "-c", f"until [ -e {there}/go ]; do sleep 0.1; done; touch {mark}"], timeout_s=0.3)

    assert "until [" in str(caught.value)
    assert run(host, "sh", "-c", f"touch {there}/go; sleep 0.9; ls {mark}").rc != 0


def test_background_process_does_not_block_the_caller(host):
    done = run(host, "sh", "-c", "sleep 20 & echo started")

    assert done.text == "started"
    assert done.took_s < 10


def test_checked_failure_quotes_the_commands_output(host):
    done = run(host, "sh", "-c", "echo the disk is on fire >&2; exit 5")

    with pytest.raises(CommandFailed, match=r"5: the disk is on fire") as caught:
        check_result(host, done)
    assert caught.value.rc == 5


# ---- files ------------------------------------------------------------------------------------------------------


def write(host, path, data, *, mode=0o600, owner=""):
    host.write(path, data, mode=mode, owner=owner, timeout_s=LONG_S)


def test_what_was_written_is_read(host, there):
    write(host, f"{there}/file", BINARY)

    assert host.read(f"{there}/file", timeout_s=LONG_S) == BINARY


@pytest.mark.parametrize("mode", [0o400, 0o755])
def test_a_file_has_its_mode_whatever_it_had_before(host, there, mode):
    write(host, f"{there}/file", b"old", mode=0o640)

    write(host, f"{there}/file", b"new", mode=mode)

    assert run(host, "stat", "-c", "%a", f"{there}/file").text == f"{mode:o}"
    assert host.read(f"{there}/file", timeout_s=LONG_S) == b"new"


def test_a_file_is_replaced_and_not_written_into(host, there):
    write(host, f"{there}/file", b"old")
    run(host, "ln", f"{there}/file", f"{there}/reader")

    write(host, f"{there}/file", b"new")

    assert host.read(f"{there}/reader", timeout_s=LONG_S) == b"old"
    assert run(host, "ls", "-A", there).text.split() == ["file", "reader"]


@pytest.mark.parametrize("name", ["it's two  words", "-n", "$(id)*"])
def test_a_file_may_have_any_name(host, there, name):
    write(host, f"{there}/{name}", b"x")

    assert host.read(f"{there}/{name}", timeout_s=LONG_S) == b"x"
    assert run(host, "ls", "-A", there).text == name.strip()


def test_missing_file_is_an_error_and_not_empty(host, there):
    with pytest.raises(HostFileMissing, match="no-such-file"):
        host.read(f"{there}/no-such-file", timeout_s=LONG_S)


def test_write_fails_without_a_parent_directory_or_onto_a_directory(host, there):
    with pytest.raises(HostError, match="no-such-directory"):
        write(host, f"{there}/no-such-directory/file", b"x")
    with pytest.raises(HostError, match="is a directory"):
        write(host, there, b"x")

    assert run(host, "ls", "-A", there).text == ""


def test_large_files_go_both_ways_and_are_counted_on_both_sides(host, there, tmp_path):
    here = tmp_path / "here"
    here.mkdir()
    source, back = here / "source", here / "back"
    source.write_bytes(BINARY * 100)
    digest = hashlib.sha256(BINARY * 100).hexdigest()

    assert host.send(source, f"{there}/file", mode=0o600, owner="", timeout_s=LONG_S) == digest
    assert host.fetch(f"{there}/file", back, timeout_s=LONG_S) == digest

    assert back.read_bytes() == source.read_bytes()
    assert back.stat().st_mode & 0o777 == 0o600
    assert sorted(p.name for p in here.iterdir()) == ["back", "source"]


def test_file_can_be_fetched_without_comparing_checksums(host, there, tmp_path):
    here = tmp_path / "here"
    here.mkdir()
    host.write(f"{there}/file", BINARY, mode=0o600, owner="", timeout_s=LONG_S)

    assert host.fetch(f"{there}/file", here / "back", timeout_s=LONG_S, verify_checksum=False) == ""

    assert (here / "back").read_bytes() == BINARY
    assert (here / "back").stat().st_mode & 0o777 == 0o600
    assert [p.name for p in here.iterdir()] == ["back"]


@pytest.mark.parametrize("compared", [False, True])
def test_failed_fetch_leaves_no_file(host, there, tmp_path, compared):
    with pytest.raises(HostFileMissing):
        host.fetch(f"{there}/no-such-file", tmp_path / "copy", timeout_s=LONG_S, verify_checksum=compared)

    assert not [p for p in tmp_path.iterdir() if "copy" in p.name]


def test_closed_host_reconnects(host):
    run(host, "true")
    host.close()

    assert run(host, "echo", "again").text == "again"
