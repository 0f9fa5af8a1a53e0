"""`python -m orchestrator`, `orchestrator` and `kubectl orchestrator`."""

from __future__ import annotations

import atexit
import contextlib
import gc
import os
import shlex
import sys
import threading
from collections.abc import Iterator
from types import TracebackType

from orchestrator import __version__
from orchestrator.local.paths import user_directory
lazy from orchestrator.cli import main as command_line  # after the exception hooks, in case it fails

#: These are not bugs, so Python's default handler reports them.
_ORDINARY_EXITS = (BrokenPipeError, KeyboardInterrupt, SystemExit)


def main() -> None:
    """Run the command line and exit with its code."""
    install_exception_hooks()
    _collect_garbage_less_often()
    command_line.main()


def _collect_garbage_less_often() -> None:
    """Save about a third of the CPU time of a short command.

    Imports and decoded API objects live until the process exits, so searching them for cycles is wasted work, both
    while they are created and at exit. Source: Python's `gc` module: frozen objects are ignored by all collections.
    """
    gc.set_threshold(50_000)
    atexit.register(gc.freeze)


def complete_for_kubectl() -> None:
    """Print what can come next on the command line, for `kubectl orchestrator <TAB>`."""
    # Source: kubectl, pkg/cmd/plugin/plugin_completion.go: it starts `kubectl_complete-NAME` with the arguments of the
    # plugin. The last one is the word that is being typed, or "". It reads one completion a line.
    words = ["orchestrator", *sys.argv[1:]]
    os.environ["_ORCHESTRATOR_COMPLETE"] = "complete_bash"
    os.environ["COMP_WORDS"] = shlex.join(words)
    os.environ["COMP_CWORD"] = str(len(words) - 1)
    main()


def install_exception_hooks() -> None:
    """Never show the message of an unexpected error, in any thread: a library's message may contain a token."""
    sys.excepthook = _show_why_the_process_ends
    threading.excepthook = lambda args: _show_unexpected_error(args.exc_type, args.exc_value, args.exc_traceback)
    sys.unraisablehook = lambda args: _show_unexpected_error(args.exc_type, args.exc_value, args.exc_traceback)


def _show_why_the_process_ends(kind: type[BaseException], err: BaseException, traceback: TracebackType | None) -> None:
    if isinstance(err, KeyboardInterrupt):
        # No command was running to handle it. Python then ends the process with SIGINT, which shells report as 130.
        sys.stderr.write("interrupted\n")
    else:
        _show_unexpected_error(kind, err, traceback)


def _show_unexpected_error(
    kind: type[BaseException], err: BaseException | None, traceback: TracebackType | None
) -> None:
    """Print an error's type and its location in our code; save the stack in a file, for a bug report."""
    # Source: Python prints the whole error if this function raises one, so it must not.
    err = err or kind()
    if isinstance(err, _ORDINARY_EXITS):
        err.__cause__ = err.__context__ = None  # what was being handled at that moment may hold a secret
        sys.__excepthook__(kind, err, traceback)
        return
    with contextlib.suppress(Exception):
        our_locations = [location for location in _code_locations(traceback) if location.startswith("orchestrator")]
        innermost = our_locations[-1] if our_locations else "orchestrator"
        sys.stderr.write(f"error: unexpected {kind.__name__} in {innermost}\n")
        report = "\n".join([f"orchestrator {__version__}, Python {sys.version.split()[0]}", *_stack_lines(err), ""])
        try:
            file = user_directory("XDG_STATE_HOME", ".local", "state") / "last-error.txt"
            file.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
            file.write_text(report, encoding="utf-8")
        except OSError, RuntimeError:
            sys.stderr.write(f"hint: please report this bug with these lines, which contain no secrets:\n{report}")
        else:
            sys.stderr.write(f"hint: please report this bug and attach {file}, which contains no secrets\n")


def _stack_lines(err: BaseException | None) -> Iterator[str]:
    """Yield the type and stack of an error and of each cause, without messages or values."""
    while err:
        yield type(err).__name__
        yield from (f"  {location}" for location in _code_locations(err.__traceback__))
        err = err.__cause__ or err.__context__


def _code_locations(traceback: TracebackType | None) -> Iterator[str]:
    while traceback:
        code = traceback.tb_frame.f_code
        yield f"{traceback.tb_frame.f_globals.get('__name__')}:{traceback.tb_lineno} ({code.co_qualname})"
        traceback = traceback.tb_next


if __name__ == "__main__":
    main()
