"""The errors that are raised on purpose."""

import pickle
import re
from collections import defaultdict
from types import SimpleNamespace

import pytest

from lab.installation import CHECKOUT
from orchestrator import errors
from orchestrator.engine.host import Completed, check_result
from orchestrator.errors import ApiConflict, ApiError, BadUsage, CommandFailed, OrchestratorError, Refused
from orchestrator.shell import command_line, script


def below(kind):
    return [kind, *(each for child in kind.__subclasses__() for each in below(child))]


RAISED = below(OrchestratorError)[1:]
#: Failures that a script need not tell apart.
ALIKE = (
    set(below(Refused)),
    set(below(ApiError)),
    set(below(errors.HostError)),
    set(below(errors.BackupError)),
    {errors.Locked, errors.LeaseLost},
)


@pytest.mark.parametrize("kind", RAISED)
def test_an_error_survives_a_trip_between_processes(kind):
    known = kind("what failed", remedy="do this")
    known.run = "run-7"
    known.add_note("wave 2")

    again = pickle.loads(pickle.dumps(known))

    assert type(again) is kind
    assert (str(again), again.remedy, again.run, again.__notes__) == ("what failed", "do this", "run-7", ["wave 2"])


def test_passwords_in_urls_are_not_shown_even_if_the_output_is_long():
    output = f"E: Failed to fetch https://me:{'x' * 200}@packages.example/dists/InRelease  500  down"
    done = Completed(("apt-get", "update"), 100, b"", output.encode(), took_s=1.0)

    with pytest.raises(CommandFailed) as caught:
        check_result(SimpleNamespace(name="node-1"), done)

    assert "https://me:***@packages.example/dists/InRelease  500  down" in str(caught.value)
    assert "https://me:***@x" in str(OrchestratorError("see https://me:secret@x", remedy="look"))


def test_api_error_fields_survive_pickling():
    known = ApiConflict("changed", remedy="again", status=409, reason="Conflict", retry_after_s=2.0)

    again = pickle.loads(pickle.dumps(known))

    assert (again.status, again.reason, again.retry_after_s) == (409, "Conflict", 2.0)


def test_every_error_needs_a_hint():
    with pytest.raises(TypeError, match="remedy"):
        Refused("no")


def test_codes_are_shared_only_where_a_script_need_not_tell_the_failures_apart():
    by_code = defaultdict(set)
    for kind in RAISED:
        by_code[kind.exit_code].add(kind)

    shared = [kinds for kinds in by_code.values() if len(kinds) > 1]

    assert all(kinds in ALIKE for kinds in shared)


def test_every_code_is_explained_to_operators():
    page = (CHECKOUT / "docs/reference/exit-codes.md").read_text()

    assert {kind.exit_code for kind in RAISED} <= {
        int(code) for code in re.findall(r"^\| (\d+) \|", page, re.MULTILINE)
    }


def test_no_error_exits_with_0_or_1():
    assert {0, 1}.isdisjoint(kind.exit_code for kind in RAISED)


def test_only_failures_of_api_and_network_are_retried_and_refusals_never_are():
    retryable = {kind for kind in RAISED if kind.retryable}

    assert retryable
    assert all(issubclass(kind, ApiError) for kind in retryable - {errors.HostUnreachable})
    assert retryable.isdisjoint({errors.ApiForbidden, errors.ApiUnauthorized, errors.ApiNotFound, ApiError, BadUsage})


def test_tree_in_the_docstring_matches_the_classes():
    lines = re.findall(r"^([│├└─ ]*)(\w+) +(\d+)  \S", errors.__doc__, re.MULTILINE)

    above, drawn = {}, set()
    for indent, name, code in lines:
        above[len(indent)] = name
        drawn.add((name, int(code), above.get(len(indent) - 4)))

    assert drawn == {
        (kind.__name__, kind.exit_code, None if kind is OrchestratorError else kind.__base__.__name__)
        for kind in below(OrchestratorError)
    }


def test_failed_script_is_not_quoted():
    done = Completed(("sh", "-c", "# Restart the kubelet.\nexit 6\n"), 6, b"", b"the kubelet does not run", 0.1)

    with pytest.raises(errors.CommandFailed) as failed:
        check_result(SimpleNamespace(name="node-1"), done)

    assert "Restart" not in str(failed.value)
    assert "the kubelet does not run" in str(failed.value)


def test_failed_script_of_the_program_is_named_without_its_wrappers(tmp_path):
    (tmp_path / "kubelet").mkdir()
    (tmp_path / "kubelet/restart.sh").write_text("# Runs after: maintenance/etcd/with_member.sh\nexit 6\n")
    text = script(str(tmp_path / "kubelet/module.py"), "restart.sh")
    done = Completed(tuple(command_line(text)), 6, b"", b"no such unit", 0.1)

    with pytest.raises(errors.CommandFailed) as failed:
        check_result(SimpleNamespace(name="node-1"), done)

    assert str(failed.value) == "node-1: the script kubelet/restart.sh exited with code 6: no such unit"
    assert failed.value.remedy == "fix the problem on node-1, and try again"
