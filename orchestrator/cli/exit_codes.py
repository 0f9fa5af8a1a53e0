"""What each exit code means, as `--help` lists it."""

from __future__ import annotations

from collections.abc import Mapping

MEANINGS: Mapping[int, str] = {
    0: "Success, or nothing to do",
    2: "Invalid argument or setting",
    3: "--dry-run found changes to make",
    11: "A host is unreachable, or a command failed on it",
    12: "The Kubernetes API is unreachable, or denied a request",
    20: "Refused by a safety check",
    21: "Another run holds the cluster's lock",
    30: "Timed out; the run can be resumed",
    130: "Interrupted",
}


def exit_codes(*, cluster: bool, ssh: bool, changes: bool, overrides: Mapping[int, str | None]) -> dict[int, str]:
    """Return the exit codes of a command. `overrides` adds and rewords codes; a meaning of None removes one.

    The flags say whether the command uses the Kubernetes API, connects to hosts, and changes anything.
    """
    codes = [0, 2]
    if cluster:
        codes.append(12)
    if ssh:
        codes.append(11)
    if changes:
        codes += [3, 20, 21, 30, 130]
    meanings = {**{code: MEANINGS[code] for code in codes}, **overrides}
    return {code: meaning for code, meaning in sorted(meanings.items()) if meaning}
