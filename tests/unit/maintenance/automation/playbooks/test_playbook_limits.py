"""Values that no environment could hold."""

import pytest

from orchestrator.maintenance.automation.playbooks.file import parse

DOUBLING = ["v0: xx", *(f"v{n + 1}: ${{v{n}}}${{v{n}}}" for n in range(40))]


@pytest.mark.parametrize(
    ("variables", "given", "line"),
    [
        (DOUBLING, {}, 17),
        ([f"v: {'x' * 200_000}"], {}, 1),
        (["v: x"], {"v": "é" * 70_000}, 1),
        ([f"v: {'x' * 110_000}", "a: ${v}", "b: ${v}", "c: ${v}"], {}, 4),
        (['v: "a\\0b"'], {}, 1),
    ],
)
def test_value_past_a_limit_is_reported_with_its_line(variables, given, line):
    _, mistakes = parse("\n  ".join(["vars:", *variables]) + "\nsteps: [status]", given)

    assert mistakes[0][0] == line
