"""Scripts for hosts are put together from the files that they name."""

import pytest

from orchestrator.shell import command_line, invocation, script

SNAPSHOT = "maintenance/backups/drill/with_snapshot.sh"


@pytest.fixture
def load(tmp_path):
    def load(text):
        (tmp_path / "run.sh").write_text(text)
        return script(str(tmp_path / "module.py"), "run.sh")

    return load


def test_library_is_included_once(load):
    text = load(". ./at_exit.sh\n. ./maintenance/kubeadm/components/kubelet.sh\nstop_kubelet\n. ./at_exit.sh\n")

    assert text.count("at_exit() {") == 1
    assert text.endswith("\nstop_kubelet\n")


def test_only_comments_and_blank_lines_are_left_out(load):
    assert load("# Why.\na() { b; }\nb() (\n  :\n)\n\nc() { a; }\na\n") == "a() { b; }\nb() (\n  :\n)\nc() { a; }\na\n"


def test_parameters_are_passed_in_the_order_of_the_script(load):
    text = load("# Parameters: plan version? packages...\necho\n")

    assert invocation(text, packages=["a", "b"], version="1", plan="p") == ["sh", "-c", text, "sh", "p", "1", "a", "b"]
    assert invocation(text, plan="p") == ["sh", "-c", text, "sh", "p"]


@pytest.mark.parametrize(("values", "named"), [({}, "plan"), ({"plan": "p", "colour": "red"}, "colour")])
def test_missing_and_unknown_parameters_are_named(load, values, named):
    with pytest.raises(TypeError, match=named):
        invocation(load("# Parameters: plan\necho\n"), **values)


def test_script_that_runs_first_takes_its_own_arguments(load):
    first = load(f". ./{SNAPSHOT}\n")
    words = ["directory", "programs", "trailer", "memory", "server_memory"]
    text = f"# Parameters: key\n# Runs after: {SNAPSHOT}\necho\n"

    expected = ["sh", "-c", first, "sh", *words, "sh", "-c", text, "sh", "key"]
    assert command_line(text, [*words, "key"]) == expected
    assert invocation(text, key="key", **{word: word for word in words}) == expected
