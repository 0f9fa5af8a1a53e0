"""The contract of detached commands, over any transport. Test modules import all of it, like `hosts.py`.

`host` is a Host; `unit` makes units whose files are the test's own; `cut` breaks the connection to the host now.
"""

import threading
from contextlib import suppress

import pytest

from orchestrator.cluster.facts import queries
from orchestrator.cluster.facts.host import parse_running_commands
from orchestrator.engine.clock import SystemClock
from orchestrator.engine.host import STATE
from orchestrator.errors import CommandTimedOut, CommandVanished, HostError, Refused
from orchestrator.shell import script
from orchestrator.transport.detached import clean, run_detached

LONG_S = 60.0


def detached(host, unit, *argv, **how):
    return run_detached(host, argv, unit=unit, clock=SystemClock(), **{"timeout_s": LONG_S, **how})


def stop(host, unit):
    """Kill a command with its children, if it runs."""
    code = script(__file__, "detached_stop.sh")
    assert host.run(["sh", "-c", code, "sh", unit.directory, unit.name], timeout_s=LONG_S).rc == 0


def count(host, unit, name):
    """How many lines the command wrote into a file next to its directory."""
    return host.run(["cat", f"{unit.root}/{name}"], timeout_s=LONG_S).stdout.count(b"\n")


def noting(unit, then):
    """A command that notes each of its runs."""
    return "sh", "-c", f"echo run >> {unit.root}/runs; {then}"


def test_detached_command_returns_its_result_like_any_other(host, unit):
    done = detached(host, unit("a/b"), "sh", "-c", "echo out; echo err >&2; exit 3")

    assert (done.rc, done.stdout, done.stderr) == (3, b"out\n", b"err\n")
    assert done.argv[0] == "sh"


def test_files_are_readable_only_by_root(host, unit):
    one = unit("files")
    detached(host, one, "echo", "it's done")

    listed = host.run(["stat", "-c", "%a %n", one.directory, f"{one.directory}/rc"], timeout_s=LONG_S).text.split()
    assert listed[::2] == ["700", "600"]
    assert host.read(f"{one.directory}/argv", timeout_s=LONG_S) == b"""echo 'it'"'"'s done'"""
    assert host.read(f"{one.directory}/rc", timeout_s=LONG_S) == b"0\n"


def test_the_same_unit_again_gives_the_same_result_without_another_run(host, unit):
    one = unit("twice")
    first = detached(host, one, *noting(one, "echo $$; exit 4"))

    second = detached(host, one, *noting(one, "echo $$; exit 4"))

    assert (first.rc, first.stdout) == (second.rc, second.stdout)
    assert count(host, one, "runs") == 1


def test_two_concurrent_starts_share_one_run(host, unit):
    one = unit("race")
    seen = []

    def go():
        seen.append(detached(host, one, *noting(one, "sleep 0.5; echo $$")).stdout)

    threads = [threading.Thread(target=go) for _ in range(4)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join(LONG_S)

    assert len(seen) == 4
    assert len(set(seen)) == 1
    assert count(host, one, "runs") == 1


def test_a_unit_of_another_command_is_refused(host, unit):
    one = unit("other")
    detached(host, one, "echo", "one")

    with pytest.raises(Refused, match="belongs to"):
        detached(host, one, "echo", "two")


def test_script_from_another_release_counts_as_the_same_command(host, unit):
    one = unit("version")
    around = ("sh", "-c", '# as a detour does\nexec "$@"', "sh")
    first = detached(host, one, *around, "sh", "-c", "# released\necho $$ $1", "sh", "kubelet=1.37.2-*")

    second = detached(host, one, *around, "sh", "-c", "printf '%s\n' $$ $1\n", "sh", "kubelet=1.37.2-*")

    assert second.stdout == first.stdout
    with pytest.raises(Refused, match="belongs to"):
        detached(host, one, "sh", "-c", "# released\necho $$ $1", "sh", "kubelet=1.37.3-*")


def test_lines_come_while_it_runs_and_each_byte_once(host, unit):
    reported = []
    done = detached(
        host,
        unit("lines"),
        "sh",
        "-c",
        "for i in 1 2 3; do echo $i; sleep 0.3; done; echo bad >&2",
        on_line=reported.append,
    )

    assert sorted(reported) == ["1", "2", "3", "bad"]
    assert done.stdout == b"1\n2\n3\n"


def test_output_across_several_reads_is_complete(host, unit):
    done = detached(host, unit("large"), "head", "-c", "1500000", "/dev/zero")

    assert (done.rc, done.stdout) == (0, bytes(1_500_000))


def test_timeout_kills_the_command_and_is_remembered(host, unit):
    one = unit("slow")
    for _ in range(2):
        with pytest.raises(CommandTimedOut, match="killed"):
            detached(host, one, "sleep", "30", timeout_s=1.0)


def test_exit_code_124_alone_is_not_a_timeout(host, unit):
    assert detached(host, unit("124"), "sh", "-c", "exit 124").rc == 124


def test_stopped_command_takes_its_children_along_and_has_no_result(host, unit):
    one = unit("stopped")
    begun = threading.Event()
    seen = []

    def go():
        try:
            detached(
                host, one, "sh", "-c", "echo begun; sleep 31.25 & sleep 31.25; wait", on_line=lambda _: begun.set()
            )
        except HostError as err:
            seen.append(err)

    thread = threading.Thread(target=go)
    thread.start()
    assert begun.wait(LONG_S)
    with pytest.raises(Refused, match="is running"):
        clean(host, one)

    stop(host, one)

    thread.join(LONG_S)
    assert [type(err) for err in seen] == [CommandVanished]
    left = "cat /proc/[0-9]*/cmdline 2> /dev/null | tr '\\0' ' ' | grep -c 'sleep 31[.]25'"
    assert host.run(["sh", "-c", left], timeout_s=LONG_S).text == "0"


def test_cleaned_unit_can_be_started_again(host, unit):
    one = unit("cleaned")
    detached(host, one, *noting(one, "true"))

    clean(host, one)

    assert host.run(["ls", one.directory], timeout_s=LONG_S).rc != 0
    detached(host, one, *noting(one, "true"))
    assert count(host, one, "runs") == 2


def test_command_interrupted_by_a_reboot_is_not_repeated(host, unit):
    one = unit("reboot")
    with suppress(CommandTimedOut):
        detached(host, one, *noting(one, "true"))
    host.run(["sh", "-c", f"cd {one.directory}; rm rc; sed -i 's/[^ ]*$/another-boot/' started"], timeout_s=LONG_S)

    with pytest.raises(CommandVanished, match="went down"):
        detached(host, one, *noting(one, "true"))

    assert count(host, one, "runs") == 1


def test_a_result_outlives_a_reboot(host, unit):
    one = unit("after")
    detached(host, one, "sh", "-c", "echo kept; exit 5")
    host.run(["sh", "-c", f"cd {one.directory}; sed -i 's/[^ ]*$/another-boot/' started"], timeout_s=LONG_S)

    again = detached(host, one, "sh", "-c", "echo kept; exit 5")

    assert (again.rc, again.stdout) == (5, b"kept\n")


def test_interrupted_start_is_completed(host, unit):
    one = unit("half")
    host.run(["sh", "-c", f"mkdir -p {one.directory}; printf 'echo hello' > {one.directory}/argv"], timeout_s=LONG_S)

    assert detached(host, one, "echo", "hello").text == "hello"


def test_running_commands_show_up_in_the_host_query(host, unit):
    one, seen = unit("a/b"), []
    script = queries.KUBEADM_BACKUPS.script.replace(STATE, one.root)

    def at_work():
        # A kubeadm of the lab, in a container of this very machine, is seen as well.
        found = parse_running_commands(host.run(["sh", "-c", script, "sh"], timeout_s=LONG_S).text)
        return [each for each in found if not each.startswith("kubeadm ")]

    def begun(_):
        seen.extend(at_work())
        host.run(["touch", f"{one.root}/go"], timeout_s=LONG_S)

    detached(host, one, "sh", "-c", f"echo begun; while [ ! -e {one.root}/go ]; do sleep 0.1; done", on_line=begun)

    assert [each.partition(" (process ")[0] for each in seen] == [one.directory.removeprefix(f"{one.root}/")]
    assert at_work() == []


def test_lost_connection_neither_stops_nor_repeats_the_command(host, unit, cut):
    one = unit("cut")
    reported, waited = [], []

    def heard(line):
        reported.append(line)
        if line in ("1", "3"):
            cut()

    done = detached(
        host,
        one,
        *noting(one, "for i in 1 2 3 4 5; do echo $i; sleep 0.5; done; exit 6"),
        on_line=heard,
        waiting=lambda err, _: waited.append(err),
    )

    assert (done.rc, done.stdout) == (6, b"1\n2\n3\n4\n5\n")
    assert reported == ["1", "2", "3", "4", "5"]
    assert count(host, one, "runs") == 1
