"""Ask the binary in an image whether it knows flags, feature gates and admission plugins.

A component does not start with an unknown one, so this is checked before its version changes. The script reports the
unknown flags and feature gates. Admission plugins are looked up in the binary's help.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Iterable

from orchestrator.cluster.facts.sections import define, sections
from orchestrator.cluster.protocols import ClusterReader
from orchestrator.shell import script

ASK_ABOUT_FLAGS = define("known-flags", script(__file__, "ask_about_flags.sh"), 120.0)
_PLUGIN_FLAGS = ("--enable-admission-plugins", "--disable-admission-plugins")


def unknown_settings(
    reader: ClusterReader, node: str, image: str, binary: str, arguments: Iterable[str], known: Collection[str] = ()
) -> list[str] | None:
    """Return what the binary does not know among arguments such as `--v=2`; None if it cannot be run on the node.

    The binary is not asked about the names in `known`.
    """
    questions: dict[str, str] = {}  # an argument for the script -> the flag or the feature gate that it asks about
    plugins: list[str] = []
    for argument in arguments:
        flag, _, value = argument.partition("=")
        if flag.startswith("--") and flag not in known:
            questions[flag] = flag
        items = {item: name for item, name in _list_items(value).items() if name not in known}
        if flag == "--feature-gates":
            questions |= {f"{flag}={item}": name for item, name in items.items()}
        elif flag in _PLUGIN_FLAGS:
            plugins += items.values()
    if not questions and not plugins:
        return []

    parts = sections(reader.ask(node, ASK_ABOUT_FLAGS, image, binary, *questions))
    usage = parts.text("help")
    if "--" not in usage:
        return None
    unknown = [questions[section.fields[0]] for section in parts.get("unknown", ())]
    # Only these lines list plugins. Elsewhere, the same name may be a feature gate.
    plugin_lines = [line for line in usage.splitlines() if line.lstrip().startswith(_PLUGIN_FLAGS)]
    known_plugins = set(re.findall(r"\w+", " ".join(plugin_lines)))
    return unknown + [name for name in plugins if name not in known_plugins]


def _list_items(value: str) -> dict[str, str]:
    """Return each item of a list with its name: `A` and `B` for `A=true,kube:B=false`."""
    # Source: KEP-4330: a feature gate may have its component as a prefix, such as `kube:`.
    items = "".join(value.split()).split(",")
    return {item: item.partition("=")[0].rpartition(":")[2] for item in items if item}
