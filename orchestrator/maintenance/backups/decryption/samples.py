"""Check that the keys in a backup really decrypt its snapshot: a key may have the right name but another secret.

The EncryptionConfiguration comes from the recovery set, the archive of a control plane node's files that is stored with
a snapshot. One sample object for each resource and key is decrypted in this process.
"""

from __future__ import annotations

import base64
from collections.abc import Iterable

lazy from cryptography.exceptions import InvalidTag
lazy from cryptography.hazmat.primitives.ciphers import Cipher, aead, algorithms, modes
lazy from nacl.exceptions import CryptoError
lazy from nacl.secret import SecretBox

from orchestrator.maintenance.backups.decryption.facts import (
    DecryptionProblem,
    EncryptionConfiguration,
    NamedKey,
    StoredObjects,
    wrong_secret,
)

_IV_BYTES = 16
_GCM_NONCE_BYTES = 12


def find_mismatched_keys(
    configuration: EncryptionConfiguration, path: str, stored: Iterable[StoredObjects]
) -> list[DecryptionProblem]:
    """Return a problem for each key that has the right name and does not decrypt. KMS plugins are not asked."""
    problems = {}
    for objects in stored:
        cipher = objects.cipher  # the provider and the key's name; None if the objects are not encrypted
        if cipher is None or cipher.provider == "kms" or cipher in problems:
            continue
        keys = _keys_with_matching_name(configuration, objects)
        if not keys:  # `facts.find_problems` reports that
            continue
        if not any(
            _decrypts(cipher.provider, key, etcd_key=objects.etcd_key, etcd_value=objects.value) for key in keys
        ):
            problems[cipher] = wrong_secret(objects, path)
    return list(problems.values())


def _keys_with_matching_name(configuration: EncryptionConfiguration, objects: StoredObjects) -> list[NamedKey]:
    keys = []
    for configured in configuration.ciphers_for(objects.sample):
        if configured.encryption_key is None:  # the identity and KMS providers
            continue
        if configured.cipher == objects.cipher:
            keys.append(configured.encryption_key)
    return keys


def _decrypts(provider: str, key: NamedKey, *, etcd_key: bytes, etcd_value: bytes) -> bool:
    # Source: k8s.io/apiserver, `storage/value/encrypt`: the IV or nonce comes first, and GCM authenticates etcd's key.
    payload = etcd_value.removeprefix(f"k8s:enc:{provider}:v1:{key.name}:".encode())
    try:
        secret = base64.b64decode(key.secret)
        if provider == "secretbox":
            SecretBox(secret).decrypt(payload)
        elif provider == "aesgcm":
            nonce, ciphertext = payload[:_GCM_NONCE_BYTES], payload[_GCM_NONCE_BYTES:]
            aead.AESGCM(secret).decrypt(nonce, ciphertext, etcd_key)
        else:  # CBC has no authentication, so the result has to look like an object
            iv, ciphertext = payload[:_IV_BYTES], payload[_IV_BYTES:]
            plain = Cipher(algorithms.AES(secret), modes.CBC(iv)).decryptor().update(ciphertext)
            return plain.startswith((b"k8s\x00", b'{"', b"\xd9\xd9\xf7"))  # protobuf, JSON, CBOR
    except InvalidTag, CryptoError, ValueError:
        return False
    return True
