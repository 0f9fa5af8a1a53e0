"""Encryption at rest: values as an API server stores them, its configuration, and what hosts answer about it."""

import base64
import subprocess

import yaml
from cryptography.hazmat.primitives.ciphers import Cipher, aead, algorithms, modes
from nacl.secret import SecretBox

from orchestrator.maintenance.backups.decryption.facts import FIND_CONFIGURATION, LIST_STORED, READ_CONFIGURATION
from orchestrator.shell import command_line
from tests.fakes.services import section

OLD, NEW = (base64.b64encode(bytes(range(start, start + 32))).decode() for start in (200, 100))
PLAIN = b"k8s\x00" + b"an object in protobuf".ljust(28)
SECRET = b"/registry/secrets/shop/db"
IDENTITY = {"identity": {}}


def provider(kind, **secrets):
    return {kind: {"keys": [{"name": name, "secret": secret} for name, secret in secrets.items()]}}


def configuration(*providers, resources=("secrets",)):
    entry = {"resources": list(resources), "providers": list(providers)}
    head = {"apiVersion": "apiserver.config.k8s.io/v1", "kind": "EncryptionConfiguration"}
    return yaml.safe_dump({**head, "resources": [entry]})


def encrypted(kind, name, secret=OLD, etcd_key=SECRET):
    key, nonce = base64.b64decode(secret), bytes(24)
    if kind == "aescbc":
        data = nonce[:16] + Cipher(algorithms.AES(key), modes.CBC(nonce[:16])).encryptor().update(PLAIN + b"\x10" * 16)
    elif kind == "aesgcm":
        data = nonce[:12] + aead.AESGCM(key).encrypt(nonce[:12], PLAIN, etcd_key)
    else:
        data = SecretBox(key).encrypt(PLAIN, nonce)
    return f"k8s:enc:{kind}:v1:{name}:".encode() + data


def read_on_host(*words):
    """Run the real script on a file of this machine."""
    argv = command_line(READ_CONFIGURATION.script, [str(word) for word in words])
    return subprocess.run(argv, capture_output=True, text=True, check=True).stdout


def encryption_answers(machine, words):
    """For `site_answers.answer`. The flag in `machine.server_flags` names a file of this machine."""

    def find():
        flags = "".join(f"    - {flag}\n" for flag in machine.server_flags)
        manifest = f"spec:\n  containers:\n  - command:\n    - kube-apiserver\n{flags}"
        return section("manifest", text=manifest) if machine.plane else ""

    return {
        FIND_CONFIGURATION: find,
        READ_CONFIGURATION: lambda: read_on_host(*words),
        LIST_STORED: lambda: section("keys") + (section("end") if machine.up("etcd") else ""),
    }
