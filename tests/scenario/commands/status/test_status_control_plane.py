"""What `status` reports about a control plane whose pods all look healthy."""

import json

import pytest

from orchestrator.cli.main import main
from tests.fakes import wire
from tests.fakes.api import Api
from tests.fakes.server import ok, said

ADDRESSES = {"cp-1": "198.18.0.1", "cp-2": "198.18.0.2"}
ENDPOINTS = "/apis/discovery.k8s.io/v1/namespaces/default/endpointslices"


def control_plane_node(name, kubelet):
    node = wire.node(name)
    node["metadata"]["labels"] = {"node-role.kubernetes.io/control-plane": ""}
    node["status"]["addresses"] = [{"type": "InternalIP", "address": ADDRESSES[name]}]
    node["status"]["nodeInfo"]["kubeletVersion"] = kubelet
    return node


def api_server(name, flags):
    pod = wire.pod(f"kube-apiserver-{name}", namespace="kube-system", on=name, owner="")
    pod["metadata"]["annotations"] = {"kubernetes.io/config.mirror": "1"}
    pod["spec"]["containers"] = [{"command": [f"--advertise-address={ADDRESSES[name]}", *flags]}]
    return pod


@pytest.fixture
def status(tmp_path, monkeypatch, capsys):
    """Returns the exit code of `status --check`, its document and its text, for a cluster at v1.37.2."""
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / "state"))

    def run(*, registered=tuple(ADDRESSES), flags=(), kube_proxy="v1.37.2", kubelet="v1.37.2", managed=False):
        pods = [] if managed else [api_server(name, flags) for name in ADDRESSES]
        nodes = [wire.node("worker")] if managed else [control_plane_node(name, kubelet) for name in ADDRESSES]
        template = {"spec": {"containers": [{"image": f"mirror:5000/kube-proxy:{kube_proxy}"}]}}
        slices = wire.listed({"metadata": {}, "endpoints": [{"addresses": [ADDRESSES[n]]} for n in registered or ()]})
        with Api(nodes=nodes, pods=pods) as api:
            api.on("GET", "/api/v1/namespaces/kube-system/pods", ok(wire.listed(*pods)))
            api.on("GET", ENDPOINTS, said(403, "forbidden") if registered is None else ok(slices))
            daemon_sets = wire.listed({"metadata": {"name": "kube-proxy"}, "spec": {"template": template}})
            api.on("GET", "/apis/apps/v1/namespaces/kube-system/daemonsets", ok(daemon_sets))
            outputs = []
            for output in (["-o", "json"], []):
                with pytest.raises(SystemExit) as end:
                    main(["status", "--check", "--kubeconfig", str(api.kubeconfig(tmp_path)), *output])
                outputs.append(capsys.readouterr().out)
        return end.value.code, json.loads(outputs[0]), " ".join(outputs[1].split())

    return run


def test_api_server_that_is_ready_but_not_registered_needs_attention(status):
    code, document, text = status(registered=["cp-1"])

    assert (code, document["detachedApiServers"]) == (20, ["cp-2"])
    assert "orchestrator etcd status" in text


def test_outdated_kube_proxy_needs_attention(status):
    code, document, text = status(kube_proxy="v1.36.3")

    assert (code, document["outdatedKubeProxy"]) == (20, "v1.36.3")
    assert "orchestrator upgrade apply --to 1.37.2" in text


@pytest.mark.parametrize(
    "cluster",
    [
        {},
        {"registered": None},
        {"registered": []},
        {"registered": ["cp-1"], "flags": ["--endpoint-reconciler-type=none"]},
        {"registered": ["cp-1"], "flags": ["--advertise-address=198.18.0.1"]},
        {"kube_proxy": "latest"},
        {"kube_proxy": "v1.37.0-eksbuild.2", "managed": True},
        {"kube_proxy": "v1.36.3", "kubelet": "v1.36.3"},
        {"kube_proxy": "v1.36.3", "flags": ["--emulated-version=1.36"]},
    ],
    ids=str,
)
def test_what_is_unknown_or_intended_raises_no_alarm(status, cluster):
    code, document, _ = status(**cluster)

    assert (code, document["detachedApiServers"], document["outdatedKubeProxy"]) == (0, [], None)
