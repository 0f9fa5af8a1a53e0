"""Make a screen the same in every test run, so that it can be stored as a snapshot."""

import re

_RUN_ID = re.compile(r"-\d{8}-\d{4}-[0-9a-f]{4}\b")
_TOOK = re.compile(r"\bin (?:\d+(?:\.\d)?[hms])+\b")


def stable(text):
    """Replace the time and the random part of each run ID, and each duration after "in"."""
    return _TOOK.sub("in 3s", _RUN_ID.sub("-20261124-0159-7f3a", text))
