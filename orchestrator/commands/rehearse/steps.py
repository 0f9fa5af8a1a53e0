"""Rewrite the steps of a playbook so that they only touch the copy. Pure.

The copy is the disposable kind cluster on which `rehearse` runs a playbook that was written for a real cluster.
`copy_by_node` maps the name of each real node to the node that represents it there.

Flags are listed here by their primary names, so aliases need no entry. A unit test fails if one is renamed, or if
these lists miss a new command, or a new flag that takes a host or a destination.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable, Mapping
from typing import Any

from orchestrator.maintenance.automation.playbooks.file import Task

#: Flags that are never passed to the copy.
DROPPED_FLAGS = frozenset({
    # They run the user's commands, which may reach real systems.
    "before-node", "after-node", "hooks-on-node", "hook-timeout", "command", "prepare",
    # They refer to real files or machines.
    "metrics-file", "patches", "machines", "create-machine", "destroy-machine",
    # They wait for a person, or for a time of day.
    "pause-after", "window",
    # The copy's nodes are containers, which have different packages and cannot reboot.
    "os-packages", "reboot",
    # Over SSH, a container's address could lead to a real machine: through a jump host, or in another network.
    "ssh",
})  # fmt: skip
#: Flags that take a host to connect to. They are only kept if the host is a node, which has a copy.
HOST_FLAGS = frozenset({"via"})
#: Flags that take the location of binaries. A node name in such a path is not replaced.
BINARY_PATH_FLAGS = frozenset({"files", "binaries"})
#: Flags that take a backup destination, if the command starts with one of these prefixes.
DESTINATION_FLAGS = ("to", "from")
_BACKUP_COMMAND_PREFIXES = ("etcd ", "resources ", "cluster ")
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
    tasks: Iterable[Task],
    flags_of: Callable[[str], frozenset[str]],
    copy_by_node: Mapping[str, str],
    backup_directory: str,
) -> tuple[list[dict[str, Any]], list[str]]:
    """Return the playbook steps for the copy, and a description of everything that was left out.

    In `tasks`, flags have their primary names, and positional arguments have an empty key. `flags_of` returns the flags
    that a command accepts, with their leading `--`. `backup_directory` replaces all backup destinations.
    """
    steps = []
    left_out = []
    for task in tasks:
        if why := _why_left_out(task, copy_by_node):
            left_out.append(f"step `{task.name}`: {why}")
            continue
        dropped = _dropped_flags(task, copy_by_node)
        left_out += [f"`{flag}` of `{task.command}`" for flag in dropped]
        flags = {flag: _values_for_copy(task, flag, copy_by_node) for flag in task.flags if flag not in dropped}
        flags |= {flag: [backup_directory] for flag in DESTINATION_FLAGS if _uses_destination(task, flag, flags_of)}
        steps.append({"name": task.name, task.command: flags, "when": task.when})
    return steps, left_out


def _values_for_copy(task: Task, flag: str, copy_by_node: Mapping[str, str]) -> list[str]:
    """Return a flag's values with the node names of the copy, without duplicates: several nodes can share a copy."""
    texts = [value.text for value in task.flags[flag]]
    renamed = texts if flag in BINARY_PATH_FLAGS else [_rename_nodes(text, copy_by_node) for text in texts]
    return list(dict.fromkeys(renamed))


def _rename_nodes(text: str, copy_by_node: Mapping[str, str]) -> str:
    """Replace each word that is a node name: `cp-1:/backups` becomes `rehearsal-control-plane:/backups`."""
    return _WORD.sub(lambda word: copy_by_node.get(word[0], word[0]), text)


def _uses_destination(task: Task, flag: str, flags_of: Callable[[str], frozenset[str]]) -> bool:
    """Whether the step sets this flag to a backup destination, or is an etcd command that has a default for it."""
    is_explicit = flag in task.flags and task.command.startswith(_BACKUP_COMMAND_PREFIXES)
    if is_explicit:
        return True
    return task.command.startswith("etcd ") and f"--{flag}" in flags_of(task.command)


def _dropped_flags(task: Task, copy_by_node: Mapping[str, str]) -> list[str]:
    """Return the flags of a step that must not be passed to the copy."""
    dropped = []
    for flag, values in task.flags.items():
        texts = {value.text for value in values}
        has_host_without_copy = flag in HOST_FLAGS and bool(texts.difference(copy_by_node))
        needs_machines = flag == "strategy" and "replace" in texts  # the copy's workers are upgraded in place
        if flag in DROPPED_FLAGS or has_host_without_copy or needs_machines:
            dropped.append(flag)
    return dropped


def _why_left_out(task: Task, copy_by_node: Mapping[str, str]) -> str:
    """Return why a step cannot run on the copy, or ""."""
    if task.shell:
        return "it runs a shell command"
    # `--confirm RUN`, of `etcd restore` and `etcd replace-member`, is an older spelling of `etcd cleanup RUN`.
    if "confirm" in task.flags:
        return _NOT_ON_COPY["etcd cleanup"]
    return _NOT_ON_COPY.get(task.command) or _why_uses_real_backup(task, copy_by_node)


def _why_uses_real_backup(task: Task, copy_by_node: Mapping[str, str]) -> str:
    arguments = [value.text for value in task.flags.get(_POSITIONAL, ())]
    # A real backup would give the copy the real nodes with their addresses, and the real workloads with their Secrets.
    if task.command in ("etcd restore", "resources restore") and not _restore_stays_on_copy(task, arguments):
        return "it restores a backup of the real cluster"
    if task.command == "resources export" and arguments:
        return "it would overwrite an export of the real cluster"
    if task.command.startswith(_BACKUP_COMMAND_PREFIXES) and _hosts_in(arguments).difference(copy_by_node):
        return "it reads a backup from another machine"
    return ""


def _restore_stays_on_copy(task: Task, arguments: list[str]) -> bool:
    uses_backup_of_copy = arguments == ["last"]  # the rehearsal itself has made that one
    rebuilds_real_machines = "onto" in task.flags
    return uses_backup_of_copy and not rebuilds_real_machines


def _hosts_in(arguments: list[str]) -> set[str]:
    """Return the HOST of each `HOST:/path`. For a URL, its scheme stands for the remote host."""
    return {argument.partition(":")[0] for argument in arguments if ":" in argument}
