"""docs/reference/checks.md lists the checks that an upgrade can accept."""

import re

from lab.installation import CHECKOUT
from orchestrator.maintenance.declared_checks import acceptable_checks


def test_every_acceptable_check_is_documented():
    documented = set(re.findall(r"`(\w+)`", (CHECKOUT / "docs/reference/checks.md").read_text()))

    # That one is checked during the run, and described with the safeguards.
    assert {check.name for check in acceptable_checks("upgrade apply")} - documented <= {"VolumesAttached"}
