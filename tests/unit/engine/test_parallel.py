"""The same work for many."""

import pytest

from orchestrator.engine.parallel import run_all
from orchestrator.errors import HostUnreachable


def test_identical_errors_are_reported_once():
    def work(node):
        raise HostUnreachable("ssh cannot use its settings" if node else f"n{node} is away", remedy="repair them")

    with pytest.raises(HostUnreachable, match="n0 is away") as caught:
        run_all(range(4), work)

    assert caught.value.__notes__ == ["ssh cannot use its settings"]
