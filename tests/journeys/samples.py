"""Compare the sample output on a page with real screens."""

import re

_CONSOLE_BLOCK = re.compile(r"^```console\n(.*?)^```", re.MULTILINE | re.DOTALL)
#: A command line, with its here-document if it has one.
_COMMAND = re.compile(r"^\$ (.* <<EOF\n(?s:.*?)\nEOF$|.*)", re.MULTILINE)
#: A command, or a mark for omitted text.
_BREAK = re.compile(r"^\$ (?:.* <<EOF\n(?s:.*?)\nEOF$|.*)|(?<!\S)…$", re.MULTILINE)
#: Words that differ between runs and clusters: anything with a digit or a slash, and the names of clusters and nodes.
_VARIABLE = re.compile(r"[\d/]|\b(?:journey|lab|prod)\b")


def missing_samples(page, screens):
    """Return the passages of the page's console blocks that no screen has. Line breaks do not matter."""
    blocks = _CONSOLE_BLOCK.findall(page)
    assert blocks, "the page has no sample output"
    shapes = [_shape(screen) for screen in screens]
    passages = [passage.strip() for block in blocks for passage in _BREAK.split(block)]
    return [passage for passage in passages if not any(_shape(passage) in shape for shape in shapes)]


def typed_commands(page):
    """Yield each command of the page's console blocks, with the output that follows it."""
    for block in _CONSOLE_BLOCK.findall(page):
        _, *parts = _COMMAND.split(block)
        yield from zip(parts[::2], map(str.strip, parts[1::2]), strict=True)


def _shape(text):
    return " ".join("*" if _VARIABLE.search(word) else word for word in text.split())
