"""The packages of RKE2, with a real dnf."""

import pytest

from orchestrator.maintenance.system.facts import select
from orchestrator.maintenance.system.package_steps import read_updates
from tests.fakes.dnfhost import DnfHost
from tests.fakes.updating import Node

pytestmark = pytest.mark.lab_full
OWN = ("k3s-selinux", "rke2-common", "rke2-server")


def test_rke2_stays_unless_it_is_named_and_then_the_node_is_drained(tmp_path):
    """rancher/rke2#9305: `dnf update` upgraded Kubernetes."""
    host = DnfHost(tmp_path / "host")
    host.offer("1", dict.fromkeys(("curl", *OWN), ""))
    host.do(f"dnf install -y curl {' '.join(OWN)}")
    host.offer("2", dict.fromkeys(("curl", *OWN), ""))

    everything, named = (read_updates(Node(host), "n", select(packages)) for packages in ("all", "rke2-*"))

    assert ([update.name for update in everything.updates], everything.kept) == (["curl"], OWN)
    assert named.restarts == ("rke2-common", "rke2-server")
