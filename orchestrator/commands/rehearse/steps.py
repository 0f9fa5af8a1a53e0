"""Rewrite the steps of a playbook so that they only touch the copy. Pure.

Flags are matched by their primary name, so aliases need no entry. A unit test fails if a flag
here is renamed, or if a new command or a new flag that takes a host or a destination is not covered.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable, Mapping
from typing import Any

from orchestrator.maintenance.playbooks.file import Task

#: Flags that refer to real hooks, files or machines, or that wait for a person. The copy's nodes are containers, so
#: they have different packages and cannot reboot. Over SSH, the address of one of them could lead to a real machine:
#: through a jump host, or in another network.
LEFT_OUT = frozenset(
    {"before-node", "after-node", "hooks-on-node", "hook-timeout", "metrics-file", "os-packages", "patches",
     "pause-after", "reboot", "ssh", "window", "machines", "create-machine", "destroy-machine", "command", "prepare"}
)  # fmt: skip
#: Flags that take a host to connect to. They are only kept if the host is a node, which has a copy.
ENTRY_POINTS = frozenset({"via"})
#: Flags that take the location of binaries. A node name in such a path is not replaced.
BINARIES = frozenset({"files", "binaries"})
#: Flags that take a backup destination, and the commands for which they do.
DESTINATIONS = ("to", "from")
_USE_BACKUPS = ("etcd ", "resources ", "cluster ")
#: The commands that never run on the copy, and why.
_NOT_ON_COPY = {
    **dict.fromkeys(("hosts check", "hosts trust", "node add"), "it connects to real hosts over SSH"),
    **dict.fromkeys(("node lost", "node found"), "the copy has no lost nodes"),
    **dict.fromkeys(("os-upgrade", "reboot"), "the copy's nodes are containers, without your hosts' packages"),
    "node run": "the copy's nodes are containers, and the command may reach real systems",
    "etcd cleanup": "it refers to a run on the real cluster",
}
#: The key of positional arguments in `Task.flags`.
_POSITIONAL = ""
_WORD = re.compile(r"[\w.-]+")


def steps_for_copy(
    tasks: Iterable[Task], options: Callable[[str], frozenset[str]], names: Mapping[str, str], backups: str
) -> tuple[list[dict[str, Any]], list[str]]:
    """Return the playbook steps for the copy, and a description of everything that was left out.

    In `tasks`, flags have their primary names, and positional arguments have an empty key. `options` returns the flags
    of a command, and `names` maps each node to its copy. The directory `backups` replaces all backup destinations.
    """

    def renamed(text: str) -> str:
        return _WORD.sub(lambda word: names.get(word[0], word[0]), text)

    steps = []
    left_out = []
    for task in tasks:
        if why := _why_left_out(task, names):
            left_out.append(f"step `{task.name}`: {why}")
            continue
        dropped = _dropped_flags(task, names)
        left_out += [f"`{flag}` of `{task.command}`" for flag in dropped]
        flags = {}
        for flag, values in task.flags.items():
            if flag not in dropped:
                texts = [value.text if flag in BINARIES else renamed(value.text) for value in values]
                flags[flag] = list(dict.fromkeys(texts))
        for flag in DESTINATIONS:
            is_given = flag in flags and task.command.startswith(_USE_BACKUPS)
            # An etcd command gets the directory even if the step relies on the default destination.
            if is_given or (task.command.startswith("etcd ") and f"--{flag}" in options(task.command)):
                flags[flag] = [backups]
        steps.append({"name": task.name, task.command: flags, "when": task.when})
    return steps, left_out


def _dropped_flags(task: Task, names: Mapping[str, str]) -> list[str]:
    """Return the flags of a step that must not be passed to the copy."""
    dropped = []
    for flag, values in task.flags.items():
        texts = {value.text for value in values}
        is_other_host = flag in ENTRY_POINTS and not texts <= names.keys()
        needs_machines = flag == "strategy" and "replace" in texts  # the copy's workers are upgraded in place
        if flag in LEFT_OUT or is_other_host or needs_machines:
            dropped.append(flag)
    return dropped


def _why_left_out(task: Task, names: Mapping[str, str]) -> str:
    """Return why a step cannot run on the copy, or ""."""
    if task.shell:
        return "it runs a shell command"
    if "confirm" in task.flags:  # the old spelling of `etcd cleanup`
        return _NOT_ON_COPY["etcd cleanup"]
    return _NOT_ON_COPY.get(task.command) or _why_uses_real_backup(task, names)


def _why_uses_real_backup(task: Task, names: Mapping[str, str]) -> str:
    arguments = [value.text for value in task.flags.get(_POSITIONAL, ())]
    # On the copy, `last` is a backup that the rehearsal itself has made.
    stays_on_copy = arguments == ["last"] and "onto" not in task.flags
    # Otherwise, the copy would get the real nodes with their addresses, and the real workloads with their Secrets.
    if task.command in ("etcd restore", "resources restore") and not stays_on_copy:
        return "it restores a backup of the real cluster"
    if task.command == "resources export" and arguments:
        return "it would overwrite an export of the real cluster"
    hosts = {argument.partition(":")[0] for argument in arguments if ":" in argument}  # HOST:/path, or a URL
    if task.command.startswith(_USE_BACKUPS) and not hosts <= names.keys():
        return "it reads a backup from another machine"
    return ""
