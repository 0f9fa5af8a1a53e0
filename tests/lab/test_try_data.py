"""The next API server reads a copy of the shared cluster's data."""

import pytest

from lab.upgrades.access import Access
from tests.lab import planted_data as planted
from tests.lab.real import CONTROL_PLANE
from tests.lab.upgrading import Site

pytestmark = [pytest.mark.lab, pytest.mark.lab_full]


def test_only_objects_that_the_next_version_cannot_read_or_rejects_are_reported(real, tmp_path):
    run = Site(real, Access(real.cluster), None).operator(tmp_path)
    objects = (planted.DEVICE_CLASS, planted.RAW_DISK, planted.AUTOSCALER)

    with planted.planting(real, CONTROL_PLANE, objects):
        plan = run.json("upgrade", "plan", "--try-data", CONTROL_PLANE, "--ssh", code=20)

    [tried] = plan["triedData"]
    planted.check_named(tried, objects)
    assert {"DataUnreadable", "DataRefused"} <= {f["check"] for f in plan["findings"] if f["severity"] == "error"}
    assert real.ssh(CONTROL_PLANE, planted.LEFT) == ""
