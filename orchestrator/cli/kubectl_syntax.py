"""Rewrite a command line that is written for kubectl into the form that Click parses. Pure.

Source: spf13/pflag, "Command line flag syntax", and kubectl's global flags (`kubectl options`).
"""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from typing import Any

from orchestrator.cli.parsed_command import options_by_name

#: Flags that may precede the command. Each takes a value.
_GLOBAL_OPTIONS = frozenset(
    {"--kubeconfig", "--context", "--config", "--as", "--as-group", "--as-uid", "--request-timeout"}
    | {"--namespace", "-n", "--v"}
)
_GLOBAL_SWITCHES = frozenset({"--ssh", "--verbose", "-v"})
#: An alias such as `orchestrator --context prod` must also work for the commands that need no cluster.
_CLUSTER_SELECTION = ("--kubeconfig", "--context")
#: kubectl's flags that replace parts of the kubeconfig. We read these values only from the kubeconfig.
KUBECONFIG_OVERRIDES = frozenset(
    {"--server", "-s", "--token", "--user", "--cluster", "--username", "--password", "--tls-server-name"}
    | {"--certificate-authority", "--client-certificate", "--client-key", "--insecure-skip-tls-verify"}
)
#: Source: Go's `strconv.ParseBool`.
_BOOLEANS = {
    **dict.fromkeys(("1", "t", "T", "true", "True", "TRUE"), True),
    **dict.fromkeys(("0", "f", "F", "false", "False", "FALSE"), False),
}
_LOG_LEVEL = re.compile(r"(?:--v=|-v=?)(\d+)")


def split_global_flags(args: Sequence[str]) -> tuple[list[list[str]], list[str]]:
    """Return the global flags at the start, each with its value, and the remaining words."""
    flags = []
    rest = list(args)
    while rest:
        name, has_value, _ = rest[0].partition("=")
        value_follows = len(rest) > 1 and not has_value
        if value_follows and name == "-v" and rest[1].isdecimal():  # no command is a number
            flags.append([f"--v={rest[1]}"])
            del rest[:2]
        elif value_follows and name in _GLOBAL_OPTIONS:
            flags.append(rest[:2])
            del rest[:2]
        elif name in _GLOBAL_SWITCHES or _LOG_LEVEL.fullmatch(name) or (has_value and name in _GLOBAL_OPTIONS):
            flags.append([rest.pop(0)])
        else:
            break
    return flags, rest


def normalized(root: Any, args: Sequence[str]) -> list[str]:
    """Return the words with the command first, and with each flag in Click's syntax. `root` has all commands."""
    command = root
    path: list[str] = []
    global_flags, rest = split_global_flags(args)
    while rest and rest[0] in getattr(command, "commands", ()):
        path.append(rest.pop(0))
        command = command.commands[path[-1]]
        if hasattr(command, "commands"):  # as in `etcd --context prod status`
            flags, rest = split_global_flags(rest)
            global_flags += flags
    if hasattr(command, "commands") and not command.invoke_without_command:
        return [*path, *rest]  # the command is unknown or missing, which Click reports
    options = options_by_name(command)
    ignored = [name for name in _CLUSTER_SELECTION if name not in options]
    moved = [word for flag in global_flags if flag[0].partition("=")[0] not in ignored for word in flag]
    return [*path, *_in_click_syntax([*moved, *rest], options)]


def _in_click_syntax(args: Sequence[str], options: Mapping[str, Any]) -> list[str]:
    groups: list[list[str]] = []  # each argument, or each option with its value
    rest = list(args)
    while rest and rest[0] != "--":
        word, *rest = _with_one_flag_first(rest, options)
        name, has_value, value = word.partition("=")
        option = options.get(name)
        if log_level := _LOG_LEVEL.fullmatch(word):
            if int(log_level[1]) > 0 and "--verbose" in options:
                groups.append(["--verbose"])
        elif option is None:
            groups.append([word])
        elif name == "--dry-run":  # its value is optional, so it never is the next word
            groups.append([{True: name, False: f"{name}=none"}[_BOOLEANS[value]] if value in _BOOLEANS else word])
        elif option.is_flag and value in _BOOLEANS:
            groups = _with_switch(groups, option, word)
        elif option.is_flag:
            groups.append([word])
        elif has_value:
            groups.append([word] if name.startswith("--") else [name, value])
        else:  # the next word is its value, whatever that looks like
            groups.append([word, rest.pop(0)] if rest else [word])
    return [*(word for group in groups for word in group), *rest]


def _with_one_flag_first(words: Sequence[str], options: Mapping[str, Any]) -> list[str]:
    """Join `--v 4`, and split a group such as `-yl`, whose last flag may take a value."""
    word, *rest = words
    if word == "--v" and rest:
        return [f"--v={rest[0]}", *rest[1:]]
    if re.match(r"-[a-zA-Z]{2}", word) and word[:2] in options and options[word[:2]].is_flag:
        return [word[:2], f"-{word[2:]}", *rest]
    return [word, *rest]


def _with_switch(groups: list[list[str]], option: Any, word: str) -> list[list[str]]:
    """Add a switch that has a value, such as `--force=false`. As in kubectl, the last value wins."""
    name, _, value = word.partition("=")
    if _BOOLEANS[value]:
        return [*groups, [name]]
    if opposites := option.opts if name in option.secondary_opts else option.secondary_opts:
        return [*groups, [opposites[0]]]
    if option.envvar:  # leaving it out would not turn off what a setting has turned on, so let Click refuse it
        return [*groups, [word]]
    return [group for group in groups if group[0] not in option.opts]
