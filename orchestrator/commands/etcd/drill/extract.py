"""Read an object, or the objects of a namespace, from a snapshot: `etcd extract`.

The scripts run kubectl against a temporary API server. Besides the objects, they print the sections `said` (kubectl's
errors) and `served` (the output of `kubectl api-resources`).
"""

from __future__ import annotations

import difflib
import json
import re
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass, field, replace
from typing import Any

from orchestrator.cluster.connection import Connection
from orchestrator.cluster.facts.sections import Sections, sections
from orchestrator.errors import BackupError, BadUsage, FactUnreadable
from orchestrator.kube.finished import has_finished
from orchestrator.kube.manifests import (
    belongs_to_pod_or_node,
    in_order,
    is_derived_by_operator,
    is_recreated_by_kubernetes,
    prepare_for_apply,
)
from orchestrator.maintenance.backups.drill import temporary_server as server
from orchestrator.maintenance.backups.drill.results import (
    ENCRYPTION_HINT,
    check_decryption,
    describe_failure,
    require_binaries,
)
from orchestrator.maintenance.backups.format.contents import Key, object_keys
from orchestrator.maintenance.backups.repository import Repository, VerifiedSnapshot, open_verified
from orchestrator.messages import suggest
from orchestrator.messages.spelling import did_you_mean
from orchestrator.messages.text import names
from orchestrator.shell import script

_GET_OBJECT = script(__file__, "get_object.sh")
#: Gets all objects in a namespace except events and leases. kubectl prints the kinds that it can read, and errors for
#: others. Source: kubectl 1.36, `pkg/cmd/get`, printGeneric.
_GET_NAMESPACE = script(__file__, "get_namespace.sh")
#: The number of similar objects in an error.
_MAX_SUGGESTIONS = 5
#: The number of names that are compared with a misspelled name.
_MAX_COMPARED_NAMES = 20_000
_MAX_ERROR_LENGTH = 300
_KIND = re.compile(r"[A-Za-z][A-Za-z0-9.-]{0,316}")
_NAME = re.compile(r"[^/%\s,]{1,253}")
_QUALIFIED_NAME = re.compile(rf"((?P<namespace>{_NAME.pattern})/)?(?P<name>{_NAME.pattern})")
#: Captures the resource and the name in `Error from server (NotFound): deployments.apps "web" not found`.
_NOT_FOUND = re.compile(r'\(NotFound\): (\S+) "([^"]*)" not found')
_NO_KIND = re.compile(r"the server doesn't have a resource type")
#: The script's argument for an object without a namespace. No namespace has this name (RFC 1123 labels).
NO_NAMESPACE = "-"


@dataclass(frozen=True, slots=True)
class Selection:
    """One object, or the objects of a namespace."""

    kind: str  # a kind as kubectl accepts it: `deployment`, `deploy`, `deployments.apps`, `widgets.example.com`
    namespace: str  # "" for kinds without namespaces
    name: str  # "" for all objects of the namespace, of this kind if there is one

    @property
    def text(self) -> str:
        return f"{self.kind} {self.namespace}{'/' if self.namespace else ''}{self.name}"


@dataclass(frozen=True, slots=True)
class NotFound:
    """The API server's answer for a missing object."""

    kind: str  # as the server spells it, if it does: `deployments.apps` for `deploy`


@dataclass(frozen=True, slots=True)
class Extracted:
    """Objects, and notes for the person who applies them."""

    manifests: tuple[Mapping[str, Any], ...]
    notes: tuple[str, ...] = ()
    why_incomplete: str = ""  # kubectl's errors about objects of a namespace that it could not read
    resources: Mapping[tuple[str, str], str] = field(default_factory=dict)  # apiVersion and kind -> `deployments`


def extract(
    app: Connection,
    repository: Repository,
    snapshot_name: str,
    wanted: Selection,
    location: server.ServerLocation,
    say: Callable[[str], None],
    *,
    keep_server_fields: bool = False,
) -> Extracted:
    """Read one object from a snapshot, or all objects in a namespace that no controller recreates.

    With `keep_server_fields`, the fields that the server wrote are kept.
    """
    say("reading the snapshot")
    with open_verified(repository, snapshot_name) as verified:
        # Check the keys first, so that no server starts for something that cannot exist.
        if wanted.name:
            _check_name(verified, wanted)
        else:
            _check_namespace(verified, wanted.namespace)

        location = server.resolve_location(app, location, verified, say)
        say(f"starting a temporary API server on {location.where}")
        if wanted.name:
            stored = _get_object(app, verified, wanted, location)
            return Extracted((stored,)) if keep_server_fields else _clean_object(stored)
        extracted = _get_namespace(app, verified, wanted, location)
        return extracted if keep_server_fields else clean_namespace(extracted)


def _get_object(
    app: Connection, verified: VerifiedSnapshot, wanted: Selection, location: server.ServerLocation
) -> dict[str, Any]:
    arguments = [wanted.kind, wanted.namespace or NO_NAMESPACE, wanted.name]
    host = location.connect(app)
    output = server.run_on_temporary_server(
        host, verified, location, _GET_OBJECT, arguments, server.server_input(verified)
    )
    stored = parse_object(output, wanted, location.where)
    if isinstance(stored, NotFound):
        missing = replace(wanted, kind=stored.kind)
        raise _not_found_error(verified, missing, _search_snapshot(verified, missing))
    return stored


def _get_namespace(
    app: Connection, verified: VerifiedSnapshot, wanted: Selection, location: server.ServerLocation
) -> Extracted:
    arguments = [wanted.kind, wanted.namespace]
    host = location.connect(app)
    output = server.run_on_temporary_server(
        host, verified, location, _GET_NAMESPACE, arguments, server.server_input(verified)
    )
    return parse_namespace(output, wanted, location.where)


def _clean_object(stored: dict[str, Any]) -> Extracted:
    """Prepare an object for `kubectl apply`."""
    clean = prepare_for_apply(stored)
    return Extracted((clean.manifest,), clean.notes)


def clean_namespace(extracted: Extracted) -> Extracted:
    """Drop what controllers recreate and what would run again, and prepare the others for `kubectl apply`."""
    needed = [stored for stored in extracted.manifests if not is_recreated_by_kubernetes(stored)]
    manifests = []
    notes = []
    for stored in in_order(needed):
        name = f"{stored['kind']} {stored['metadata']['name']}"
        owners = stored["metadata"].get("ownerReferences") or ()
        if is_derived_by_operator(stored, owners) or belongs_to_pod_or_node(owners):
            notes.append(f"{name}: omitted, because its controller recreates it")
        elif has_finished(stored):
            notes.append(f"{name}: omitted, because it had finished, and would run again")
        else:
            clean = prepare_for_apply(stored)
            manifests.append(clean.manifest)
            notes += [f"{name}: {note}" for note in clean.notes]
    return Extracted(tuple(manifests), (*notes, *extracted.notes))


def _check_namespace(verified: VerifiedSnapshot, namespace: str) -> None:
    known = {key.name for key in object_keys(verified.path, "namespaces/", has_checksum=verified.has_checksum)}
    if namespace not in known:
        hint = did_you_mean(namespace, known, otherwise=f"its namespaces are {names(sorted(known), 20)}")
        raise BadUsage(f"{verified.where} has no namespace {namespace!r}", remedy=hint)


def _check_name(verified: VerifiedSnapshot, wanted: Selection) -> None:
    """Refuse a name that no object has. The kind is left to the API server, which knows short names."""
    search = _search_snapshot(verified, wanted)
    if not search.name_found:
        raise _not_found_error(verified, wanted, search)


def _search_snapshot(verified: VerifiedSnapshot, wanted: Selection) -> NameSearch:
    return find_similar(object_keys(verified.path, has_checksum=verified.has_checksum), wanted)


def _not_found_error(verified: VerifiedSnapshot, wanted: Selection, search: NameSearch) -> BadUsage:
    snapshot = verified.stored.record.name if verified.stored else verified.location
    return BadUsage(
        f"{verified.where} has no {wanted.text}; {search.text}",
        remedy=f"to count its objects by kind: {suggest.orchestrator('etcd verify', snapshot, '--deep')}",
    )


# ---- arguments ------------------------------------------------------------------------------------------------


def parse_selection(kind: str, object_name: str, namespace: str = "") -> Selection:
    """Parse the arguments KIND and `[NAMESPACE/]NAME`, and `--namespace`."""
    if namespace and not object_name:
        has_invalid_kind = kind and not _KIND.fullmatch(kind)
        if has_invalid_kind or not _NAME.fullmatch(namespace):
            raise BadUsage(f"invalid --namespace={namespace} {kind}", remedy="pass a valid namespace name")
        return Selection(kind, namespace, name="")
    if namespace and "/" in object_name:
        raise BadUsage(
            f"--namespace={namespace} and {object_name} both specify a namespace", remedy="use only one of them"
        )
    match = _QUALIFIED_NAME.fullmatch(f"{namespace}/{object_name}" if namespace else object_name)
    if not match or not _KIND.fullmatch(kind):
        typed = f"{kind} {object_name}"
        raise BadUsage(
            f"invalid object {typed!r}",
            remedy="pass KIND NAMESPACE/NAME, such as `deployment shop/web`, or KIND NAME if cluster-scoped",
        )
    return Selection(kind, match["namespace"] or "", match["name"])


# ---- suggestions for a misspelled name --------------------------------------------------------------------------


@dataclass(frozen=True, slots=True)
class NameSearch:
    """The result of looking for an object's name in a snapshot."""

    name_found: bool  # the snapshot has an object of this namespace and name, of any kind
    same_name: tuple[str, ...]  # objects of the same name elsewhere, such as `Deployment shop/web`
    similar_name: tuple[str, ...]  # objects of the same kind and namespace with nearly the same name

    @property
    def text(self) -> str:
        if self.same_name or self.similar_name:
            return f"similar objects: {', '.join(dict.fromkeys((*self.similar_name, *self.same_name)))}"
        return "no similar names found"


@dataclass(slots=True)
class _CandidateCollector:
    """Collects the objects that the user may have meant, while the snapshot's keys are read."""

    wanted: Selection
    name_found: bool = False  # one has the wanted namespace and name
    same_name: list[str] = field(default_factory=list)  # descriptions such as `Deployment shop/web`
    description_by_name: dict[str, str] = field(default_factory=dict)  # the other objects in the wanted namespace

    def consider(self, key: Key) -> None:
        in_namespace = key.namespace == self.wanted.namespace
        if key.name == self.wanted.name:
            if in_namespace:
                self.name_found = True
            if len(self.same_name) < _MAX_SUGGESTIONS:
                self.same_name.append(_describe(key))
        elif in_namespace and len(self.description_by_name) < _MAX_COMPARED_NAMES:
            self.description_by_name.setdefault(key.name, _describe(key))

    def is_empty(self) -> bool:
        return not self.same_name and not self.description_by_name

    def close_matches(self) -> tuple[str, ...]:
        close_names = difflib.get_close_matches(self.wanted.name, self.description_by_name, _MAX_SUGGESTIONS)
        return tuple(self.description_by_name[name] for name in close_names)


def _describe(key: Key) -> str:
    return Selection(key.kind, key.namespace, key.name).text


def find_similar(keys: Iterable[Key], wanted: Selection) -> NameSearch:
    """Find the objects that the user may have meant, preferably of the wanted kind."""
    same_kind = _CandidateCollector(wanted)
    other_kinds = _CandidateCollector(wanted)
    for key in keys:
        candidates = same_kind if has_kind(key, wanted.kind) else other_kinds
        candidates.consider(key)
    # A short name such as `deploy` matches no key, so fall back to all other kinds.
    best_candidates = other_kinds if same_kind.is_empty() else same_kind
    return NameSearch(
        name_found=same_kind.name_found or other_kinds.name_found,
        same_name=tuple(same_kind.same_name or other_kinds.same_name),
        similar_name=best_candidates.close_matches(),
    )


def has_kind(key: Key, kind: str) -> bool:
    """Whether an object has a kind such as `Deployment`, `deployments.apps` or `deployments.v1.apps`.

    Short names such as `deploy` are not known.
    """
    name, _, qualifier = kind.lower().partition(".")
    key_kind_without_group = key.kind.lower().partition(".")[0]
    if name not in (key_kind_without_group, key.resource):
        return False
    if not qualifier or qualifier == key.group:
        return True
    _version, _, group_without_version = qualifier.partition(".")
    return group_without_version == key.group


def _unknown_kind_error(kind: str, api_resources: str) -> BadUsage:
    """Return the error for a kind that is not served, with suggestions from the output of `kubectl api-resources`."""
    resources = [line.split()[0] for line in api_resources.splitlines()]
    similar = [resource for resource in resources if resource.startswith(kind.lower())]
    if not similar:
        similar = difflib.get_close_matches(kind.lower(), resources, _MAX_SUGGESTIONS)
    if similar:
        remedy = f"use one of: {', '.join(similar[:_MAX_SUGGESTIONS])}"
    else:
        remedy = f"to list all kinds: {suggest.orchestrator('etcd verify SNAPSHOT --deep')}"
    return BadUsage(f"the snapshot has no kind {kind!r}", remedy=remedy)


# ---- the output of the scripts ----------------------------------------------------------------------------------


def parse_object(output: str, wanted: Selection, where: str) -> dict[str, Any] | NotFound:
    """Parse the output of `get_object.sh` into the object's manifest."""
    parts = sections(output)
    _check_binaries_and_decryption(parts, where)
    if "object" in parts:
        return _decode_and_check_scope(parts["object"][0].text, wanted)
    _check_script_finished(parts, where)
    if not_found := _parse_not_found(parts, wanted):
        return not_found
    raise _kubectl_failure(parts, wanted, where)


def _check_binaries_and_decryption(parts: Sections, where: str) -> None:
    require_binaries(parts, where)
    check_decryption(parts, where)


def _kubectl_error(parts: Sections) -> str:
    """Return kubectl's stderr on one line, without warnings such as `Warning: v1 Endpoints is deprecated`."""
    lines = [line for line in parts["said"][0].text.splitlines() if not line.startswith("Warning: ")]
    return " ".join(word for line in lines for word in line.split())


def _check_script_finished(parts: Sections, where: str) -> None:
    if "failed" in parts:
        raise BackupError(
            f"on {where}: {describe_failure(parts['failed'][0])}",
            remedy=f"check that the snapshot can be restored: {suggest.orchestrator('etcd drill SNAPSHOT')}",
        )
    if "said" not in parts:
        raise BackupError(f"on {where}: the API server did not finish", remedy="try again")


def _parse_not_found(parts: Sections, wanted: Selection) -> NotFound | None:
    match = _NOT_FOUND.search(_kubectl_error(parts))
    if match is None:
        return None
    resource, name = match.groups()
    # If the object's whole namespace is missing, the error names that namespace instead of the object.
    namespace_is_missing = resource == "namespaces" and name != wanted.name
    return NotFound(wanted.kind if namespace_is_missing else resource)


def _kubectl_failure(parts: Sections, wanted: Selection, where: str) -> BadUsage | BackupError:
    """Return the exception for any error of kubectl other than NotFound."""
    error = _kubectl_error(parts)
    if _NO_KIND.search(error):
        return _unknown_kind_error(wanted.kind, parts["served"][0].text)
    return BackupError(
        f"cannot read {wanted.text} on {where}: {error[-_MAX_ERROR_LENGTH:]}",
        remedy=f"if the object is encrypted at rest with keys that this host lacks, {ENCRYPTION_HINT}",
    )


def parse_namespace(output: str, wanted: Selection, where: str) -> Extracted:
    """Parse the output of `get_namespace.sh`. A list that is malformed or NotFound raises FactUnreadable."""
    parts = sections(output)
    has_list = "objects" in parts and bool(parts["objects"][0].text.strip())
    if not has_list:
        _check_binaries_and_decryption(parts, where)
        _check_script_finished(parts, where)
        if _parse_not_found(parts, wanted) is None:
            raise _kubectl_failure(parts, wanted, where)
    manifests = _decode_namespace(parts, wanted)  # raises if the list is missing or malformed
    error = _kubectl_error(parts)[:_MAX_ERROR_LENGTH]
    return Extracted(
        manifests=manifests,
        notes=(f"some objects could not be read: {error}",) if error else (),
        why_incomplete=error,
        resources=_parse_api_resources(parts["served"][0].text),
    )


def _decode_namespace(parts: Sections, wanted: Selection) -> tuple[Mapping[str, Any], ...]:
    """Return the objects. The Namespace itself comes first, unless only one kind is wanted."""
    namespace_sections = [] if wanted.kind else parts.get("namespace", [])
    try:
        items = json.loads(parts["objects"][0].text)["items"]
        namespace = [json.loads(section.text) for section in namespace_sections]
    except (ValueError, KeyError, TypeError) as err:
        raise FactUnreadable(f"cannot read namespace {wanted.namespace}: {err}", remedy="try again") from err
    return (*namespace, *items)


def _parse_api_resources(text: str) -> dict[tuple[str, str], str]:
    resources = {}
    for line in text.splitlines():
        fields = line.split()
        if len(fields) >= 4:
            resource, *_short_names, api_version, _namespaced, kind = fields
            resources[api_version, kind] = resource
    return resources


def _decode_and_check_scope(text: str, wanted: Selection) -> dict[str, Any]:
    """Return the manifest. Refuse it if the user gave a namespace for a cluster-scoped kind, which kubectl ignores."""
    try:
        stored = json.loads(text)
        namespace = stored["metadata"].get("namespace", "")
        name = stored["metadata"]["name"]
    except (ValueError, KeyError, TypeError, AttributeError) as err:
        raise FactUnreadable(f"cannot read {wanted.text}: {err}", remedy="try again") from err
    if namespace != wanted.namespace:
        raise BadUsage(f"{stored['kind']} {name} is cluster-scoped", remedy=f"omit the namespace: {wanted.kind} {name}")
    return dict(stored)
