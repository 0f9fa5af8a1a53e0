"""Do what `kind` does for a rehearsal and the tutorial, with the lab's nodes: `create cluster` and `delete cluster`.

The nodes are those of `up --like kind`.
"""

from __future__ import annotations

import argparse
import os
import shutil
import sys
from pathlib import Path
from typing import TYPE_CHECKING

import yaml

from lab import cache, cluster, docker, images, state
from lab.errors import LabError
from lab.request import Request
from lab.state import Shape

if TYPE_CHECKING:
    from collections.abc import Sequence

    from lab.state import Cluster

_ARCHIVE = "/kind/image.tar"


def program(directory: Path) -> Path:
    """Write a `kind` for the PATH of a rehearsal. Return its directory."""
    file = directory / "kind"
    # Whoever calls it may have another home directory, and would have another lab.
    env = f"PYTHONPATH={Path(__file__).parents[1]} XDG_CACHE_HOME={cache.root().parent}"
    file.write_text(f'#!/bin/sh\n{env} exec {sys.executable} -m lab.as_kind "$@"\n')
    file.chmod(0o755)
    return directory


def main(argv: Sequence[str]) -> int:
    """Run one command of kind."""
    parser = argparse.ArgumentParser()
    parser.add_argument("action", choices=("create", "delete"))
    parser.add_argument("what", choices=("cluster",))
    for option in ("name", "config", "image", "kubeconfig", "wait"):
        parser.add_argument(f"--{option}")
    args = parser.parse_args(argv)
    try:
        if args.action == "create":
            _create(args)
        elif state.load(args.name):
            cluster.down(args.name)
    except LabError as err:
        print(f"ERROR: {err}", file=sys.stderr)
        return 1
    return 0


def _create(args: argparse.Namespace) -> None:
    config = sys.stdin.read() if args.config == "-" else Path(args.config).read_text()
    roles = [node["role"] for node in yaml.safe_load(config)["nodes"]]
    shape = Shape(roles.count("control-plane"), roles.count("worker"))
    made = cluster.up(Request.imitating("kind", args.name, shape, args.image.rpartition(":v")[2]))
    _import_offered_images(made)
    shutil.copy(made.kubeconfig, args.kubeconfig or os.environ["KUBECONFIG"])


def _import_offered_images(made: Cluster) -> None:
    """Give the nodes the images of newer versions, which real nodes pull from a registry."""
    runs_on = docker.ensure()
    newer = [version for version in made.offered if version != made.version]
    archives = [archive for version in newer for archive in images.of_version(version).glob("*.tar")]
    for node in made.kubelets():
        for archive in archives:
            runs_on.run("cp", str(archive), f"{node.name}:{_ARCHIVE}")
            runs_on.run("exec", node.name, "ctr", "--namespace=k8s.io", "images", "import", "--no-unpack", _ARCHIVE)
        runs_on.run("exec", node.name, "rm", "-f", _ARCHIVE)


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
