"""Show a program's output only if it fails: `--quiet` for any program."""

from __future__ import annotations

import contextlib
import sys
import tempfile
from collections.abc import Iterator, Mapping
from typing import Any

from orchestrator.messages.text import printable_text


@contextlib.contextmanager
def program_output(*, quiet: bool) -> Iterator[Mapping[str, Any]]:
    """Return where a program writes to, as `subprocess` arguments: stderr, because stdout is for results.

    With `quiet`, the program writes to a file, which is shown only if the block ends with an error.
    """
    if not quiet:
        yield {"stdout": sys.stderr}
        return
    with tempfile.TemporaryFile() as held:
        try:
            yield {"stdout": held, "stderr": held}
        except BaseException:
            held.seek(0)
            with contextlib.suppress(OSError, ValueError):  # stderr is closed
                sys.stderr.write(printable_text(held.read().decode(errors="replace")))
                sys.stderr.flush()
            raise
