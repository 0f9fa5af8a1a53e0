"""kube-proxy keeps a load balancer on loopback, as Kubespray sets it up."""

import json

import pytest
import yaml

from orchestrator.cluster.facts.sections import sections
from orchestrator.commands.upgrade.proxy_steps import READ_PROXY_SERVER, SET_PROXY_SERVER
from orchestrator.errors import OrchestratorError
from tests.fakes.shellhost import ShellHost
from tests.scenario.commands.upgrade.test_trial_runs import NEW, Operator

LOCAL = "https://127.0.0.1:6443"


def test_upgrade_puts_the_local_address_back(tmp_path, kubeconfig, capsys):
    operator = Operator(tmp_path / "site", capsys)
    node = operator.site.machines["cp-1"]
    node.proxy_server = LOCAL

    operator.run("apply")

    assert (operator.site.addons, node.proxy_server) == (NEW, LOCAL)


@pytest.mark.parametrize("write", [yaml.safe_dump, json.dumps])
def test_script_changes_only_the_server_and_restarts_kube_proxy(tmp_path, write):
    cluster = {"server": "https://[fd00::1]:6443", "certificate-authority": "/var/run/secrets/ca.crt"}
    users = [{"name": "default", "user": {"tokenFile": "/var/run/secrets/token"}}]
    host = ShellHost(tmp_path / "host")
    host.write("/now", write({"clusters": [{"name": "default", "cluster": cluster}], "users": users}))
    host.program("kubectl", 'case $5 in get) cat /now ;; patch) printf %s "${10}" > /patch ;; esac')

    assert sections(host.ask("cp-1", READ_PROXY_SERVER)).text("server") == cluster["server"]
    host.do(SET_PROXY_SERVER, LOCAL)

    [(key, text)] = json.loads(host.read("/patch"))["data"].items()
    edited = yaml.safe_load(text)
    assert (key, edited["users"]) == ("kubeconfig.conf", users)
    assert edited["clusters"] == [{"name": "default", "cluster": cluster | {"server": LOCAL}}]
    assert "rollout restart" in host.calls("kubectl")[-1]


def test_resume_repeats_a_failed_restart(tmp_path, kubeconfig, capsys):
    operator = Operator(tmp_path / "site", capsys)
    node = operator.site.machines["cp-1"]
    node.proxy_server = LOCAL
    node.faults["proxy_restart"] = "etcdserver: request timed out"
    with pytest.raises(OrchestratorError, match="request timed out"):
        operator.world.start(operator.type("apply").plan)
    del node.faults["proxy_restart"]

    operator.world.resume()

    assert node.proxy_restarts == 1
