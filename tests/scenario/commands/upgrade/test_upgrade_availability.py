"""The runs of upgrades record which applications fall below their replicas, and no others do."""

import pytest

from orchestrator.cluster.connection import ConnectionSettings
from orchestrator.commands.cordon import plan as cordon_plan
from orchestrator.engine import runs
from orchestrator.engine.events import NullSink
from orchestrator.engine.plan import Plan
from orchestrator.kube.replicas import PATHS
from orchestrator.maintenance.runs.reports import report
from orchestrator.operations import App
from tests.fakes import wire
from tests.fakes.api import Api
from tests.fakes.server import Stream, ok, said

DEPLOYMENTS, _ = PATHS["Deployment"]


@pytest.fixture
def api(monkeypatch, tmp_path):
    """A cluster with an application that has all its replicas."""
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / "state"))
    with Api(nodes=[wire.node("n1")]) as running:
        for path, _ in PATHS.values():
            running.on("WATCH", path, lambda _: Stream())
        running.on("GET", DEPLOYMENTS, ok(wire.listed(deployment(ready=3))))
        yield running


def deployment(ready):
    return {
        "metadata": {"namespace": "shop", "name": "web"},
        "spec": {"replicas": 3},
        "status": {"readyReplicas": ready},
    }


def perform(api, directory, kind):
    """Carries out a run of this kind, and gives its report."""
    app = App(ConnectionSettings(str(api.kubeconfig(directory))), NullSink())
    cordon = cordon_plan.cordon(("n1",), owner="ann", reason="")
    app.perform(Plan(kind, f"{kind} n1", cordon.waves), on_preview=lambda _: None)
    return report.load(runs.last().id)


def test_workload_that_loses_replicas_is_in_the_report(api, tmp_path):
    cordon, watched = api._patch_node, Stream()
    api.on("WATCH", DEPLOYMENTS, watched)

    def fall(request):
        """The node is cordoned once the application has fallen, and the recorder has seen it."""
        api.wait_for("WATCH", DEPLOYMENTS)
        watched.push("MODIFIED", deployment(ready=1)).end()
        api.wait_for("WATCH", DEPLOYMENTS, 2)
        return cordon(request)

    api.on("PATCH", "/api/v1/nodes/*", fall)

    [row] = perform(api, tmp_path, "upgrade").availability

    assert (row.name, row.lowest, row.wanted, row.before) == ("shop/web", 1, 3, False)


def test_upgrade_works_without_permission_to_list_workloads(api, tmp_path):
    for path, _ in PATHS.values():
        api.on("GET", path, said(403, "forbidden"))

    found = perform(api, tmp_path, "upgrade")

    assert (found.state, found.availability) == ("finished", None)


def test_other_runs_list_no_applications(api, tmp_path):
    found = perform(api, tmp_path, "cordon")

    assert found.availability is None
    assert api.asked(path=DEPLOYMENTS) == []
