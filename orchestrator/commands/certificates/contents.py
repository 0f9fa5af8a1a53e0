"""Turn the changes of a host into the new contents of its files.

A renewal or a CA replacement describes its work as `FileChange`s, such as "reissue apiserver.crt". This module computes
the resulting bytes, and the `WriteFiles` step installs them.
"""

from __future__ import annotations

import base64
import re
from collections.abc import Callable, Iterable

from orchestrator.commands.certificates.facts import (
    SIGNER_FLAG,
    CertificateFile,
    FileChange,
    FileEdit,
    HostCertificates,
)
from orchestrator.errors import Refused

#: Returns the new certificates and the new key for a file, signed by the CA that the change specifies.
Issue = Callable[[CertificateFile, str], tuple[bytes, bytes]]

#: What precedes the flag's value: `--flag=`, or in a list `--flag", ` (JSON) or `--flag\n  - ` (YAML).
_SIGNER_FLAG_PREFIX = rf"""--{SIGNER_FLAG}(?:=|["']?[\s,]+(?:- +)?)"""
_OPTIONAL_QUOTE = r"""["']?"""
#: A value ends at whitespace, or at a quote, comma or brace in JSON.
_VALUE = r"""[^\s"',}]+"""


def new_contents(  # noqa: C901  a case for each edit
    host: HostCertificates,
    changes: Iterable[FileChange],
    *,
    read: Callable[[str], bytes],  # a file of the host
    read_key: Callable[[str], bytes],  # a file on the control plane node that has the CAs
    issue: Issue,
) -> dict[str, bytes | None]:
    """Return path -> contents, in the order in which the files are replaced. None removes a file."""
    files: dict[str, bytes | None] = {}
    leaves = {file.path: file for file in host.leaves}

    def replace_value(path: str, prefix_pattern: str, value: bytes) -> None:
        """Replace the value that follows a pattern. The rest of the file stays as it is."""
        pattern = f"(?P<prefix>{prefix_pattern}{_OPTIONAL_QUOTE}){_VALUE}".encode()
        content = files.get(path) or read(path)
        files[path], matches = re.subn(pattern, lambda match: match["prefix"] + value, content)
        if matches != 1:
            raise Refused(
                f"{host.node}: cannot edit {path}", remedy="restore kubeadm's format of the file, then resume"
            )

    def embed(path: str, name: str, content: bytes) -> None:
        """Set a kubeconfig field such as `client-key-data: BASE64`."""
        replace_value(path, f"{name}-data{_OPTIONAL_QUOTE}: *", base64.b64encode(content))

    for change in changes:
        path = change.path
        match change.edit:
            case FileEdit.PUT:
                files[path] = change.value.encode()
            case FileEdit.COPY:  # the value is the path of a new private key
                files[path] = read_key(change.value)
            case FileEdit.EMBED:  # the value has the CAs for a kubeconfig
                embed(path, "certificate-authority", change.value.encode())
            case FileEdit.SET_SIGNER_FLAG:  # the value is the path of the signing certificate
                replace_value(path, _SIGNER_FLAG_PREFIX, change.value.encode())
            case FileEdit.REMOVE:
                if key_path := leaves[path].key_path:
                    files[key_path] = None
                files[path] = None
            case FileEdit.ISSUE:  # the value identifies the issuing CA
                file = leaves[path]
                certificates, key = issue(file, change.value)
                if file.embedded:  # a kubeconfig
                    embed(path, "client-certificate", certificates)
                    embed(path, "client-key", key)
                elif file.key_path == path:
                    files[path] = certificates + key
                else:  # the certificate comes last: as long as it is the old one, a resumed run recreates both
                    files[file.key_path] = key
                    files[path] = certificates
    return files


def embedded_key(kubeconfig: bytes) -> bytes:
    """Return the private key in a kubeconfig that kubeadm wrote."""
    return b"".join(map(base64.b64decode, re.findall(rb"""client-key-data["']?: *["']?([\w+/=]+)""", kubeconfig)))
