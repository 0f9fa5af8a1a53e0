import sys
from xml.etree import ElementTree as ET

from lab import picture, terminal

PROGRAM = r"""
print("working", end="", flush=True)
print("\r\x1b[2Kdone")
print("answer:", input("Proceed? [y/N] "))
raise SystemExit(3)
"""


def test_recording_shows_what_is_left_on_the_screen_and_answers_questions():
    recorded = terminal.record([sys.executable, "-c", PROGRAM], {}, terminal.answer_yes)

    assert recorded == (3, ["done", "Proceed? [y/N] y", "answer: y"])


def test_picture_contains_each_line_as_text():
    lines = ["$ orchestrator drain a && b", "  <pod> evicted"]

    drawn = ET.fromstring(picture.svg(lines))

    assert [element.text for element in drawn if element.tag.endswith("text")] == lines
