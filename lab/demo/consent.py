"""Say what the demo with real nodes will install and how long it takes, and ask before it starts."""

from __future__ import annotations

import sys
import textwrap
from typing import TYPE_CHECKING, TextIO

from lab import cache, host, network
from lab.errors import LabError

if TYPE_CHECKING:
    from collections.abc import Sequence

_COLUMNS = 80


def for_kind(image: str, newer_image: str, *, yes: bool) -> None:
    """Announce a cluster of published node images in the user's Docker."""
    actions = [
        f"pull {image} and {newer_image}, about 400 MB each",
        f"download kind into {cache.root()}, unless it is on your PATH",
        "start three privileged containers, which stay up afterwards",
    ]
    _announce("kind in Docker", actions, "Expect about 5 minutes, plus the downloads.")
    if not yes:
        confirm(sys.stdin, installs_packages=False)


def for_lab(*, yes: bool) -> None:
    """Announce a cluster of the lab's own nodes."""
    packages = host.missing_packages(host.TOOLS | host.DOCKER_TOOLS)
    limits = [name.replace("/", ".") for name in host.low_limits()]
    actions = []
    if packages:
        actions.append(f"install with apt-get: {', '.join(packages)}")
    actions.append(f"download Kubernetes, compile etcd and CoreDNS, and build node images in {cache.root()}")
    actions.append("fill Go's module and build caches")
    if limits:
        actions.append(f"raise these kernel limits until `make lab-down`: {', '.join(limits)}")
    actions.append(
        f"run three privileged containers in Docker, and add a bridge and iptables rules for {network.RANGE},"
        " until `make lab-down`"
    )
    duration = (
        "On 2 cores, expect about 10 minutes the first time and 5 minutes later. A slow machine can take 30 minutes."
        " It needs about 10 GB of disk space."
    )
    _announce("real nodes in containers on this machine", actions, duration)
    if not yes:
        confirm(sys.stdin, installs_packages=bool(packages))


def _announce(where: str, actions: Sequence[str], duration: str) -> None:
    print(f"This demo runs on {where}. It will:")
    for action in actions:
        print(_wrapped(action, first="  - ", rest="    "))
    print(_wrapped(duration), flush=True)


def _wrapped(text: str, *, first: str = "", rest: str = "") -> str:
    return textwrap.fill(
        text, _COLUMNS, initial_indent=first, subsequent_indent=rest, break_long_words=False, break_on_hyphens=False
    )


def confirm(keyboard: TextIO, *, installs_packages: bool) -> None:
    """Ask at a terminal. Without one, continue only if no system package has to be installed."""
    remedy = "to continue without a prompt, run: make demo-upgrade YES=1"
    if keyboard.isatty():
        print("Continue? [y/N] ", end="", flush=True)
        if keyboard.readline().strip().lower() not in ("y", "yes"):
            raise LabError("canceled", remedy=remedy)
    elif installs_packages:
        raise LabError("there is no terminal to confirm the installation of packages", remedy=remedy)
