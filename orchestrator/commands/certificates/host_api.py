"""Read the cluster over SSH, through a control plane node's own API server and admin.conf.

The user's own credentials may have expired, or belong to a CA that was just replaced.
"""

from __future__ import annotations

import json
import re
import tempfile
from collections.abc import Mapping
from pathlib import Path
from urllib.parse import urlencode

from orchestrator.cluster.connection import Connection
from orchestrator.cluster.facts.sections import sections
from orchestrator.cluster.protocols import ClusterReader
from orchestrator.commands.certificates import hints, queries
from orchestrator.errors import ApiError
from orchestrator.kube import kubeconfig
from orchestrator.kube.maintenance import KubeMaintenance
from orchestrator.kube.session import Response, Session

#: How long temporary failures are retried.
RETRY_TIMEOUT_S = 10.0
#: Source: apimachinery, `meta/v1/types.go`: the status code of each `StatusReason`. A webhook's denial has no reason.
_STATUS = {"": 400, "BadRequest": 400, "Forbidden": 403, "NotFound": 404, "Expired": 410, "TooManyRequests": 429}
#: Source: kubectl, `cmd/util/helpers.go`, `checkErr`; curl(1), `--fail`.
_FROM_SERVER = re.compile(r"Error from server(?: \((\w+)\))?: (.*)", re.DOTALL)
_INVALID = re.compile(r"The .+ is invalid")
_FROM_CURL = re.compile(r"returned error: (\d{3})")


def read_through(app: Connection, node: str) -> KubeMaintenance:
    """Return a reader for this node's API server. It is only for planning.

    A run logs what hosts return, so in a step it would store raw API responses, which can contain passwords.
    """
    return KubeMaintenance(HostSession(app.reader, node), app.clock, app.sink, retry_timeout_s=RETRY_TIMEOUT_S)


class HostSession(Session):
    """Sends reads and dry runs with the kubectl of a control plane node."""

    def __init__(self, reader: ClusterReader, node: str) -> None:
        super().__init__(kubeconfig.Choice(files=(), context=f"admin.conf on {node}", cluster="", user=""))
        self._reader = reader
        self._node = node

    def send(
        self, method: str, path: str, *, query: Mapping[str, str] | None = None, body: object = None, **_: object
    ) -> Response:
        """Send a request for JSON, and return the response with any status. Raise ApiError if there is none."""
        url = f"{path}?{urlencode(query)}" if query else path
        if body is None:
            answer = sections(self._reader.ask(self._node, queries.REQUEST, method, url))
        else:
            with tempfile.NamedTemporaryFile("w") as file:  # not an argument: a pod's spec can contain passwords
                json.dump(body, file)
                file.flush()
                answer = sections(self._reader.ask(self._node, queries.REQUEST, method, url, stdin=Path(file.name)))
        if "body" in answer:
            return Response(200, {}, answer.text("body").encode())
        return self._parse_failure(answer.text("failed"))

    def _parse_failure(self, text: str) -> Response:
        """Return the response that kubectl or curl reports in an error message."""
        if match := _FROM_SERVER.match(text):
            status = _STATUS.get(match[1] or "", 500)
            message = match[2]
        elif _INVALID.match(text):
            status = 422
            message = text
        elif match := _FROM_CURL.search(text):
            status = int(match[1])
            message = text
        else:
            last_line = text.rpartition("\n")[2]
            raise ApiError(f"{self._node}: admin.conf cannot read the cluster: {last_line}", remedy=hints.renew())
        return Response(status, {}, json.dumps({"kind": "Status", "message": message, "code": status}).encode())
