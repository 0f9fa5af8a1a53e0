"""zstd is an optional part of the standard library."""

import subprocess
import sys

#: Source: Python's reference, "The module cache": importing a module that is None there fails.
WITHOUT_ZSTD = """
import sys
sys.modules["_zstd"] = None
from orchestrator.errors import Refused
from orchestrator.formats.compression import import_zstd
try:
    import_zstd()
except Refused as error:
    print(error, error.remedy)
"""


def test_python_without_zstd_is_refused_with_a_hint():
    done = subprocess.run([sys.executable, "-c", WITHOUT_ZSTD], capture_output=True, text=True, check=True)

    assert "built without zstd" in done.stdout
    assert "libzstd-dev" in done.stdout
