"""kube-proxy keeps a load balancer on loopback, as Kubespray sets it up."""

import json

from orchestrator.commands.upgrade.proxy_steps import SET_PROXY_SERVER
from tests.fakes.shellhost import ShellHost
from tests.scenario.commands.upgrade.test_trial_runs import NEW, Operator

LOCAL = "https://127.0.0.1:6443"


def test_upgrade_puts_the_local_address_back(tmp_path, kubeconfig, capsys):
    operator = Operator(tmp_path / "site", capsys)
    node = operator.site.machines["cp-1"]
    node.proxy_server = LOCAL

    operator.run("apply")

    assert (operator.site.addons, node.proxy_server) == (NEW, LOCAL)


def test_script_changes_only_the_server_and_restarts_kube_proxy(tmp_path):
    def configmap(server):
        return {"data": {"config.conf": "mode: ipvs\n", "kubeconfig.conf": f"    server: {server}\n  name: default"}}

    host = ShellHost(tmp_path / "host")
    host.write("/now", json.dumps(configmap("https://[fd00::1]:6443")))
    host.program("kubectl", "case $5 in get) cat /now ;; replace) cat > /new ;; rollout) : > /restarted ;; esac")

    host.do(SET_PROXY_SERVER, LOCAL)

    assert json.loads(host.read("/new")) == configmap(LOCAL)
    assert host.path("/restarted").exists()
