"""Compare how stored objects are encrypted with an API server's EncryptionConfiguration. Pure.

A `Key` is a parsed etcd key, which identifies an object. A `NamedKey` is an encryption key. A `Cipher` is the provider,
version and key name at the start of an encrypted value; None in its place means unencrypted (the `identity` provider).
"""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from itertools import chain

import msgspec
import yaml

from orchestrator.cluster.facts.sections import define
from orchestrator.decoding import convert
from orchestrator.maintenance.snapshot_format.contents import OTHER, ROOT, Cipher, Key, parse_cipher, parse_key
from orchestrator.shell import script
from orchestrator.text import names

#: How the host's API server will start next. No arguments.
FIND_CONFIGURATION = define("find-encryption", script(__file__, "find_configuration.sh"), 60.0)
#: An EncryptionConfiguration without its secrets. Arguments: its path, a salt, and `visible_words`.
READ_CONFIGURATION = define("read-encryption", script(__file__, "read_configuration.sh"), 30.0)
#: The keys of the running etcd, and how each value is encrypted. Argument: the API server's `--etcd-prefix`.
LIST_STORED = define("list-stored", script(__file__, "list_stored.sh"), 900.0)

DEFAULT_PREFIX = ROOT.rstrip("/")
#: A run of characters other than YAML punctuation. read_configuration.sh masks words by the same pattern.
_WORD = re.compile(r"""[^][ \t\r\n{},:"'#*&|<>.!-]+""")
_SCHEMA_WORDS = "resources providers identity aescbc aesgcm secretbox kms keys name apiVersion v1 v2 null"
#: No EncryptionConfiguration applies to the first three, and no supported API server reads the others.
#: Source: k8s.io/apiserver, `apis/apiserver/validation`: only resources of the REST API can be encrypted.
_IGNORED_KINDS = frozenset(
    {"MasterLease", "PeerServerLease", "RangeAllocation", "PodSecurityPolicy", "PodSchedulingContext", OTHER}
)


# ---- what is stored ---------------------------------------------------------------------------------------------


@dataclass(frozen=True, slots=True)
class StoredObjects:
    """The objects of one resource that are encrypted in the same way."""

    sample: Key  # one of them
    cipher: Cipher | None  # None if they are not encrypted
    count: int
    etcd_key: bytes = b""  # of the sample
    value: bytes = field(default=b"", repr=False)  # of the sample, if it is encrypted and was read from a snapshot

    @property
    def resource(self) -> str:
        """The name in an EncryptionConfiguration and for kubectl, such as `secrets` or `deployments.apps`."""
        return _resource_of(self.sample)


def _resource_of(key: Key) -> str:
    return f"{key.resource}.{key.group}" if key.group else key.resource


def group_stored(entries: Iterable[tuple[bytes, bytes]], prefix: str = DEFAULT_PREFIX) -> tuple[StoredObjects, ...]:
    """Group etcd's keys and values below an `--etcd-prefix` by resource and cipher, Secrets first.

    What the API server does not read is left out, such as the objects of an aggregated API server that shares its etcd.
    """
    root = f"{prefix}/".encode()
    counts: Counter[tuple[str, Cipher | None]] = Counter()
    samples: dict[tuple[str, Cipher | None], StoredObjects] = {}
    crds = set()
    for etcd_key, value in entries:
        key = parse_key(ROOT.encode() + etcd_key.removeprefix(root))  # as if it were below `/registry/`
        is_unknown = key.kind == key.resource  # `parse_key` puts an unknown path into both fields
        if key.kind in _IGNORED_KINDS or is_unknown:
            continue
        if key.kind == "CustomResourceDefinition":
            crds.add(key.name)
        cipher = parse_cipher(value)
        resource_and_cipher = (_resource_of(key), cipher)
        counts[resource_and_cipher] += 1
        if resource_and_cipher not in samples:
            samples[resource_and_cipher] = StoredObjects(
                key, cipher, count=1, etcd_key=etcd_key, value=value if cipher else b""
            )
    stored = []
    for resource_and_cipher, objects in samples.items():
        lacks_crd = objects.sample.custom and objects.resource not in crds
        if not lacks_crd:
            stored.append(replace(objects, count=counts[resource_and_cipher]))
    return tuple(sorted(stored, key=lambda objects: (objects.resource != "secrets", objects.resource)))


# ---- what an API server can read --------------------------------------------------------------------------------


class NamedKey(msgspec.Struct, frozen=True):
    name: str
    secret: str = ""  # masked as `hiddenN` if the file was read from a host

    def __repr__(self) -> str:
        return f"NamedKey({self.name!r})"


class _Keys(msgspec.Struct, frozen=True):
    keys: tuple[NamedKey, ...] = ()


class _Kms(msgspec.Struct, frozen=True, rename="camel"):
    name: str
    api_version: str = "v1"


#: The cipher and the key of the `identity` provider.
_UNENCRYPTED = (None, None)


class _Provider(msgspec.Struct, frozen=True):
    identity: dict[str, object] | None = None
    aescbc: _Keys | None = None
    aesgcm: _Keys | None = None
    secretbox: _Keys | None = None
    kms: _Kms | None = None

    def ciphers(self) -> Iterator[tuple[Cipher | None, NamedKey | None]]:
        """Yield what this provider reads, with the key if it is in the file."""
        if self.identity is not None:
            yield _UNENCRYPTED
        # A name that is parsed from a stored value ends at its first colon, so cut these too. k3s uses timestamps.
        for provider, configured in (("aescbc", self.aescbc), ("aesgcm", self.aesgcm), ("secretbox", self.secretbox)):
            for key in configured.keys if configured else ():
                yield Cipher(provider, "v1", key.name.partition(":")[0]), key
        if self.kms:
            yield Cipher("kms", self.kms.api_version, self.kms.name.partition(":")[0]), None


class _Entry(msgspec.Struct, frozen=True):
    resources: tuple[str, ...]
    providers: tuple[_Provider, ...]


class EncryptionConfiguration(msgspec.Struct, frozen=True):
    """An API server's settings for encryption at rest. Without `resources`, it reads only unencrypted objects."""

    resources: tuple[_Entry, ...] = ()

    def ciphers_for(self, key: Key) -> tuple[tuple[Cipher | None, NamedKey | None], ...]:
        """Return each cipher that the server reads for this object, with its key. None is `identity`."""
        # Source: k8s.io/apiserver, `encryptionconfig/config.go`: the providers of all entries for a resource add up.
        # `transformerFromOverrides` takes the resource's own, else those of its group, else those of `*.*`.
        entries = (
            self._entries_for(key.resource, key.group)
            or self._entries_for("*", key.group)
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
        return objects.cipher in [cipher for cipher, _ in self.ciphers_for(objects.sample)]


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
    except (yaml.YAMLError, msgspec.ValidationError, ValueError, TypeError):
        return None
    return configuration if configuration.resources else None


def visible_words(stored: Iterable[StoredObjects]) -> list[str]:
    """Return the words of an EncryptionConfiguration that are needed to check these objects. They contain no secret."""
    words = set(_WORD.findall(_SCHEMA_WORDS))
    for objects in stored:
        words.update(_WORD.findall(objects.resource))
        if objects.cipher:
            words.update(_WORD.findall(objects.cipher.key))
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
    key = describe_cipher(cipher)
    if not path:
        return DecryptionProblem(
            f"{counted} need {key}, but the API server has no --encryption-provider-config",
            f"set --encryption-provider-config to a file with {key}",
        )
    return DecryptionProblem(
        f"{counted} need {key}, which {path} does not list for them", f"add {key} to {path}, after the current key"
    )


def wrong_secret(objects: StoredObjects, path: str, error: str = "") -> DecryptionProblem:
    """Return the problem of a key that has the right name and does not decrypt. `error` is the API server's."""
    cipher = objects.cipher or Cipher("identity")
    key = describe_cipher(cipher)
    text = f"{key} in {path} does not decrypt {objects.resource}" + (f" ({error})" if error else "")
    if cipher.provider == "kms":
        return DecryptionProblem(text, f'check that the plugin for "{cipher.key}" is running and still has the old key')
    return DecryptionProblem(
        text, f'back up {path}, which the current data needs, then put the old secret of "{cipher.key}" back'
    )


def describe_cipher(cipher: Cipher) -> str:
    """Return a phrase such as `the aescbc key "k1"`."""
    name = cipher.key if cipher.key.isprintable() else cipher.key.encode("unicode_escape").decode()
    if cipher.provider == "kms":
        return f'the KMS {cipher.version} provider "{name}"'
    return f'the {cipher.provider} key "{name}"'


def summarize(problems: Mapping[str, Sequence[DecryptionProblem]]) -> tuple[list[str], list[str]]:
    """Return the lines of a message and of its remedy. Nodes with the same problem share a line."""
    nodes: dict[DecryptionProblem, list[str]] = {}
    for node, of_node in problems.items():
        for problem in of_node:
            nodes.setdefault(problem, []).append(node)
    texts = [f"{', '.join(affected)}: {problem.text}" for problem, affected in nodes.items()]
    return texts, [f"on {', '.join(affected)}: {problem.remedy}" for problem, affected in nodes.items()]
