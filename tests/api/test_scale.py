"""A cluster of thousands of nodes: commands read it once, and their output stays short."""

import pytest

from lab.api import objects

pytestmark = [pytest.mark.api, pytest.mark.lab_full]

NODES = 3000
PODS = 4


@pytest.fixture(scope="module")
def crowd(load):
    names = [f"crowd-{number}" for number in range(NODES)]
    objects.ensure_nodes(load, names)
    load.create(*(objects.pod(f"{name}-{i}", name) for name in names for i in range(PODS)))
    last = f"/api/v1/namespaces/default/pods/{names[-1]}-{PODS - 1}"
    load.wait("the pods to run", lambda: load.get(last)["status"].get("phase") == "Running", timeout_s=300)
    return names


def test_a_drain_among_thousands_of_nodes_lists_all_pods_once_for_its_forecast(crowd, orchestrator, requests):
    orchestrator("drain", crowd[7], "--force")

    asked = [(verb, uri) for verb, uri, _ in requests() if "continue=" not in uri]  # without the later pages
    lists = [uri for verb, uri in asked if verb == "list" and "/pods" in uri]
    of_all_nodes = [uri for uri in lists if f"spec.nodeName%3D{crowd[7]}" not in uri]
    # The list with a selector looks for pods that killed runs have left behind.
    assert ["labelSelector" in uri for uri in of_all_nodes] == [False, True], lists
    without_lock = [uri for _, uri in asked if "/leases" not in uri]  # a slow machine renews the lock more often
    assert len(without_lock) < 42 + PODS, without_lock


def test_status_of_thousands_of_nodes_lists_them_all(crowd, orchestrator):
    found = orchestrator.json("status")

    assert found["summary"]["nodes"] == NODES + 2
    assert len(orchestrator.json("unmanaged")["pods"]) >= (NODES - 1) * PODS


def test_the_table_of_thousands_of_nodes_fits_a_screen_or_two(crowd, orchestrator):
    said = orchestrator("status").stdout

    assert len(said.splitlines()) < 150
