"""The lab's command line: each command parses its arguments, calls one stage and prints one line."""

from __future__ import annotations

import argparse
import json
import os
import shutil
import signal
import sys
from typing import TYPE_CHECKING, NoReturn

from lab import cache, cluster, host, images, machine, packaging, progress, readdress, ssh, state, versions
from lab.api import cli as api
from lab.bench import cli as bench
from lab.demo import cli as demo
from lab.errors import LabError
from lab.processes import run
from lab.request import Request
from lab.state import Shape
from lab.suites import cli as suites

if TYPE_CHECKING:
    from collections.abc import Sequence

DEFAULT_NAME = "lab"


def main(argv: Sequence[str] | None = None) -> int:
    """Run one command, and return its exit code."""
    args = _parser().parse_args(argv)
    code = 1
    try:
        code = args.run(args)
    except LabError as error:
        print(f"error: {error}\nhint: {error.remedy}", file=sys.stderr)
    except KeyboardInterrupt:
        code = 130
    except BrokenPipeError:  # the reader has seen enough
        os.dup2(os.open(os.devnull, os.O_WRONLY), sys.stdout.fileno())
    return code


def _parser() -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(prog="python -m lab", description="run real test clusters on this machine")
    commands = parser.add_subparsers(required=True, metavar="COMMAND")
    _add_cluster_commands(commands)
    _add_node_commands(commands)
    _add_machine_commands(commands)
    for part in (api, demo, bench, suites):
        part.add(commands)
    return parser


def _add_cluster_commands(commands: argparse._SubParsersAction[argparse.ArgumentParser]) -> None:
    everything = tuple(versions.KUBERNETES)
    up = commands.add_parser("up", help="start a cluster, or reuse an existing one")
    up.add_argument("--name", default=DEFAULT_NAME)
    up.add_argument("--shape", default="1+2", help="control plane nodes + workers (default: 1+2)")
    up.add_argument("--version", default=versions.DEFAULT, help=f"Kubernetes version: {', '.join(everything)}")
    up.add_argument("--offer", nargs="+", default=versions.USUAL, metavar="VERSION", help="versions to upgrade to")
    up.add_argument("--image", default="", metavar="kindest/node:TAG", help="use a published node image")
    up.add_argument("--packages", choices=packaging.CHOICES, help="how Kubernetes is installed (default: apt)")
    up.add_argument("--ordinary", action="store_true", help="pull images from a local registry, and install Flannel")
    up.add_argument("--own-kernel", action="store_true", help="run the control plane node in QEMU, with cgroup v2")
    up.add_argument(
        "--from-scratch",
        nargs="?",
        const="services",
        choices=state.FORMS,
        help="run components as systemd services (hard-way: no control plane kubelet; mixed: kubeadm, external etcd)",
    )
    up.add_argument("--etcd-hosts", type=int, default=0, metavar="N", help="from scratch: run etcd on N separate hosts")
    up.add_argument("--like", choices=state.IMITATIONS, help="imitate this installer's nodes, including their quirks")
    up.set_defaults(run=_up)

    prepare = commands.add_parser("prepare", help="build everything that clusters need, without starting one")
    prepare.add_argument("--offer", nargs="+", default=versions.USUAL, metavar="VERSION", help="versions to build")
    prepare.add_argument("--version", default=versions.DEFAULT, help="Kubernetes version of the node image")
    prepare.add_argument("--packages", choices=packaging.CHOICES, default="apt", help="the nodes' package manager")
    prepare.set_defaults(run=_prepare)

    down = commands.add_parser("down", help="remove a cluster, even a partially created one")
    which = down.add_mutually_exclusive_group()
    which.add_argument("--name", default=DEFAULT_NAME)
    which.add_argument("--all", action="store_true")
    down.set_defaults(run=_down)

    commands.add_parser("status", help="list clusters and nodes").set_defaults(run=_status)
    kubeconfig = commands.add_parser("kubeconfig", help="print the path of a cluster's kubeconfig")
    kubeconfig.add_argument("--name", default=DEFAULT_NAME)
    kubeconfig.set_defaults(run=_kubeconfig)
    commands.add_parser("images", help="list the built image archives").set_defaults(run=_images)
    commands.add_parser("clean", help="delete all build results").set_defaults(run=_clean)


def _add_node_commands(commands: argparse._SubParsersAction[argparse.ArgumentParser]) -> None:
    shell = commands.add_parser("ssh", help="open a shell or run a command on a node")
    shell.add_argument("node")
    shell.add_argument("command", nargs=argparse.REMAINDER, metavar="-- COMMAND")
    shell.set_defaults(run=_ssh)

    power = commands.add_parser("power", help="power a node off or on")
    power.add_argument("node")
    power.add_argument("action", choices=("off", "on", "cycle"))
    power.set_defaults(run=_power)

    cable = commands.add_parser("network", help="cut or heal the network of a node, or restart it with a new address")
    cable.add_argument("node")
    cable.add_argument("action", choices=("cut", "heal", "readdress"))
    cable.set_defaults(run=_network)

    packages = commands.add_parser("packages", help="install a node's older or newer system packages, for OS upgrades")
    packages.add_argument("node")
    packages.add_argument("state", choices=("older", "newer"))
    packages.set_defaults(run=_packages)


def _add_machine_commands(commands: argparse._SubParsersAction[argparse.ArgumentParser]) -> None:
    parser = commands.add_parser("machine", help="add or remove bare machines that can join a cluster")
    actions = parser.add_subparsers(required=True, metavar="ACTION")
    add = actions.add_parser("add", help="start a machine with sshd and the same OS as the nodes")
    add.add_argument("name")
    add.add_argument("--cluster", default=DEFAULT_NAME, help="the cluster that it can join")
    add.set_defaults(run=_add_machine)
    remove = actions.add_parser("remove", help="remove a machine")
    remove.add_argument("name")
    remove.set_defaults(run=_remove_machine)


def _up(args: argparse.Namespace) -> int:
    _leave_at_once_when_interrupted()
    shape, packages = Shape.parse(args.shape), args.packages or ("none" if args.from_scratch or args.like else "apt")
    form = (args.from_scratch or "", args.etcd_hosts, args.like or "", args.ordinary, args.own_kernel)
    request = Request(args.name, shape, args.version, tuple(args.offer), args.image, packages, *form)
    made = cluster.up(request)
    progress.say(f"{made.name} is up: {made.shape} nodes, Kubernetes {made.version or made.image}")
    print(f"kubectl --kubeconfig {made.kubeconfig} --context {made.context} get nodes")
    return 0


def _prepare(args: argparse.Namespace) -> int:
    _leave_at_once_when_interrupted()
    cluster.build(Request(DEFAULT_NAME, Shape.parse("1+2"), args.version, tuple(args.offer), "", args.packages))
    return 0


def _down(args: argparse.Namespace) -> int:
    names = [known.name for known in state.clusters()] if args.all else [args.name]
    for name in names:
        progress.say(f"{name} is gone" if cluster.down(name) else f"there is no cluster {name}")
    if args.all:
        for name in api.names():
            with state.lock(f"api-{name}"):
                api.down(name)
            progress.say(f"control plane {name} is gone")
        cluster.tidy()
    return 0


def _status(_: argparse.Namespace) -> int:
    lines = cluster.table(state.clusters())
    print("\n".join(lines) if lines else "no clusters")
    return 0


def _kubeconfig(args: argparse.Namespace) -> int:
    known = state.load(args.name)
    if known is None:
        raise LabError(f"there is no cluster {args.name}", remedy=f"python -m lab up --name {args.name}")
    print(known.kubeconfig)
    return 0


def _images(_: argparse.Namespace) -> int:
    for contents in sorted(cache.root().glob(f"images-*/{images.CONTENTS}")):
        print(contents.parent)
        for image in json.loads(contents.read_text()):
            files = image["files"]
            what = ", ".join(files) if len(files) < 6 else f"{len(files)} files"
            print(f"  {image['tag']:<55} {image['size_bytes'] / 2**20:6.1f} MiB  {what}")
    return 0


def _clean(_: argparse.Namespace) -> int:
    running = [f"cluster {known.name}" for known in state.clusters()]
    running += [f"control plane {name}" for name in api.names()]
    if running:
        raise LabError(f"still up: {', '.join(running)}", remedy="python -m lab down --all")
    cluster.tidy()
    if cache.root().exists():
        shutil.rmtree(cache.root())
    progress.say(f"removed {cache.root()}")
    return 0


def _ssh(args: argparse.Namespace) -> NoReturn:
    where, node = cluster.find_node(args.node)
    if node.role == "load-balancer":
        raise LabError(f"{node.name} is a load balancer and has no sshd", remedy=f"docker exec -it {node.name} bash")
    words = args.command[1:] if args.command[:1] == ["--"] else args.command
    ssh.become(where, node.name, words)


def _power(args: argparse.Namespace) -> int:
    host.check_machine()
    where, node = cluster.find_node(args.node)
    cluster.power(node, where, args.action)
    return 0


def _network(args: argparse.Namespace) -> int:
    host.check_machine()
    where, node = cluster.find_node(args.node)
    if args.action == "readdress":
        progress.say(f"{node.name} now has the address {readdress.restart_with_new_address(where, node).address}")
    else:
        cluster.cut(node, where, heal=args.action == "heal")
    return 0


def _packages(args: argparse.Namespace) -> int:
    host.check_machine()
    where, node = cluster.find_node(args.node)
    run(ssh.command(where, node.name, ("sh -eu",)), stdin=packaging.system_script(where, args.state))
    return 0


def _add_machine(args: argparse.Namespace) -> int:
    host.check_machine()
    made = machine.add(args.name, args.cluster)
    progress.say(f"{made.name} is up: {made.address}")
    return 0


def _remove_machine(args: argparse.Namespace) -> int:
    host.check_machine()
    machine.remove(args.name)
    progress.say(f"{args.name} is gone")
    return 0


def _leave_at_once_when_interrupted() -> None:
    """On Ctrl-C or SIGTERM, print a hint and exit as if killed. Child commands exit too; daemons keep running."""

    def leave(_signal: int, _frame: object) -> NoReturn:
        print("stopped; `python -m lab down` removes what was begun, `up` begins again", file=sys.stderr, flush=True)
        os._exit(130)

    for sign in (signal.SIGINT, signal.SIGTERM):
        signal.signal(sign, leave)
