"""The tracked file with the latest result of each suite."""

from __future__ import annotations

from datetime import datetime
from pathlib import Path
from typing import Literal

import msgspec

from lab.errors import LabError

#: Relative to the checkout.
FILE = Path("tests/results.json")


class Result(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """One finished run of a suite."""

    outcome: Literal["passed", "failed"]
    commit: str
    finished: datetime
    duration_s: int
    tests: int
    failures: tuple[str, ...] = ()
    last_passed: str = ""  # for a failed run: the commit on which the suite last passed, if it ever did

    @property
    def passed(self) -> bool:
        """Whether every test passed."""
        return self.outcome == "passed"


def load(checkout: Path) -> dict[str, Result]:
    """Return the results by suite name."""
    try:
        return msgspec.json.decode((checkout / FILE).read_bytes(), type=dict[str, Result])
    except FileNotFoundError:
        return {}
    except msgspec.DecodeError as error:
        raise LabError(f"cannot read {FILE}: {error}", remedy=f"restore it: git checkout HEAD -- {FILE}") from error


def record(checkout: Path, name: str, result: Result) -> None:
    """Replace the result of one suite, atomically."""
    results = load(checkout)
    previous = results.get(name)
    if previous and not result.passed:
        last_passed = previous.commit if previous.passed else previous.last_passed
        result = msgspec.structs.replace(result, last_passed=last_passed)
    results[name] = result
    text = msgspec.json.format(msgspec.json.encode(dict(sorted(results.items()))), indent=2)
    staged = (checkout / FILE).with_suffix(".part")
    staged.write_bytes(text + b"\n")
    staged.replace(checkout / FILE)
