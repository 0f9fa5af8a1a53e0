"""`--wait`: start a run once no other run holds the cluster's lock."""

from __future__ import annotations

from collections.abc import Callable

from orchestrator.cli.output import say
from orchestrator.engine.stopping import interrupted_by_sigterm
from orchestrator.errors import ApiError, ApiUnreachable, Locked, OrchestratorError
from orchestrator.operations import App

_FIRST_PAUSE_S = 0.5
#: The longest time between two reads of the Lease.
_MAX_READ_PAUSE_S = 30.0
#: The longest time between two attempts to start. Each one can leave a journal.
_MAX_START_PAUSE_S = 300.0


def when_unlocked[T](app: App, wait_s: float | None, start: Callable[[], T], *, needs_api: bool = True) -> T:
    """Wait up to `wait_s` for the lock, and call `start`, which plans a run from fresh facts and carries it out.

    `start` is retried if it raises Locked before its first step: another waiting run was faster, or the lock is a file
    on a host. Without `needs_api`, a Lease that cannot be read does not prevent the start.
    """
    if not wait_s:
        return start()
    deadline = app.clock.now() + wait_s
    pause_s = _FIRST_PAUSE_S
    while True:
        try:
            wait_for_others(app, deadline)
        except ApiError:
            if needs_api:
                raise
        try:
            return start()
        except Locked as err:
            run_has_started = bool(err.run)
            if run_has_started or app.clock.now() >= deadline:
                raise
            app.started_journal = None  # the hook and the metrics must not report this attempt as the command's run
            _pause(app, err, pause_s, deadline)
        pause_s = min(_MAX_START_PAUSE_S, 2 * pause_s)


def wait_for_others(app: App, deadline: float) -> None:
    """Wait while another run holds the lock, such as another schedule at the same hour. Raise Locked at `deadline`.

    Once that run has been seen, API downtime is waited out too, because it may restart the only API server or its host.
    Before that, an unreachable API is an error.
    """
    pause_s = _FIRST_PAUSE_S
    saw_other_run = False
    while True:
        try:
            return app.check_not_locked()
        except (Locked, ApiUnreachable) as err:
            saw_other_run = saw_other_run or isinstance(err, Locked)
            if not saw_other_run or app.clock.now() >= deadline:
                raise
            _pause(app, err, pause_s, deadline)
        pause_s = min(_MAX_READ_PAUSE_S, 2 * pause_s)


def _pause(app: App, reason: OrchestratorError, pause_s: float, deadline: float) -> None:
    with interrupted_by_sigterm():  # so that the hook and the metrics report a scheduler's timeout
        if not app.settings.quiet:
            say(f"waiting: {reason}")
        app.clock.sleep(min(pause_s, max(0.0, deadline - app.clock.now())))
