"""The shell functions that all scripts on a new machine share."""

import subprocess

import pytest

from tests.fakes import scripts

MACHINE = scripts.whole("maintenance/machines/add/machine.sh")


@pytest.mark.parametrize("installed", [True, False])
def test_cas_are_trusted_once_the_tool_is_installed(tmp_path, installed):
    if installed:
        program = tmp_path / "update-ca-certificates"
        program.write_text('#!/bin/sh\n: > "${0%/*}/trusted"\n')
        program.chmod(0o755)

    done = subprocess.run(
        ["/bin/sh", "-c", f"{MACHINE}trust_cas", "sh", "plan"], env={"PATH": str(tmp_path)}, check=False
    )

    assert done.returncode == 0
    assert (tmp_path / "trusted").exists() == installed
