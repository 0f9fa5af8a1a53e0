"""docs/reference/output.md is made from the types of the documents, and describes every event of the code."""

import ast
import functools
import json
import re
from collections import defaultdict

import msgspec
import pytest
import yaml

from lab import output_page
from lab.installation import CHECKOUT
from orchestrator.cluster.connection import DryRun
from orchestrator.commands.doctor.output import LEVELS as DOCTOR_LEVELS
from orchestrator.commands.status.overview import EtcdHealth
from orchestrator.engine.journal import STATES
from orchestrator.kube.versions import Skew
from orchestrator.maintenance.backups.store import records
from orchestrator.maintenance.drain.rules.unmanaged import PodOutcome, UnmanagedKind
from orchestrator.maintenance.preflight import Severity
from orchestrator.output import API_VERSION
from tests.fakes import steps

TEXT = (CHECKOUT / "docs" / "reference/output.md").read_text()
KINDS = output_page.documents()
#: How a member of etcd runs; see `etcd.hosts`.
HOW = ("static pod", "service", "process", "stopped")
#: What `emit_step` and an action's `emit` add to an event.
COMMON = {"run", "node", "step", "action"}
POSITION = {"step_number", "step_count", "node_number"}
#: Fields that are not written in the call that emits the event.
ADDED_LATER = {
    "step.started": POSITION,
    "step.finished": POSITION,
    "step.skipped": POSITION,
    "step.waiting": {"api_down"},
    "retry.scheduled": {"api_down"},
    "holds.unavailable": {"api_down"},
}
#: Values of fields, which the page quotes like the fields themselves.
VALUES = {"finished", "changed", "skipped", "failed", "explain"}


# ---- reading the document -------------------------------------------------------------------------------------


def sections():
    """Heading -> what stands below it, down to the next one of any depth."""
    found = re.split(r"^#{2,3} (.*)\n", TEXT, flags=re.MULTILINE)
    return dict(zip(found[1::2], found[2::2], strict=True))


def rows(section):
    """The cells of each row of the tables of a section, without their heads."""
    lines = [line for line in section.splitlines() if line.startswith("| `")]
    return [[cell.strip() for cell in line.strip("|").split(" | ")] for line in lines]


def quoted(cell):
    return re.findall(r"`([^`]+)`", cell)


SECTIONS = sections()


# ---- reading the code -----------------------------------------------------------------------------------------


def constants(node):
    return [n.value for n in ast.walk(node) if isinstance(n, ast.Constant) and isinstance(n.value, str)]


@functools.cache
def events():
    """Event name -> its levels, and its own fields: what stands at the calls that emit it."""
    levels, fields = defaultdict(set), defaultdict(set)
    for path in sorted((CHECKOUT / "orchestrator").rglob("*.py")):
        if path.parent.name in ("report", "output"):
            continue  # it shows events, and emits none
        text = path.read_text()
        if not re.search(r"emit|Event\b", text):
            continue
        tree = ast.parse(text)
        defaults = {
            function.name: [ast.literal_eval(value) for value in function.args.kw_defaults if value is not None]
            for function in ast.walk(tree)
            if isinstance(function, ast.FunctionDef) and function.name in ("emit", "_emit", "emit_step")
        }
        for function in (n for n in ast.walk(tree) if isinstance(n, ast.FunctionDef)):
            for call in (n for n in ast.walk(function) if isinstance(n, ast.Call)):
                callee = getattr(call.func, "attr", getattr(call.func, "id", ""))
                if callee not in ("emit", "_emit", "emit_step", "Event"):
                    continue
                for name in names(call, function):
                    fields[name] |= own_fields(call)
                    levels[name] |= own_levels(call, defaults.get(callee, []))
    return levels, fields


def names(call, function):
    """The event names of a call: written in it, or in an assignment to the variable that it passes."""
    passed = [a for a in call.args[:2] if isinstance(a, ast.Constant | ast.Name)]
    written = [value for argument in passed for value in constants(argument)]
    for variable in (a.id for a in passed if isinstance(a, ast.Name)):
        for assignment in (n for n in ast.walk(function) if isinstance(n, ast.Assign)):
            if any(isinstance(t, ast.Name) and t.id == variable for t in assignment.targets):
                written += constants(assignment.value)
    return {value for value in written if re.fullmatch(r"[a-z]+\.[a-z_]+", value)}


def own_fields(call):
    given = {k.arg for k in call.keywords if k.arg and k.arg != "level"}
    given |= {k.value for a in call.args if isinstance(a, ast.Dict) for k in a.keys if isinstance(k, ast.Constant)}
    return given - {"run"}  # it is in all events


def own_levels(call, defaults):
    given = [value for k in call.keywords if k.arg == "level" for value in constants(k.value)]
    given += [a.value for a in call.args[2:] if isinstance(a, ast.Constant)]
    return {value for value in given if value in LEVELS} or set(defaults) or {"info"}


LEVELS = ("debug", "info", "warning", "error")


# ---- documents ------------------------------------------------------------------------------------------------


def test_the_page_and_the_schema_are_current():
    """If not: `make docs`."""
    assert output_page.page(TEXT) == TEXT
    assert output_page.schema() == output_page.SCHEMA.read_text()


def test_every_kind_has_a_section_and_every_field_a_sentence():
    assert set(KINDS) <= set(SECTIONS)
    assert re.findall(r"^\| `\w+` \| .* \| +\|$", TEXT.partition("## Events")[0], re.MULTILINE) == []


@pytest.mark.parametrize("kind", KINDS)
def test_example_of_each_kind_is_a_valid_document(kind):
    [example] = re.findall(r"```json\n(.*?)```", SECTIONS[kind], re.DOTALL)

    found = msgspec.json.decode(example, type=KINDS[kind])
    assert (API_VERSION, kind) == (found.api_version, found.kind)
    assert json.loads(example) == yaml.safe_load(example)


@pytest.mark.parametrize(
    ("section", "field", "values"),
    [
        ("Node", "skew", Skew),
        ("Etcd", "health", EtcdHealth),
        ("Unmanaged", "kind", UnmanagedKind),
        ("Consequence", "fate", PodOutcome),
        ("DoctorReport", "outcome", ["failed"]),
        ("Finding", "level", DOCTOR_LEVELS.values()),
        ("RunResult", "dryRun", DryRun),
        ("UpgradePlan", "strategy", ["rolling", "all-at-once", "replace"]),
        ("UpgradeFinding", "severity", Severity),
        ("EtcdHost", "how", HOW),
        ("Snapshot", "reason", records.REASONS),
        ("Run", "state", {*STATES.values(), "running", "damaged"}),
    ],
)
def test_a_field_with_a_list_of_values_lists_them_all(section, field, values):
    [meaning] = [row[2] for row in rows(SECTIONS[section]) if quoted(row[0]) == [field]]

    assert set(map(str, values)) <= set(quoted(meaning))


def test_documented_actions_match_those_in_plans():
    [meaning] = [row[2] for row in rows(SECTIONS["Step"]) if quoted(row[0]) == ["action"]]

    assert set(steps.KINDS) == set(quoted(meaning))


def test_documented_version_matches_the_code():
    assert f"apiVersion: {API_VERSION}" in SECTIONS["Compatibility"]


# ---- events ---------------------------------------------------------------------------------------------------


@pytest.mark.scans_source
def test_documented_event_names_match_the_code():
    levels, _ = events()

    assert sorted(levels) == sorted(quoted(row[0])[0] for row in rows(SECTIONS["Names"]))


@pytest.mark.parametrize("row", rows(SECTIONS["Names"]), ids=lambda row: quoted(row[0])[0])
def test_documented_event_levels_and_fields_match_the_code(row):
    levels, fields = events()
    [name] = quoted(row[0])

    documented = {word for word in quoted(row[2]) if re.fullmatch(r"[a-z_]+", word)}
    assert levels[name] == set(row[1].split(", "))
    assert fields[name] <= documented
    assert documented <= fields[name] | COMMON | ADDED_LATER.get(name, set()) | VALUES


def test_documented_wait_fields_match_the_code():
    tree = ast.parse((CHECKOUT / "orchestrator" / "maintenance" / "drain" / "reporter.py").read_text())
    keys = [{k.value for k in n.keys if isinstance(k, ast.Constant)} for n in ast.walk(tree) if isinstance(n, ast.Dict)]

    required = {quoted(row[0])[0] for row in rows(SECTIONS["Waiting"]) if not row[2].startswith("Optional")}
    optional = {quoted(row[0])[0] for row in rows(SECTIONS["Waiting"])} - required
    assert [k for k in keys if "for_s" in k] == [required]
    assert optional <= set(constants(tree))


def test_example_event_is_a_documented_event():
    [line] = re.findall(r"```json\n(.*?)\n```", SECTIONS["Events"], re.DOTALL)

    example = json.loads(line)
    _, fields = events()
    assert fields[example["event"]] == set(example) - {"event", "level", "at", "run"}
