"""Tags and limits, which are the same for every file that people write."""

from pathlib import Path

import pytest

from orchestrator.formats.yaml_file import MAX_LEVELS, MAX_VALUE_BYTES, load, read_text


def doubling(first, form):
    return f"a0: &a0 {first}\n" + "".join(f"a{n + 1}: &a{n + 1} {form % (n, n)}\n" for n in range(40))


REFUSED = {
    "negated command": ("a: b\nc: ! grep -q DOWN file", 2, "in quotes"),
    "selector": ("a: !keep, pool=a", 1, "in quotes"),
    "only a tag": ("a:\n- !example.com/keep", 2, "in quotes"),
    "negated test": ("a: ! [ -e down ]", 1, "in quotes"),
    "invalid standard tag": ("a: !!bool maybe", 1, "maybe"),
    "nested aliases": (doubling("[x]", "[*a%d, *a%d]"), 15, "keys and values"),
    "nested merges": (doubling("{x: y}", "{<<: [*a%d, *a%d]}"), 14, "keys and values"),
    "repeated text": (doubling("x" * 100_000, "[*a%d, *a%d]"), 4, "bytes"),
    "list as a key": ("a: &a [x]\n*a : b", 2, "single value"),
    "cycle": ("a: b\nc: &c [*c]", 2, "itself"),
    "deep": ("a: b\nc: " + "[" * MAX_LEVELS + "]" * MAX_LEVELS, 2, "too deeply"),
    "control character": ("a: b\nc: \x1b[0m", 2, "special characters"),
    "escape out of range": (r'a: "\UFFFFFFFF"', 1, ""),
    "long value": ("a: " + "x" * (MAX_VALUE_BYTES + 1), 1, "longer than"),
}


@pytest.mark.parametrize(("text", "line", "why"), REFUSED.values(), ids=REFUSED)
def test_refused_with_its_line(text, line, why):
    [(found, what)] = load(text)[2]

    assert found + 1 == line
    assert why in what


def test_exclamation_marks_that_are_not_dropped_are_accepted():
    assert load("- '! a'\n- test ! b\n- !!str 1.30\n- |\n  ! c")[1:] == (["! a", "test ! b", "1.30", "! c"], [])


@pytest.mark.parametrize("header", ["a: |", "- |", "a: &script |", "- !!str >-"])
def test_spaces_are_only_cleaned_outside_of_block_scalars(tmp_path, header):
    file = tmp_path / "file.yaml"
    file.touch(0o600)
    block = f"{header}\n  -\tremoved\u00a0line\n"
    file.write_text(f"{block}-\tnext\n", encoding="utf-8")

    assert read_text(file, kind="playbook", remedy="") == f"{block}- next\n"


def test_dev_null_is_an_empty_file():
    assert read_text(Path("/dev/null"), kind="settings file", remedy="") == ""
