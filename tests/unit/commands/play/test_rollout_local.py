"""The output of a rollout's child processes."""

from orchestrator.commands.play.rollout.local import _LineReader


def test_last_line_without_newline_is_shown_at_the_end(tmp_path):
    path = tmp_path / "output"
    path.write_bytes(b"first\nlast")
    shown = []
    with path.open("rb") as output:
        lines = _LineReader(output.fileno(), shown.append)
        lines.show_new()
        assert shown == ["first"]
        lines.show_unterminated()
    assert shown == ["first", "last"]
