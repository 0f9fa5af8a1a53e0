"""Drains of real nodes, as seen by the clients of a workload with one replica and no preStop hook."""

import pytest

from lab.state import Shape
from lab.upgrades import application
from lab.upgrades.access import Access
from lab.upgrades.askers import ServiceClient
from tests.lab.real import lab
from tests.lab.upgrading import APPLY, RETRY_TIMEOUT_S, own_cluster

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


def test_update_or_upgrade_of_all_nodes_causes_no_failed_requests(tmp_path):
    with own_cluster("unnoticed", tmp_path, shape=Shape(1, 3)) as site:
        app = application.deploy(site.access, replicas=1, needed=0, hook=False)
        for node in site.workers:
            lab("packages", node, "older")

        with ServiceClient(site.access, app, every_s=0.05) as client:
            updated = site.command(
                "os-upgrade", *site.workers, "--ssh", "--yes", "--reboot", "always", timeout_s=RETRY_TIMEOUT_S
            )
            upgraded = site.command(*APPLY, timeout_s=RETRY_TIMEOUT_S)
            answers = client.stop()

    assert "reboot" in updated.stderr
    assert "kubeadm" in upgraded.stderr
    assert answers.failures == (), str(answers)
