"""Nodes of k3s and RKE2 are neither added nor removed."""

import pytest

from orchestrator.errors import Refused
from orchestrator.maintenance.nodes.membership.add import command as add
from orchestrator.maintenance.nodes.membership.remove import command as remove
from orchestrator.maintenance.nodes.membership.remove.plan import RemoveRequest
from tests.fakes.rancher import ETCD_ONLY, SERVER, lay_out
from tests.fakes.site_world import Desk
from tests.fakes.world import FLAGS


@pytest.mark.parametrize("program", ["k3s", "rke2"])
def test_refusal_explains_how_nodes_join_and_leave_on_that_distribution(tmp_path, program):
    desk = Desk(tmp_path, planes=2, workers=1)
    lay_out(desk.site, program, SERVER, ETCD_ONLY)

    with pytest.raises(Refused, match="kubeadm"):
        add.prepare(desk.app, add.AddOptions(("new",), "worker"), desk.said.append)
    with pytest.raises(Refused, match="kubeadm") as refused:
        remove.prepare(desk.app, ["cp-2"], RemoveRequest("ann", FLAGS, 60.0), desk.said.append, unreachable=False)

    assert "uninstall" in refused.value.remedy
