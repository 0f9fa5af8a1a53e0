"""Where the machines of new nodes come from: a list of prepared hosts, or two user commands.

`--strategy replace` swaps each worker for a new machine instead of updating it in place. The user either lists hosts
with `--machines`, or passes `--create-machine` and optionally `--destroy-machine`.
"""

from __future__ import annotations

import re
from collections.abc import Iterable
from dataclasses import dataclass

from orchestrator.errors import BadUsage
from orchestrator.kube.versions import Version

#: Seconds until a user command is killed.
COMMAND_S = 600.0
#: The suffix that an earlier run added to a name, such as `-v1-37-2` or `-20270131-0930`.
_SUFFIX = re.compile(r"-(v\d+-\d+-\d+|\d{8}-\d{4})$")


@dataclass(frozen=True, slots=True)
class Machines:
    """Where new machines come from, and where old ones go."""

    hosts: tuple[str, ...] = ()  # prepared hosts, for `--machines`
    create_command: tuple[str, ...] = ()  # the command that creates a machine; () with prepared hosts
    destroy: tuple[str, ...] = ()  # the command that destroys an old machine; () leaves old machines alone
    timeout_s: float = COMMAND_S  # for each call of a command
    variables: tuple[tuple[str, str], ...] = ()  # those of a playbook that the commands use

    def __bool__(self) -> bool:
        """Return whether there is a source of new machines."""
        return bool(self.hosts or self.create_command)


#: Upgrade workers in place.
NO_MACHINES = Machines()


def check(machines: Machines, strategy: str) -> None:
    """Check the options together, before the cluster is read."""
    if machines.hosts and machines.create_command:
        raise BadUsage("--machines and --create-machine cannot be combined", remedy="use only one of them")
    if strategy == "replace" and not machines:
        raise BadUsage(
            "--strategy replace needs new machines", remedy="add --machines HOST,… or --create-machine COMMAND"
        )
    if machines.destroy and not machines:
        remedy = "add --machines HOST,… or --create-machine COMMAND"
        raise BadUsage("--destroy-machine needs new machines to replace the old ones", remedy=remedy)
    if machines and strategy not in ("replace", "auto"):
        raise BadUsage(f"--strategy {strategy} does not use new machines", remedy="use --strategy replace")


def parse_hosts(text: str) -> tuple[str, ...]:
    """Return the hosts in a comma-separated list, or in a file with one host per line and comments after `#`."""
    lines = (line.partition("#")[0] for line in text.splitlines())
    hosts = tuple(host.strip() for line in lines for host in line.split(",") if host.strip())
    if twice := next((host for host in hosts if hosts.count(host) > 1), ""):
        raise BadUsage(f"--machines lists {twice} twice", remedy="list each machine once")
    return hosts


def version_suffix(to: Version) -> str:
    """Return the name suffix for nodes with a new Kubernetes version."""
    return f"v{to.major}-{to.minor}-{to.patch}"


def new_names(old: Iterable[str], machines: Machines, suffix: str) -> tuple[str, ...]:
    """Return the host of the new node for each old one. Machines that are created are named after the old node."""
    names = tuple(old)
    if machines.create_command:
        return _with_new_suffix(names, suffix)
    if len(machines.hosts) < len(names):
        raise BadUsage(
            f"{len(names)} workers need replacing, but --machines lists only {len(machines.hosts)}",
            remedy=f"list more machines, or select only these workers: {', '.join(names[: len(machines.hosts)])}",
        )
    return machines.hosts[: len(names)]


def _with_new_suffix(old_names: Iterable[str], suffix: str) -> tuple[str, ...]:
    old_by_new_name: dict[str, str] = {}
    for old in old_names:
        new = f"{_SUFFIX.sub('', old)}-{suffix}"
        if new in old_by_new_name:
            raise BadUsage(
                f"the replacements of {old_by_new_name[new]} and {old} would both be named {new}",
                remedy="select only one of them, or use prepared hosts: --machines HOST,…",
            )
        old_by_new_name[new] = old
    return tuple(old_by_new_name)
