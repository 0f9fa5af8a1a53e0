"""Objects as text: kubectl reads them unchanged, and an export always writes the same text."""

import pytest
import yaml
from hypothesis import HealthCheck, given, seed, settings
from hypothesis import strategies as some

from orchestrator.formats.kubernetes_yaml import read_documents
from orchestrator.formats.yaml_loader import SAFE_LOADER
from orchestrator.maintenance.exports.files import as_file
from orchestrator.output.manifests import as_json, as_yaml
from tests.fakes.matrix import examples

AWKWARD = [
    "", "~", "yes", "No", "y", "on", "null", "1e3", "0o17", "007", "1_000", "12:30", "2027-01-15", ".5", ".inf", "<<",
    "=", "-", "? a", "a: b", "a:", "a #b", "#a", " a", "a ", "a\tb", "\ta\n", " a\nb", "a \nb\n", "a\n\n\n", "\n",
    "\n\na", "---\na", "a\n...\n", "a\r\nb", "é", "日本\n語", "\u2028", "\x85", "\x00", "\x7f", "\ufeffa",
    "\U0001f600", "\xa0a", "{a}", "%a", "'", '"', "\\n", "a" * 1_000_000, "a b\n" * 250_000,
]  # fmt: skip
TEXTS = some.text(max_size=8) | some.text(alphabet=" \n\t:#-a'\"|>%y1e0.é\u2028\x85\r", max_size=8)
#: The API has no others.
INTEGERS = some.integers(-(1 << 63), (1 << 63) - 1)
VALUES = some.recursive(
    TEXTS | INTEGERS | some.floats(allow_nan=False, allow_infinity=False) | some.booleans() | some.none(),
    lambda below: some.lists(below, max_size=3) | some.dictionaries(TEXTS, below, max_size=3),
    max_leaves=6,
)


@pytest.mark.parametrize("text", AWKWARD, ids=lambda text: ascii(text[:12]))
def test_awkward_string_round_trips_as_a_value_and_as_an_item(text):
    manifest = {"kind": "X", "data": {"a": text, "b": [text, [text], {"c": text}]}}

    written = as_yaml(manifest)

    assert yaml.load(written, SAFE_LOADER) == manifest
    assert read_documents(written) == [manifest]


@pytest.mark.parametrize("key", [*AWKWARD[:-2], "a" * 200, "é" * 2000], ids=lambda text: ascii(text[:12]))
def test_awkward_key_round_trips(key):
    manifest = {"data": {key: {"a": [1]}, "z": 1}}

    assert yaml.safe_load(as_yaml(manifest)) == manifest


@seed(18)
@settings(max_examples=examples(100), deadline=None, database=None, suppress_health_check=list(HealthCheck))
@given(some.dictionaries(TEXTS, VALUES, min_size=1, max_size=3))
def test_any_object_round_trips(manifest):
    written = as_yaml(manifest)

    assert yaml.safe_load(written) == manifest
    assert read_documents(written) == [manifest]


def test_well_known_fields_come_first_and_the_rest_by_name():
    metadata = {"uid": "u", "finalizers": ["a/b"], "labels": {"z": "1", "a": "x"}, "name": "web", "namespace": "shop"}
    manifest = {
        "spec": {"b": [{"d": 1, "c": "x\n  y\n"}], "a": {}},
        "kind": "X",
        "metadata": metadata,
        "apiVersion": "v1",
    }

    assert (
        as_file(manifest, {}).decode()
        == """\
apiVersion: v1
kind: X
metadata:
  name: web
  namespace: shop
  labels:
    a: x
    z: "1"
  finalizers:
  - a/b
  uid: u
spec:
  a: {}
  b:
  - c: |
      x
        y
    d: 1
"""
    )


def test_fields_stay_in_their_order_and_a_text_that_kubectl_might_read_as_something_else_is_quoted():
    manifest = {"b": "1e3", "a": "y", "c": 1, "d": True, "e": None, "f": 0.5, "g": []}

    assert as_yaml(manifest) == 'b: "1e3"\na: "y"\nc: 1\nd: true\ne: null\nf: 0.5\ng: []\n'


def test_json_is_json():
    assert as_json({"a": "y"}) == '{\n  "a": "y"\n}\n'
