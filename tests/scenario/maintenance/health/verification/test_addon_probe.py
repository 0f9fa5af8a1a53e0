"""The probe after kubeadm has replaced kube-proxy and CoreDNS."""

import pytest

from orchestrator.maintenance.health.probe.kube_proxy import KUBE_PROXY_LOG, last_error
from tests.fakes.shellhost import ShellHost
from tests.fakes.simulation import Simulation, kubeadm_cluster
from tests.fakes.site_probes import WATCH_ERROR, KubeProxy, add_dns, leftovers

pytestmark = pytest.mark.slow
UPGRADE = "upgrade apply --yes"


@pytest.fixture
def proxy(site):
    return KubeProxy(site)


def cordoned(site):
    return [change[1] for change in site.changes if change[0] == "cordon"]


def test_kube_proxy_without_the_api_stops_the_run_before_the_first_drain(cluster, site, proxy):
    """Source: flanksource/karina#392. The old pods still work, so the probe has to wait for the new ones."""
    proxy.reaches_api, proxy.pod_s = False, 20.0
    cluster.use_settings("recovery-timeout: 10m\n")

    failed = cluster.run(UPGRADE, code=30)

    assert "do not work after 2m" in failed.err
    assert failed.err.partition("error: ")[2].count("on every node") == 1
    assert cordoned(site) == []
    assert leftovers(site) == []
    assert "dial tcp 198.18.0.9:8443" in " ".join(failed.err.split())
    assert "Unhealthy=cp-1" not in failed.err
    for machine in site.machines.values():
        machine.faults.clear()
    cluster.run("resume last")
    assert cordoned(site) == list(site.nodes)


def test_new_run_does_not_get_past_broken_addons(cluster, site, proxy):
    proxy.reaches_api = False
    cluster.run(UPGRADE, code=30)

    cluster.run(UPGRADE, code=30)

    assert cordoned(site) == []


def test_accepting_kube_proxy_skips_the_probe(cluster, site, proxy):
    proxy.starts = False
    assert "kube-proxy is not Ready (CrashLoopBackOff)" in cluster.run(UPGRADE, code=30).err
    assert cordoned(site) == []

    cluster.run("resume last --accept Unhealthy=kube-system/kube-proxy")

    assert cordoned(site) == list(site.nodes)


def test_slow_rollout_does_not_stop_the_run(cluster, proxy):
    proxy.pod_s = 60.0

    assert "not checked: the new kube-proxy on" in cluster.run(UPGRADE).err


def test_services_that_did_not_work_before_do_not_stop_the_run(cluster, site, proxy):
    for machine in site.machines.values():
        machine.faults["stale-rules"] = True

    assert "even before the run" in cluster.run(UPGRADE).out


def test_rejected_probe_is_not_checked(cluster, site, proxy):
    proxy.reaches_api = False
    site.forbidden.add("create_pod")

    assert "no permission for create_pod" in " ".join(cluster.run(UPGRADE).out.split())


@pytest.mark.parametrize(
    ("settings", "line", "is_planned"),
    [("", UPGRADE, True), ("probe-pods: false", UPGRADE, False), ("", f"{UPGRADE} --trial", False)],
)
def test_probe_is_only_planned_if_it_is_on_and_the_addons_change(cluster, settings, line, is_planned):
    cluster.use_settings(settings)

    assert ("try the new addons" in cluster.run(f"{line} --dry-run", code=3).err) == is_planned


@pytest.mark.parametrize(("own_api_server", "drained"), [(True, 2), (False, 0)])
def test_probe_follows_the_last_control_plane_node(tmp_path, monkeypatch, own_api_server, drained):
    site = kubeadm_cluster(planes=3, workers=1)
    add_dns(site)
    KubeProxy(site).reaches_api = False
    for machine in site.planes():
        machine.asks_itself = own_api_server

    failed = Simulation(site, tmp_path, monkeypatch).run(UPGRADE, code=30)

    assert "addons (kube-proxy, CoreDNS)" in failed.err
    assert len(cordoned(site)) == drained
    assert not any(node.unschedulable for node in site.nodes.values())


HARMLESS = 'E0104 02:08:11.0 1 server.go:256] "Kube-proxy configuration may be incomplete or incorrect" err="unset"'
CAUSE = (
    'failed to list *v1.Node: Get "https://198.18.0.9:8443/api/v1/nodes": '
    "dial tcp 198.18.0.9:8443: connect: network is unreachable"
)


@pytest.mark.parametrize(("lines", "quote"), [([WATCH_ERROR, HARMLESS], CAUSE), ([HARMLESS], ""), ([], "")])
def test_last_error_is_read_from_the_host(tmp_path, lines, quote):
    host = ShellHost(tmp_path, "systemctl")
    if lines:
        log = "".join(f"2027-01-04T02:08:10.3Z stderr F {line}\n" for line in lines)
        host.write("/var/log/pods/kube-system_kube-proxy-x7k2p_1234/kube-proxy/0.log", log)

    assert last_error(host.ask("cp-1", KUBE_PROXY_LOG)) == quote
