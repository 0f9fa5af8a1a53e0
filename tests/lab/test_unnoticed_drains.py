"""Drains of real nodes, as seen by the clients of a workload with one replica and no preStop hook."""

import pytest

from lab.upgrades import application
from lab.upgrades.access import Access
from lab.upgrades.askers import ServiceClient

pytestmark = [pytest.mark.lab, pytest.mark.lab_full]


@pytest.fixture
def single(real):
    """The workload, and the node of its only pod."""
    access = Access(real.cluster)
    app = application.deploy(access, replicas=1, needed=0, hook=False)
    [pod] = access.read("-n", app.namespace, "pods", "--field-selector=status.phase=Running")["items"]
    yield access, app, pod["spec"]["nodeName"]
    real.kubectl("uncordon", pod["spec"]["nodeName"])
    real.kubectl("delete", "namespace", app.namespace, "--wait=false")


def test_drain_causes_no_failed_requests(single, orchestrator):
    access, app, node = single

    with ServiceClient(access, app, every_s=0.02) as client:
        orchestrator("drain", node, "--ignore-daemonsets", "--move-first", "always", "--timeout", "2m")
        answers = client.stop()

    assert answers.failures == (), str(answers)
    assert access.read("-n", app.namespace, "deployment", application.NAME)["metadata"]["generation"] == 1
