"""Control planes of the API tier, including prebuilt ones."""

import socket
import subprocess

import pytest

from lab import versions
from lab.api import objects, tier
from lab.api.client import Client
from lab.errors import LabError
from tests.api.command import Command

pytestmark = [pytest.mark.api, pytest.mark.lab_full]


@pytest.fixture
def ready_made(tmp_path):
    """A control plane that runs prebuilt binaries."""
    made = tier.create(tmp_path / "api", version=versions.DEMO, tied=True, ready_made=True)
    yield made
    made.stop()


def test_a_drain_with_a_pdb_is_quick_with_the_older_etcd(ready_made, tmp_path):
    ready_made.start()
    with Client(ready_made) as client:
        objects.ensure_nodes(client, ["n1", "n2"])
        objects.ensure_account(client)
        client.create(objects.deployment("web", 10, node="n1"), objects.budget("web", {"maxUnavailable": 2}))
        client.wait("web on n1", lambda: objects.ready_on(client, "n1") == 10)

        Command(ready_made.kubeconfig, tmp_path)("drain", "n1", "--timeout", "15s")

        assert objects.ready_on(client, "n2") >= 8


def test_port_in_use_is_reported_before_anything_starts(ready_made):
    port = ready_made.ports.scheduler

    with (
        socket.create_server((tier.ADDRESS, port)),
        pytest.raises(LabError, match=f"port {port} .* kube-scheduler") as caught,
    ):
        ready_made.start()

    assert "\n" not in str(caught.value)
    assert [daemon.name for daemon in ready_made.daemons if daemon.pid()] == []


def test_a_control_plane_is_found_again_by_its_directory(ready_made):
    found = tier.load(ready_made.directory)

    assert (found.ports, found.version, found.ready_made) == (ready_made.ports, ready_made.version, True)
    assert subprocess.run([found.kubectl, "version", "--client"], check=False, capture_output=True).returncode == 0
