"""The user's private keys, from an SSH agent and from files."""

from __future__ import annotations

import base64
import contextlib
import copy
import os
import socket
import threading
from collections.abc import Generator, Iterable, Iterator, Sequence
from pathlib import Path
from typing import Any

import paramiko
import paramiko.agent

from orchestrator.errors import HostAuthFailed
from orchestrator.transport.config import Hop
from orchestrator.transport.known_hosts import HostKey
from orchestrator.transport.secrets import Secrets

AGENT_S = 5.0
#: Timeout of an agent's signature: the user may have to touch a security key, or to confirm.
AGENT_SIGN_S = 60.0
_OPENSSH_MAGIC = b"openssh-key-v1\0"


class Keyring:
    """Loads keys, and each file once. Thread-safe. `secrets` has the passphrases and one-time codes."""

    def __init__(self, secrets: Secrets) -> None:
        self.secrets = secrets
        self._loaded: dict[Path, Any] = {}
        self._mutex = threading.Lock()

    def keys_for(self, hop: Hop) -> Generator[tuple[str, paramiko.PKey | HostAuthFailed]]:
        """Yield the keys for a host in OpenSSH's order, each with its name. An unusable key yields an error instead.

        The agent's keys come first, and among them those that are also in files. Then come files without a passphrase,
        and last files with one, to ask for few passphrases. Certificates come before their key.
        """
        # Source: ssh_config(5), IdentitiesOnly, IdentityFile and CertificateFile; sshconnect2.c, `pubkey_prepare`.
        certificates = _certificates(hop)
        configured_blobs = {_public_half(path) for path in hop.key_files} | {c.key_blob for c in certificates}
        offers = _KeyOffers(certificates)
        with _agent_keys(hop.agent) as keys:
            configured_first = sorted(keys, key=lambda key: key.blob not in configured_blobs)
            for key in configured_first:
                if key.blob in configured_blobs or not hop.identities_only:
                    name = f"{HostKey(key.get_name(), key.blob)} of the agent"
                    yield from offers.offer_once(name, key, key.blob)
        for path, key_or_error in self._keys_in_files(hop.key_files, offers):
            if isinstance(key_or_error, HostAuthFailed):
                yield str(path), key_or_error
            else:
                own_key = copy.copy(key_or_error)  # threads share the loaded key, and `offer_once` changes it
                yield from offers.offer_once(str(path), own_key, own_key.asbytes())

    def _keys_in_files(
        self, paths: Iterable[Path], offers: _KeyOffers
    ) -> Iterator[tuple[Path, paramiko.PKey | HostAuthFailed]]:
        """Yield each file with its key or its error. Files that need a passphrase come last."""
        needing_passphrase: list[Path] = []
        for path in paths:
            # Do not ask for the passphrase of a key that the agent or an earlier file has already provided.
            if not os.path.exists(path) or _public_half(path) in offers.offered:  # noqa: PTH110  ignores errors
                continue
            try:
                key = self._load(path)
            except HostAuthFailed as err:
                yield path, err
                continue
            if key is None:
                needing_passphrase.append(path)
            else:
                yield path, key
        for path in needing_passphrase:
            try:
                yield path, self._unlock(path)
            except HostAuthFailed as err:
                yield path, err

    def _load(self, path: Path, passphrase: bytes = b"") -> paramiko.PKey | None:
        """Return the key in a file; None if the passphrase is missing or wrong."""
        # Source: cryptography raises TypeError for a key with a passphrase, ValueError for a wrong passphrase.
        with self._mutex:
            if path in self._loaded:
                return self._loaded[path]
        try:
            key = paramiko.PKey.from_path(path, passphrase or None)  # type: ignore[arg-type,unused-ignore]
        except TypeError:
            return None
        except Exception as err:  # the library raises whatever its parsers do
            if passphrase:
                return None
            why = str(err).partition(". ")[0][:256] or type(err).__name__
            raise HostAuthFailed(
                f"{path} is not a usable private key: {why}",
                remedy=f"check the key with `ssh-keygen -yf {path}`, or remove it from ~/.ssh/config",
            ) from err
        with self._mutex:
            return self._loaded.setdefault(path, key)

    def _unlock(self, path: Path) -> Any:
        """Return the key in a file with a passphrase."""
        prompt = f"passphrase for {path}"
        while (passphrase := self.secrets.ask_once(prompt)) is not None:
            if (key := self._load(path, passphrase.encode())) is not None:
                return key
            if not self.secrets.reject(prompt, passphrase):
                raise HostAuthFailed(f"wrong passphrase for {path}", remedy="try again with the correct passphrase")
        if self.secrets.can_prompt:
            raise HostAuthFailed(
                f"{path} needs a passphrase, but none was entered",
                remedy=f"try again and enter the passphrase, or first run: ssh-add {path}",
            )
        raise HostAuthFailed(
            f"{path} needs a passphrase, and there is no terminal to ask for it",
            remedy=f"run this command in a terminal, or first run: ssh-add {path}",
        )


def _certificates(hop: Hop) -> list[paramiko.PublicBlob]:
    """Read the configured certificates, or else the `KEY-cert.pub` next to each key. Skip unreadable files."""
    next_to_keys = [path.with_name(f"{path.name.removesuffix('.pub')}-cert.pub") for path in hop.key_files]
    paths = hop.certificate_files or next_to_keys
    return [certificate for certificate in map(_read_public, paths) if certificate]


class _KeyOffers:
    """Makes sure that one login offers each key and each certificate only once."""

    def __init__(self, certificates: Sequence[paramiko.PublicBlob]) -> None:
        self._certificates = certificates
        self.offered: set[bytes] = set()  # public keys and certificates

    def offer_once(self, name: str, key: Any, blob: bytes) -> Iterator[tuple[str, Any]]:
        """Yield a key with each of its certificates, then alone. Skip repeats.

        Each item is the same key object with another `public_blob`, so use it before asking for the next.
        """
        for certificate in self._certificates:
            if _certifies(certificate, blob) and certificate.key_blob not in self.offered:
                self.offered.add(certificate.key_blob)
                key.public_blob = certificate
                yield f"{name} with its certificate", key
        if blob not in self.offered:
            self.offered.add(blob)
            # An agent's RSA key may itself be a certificate, which paramiko drops unless `public_blob` is set.
            # Source: paramiko 5.1 `AgentKey.asbytes`.
            key.public_blob = paramiko.PublicBlob.from_message(paramiko.Message(blob))
            yield name, key


def _certifies(certificate: paramiko.PublicBlob, blob: bytes) -> bool:
    # Source: PROTOCOL.certkeys: a certificate has its type, a nonce, and then the key without the key's type.
    certificate_fields = paramiko.Message(certificate.key_blob)
    key_fields = paramiko.Message(blob)
    certificate_type = certificate_fields.get_text()
    key_type = key_fields.get_text()
    if certificate_type == key_type:
        return False  # a certificate's type always differs from that of its key
    certificate_fields.get_binary()  # skip the nonce
    return bool(certificate_fields.get_remainder().startswith(key_fields.get_remainder()))


def _public_half(path: Path) -> bytes:
    """Return the public key for a private or public key file; b"" if it is not readable."""
    # Source: sshkey.c, `sshkey_parse_private2_pubkey`: OpenSSH's own format has it in plain text, even with a
    # passphrase.
    for file in (path, path.with_name(f"{path.name}.pub")):
        if public := _read_public(file):
            return bytes(public.key_blob)
    with contextlib.suppress(OSError, ValueError, IndexError):
        pem_body = path.read_text().split("-----")[2]  # between `-----BEGIN …-----` and `-----END …-----`
        content = paramiko.Message(base64.b64decode(pem_body))
        if content.get_bytes(len(_OPENSSH_MAGIC)) == _OPENSSH_MAGIC:
            for _ in range(3):  # cipher, key derivation function and its options
                content.get_binary()
            key_count = content.get_int()
            return bytes(content.get_binary()) if key_count == 1 else b""
    return b""


def _read_public(path: Path) -> paramiko.PublicBlob | None:
    """Return the public key or certificate in a file, or None."""
    with contextlib.suppress(Exception):  # the library raises whatever its parser does
        return paramiko.PublicBlob.from_string(path.read_text())
    return None


@contextlib.contextmanager
def _agent_keys(path: str) -> Iterator[tuple[Any, ...]]:
    """Yield the keys of the agent at `path`, for use in the block. Without an agent there are none."""
    # Each caller gets its own connection, because paramiko's connection is not thread-safe.
    if not path:
        yield ()
        return
    agent = paramiko.agent.AgentSSH()
    with socket.socket(socket.AF_UNIX, socket.SOCK_STREAM) as connection:
        connection.settimeout(AGENT_S)
        keys: tuple[Any, ...] = ()
        with contextlib.suppress(OSError, paramiko.SSHException):
            connection.connect(path)
            # Source: paramiko 5.1 has no public way to give an agent a socket. `Agent` reads only $SSH_AUTH_SOCK, which
            # all threads and child processes share, while IdentityAgent is for one host. It sets no timeout either.
            agent._connect(connection)  # noqa: SLF001
            keys = agent.get_keys()
            connection.settimeout(AGENT_SIGN_S)
        yield keys
