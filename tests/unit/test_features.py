"""What features declare about themselves exists."""

import pytest

from orchestrator import registry
from orchestrator.engine.runner import Tools
from orchestrator.features import DIRECTORIES, features, load
from tests.fakes.time import FakeClock, FakeWorkers

BY_DIRECTORY = dict(zip(DIRECTORIES, features(), strict=True))


@pytest.mark.parametrize("feature", BY_DIRECTORY.values(), ids=BY_DIRECTORY)
def test_the_functions_that_a_feature_refers_to_exist(feature):
    runs = [(run.undo, run.rollback_hint, run.resume, run.result, run.undo_result) for run in feature.runs.values()]
    named = [*(command.function for command in feature.commands), *(name for names in runs for name in names)]

    assert all(load(name) for name in named if name)


@pytest.mark.parametrize("feature", BY_DIRECTORY.values(), ids=BY_DIRECTORY)
def test_features_step_kinds_match_its_actions(feature):
    created = feature.actions(Tools(FakeClock(), FakeWorkers)) if feature.actions else ()

    assert {action.params.ACTION for action in created} == set(feature.steps)
    assert {*feature.doing, *feature.quick} <= set(feature.steps)


def test_an_unknown_kind_of_step_has_no_action():
    assert "node.polish" not in registry.actions(FakeClock(), FakeWorkers)
