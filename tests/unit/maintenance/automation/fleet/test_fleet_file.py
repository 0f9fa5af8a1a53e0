"""The fleet file."""

import json
import re
from pathlib import Path

import pytest

import orchestrator
from orchestrator.errors import BadUsage
from orchestrator.maintenance.automation.fleet import file

PACKAGE = Path(orchestrator.__file__).parent
[EXAMPLE] = re.findall(r"```yaml\n(.*?)```", (PACKAGE.parent / "docs/how-to/fleets.md").read_text(), re.DOTALL)


@pytest.fixture
def read(tmp_path):
    (tmp_path / "prod.yaml").touch()

    def read(text, encoding="utf-8"):
        (tmp_path / "fleet.yaml").write_text(text, encoding=encoding, newline="")
        return file.read_fleet(tmp_path / "fleet.yaml")

    return read


def test_example_of_the_guide(read, tmp_path):
    fleet = read(EXAMPLE)

    assert [cluster.context for cluster in fleet.clusters.values()] == ["staging", "admin@prod-1", "admin@prod-2"]
    assert fleet.clusters["prod-1"].config == tmp_path / "prod.yaml"
    assert [(s.parallel, s.soak_s, s.approval) for s in fleet.stages] == [(1, 2 * 86400, False), (2, 0, True)]


@pytest.mark.parametrize("encoding", ["utf-8-sig", "utf-16"])
def test_file_from_windows_means_the_same(read, encoding):
    assert read(EXAMPLE.replace("\n", "\r\n").replace("true", "Yes"), encoding) == read(EXAMPLE)


def test_env_secrets_are_names(read):
    fleet = read("clusters: {a: {env-secrets: s3}}\njobs: {env-secrets: [proxy, chat]}")

    assert (fleet.clusters["a"].env_secrets, fleet.jobs.env_secrets) == (("s3",), ("proxy", "chat"))
    with pytest.raises(BadUsage, match=r"fleet\.yaml:1: `env-secrets`") as caught:
        read("clusters: {a: {env-secrets: [KEY=hunter2]}}")
    assert "hunter2" not in str(caught.value)


def test_values_stay_text(read):
    assert read("clusters: {no: {vars: {version: 1.30}}}").clusters["no"].variables == {"version": "1.30"}


@pytest.mark.parametrize(
    ("old", "new", "line", "said"),
    [
        ("  staging:", "  Staging:", 2, "not a valid name"),
        ("  prod-2:", "  prod-1:", 7, "already set in line 3"),
        ("admin@prod-2", "admin@prod-1", 7, "same context as `prod-1`"),
        ("window:", "windows:", 6, "did you mean `window`"),
        ("Europe/Berlin", "Berlim", 6, "not a time zone"),
        ("prod.yaml", "missing.yaml", 5, "does not exist"),
        ("workers: 3", "workers: [3]", 11, "a single value"),
        ("workers: 3", "a b: 3", 11, "not a valid variable name"),
        ("[staging]", "[stagng]", 14, "did you mean `staging`"),
        ("[staging]", "[]", 13, "no `clusters`"),
        ("[prod-1, prod-2]", "[prod-1]", 7, "in no stage"),
        ("[prod-1, prod-2]", "[prod-1, prod-2, staging]", 17, "already in stage staging"),
        ("name: production", "name: staging", 16, "already a stage"),
        ("soak: 2d", "soak: two days", 15, "not a duration"),
        ("parallel: 2", "parallel: 0", 18, "from 1 to 100"),
        ("approval: true", "approval:", 19, "true or false"),
        ("orchestrator:1.0", "a b", 21, "not a valid image"),
        (EXAMPLE, "- a", 1, "must have a line `NAME:`"),
        (EXAMPLE, "", 1, "must have a line `NAME:`"),
    ],
)
def test_mistake_is_reported_with_its_line(read, old, new, line, said):
    with pytest.raises(BadUsage, match=rf"fleet.yaml:{line}: .*{re.escape(said)}"):
        read(EXAMPLE.replace(old, new, 1))


def test_schema_has_the_same_keys():
    top = json.loads((PACKAGE / "fleet.schema.json").read_text())["properties"]
    parts = top["clusters"]["additionalProperties"], top["stages"]["items"], top["jobs"]

    assert [tuple(top), *(tuple(part["properties"]) for part in parts)] == [
        file.TOP_KEYS, file.CLUSTER_KEYS, file.STAGE_KEYS, file.JOB_KEYS,
    ]  # fmt: skip
    assert top["clusters"]["propertyNames"]["pattern"] == f"^{file.CLUSTER_NAME.pattern}$"


@pytest.mark.parametrize(
    "line",
    ["  window: 22-4", "  config: prod.yaml", "  context: a", "window:", "config:", "context:", "window: 9-5"],
)
def test_key_that_would_be_lost_or_misread_is_refused(read, line):
    with pytest.raises(BadUsage, match=r"fleet\.yaml:5: "):
        read(f"clusters:\n  prod:\n    vars:\n      a: b\n    {line}\n")


def test_variables_may_be_named_like_keys_if_that_is_clearly_meant(read):
    fleet = read('clusters: {prod: {context: a, vars: {"window": b, context: c, config: small}}}')

    assert list(fleet.clusters["prod"].variables) == ["window", "context", "config"]


def test_extension_keys_hold_anchors(read):
    fleet = read('x-night: &night {window: 22-4}\nclusters: {a: *night, b: {<<: *night, window: ""}}')

    assert [cluster.window for cluster in fleet.clusters.values()] == ["22-4", ""]
