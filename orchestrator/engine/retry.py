"""Retries. Every retry in this program follows one of these policies."""

from __future__ import annotations

import math
import random
from collections.abc import Callable
from dataclasses import dataclass

import tenacity

from orchestrator.engine.clock import Clock
from orchestrator.errors import OrchestratorError
from orchestrator.messages.text import elapsed


@dataclass(frozen=True, slots=True)
class Policy:
    """When and how long to retry."""

    name: str
    first_s: float  # the first pause
    factor: float  # each pause is the previous one times this
    max_s: float  # the longest pause
    give_up_s: float  # from the first attempt to the last; infinity leaves the end to the deadline


# An API server restarts in 20 to 40 s, and an operator will wait a minute for it. Attempts are at most 2 s apart:
# often enough to notice the restart soon, and rarely enough that a hundred clients do not overload the server.
API_READ = Policy("api-read", first_s=0.2, factor=2, max_s=2, give_up_s=60)
# A change includes the version of the object, so a repeated change cannot take effect twice.
API_WRITE = Policy("api-write", first_s=0.2, factor=2, max_s=2, give_up_s=60)
# Gives up before a 15 s lease expires whose renewal was due after 5 s.
LEASE_RENEW = Policy("lease-renew", first_s=0.2, factor=2, max_s=1, give_up_s=7)
# For a lease that may have expired. A cluster's only API server is down for up to 70 s when it restarts.
LEASE_RENEW_AFTER_EXPIRY = Policy("lease-prove", first_s=0.2, factor=2, max_s=2, give_up_s=90)
# At the end of a run. A lease that is not deleted expires.
LEASE_GIVE_BACK = Policy("lease-give-back", first_s=0.2, factor=2, max_s=1, give_up_s=2)
# Wait for the effect of a step, until the step's deadline. The pauses grow slowly, so that noticing the effect adds
# at most a tenth to the wait.
SETTLE = Policy("settle", first_s=0.2, factor=1.1, max_s=5, give_up_s=math.inf)
# A host that is up responds within seconds. Steps that reboot a host wait for it themselves.
# `transport.backoff` limits how many of these attempts open a connection.
HOST_CONNECT = Policy("host-connect", first_s=0.5, factor=2, max_s=2, give_up_s=30)
# A detached command continues while the network is down, so wait until the command's deadline.
HOST_DOWN = Policy("host-away", first_s=0.5, factor=2, max_s=5, give_up_s=math.inf)

#: Pauses are random between this fraction and their full length, so that clients do not retry in lockstep.
MIN_PART = 0.5
#: A pause that the server asked for is never shortened, and extended by up to this fraction.
RETRY_AFTER_EXCESS = 0.1


def call[T](
    policy: Policy,
    work: Callable[[], T],
    *,
    clock: Clock,
    deadline: float | None = None,
    on_retry: Callable[[OrchestratorError, float], None] | None = None,
    until: Callable[[T], bool] = lambda _: True,
) -> T:
    """Call `work`, and repeat the call after errors with `retryable`, and until the result satisfies `until`.

    No attempt starts after `deadline`, which is on `clock.now()`. When time is up, the last error is raised, or the
    last result is returned, good or not. `on_retry` is called with the error and the pause before each retry.
    """
    began = clock.now()
    policy_limit = began + policy.give_up_s
    give_up_at = policy_limit if deadline is None else min(deadline, policy_limit)
    attempts = 0

    def attempt() -> T:
        nonlocal attempts
        attempts += 1
        return work()

    def pause(state: tenacity.RetryCallState) -> float:
        pause_s = _pause_s(policy, state)
        if _error(state):
            return pause_s
        # The result did not satisfy `until`. Shorten the pause, so that one last check happens at `give_up_at`.
        return max(0.0, min(pause_s, give_up_at - clock.now()))

    def is_last_attempt(state: tenacity.RetryCallState) -> bool:
        if _error(state):
            next_attempt_at = clock.now() + state.upcoming_sleep
            return next_attempt_at >= give_up_at
        return clock.now() >= give_up_at

    def report(state: tenacity.RetryCallState) -> None:
        if on_retry and isinstance(err := _error(state), OrchestratorError):
            on_retry(err, state.upcoming_sleep)

    retrying = tenacity.Retrying(
        retry=tenacity.retry_if_exception(lambda err: isinstance(err, OrchestratorError) and err.retryable)
        | tenacity.retry_if_result(lambda result: not until(result)),
        wait=pause,
        stop=is_last_attempt,
        sleep=clock.sleep,
        before_sleep=report,
        retry_error_callback=_last_result_or_raise,
    )
    try:
        return retrying(attempt)
    except OrchestratorError as err:
        if attempts > 1:
            err.add_note(f"tried {attempts} times in {elapsed(clock.now() - began)}")
        raise


def _last_result_or_raise(state: tenacity.RetryCallState) -> object:
    """Return the last attempt's result, or raise its error instead of tenacity's RetryError."""
    return state.outcome.result() if state.outcome else None


def _error(state: tenacity.RetryCallState) -> BaseException | None:
    return state.outcome.exception() if state.outcome else None


def _pause_s(policy: Policy, state: tenacity.RetryCallState) -> float:
    retry_after_s: float | None = getattr(_error(state), "retry_after_s", None)
    if retry_after_s is not None:
        return retry_after_s + random.uniform(0, RETRY_AFTER_EXCESS) * retry_after_s  # noqa: S311  no security here
    backoff = tenacity.wait_exponential(policy.first_s, policy.max_s, policy.factor)
    return random.uniform(MIN_PART, 1) * backoff(state)  # noqa: S311
