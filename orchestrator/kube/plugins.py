"""Run credential plugins as client-go does.

Source: client-go `plugin/pkg/client/auth/exec/exec.go` and `pkg/apis/clientauthentication/v1/types.go`.
"""

from __future__ import annotations

import base64
import json
import os
import re
import subprocess
import sys
import threading
from datetime import datetime
from typing import TYPE_CHECKING

import msgspec

from orchestrator.errors import ApiUnauthorized, BadUsage
from orchestrator.formats.decoding import decoder
from orchestrator.local import child_process
from orchestrator.messages.text import printable_text

if TYPE_CHECKING:
    from orchestrator.kube.kubeconfig_file import Cluster, Plugin

_GROUP = "client.authentication.k8s.io"
_V1 = f"{_GROUP}/v1"
_V1BETA1 = f"{_GROUP}/v1beta1"
_STDIN_FD, _STDERR_FD = 0, 2
#: The extension of a cluster that is passed to plugins.
_EXTENSION = f"{_GROUP}/exec"
#: One lock for each command line of a plugin.
_LOGIN_LOCKS: dict[tuple[str, ...], threading.Lock] = {}
#: Environment variables whose values must not be shown.
_SECRET = re.compile("secret|token|passw|key|credential", re.IGNORECASE)
_NO_TERMINAL_REMEDY = "run the command in a terminal, or log in from one first"


class PluginCredential(msgspec.Struct, rename="camel"):
    """The credentials from a plugin. They are never shown."""

    token: str = ""
    client_certificate_data: str = ""
    client_key_data: str = ""
    expiration_timestamp: datetime | None = None


class _Credential(msgspec.Struct, rename="camel"):
    api_version: str = ""
    status: PluginCredential | None = None


def run(plugin: Plugin, cluster: Cluster, ca: bytes, context: str) -> PluginCredential:
    """Run the plugin and return its credentials. The cluster is passed to the plugin on request."""
    _validate(plugin, context)
    mode = _interactive_mode(plugin)
    has_terminal = os.isatty(_STDIN_FD)
    if mode == "Always" and not has_terminal:
        raise _failed(context, f"{plugin.command} needs a terminal", _NO_TERMINAL_REMEDY)
    interactive = has_terminal and mode != "Never"
    environ = _environment(plugin, cluster, ca, interactive=interactive)
    # On a terminal, the user sees the plugin's output immediately, such as a login code. Otherwise errors quote it.
    inherits_stderr = os.isatty(_STDERR_FD) or interactive
    # Contexts often share a login, which only works for one process at a time (int128/kubelogin#389).
    login_lock = _LOGIN_LOCKS.setdefault((plugin.command, *plugin.args), threading.Lock())
    try:
        with login_lock:
            done = child_process.run(
                [plugin.command, *plugin.args],
                env=environ,
                stdin=None if interactive else subprocess.DEVNULL,
                stdout=subprocess.PIPE,
                stderr=None if inherits_stderr else subprocess.PIPE,
            )
    except (OSError, ValueError) as err:
        why = "its kubeconfig entry contains invalid characters"
        if isinstance(err, OSError) and err.strerror:
            why = err.strerror
        raise _failed(context, f"{plugin.command}: {why}", plugin.install_hint) from err
    output = _without_secrets((done.stderr or b"").decode(errors="replace"), plugin)
    if done.returncode:
        tail = " ".join(output.split()[-40:])[-512:]
        detail = f": {tail}" if tail else ""
        raise _failed(context, f"{plugin.command} exited with code {done.returncode}{detail}")
    sys.stderr.write(printable_text(output))
    return _parse_credential(done.stdout, plugin, context)


def _environment(plugin: Plugin, cluster: Cluster, ca: bytes, *, interactive: bool) -> dict[str, str]:
    spec: dict[str, object] = {"interactive": interactive}
    if plugin.provide_cluster_info:
        spec["cluster"] = _cluster_info(cluster, ca)
    info = {"kind": "ExecCredential", "apiVersion": plugin.api_version, "spec": spec}
    return (
        os.environ
        | {variable.name: variable.value for variable in plugin.env}
        | {"KUBERNETES_EXEC_INFO": json.dumps(info)}
    )


def _without_secrets(output: str, plugin: Plugin) -> str:
    for variable in plugin.env:
        if variable.value and _SECRET.search(variable.name):
            output = output.replace(variable.value, "...")
    return output


def _interactive_mode(plugin: Plugin) -> str:
    default_mode = "IfAvailable" if plugin.api_version == _V1BETA1 else ""  # v1 requires the field
    return plugin.interactive_mode or default_mode


def _validate(plugin: Plugin, context: str) -> None:
    """Raise BadUsage if the plugin's entry in the kubeconfig is invalid."""
    mode = _interactive_mode(plugin)
    if (
        not plugin.command
        or plugin.api_version not in (_V1, _V1BETA1)
        or mode not in ("Never", "IfAvailable", "Always")
    ):
        raise BadUsage(
            f"context {context}: invalid credential plugin ({plugin.command or 'no command'}): apiVersion is"
            f" {plugin.api_version or 'not set'}, interactiveMode is {mode or 'not set'}",
            remedy=f"in the kubeconfig, set apiVersion: {_V1} and interactiveMode: IfAvailable, or update the"
            " tool that wrote it",
        )


def _cluster_info(cluster: Cluster, ca: bytes) -> dict[str, object]:
    config = next(
        (extension.get("extension") for extension in cluster.extensions if extension.get("name") == _EXTENSION), None
    )
    info = {
        "server": cluster.server,
        "tls-server-name": cluster.tls_server_name,
        "insecure-skip-tls-verify": cluster.insecure_skip_tls_verify,
        "certificate-authority-data": base64.b64encode(ca).decode(),
        "proxy-url": cluster.proxy_url,
        "disable-compression": cluster.disable_compression,
    }
    return {key: value for key, value in info.items() if value} | {"config": config}


def _parse_credential(output: bytes, plugin: Plugin, context: str) -> PluginCredential:
    try:
        answer = decoder(_Credential).decode(output)
    except (msgspec.MsgspecError, UnicodeDecodeError) as err:
        raise _failed(context, f"{plugin.command} printed no valid credentials") from err
    if answer.api_version != plugin.api_version:
        version = answer.api_version or "none"
        raise _failed(context, f"{plugin.command} returned apiVersion {version}, not {plugin.api_version}")
    credential = answer.status or PluginCredential()
    if bool(credential.client_certificate_data) != bool(credential.client_key_data):
        raise _failed(context, f"{plugin.command} returned a certificate or a key, but not both")
    if not credential.token and not credential.client_key_data:
        raise _failed(context, f"{plugin.command} returned neither a token nor a certificate")
    return credential


def _failed(context: str, why: str, remedy: str = "") -> ApiUnauthorized:
    return ApiUnauthorized(
        f"context {context}: the credential plugin failed: {why}",
        remedy=remedy.strip() or "run the plugin's command manually and log in, then try again",
    )
