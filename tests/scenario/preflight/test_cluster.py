"""`cluster stop` and `cluster start` report independent problems in one attempt."""

from tests.fakes.pki import DAY_S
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


def test_start_reports_all_that_keeps_the_api_down(tmp_path, monkeypatch):
    cluster = kubeadm_cluster(2, days=(-360, 5))
    run = Simulation(cluster, tmp_path, monkeypatch)
    run("cluster stop --no-snapshot --yes")
    cluster.clock.step_wall(9 * DAY_S)

    out = run("cluster start --skip-node cp-2 --yes", code=20)

    assert blocking_checks(out.err) == {"EtcdQuorum", "ExpiredCertificate"}
    assert not cluster.machines["cp-1"].units.holds  # a repair needs the services
