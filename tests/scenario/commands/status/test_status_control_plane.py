"""What `status` reports about a control plane whose pods all look healthy."""

import json

import pytest

from orchestrator.cli.main import main
from tests.fakes import wire
from tests.fakes.api import Api
from tests.fakes.server import ok, said

ADDRESSES = {"cp-1": "198.18.0.1", "cp-2": "198.18.0.2"}
ENDPOINTS = "/apis/discovery.k8s.io/v1/namespaces/default/endpointslices"
ADDONS = "/apis/apps/v1/namespaces/kube-system"
CONFIGURATION = "/api/v1/namespaces/kube-system/configmaps/kubeadm-config"


def addon(name, tag, manager="kubeadm"):
    """Return a list with one add-on, whose image was last set by `manager`."""
    fields = {"f:spec": {"f:template": {"f:spec": {"f:containers": {f'k:{{"name":"{name}"}}': {"f:image": {}}}}}}}
    metadata = {"name": name, "managedFields": [{"manager": manager, "fieldsV1": fields}]}
    template = {"spec": {"containers": [{"name": name, "image": f"mirror:5000/{name}:{tag}"}]}}
    return ok(wire.listed({"metadata": metadata, "spec": {"template": template}}))


def configuration(more=""):
    return ok({"data": {"ClusterConfiguration": f"kind: ClusterConfiguration\n{more}"}})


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

    def run(
        *, registered=tuple(ADDRESSES), flags=(), kube_proxy="v1.37.2", kubelet="v1.37.2", managed=False, answers=()
    ):
        pods = [] if managed else [api_server(name, flags) for name in ADDRESSES]
        nodes = [wire.node("worker")] if managed else [control_plane_node(name, kubelet) for name in ADDRESSES]
        slices = wire.listed({"metadata": {}, "endpoints": [{"addresses": [ADDRESSES[n]]} for n in registered or ()]})
        with Api(nodes=nodes, pods=pods) as api:
            api.on("GET", "/api/v1/namespaces/kube-system/pods", ok(wire.listed(*pods)))
            api.on("GET", ENDPOINTS, said(403, "forbidden") if registered is None else ok(slices))
            api.on("GET", f"{ADDONS}/daemonsets", addon("kube-proxy", kube_proxy))
            api.on("GET", CONFIGURATION, configuration())
            for path, answer in dict(answers).items():
                api.on("GET", path, answer)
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


OLD_COREDNS = {f"{ADDONS}/daemonsets": ok(wire.listed()), f"{ADDONS}/deployments": addon("coredns", "v1.14.2")}


@pytest.mark.parametrize(
    "kube_proxy", [ok(wire.listed()), addon("kube-proxy", "v1.37.2", "kubectl-set")], ids=["absent", "fixed by hand"]
)
def test_outdated_coredns_needs_attention(status, kube_proxy):
    code, document, text = status(answers=OLD_COREDNS | {f"{ADDONS}/daemonsets": kube_proxy})

    assert (code, document["outdatedCoreDns"], document["outdatedKubeProxy"]) == (20, "v1.14.2", None)
    assert "orchestrator upgrade apply --to 1.37.2" in text


INTENDED = {
    "current": {f"{ADDONS}/deployments": addon("coredns", "v1.14.6")},
    "installed by Helm": {f"{ADDONS}/deployments": addon("coredns", "v1.14.2", "helm")},
    "pinned by digest": {f"{ADDONS}/deployments": addon("coredns", "v1.14.2@sha256:12")},
    "pinned by tag": {CONFIGURATION: configuration("dns: {imageTag: v1.14.2}")},
    "skipped or patched": {f"{ADDONS}/daemonsets": addon("kube-proxy", "v1.37.2")},
    "configuration forbidden": {CONFIGURATION: said(403, "forbidden")},
    "both disabled": {
        f"{ADDONS}/daemonsets": addon("kube-proxy", "v1.36.3"),
        CONFIGURATION: configuration("dns: {disabled: true}\nproxy: {disabled: true}"),
    },
}


@pytest.mark.parametrize("case", INTENDED)
def test_coredns_that_kubeadm_would_not_upgrade_raises_no_alarm(status, case):
    code, document, _ = status(answers=OLD_COREDNS | INTENDED[case])

    assert (code, document["outdatedCoreDns"]) == (0, None)


def only(nodes, pods):
    lists = {"/api/v1/nodes": nodes, "/api/v1/pods": pods, "/api/v1/namespaces/kube-system/pods": pods}
    return {path: ok(wire.listed(*items)) for path, items in lists.items()}


@pytest.mark.parametrize(
    "answers",
    [only([], []), only([wire.node("cp-1")], [api_server("cp-1", ())])],
    ids=["nothing", "its kubelet has registered again"],
)
def test_stray_api_server_of_an_empty_cluster_needs_attention(status, answers):
    code, document, text = status(answers=answers)

    assert (code, document["empty"]) == (20, True)
    assert "Nothing needs attention" not in text


def test_managed_cluster_may_have_no_nodes(status):
    code, document, _ = status(answers=only([], []) | {"/version": ok({"gitVersion": "v1.37.2-eks-1a2b"})})

    assert (code, document["empty"]) == (0, False)
