"""Send API requests with retries, read lists page by page, and decode the responses."""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING, Any

import msgspec

from orchestrator.engine import retry
from orchestrator.engine.events import Sink, report_retries
from orchestrator.errors import ApiError
from orchestrator.formats.decoding import decoder
from orchestrator.kube import watch, wire
from orchestrator.kube.startup import StartupDetector

if TYPE_CHECKING:
    from orchestrator.engine.clock import Clock
    from orchestrator.kube.session import Response, Session


#: The timeout of one request. An eviction can take 11 s when many pods share a PDB.
REQUEST_TIMEOUT_S = 30.0
#: The largest share of the retry period that one attempt may take.
_ATTEMPT_SHARE = 0.8


class ApiRequester:
    """The base class of API clients. Each request takes `what`, such as "list nodes", for the error "cannot {what}"."""

    def __init__(self, session: Session, clock: Clock, sink: Sink, *, retry_timeout_s: float, chunk_size: int) -> None:
        self._session = session
        self._clock = clock
        self._sink = sink
        self._retry_timeout_s = retry_timeout_s
        self._chunk_size = chunk_size
        self._startup = StartupDetector(session, clock)

    def _get(self, path: str, query: dict[str, str], what: str, **request: Any) -> Response:
        return self._retried(retry.API_READ, lambda: self._attempt("GET", path, what, query=query, **request))

    def _list[T](
        self, path: str, wire_type: type[T], query: dict[str, str], what: str, **request: Any
    ) -> tuple[list[T], str]:
        """Return all items, read page by page, and the resource version of the list."""
        return self._list_converted(lambda item: item, path, wire_type, query, what, **request)

    def _list_converted[T, F](
        self, convert: Callable[[T], F], path: str, wire_type: type[T], query: dict[str, str], what: str, **request: Any
    ) -> tuple[list[F], str]:
        """Like `_list`, but convert each page before reading the next one, which needs less memory."""
        # Source: API concepts, "Retrieving large results sets in chunks": 410 on a later page means that the list has
        # expired; it then starts again, without pages.
        pages = decoder(wire.ListObject[wire_type])  # type: ignore[valid-type]
        items: list[F] = []
        paging = {"limit": str(self._chunk_size)} if self._chunk_size else {}
        while True:
            try:
                page = self._parse(pages, self._get(path, {**query, **paging}, what, **request), what)
            except ApiError as err:
                list_expired = err.status == watch.GONE and "continue" in paging
                if not list_expired:
                    raise
                items = []
                paging = {}
                continue
            items += map(convert, page.items or ())
            if not page.metadata.continue_:
                return items, page.metadata.resource_version
            paging["continue"] = page.metadata.continue_

    def _retried[T](self, policy: retry.Policy, attempt: Callable[[], T]) -> T:
        return self._session.with_retries(
            policy,
            attempt,
            clock=self._clock,
            retry_timeout_s=self._retry_timeout_s,
            on_retry=report_retries(self._sink),
        )

    def _retried_unless[T](
        self, is_final: Callable[[ApiError], bool], policy: retry.Policy, attempt: Callable[[], T]
    ) -> T:
        """Like `_retried`, but raise an error immediately if `is_final` says so, even a temporary one."""

        def result_or_final_error() -> T | ApiError:
            try:
                return attempt()
            except ApiError as err:
                if is_final(err):
                    return err  # returning ends the retries
                raise

        outcome = self._retried(policy, result_or_final_error)
        if isinstance(outcome, ApiError):
            raise outcome
        return outcome

    def _attempt(
        self,
        method: str,
        path: str,
        what: str,
        *,
        allow_status: int | None = None,
        timeout_s: float = REQUEST_TIMEOUT_S,
        **request: Any,
    ) -> Response:
        """Send one request. Raise an error unless it succeeds or returns `allow_status`."""
        # If one of several API servers hangs, this leaves time to try another one.
        timeout_s = min(timeout_s, _ATTEMPT_SHARE * self._retry_timeout_s)
        answer = self._session.send(method, path, timeout_s=timeout_s, **request)
        if answer.status < 300 or answer.status == allow_status:
            self._startup.record_success()
            return answer
        raise self._startup.failure(answer, what)

    def _parse[T](self, body_decoder: msgspec.json.Decoder[T], answer: Response, what: str) -> T:
        return wire.decode_answer(body_decoder, answer.body, what, self._session.server)
