"""A user's credentials, refreshed as client-go does it, because an upgrade outlasts most tokens."""

from __future__ import annotations

import base64
import contextlib
import math
import os
import re
import subprocess
import threading
import time
from dataclasses import dataclass, field
from pathlib import Path

import msgspec

from orchestrator.errors import ApiUnauthorized, ApiUnreachable, BadUsage
from orchestrator.kube import expiry, kubeconfig, plugins
from orchestrator.kube.kubeconfig import Choice
from orchestrator.kube.kubeconfig_file import Cluster, Plugin, Provider, User
from orchestrator.local import child_process
from orchestrator.messages import suggest

_CERTIFICATE = re.compile(rb"-----BEGIN CERTIFICATE-----[^-]+")


@dataclass(frozen=True, slots=True)
class UserIdentity:
    """The credentials of one request. They are never shown."""

    token: str = field(default="", repr=False)  # a bearer token, or ""
    basic: str = field(default="", repr=False)  # `USER:PASSWORD`, or ""
    certificate: bytes = field(default=b"", repr=False)  # a client certificate in PEM, or b""
    key: bytes = field(default=b"", repr=False)  # the key of the certificate

    @property
    def authorization(self) -> str:
        """The value of the Authorization header, or ""."""
        if self.token:
            return f"Bearer {self.token}"
        return f"Basic {base64.b64encode(self.basic.encode()).decode()}" if self.basic else ""


class Identities:
    """The current credentials of a context's user. Thread-safe."""

    def __init__(self, choice: Choice) -> None:
        self._choice = choice
        self.cluster = choice.cluster_entry or Cluster()
        self.user = choice.user_entry or User()
        self._lock = threading.Lock()
        self._last_good_content: dict[str, bytes] = {}  # by path
        self._plugin_identity: UserIdentity | None = None
        self._plugin_expires_at = math.inf

    @property
    def ca_pem(self) -> bytes:
        """The server's CA certificates; b"" to use the system's trust store."""
        return self.cluster.certificate_authority_data or self._read_file(self.cluster.certificate_authority)

    def current(self) -> UserIdentity:
        """Return the credentials to send now."""
        # Source: client-go `client_config.go`: send no credentials over plain HTTP; `exec.go`: run a plugin only for a
        # user without other credentials.
        if not self.cluster.server.startswith("https://"):
            return UserIdentity()
        with self._lock:
            configured = self._from_kubeconfig()
            has_other_credentials = configured != UserIdentity()
            if has_other_credentials or not self.user.plugin:
                return configured
            if not self._plugin_identity or time.time() >= self._plugin_expires_at:
                self._plugin_identity = self._run_plugin(self.user.plugin)
            return self._plugin_identity

    def try_refresh(self, rejected: UserIdentity) -> bool:
        """Run the plugin or read the kubeconfig again. Return whether that replaced the rejected credentials."""
        with self._lock:
            uses_plugin = self._plugin_identity is not None
            refreshed_by_other_thread = self._plugin_identity is not rejected
            if not uses_plugin:
                self._reload_user()
            elif self.user.plugin and not refreshed_by_other_thread:
                self._plugin_identity = self._run_plugin(self.user.plugin)
        return self.current() != rejected

    def reload_ca(self) -> bool:
        """Load the CAs that the kubeconfig contains now, and return whether they have changed.

        They must include a known CA, as they do during `certificates replace-ca`. Otherwise it is a different cluster.
        """
        if not self._choice.files:
            return False
        with self._lock, contextlib.suppress(BadUsage):  # another program may be writing the file
            reloaded = kubeconfig.reload(self._choice).cluster_entry or Cluster()
            old_ca_pem = self.cluster.certificate_authority_data
            new_ca_pem = reloaded.certificate_authority_data
            shared_cas = set(_CERTIFICATE.findall(old_ca_pem)) & set(_CERTIFICATE.findall(new_ca_pem))
            if new_ca_pem != old_ca_pem and shared_cas:
                self.cluster = msgspec.structs.replace(self.cluster, certificate_authority_data=new_ca_pem)
                return True
        return False

    def _from_kubeconfig(self) -> UserIdentity:
        """Return the credentials in the kubeconfig and in the files that it refers to."""
        user = self.user
        identity = UserIdentity(
            token=self._fetch_oidc_token(user.auth_provider) if user.auth_provider else self._read_token(),
            basic=f"{user.username}:{user.password}" if user.username or user.password else "",
            certificate=user.client_certificate_data or self._read_file(user.client_certificate),
            key=user.client_key_data or self._read_file(user.client_key),
        )
        if identity.token and identity.basic:
            raise self._invalid_user("has both a token and a password, but only one can be sent")
        if bool(identity.certificate) != bool(identity.key):
            raise self._invalid_user("needs both client-certificate and client-key, but has only one")
        return identity

    def _read_token(self) -> str:
        """Read the token. Source: client-go `token_source.go`: the file takes precedence; keep its last valid token."""
        path = self.user.token_file
        if not path:
            return self.user.token
        why_unusable = "the file is empty"
        try:
            if content := Path(path).read_text(encoding="utf-8-sig").strip():
                self._last_good_content[path] = content.encode()
        except (OSError, UnicodeDecodeError) as err:
            why_unusable = err.strerror if isinstance(err, OSError) and err.strerror else "the file is not UTF-8 text"
        token = self._last_good_content.get(path, b"").decode() or self.user.token
        if not token:
            raise self._unloadable(f"{path}: {why_unusable}")
        return token

    def _read_file(self, path: str) -> bytes:
        """Read a file. If it can no longer be read, return its last content."""
        if not path:
            return b""
        try:
            self._last_good_content[path] = Path(path).read_bytes()
        except OSError as err:
            if path not in self._last_good_content:
                raise self._unloadable(f"{path}: {err.strerror}") from err
        return self._last_good_content[path]

    def _run_plugin(self, plugin: Plugin) -> UserIdentity:
        """Run the plugin. A failure after a success may be temporary: no network, or an expired login."""
        try:
            credential = plugins.run(plugin, self.cluster, self.ca_pem, self._choice.context)
        except ApiUnauthorized as err:
            if self._plugin_identity:
                raise ApiUnreachable(str(err), remedy=err.remedy) from err  # callers retry this error
            raise
        certificate = credential.client_certificate_data.encode()
        stated = credential.expiration_timestamp.timestamp() if credential.expiration_timestamp else math.inf
        self._plugin_expires_at = min(stated, expiry.of_certificate(certificate) or math.inf)
        return UserIdentity(
            token=credential.token, basic="", certificate=certificate, key=credential.client_key_data.encode()
        )

    def _fetch_oidc_token(self, provider: Provider) -> str:
        """Return the token of an `auth-provider`. kubectl refreshes it in the kubeconfig."""
        # Source: client-go `plugin/pkg/client/auth`: only the provider oidc is left.
        if provider.name != "oidc":
            raise ApiUnauthorized(
                f'context {self._choice.context}: auth-provider "{provider.name}" is no longer supported',
                remedy="get a new kubeconfig from your cloud provider's CLI; it will use a credential plugin",
            )
        if token := _unexpired_id_token(provider):
            return token
        self._reload_user()
        if token := _unexpired_id_token(self.user.auth_provider or provider):
            return token
        self._refresh_with_kubectl()
        self._reload_user()
        if token := _unexpired_id_token(self.user.auth_provider or provider):
            return token
        raise ApiUnauthorized(
            f"context {self._choice.context}: the OIDC id-token has expired, and kubectl did not refresh it",
            remedy=f"log in again, then check with: {suggest.kubectl('get nodes')}",
        )

    def _refresh_with_kubectl(self) -> None:
        """Let kubectl refresh the token. A refresh token works only once, so only one program may redeem it."""
        argv = ["kubectl", "--context", self._choice.context, "--request-timeout=10s", "get", "--raw=/version"]
        environ = os.environ | {"KUBECONFIG": os.pathsep.join(map(str, self._choice.files))}
        with contextlib.suppress(OSError, subprocess.TimeoutExpired):
            child_process.run(argv, env=environ, stdin=subprocess.DEVNULL, capture_output=True, timeout=30.0)

    def _reload_user(self) -> None:
        """Read the kubeconfig again: the user may have logged in since."""
        try:
            choice = kubeconfig.reload(self._choice) if self._choice.files else self._choice
        except BadUsage:  # another program may be writing it
            return
        if choice.user_entry and choice.cluster_entry and choice.cluster_entry.server == self.cluster.server:
            self.user = choice.user_entry

    def _invalid_user(self, why: str) -> BadUsage:
        return BadUsage(
            f"context {self._choice.context}: user {self._choice.user} {why}",
            remedy=f"fix that user in {', '.join(map(str, self._choice.files))}",
        )

    def _unloadable(self, why: str) -> ApiUnauthorized:
        return ApiUnauthorized(
            f"context {self._choice.context or 'in-cluster'}: cannot load the credentials: {why}",
            remedy="check the files that the context's user and cluster refer to in the kubeconfig",
        )


def _unexpired_id_token(provider: Provider) -> str:
    token = provider.config.get("id-token", "")
    return token if token and time.time() < (expiry.of_token(token) or math.inf) else ""
