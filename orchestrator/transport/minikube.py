"""Read which driver a minikube cluster uses. Its nodes do not show that.

The driver decides how commands reach a node: with `docker exec`, with `podman exec`, or over SSH.
"""

from __future__ import annotations

import contextlib
import os
from pathlib import Path

import msgspec

from orchestrator.formats.decoding import decoder


class _Profile(msgspec.Struct, rename="pascal"):
    driver: str = ""


def read_driver(profile: str) -> str:
    """Return the driver of a profile on this machine, such as `podman`; "" if it is unknown."""
    # Source: minikube, `pkg/minikube/localpath`: MINIKUBE_HOME is the directory `.minikube`, or its parent.
    home = os.environ.get("MINIKUBE_HOME") or "~"
    for directory in (Path(home, ".minikube"), Path(home)):
        with contextlib.suppress(OSError, RuntimeError, msgspec.MsgspecError):  # RuntimeError: no home directory
            content = (directory / "profiles" / profile / "config.json").expanduser().read_bytes()
            return decoder(_Profile).decode(content).driver
    return ""
