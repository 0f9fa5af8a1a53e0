"""`etcd defrag` on the simulated cluster."""

from tests.fakes.simulation import Simulation, kubeadm_cluster

MB = 1_000_000


def test_result_counts_a_member_that_crossed_the_threshold_after_the_preview(tmp_path, monkeypatch):
    site = kubeadm_cluster(3)
    first, second, _ = site.planes()
    first.unused_db_bytes = 300 * MB
    simulation = Simulation(site, tmp_path, monkeypatch)

    def confirm_after_a_compaction(_plan):
        second.unused_db_bytes = 300 * MB
        site.pass_time(60)
        return True

    simulation.confirm = confirm_after_a_compaction

    assert "Defragmented 2 of 3 etcd members" in simulation.run("etcd defrag").out
