"""Ask the binary in an image whether it knows flags, feature gates and admission plugins.

A component does not start with an unknown one, so this is checked before its version changes. The script reports the
unknown flags. Feature gates and admission plugins are looked up in the binary's help.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Iterable

from orchestrator.cluster.facts.sections import define, sections
from orchestrator.cluster.protocols import ClusterReader
from orchestrator.shell import script

ASK_ABOUT_FLAGS = define("known-flags", script(__file__, "ask_about_flags.sh"), 120.0)
#: Flags whose values are names that the binary's help lists.
_LIST_FLAGS = ("--feature-gates", "--enable-admission-plugins", "--disable-admission-plugins")


def unknown_settings(
    reader: ClusterReader, node: str, image: str, binary: str, arguments: Iterable[str], known: Collection[str] = ()
) -> list[str] | None:
    """Return what the binary does not know among arguments such as `--v=2`; None if it cannot be run on the node.

    The binary is not asked about the names in `known`.
    """
    flags = []
    gates_and_plugins = []
    for argument in arguments:
        flag, _, value = argument.partition("=")
        if flag.startswith("--") and flag not in known:
            flags.append(flag)
        if flag in _LIST_FLAGS:
            gates_and_plugins += [name for name in _item_names(value) if name not in known]
    if not flags and not gates_and_plugins:
        return []

    parts = sections(reader.ask(node, ASK_ABOUT_FLAGS, image, binary, *flags))
    printed_help = "--" in parts.text("help")
    if not printed_help:
        return None
    unknown_flags = [section.fields[0] for section in parts.get("unknown", ())]
    names_in_help = set(re.findall(r"\w+", parts.text("help")))
    return unknown_flags + [name for name in gates_and_plugins if name not in names_in_help]


def _item_names(value: str) -> list[str]:
    """Return `A` and `B` for `A=true,kube:B=false`."""
    # Source: KEP-4330: a feature gate may have its component as a prefix, such as `kube:`.
    prefixed_names = [item.partition("=")[0] for item in value.split(",") if item]
    return [name.rpartition(":")[2].strip() for name in prefixed_names]
