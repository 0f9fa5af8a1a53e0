"""Kubelet heartbeats, leader election, kubeadm's configuration, and requests for deprecated APIs."""

from dataclasses import replace

import pytest

from orchestrator.errors import ApiError, ApiForbidden, ApiUnreachable
from orchestrator.kube.maintenance import KubeMaintenance
from orchestrator.kube.model import FieldManagerUse, LeaseRenewal
from tests.fakes.server import RETRY_TIMEOUT_S, HangUp, Silence, ok, page, said
from tests.fakes.sink import Recorder

LEASES = "/apis/coordination.k8s.io/v1/namespaces"
SETTINGS = "/api/v1/namespaces/kube-system/configmaps/kubeadm-config"
METRICS = """# HELP apiserver_requested_deprecated_apis Gauge of deprecated APIs that have been requested
apiserver_requested_deprecated_apis{group="",removed_release="",resource="endpoints",subresource="",version="v1"} 1
apiserver_requested_deprecated_apis{group="batch",removed_release="1.40",resource="cronjobs",version="v1"} 1
apiserver_requested_deprecated_apis{group="policy",removed_release="1.25",resource="gone",version="v1beta1"} 0
apiserver_request_total{code="200"} 12
"""


@pytest.fixture
def reader(server, clock, tmp_path):
    return KubeMaintenance(server.session(tmp_path), clock, Recorder(), retry_timeout_s=RETRY_TIMEOUT_S)


AT = 1795514400.0


def lease(at, said_at="Tue, 24 Nov 2026 10:00:07 GMT"):
    return replace(ok({"spec": {"renewTime": at} if at else {}}), headers={"Date": said_at})


@pytest.mark.parametrize(
    ("at", "found"), [("2026-11-24T10:00:00.500000Z", LeaseRenewal(AT + 0.5, AT + 7)), (None, None)]
)
def test_a_heartbeat_is_the_renewal_of_the_nodes_lease(server, reader, at, found):
    server.on("GET", f"{LEASES}/kube-node-lease/leases/n1", lease(at))

    assert reader.kubelet_lease("n1") == found


@pytest.mark.parametrize("headers", [{"Date": ""}, {"Date": "yesterday"}])
def test_local_time_is_used_without_a_date_header(server, reader, clock, headers):
    answer = replace(lease("2026-11-24T10:00:00Z"), headers=headers)
    server.on("GET", f"{LEASES}/kube-node-lease/leases/n1", answer)

    assert reader.kubelet_lease("n1").server_now == clock.wall()


PROXY = "/api/v1/nodes/n1/proxy"


@pytest.mark.parametrize(
    ("answer", "alive", "text"),
    [
        (page(200, "ok"), True, "responds"),
        (page(403, "Forbidden (user=apiserver)"), True, "responds"),
        (said(503, "error trying to reach service: dial tcp 10.0.0.1:10250: i/o timeout"), False, "i/o timeout"),
        (said(503, "dial tcp 10.0.0.1:10250: connect: no route to host"), False, "no route to host"),
        (said(503, "dial tcp 10.0.0.1:10250: connect: connection refused"), True, "connection refused"),
        (said(503, "proxy error from 127.0.0.1:6443 while dialing 10.0.0.1:10250, code 502"), False, "code 502"),
        (said(503, "error trying to reach service: remote error: tls: internal error"), True, "tls"),
    ],
    ids=["well", "refuses", "timeout", "no route", "no kubelet on a machine that runs", "no tunnel", "no certificate"],
)
def test_a_kubelet_is_asked_once_by_the_api_server(server, reader, answer, alive, text):
    server.on("GET", f"{PROXY}/healthz", answer)

    reported = reader.ask_kubelet("n1")

    assert reported.alive is alive
    assert text in reported.text


@pytest.mark.parametrize(
    ("answer", "failure"),
    [
        (page(200, "ok"), ""),
        (said(503, "error trying to reach service: remote error: tls: internal error"), "tls: internal error"),
        (
            said(503, "error trying to reach service: x509: certificate signed by unknown authority"),
            "unknown authority",
        ),
        (said(503, "dial tcp 10.0.0.1:10250: connect: connection refused"), "connection refused"),
        (said(503, "net/http: TLS handshake timeout"), "TLS handshake timeout"),
    ],
    ids=["well", "no certificate yet", "another authority", "refused", "packets are lost"],
)
def test_kubelet_failure_quotes_the_api_server(server, reader, answer, failure):
    server.on("GET", f"{PROXY}/healthz", answer)

    reported = reader.kubelet_failure("n1")

    assert reported.endswith(failure)
    assert bool(reported) is bool(failure)


def test_a_server_that_has_just_started_does_not_ask_kubelets_yet(server, reader):
    server.on("GET", f"{PROXY}/healthz", said(403, "nodes is forbidden", reason="Forbidden"))
    server.on("GET", "/readyz", said(403, "forbidden", reason="Forbidden"))

    assert "starting" in reader.kubelet_failure("n1")


def test_unreachable_api_server_is_not_a_dead_kubelet(server, reader):
    server.on("GET", f"{PROXY}/healthz", HangUp())

    with pytest.raises(ApiUnreachable):
        reader.ask_kubelet("n1")


def test_kubelet_is_asked_again_after_a_lost_api_connection(server, reader):
    server.on("GET", f"{PROXY}/healthz", HangUp(), page(200, "ok"))

    assert reader.ask_kubelet("n1").alive


def test_kubelet_timeout_only_counts_if_the_api_server_responds(server, reader):
    server.on("GET", f"{PROXY}/healthz", Silence())
    server.on("GET", "/api/v1/nodes", ok())
    assert "did not respond" in reader.kubelet_failure("n1", timeout_s=0.1)

    server.on("GET", "/api/v1/nodes", HangUp())
    with pytest.raises(ApiUnreachable):
        reader.kubelet_failure("n1", timeout_s=0.1)


def test_missing_permission_for_kubelets_is_reported(server, reader):
    server.on("GET", f"{PROXY}/healthz", said(403, "nodes is forbidden", reason="Forbidden"))
    server.on("GET", "/readyz", page(200, "ok", "text/plain"))

    with pytest.raises(ApiForbidden, match="kubelet of n1"):
        reader.ask_kubelet("n1")


def test_a_kubelet_lists_the_pods_that_run(server, reader):
    pods = [{"metadata": {"namespace": "web", "name": name, "uid": name}} for name in ("a", "b")]
    server.on("GET", f"{PROXY}/runningpods/", ok({"kind": "PodList", "metadata": {}, "items": pods}))

    assert reader.running_pods("n1") == ("web/a", "web/b")


def test_a_leader_is_who_renews_the_lease_of_a_component(server, reader):
    server.on("GET", f"{LEASES}/kube-system/leases/kube-scheduler", lease("2026-11-24T10:00:00Z"))
    server.on("GET", f"{LEASES}/kube-system/leases/kube-controller-manager", said(404, "no lease"))

    assert (reader.leader_lease("kube-scheduler"), reader.leader_lease("kube-controller-manager")) == (
        LeaseRenewal(AT, AT + 7),
        None,
    )


def test_ping_is_one_read(server, reader):
    server.on("GET", "/api/v1/nodes", ok({"items": []}))

    reader.ping_api()

    assert [str(request) for request in server.requests] == ["GET /api/v1/nodes"]


def test_ping_is_repeated_after_a_closed_connection(server, reader, clock):
    server.on("GET", "/api/v1/nodes", HangUp(), ok({"items": []}))

    reader.ping_api()

    assert clock.now() == 0


@pytest.mark.parametrize("reply", [HangUp(), said(503, "starting")])
def test_ping_does_not_retry(server, reader, clock, reply):
    server.on("GET", "/api/v1/nodes", reply)

    with pytest.raises(ApiError) as caught:
        reader.ping_api()

    assert caught.value.retryable
    assert clock.now() == 0


def test_kubeadm_configuration_is_read(server, reader):
    server.on("GET", SETTINGS, ok({"data": {"ClusterConfiguration": "kubernetesVersion: v1.36.3\n"}}))

    assert reader.kubeadm_configuration() == "kubernetesVersion: v1.36.3\n"


def test_cluster_without_kubeadm_has_no_configuration(server, reader):
    server.on("GET", SETTINGS, said(404, "not found"))

    assert reader.kubeadm_configuration() == ""


def test_deprecated_apis_are_those_that_were_asked_for(server, reader):
    server.on("GET", "/metrics", page(200, METRICS, "text/plain"))

    assert reader.deprecated_apis_in_use() == ("batch/v1/cronjobs@1.40", "v1/endpoints@")


def test_forbidden_metrics_differ_from_empty_metrics(server, reader):
    server.on("GET", "/readyz", page(200, "[+]etcd ok\n", "text/plain"))
    server.on("GET", "/metrics", said(403, "forbidden", reason="Forbidden"))

    assert reader.deprecated_apis_in_use() is None


def test_server_error_is_not_mistaken_for_a_missing_object(server, reader):
    for path in (SETTINGS, f"{LEASES}/kube-node-lease/leases/n1"):
        server.on("GET", path, said(500, "etcd is away"))

    for ask in (reader.kubeadm_configuration, lambda: reader.kubelet_lease("n1")):
        with pytest.raises(ApiError):
            ask()


# ---- who wrote in versions that go ------------------------------------------------------------------------------

GROUP = ok({"preferredVersion": {"groupVersion": "flow.io/v1"}})
RESOURCES = ok(
    {
        "resources": [
            {"name": "schemas", "verbs": ["get", "list"]},
            {"name": "schemas/status", "verbs": ["get", "list"]},
            {"name": "reviews", "verbs": ["create"]},
            {"name": "levels", "verbs": ["list"]},
        ]
    }
)


def written(name, *managers, namespace=""):
    fields = [{"manager": who, "apiVersion": version} for who, version in managers]
    return {"metadata": {"name": name, "namespace": namespace, "managedFields": fields}}


def test_field_managers_of_a_removed_version_are_found(server, reader):
    server.on("GET", "/apis/flow.io", GROUP)
    server.on("GET", "/apis/flow.io/v1", RESOURCES)
    helm, admin = ("helm", "flow.io/v1beta3"), ("kubectl", "flow.io/v1beta3")
    schemas = [written("a", helm, ("kubectl", "flow.io/v1")), written("b", helm, admin, namespace="shop"), written("c")]
    server.on("GET", "/apis/flow.io/v1/schemas", ok({"items": schemas}))
    server.on("GET", "/apis/flow.io/v1/levels", ok({"items": [written("l", helm)]}))

    found = reader.field_manager_uses(["flow.io/v1beta3"])

    assert found == (
        FieldManagerUse("flow.io/v1beta3/levels", "helm", 1, "l"),
        FieldManagerUse("flow.io/v1beta3/schemas", "helm", 2, "a"),
        FieldManagerUse("flow.io/v1beta3/schemas", "kubectl", 1, "shop/b"),
    )


def test_only_the_removed_resource_is_listed_and_only_its_metadata(server, reader):
    server.on("GET", "/apis/flow.io", GROUP)
    server.on("GET", "/apis/flow.io/v1", RESOURCES)
    server.on("GET", "/apis/flow.io/v1/levels", ok({"items": []}))

    assert reader.field_manager_uses(["flow.io/v1beta3/levels", "flow.io/v1alpha1/others"]) == ()

    (asked,) = [r for r in server.requests if r.path == "/apis/flow.io/v1/levels"]
    assert "PartialObjectMetadataList" in asked.headers["Accept"]


def test_missing_group_has_no_field_managers(server, reader):
    server.on("GET", "/apis/gone.io", said(404, "no such group"))

    assert reader.field_manager_uses(["gone.io/v1beta1"]) == ()


def test_forbidden_list_differs_from_an_empty_list(server, reader):
    server.on("GET", "/readyz", page(200, "[+]etcd ok\n", "text/plain"))
    server.on("GET", "/apis/flow.io", GROUP)
    server.on("GET", "/apis/flow.io/v1", RESOURCES)
    server.on("GET", "/apis/flow.io/v1/levels", said(403, "forbidden", reason="Forbidden"))

    assert reader.field_manager_uses(["flow.io/v1beta3/levels"]) is None
