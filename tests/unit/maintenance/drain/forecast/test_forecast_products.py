"""What the forecast knows about particular products, and how a pod's annotations override it."""

import pytest

from orchestrator.kube.products import MANUAL_STEP_ANNOTATION, Trait, has_trait
from orchestrator.maintenance.drain.forecast.facts import Verdict
from tests.fakes import manifests as m
from tests.fakes.forecasts import drain, facts, lose

NODES = [m.node("n1"), m.node("n2"), m.node("n3")]
VAULT = {"name": "vault", "env": [{"name": "VAULT_ADDR"}]}


@pytest.mark.parametrize("on", [["n1"], ["n1", "n2", "n3"]])
def test_sealed_vault_gets_a_warning_instead_of_an_estimate(on):
    objects = NODES, m.stateful_set("vault", *on, containers=[VAULT])

    for found in (drain(*objects)["vault"], lose(*objects, fenced=True)["vault"]):
        assert (found.worst_impact.gap_s, found.has_side_effects, found.blocks_command) == (None, True, False)
        assert not found.drops_requests
        assert "unless auto-unseal" in found.why


@pytest.mark.parametrize(
    ("containers", "annotation", "step"),
    [
        ([{"name": "vault", "env": [{"name": "VAULT_SEAL_TYPE", "value": "awskms"}]}], None, ""),
        ([VAULT, {"name": "bank-vaults"}], None, ""),
        ([{"name": "passwords"}], None, ""),
        ([VAULT], "", ""),
        ([{"name": "db"}], "enter the\npassphrase\x1b\n", "enter the passphrase"),
    ],
)
def test_manual_step_follows_the_pod_and_its_annotation(containers, annotation, step):
    annotations = {} if annotation is None else {MANUAL_STEP_ANNOTATION: annotation}

    found = drain(NODES, m.stateful_set("vault", "n1", containers=containers, annotations=annotations))["vault"]

    assert (found.manual_step, found.worst_impact.gap_s) == (step, None if step else 4.0)


@pytest.mark.parametrize(
    ("kind", "value", "expected"),
    [("ShareManager", "maybe", True), ("ShareManager", "false", False), ("Nfs", "True", True), ("Nfs", "", False)],
)
def test_annotation_overrides_the_trait_of_a_kind(kind, value, expected):
    annotations = {"kube-orchestrator.io/serves-volumes": value}

    [pod] = facts(NODES, m.pod("nfs", "n1", owner=m.owned_by(kind, "nfs"), annotations=annotations)).pods

    assert has_trait(pod, Trait.SERVES_VOLUMES) is expected


@pytest.mark.parametrize(("value", "verdict"), [("true", Verdict.DELAYED), ("false", Verdict.BLOCKED)])
def test_only_instance_waits_if_its_operator_restarts_it(value, verdict):
    owner = m.owned_by("Broker", "queue", "example.com/v1")
    annotations = {"kube-orchestrator.io/restarted-by-operator": value}
    pod = m.pod("queue", "n1", owner=owner, labels={"app": "queue"}, claim="data", annotations=annotations)

    assert drain(NODES, pod, m.volume("data"), m.budget("queue", 1, of=1))["queue"].worst_impact.verdict is verdict


@pytest.mark.parametrize(("component", "lost"), [("querier", ()), ("ingester", ("/var/loki",))])
def test_components_of_one_product_differ(component, lost):
    labels = {"app.kubernetes.io/name": "loki-distributed", "app.kubernetes.io/component": component}

    found = drain(NODES, m.stateful_set("loki", "n1", labels=labels, **m.empty_dir("data", "/var/loki")))

    assert found["loki"].data_paths == lost


def test_config_directory_that_another_container_fills_is_scratch_space():
    spec = m.empty_dir("config", "/config")

    found = drain(NODES, m.deployment("web", "n1", initContainers=spec["containers"], **spec))

    assert found["web"].data_paths == ()


@pytest.mark.parametrize("fenced", [False, True])
def test_broker_on_a_lost_node_is_stuck_until_the_node_is_fenced(fenced):
    broker = m.pod("kafka-0", "n1", owner=m.owned_by("StrimziPodSet", "kafka", "core.strimzi.io/v1beta2"))

    assert lose(NODES, broker, fenced=fenced)["kafka"].worst_impact.hangs is not fenced


@pytest.mark.parametrize(("needed", "impact"), [(1, "degraded"), (0, "downtime")])
def test_deployments_of_one_operator_under_one_pdb_count_as_replicas(needed, impact):
    common = {"owner": m.owned_by("CephCluster", "ceph", "ceph.rook.io/v1"), "labels": {"app": "osd"}}
    disks = [m.deployment(f"osd-{on}", on, nodeSelector={m.HOSTNAME: on}, **common) for on in ("n1", "n2")]

    assert drain(NODES, *disks, m.budget("osd", needed, of=2))["osd-n1"].label == impact
