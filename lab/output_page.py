"""Write docs/reference/output.md and its JSON Schema from the types of the results: `make docs`.

Of the page, only the text before the documents, their order and examples, and the events are written by hand.
"""

from __future__ import annotations

import importlib
import inspect
import json
import re
from pathlib import Path
from typing import TYPE_CHECKING, Any, get_args, get_origin

import msgspec

from orchestrator.output import API_VERSION
from orchestrator.output.schema import Document, Shape

if TYPE_CHECKING:
    from collections.abc import Iterator

ROOT = Path(__file__).parents[1]
PAGE = ROOT / "docs" / "reference" / "output.md"
SCHEMA = ROOT / "docs" / "reference" / "output.schema.json"
_NAMES = {str: "string", int: "integer", float: "number", bool: "boolean"}


def documents() -> dict[str, type[Shape]]:
    """Return all documents by kind."""
    for path in sorted(path for name in ("output.py", "schema.py") for path in (ROOT / "orchestrator").rglob(name)):
        importlib.import_module(".".join(path.relative_to(ROOT).with_suffix("").parts))
    return {kind.__name__: kind for kind in sorted(Document.__subclasses__(), key=lambda kind: kind.__name__)}


def page(text: str) -> str:
    """Return the page with the fields of all documents. `text` is the page as it is."""
    kinds, seen = documents(), set[type[Shape]]()
    for name in kinds:
        if f"\n## {name}\n" not in text:
            example = _example(kinds[name]) | {"apiVersion": API_VERSION, "kind": name}
            new = f"## {name}\n\n```json\n{json.dumps(example, indent=2)}\n```\n\n"
            text = text.replace("## Events\n", f"{new}## Events\n", 1)
    sections = re.split(r"^(?=## )", text, flags=re.MULTILINE)
    for number, section in enumerate(sections):
        if kind := kinds.get(section.partition("\n")[0].removeprefix("## ")):
            [example] = re.findall(r"```json\n.*?```\n\n", section, re.DOTALL)
            shapes = [shape for shape in _with_parts(kind) if shape not in seen]
            seen.update(shapes)
            sections[number] = "".join(_section(shape, example if shape is kind else "") for shape in shapes)
    return "".join(sections)


def schema() -> str:
    """Return the JSON Schema of all documents, with a line for each type."""
    kinds = documents()
    _, types = msgspec.json.schema_components(kinds.values(), ref_template="#/$defs/{name}")
    for shape in {part for kind in kinds.values() for part in _with_parts(kind)}:
        described = types[shape.__name__]
        described["description"] = inspect.getdoc(shape)
        del described["additionalProperties"]  # later versions add fields
        for name, _, meaning in _fields(shape):
            described["properties"][name]["description"] = meaning
        if issubclass(shape, Document):
            described["properties"] |= {"apiVersion": {"const": API_VERSION}, "kind": {"const": shape.__name__}}
    lines = ",\n".join(f"{json.dumps(name)}: {json.dumps(types[name], ensure_ascii=False)}" for name in sorted(types))
    top = json.dumps([{"$ref": f"#/$defs/{kind}"} for kind in kinds])
    return (
        f'{{"$schema": "https://json-schema.org/draft/2020-12/schema", "anyOf": {top}, "$defs": {{\n{lines}\n}}}}\n'
    ).replace('Shape"', '"')


def _section(shape: type[Shape], example: str) -> str:
    title = f"{'##' if issubclass(shape, Document) else '###'} {shape.__name__.removesuffix('Shape')}"
    rows = "".join(f"| `{name}` | {kind} | {meaning} |\n" for name, kind, meaning in _fields(shape))
    return f"{title}\n\n{inspect.getdoc(shape)}\n\n{example}| field | type | meaning |\n|---|---|---|\n{rows}\n"


def _fields(shape: type[Shape]) -> Iterator[tuple[str, str, str]]:
    """Return the name, the type and the meaning of each field."""
    parents = (each for each in reversed(shape.__mro__) if issubclass(each, Shape))
    meanings = {name: text for each in parents for name, text in _comments(each).items()}
    for field in msgspec.structs.fields(shape):
        yield field.encode_name, _words(field.type), meanings[field.name]


def _comments(shape: type[Shape]) -> dict[str, str]:
    """Return the comment next to or above each field."""
    found: dict[str, str] = {}
    above: list[str] = []
    for line in inspect.getsource(shape).splitlines():
        if comment := re.fullmatch(r" +#: (.+)", line):
            above.append(comment[1])
        elif field := re.fullmatch(r" +(\w+): .+?(?:  # (.+))?", line):
            found[field[1]] = " ".join([*above, *filter(None, [field[2]])])
            above = []
    return found


def _with_parts(shape: type[Shape]) -> list[type[Shape]]:
    """Return a type, then the types of its fields, each once."""
    found: dict[type[Shape], None] = {}

    def add(kind: Any) -> None:
        if isinstance(kind, type) and issubclass(kind, Shape):
            if kind in found:
                return
            found[kind] = None
            for field in msgspec.structs.fields(kind):
                add(field.type)
        for inner in get_args(kind):
            add(inner)

    add(shape)
    return list(found)


def _example(kind: Any) -> Any:
    """Return a value of a type: the first example of a new document, until somebody writes a better one."""
    inner = get_args(kind)
    if isinstance(kind, type) and issubclass(kind, Shape):
        return {field.encode_name: _example(field.type) for field in msgspec.structs.fields(kind) if field.required}
    if get_origin(kind) is list:
        return [_example(inner[0])]
    return _example(inner[0]) if type(None) in inner else (get_origin(kind) or kind)()


def _words(kind: Any) -> str:
    """Return the name of a type in JSON."""
    inner = get_args(kind)
    if type(None) in inner:
        return " or ".join([*(_words(each) for each in inner if each is not type(None)), "null"])
    if get_origin(kind) is list:
        return f"list of {_words(inner[0])}"
    if get_origin(kind) is dict:
        return f"map of {_words(inner[0])} to {_words(inner[1])}"
    return _NAMES.get(kind) or kind.__name__.removesuffix("Shape")


if __name__ == "__main__":
    PAGE.write_text(page(PAGE.read_text(encoding="utf-8")), encoding="utf-8")
    SCHEMA.write_text(schema(), encoding="utf-8")
