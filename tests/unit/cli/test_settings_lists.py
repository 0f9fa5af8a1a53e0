"""Mistakes in the lists of a settings file."""

import pytest

from orchestrator.cli.settings_file import list_mistakes


@pytest.mark.parametrize(
    "key",
    [
        "accept-at-risk",
        "interrupt",
        "move-first-of",
        "evict-last",
        "services:\n  hosts",
        "services:\n  units",
        "backup:\n  to",
    ],
)
def test_item_of_the_wrong_type_is_reported_once(tmp_path, key):
    path = tmp_path / "orchestrator.yaml"
    path.write_text(f"{key}: [1]\n")

    [mistake] = list_mistakes(path)

    assert "`int`" in mistake


def test_item_after_one_of_the_wrong_type_is_still_checked(tmp_path):
    path = tmp_path / "orchestrator.yaml"
    path.write_text("accept-at-risk:\n- 1\n- /\n")

    assert [mistake.partition(":")[0] for mistake in list_mistakes(path)] == ["line 2", "line 3"]
