"""`python -m lab api`: a control plane with simulated nodes, for experiments."""

from __future__ import annotations

import shutil
from typing import TYPE_CHECKING

from lab import programs, progress, state, versions
from lab.api import objects, tier
from lab.api.client import Client

if TYPE_CHECKING:
    import argparse
    from pathlib import Path

    from lab.api.tier import ControlPlane

NAME = "api"


def add(commands: argparse._SubParsersAction[argparse.ArgumentParser]) -> None:
    """Add `api` to the lab's command line."""
    api = commands.add_parser("api", help="run a control plane as processes on loopback, with simulated nodes")
    actions = api.add_subparsers(required=True, metavar="COMMAND")
    up = actions.add_parser("up", help="start a control plane, or reuse an existing one")
    up.add_argument("--name", default=NAME)
    up.add_argument(
        "--version", default=versions.API_TIER, help=f"Kubernetes version: {', '.join(versions.KUBERNETES)}"
    )
    up.add_argument("--nodes", type=int, default=2, help="initial number of simulated nodes (default: 2)")
    up.set_defaults(run=_up)
    down = actions.add_parser("down", help="stop a control plane and delete its data")
    down.add_argument("--name", default=NAME)
    down.set_defaults(run=_down)
    actions.add_parser("status", help="list the control planes").set_defaults(run=_status)


def directory() -> Path:
    """Return the directory of the control planes that `up` started."""
    return state.run_directory() / "api"


def down(name: str) -> bool:
    """Stop one, however far it came, and remove its data. False when there was none."""
    place = directory() / state.check_name(name)
    known = tier.load(place)
    if known is not None:
        known.stop()
    there = place.exists()
    shutil.rmtree(place, ignore_errors=True)
    return there


def names() -> tuple[str, ...]:
    """Return the names of all control planes, including partially created ones."""
    return tuple(sorted(path.name for path in directory().glob("*") if path.is_dir()))


def up(name: str, *, version: str, nodes: int, ready_made: bool = False) -> ControlPlane:
    """Return a running control plane with Ready nodes, reusing an existing one if possible.

    A new one that does not start is removed again.

    Args:
        name: The control plane's name.
        version: The Kubernetes version of a new control plane.
        nodes: How many at least. They are called node-1, node-2, and so on.
        ready_made: Use prebuilt binaries for a new one. With `versions.DEMO`, nothing is compiled.
    """
    place = directory() / state.check_name(name)
    with state.lock(f"api-{name}"):
        known = tier.load(place)
        new = known is None
        try:
            if known is None:
                shutil.rmtree(place, ignore_errors=True)  # of a start that was killed
                programs.control_plane(version)
                programs.etcd(version, ready_made=ready_made)
                known = tier.create(place, version=version, tied=False, ready_made=ready_made)
            with progress.step(f"control plane {name}, Kubernetes {known.version}"):
                known.start()
                with Client(known) as client:
                    objects.ensure_nodes(client, [f"node-{number}" for number in range(1, nodes + 1)])
        except BaseException:
            if new:
                down(name)
            raise
    return known


def _up(args: argparse.Namespace) -> int:
    known = up(args.name, version=args.version, nodes=args.nodes)
    print(f"{known.kubectl} --kubeconfig {known.kubeconfig} get nodes")
    return 0


def _down(args: argparse.Namespace) -> int:
    with state.lock(f"api-{args.name}"):
        progress.say(f"{args.name} is gone" if down(args.name) else f"there is no control plane {args.name}")
    return 0


def _status(_: argparse.Namespace) -> int:
    lines = []
    for name in names():
        known = tier.load(directory() / name)
        if known is None:
            lines.append(f"{name}: left half made")
            continue
        off = [daemon.name for daemon in known.daemons if daemon.pid() is None]
        condition = f"stopped: {', '.join(off)}" if off else "running"
        lines.append(f"{name}: {known.version}, {known.server}, {condition}, {known.kubeconfig}")
    print("\n".join(lines) or "no control planes")
    return 0
