"""`cluster stop` and `cluster start` report independent problems in one attempt."""

from tests.fakes.refusals import blocking_checks
from tests.fakes.simulation import Simulation, kubeadm_cluster
from tests.fakes.site_etcd import ALARMS


def test_stop_reports_all_problems(tmp_path, monkeypatch):
    cluster = kubeadm_cluster()
    cluster.alarms = [{"memberID": 1, "alarm": ALARMS["NOSPACE"]}]
    cluster.change_node("node-1", container_runtime="cri-o://1.34.0")
    cluster.machines["node-1"].power.container = True

    out = Simulation(cluster, tmp_path, monkeypatch).run("cluster stop --poweroff --yes", code=20)

    assert blocking_checks(out.err) == {"EtcdAlarm", "NoCrictl", "CannotPowerOff"}
    assert (cluster.changes, cluster.diary) == ([], [])
