"""Manifests as people write them, and what kubectl makes of them: recorded from its decoder (apimachinery 0.36.3)."""

import pytest
import yaml

from orchestrator.formats.kubernetes_yaml import read_documents

VALUES = {
    "yes": True, "No": False, "y": True, "OFF": False, "tRue": "tRue", "~": None, "": None, "nULL": "nULL",
    "010": 8, "0o755": 493, "0O17": 15, "0X1f": 31, "-0b1": -1, "08": 8, "0_8": 8, "1_000": 1000, "+1": 1, "1.0": 1,
    "1.5": 1.5, ".5": 0.5, "1e3": 1000, "1_0.5": 10.5, "1e400": "1e400", "0x": "0x", "1.2.3": "1.2.3", "12:30": "12:30",
    "2027-01-15": "2027-01-15", "=": "=", "<<": "<<", "18446744073709551616": 18446744073709551616.0,
    "9223372036854775807": 9223372036854775807, "0xFFFFFFFFFFFFFFFFF": "0xFFFFFFFFFFFFFFFFF", "inf": "inf",
    "!!str 5": "5", "!!float 5": 5, "!!binary aGk=": "hi", "!foo x": "x", "!!timestamp 2027-01-15": "2027-01-15",
    "'yes'": "yes",
}  # fmt: skip


@pytest.mark.parametrize(("text", "value"), VALUES.items())
def test_a_value_has_the_type_that_kubectl_gives_it(text, value):
    [found] = read_documents(f"a: {text}\n")

    assert found == {"a": value}
    assert type(found["a"]) is type(value)


@pytest.mark.parametrize(
    ("text", "documents"),
    [
        ("9000: x\non: x\n1.5: x\n0x10: x\n1e3: x", [{"9000": "x", "true": "x", "1.5": "x", "16": "x", "1000": "x"}]),
        ("a: 1\na: 2", [{"a": 2}]),
        ("a: &x {b: 1, c: 2}\nd: {<<: *x, b: 3}", [{"a": {"b": 1, "c": 2}, "d": {"b": 3, "c": 2}}]),
        ("a: &x {b: 1}\nd: {b: 3, <<: *x}", [{"a": {"b": 1}, "d": {"b": 1}}]),
        ("a: [&x {b: 1}, &z {b: 2}]\nd: {<<: [*x, *z]}", [{"a": [{"b": 1}, {"b": 2}], "d": {"b": 1}}]),
        ("# c\n---\na: 1\n--- # two\nb: 2\n---\n# nothing\n---\n", [{"a": 1}, {"b": 2}]),
        ("a:\tb\t# c\n", [{"a": "b"}]),
        ('{\n\t"a": 1.0,\n\t"b": "\\ud83d\\ude00"\n}\n{"c": 2}\n', [{"a": 1, "b": "\U0001f600"}, {"c": 2}]),
        ("{a: {b: 1}}", [{"a": {"b": 1}}]),
    ],
)  # fmt: skip
def test_documents_are_those_of_kubectl(text, documents):
    assert read_documents(text) == documents


@pytest.mark.parametrize(
    "text",
    ["a: .inf", "~: x", "? [a]\n: x", "a: {<<: 1}", "a: &x\n  <<: *x", "a: 1\n---\nb: *x", "a:\n\tb: 1", "a: b: c"],
)
def test_yaml_that_kubectl_rejects_is_rejected(text):
    with pytest.raises(yaml.YAMLError):
        read_documents(text)
