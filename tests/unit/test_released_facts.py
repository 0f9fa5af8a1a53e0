"""The facts that releases stored in their journals fit today's types, so that their runs can be resumed and undone."""

import json
import sys

import msgspec
import pytest

from lab.installation import CHECKOUT, RELEASES
from orchestrator.engine.actions import action_types
from orchestrator.engine.plan import read_facts


def facts_type(action):
    owner = next(base for base in action_types()[action].__mro__ if "probe" in vars(base))
    return eval(owner.probe.__annotations__["return"], vars(sys.modules[owner.__module__]), vars(owner))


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
