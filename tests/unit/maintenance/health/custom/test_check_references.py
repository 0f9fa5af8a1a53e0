"""Checks that refer to something that does not exist."""

from types import SimpleNamespace

import msgspec
import pytest

from orchestrator.errors import Refused
from orchestrator.kube.discovery import ResourceType
from orchestrator.kube.openapi import OpenApiDocument
from orchestrator.maintenance.health.custom.ask import run_checks, validate_and_run
from orchestrator.maintenance.health.custom.model import BUILT_IN, HealthCheck

TEXT = {"type": "string"}
STATUS = {
    "ready": {"type": "integer"},
    "paused": {"type": "boolean"},
    "phase": {**TEXT, "enum": ["Up", "Down"]},
    "zones": {"type": "object", "additionalProperties": TEXT},
    "raw": {"type": "object"},
    "open": {"type": "object", "properties": {"a": TEXT}, "x-kubernetes-preserve-unknown-fields": True},
    "conditions": {"type": "array", "items": {"type": "object", "properties": {"type": TEXT, "status": TEXT}}},
}
SCHEMAS = {
    "Status": {"type": "object", "properties": STATUS},
    "Database": {
        "properties": {"status": {"allOf": [{"$ref": "#/components/schemas/Status"}]}},
        "x-kubernetes-group-version-kind": [{"group": "example.com", "kind": "Database"}],
    },
}
TYPO = "jsonpath={.status.redy}=2"


class Source:
    def __init__(self, *, forbidden=False):
        self.forbidden, self.schema_reads = forbidden, 0

    def api_groups(self):
        return {"example.com", "apps"}

    def resource_types(self):
        kinds = (("example.com", "Database"), ("apps", "Deployment"))
        return [ResourceType(g, "v1", f"{k.lower()}s", k, namespaced=True, verbs=frozenset()) for g, k in kinds]

    def manifests(self, path, *, selector="", name=""):
        if path.endswith("/namespaces"):
            self._authorize()
            return [{}] if name == "shop" else []
        status = {"ready": 2, "conditions": [{"type": each, "status": "True"} for each in ("Synced", "IPv4Ready")]}
        return [] if "/namespaces/" in path else [{"metadata": {"name": "db"}, "status": status}]

    def openapi(self, api_version):
        self.schema_reads += 1
        self._authorize()
        return msgspec.convert({"components": {"schemas": SCHEMAS}}, OpenApiDocument)

    def run_check(self, command, *_, **__):
        return SimpleNamespace(rc=1, stdout=b"", stderr=command.encode())

    def _authorize(self):
        if self.forbidden:
            raise Refused("forbidden", remedy="grant it")


def check(text="create", objects="databases", **fields):
    return HealthCheck("db", objects=objects, wait_for=(text,), **fields)


@pytest.mark.parametrize(
    ("given", "why"),
    [
        (check(TYPO), "did you mean `ready`"),
        (check(unless=(TYPO,)), "`redy`"),
        (check(reasons=".status.why"), "`why`"),
        (check(updated=".status.when"), "`when`"),
        (check("jsonpath={.status.phase}=up"), "Up, Down"),
        (check("jsonpath={.status.paused}=False"), "true or false"),
        (check("jsonpath={.status.ready}=2/2"), "integer"),
        (check("jsonpath={.status.zones.example.com}"), "`\\.com`"),
        (check("jsonpath={.status.zones[0]}"), "not a list"),
        (check("jsonpath={.status.conditions.type}"), "is a list"),
        (check('jsonpath={.status.conditions[?(@.typ=="A")].status}'), "`typ`"),
        (check("condition=Snyced"), "`Synced`"),
        (check("condition=Ready", "deployments"), "Available"),
        (check("delete", namespace="shpo"), "no namespace `shpo`"),
        (check("delete", "databses.example.com", optional=True), "`databases.example.com`"),
        (HealthCheck("a", command='error: the server doesn\'t have a resource type "pdos"'), "pdos"),
    ],
)
def test_is_an_error_before_the_run(given, why):
    [result] = validate_and_run(Source(), [given])

    assert why in result.error


@pytest.mark.parametrize(
    "given",
    [
        *(check(f"jsonpath=.status.{rest}") for rest in ("ready=3", "phase=Up", "zones.a=b", "raw.a[0]", "open.b.c")),
        *(check(f"jsonpath=.status{rest}") for rest in ("..a", ".*.a", '.conditions[?(@.type=="A")].status=True')),
        *(check(f"condition={name}") for name in ("synced", "Unsynced", "IPv6Ready")),
        check(TYPO, "deployments"),
        check("delete", namespace="shop"),
        check("delete", namespace="gone", optional=True),
        HealthCheck("a", command="error: timed out waiting for the condition"),
    ],
)
def test_what_may_exist_is_not_an_error(given):
    [result] = validate_and_run(Source(), [given])

    assert not result.error


def test_missing_permissions_block_nothing_and_the_schema_is_requested_once():
    source = Source(forbidden=True)

    results = validate_and_run(source, [check(TYPO), check(reasons=".a"), check("delete", namespace="shpo")])

    assert ([each.error for each in results], source.schema_reads) == (["", "", ""], 1)


def test_builtin_passing_and_stored_checks_need_no_schema():
    source = Source()

    validate_and_run(
        source, [check(TYPO, source=BUILT_IN), check("jsonpath=.status.ready=2"), check("condition=Synced")]
    )
    [stored] = run_checks(source, [check(TYPO, preexisting_subjects=("db",))])

    assert (source.schema_reads, stored.failure) == (0, "")


def test_kubectl_failure_is_not_tolerated_as_a_preexisting_problem():
    given = HealthCheck("a", command="Unable to connect to the server", preexisting_subjects=("",))

    [result] = run_checks(Source(), [given])

    assert "cannot be checked" in result.failure


def test_optional_check_runs_whatever_the_case_of_its_api_group():
    [result] = validate_and_run(Source(), [check(objects="Databases.Example.com", optional=True)])

    assert not result.error
