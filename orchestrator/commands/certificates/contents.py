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


def new_contents(
    host: HostCertificates,
    changes: Iterable[FileChange],
    *,
    read: Callable[[str], bytes],  # a file of the host
    read_key: Callable[[str], bytes],  # a file on the control plane node that has the CAs
    issue: Issue,
) -> dict[str, bytes | None]:
    """Return path -> contents, in the order in which the files are replaced. None removes a file."""
    editor = _FileEditor(host.node, read)
    leaves = {file.path: file for file in host.leaves}
    for change in changes:
        path = change.path
        match change.edit:
            case FileEdit.PUT:
                editor.contents[path] = change.value.encode()
            case FileEdit.COPY:
                new_key_path = change.value
                editor.contents[path] = read_key(new_key_path)
            case FileEdit.EMBED:
                trusted_cas = change.value
                editor.set_kubeconfig_field(path, "certificate-authority-data", trusted_cas.encode())
            case FileEdit.SET_SIGNER_FLAG:
                signer_path = change.value
                editor.replace_value_after(path, _SIGNER_FLAG_PREFIX, signer_path.encode())
            case FileEdit.REMOVE:
                editor.remove_certificate_and_key(leaves[path])
            case FileEdit.ISSUE:
                issuing_ca = change.value
                certificates, key = issue(leaves[path], issuing_ca)
                editor.set_certificate_and_key(leaves[path], certificates, key)
    return editor.contents


class _FileEditor:
    """Edits the files of a host in memory."""

    def __init__(self, node: str, read: Callable[[str], bytes]) -> None:
        self.contents: dict[str, bytes | None] = {}
        self._node = node
        self._read = read

    def set_certificate_and_key(self, file: CertificateFile, certificates: bytes, key: bytes) -> None:
        if file.embedded:
            self.set_kubeconfig_field(file.path, "client-certificate-data", certificates)
            self.set_kubeconfig_field(file.path, "client-key-data", key)
        elif file.key_path == file.path:
            self.contents[file.path] = certificates + key
        else:  # the certificate comes last: as long as it is the old one, a resumed run recreates both
            self.contents[file.key_path] = key
            self.contents[file.path] = certificates

    def remove_certificate_and_key(self, file: CertificateFile) -> None:
        if file.key_path:
            self.contents[file.key_path] = None
        self.contents[file.path] = None

    def set_kubeconfig_field(self, path: str, field: str, content: bytes) -> None:
        self.replace_value_after(path, f"{field}{_OPTIONAL_QUOTE}: *", base64.b64encode(content))

    def replace_value_after(self, path: str, prefix_pattern: str, value: bytes) -> None:
        pattern = f"(?P<prefix>{prefix_pattern}{_OPTIONAL_QUOTE}){_VALUE}".encode()
        current = self.contents.get(path) or self._read(path)
        edited, match_count = re.subn(pattern, lambda match: match["prefix"] + value, current)
        if match_count != 1:
            raise Refused(
                f"{self._node}: cannot edit {path}", remedy="restore kubeadm's format of the file, then resume"
            )
        self.contents[path] = edited


def embedded_key(kubeconfig: bytes) -> bytes:
    """Return the private key in a kubeconfig that kubeadm wrote."""
    return b"".join(map(base64.b64decode, re.findall(rb"""client-key-data["']?: *["']?([\w+/=]+)""", kubeconfig)))
