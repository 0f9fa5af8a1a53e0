"""Ask the binary in an image whether it knows flags, feature gates and admission plugins."""

from __future__ import annotations

import re
from collections.abc import Collection, Iterable

from orchestrator.cluster.facts.sections import define, sections
from orchestrator.cluster.protocols import ClusterReader
from orchestrator.shell import script

ASK_ABOUT_FLAGS = define("known-flags", script(__file__, "ask_about_flags.sh"), 120.0)
#: Flags whose values are names that the binary's help lists.
_LISTS = ("--feature-gates", "--enable-admission-plugins", "--disable-admission-plugins")


def unknown_words(
    reader: ClusterReader, node: str, image: str, binary: str, arguments: Iterable[str], known: Collection[str] = ()
) -> list[str] | None:
    """Return what the binary does not know among arguments such as `--v=2`; None if it cannot be run on the node.

    The binary is not asked about the words in `known`.
    """
    pairs = [word.partition("=")[::2] for word in arguments if word.startswith("--")]
    flags = [flag for flag, _ in pairs if flag not in known]
    # Source: KEP-4330: a feature gate may have its component as a prefix, such as `kube:`.
    items = [item for flag, value in pairs if flag in _LISTS for item in value.split(",") if item]
    listed = [word for item in items if (word := item.partition("=")[0].rpartition(":")[2].strip()) not in known]
    if not flags and not listed:
        return []
    parts = sections(reader.ask(node, ASK_ABOUT_FLAGS, image, binary, *flags))
    if "--" not in parts.text("help"):
        return None
    in_help = set(re.findall(r"\w+", parts.text("help")))
    return [*(section.words[0] for section in parts.get("unknown", ())), *(w for w in listed if w not in in_help)]
