"""Tables and paragraphs on narrow terminals."""

import pytest

from orchestrator.messages.text import wrap
from orchestrator.output.text import columns, wrap_long_lines

HEADER = ("NAME", "ROLES", "STATE", "TAKES WORKLOADS")
ROWS = [
    ("node-1", "control-plane", "ready", "no: taint node-role.kubernetes.io/control-plane:NoSchedule; cordoned by ann"),
    ("node-2-with-a-long-name", "-", "NOT READY", "yes"),
]


@pytest.mark.parametrize("most", [80, 120])
def test_a_table_fits_the_terminal_and_no_word_is_cut(most):
    lines = columns(HEADER, ROWS, most)

    words = [word for line in lines for word in line.split()]
    assert sorted(words) == sorted(word for row in (HEADER, *ROWS) for cell in row for word in cell.split())
    assert all(len(line) <= most or len(line.split()) == 1 for line in lines)


def test_optional_columns_are_dropped_in_order_until_the_table_fits():
    rows = [("node-1", "control-plane", "ready", "yes")]

    def header(most, **how):
        return columns(HEADER, rows, most, optional=("ROLES", "STATE"), **how)[0].split()[:-2]

    assert [header(most) for most in (80, 35, 25)] == [["NAME", "ROLES", "STATE"], ["NAME", "STATE"], ["NAME"]]
    assert header(25, wide=True) == header(80)


def test_only_a_row_that_is_too_long_wraps():
    assert columns(HEADER, ROWS, 80) == [
        "NAME                     ROLES          STATE      TAKES WORKLOADS",
        "node-1                   control-plane  ready",
        "    no: taint node-role.kubernetes.io/control-plane:NoSchedule; cordoned by ann",
        "node-2-with-a-long-name  -              NOT READY  yes",
    ]


def test_in_a_pipe_a_row_is_a_line():
    assert len(columns(HEADER, ROWS)) == 3


def test_messages_are_wrapped_between_words_and_commands_are_not():
    text = "error: web-7d4b9-2kq cannot be evicted\n  default/web: covered by two PDBs\n"
    command = "To continue: orchestrator resume drain-20270115-1000-7f3a\n"

    assert wrap_long_lines(text + command, None) == text + command
    assert wrap_long_lines(text + command, 25) == (
        f"error: web-7d4b9-2kq\n  cannot be evicted\n  default/web: covered by\n    two PDBs\n{command}"
    )


def test_kubectl_command_stays_on_one_line():
    line = "afterwards: kubectl --context prod annotate daemonset kured -n kube-system lock-"

    assert wrap_long_lines(line, 40) == line


@pytest.mark.parametrize(
    "sentence",
    [
        "kubectl deletes such pods without asking anybody.",
        "orchestrator waits for the pod. Then it continues",
        "kubectl does not wait here, but this command does",
    ],
)
def test_sentence_that_begins_with_a_program_name_is_wrapped(sentence):
    assert len(wrap(sentence, 30)) == 2


def test_command_with_a_tab_or_no_break_space_stays_with_its_label():
    for space in "\t\N{NO-BREAK SPACE}":
        wrapped = wrap_long_lines(f"hint: `kubectl get nodes --selector zone=a{space}--watch`", 30)

        assert wrapped.startswith("hint: `kubectl get nodes")
        assert wrapped.endswith("--watch`")
