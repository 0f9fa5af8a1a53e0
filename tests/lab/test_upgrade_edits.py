"""An upgrade of a real cluster that was edited in many places: each edit is refused, rolled back, and then kept."""

import json

import pytest
import yaml

from lab.state import Shape
from tests.lab.real import until
from tests.lab.upgrading import NEW, own_cluster

pytestmark = [pytest.mark.lab, pytest.mark.lab_full]
REFUSED = 20
MANIFESTS = "/etc/kubernetes/manifests"
DROP_IN = "systemd/system/kubelet.service.d/10-kubeadm.conf"
ANONYMOUS = ("-n", "kube-public", "rolebinding/kubeadm:bootstrap-signer-clusterinfo")
DNS = ("-n", "kube-system", "service/kube-dns")
PROXY = "env: [{name: HTTPS_PROXY, value: 'http://127.0.0.1:3128'}, {name: NO_PROXY, value: '198.18.0.0/15'}]"


def edit_hosts(site):
    [worker] = site.workers
    site.real.ssh(
        site.plane,
        f'sed -i "s|^    image: |    {PROXY}\\n&|" {MANIFESTS}/kube-controller-manager.yaml;'
        " echo 'podsPerCore: 90' >> /var/lib/kubelet/config.yaml;"
        " printf 'HTTPS_PROXY=http://127.0.0.1:3128\\nNO_PROXY=*\\n' >> /etc/environment",
    )
    site.real.ssh(
        worker,
        f"rm /etc/{DROP_IN}; sed -i 's|^ExecStart=/usr/bin/kubelet .*|& --max-pods=200|' /usr/lib/{DROP_IN};"
        " printf 'cpuManagerPolicy: static\\nreservedSystemCPUs: \"0\"\\n' >> /var/lib/kubelet/config.yaml;"
        " systemctl daemon-reload; systemctl stop kubelet; rm /var/lib/kubelet/cpu_manager_state;"
        " systemctl start kubelet",
    )
    until("the new capacity", lambda: site.real.read("node", worker)["status"]["capacity"]["pods"] == "200")


def edit_objects(site):
    kubectl = site.real.kubectl
    kubectl("patch", *DNS, "--patch", '{"spec": {"trafficDistribution": "PreferClose"}}')
    kubectl("delete", *ANONYMOUS)
    configuration = yaml.safe_load(config_map(site, "kubeadm-config")["ClusterConfiguration"])
    configuration["controlPlaneEndpoint"] = f"{site.plane}:8443"  # nothing listens there
    patch = {"data": {"ClusterConfiguration": yaml.safe_dump(configuration)}}
    kubectl("patch", "-n", "kube-system", "configmap/kubeadm-config", "--patch", json.dumps(patch))


def config_map(site, name):
    return site.real.read("-n", "kube-system", "configmap", name)["data"]


def errors(site):
    findings = site.command.json("upgrade", "plan", "--to", NEW, code=None)["findings"]
    return {finding["check"] for finding in findings if finding["severity"] in ("error", "forbidden")}


def until_only_edits_block(site, checks):
    until("the cluster to be healthy", lambda: errors(site) <= checks)
    assert errors(site) == checks


def overwrite_them_and_roll_back(site, checks):
    """kube-proxy gets the dead address, which the run must notice before its first drain."""
    accept = ("--accept", ",".join(checks))
    apply = ("upgrade", "apply", site.plane, "--to", NEW, "--no-try-data", "--yes")
    stopped = site.command(*apply, *accept, code=30, timeout_s=1500)
    assert "kube-proxy" in stopped.stderr
    assert not any(cordoned for _, cordoned in site.kubelets().values())

    site.command("upgrade", "rollback", site.plane, "--yes", timeout_s=1200)

    assert "podsPerCore: 90" in site.real.ssh(site.plane, "cat /var/lib/kubelet/config.yaml")
    assert "HTTPS_PROXY" not in site.real.ssh(site.plane, f"cat {MANIFESTS}/kube-apiserver.yaml")


def test_every_edit_is_refused_restored_or_kept(tmp_path):
    with own_cluster("edits", tmp_path, shape=Shape(1, 1)) as site:
        site.command.extra["ORCHESTRATOR_SSH"] = "true"
        assert errors(site) == set()
        proxy_kubeconfig = yaml.safe_load(config_map(site, "kube-proxy")["kubeconfig.conf"])
        edit_hosts(site)
        edit_objects(site)
        expected = {"EditedAddons", "EditedManifests", "EditedUnits", "KubeletSettings", "NewProxy"}
        until_only_edits_block(site, expected)

        overwrite_them_and_roll_back(site, expected)
        until_only_edits_block(site, expected)

        site.command("upgrade", "apply", "--to", NEW, "--keep-edits", "--no-try-data", "--yes", timeout_s=1800)

        [worker] = site.workers
        assert {version for version, _ in site.kubelets().values()} == {f"v{NEW}"}
        assert site.real.read("node", worker)["status"]["capacity"]["pods"] == "200"
        assert "reservedSystemCPUs" in site.real.ssh(worker, "cat /var/lib/kubelet/config.yaml")
        with_proxy = site.real.ssh(site.plane, f"grep -l HTTPS_PROXY {MANIFESTS}/*")
        assert with_proxy.split() == [f"{MANIFESTS}/kube-controller-manager.yaml"]
        assert "PROXY" not in json.dumps(site.real.read("-n", "kube-system", "daemonset/kube-proxy")["spec"])
        assert yaml.safe_load(config_map(site, "kube-proxy")["kubeconfig.conf"]) == proxy_kubeconfig
        assert site.real.read(*DNS)["spec"]["trafficDistribution"] == "PreferClose"
        assert site.real.attempt("get", *ANONYMOUS).returncode == 1
        assert "max-pods" in site.real.ssh(worker, f"cat /etc/kubernetes/upgrade-originals/*/files/usr/lib/{DROP_IN}")
