"""Label selectors as people type them."""

import pytest

from orchestrator.errors import BadUsage
from orchestrator.kube.selectors import Requirement, Selector, parse_selector

LABELS = {"app": "web", "example.com/tier": "front", "empty": "", "size": "8"}


@pytest.mark.parametrize(
    ("text", "holds"),
    [
        ("", True),
        ("app=web", True),
        (" app == web , example.com/tier=front", True),
        ("app=web,size=9", False),
        ("empty=", True),
        ("app!=web", False),
        ("other!=web", True),
        ("app in (db, web),size notin (1,2)", True),
        ("app", True),
        ("!app", False),
        ("! app", False),
        ("app in(db,web)", True),
        ("app in ( db, web )", True),
    ],
)
def test_selector_matches_as_in_the_api_and_round_trips(text, holds):
    selector = parse_selector("-l", text)

    assert selector.holds(LABELS) is holds
    assert parse_selector("-l", str(selector)) == selector


@pytest.mark.parametrize("text", ["=web", "app=web,", "app in web", "!app=web", "app=a b"])
def test_other_texts_are_refused(text):
    with pytest.raises(BadUsage, match="label selector"):
        parse_selector("-l", text)


@pytest.mark.parametrize(("key", "operator"), [("app", "Gt"), ("other", "Lt"), ("size", "Near")])
def test_non_numbers_and_unknown_operators_match_nothing(key, operator):
    assert not Selector(expressions=(Requirement(key, operator, ("1",)),)).holds(LABELS)
