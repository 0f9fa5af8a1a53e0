"""Repeat a request with the beta API if an old server lacks the stable one, and convert the response. Pure.

`Session` does this for every request, so all other code knows only the stable APIs. The stable API is always tried
first, and nothing is remembered: a current server gets no extra request, and a server can be upgraded at any moment.

Source: Kubernetes, "Deprecated API Migration Guide": PDBs, EndpointSlices and CronJobs are stable since 1.21. Seen on
1.20.3 and 1.21.2: they accept only a beta Eviction.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from typing import Any

import msgspec

from orchestrator.formats.decoding import decoder
from orchestrator.kube.json_maps import map_at
from orchestrator.kube.wire import read_status

_JsonObject = dict[str, Any]

#: The statuses with which a server rejects an API that it does not know.
REJECTIONS = (400, 404)
_STABLE_PATH = re.compile(r"/apis/(?P<group>[^/]+)/v1/(?:namespaces/[^/]+/)?(?P<resource>[^/]+)(?:/[^/]+)?")
_UNKNOWN_EVICTION = 'no kind "Eviction" is registered for version "policy/v1"'


def convert_budget(budget: _JsonObject) -> None:
    """Change a beta PDB so that it selects the same pods as a stable one."""
    # Source: the migration guide: an empty selector selects no pods in v1beta1, like an unset one, but all pods in v1.
    spec = map_at(budget, "spec")
    if not any(map_at(spec, "selector").values()):
        spec.pop("selector", None)


def _convert_endpoint_slice(endpoint_slice: _JsonObject) -> None:
    # Source: the migration guide: `nodeName` replaces this key of `topology`.
    for endpoint in endpoint_slice.get("endpoints") or ():
        if node := map_at(endpoint, "topology").get("kubernetes.io/hostname"):
            endpoint.setdefault("nodeName", node)


#: API group and resource -> the function that gives a beta object the meaning of a stable one, if they differ.
_CONVERTERS: Mapping[tuple[str, str], Callable[[_JsonObject], None] | None] = {
    ("policy", "poddisruptionbudgets"): convert_budget,
    ("discovery.k8s.io", "endpointslices"): _convert_endpoint_slice,
    ("batch", "cronjobs"): None,
}


@dataclass(frozen=True, slots=True)
class BetaRequest:
    """The request to send instead."""

    path: str
    body: object = None
    convert_object: Callable[[_JsonObject], None] | None = None

    def convert(self, response: bytes) -> bytes:
        """Convert an object, a list or a watch event. Anything else is left for the caller's decoder to report."""
        if self.convert_object is None:
            return response
        try:
            document = decoder(_JsonObject).decode(response)
        except msgspec.DecodeError:
            return response
        for each in document.get("items") or [document.get("object", document)]:
            self.convert_object(each)
        return msgspec.json.encode(document)


def fallback(method: str, path: str, body: object, rejection: bytes) -> BetaRequest | None:
    """Return the request to send after a response with one of `REJECTIONS`; None if that response is final."""
    status = read_status(rejection)
    if status and _UNKNOWN_EVICTION in status.message and isinstance(body, Mapping):
        return BetaRequest(path, {**body, "apiVersion": "policy/v1beta1"})
    stable = _STABLE_PATH.fullmatch(path)
    if method != "GET" or stable is None or (stable["group"], stable["resource"]) not in _CONVERTERS:
        return None
    is_served = status is not None and (status.code != 404 or bool(status.details and status.details.kind))
    if is_served:  # the request is invalid, or only the object is missing
        return None
    beta_path = path.replace("/v1/", "/v1beta1/", 1)
    return BetaRequest(beta_path, convert_object=_CONVERTERS[stable["group"], stable["resource"]])
