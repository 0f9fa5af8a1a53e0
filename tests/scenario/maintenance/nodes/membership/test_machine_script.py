"""The shell functions that all scripts on a new machine share."""

import pytest

from tests.fakes import scripts
from tests.fakes.shellhost import ShellHost


@pytest.mark.parametrize("installed", [True, False])
def test_cas_are_trusted_once_the_tool_is_installed(tmp_path, installed):
    programs = ["update-ca-certificates"] if installed else []
    host = ShellHost(tmp_path, *programs)

    host.do(scripts.using("maintenance/nodes/membership/add/machine.sh", "trust_cas"))

    assert [call.split()[0] for call in host.calls()] == programs
