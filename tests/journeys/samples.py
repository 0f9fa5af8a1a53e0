"""Compare the sample output on a page with real screens."""

import re

_CONSOLE_BLOCK = re.compile(r"^```console\n(.*?)^```", re.MULTILINE | re.DOTALL)
#: A command line, or a mark for omitted lines.
_BREAK = re.compile(r"^(?:\$ .*|…)$", re.MULTILINE)
#: Words that differ between runs and clusters: anything with a digit or a slash, and the names of clusters and nodes.
_VARIABLE = re.compile(r"[\d/]|\b(?:journey|lab|prod)\b")


def missing_samples(page, screens):
    """Return the passages of the page's console blocks that no screen has. Line breaks do not matter."""
    blocks = _CONSOLE_BLOCK.findall(page)
    assert blocks, "the page has no sample output"
    shapes = [_shape(screen) for screen in screens]
    passages = [passage.strip() for block in blocks for passage in _BREAK.split(block)]
    return [passage for passage in passages if not any(_shape(passage) in shape for shape in shapes)]


def _shape(text):
    return " ".join("*" if _VARIABLE.search(word) else word for word in text.split())
