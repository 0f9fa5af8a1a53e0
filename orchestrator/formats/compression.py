"""Import zstd, which is an optional part of the standard library."""

from __future__ import annotations

from importlib import import_module
from typing import Any

from orchestrator.errors import Refused


def import_zstd() -> Any:
    """Return the module `compression.zstd`. A Python that was compiled without zstd's headers lacks it."""
    try:
        return import_module("compression.zstd")
    except ImportError as error:
        raise Refused(
            "this Python was built without zstd, which compressed backups and exports need",
            remedy="install zstd's headers (libzstd-dev or libzstd-devel), and build Python again",
        ) from error
