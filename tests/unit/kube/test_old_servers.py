"""What differs on old API servers: beta APIs, generated tokens, default objects, labels and metrics."""

import json
from dataclasses import replace

import pytest

from orchestrator.kube.beta_apis import fallback
from orchestrator.kube.manifests import is_recreated_by_kubernetes, prepare_for_apply
from orchestrator.kube.metrics import object_counts
from orchestrator.kube.model import Node

BUDGETS = "/apis/policy/v1/poddisruptionbudgets"


def status(code, message="", **details):
    return json.dumps({"kind": "Status", "code": code, "message": message, "details": details}).encode()


def converted(path, document):
    return json.loads(fallback("GET", path, None, status(404)).convert(json.dumps(document).encode()))


@pytest.mark.parametrize("rejection", [status(404), b"404 page not found"])
def test_missing_stable_api_is_replaced_by_the_beta_one(rejection):
    beta = fallback("GET", "/apis/batch/v1/namespaces/v1/cronjobs/night", None, rejection)

    assert beta.path == "/apis/batch/v1beta1/namespaces/v1/cronjobs/night"
    assert beta.convert(b'{"a": 1}') == b'{"a": 1}'


@pytest.mark.parametrize(
    ("method", "path", "rejection"),
    [
        ("GET", "/apis/policy/v1/namespaces/a/poddisruptionbudgets/web", status(404, kind="poddisruptionbudgets")),
        ("GET", BUDGETS, status(400, "invalid selector")),
        ("POST", BUDGETS, status(404)),
        ("GET", "/apis/batch/v1/jobs", status(404)),
        ("GET", "/api/v1/nodes/n1", status(404)),
    ],
)
def test_other_rejections_are_final(method, path, rejection):
    assert fallback(method, path, None, rejection) is None


def test_eviction_is_repeated_with_the_same_options():
    body = {"apiVersion": "policy/v1", "kind": "Eviction", "deleteOptions": {"dryRun": ["All"]}}
    rejection = status(400, 'no kind "Eviction" is registered for version "policy/v1" in scheme "x"')

    beta = fallback("POST", "/eviction", body, rejection)

    assert (beta.path, beta.body) == ("/eviction", {**body, "apiVersion": "policy/v1beta1"})


def test_empty_selector_of_a_beta_pdb_selects_no_pods():
    empty, web = {"spec": {"selector": {"matchLabels": {}}}}, {"spec": {"selector": {"matchLabels": {"app": "web"}}}}

    assert converted(BUDGETS, {"items": [empty, web]}) == {"items": [{"spec": {}}, web]}
    assert converted(BUDGETS, {"type": "ADDED", "object": empty}) == {"type": "ADDED", "object": {"spec": {}}}
    assert converted(BUDGETS, empty) == {"spec": {}}
    assert converted(BUDGETS, {"items": []}) == {"items": []}


def test_beta_endpoints_get_their_node_names():
    slices = {"items": [{"endpoints": [{"topology": {"kubernetes.io/hostname": "n1"}}, {}]}, {"endpoints": None}]}

    first, _ = converted("/apis/discovery.k8s.io/v1/namespaces/a/endpointslices", slices)["items"]

    assert [endpoint.get("nodeName") for endpoint in first["endpoints"]] == ["n1", None]


def test_page_of_a_proxy_is_not_converted():
    assert fallback("GET", BUDGETS, None, status(404)).convert(b"<html>") == b"<html>"


@pytest.mark.parametrize("account", ["app", "a" * 60])
def test_account_loses_only_its_generated_token(account):
    token = {"name": f"{account}-token-"[:58] + "x7k2q"}
    stored = {"apiVersion": "v1", "kind": "ServiceAccount", "metadata": {"name": account, "selfLink": "/x"}}

    assert prepare_for_apply({**stored, "secrets": [token]}).manifest == {**stored, "metadata": {"name": account}}
    assert prepare_for_apply({**stored, "secrets": [token, {"name": "git"}]}).manifest["secrets"] == [{"name": "git"}]


def test_pod_loses_the_volume_of_its_generated_token():
    own = {"name": "own", "secret": {"secretName": "own"}}
    spec = {
        "serviceAccountName": "app",
        "volumes": [own, {"name": "token", "secret": {"secretName": "app-token-x7k2q"}}],
        "initContainers": [{"volumeMounts": [{"name": "token"}]}],
        "containers": [{"volumeMounts": [{"name": "token"}, {"name": "own"}]}],
    }

    cleaned = prepare_for_apply({"apiVersion": "v1", "kind": "Pod", "metadata": {}, "spec": spec}).manifest["spec"]

    assert cleaned["volumes"] == [own]
    assert (cleaned["initContainers"], cleaned["containers"]) == ([{}], [{"volumeMounts": [{"name": "own"}]}])


@pytest.mark.parametrize(
    ("managers", "annotations", "is_default"),
    [
        ([], {}, True),
        (["kubectl-edit"], {}, False),
        ([], {"apf.kubernetes.io/autoupdate-spec": "false"}, False),
        (["kubectl-edit"], {"apf.kubernetes.io/autoupdate-spec": "true"}, True),
    ],
)
def test_default_flow_schema_is_recognized_without_its_annotation(managers, annotations, is_default):
    built_in = [f"api-priority-and-fairness-config-{role}-v1" for role in ("producer", "consumer")]
    metadata = {"annotations": annotations, "managedFields": [{"manager": name} for name in (*built_in, *managers)]}
    stored = {"apiVersion": "flowcontrol.apiserver.k8s.io/v1beta1", "kind": "FlowSchema", "metadata": metadata}

    assert is_recreated_by_kubernetes(stored) is is_default


def test_master_is_a_control_plane_node():
    node = Node.at("n1", "")

    assert replace(node, roles=("master",)).control_plane
    assert not replace(node, roles=("worker",)).control_plane


def test_objects_are_counted_by_the_former_metric():
    assert object_counts('etcd_object_counts{resource="jobs.batch"} 35\n') == {"jobs.batch": 35}
