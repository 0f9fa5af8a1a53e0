"""Read an object, or the objects of a namespace, from a snapshot: `etcd extract`."""

from __future__ import annotations

import difflib
import json
import re
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass, field
from typing import Any

from orchestrator import suggest
from orchestrator.cluster.connection import Connection
from orchestrator.cluster.facts.sections import sections
from orchestrator.errors import BackupError, BadUsage, FactUnreadable
from orchestrator.kube.manifests import applicable, created_again, in_order
from orchestrator.maintenance.backups.drill import temporary_server as server
from orchestrator.maintenance.backups.drill.results import KEYS, check_decryption, check_programs, describe_failure
from orchestrator.maintenance.backups.repository import Repository, VerifiedSnapshot, open_verified
from orchestrator.maintenance.snapshot_format.contents import ROOT, Key, parse_key
from orchestrator.maintenance.snapshot_format.snapshot import entries
from orchestrator.shell import script
from orchestrator.spelling import did_you_mean
from orchestrator.text import names

NAMESPACES = f"{ROOT}namespaces/".encode()

_GET_OBJECT = script(__file__, "get_object.sh")
#: Gets all objects in a namespace except events and leases. kubectl prints the kinds that it can read, and errors for
#: others. Source: kubectl 1.36, `pkg/cmd/get`, printGeneric.
_GET_NAMESPACE = script(__file__, "get_namespace.sh")


def extract(
    app: Connection,
    repository: Repository,
    name: str,
    wanted: ObjectRef,
    location: server.ServerLocation,
    say: Callable[[str], None],
    *,
    whole: bool = False,
) -> Extracted:
    """Read one object from a snapshot, or all objects in a namespace that no controller recreates.

    With `whole`, the fields that the server wrote are kept.
    """
    say("reading the snapshot")
    with open_verified(repository, name) as copy:
        # Start no server for an object that cannot exist.
        if not wanted.name:
            _check_namespace(copy, wanted.namespace)
        elif not (similar := _find_similar(copy, wanted)).exists:
            raise _not_found(copy, wanted, similar)
        location = server.resolve_location(app, location, copy, say)
        say(f"starting a temporary API server on {location.where}")
        job = _GET_OBJECT if wanted.name else _GET_NAMESPACE
        words = (wanted.kind, wanted.namespace or NO_NAMESPACE, *([wanted.name] if wanted.name else []))
        answer = server.run_on_temporary_server(
            location.connect(app), copy, location, job, words, server.definitions(copy)
        )
        if not wanted.name:
            found = parse_namespace(answer, wanted, location.where)
            return found if whole else _clean_namespace(found)
        stored = parse_object(answer, wanted, location.where)
        if isinstance(stored, ObjectRef):
            raise _not_found(copy, stored, _find_similar(copy, stored))
    if whole:
        return Extracted((stored,))
    clean = applicable(stored)
    return Extracted((clean.manifest,), clean.notes)


def _clean_namespace(found: Extracted) -> Extracted:
    kept = [stored for stored in found.manifests if not created_again(stored)]
    clean = [(stored, applicable(stored)) for stored in in_order(kept)]
    notes = [f"{stored['kind']} {stored['metadata']['name']}: {note}" for stored, made in clean for note in made.notes]
    return Extracted(tuple(made.manifest for _, made in clean), (*notes, *found.notes))


def _check_namespace(copy: VerifiedSnapshot, namespace: str) -> None:
    known = {parse_key(entry.key).name for entry in entries(copy.path, trailer=copy.trailer, prefix=NAMESPACES)}
    if namespace not in known:
        hint = did_you_mean(namespace, known, otherwise=f"its namespaces are {names(sorted(known), 20)}")
        raise BadUsage(f"{copy.where} has no namespace {namespace!r}", remedy=hint)


def _find_similar(copy: VerifiedSnapshot, wanted: ObjectRef) -> SimilarObjects:
    return find_similar((parse_key(entry.key) for entry in entries(copy.path, trailer=copy.trailer)), wanted)


def _not_found(copy: VerifiedSnapshot, wanted: ObjectRef, similar: SimilarObjects) -> BadUsage:
    snapshot = copy.stored.record.name if copy.stored else copy.location
    return BadUsage(
        f"{copy.where} has no {wanted.text}; {similar.text}",
        remedy=f"to count its objects by kind: {suggest.orchestrator('etcd verify', snapshot, '--deep')}",
    )


# ---- objects and answers --------------------------------------------------------------------------------------

#: The number of similar objects in an error.
_MAX_SUGGESTIONS = 5
#: The number of names that are compared with a misspelled name.
_COMPARED = 20_000
_KIND = re.compile(r"[A-Za-z][A-Za-z0-9.-]{0,316}")
_NAME = re.compile(r"[^/%\s,]{1,253}")
_NOT_FOUND = re.compile(r'\(NotFound\): (\S+) "([^"]*)" not found')
_NO_KIND = re.compile(r"the server doesn't have a resource type")
#: The script's argument for an object without a namespace. No namespace has this name (RFC 1123 labels).
NO_NAMESPACE = "-"


@dataclass(frozen=True, slots=True)
class ObjectRef:
    kind: str  # a kind as kubectl accepts it: `deployment`, `deploy`, `deployments.apps`, `widgets.example.com`
    namespace: str  # "" for kinds without namespaces
    name: str  # "" for all objects of the namespace, of this kind if there is one

    @property
    def text(self) -> str:
        return f"{self.kind} {self.namespace}{'/' if self.namespace else ''}{self.name}"


def parse_reference(kind: str, path: str, namespace: str = "") -> ObjectRef:
    """Parse a kind and `NAMESPACE/NAME` or `NAME`."""
    if namespace and not path:
        if not _NAME.fullmatch(namespace) or (kind and not _KIND.fullmatch(kind)):
            raise BadUsage(f"invalid --namespace={namespace} {kind}", remedy="pass a valid namespace name")
        return ObjectRef(kind, namespace, "")
    if namespace and "/" in path:
        raise BadUsage(f"--namespace={namespace} and {path} both specify a namespace", remedy="use only one of them")
    within, slash, name = (f"{namespace}/{path}" if namespace else path).rpartition("/")
    if not _KIND.fullmatch(kind) or not _NAME.fullmatch(name) or bool(slash) != bool(_NAME.fullmatch(within)):
        raise BadUsage(
            f"invalid object {f'{kind} {path}'!r}",
            remedy="pass KIND NAMESPACE/NAME, such as `deployment shop/web`, or KIND NAME if cluster-scoped",
        )
    return ObjectRef(kind, within, name)


@dataclass(frozen=True, slots=True)
class SimilarObjects:
    """The objects in a snapshot that are similar to a reference."""

    exists: bool  # the snapshot has an object of this namespace and name, of any kind
    same: tuple[str, ...]  # objects of the same name elsewhere, such as `Deployment shop/web`
    near: tuple[str, ...]  # objects of the same kind and namespace with nearly the same name

    @property
    def text(self) -> str:
        if self.same or self.near:
            return f"similar objects: {', '.join(dict.fromkeys((*self.near, *self.same)))}"
        return "no similar names found"


def find_similar(keys: Iterable[Key], wanted: ObjectRef) -> SimilarObjects:
    """Find objects that are similar to a reference: of the same kind, unless the keys do not have this kind."""
    exists = False
    same: dict[bool, list[str]] = {True: [], False: []}
    others: dict[bool, dict[str, str]] = {True: {}, False: {}}
    for key in keys:
        same_kind = has_kind(key, wanted.kind)
        text = ObjectRef(key.kind, key.namespace, key.name).text
        if key.name == wanted.name:
            exists = exists or key.namespace == wanted.namespace
            if len(same[same_kind]) < _MAX_SUGGESTIONS:
                same[same_kind].append(text)
        elif key.namespace == wanted.namespace and len(others[same_kind]) < _COMPARED:
            others[same_kind].setdefault(key.name, text)
    known = bool(same[True] or others[True])
    close = difflib.get_close_matches(wanted.name, others[known], _MAX_SUGGESTIONS)
    return SimilarObjects(exists, tuple(same[known] or same[False]), tuple(others[known][name] for name in close))


def has_kind(key: Key, kind: str) -> bool:
    """Whether an object has this kind. Short names such as `deploy` are not known."""
    first, _, rest = kind.lower().partition(".")
    known = {key.kind.lower(), key.resource, key.kind.lower().partition(".")[0]}
    return first in known and (not rest or rest == key.group or rest.partition(".")[2] == key.group)


def parse_object(answer: str, wanted: ObjectRef, where: str) -> dict[str, Any] | ObjectRef:
    """Parse the output of `get_object.sh`: the object, or a reference with the server's name of the missing kind."""
    parts = sections(answer)
    check_programs(parts, where)
    check_decryption(parts, where)
    if "object" in parts:
        return _decode(parts["object"][0].text, wanted)
    if "failed" in parts:
        raise BackupError(
            f"on {where}: {describe_failure(parts['failed'][0])}",
            remedy=f"check that the snapshot can be restored: {suggest.orchestrator('etcd drill SNAPSHOT')}",
        )
    if "said" not in parts:
        raise BackupError(f"on {where}: the API server did not finish", remedy="try again")
    error = " ".join(parts["said"][0].text.split())
    if absent := _NOT_FOUND.search(error):
        resource, name = absent.groups()
        no_namespace = resource == "namespaces" and name != wanted.name
        return ObjectRef(wanted.kind if no_namespace else resource, wanted.namespace, wanted.name)
    if _NO_KIND.search(error):
        kinds, kind = [line.split()[0] for line in parts["served"][0].text.splitlines()], wanted.kind.lower()
        close = [k for k in kinds if k.startswith(kind)][:_MAX_SUGGESTIONS] or difflib.get_close_matches(
            kind, kinds, _MAX_SUGGESTIONS
        )
        all_kinds = f"to list all kinds: {suggest.orchestrator('etcd verify SNAPSHOT --deep')}"
        raise BadUsage(
            f"the snapshot has no kind {wanted.kind!r}",
            remedy=f"use one of: {', '.join(close)}" if close else all_kinds,
        )
    raise BackupError(
        f"cannot read {wanted.text} on {where}: {error[-300:]}",
        remedy=f"if the object is encrypted at rest with keys that this host lacks, {KEYS}",
    )


@dataclass(frozen=True, slots=True)
class Extracted:
    """Objects, and notes for the person who applies them."""

    manifests: tuple[Mapping[str, Any], ...]
    notes: tuple[str, ...] = ()
    unread: str = ""  # kubectl's errors about objects of a namespace that it could not read
    resources: Mapping[tuple[str, str], str] = field(default_factory=dict)  # apiVersion and kind -> `deployments`


def parse_namespace(answer: str, wanted: ObjectRef, where: str) -> Extracted:
    parts = sections(answer)
    if "objects" not in parts or not parts["objects"][0].text.strip():
        parse_object(answer, wanted, where)  # raises the error
    error = " ".join(parts["said"][0].text.split())
    try:
        items = json.loads(parts["objects"][0].text)["items"]
        namespace = [json.loads(section.text) for section in parts.get("namespace", ()) if not wanted.kind]
    except (ValueError, KeyError, TypeError) as err:
        raise FactUnreadable(f"cannot read namespace {wanted.namespace}: {err}", remedy="try again") from err
    served = [line.split() for line in parts["served"][0].text.splitlines()]
    resources = {(line[-3], line[-1]): line[0] for line in served if len(line) >= 4}
    notes = (f"some objects could not be read: {error[:300]}",) if error else ()
    return Extracted((*namespace, *items), notes, error[:300], resources)


def _decode(text: str, wanted: ObjectRef) -> dict[str, Any]:
    try:
        stored = json.loads(text)
        namespace, name = stored["metadata"].get("namespace", ""), stored["metadata"]["name"]
    except (ValueError, KeyError, TypeError, AttributeError) as err:
        raise FactUnreadable(f"cannot read {wanted.text}: {err}", remedy="try again") from err
    if namespace != wanted.namespace:
        raise BadUsage(f"{stored['kind']} {name} is cluster-scoped", remedy=f"omit the namespace: {wanted.kind} {name}")
    return dict(stored)
