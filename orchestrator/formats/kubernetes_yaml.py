"""Read YAML and JSON as kubectl, kubeadm and the kubelet do.

Source: kubectl 1.36: `util/yaml/decoder.go` of apimachinery tries JSON first, sigs.k8s.io/yaml 1.6 converts YAML,
and `resolve.go` of go.yaml.in/yaml/v2 gives values their types: those of YAML 1.1, but with Go's numbers.
"""

from __future__ import annotations

import base64
import json
import math
import re
from collections.abc import Collection, Iterable, Iterator
from functools import partial
from itertools import takewhile
from typing import Any

import yaml

from orchestrator.formats.yaml_loader import SAFE_LOADER

#: The unquoted values that YAML 1.1 reads as booleans or null.
_KEYWORDS: dict[str, bool | None] = {
    **dict.fromkeys(("y", "Y", "yes", "Yes", "YES", "true", "True", "TRUE", "on", "On", "ON"), True),
    **dict.fromkeys(("n", "N", "no", "No", "NO", "false", "False", "FALSE", "off", "Off", "OFF"), False),
    **dict.fromkeys(("null", "Null", "NULL", "", "~"), None),
}
_MIN_INT64 = -(2**63)
_MAX_INT64 = 2**63 - 1
_MAX_UINT64 = 2**64 - 1
#: Binary, octal, hexadecimal or decimal.
_INTEGER = re.compile(r"[-+]?(?:0[bB][01]+|0[oO]?[0-7]+|0[xX][0-9a-fA-F]+|0|[1-9][0-9]*)")
_OCTAL = re.compile(r"[-+]?0[0-7]+")
_FLOAT = re.compile(r"[-+]?(?:\.[0-9]+|[0-9]+(?:\.[0-9]*)?)(?:[eE][-+]?[0-9]+)?")
_INFINITY_OR_NAN = re.compile(r"[-+]?\.(?:inf|Inf|INF)|\.(?:nan|NaN|NAN)")
_NON_SPACE = re.compile(r"\S")
_TAG_PREFIX = "tag:yaml.org,2002:"
#: The tag that `_Composer` gives to unquoted scalars.
_UNTAGGED = ""
_NULL_OR_MERGE_KEY = ("", "~", "null", "<<")
#: Marks a node that is still being converted, to detect cycles.
_IN_PROGRESS = object()
#: An object with a quoted key, possibly in an array.
_JSON_START = re.compile(r'\s*(?:\[\s*)?\{\s*"')

#: The limit for nested mappings and sequences.
MAX_DEPTH = 200
TOO_DEEP = f"the data is nested more than {MAX_DEPTH} levels deep"
#: The limit for the values that YAML aliases add to a file.
_MAX_ALIASED_VALUES = 5_000_000
#: Shorter texts cannot nest deeply enough to overflow the stack of libyaml.
_SAFE_TEXT_LENGTH = 5_000


def read_documents(text: str, *, text_fields: Collection[str] = (), split_appended: bool = False) -> list[Any]:
    """Read the documents of a text, without empty ones. Raise yaml.YAMLError or ValueError if kubectl would fail.

    Two options accept YAML that kubectl would reject or misread. In `text_fields`, unquoted values keep their text, so
    `1.10` does not become 1.1. With `split_appended`, a repeated top-level key starts a new document, as in a file
    built with `kubectl get -o yaml >> FILE`.
    """
    read_as_yaml = partial(_yaml_documents, text, text_fields, split_appended=split_appended)
    if not text.lstrip().startswith(("{", "[")):
        return read_as_yaml()
    try:
        return list(_json_documents(text))
    except json.JSONDecodeError as err:
        json_error = err

    # The text may be YAML, as in `{kind: Pod}`. If it is neither, report the error of the format that it resembles.
    looks_like_json = _JSON_START.match(text)
    if not looks_like_json:
        return read_as_yaml()
    if _is_truncated(json_error):  # an unclosed bracket or string is not valid YAML either
        raise json.JSONDecodeError("the JSON is truncated", text, json_error.pos)
    try:
        return read_as_yaml()
    except yaml.YAMLError as err:
        raise json.JSONDecodeError(f"invalid JSON: {json_error.msg}", text, json_error.pos) from err


def read_first_yaml_document(text: str) -> Any:
    """Read the first document, and ignore the rest. None if it is empty. Raise like `read_documents`."""
    events = yaml.parse(text, Loader=_Composer)
    _check_limits(takewhile(lambda event: not isinstance(event, yaml.DocumentEndEvent), events))
    root = next(yaml.compose_all(text, Loader=_Composer), None)
    return None if root is None else _convert(root, cache={})


def _is_truncated(error: json.JSONDecodeError) -> bool:
    return error.msg.startswith("Unterminated string") or not _NON_SPACE.search(error.doc, error.pos)


def _yaml_documents(text: str, text_fields: Collection[str], *, split_appended: bool) -> list[Any]:
    # The check parses the text a second time, so skip it where no limit can matter.
    may_have_anchors = "&" in text
    if len(text) > _SAFE_TEXT_LENGTH or may_have_anchors:
        _check_limits(yaml.parse(text, Loader=_Composer))
    documents = []
    for root in yaml.compose_all(text, Loader=_Composer):
        if text_fields:
            _tag_fields_as_strings(root, text_fields, seen=set())
        nodes = _split_at_repeated_keys(root) if split_appended else [root]
        documents += [_convert(node, cache={}) for node in nodes]
    return [document for document in documents if document is not None]


def _check_limits(events: Iterable[yaml.Event]) -> None:
    """Refuse deep nesting, which crashes the recursive composer of libyaml, and aliases that multiply the data."""
    open_collections: list[tuple[str | None, int]] = []  # the anchor of each, and the number of values before it
    size_by_anchor: dict[str | None, int] = {}  # the number of values that an alias of it adds
    value_count = 0
    aliased_count = 0
    for event in events:
        if isinstance(event, yaml.CollectionStartEvent):
            open_collections.append((event.anchor, value_count))
            if len(open_collections) > MAX_DEPTH:
                raise ValueError(TOO_DEEP)
        elif isinstance(event, yaml.CollectionEndEvent):
            anchor, count_at_start = open_collections.pop()
            size_by_anchor[anchor] = value_count - count_at_start
        elif isinstance(event, yaml.AliasEvent):
            alias_size = size_by_anchor.get(event.anchor, 0)
            value_count += alias_size
            aliased_count += alias_size
            if aliased_count > _MAX_ALIASED_VALUES:
                raise ValueError(f"YAML aliases expand to more than {_MAX_ALIASED_VALUES:,} values")
        value_count += 1


def _tag_fields_as_strings(node: yaml.Node, fields: Collection[str], seen: set[int]) -> None:
    """Find these fields at any depth, and tag their values as strings."""
    if isinstance(node, yaml.ScalarNode) or id(node) in seen:
        return
    seen.add(id(node))
    if isinstance(node, yaml.SequenceNode):
        for item in node.value:
            _tag_fields_as_strings(item, fields, seen)
        return
    for key, value in node.value:
        if isinstance(key, yaml.ScalarNode) and key.value in fields:
            _tag_as_strings(value)
        _tag_fields_as_strings(value, fields, seen)


def _tag_as_strings(value: yaml.Node) -> None:
    """Tag a scalar, the items of a sequence, or the keys and values of a mapping, such as labels."""
    for part in _children_or_scalar(value):
        if part.tag == _UNTAGGED and part.value not in _NULL_OR_MERGE_KEY:
            part.tag = f"{_TAG_PREFIX}str"


def _children_or_scalar(node: yaml.Node) -> list[yaml.Node]:
    if isinstance(node, yaml.MappingNode):
        return [part for pair in node.value for part in pair]
    return list(node.value) if isinstance(node, yaml.SequenceNode) else [node]


def _split_at_repeated_keys(root: yaml.Node) -> list[yaml.Node]:
    if not isinstance(root, yaml.MappingNode):
        return [root]
    documents: list[dict[str, tuple[yaml.Node, yaml.Node]]] = [{}]
    for key, value in root.value:
        if _key(key) in documents[-1]:
            documents.append({})
        documents[-1][_key(key)] = key, value
    return [yaml.MappingNode(root.tag, list(pairs.values())) for pairs in documents]


def _json_documents(text: str) -> Iterator[Any]:
    decoder = json.JSONDecoder(
        parse_int=lambda digits: _normalize_number(int(digits)), parse_float=lambda x: _normalize_number(float(x))
    )
    position = 0
    end = len(text.rstrip())
    while position < end:
        position = next(_NON_SPACE.finditer(text, position)).start()
        value, position = decoder.raw_decode(text, position)
        yield value


class _Composer(SAFE_LOADER):  # type: ignore[misc]
    """Builds the node tree, but leaves unquoted scalars untagged, so that `_scalar` can type them as Go does."""

    def resolve(self, kind: type[yaml.Node], value: Any, implicit: Any) -> str:
        if kind is yaml.ScalarNode:
            is_unquoted = implicit[0]
            return _UNTAGGED if is_unquoted else f"{_TAG_PREFIX}str"
        return str(super().resolve(kind, value, implicit))


def _convert(node: yaml.Node, cache: dict[int, Any]) -> Any:
    """Return a node as a JSON value. `cache` has the values by node ID, because aliases repeat nodes."""
    if isinstance(node, yaml.ScalarNode):
        return _scalar(node)
    if id(node) in cache:
        if cache[id(node)] is _IN_PROGRESS:
            raise _error_at(node, "an anchor contains itself")
        return cache[id(node)]
    cache[id(node)] = _IN_PROGRESS
    if isinstance(node, yaml.SequenceNode):
        value: Any = [_convert(item, cache) for item in node.value]
    else:
        value = {}
        for key, item in node.value:
            if key.value == "<<" and key.tag in (_UNTAGGED, f"{_TAG_PREFIX}merge"):
                value |= _merged_mappings(item, cache)
            else:
                value[_key(key)] = _convert(item, cache)
    cache[id(node)] = value
    return value


def _merged_mappings(node: yaml.Node, cache: dict[int, Any]) -> dict[str, Any]:
    """Return the fields that the merge key `<<` adds. If it lists several mappings, the first one wins."""
    mappings = node.value if isinstance(node, yaml.SequenceNode) else [node]
    merged: dict[str, Any] = {}
    for mapping in reversed(mappings):
        if not isinstance(mapping, yaml.MappingNode):
            raise _error_at(mapping, "`<<` needs a mapping")
        merged |= _convert(mapping, cache)
    return merged


def _scalar(node: yaml.ScalarNode) -> Any:
    text = str(node.value)
    kind = node.tag.removeprefix(_TAG_PREFIX)
    if kind == "binary":
        return base64.b64decode(text).decode()
    if kind not in (_UNTAGGED, "int", "float", "bool", "null"):
        return text
    if text in _KEYWORDS:
        return _KEYWORDS[text]
    if _INFINITY_OR_NAN.fullmatch(text):
        raise _error_at(node, f"{text} is not a valid JSON number: put it in quotes")
    number = _parse_number(text) if text[0] in "+-.0123456789" else None
    return text if number is None else _normalize_number(number)


def _parse_number(text: str) -> float | None:
    """Read a number as Go's strconv does; None if the text is not a number."""
    # go-yaml drops underscores, as in 1_000, only from values that start with a digit or a sign.
    plain = text if text[0] == "." else text.replace("_", "")
    if _INTEGER.fullmatch(plain):
        integer = int(plain, base=8 if _OCTAL.fullmatch(plain) else 0)  # base 0 follows the prefix
        if _MIN_INT64 <= integer <= _MAX_UINT64:
            return integer
    if _FLOAT.fullmatch(plain) and not math.isinf(float(plain)):
        return float(plain)
    return None


def _normalize_number(value: float) -> float:
    """Return a number as the API server reads its JSON: an int if it is whole and fits in int64, else a float."""
    fits = _MIN_INT64 <= value <= _MAX_INT64
    return int(value) if fits and value == int(value) else float(value)


def _key(node: yaml.Node) -> str:
    """Return a key as a string, as JSON requires."""
    value = _scalar(node) if isinstance(node, yaml.ScalarNode) else None
    if value is None:
        raise _error_at(node, "this cannot be a key: put it in quotes")
    return value if isinstance(value, str) else json.dumps(value)


def _error_at(node: yaml.Node, why: str) -> yaml.YAMLError:
    return yaml.MarkedYAMLError(problem=why, problem_mark=node.start_mark)
