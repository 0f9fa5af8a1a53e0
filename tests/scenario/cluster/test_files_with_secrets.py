"""Files whose secrets must stay on the host are read there by kubectl, however they are written."""

import json

import pytest
import yaml

from tests.fakes import scripts
from tests.fakes.shellhost import ShellHost


def with_comments(document):
    return yaml.safe_dump(document, sort_keys=False, indent=4).replace("\n", "  # note\r\n")


LAYOUTS = pytest.mark.parametrize("write", [json.dumps, with_comments])
READ_SERVER = scripts.using("cluster/facts/kubeconfig.sh", "kubeconfig_value /admin.conf server")


def kubeconfig(*names):
    return {
        "clusters": [{"name": name, "cluster": {"server": f"https://{name}:6443"}} for name in names],
        "contexts": [{"name": name, "context": {"cluster": name}} for name in names],
        "current-context": names[-1],
    }


@LAYOUTS
def test_server_is_that_of_the_current_context(tmp_path, write):
    host = ShellHost(tmp_path, "kubectl")
    host.write("/admin.conf", write(kubeconfig("added", "own")))

    assert host.do(READ_SERVER) == "https://own:6443\n"


@LAYOUTS
def test_only_server_is_found_without_kubectl(tmp_path, write):
    host = ShellHost(tmp_path)
    host.write("/admin.conf", write(kubeconfig("own")))

    assert host.do(READ_SERVER) == "https://own:6443\n"


@LAYOUTS
def test_kubeadm_gets_the_api_servers_proxies_and_no_other_variable(tmp_path, write):
    variables = [{"value": "http://me:$(id)@proxy", "name": "HTTPS_PROXY"}, {"name": "GOGC", "value": "50"}]
    pod = {"apiVersion": "v1", "kind": "Pod", "spec": {"containers": [{"env": variables}]}}
    host = ShellHost(tmp_path, "kubectl")
    host.write("/etc/kubernetes/manifests/kube-apiserver.yaml", write(pod))

    environment = host.do(scripts.using("cluster/facts/proxies.sh", "with_proxies env")).splitlines()

    assert "HTTPS_PROXY=http://me:$(id)@proxy" in environment
    assert "GOGC=50" not in environment
