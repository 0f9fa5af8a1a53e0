"""Durations in which `m` could mean months."""

import pytest

from orchestrator.errors import BadUsage
from orchestrator.kube.durations import duration, long_duration


@pytest.mark.parametrize("text", ["1y6m", "1Y6m", "1y6 m", "1y1.5m", "1y6m15d"])
def test_minutes_directly_after_years_are_refused(text):
    with pytest.raises(BadUsage, match="minutes or months"):
        long_duration(text, "--expires-within")


@pytest.mark.parametrize("text", ["1y", "1y180d", "1y2h6m", "1y6ms"])
def test_other_units_after_years_are_accepted(text):
    assert long_duration(text, "--expires-within") == duration(text, "--expires-within")
