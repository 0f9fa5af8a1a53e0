"""The facts that releases stored in their journals fit today's types, so that their runs can be resumed and undone."""

import json

import msgspec
import pytest

from lab.installation import CHECKOUT, RELEASES
from orchestrator.engine.actions import action_types
from orchestrator.engine.plan import read_facts
from tests.fakes.steps import annotation_of


def facts_type(action):
    return annotation_of(action_types()[action], "probe", "return")


@pytest.mark.parametrize("commit", RELEASES)
def test_stored_facts_can_be_read(commit):
    stored = json.loads((CHECKOUT / "tests/released" / commit / "facts.json").read_text())
    # Facts with a field that has no default are never read from a journal.
    readable = [
        name for name in stored if not any(field.required for field in msgspec.structs.fields(facts_type(name)))
    ]

    for action in readable:
        for facts in stored[action]:
            read_facts(facts, facts_type(action))

    assert {"packages.install", "node.cordon", "cluster.note"} <= set(readable)
