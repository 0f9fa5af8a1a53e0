"""Tables in terminals that are narrower than they are."""

import pytest

from orchestrator.cli.output import folded
from orchestrator.output.text import columns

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


@pytest.mark.parametrize("most", [20, 40, 60])
def test_where_the_header_does_not_fit_each_row_is_a_block_with_the_names_of_its_cells(most):
    lines = columns(HEADER, ROWS, most)

    assert all(len(line) <= most or len(line.split()) == 1 for line in lines)
    assert [line for line in lines if not line.startswith(" ")] == ["node-1", "node-2-with-a-long-name"]
    assert " ".join(" ".join(lines).split()).endswith("node-2-with-a-long-name state NOT READY, takes workloads yes")


def test_only_a_row_that_is_too_long_goes_on_below():
    assert columns(HEADER, ROWS, 80) == [
        "NAME                     ROLES          STATE      TAKES WORKLOADS",
        "node-1                   control-plane  ready",
        "    no: taint node-role.kubernetes.io/control-plane:NoSchedule; cordoned by ann",
        "node-2-with-a-long-name  -              NOT READY  yes",
    ]


def test_in_a_pipe_a_row_is_a_line():
    assert len(columns(HEADER, ROWS)) == 3


def test_messages_are_broken_between_words_and_commands_are_not():
    text = "error: web-7d4b9-2kq cannot go\n  default/web: covered by two budgets\nhint: chmod 0600 a-long-file-name\n"
    command = "go on:   orchestrator resume drain-20270115-1000-7f3a\n"

    assert folded(text + command, 0) == text + command
    assert folded(text + command, 25) == (
        "error: web-7d4b9-2kq\n  cannot go\n  default/web: covered by\n    two budgets\n"
        f"hint: chmod 0600 a-long-file-name\n{command}"
    )


def test_a_line_with_a_command_of_kubectl_can_be_pasted():
    line = "afterwards: kubectl --context prod annotate daemonset kured -n kube-system lock-"

    assert folded(line, 40) == line
