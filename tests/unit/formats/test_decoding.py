"""JSON is decoded by decoders that one thread at a time builds."""

import re
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import msgspec
import pytest

import orchestrator
from orchestrator.formats.decoding import decoder

AT_ONCE = 8
building, most = [], []


def looked_up():
    """The type of a field, which msgspec asks for while it builds a decoder: threads may change places here."""
    building.append(1)
    most.extend(len(building) for _ in range(2000))
    building.pop()
    return int


class Late(msgspec.Struct):
    """One whose fields are found out when it is first decoded."""

    size: "looked_up()"


@pytest.fixture
def often():
    """Python changes between threads all the time."""
    before = sys.getswitchinterval()
    sys.setswitchinterval(1e-6)
    yield
    sys.setswitchinterval(before)


def test_one_thread_at_a_time_builds_a_decoder(often):
    start = threading.Barrier(AT_ONCE)

    def first(_):
        start.wait()
        return decoder(Late).decode(b'{"size": 3}').size

    with ThreadPoolExecutor(AT_ONCE) as pool:
        found = list(pool.map(first, range(AT_ONCE)))

    assert (found, max(most)) == ([3] * AT_ONCE, 1)


def test_no_module_builds_a_decoder_by_itself():
    package = Path(orchestrator.__file__).parent
    own = re.compile(r"json\.decode\(.*type=|= msgspec\.json\.Decoder\(")

    found = [str(path.relative_to(package)) for path in package.rglob("*.py") if own.search(path.read_text())]

    assert found == ["formats/decoding.py"]
