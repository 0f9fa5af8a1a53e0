"""Verdicts for what common add-ons have: emptyDir volumes, PDBs of operators, meshes and pending revisions."""

from dataclasses import replace

import pytest

from orchestrator.commands.status import attention
from orchestrator.commands.status.overview import overview
from orchestrator.kube import longhorn
from orchestrator.kube.empty_dirs import DATA_ANNOTATION
from orchestrator.kube.model import Webhook
from orchestrator.kube.policy_engines import identity_engine
from orchestrator.kube.wire import ObjectMeta
from orchestrator.maintenance.drain.forecast import drains, output, plan
from orchestrator.maintenance.drain.order import webhooks_first
from orchestrator.maintenance.drain.rules.budgets import describe_wait, reword_for_opening_on_demand
from orchestrator.maintenance.drain.rules.unmanaged import unmanaged
from tests.fakes import manifests as m
from tests.fakes.forecasts import DEFAULTS, by_name, drain, facts, lose, reboot, through

NODES = [m.node("n1"), m.node("n2"), m.node("n3")]
OPERATOR = m.owned_by("Cluster", "main", "postgresql.cnpg.io/v1")


@pytest.mark.parametrize(
    ("app", "volume", "path", "annotation", "is_data"),
    [
        ("web", "storage", "/var/lib/grafana", None, True),
        ("web", "home", "/var/jenkins_home", None, True),
        ("web", "log-data", "/kafka/data", None, True),
        ("web", "config", "/config", None, True),
        ("web", "state", "/var/cache/app/db", None, True),
        ("web", "redis-data", "/cache", None, True),
        ("web", "cache-storage", "/cache", None, False),
        ("web", "sigstore", "/.sigstore", None, False),
        ("web", "override", "/docker-entrypoint.d", None, False),
        ("web", "metadata", "/etc/podinfo", None, False),
        ("web", "dir", "/tmp", None, False),
        ("web", "scratch-data", "/controller", None, False),
        ("web", "home", "/home/vault/", None, False),
        ("traefik", "data", "/data", None, False),
        ("traefik", "data", "/data", "certs, Data", True),
        ("web", "data", "/data", "", False),
    ],
)
def test_data_is_told_from_scratch_space_with_and_without_the_flag(app, volume, path, annotation, is_data):
    annotations = {} if annotation is None else {DATA_ANNOTATION: annotation}
    objects = NODES, m.deployment(app, "n1", annotations=annotations, **m.empty_dir(volume, path))

    for found in (drain(*objects), drain(*objects, delete_emptydir_data=True), lose(*objects)):
        assert (path in found[app].why, found[app].label == "data loss") == (is_data, is_data)


@pytest.mark.parametrize(("on", "lost"), [(["n1"], ("/db",)), (["n1", "n2"], ())])
def test_replicated_data_is_only_lost_with_the_last_pod(on, lost):
    found = drain(NODES, m.stateful_set("alertmanager", *on, **m.empty_dir("alertmanager-main-db", "/db")))

    assert found["alertmanager"].data_paths == lost


@pytest.mark.parametrize(("revision", "partition", "changes"), [("1", 0, False), ("2", 0, True), ("2", 1, False)])
def test_pending_revision(revision, partition, changes):
    controller, pod = m.stateful_set("vault", "n1", labels={"controller-revision-hash": "1"})
    controller["status"] = {"updateRevision": revision}
    controller["spec"]["updateStrategy"] = {"rollingUpdate": {"partition": partition}}

    assert ("newer revision" in drain(NODES, controller, pod)["vault"].why) is changes


@pytest.mark.parametrize(("on", "impact"), [(["n1"], "downtime"), (["n1", "n2"], "degraded")])
def test_replica_that_waits_for_its_node_is_only_downtime_if_it_is_the_last(on, impact):
    found = reboot(NODES, m.stateful_set("db", *on, nodeSelector={m.HOSTNAME: "n1"}))["db"]

    assert (found.label, found.worst_impact.verdict) == (impact, "down meanwhile")


MESH_MARKS = [
    ("networking.istio.io", {"annotations": {"sidecar.istio.io/status": "{}"}}),
    ("networking.istio.io", {"annotations": {"ambient.istio.io/redirection": "enabled"}}),
    ("policy.linkerd.io", {"labels": {"linkerd.io/control-plane-ns": "linkerd"}}),
    ("linkerd.io", {"annotations": {"linkerd.io/proxy-version": "edge-26.1.1"}}),
    ("kuma.io", {"annotations": {"kuma.io/sidecar-injected": "true"}}),
    ("consul.hashicorp.com", {"annotations": {"consul.hashicorp.com/connect-inject-status": "injected"}}),
    ("consul.hashicorp.com", {"annotations": {"consul.hashicorp.com/gateway-kind": "mesh-gateway"}}),
    ("appmesh.k8s.aws", {"containers": [{"name": "web"}, {"name": "envoy"}]}),
    ("split.smi-spec.io", {"labels": {"osm-proxy-uuid": "1"}}),
]


@pytest.mark.parametrize(("group", "marks"), MESH_MARKS)
def test_a_mesh_only_matters_for_its_own_pods(group, marks):
    workloads = (m.deployment("web", "n1", **marks), m.deployment("plain", "n1"))
    cluster = facts(NODES, *workloads, m.service("web", app="web"), m.service("plain", app="plain"))
    other_meshes = {identity_engine(other) for other, _ in MESH_MARKS} - {identity_engine(group)}

    def dropping(*engines):
        found = drains.forecast(replace(cluster, policy_engines=engines), plan.drain_stages([["n1"]]), DEFAULTS)
        return [name for name, workload in by_name(found).items() if workload.worst_impact.drops_requests]

    assert dropping(identity_engine(group)) == ["web"]
    assert dropping(*other_meshes) == []


@pytest.mark.parametrize(
    ("owner", "spec", "healthy", "needs_attention"),
    [(OPERATOR, {}, 1, False), (None, {}, 1, True), (OPERATOR, {"claim": "data"}, 1, True), (OPERATOR, {}, 0, True)],
)
def test_status_passes_a_pdb_that_an_operator_opens(owner, spec, healthy, needs_attention):
    cluster = facts(
        NODES, m.stateful_set("db", "n1", owner=OPERATOR, **spec), m.budget("db", 1, of=1, healthy=healthy, owner=owner)
    )

    seen = overview(
        cluster.nodes,
        cluster.pods,
        cluster.budgets,
        cluster.workloads,
        server_version="v1.34.3",
        etcd_check_passes=True,
    )

    assert ("PDB blocks" in attention.summary(seen)) is needs_attention
    assert "never" not in reword_for_opening_on_demand(describe_wait(cluster.budgets[0]))


def test_long_forecast_only_lists_what_matters():
    fine = [m.deployment(f"web{n}", "n1", **m.empty_dir("tmp", "/tmp")) for n in range(30)]
    harmed = m.deployment("cart", "n1", **m.empty_dir("data", "/data")), m.stateful_set("db", "n1")
    found = through(plan.drain_stages([["n1"]]), NODES, *fine, *harmed)

    brief, verbose = (output.text(found, "drain", show_pods=pods) for pods in (False, True))

    assert all(text in brief for text in ("shop/cart", "shop/db", "30 other workloads", "--delete-emptydir-data"))
    assert ("/tmp" in brief, verbose.count("/tmp")) == (False, 30)


@pytest.mark.parametrize(
    ("policy", "failed_at", "stops"), [("", "", False), ("", "now", True), ("always-allow", "now", False)]
)
def test_last_healthy_longhorn_replica_is_refused(policy, failed_at, stops):
    setting = longhorn.SettingObject(metadata=ObjectMeta(name="node-drain-policy"), value=policy)
    specs = (longhorn.ReplicaSpec("pvc-1", node, "then", failed) for node, failed in (("n1", ""), ("n2", failed_at)))
    last = longhorn.last_replicas([setting], map(longhorn.ReplicaObject, specs))
    owner = m.owned_by("InstanceManager", "manager", "longhorn.io/v1beta2")
    cluster = facts(NODES, m.pod("manager", "n1", owner=owner, labels={"app": "manager"}), m.budget("manager", 1, of=1))

    [found] = drains.forecast(
        replace(cluster, last_longhorn_replicas=last), plan.drain_stages([["n1"]]), DEFAULTS
    ).applications

    assert (found.blocks_command, "pvc-1" in found.why) == (stops, stops)


def test_only_backend_of_a_webhook_moves_by_itself():
    cluster = facts(NODES, m.deployment("web", "n1"), m.deployment("hook", "n1"), m.service("hook", app="hook"))
    cluster = replace(cluster, webhooks=(Webhook("inject", "shop", "hook", fails_closed=False),))

    handlings = drains.forecast(cluster, plan.drain_stages([["n1"]]), DEFAULTS).eviction_strategies["n1"]

    assert [[pod.name for pod in phase] for phase in webhooks_first(cluster.pods, handlings)] == [["hook-0"], ["web-0"]]


@pytest.mark.parametrize(("group", "is_listed"), [("postgresql.cnpg.io", False), ("example.com", True)])
def test_pods_that_an_operator_is_known_to_recreate_are_not_unmanaged(group, is_listed):
    cluster = facts(NODES, m.pod("db-1", "n1", owner=m.owned_by("Cluster", "db", f"{group}/v1")))

    assert bool(unmanaged(cluster.pods, (), (), now=0.0)) is is_listed
