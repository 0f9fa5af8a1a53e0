import sys

from lab import terminal

PROGRAM = r"""
print("working", end="", flush=True)
print("\r\x1b[2Kdone")
print("answer:", input("Proceed? [y/N] "))
raise SystemExit(3)
"""


def test_recording_shows_what_is_left_on_the_screen_and_answers_questions():
    recorded = terminal.record([sys.executable, "-c", PROGRAM], {}, terminal.answer_yes)

    assert recorded == (3, ["done", "Proceed? [y/N] y", "answer: y"])
