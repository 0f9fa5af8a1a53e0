"""`python -m lab demo` and `python -m lab demo-upgrade`."""

from __future__ import annotations

import sys
from typing import TYPE_CHECKING

from lab.demo import places
from lab.demo.story import Story

if TYPE_CHECKING:
    import argparse
    from collections.abc import Callable


def add(commands: argparse._SubParsersAction[argparse.ArgumentParser]) -> None:
    """Add the demos to the lab's command line."""
    demo = commands.add_parser("demo", help="a drain on a real control plane with simulated nodes, step by step")
    demo.add_argument("--context", default="", help="use your own kind or minikube cluster instead of a new one")
    demo.set_defaults(run=_quick)

    upgrade = commands.add_parser("demo-upgrade", help="the same drain and then an upgrade, on real nodes")
    upgrade.add_argument("--image", default="", help="a published node image, instead of the default")
    upgrade.add_argument("--to", default="", metavar="IMAGE", help="the published node image to upgrade to")
    upgrade.add_argument("--on", choices=places.REAL, help="what the nodes run on (default: automatic)")
    upgrade.add_argument("--yes", action="store_true", help="do not ask before installing anything")
    upgrade.set_defaults(run=_with_upgrade)


def _quick(args: argparse.Namespace) -> int:
    return _tell("demo", lambda: places.existing(args.context) if args.context else places.simulated())


def _with_upgrade(args: argparse.Namespace) -> int:
    return _tell("demo-upgrade", lambda: places.real(args.on, args.image, args.to, yes=args.yes))


def _tell(target: str, start: Callable[[], places.Place]) -> int:
    """Start a cluster and run the demo on it. The cluster stays up."""
    try:
        Story(start()).tell()
    except KeyboardInterrupt:
        print(f"\nStopped. `make {target}` starts over, and `make lab-down` cleans up.", file=sys.stderr)
        return 130
    return 0
