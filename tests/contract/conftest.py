"""Run each contract against each implementation."""

import pytest

from tests.contract.harness import HARNESSES


@pytest.fixture(params=HARNESSES)
def harness(request):
    with request.param(request) as made:
        yield made
