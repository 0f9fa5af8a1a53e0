"""What each exit code means, as `--help` lists it."""

from __future__ import annotations

from collections.abc import Collection, Mapping

MEANINGS: Mapping[int, str] = {
    0: "Success, or nothing to do",
    2: "Invalid argument or setting",
    3: "--dry-run found changes to make",
    4: "Paused by `hold` or --window; the run can be resumed",
    11: "A host is unreachable, or a command failed on it",
    12: "The Kubernetes API is unreachable, or denied a request",
    20: "Refused by a safety check",
    21: "Another run holds the cluster's lock",
    30: "Timed out, or the cluster is unhealthy; the run can be resumed",
    130: "Interrupted",
}
#: Code 4 of a command without `--window`.
PAUSED_BY_HOLD = "Paused by `hold`; the run can be resumed"
_CODE_BY_PARAMETER = {"window": 4, "ssh": 11, "kubeconfig": 12}


def exit_codes(parameters: Collection[str], *, changes: bool, overrides: Mapping[int, str | None]) -> dict[int, str]:
    """Return the exit codes of a command with these parameters.

    `overrides` adds and rewords codes; a meaning of None removes one.
    """
    codes = [0, 2, *(code for parameter, code in _CODE_BY_PARAMETER.items() if parameter in parameters)]
    if changes:
        codes += [3, 20, 21, 30, 130]
    meanings = {**{code: MEANINGS[code] for code in codes}, **overrides}
    return {code: meaning for code, meaning in sorted(meanings.items()) if meaning}
