"""The notes that are shown before a restore begins.

A title names an object by its kind and name: `deployments.apps shop/web`.
"""

from __future__ import annotations

from collections.abc import Iterator

from orchestrator.commands.resources.restore.records import BEFORE_RUN, Records, Result
from orchestrator.messages import suggest
from orchestrator.messages.text import names
from orchestrator.output.text import count

#: The maximum number of objects in a note. `-o json` lists them all.
_MAX_NAMES = 20
_MAX_NAMES_PER_KIND = 5


class Notes:
    """Collects the objects that will not be restored exactly as they were."""

    def __init__(self, records: Records, source_name: str) -> None:
        self.harmful: dict[str, list[str]] = {}  # the harm that objects would do -> their titles
        self.left_out: set[str] = set()  # all of those titles
        self.rejections: dict[str, str] = {}  # the objects that the API server would reject -> why
        self._source_name = source_name  # as the user typed it
        self._titles_by_heading: dict[str, list[str]] = {}
        self._records = records  # stores results for the summary after the run, and for `-o json`

    def leave_out(self, title: str, harm: str) -> None:
        """Count an object that is skipped because it would do harm.

        `harm` completes the sentence "skipping 3 objects ...", as in "that had finished and would run again".
        """
        self.harmful.setdefault(harm, []).append(title)
        self.left_out.add(title)
        self._records.report(Result(BEFORE_RUN, title, "left out", harm))

    def reject(self, title: str, why: str) -> None:
        """Note that the API server would reject an object."""
        self.rejections[title] = why

    def report_failure(self, title: str, why: str) -> None:
        """Count an object as failed before the run, for example because neither the export nor the cluster has it."""
        self._records.report(Result(BEFORE_RUN, title, "failed", why))

    def add(self, heading: str, title: str) -> None:
        """List an object under a heading."""
        self._titles_by_heading.setdefault(heading, []).append(title)

    def restore_command(self, harm: str) -> suggest.Suggestion:
        """Return the command that restores the objects which were left out because of this harm."""
        kinds = ",".join(_names_by_kind(self.harmful[harm]))
        command = suggest.orchestrator("resources restore", self._source_name, "--kind", kinds)
        return command.keeping_options(without=("--dry-run", "--exclude", "--output"))

    def lines(self) -> Iterator[str]:
        """Yield the objects of each harm by kind, and a line for each other heading."""
        for harm, titles in self.harmful.items():
            yield f"skipping {count(len(titles), 'object')} {harm}:"
            for kind, of_kind in _names_by_kind(titles).items():
                yield f"  {kind} {names(of_kind, _MAX_NAMES_PER_KIND)}"
            yield f"  to restore them: {self.restore_command(harm)}"
        for heading, titles in self._titles_by_heading.items():
            yield f"{heading}: {names(titles, _MAX_NAMES)}"


def _names_by_kind(titles: list[str]) -> dict[str, list[str]]:
    by_kind: dict[str, list[str]] = {}
    for title in titles:
        kind, _, name = title.partition(" ")
        by_kind.setdefault(kind, []).append(name)
    return by_kind
