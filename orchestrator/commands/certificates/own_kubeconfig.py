"""Update the user's own kubeconfig, so that it keeps working after a renewal or a CA replacement.

Only the certificates and the key of one context change. Their base64 text is replaced in place, without parsing the
YAML, so that comments and order stay.
"""

from __future__ import annotations

import base64
import os
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path

from orchestrator.commands.certificates.facts import PemCertificate, parse_certificates
from orchestrator.errors import Refused
from orchestrator.kube import kubeconfig
from orchestrator.local.paths import exists, is_file, replace_file

#: Source: kubeadm's constants: the users of admin.conf and super-admin.conf.
ADMIN = "kubernetes-admin"
SUPER_ADMIN = "kubernetes-super-admin"


@dataclass(frozen=True, slots=True)
class Credential:
    """The CAs, the certificate or the key of a context."""

    content: bytes = field(repr=False)  # b"" if the context has none
    path: Path | None  # the file that contains it; None if that is unknown, or not a regular file
    embedded: bool  # it is in the kubeconfig as base64, not in a file of its own

    @property
    def certificates(self) -> tuple[PemCertificate, ...]:
        """The certificates in it."""
        return parse_certificates(self.content.decode(errors="replace"))

    @property
    def is_writable(self) -> bool:
        """Whether the file can be replaced."""
        return bool(self.path and os.access(self.path, os.W_OK) and os.access(self.path.parent, os.W_OK))


_NO_CREDENTIAL = Credential(b"", None, embedded=False)


@dataclass(frozen=True, slots=True)
class OwnKubeconfig:
    """What a context trusts, and how it logs in."""

    ca: Credential
    certificate: Credential
    key: Credential

    @property
    def client(self) -> PemCertificate | None:
        """The certificate with which the user logs in."""
        return next(iter(self.certificate.certificates), None)

    @property
    def can_replace_key(self) -> bool:
        """Whether the certificate and key can be replaced without breaking another user with the same key."""
        if not (self.certificate.is_writable and self.key.is_writable):
            return False
        # An extra copy of the key belongs to a user with another certificate, which the new key would not match.
        key_is_shared = _occurrences(self.key) > _occurrences(self.certificate)
        return not key_is_shared


def read_context(files: Sequence[str], context: str) -> OwnKubeconfig:
    """Read a context as it is now."""
    paths = tuple(map(Path, files))
    unresolved = kubeconfig.Choice(paths, context, cluster="", user="")
    choice = kubeconfig.reload(unresolved)  # fills in the context's cluster and user from the files
    ca = certificate = key = _NO_CREDENTIAL
    if cluster := choice.cluster_entry:
        ca = _read_credential(cluster.certificate_authority_data, cluster.certificate_authority, paths)
    if user := choice.user_entry:
        certificate = _read_credential(user.client_certificate_data, user.client_certificate, paths)
        key = _read_credential(user.client_key_data, user.client_key, paths)
    return OwnKubeconfig(ca, certificate, key)


def _read_credential(data: bytes, file_name: str, kubeconfigs: Sequence[Path]) -> Credential:
    """Return a credential that is embedded in one of the kubeconfigs as `data`, or else is in its own file."""
    if data:
        encoded = base64.b64encode(data)
        containing_files = (path.resolve() for path in kubeconfigs if is_file(path) and encoded in path.read_bytes())
        return Credential(data, next(containing_files, None), embedded=True)
    file = Path(file_name)
    if is_file(file) and os.access(file, os.R_OK):
        return Credential(file.read_bytes(), file.resolve(), embedded=False)
    return _NO_CREDENTIAL


def backup_path(path: Path, plan: str) -> Path:
    """Return the path of the backup that a plan makes of a file."""
    return path.with_name(f"{path.name}.before-{plan}")


def replace_credentials(new: Mapping[Credential, bytes], plan: str) -> None:
    """Write the new contents. Each file is backed up and replaced once, and only its owner can read it."""
    try:
        for path, content in _edited_files(new).items():
            _replace_with_backup(path, content, backup_path(path, plan))
    except OSError as err:
        raise Refused(f"cannot write {err.filename}: {err.strerror}", remedy="fix that, then resume") from err


def _edited_files(new: Mapping[Credential, bytes]) -> dict[Path, bytes]:
    files: dict[Path, bytes] = {}
    for old, new_content in new.items():
        if old.path is None:
            raise Refused("your kubeconfig can no longer be edited", remedy="revert your change to it, then resume")
        if old.embedded:
            text = files.get(old.path) or old.path.read_bytes()
            files[old.path] = text.replace(base64.b64encode(old.content), base64.b64encode(new_content))
        else:  # the whole file is replaced; if the certificate and the key share it, it gets both
            files[old.path] = files.get(old.path, b"") + new_content
    return files


def _replace_with_backup(path: Path, content: bytes, backup: Path) -> None:
    original = path.stat()
    if not exists(backup):
        replace_file(backup, path.read_bytes())
    replace_file(path, content)
    if os.geteuid() == 0:  # under sudo, keep the files' owner
        os.chown(path, original.st_uid, original.st_gid)
        os.chown(backup, original.st_uid, original.st_gid)


def _occurrences(credential: Credential) -> int:
    """Return how often a credential appears in its file. All of these copies would be replaced."""
    if credential.path and credential.embedded:
        return credential.path.read_bytes().count(base64.b64encode(credential.content))
    return 1
