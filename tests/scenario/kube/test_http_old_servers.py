"""Requests to an API server that lacks the stable APIs, or that gains them during a run."""

import pytest

from orchestrator.engine.events import NullSink
from orchestrator.kube.cluster import ApiReader
from orchestrator.kube.maintenance import KubeMaintenance
from tests.fakes.server import ApiServer, Stream, ok, said
from tests.fakes.time import FakeClock

STABLE = "/apis/policy/v1/poddisruptionbudgets"
BETA = "/apis/policy/v1beta1/poddisruptionbudgets"
CONFIG_MAPS = "/api/v1/namespaces/kube-system/configmaps"
WITHOUT_SELECTOR = {"metadata": {"name": "all", "namespace": "shop"}, "spec": {"selector": {}}}
LISTED = ok({"metadata": {"resourceVersion": "1"}, "items": [WITHOUT_SELECTOR]})


@pytest.fixture
def api():
    with ApiServer() as server:
        yield server


def test_beta_api_is_used_only_until_the_server_is_upgraded(api, tmp_path):
    api.on("GET", STABLE, said(404), LISTED).on("GET", BETA, LISTED)
    session = api.session(tmp_path)

    [before], [after] = (ApiReader(session, FakeClock(), NullSink()).budgets() for _ in range(2))

    assert before.selector is None
    assert after.selector.holds({})
    assert api.order() == [f"GET {STABLE}", f"GET {BETA}", f"GET {STABLE}"]


def test_watch_falls_back_and_converts_its_events(api, tmp_path):
    api.on("GET", STABLE, said(404)).on("GET", BETA, ok({"metadata": {"resourceVersion": "1"}}))
    api.on("WATCH", STABLE, said(404)).on("WATCH", BETA, Stream(("ADDED", WITHOUT_SELECTOR)))

    with ApiReader(api.session(tmp_path), FakeClock(), NullSink()).watch_budgets() as budgets:
        budget = next(budgets)

    assert (budget.name, budget.selector) == ("all", None)


@pytest.mark.parametrize(
    ("version", "expected"), [("v1.23.6", "maxPods: 50"), ("v1.24.3", "maxPods: 50"), ("v1.25.3", "")]
)
def test_kubelet_configuration_has_the_version_in_its_name_before_1_24(api, tmp_path, version, expected):
    api.on("GET", f"{CONFIG_MAPS}/kubelet-config", said(404, kind="configmaps"))
    api.on("GET", f"{CONFIG_MAPS}/kubelet-config-1.23", ok({"data": {"kubelet": "maxPods: 50"}}))
    api.on("GET", "/version", ok({"gitVersion": version}))

    reader = KubeMaintenance(api.session(tmp_path), FakeClock(), NullSink())

    assert reader.component_configuration("kubelet") == expected
