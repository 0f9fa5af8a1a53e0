"""Phrases for what a drain is waiting for."""

import pytest

from orchestrator.maintenance.drain.waits import WAITING_FOR, waiting_for_new_pod


@pytest.mark.parametrize("workloads", [["coredns"], ["api", "web"]])
def test_a_wait_for_replacements_lists_the_workloads(workloads):
    why = waiting_for_new_pod(workloads, "the last one")

    assert why.startswith(WAITING_FOR)
    assert all(name in why for name in workloads)
