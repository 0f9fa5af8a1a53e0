"""The notes that are shown before a restore begins.

A title names an object by its kind and name: `deployments.apps shop/web`.
"""

from __future__ import annotations

from collections.abc import Iterator

from orchestrator.commands.resources.restore.records import BEFORE_RUN, Records, Result
from orchestrator.output.text import count
from orchestrator.text import names

#: The maximum number of objects in a note. `-o json` lists them all.
_MAX_NAMES = 20


class Notes:
    """Collects the objects that will not be restored exactly as they were."""

    def __init__(self, records: Records) -> None:
        self.harmful: dict[str, list[str]] = {}  # the harm that objects would do -> their titles
        self.rejections: list[str] = []  # a line for each object that keeps the restore from starting
        self._titles_by_heading: dict[str, list[str]] = {}
        self._records = records  # stores results for the summary after the run, and for `-o json`

    def leave_out(self, title: str, harm: str) -> None:
        """Count an object that is skipped because it would do harm.

        `harm` completes the sentence "skipping 3 objects ...", as in "that had finished and would run again".
        """
        self.harmful.setdefault(harm, []).append(title)
        self._records.report(Result(BEFORE_RUN, title, "left out", harm))

    def reject(self, title: str, why: str) -> None:
        """Note that the API server would reject an object."""
        self.rejections.append(f"  {title}: {why}")

    def report_failure(self, title: str, why: str) -> None:
        """Count an object as failed before the run, for example because neither the export nor the cluster has it."""
        self._records.report(Result(BEFORE_RUN, title, "failed", why))

    def add(self, heading: str, title: str) -> None:
        """List an object under a heading."""
        self._titles_by_heading.setdefault(heading, []).append(title)

    def lines(self) -> Iterator[str]:
        """Yield a line for each harm, and for each other heading."""
        for harm, titles in self.harmful.items():
            kinds = ",".join(dict.fromkeys(title.partition(" ")[0] for title in titles))
            left_out = f"skipping {count(len(titles), 'object')} {harm}: {names(titles, _MAX_NAMES)}"
            yield f"{left_out}; to restore them: --kind {kinds}"
        for heading, titles in self._titles_by_heading.items():
            yield f"{heading}: {names(titles, _MAX_NAMES)}"
