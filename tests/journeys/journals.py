"""Read the operator's journals while a command writes them, to act at a chosen record."""

import json
from dataclasses import dataclass
from pathlib import Path


@dataclass(frozen=True)
class Run:
    """One run, as its journal shows it at the moment."""

    directory: Path

    @property
    def id(self):
        return self.directory.name

    @property
    def journal(self):
        return self.directory / "journal.jsonl"

    @property
    def is_closed(self):
        """Whether it has finished, or was undone."""
        return any(record["kind"] in ("ended", "released") for record in self.records())

    @property
    def is_undone(self):
        return any(record["kind"] == "released" for record in self.records())

    def records(self):
        *complete_lines, _being_written = self.journal.read_bytes().split(b"\n")
        return [json.loads(line) for line in complete_lines]

    def has_started(self, action):
        return any(record["kind"] == "started" and action in record["step"] for record in self.records())


@dataclass(frozen=True)
class Trigger:
    """A record of a journal: the start or the end of a step."""

    position: float  # of the step in the plan, from 0 up to 1
    kind: str  # `started` or `finished`

    def reached_step(self, records):
        """Return the step once the records have reached it, otherwise None.

        A step with nothing to do has no start, so its end counts too. The last step is never chosen, because the
        run would be over before a fault takes effect.
        """
        if not records:
            return None
        waves = json.loads(records[0]["plan"])["waves"]
        steps = [step for wave in waves for lane in wave["lanes"] for step in lane["steps"]]
        step = steps[int(self.position * (len(steps) - 1))]
        kinds = {record["kind"] for record in records if record.get("step") == step["id"]}
        return step if kinds & {self.kind, "finished"} else None


def runs_in(directory):
    return {Run(journal.parent) for journal in directory.glob("*/journal.jsonl")}


def latest_run(journey):
    return max(runs_in(journey.site.command.runs), key=lambda run: run.records()[0]["at"])


def steps_since(journey, moment, kind="started"):
    """Return the IDs of the steps that have got a record of this kind since then, in order."""
    runs = [run for run in runs_in(journey.site.command.runs) if run.journal.stat().st_mtime > moment]
    records = [record for run in runs for record in run.records()]
    recent = [record for record in records if record["kind"] == kind and record["at"] > moment]
    return [record["step"] for record in sorted(recent, key=lambda record: record["at"])]
