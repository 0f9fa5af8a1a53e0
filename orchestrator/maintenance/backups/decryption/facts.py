"""Compare how stored objects are encrypted with an API server's EncryptionConfiguration. Pure."""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from itertools import chain
from typing import NamedTuple

import msgspec
import yaml

from orchestrator.cluster.facts.sections import define
from orchestrator.formats.decoding import convert
from orchestrator.maintenance.backups.format.contents import OTHER, ROOT, Cipher, Key, parse_cipher, parse_key
from orchestrator.messages.text import names
from orchestrator.shell import script

#: How the host's API server will start next. No arguments.
FIND_CONFIGURATION = define("find-encryption", script(__file__, "find_configuration.sh"), 60.0)
#: An EncryptionConfiguration without its secrets. Arguments: its path, a salt, and `visible_words`.
READ_CONFIGURATION = define("read-encryption", script(__file__, "read_configuration.sh"), 30.0)
#: The keys of the running etcd, and how each value is encrypted. Argument: the API server's `--etcd-prefix`.
LIST_STORED = define("list-stored", script(__file__, "list_stored.sh"), 900.0)

DEFAULT_PREFIX = ROOT.rstrip("/")
#: A run of characters other than YAML punctuation. read_configuration.sh masks words by the same pattern.
_WORD = re.compile(r"""[^\[\] \t\r\n{},:"'#*&|<>.!-]+""")
_SCHEMA_WORDS = "resources providers identity aescbc aesgcm secretbox kms keys name apiVersion v1 v2 null"
#: Source: k8s.io/apiserver, `apis/apiserver/validation`: only resources of the REST API can be encrypted.
_NEVER_ENCRYPTED_KINDS = frozenset({"MasterLease", "PeerServerLease", "RangeAllocation"})
#: No supported API server reads these.
_NEVER_READ_KINDS = frozenset({"PodSecurityPolicy", "PodSchedulingContext", OTHER})
_IGNORED_KINDS = _NEVER_ENCRYPTED_KINDS | _NEVER_READ_KINDS


# ---- what is stored ---------------------------------------------------------------------------------------------


@dataclass(frozen=True, slots=True)
class StoredObjects:
    """The objects of one resource that are encrypted in the same way."""

    sample: Key  # the parsed etcd key of one of them
    cipher: Cipher | None  # the provider and the name of the encryption key; None if they are not encrypted
    count: int
    etcd_key: bytes = b""  # of the sample
    value: bytes = field(default=b"", repr=False)  # of the sample, if it is encrypted and was read from a snapshot

    @property
    def resource(self) -> str:
        """The name in an EncryptionConfiguration and for kubectl, such as `secrets` or `deployments.apps`."""
        return _resource_of(self.sample)


@dataclass(slots=True)
class _CipherGroup:
    """The first object with some resource and cipher, and how many such objects have been seen."""

    sample: Key
    etcd_key: bytes
    value: bytes = field(repr=False)
    count: int = 0


def _resource_of(object_key: Key) -> str:
    return f"{object_key.resource}.{object_key.group}" if object_key.group else object_key.resource


def group_stored(entries: Iterable[tuple[bytes, bytes]], prefix: str = DEFAULT_PREFIX) -> tuple[StoredObjects, ...]:
    """Group etcd's keys and values below an `--etcd-prefix` by resource and cipher, Secrets first.

    What the API server does not read is left out, such as the objects of an aggregated API server that shares its etcd.
    """
    root = f"{prefix}/".encode()
    groups: dict[tuple[str, Cipher | None], _CipherGroup] = {}
    crds = set()
    for etcd_key, value in entries:
        object_key = parse_key(ROOT.encode() + etcd_key.removeprefix(root))  # as if it were below `/registry/`
        is_unknown = object_key.kind == object_key.resource  # `parse_key` puts an unknown path into both fields
        if object_key.kind in _IGNORED_KINDS or is_unknown:
            continue
        if object_key.kind == "CustomResourceDefinition":
            crds.add(object_key.name)
        cipher = parse_cipher(value)
        resource_and_cipher = (_resource_of(object_key), cipher)
        if resource_and_cipher not in groups:
            groups[resource_and_cipher] = _CipherGroup(object_key, etcd_key, value if cipher else b"")
        groups[resource_and_cipher].count += 1
    stored = []
    for (resource, cipher), group in groups.items():
        # A custom resource without a CRD belongs to an aggregated API server.
        is_served = not group.sample.custom or resource in crds
        if is_served:
            stored.append(StoredObjects(group.sample, cipher, group.count, group.etcd_key, group.value))
    return tuple(sorted(stored, key=lambda objects: (objects.resource != "secrets", objects.resource)))


# ---- what an API server can read --------------------------------------------------------------------------------


class NamedKey(msgspec.Struct, frozen=True):
    """An encryption key in an EncryptionConfiguration."""

    name: str
    secret: str = ""  # masked as `hiddenN` if the file was read from a host

    def __repr__(self) -> str:
        return f"NamedKey({self.name!r})"


class _Keys(msgspec.Struct, frozen=True):
    keys: tuple[NamedKey, ...] = ()


class _Kms(msgspec.Struct, frozen=True, rename="camel"):
    name: str
    api_version: str = "v1"


class ReadableCipher(NamedTuple):
    """A form of stored values that an API server can read."""

    cipher: Cipher | None  # None for the `identity` provider
    encryption_key: NamedKey | None  # None for `identity` and KMS, which have no key in the file


_UNENCRYPTED = ReadableCipher(cipher=None, encryption_key=None)


class _Provider(msgspec.Struct, frozen=True):
    identity: dict[str, object] | None = None
    aescbc: _Keys | None = None
    aesgcm: _Keys | None = None
    secretbox: _Keys | None = None
    kms: _Kms | None = None

    def ciphers(self) -> Iterator[ReadableCipher]:
        """Yield what this provider reads."""
        if self.identity is not None:
            yield _UNENCRYPTED
        for provider, configured in (("aescbc", self.aescbc), ("aesgcm", self.aesgcm), ("secretbox", self.secretbox)):
            for encryption_key in configured.keys if configured else ():
                yield ReadableCipher(Cipher(provider, "v1", _stored_name(encryption_key.name)), encryption_key)
        if self.kms:
            yield ReadableCipher(Cipher("kms", self.kms.api_version, _stored_name(self.kms.name)), encryption_key=None)


def _stored_name(key_name: str) -> str:
    """Cut a name at its first colon, as `parse_cipher` does. k3s key names contain a timestamp, and so colons."""
    return key_name.partition(":")[0]


class _Entry(msgspec.Struct, frozen=True):
    resources: tuple[str, ...]
    providers: tuple[_Provider, ...]


class EncryptionConfiguration(msgspec.Struct, frozen=True):
    """An API server's settings for encryption at rest. Without `resources`, it reads only unencrypted objects."""

    resources: tuple[_Entry, ...] = ()

    def ciphers_for(self, object_key: Key) -> tuple[ReadableCipher, ...]:
        """Return each cipher that the server reads for this object."""
        # Source: k8s.io/apiserver, `encryptionconfig/config.go`: the providers of all entries for a resource add up.
        # `transformerFromOverrides` takes the resource's own, else those of its group, else those of `*.*`.
        entries = (
            self._entries_for(object_key.resource, object_key.group)
            or self._entries_for("*", object_key.group)
            or self._entries_for("*", "*")
        )
        if not entries:
            return (_UNENCRYPTED,)
        providers = [provider for entry in entries for provider in entry.providers]
        return tuple(chain.from_iterable(provider.ciphers() for provider in providers))

    def _entries_for(self, resource: str, group: str) -> list[_Entry]:
        return [entry for entry in self.resources if (resource, group) in map(_split_resource, entry.resources)]

    def unreadable(self, stored: Iterable[StoredObjects]) -> tuple[StoredObjects, ...]:
        """Return the objects for which there is no provider, or no key of the right name."""
        return tuple(objects for objects in stored if not self._can_read(objects))

    def _can_read(self, objects: StoredObjects) -> bool:
        return objects.cipher in [readable.cipher for readable in self.ciphers_for(objects.sample)]


def _split_resource(name: str) -> tuple[str, str]:
    resource, _, group = name.partition(".")
    return resource, group


def parse_configuration(text: str | bytes) -> EncryptionConfiguration | None:
    """Parse YAML or JSON; None if it is invalid. The parser's error is dropped, because it may quote a secret."""
    try:
        if isinstance(text, bytes):
            text = text.decode("utf-8-sig")
        if text.lstrip().startswith("{"):
            text = text.replace("\t", " ")  # JSON allows tabs, YAML does not
        # Unlike the API server, PyYAML reads a name such as 2026-01-31 as a date. `to_builtins` makes it text again.
        document = msgspec.to_builtins(next(yaml.safe_load_all(text), None))
        configuration = convert(document, EncryptionConfiguration)
    except yaml.YAMLError, msgspec.ValidationError, ValueError, TypeError:
        return None
    return configuration if configuration.resources else None


def visible_words(stored: Iterable[StoredObjects]) -> list[str]:
    """Return the words of an EncryptionConfiguration that are needed to check these objects.

    The host masks every other word before it sends the file, so no secret leaves it.
    """
    words = set(_WORD.findall(_SCHEMA_WORDS))
    for objects in stored:
        words.update(_WORD.findall(objects.resource))
        if objects.cipher:
            words.update(_WORD.findall(objects.cipher.key_name))
    return sorted(words)


# ---- messages ---------------------------------------------------------------------------------------------------


@dataclass(frozen=True, slots=True)
class DecryptionProblem:
    """Why an API server could not read some objects."""

    text: str
    remedy: str


def find_problems(
    configuration: EncryptionConfiguration | None, path: str, stored: Sequence[StoredObjects]
) -> list[DecryptionProblem]:
    """Return a problem for each missing key. `path` is the configuration file; "" if the API server has none."""
    if configuration is None:
        return [DecryptionProblem(f"{path} is missing or is not a valid EncryptionConfiguration", f"repair {path}")]
    by_cipher: dict[Cipher | None, list[StoredObjects]] = {}
    for objects in configuration.unreadable(stored):
        by_cipher.setdefault(objects.cipher, []).append(objects)
    return [_missing_cipher(cipher, path, objects) for cipher, objects in by_cipher.items()]


def _missing_cipher(cipher: Cipher | None, path: str, stored: Sequence[StoredObjects]) -> DecryptionProblem:
    counted = names([f"{objects.resource} ({objects.count})" for objects in stored])
    if cipher is None:
        return DecryptionProblem(
            f"{counted} are not encrypted, and {path} has no identity provider for them",
            f"add `- identity: {{}}` as their last provider in {path}",
        )
    description = describe_cipher(cipher)
    if not path:
        return DecryptionProblem(
            f"{counted} need {description}, but the API server has no --encryption-provider-config",
            f"set --encryption-provider-config to a file with {description}",
        )
    return DecryptionProblem(
        f"{counted} need {description}, which {path} does not list for them",
        f"add {description} to {path}, after the current key",
    )


def wrong_secret(objects: StoredObjects, path: str, error: str = "") -> DecryptionProblem:
    """Return the problem of a key that has the right name and does not decrypt. `error` is the API server's."""
    cipher = objects.cipher or Cipher("identity")
    description = describe_cipher(cipher)
    text = f"{description} in {path} does not decrypt {objects.resource}" + (f" ({error})" if error else "")
    if cipher.provider == "kms":
        return DecryptionProblem(
            text, f'check that the plugin for "{cipher.key_name}" is running and still has the old key'
        )
    return DecryptionProblem(
        text, f'back up {path}, which the current data needs, then put the old secret of "{cipher.key_name}" back'
    )


def describe_cipher(cipher: Cipher) -> str:
    """Return a phrase such as `the aescbc key "k1"`."""
    key_name = cipher.key_name if cipher.key_name.isprintable() else cipher.key_name.encode("unicode_escape").decode()
    if cipher.provider == "kms":
        return f'the KMS {cipher.version} provider "{key_name}"'
    return f'the {cipher.provider} key "{key_name}"'


def summarize(problems: Mapping[str, Sequence[DecryptionProblem]]) -> tuple[list[str], list[str]]:
    """Return the lines of a message and of its remedy. Nodes with the same problem share a line."""
    nodes: dict[DecryptionProblem, list[str]] = {}
    for node, of_node in problems.items():
        for problem in of_node:
            nodes.setdefault(problem, []).append(node)
    texts = [f"{', '.join(affected)}: {problem.text}" for problem, affected in nodes.items()]
    return texts, [f"on {', '.join(affected)}: {problem.remedy}" for problem, affected in nodes.items()]
