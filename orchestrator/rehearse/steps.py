"""Change the steps of a playbook so that they touch nothing but the copy. Pure."""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable, Mapping
from typing import Any

from orchestrator.playbook.file import Task

#: Flags that name programs, files and directories of the real cluster or of this machine, or that wait for people. The
#: nodes of the copy are containers: they have other packages than the real hosts, and cannot reboot.
#: By SSH, the address of a node of the copy could lead to another machine: through a jump host, or in another network.
LEFT_OUT = frozenset(
    {"before-node", "after-node", "hooks-on-node", "hook-timeout", "metrics-file", "os-packages", "patches",
     "pause-after", "reboot", "ssh", "window", "machines", "create-machine", "destroy-machine"}
)  # fmt: skip
#: Flags that take a backup destination in `etcd`, `resources` and `cluster` commands.
_DESTINATIONS = ("to", "from")
_WORD = re.compile(r"[\w.-]+")


def rehearsed(
    tasks: Iterable[Task], options: Callable[[str], frozenset[str]], names: Mapping[str, str], backups: str
) -> tuple[list[dict[str, Any]], list[str]]:
    """Return the steps for the copy, as they stand in a playbook, and what is left out.

    `tasks` have the full names of flags, and arguments without a key. `options` returns the flags of a command, and
    `names` has the copy of each node. Snapshots go to the directory `backups`, instead of the real destinations.
    """

    def renamed(text: str) -> str:
        return _WORD.sub(lambda word: names.get(word[0], word[0]), text)

    steps, left_out = [], []
    for task in tasks:
        if why := _beyond_copy(task):
            left_out.append(f"step `{task.name}`: {why}")
            continue
        # The copy has no other machines: its workers are upgraded in place.
        replaces = any(value.text == "replace" for value in task.flags.get("strategy", ()))
        unused = LEFT_OUT | {"strategy"} if replaces else LEFT_OUT
        left_out += [f"`{flag}` of `{task.command}`" for flag in task.flags if flag in unused]
        flags = {
            flag: list(dict.fromkeys(value.text if flag == "files" else renamed(value.text) for value in values))
            for flag, values in task.flags.items()
            if flag not in unused
        }
        if task.command.startswith("etcd "):
            flags |= {flag: [backups] for flag in _DESTINATIONS if f"--{flag}" in options(task.command)}
        elif task.command.startswith(("resources ", "cluster ")):
            flags |= {flag: [backups] for flag in _DESTINATIONS if flag in flags}
        steps.append({"name": task.name, task.command: flags, "when": task.when})
    return steps, left_out


def _beyond_copy(task: Task) -> str:
    """Return why a step would touch more than the copy, or ""."""
    if task.shell:
        return "it runs a line of the shell"
    if task.command.startswith(("hosts ", "node add")):
        return "it connects to hosts by SSH"
    if task.command in ("node lost", "node found"):
        return "all nodes of the copy run"
    if task.command in ("os-upgrade", "reboot"):
        return "the nodes of the copy are containers, without your hosts' packages"
    return _uses_real_backup(task)


def _uses_real_backup(task: Task) -> str:
    """Return how a step would use a backup of the real cluster, or ""."""
    if task.command == "resources export" and task.flags.get(""):
        return "it would overwrite an export of the real cluster"
    # The copy would have the real nodes with their addresses, and the real applications with their Secrets.
    snapshots = [value.text for value in task.flags.get("", ())]
    if task.command == "etcd restore" and (snapshots != ["last"] or "onto" in task.flags):
        return "it restores the real cluster"
    return ""
