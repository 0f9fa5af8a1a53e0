"""`kubectl wait --for`, and its JSONPath."""

from contextlib import suppress

import pytest
from hypothesis import given
from hypothesis import strategies as st

from orchestrator.kube import jsonpath, wait_for
from tests.fakes.wait_cases import CASES, OBJECT


def outcome(text, manifest=OBJECT):
    try:
        return not wait_for.parse(text).problem(manifest)
    except wait_for.AmbiguousPath:
        return None


@pytest.mark.parametrize(("text", "expected"), CASES.items())
def test_result_is_that_of_kubectl(text, expected):
    assert outcome(text) is expected


@pytest.mark.parametrize(
    "text",
    [
        "--for=condition=Ready",
        "jsonpath='{.status.ready}'=3",
        "'jsonpath={.status.ready}=3'",
        "jsonpath={$.status.ready}=3",
        'jsonpath={.status.members[?(@.name != "a")].lag}=7',
        'jsonpath={.status.members[?(@.name=="b=c")].lag}=7',
    ],
)
def test_text_that_was_pasted_from_a_shell_is_understood(text):
    assert outcome(text) is True


def test_null_has_the_value_that_go_prints():
    assert outcome("jsonpath={.a}=<nil>", {"a": None}) is True


@pytest.mark.parametrize(
    ("text", "why"),
    [
        ("Ready", "must be like"),
        ("condition=", "must be like"),
        ("jsonpath={.a}=", "needs a single"),
        ("jsonpath={.a}==1", "needs a single"),
        ("jsonpath={.a[0}=1", "not closed"),
        ("jsonpath={.a=1", "invalid JSONPath"),
        ("jsonpath={.a[0,1]}", "invalid JSONPath"),
        ("jsonpath={.a[?(@.type=Ready)]}", "invalid JSONPath filter"),
        ("jsonpath={.a[?(@.type==Ready)]}", "put text in quotes"),
        ("jsonpath=" + ".a" * 600, "at most"),
    ],
)
def test_mistake_is_explained(text, why):
    with pytest.raises(ValueError, match=why):
        wait_for.parse(text)


@given(st.lists(st.sampled_from([*".[]()?@=<'\"*:\\{}-01 ", "status", "members", "lag"]), max_size=14).map("".join))
def test_any_expression_is_refused_or_selects_a_list(text):
    with suppress(ValueError):
        assert isinstance(jsonpath.parse(text).find(OBJECT), list)
