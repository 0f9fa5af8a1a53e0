"""Queries: scripts that read facts from hosts, and the format of their answers. Pure.

An answer has sections: a line `@@NAME WORDS`, then lines that begin with a space, so that no text looks like a heading.
For example, this is a section named `file`, with the fields `("/etc/hostname",)` and the text `node-1`:

    @@file /etc/hostname
     node-1
"""

from __future__ import annotations

from dataclasses import dataclass


@dataclass(frozen=True, slots=True)
class Query:
    """A script that reads facts from a host. `define` makes queries.

    A query stores nothing on its host. To avoid repeating expensive work, it can print headings `@@remember TEXT`. With
    `remembers`, its next run on that host gets each TEXT as a further argument.
    """

    name: str  # for records and errors
    script: str  # for sh; its arguments are `$1`, `$2`, …
    timeout_s: float
    remembers: bool = False


#: The queries that hosts may be asked.
DEFINED: set[Query] = set()


def define(name: str, script: str, timeout_s: float, *, remembers: bool = False) -> Query:
    """Define a query. Its script must change nothing: dry runs may run every script that is defined here."""
    query = Query(name, script, timeout_s, remembers)
    DEFINED.add(query)
    return query


@dataclass(frozen=True, slots=True)
class Section:
    """A section of an answer."""

    fields: tuple[str, ...]  # the fields of the heading, after the section's name
    text: str  # the lines, without their first space


class Sections(dict[str, list[Section]]):
    """The sections of an answer by name, in order."""

    def text(self, name: str) -> str:
        """Return the text of the first section of this name, without space around it; "" if there is none."""
        return self[name][0].text.strip() if name in self else ""


def sections(answer: str) -> Sections:
    """Parse an answer into its sections. Text before the first heading is ignored."""
    parts = Sections()
    for part in ("\n" + answer).split("\n@@")[1:]:
        heading, *lines = part.split("\n")
        if fields := heading.split():
            text = "\n".join(line[1:] for line in lines if line.startswith(" "))
            parts.setdefault(fields[0], []).append(Section(tuple(fields[1:]), text))
    return parts


def remembered_arguments(answer: str) -> tuple[str, ...]:
    """Return what a query wants to get back in its next run."""
    return tuple(" ".join(section.fields) for section in sections(answer).get("remember", ()))
