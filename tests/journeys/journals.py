"""Read the operator's journals while a command writes them, to act at a chosen record."""

import json
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

_POLL_S = 0.02


@dataclass(frozen=True)
class Run:
    """One run, as its journal shows it at the moment."""

    directory: Path

    @property
    def id(self):
        return self.directory.name

    @property
    def is_closed(self):
        """Whether it has finished, or was undone."""
        return any(record["kind"] in ("ended", "released") for record in self.records())

    @property
    def is_undone(self):
        return any(record["kind"] == "released" for record in self.records())

    def records(self):
        *complete_lines, _being_written = (self.directory / "journal.jsonl").read_bytes().split(b"\n")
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


@contextmanager
def at_record(directory, trigger, act):
    """Call `act(step)` in a thread when the next run reaches the trigger. The block ends once `act` has returned.

    Yields a future of that run, or of None if no run got there.
    """
    earlier_runs, block_ended = runs_in(directory), threading.Event()

    def watch():
        while not block_ended.wait(_POLL_S):
            for run in runs_in(directory) - earlier_runs:
                if step := trigger.reached_step(run.records()):
                    act(step)
                    return run
        return None

    with ThreadPoolExecutor(1) as pool:
        try:
            yield pool.submit(watch)
        finally:
            block_ended.set()
