"""A restore without a control plane node that is permanently gone."""

from tests.fakes.simulation import Simulation, kubeadm_cluster
from tests.scenario.operations import etcd


def test_skipped_node_that_still_shows_as_ready_does_not_fail_the_verification(tmp_path, monkeypatch):
    site = kubeadm_cluster(planes=3)
    simulation = Simulation(site, tmp_path, monkeypatch)
    etcd.back_up(simulation)
    lost = site.machines["cp-3"]
    lost.wipe()
    lost.power_off()
    site.change_node("cp-3", ready=True, ready_reason="")  # the node controller has not noticed yet
    simulation.kill(f"{etcd.RESTORE} --skip-node cp-3 --accept OneMemberLost", after="swap")
    del site.members[lost.etcd.member_id]  # the restored data lists only the other two
    site.change_node("cp-3", ready=False, ready_reason="NodeStatusUnknown")

    restored = simulation.run("resume last")

    assert "cp-3 was skipped" in restored.out
