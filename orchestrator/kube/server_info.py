"""Read facts about the API server and the credentials: version, health, expiry, permissions."""

from __future__ import annotations

import re
from dataclasses import dataclass
from email.utils import parsedate_to_datetime
from typing import TYPE_CHECKING

import msgspec

from orchestrator.engine import retry
from orchestrator.errors import ApiError, ApiForbidden, ApiNotFound
from orchestrator.formats.decoding import decoder
from orchestrator.kube import expiry
from orchestrator.kube.flags import join_flag_values
from orchestrator.kube.wire import Wire, decode_answer

if TYPE_CHECKING:
    from orchestrator.engine.clock import Clock
    from orchestrator.features import Rule
    from orchestrator.kube.session import Response, Session


#: The timeout of one request, or of a handshake.
TIMEOUT_S = 10.0

_REVIEWS = "/apis/authorization.k8s.io/v1/selfsubjectaccessreviews"
_ETCD_CHECK = re.compile(r"^\[([+-])\]etcd(?:-readiness)? ", re.MULTILINE)


@dataclass(frozen=True, slots=True)
class ServerAnswer:
    """An API server's response to one small request."""

    version: str  # the version, as the server reports it
    took_s: float  # how long the request took
    ahead_s: float | None  # how far the server's clock is ahead of this machine's, to about a second; None if unknown


@dataclass(frozen=True, slots=True)
class Credentials:
    """The kind of credentials, and when they expire."""

    kind: str  # `client certificate`, `token`, `password` or `none`
    expires: float | None  # when they expire; None if unknown
    renews: bool = False  # they are renewed automatically


class VersionObject(Wire):
    """The response of `/version`."""

    git_version: str = ""


class ReviewStatus(Wire):
    """The result of a SelfSubjectAccessReview."""

    allowed: bool = False
    reason: str = ""
    evaluation_error: str = ""


class Review(Wire):
    """A SelfSubjectAccessReview."""

    status: ReviewStatus = msgspec.field(default_factory=ReviewStatus)


class _Variable(Wire):
    name: str = ""
    value: str = ""


class _ServerContainer(Wire):
    command: tuple[str, ...] = ()
    args: tuple[str, ...] = ()
    env: tuple[_Variable, ...] = ()

    def settings(self) -> dict[str, str]:
        flags = {}
        for arg in join_flag_values((*self.command, *self.args)):
            name, _, value = arg.partition("=")
            flags[name] = value
        return flags | {variable.name: variable.value for variable in self.env}


class _ServerSpec(Wire):
    containers: tuple[_ServerContainer, ...] = ()


class _ServerPod(Wire):
    spec: _ServerSpec = msgspec.field(default_factory=_ServerSpec)


class _ServerPods(Wire):
    items: tuple[_ServerPod, ...] = ()


class ServerInfo:
    """Reads facts about the API server and the credentials of the session. Changes nothing."""

    def __init__(self, session: Session, clock: Clock, *, retry_timeout_s: float = retry.API_READ.give_up_s) -> None:
        self._session = session
        self._clock = clock
        self._retry_timeout_s = retry_timeout_s

    def server(self) -> ServerAnswer:
        """Return the version, the response time, and the difference of the clocks."""
        what = "read the server's version"
        begun = self._clock.now()
        sent_at = self._clock.wall()
        answer = self._request("GET", "/version", what)
        took_s = self._clock.now() - begun
        version = decode_answer(decoder(VersionObject), answer.body, what, self._session.server).git_version
        midpoint = sent_at + took_s / 2
        return ServerAnswer(version, took_s, _ahead(answer.headers.get("Date"), ours=midpoint))

    def version(self) -> str:
        """Return the server's version; "" without permission."""
        try:
            return self.server().version
        except ApiForbidden, ApiNotFound:
            return ""

    def server_settings(self, component: str = "kube-apiserver") -> list[dict[str, str]]:
        """Return the flags, with their dashes, and the variables of each static pod of a control plane component."""
        what = f"list the pods of {component}"
        query = {"labelSelector": f"component={component}"}
        answer = self._request("GET", "/api/v1/namespaces/kube-system/pods", what, query=query)
        pods = decode_answer(decoder(_ServerPods), answer.body, what, self._session.server).items
        return [container.settings() for pod in pods for container in pod.spec.containers]

    def etcd_answers(self) -> bool | None:
        """Return the result of the API server's own etcd check; None if it cannot be read."""
        # Source: `/readyz?verbose` has a line for each check, such as `[+]etcd ok` or `[-]etcd failed: reason
        # withheld`, with status 200 or 500. The role `system:public-info-viewer` lets everyone read it.
        try:
            answer = self._session.send("GET", "/readyz", query={"verbose": ""}, timeout_s=TIMEOUT_S)
        except ApiError:
            return None
        if answer.status not in (200, 500):
            return None
        signs = _ETCD_CHECK.findall(answer.body.decode(errors="replace"))
        return all(sign == "+" for sign in signs) if signs else None

    def serving_certificate_expiry(self) -> float | None:
        """Return when the certificate of the server expires; None if unknown.

        The certificate is read without verification, since an expired one cannot be verified. All other connections
        verify it. With several servers behind one address, this is the certificate of the one that answered.
        """
        return expiry.of_certificate(self._session.unverified_certificate(TIMEOUT_S))

    def credentials(self) -> Credentials:
        """Return the kind of the credentials, and when they expire."""
        identity = self._session.identities.current()
        renews = self._session.choice.auto_renews_credentials
        if identity.certificate:
            return Credentials("client certificate", expiry.of_certificate(identity.certificate), renews=renews)
        if identity.token:
            return Credentials("token", expiry.of_token(identity.token), renews=renews)
        return Credentials("password" if identity.basic else "none", expires=None)

    def why_denied(self, rule: Rule) -> str:
        """Return why this user lacks a permission; "" if the user has it."""
        # Source: SelfSubjectAccessReview: the request is a `create`, but stores nothing. Role `system:basic-user`
        # allows it to all users.
        resource, _, subresource = rule.resource.partition("/")
        attributes = {"group": rule.group, "resource": resource, "subresource": subresource, "verb": rule.verb}
        attributes |= {"namespace": rule.namespace, "name": rule.name}
        body = {
            "apiVersion": "authorization.k8s.io/v1",
            "kind": "SelfSubjectAccessReview",
            "spec": {"resourceAttributes": {k: v for k, v in attributes.items() if v}},
        }

        what = f"check whether this user can {rule}"
        answer = self._request("POST", _REVIEWS, what, body)
        review = decode_answer(decoder(Review), answer.body, what, self._session.server).status
        if review.allowed:
            return ""
        return review.evaluation_error or review.reason or "no role grants it"

    def _request(
        self, method: str, path: str, what: str, body: object = None, *, query: dict[str, str] | None = None
    ) -> Response:
        def attempt() -> Response:
            answer = self._session.send(
                method, path, query=query, body=body, timeout_s=min(TIMEOUT_S, self._retry_timeout_s)
            )
            if answer.status >= 300:
                raise self._session.failure(answer, what)
            return answer

        return self._session.with_retries(
            retry.API_READ, attempt, clock=self._clock, retry_timeout_s=self._retry_timeout_s
        )


def _ahead(date: str | None, ours: float) -> float | None:
    """Return the seconds that the server's clock is ahead of `ours`."""
    if not date:
        return None
    mean_truncation_s = 0.5  # the header has whole seconds
    try:
        return parsedate_to_datetime(date).timestamp() + mean_truncation_s - ours
    except ValueError:
        return None
