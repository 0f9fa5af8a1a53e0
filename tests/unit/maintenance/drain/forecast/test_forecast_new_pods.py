"""The forecast judges the pod that replaces an evicted one, which may not get what the old pod has."""

from dataclasses import replace

import msgspec
import pytest

from orchestrator.commands.forecast.saved import ClusterFiles
from orchestrator.maintenance.drain.forecast import drains, node_loss, plan, replacements
from orchestrator.maintenance.drain.forecast.facts import Verdict
from orchestrator.maintenance.drain.forecast.replacements import RiskKind
from orchestrator.maintenance.drain.forecast.survey import survey
from tests.fakes import manifests as m
from tests.fakes.forecasts import DEFAULTS, assert_impact, by_name, drain, lose, reboot
from tests.fakes.manifests import deployment, node, stateful_set

NODES = [node("n1"), node("n2", room={"cpu": "2"})]
STAGES = plan.drain_stages([["n1"]])
HOOK = {"lifecycle": {"preStop": {"sleep": {"seconds": 5}}}}
KARPENTER = node("n3", labels={"karpenter.sh/nodepool": "default"}, unschedulable=True)


def surveyed(*objects, admitted=False, **flags):
    """The forecast for n1. With `admitted`, templates stand for the results of dry runs."""
    flags = msgspec.structs.replace(DEFAULTS, **flags)
    files = ClusterFiles(("cluster.json", each) for each in m.flat([NODES, *objects]))
    facts = survey(files, STAGES, flags, m.NOW).facts
    new_pods = {key: replace(new, admitted=admitted) for key, new in facts.new_pods.items()}
    return drains.forecast(replace(facts, new_pods=new_pods), STAGES, flags)


def judged(*objects, name="web", **how):
    return by_name(surveyed(*objects, **how))[name]


def strategy(pod, *objects, **how):
    return surveyed(*objects, **how).eviction_strategies["n1"][f"shop/{pod}"]


def web(template, *, generation=1, **old):
    """A Deployment whose ReplicaSet has this pod spec."""
    controller, pod = deployment("web", "n1", **old)
    pod["metadata"]["generation"] = generation
    return [controller, pod, m.made("apps/v1", "ReplicaSet", "web-5d9c", spec={"template": {"spec": template}})]


def needing(cpu, field="requests"):
    return {"containers": [{"resources": {field: {"cpu": cpu}}}]}


def outdated_db(template, *, partition=0, **spec):
    controller, pod = stateful_set("db", "n1", labels={"controller-revision-hash": "old"})
    controller["spec"] |= {
        "template": {"spec": template},
        "updateStrategy": {"rollingUpdate": {"partition": partition}},
    }
    controller["spec"] |= spec
    controller["status"] = {"updateRevision": "new"}
    return [controller, pod]


def claim(name, *, phase="Bound", **metadata):
    return m.made("v1", "PersistentVolumeClaim", name, status={"phase": phase}, **metadata)


def deleted_claim(name):
    return [claim(name, deletionTimestamp=m.at(60)), m.volume(name)]


# ---- what it needs from a node ---------------------------------------------------------------------------------------


@pytest.mark.parametrize("admitted", [True, False])
@pytest.mark.parametrize("field", ["requests", "limits"])
def test_pod_that_was_resized_down_needs_room_for_its_template(admitted, field):
    # Source: kubernetes-sigs/karpenter#3037
    found = judged(web(needing("3", field), cpu="200m", generation=2), admitted=admitted)

    assert_impact(found, Verdict.BLOCKED, "insufficient cpu")


def test_pod_that_was_resized_up_fits_where_its_new_pod_does():
    assert_impact(judged(web(needing("1"), cpu="3", generation=2), admitted=True), Verdict.RESCHEDULED)


def test_without_a_dry_run_an_unchanged_pod_shows_what_admission_does_to_the_template():
    assert_impact(judged(web(needing("3"), cpu="200m")), Verdict.RESCHEDULED)


def test_without_a_dry_run_a_webhook_may_lower_the_requests_of_the_template():
    found = judged(web(needing("3"), cpu="200m", generation=2), m.webhook("vpa"))

    assert_impact(found, Verdict.UNKNOWN, "webhook")


@pytest.mark.parametrize("admitted", [True, False])
@pytest.mark.parametrize(("partition", "verdict"), [(0, Verdict.BLOCKED), (1, Verdict.DOWNTIME)])
def test_outdated_pod_gets_the_node_selector_of_the_revision_that_it_returns_with(admitted, partition, verdict):
    db = outdated_db({"nodeSelector": {"disk": "fast"}}, partition=partition)

    assert_impact(judged(db, name="db", admitted=admitted), verdict)


def test_malformed_template_leaves_the_old_pod_as_the_best_guess():
    assert_impact(judged(web({"containers": "none"}, generation=2)), Verdict.RESCHEDULED)


def test_move_is_tried_but_not_promised_if_the_new_pod_has_a_scheduling_gate():
    # Source: kubernetes-sigs/kueue#15354
    gated = web({"schedulingGates": [{"name": "kueue.x-k8s.io/admission"}]})

    assert_impact(judged(gated), Verdict.UNKNOWN, "kueue.x-k8s.io/admission")
    assert strategy("web-0", gated).moves_first


@pytest.mark.parametrize(
    ("needs", "waits"),
    [
        ({}, True),
        ({"affinity": m.near("db")}, False),
        ({"affinity": m.near("agent")}, True),
        ({"resourceClaims": [{"resourceClaimName": "gpu"}]}, False),
        ({"resourceClaims": [{"resourceClaimTemplateName": "gpu"}]}, True),
    ],
)
def test_move_waits_for_an_autoscaler_only_if_a_new_node_can_help(needs, waits):
    neighbors = [*stateful_set("db", "n1"), *m.daemon_set("agent", "n1", labels={"app": "agent"})]

    assert strategy("web-0", KARPENTER, neighbors, deployment("web", "n1", **needs)).autoscaled is waits


# ---- its volumes -----------------------------------------------------------------------------------------------------


def test_pvc_that_is_being_deleted_is_lost_with_the_pod():
    # Source: runwhen-contrib/runwhen-local#226
    objects = deployment("web", "n1", claim="data"), deleted_claim("data")
    facts = m.facts(NODES, *objects)

    found = judged(*objects)

    assert_impact(found, Verdict.DATA_LOSS, "PVC data", "Terminating")
    assert found.blocks_command
    assert_impact(by_name(node_loss.forecast(facts, ["n1"]))["web"], Verdict.DATA_LOSS, "PVC data")
    assert RiskKind.NO_VOLUME in {risk.kind for risk in replacements.forecast(facts, rollout=False).risks}


@pytest.mark.parametrize(("accepted", "waits"), [((), True), (("lost",), False), (("shop/web",), False)])
def test_nothing_waits_for_a_pod_without_its_pvc_once_that_is_accepted(accepted, waits):
    found = strategy("web-0", deployment("web", "n1", claim="data"), deleted_claim("data"), accepted_risks=accepted)

    assert found.replacement_rejected is not waits


def test_stateful_set_replaces_a_deleted_pvc_with_an_empty_one():
    db = stateful_set("db", "n1", claim="data-db-0"), deleted_claim("data-db-0")

    assert_impact(judged(*db, name="db"), Verdict.DATA_LOSS, "data-db-0")
    assert not strategy("db-0", *db, accepted_risks=("lost",)).replacement_rejected


def test_new_revision_needs_the_pvcs_that_it_mounts_except_those_of_its_claim_templates():
    own = {"volumeClaimTemplates": [{"metadata": {"name": "data"}}]}
    shared = {"volumes": [{"persistentVolumeClaim": {"claimName": "uploads"}}]}

    assert_impact(judged(outdated_db({}, **own), claim("other"), name="db"), Verdict.DOWNTIME)
    assert_impact(judged(outdated_db(shared, **own), claim("other"), name="db"), Verdict.BLOCKED, "PVC uploads")
    assert_impact(judged(outdated_db(shared, **own), name="db"), Verdict.DOWNTIME)  # no PVC was saved


def test_pvc_without_its_volume_blocks_the_new_pod():
    found = judged(deployment("web", "n1", claim="data"), claim("data", phase="Lost"))

    assert_impact(found, Verdict.BLOCKED, "PVC data")


@pytest.mark.parametrize(("attached", "verdict"), [(True, Verdict.BLOCKED), (False, Verdict.DOWNTIME)])
def test_volume_that_is_being_deleted_cannot_be_attached_again(attached, verdict):
    # Source: apecloud/kubeblocks#5375
    volume = m.volume("data", csi={"driver": "disk", "volumeHandle": "1"})
    volume["metadata"]["deletionTimestamp"] = m.at(60)
    n1 = node("n1")
    n1["status"]["volumesAttached"] = [{"name": "kubernetes.io/csi/disk^1"}] if attached else []

    assert_impact(judged(n1, deployment("web", "n1", claim="data"), claim("data"), volume), verdict)


@pytest.mark.parametrize(
    ("storage", "says"), [([claim("data", phase="Lost")], "insufficient cpu"), (deleted_claim("data"), "Terminating")]
)
def test_only_data_loss_outweighs_a_pod_that_fits_nowhere(storage, says):
    assert says in judged(deployment("web", "n1", claim="data", cpu="3"), storage).why


def test_pvcs_that_could_not_be_read_are_noted_and_block_nothing():
    found = surveyed(deployment("web", "n1", claim="data"))

    assert not found.refused
    assert any("PersistentVolumeClaims" in note for note in found.notes)


# ---- its StatefulSet -------------------------------------------------------------------------------------------------


def db_with_unready(ordinal, *on, policy="OrderedReady", reason="CrashLoopBackOff", age_s=3600):
    controller, *pods = stateful_set("db", *on)
    controller["spec"]["podManagementPolicy"] = policy
    metadata = pods[ordinal]["metadata"]
    pods[ordinal] = m.pod(
        metadata["name"], on[ordinal], owner=metadata["ownerReferences"], labels={"app": "db"}, ready=False, age_s=age_s
    )
    pods[ordinal]["status"]["containerStatuses"][0]["state"]["waiting"]["reason"] = reason
    return [controller, *pods]


@pytest.mark.parametrize("how", [{}, {"age_s": 10}, {"age_s": 10, "reason": ""}, {"reason": "ContainerCreating"}])
def test_pod_is_not_recreated_while_a_lower_ordinal_has_failed(how):
    # Source: kubernetes/kubernetes#38418
    found = drain(NODES, db_with_unready(0, "n2", "n1", **how))["db"]

    assert_impact(found, Verdict.BLOCKED, "db-0", "OrderedReady")
    assert found.blocks_command


@pytest.mark.parametrize(
    "db",
    [
        db_with_unready(0, "n2", "n1", policy="Parallel"),
        db_with_unready(0, "n2", "n1", reason="ContainerCreating", age_s=10),
        db_with_unready(0, "n1", "n1"),
        db_with_unready(1, "n1", "n2"),
    ],
    ids=["parallel", "starting", "replaced too", "higher ordinal"],
)
def test_other_unready_pods_of_a_stateful_set_block_nothing(db):
    assert not drain(NODES, db)["db"].blocks_command


def test_pod_waits_for_a_lower_ordinal_that_the_drain_leaves_pending():
    db = stateful_set("db", "n1", "n1", "n2", claims=True), m.local_volume("db-0", "n1"), m.volume("db-1")

    [_, second] = reboot(NODES, *db)["db"].impacts

    assert (second.label, "db-0" in second.why) == ("degraded", True)
    assert strategy("db-1", *db).replacement_rejected


@pytest.mark.parametrize(
    ("objects", "flags", "says"),
    [
        ([stateful_set("web", "n1", "n1", "n2", "n2")], {}, "2 pods leave one at a time"),
        ([stateful_set("web", "n1", "n1", "n2", "n2")], {"replacement_timeout_s": 0.0}, "2 of 4 pods"),
        ([stateful_set("web", "n1", "n1", "n2", "n2"), m.budget("web", 2, of=4)], {}, "2 of 4 pods"),
        ([stateful_set("web", "n1", "n1", "n2", "n2"), m.budget("web", 3, of=4)], {}, "one pod fewer"),
        ([deployment("web", "n1", "n1", "n1", "n2")], {}, "3 of 4 pods"),
        ([deployment("web", "n1", "n1", "n1", "n1", strategy="Recreate")], {}, "2 of 4 pods"),
    ],
)
def test_reason_says_how_many_pods_are_missing_at_a_time(objects, flags, says):
    assert_impact(drain(NODES, *objects, **flags)["web"], Verdict.RESCHEDULED, says)


# ---- its Job ---------------------------------------------------------------------------------------------------------

IGNORE_DISRUPTION = {"action": "Ignore", "onPodConditions": [{"type": "DisruptionTarget"}]}


def on_exit(action, operator, *codes):
    return {"action": action, "onExitCodes": {"operator": operator, "values": list(codes)}}


@pytest.mark.parametrize(
    ("rules", "evicted", "deleted", "lost"),
    [
        ([on_exit("FailJob", "NotIn", 40), IGNORE_DISRUPTION], Verdict.DATA_LOSS, Verdict.DATA_LOSS, False),
        ([IGNORE_DISRUPTION, on_exit("FailJob", "NotIn", 40)], Verdict.RESCHEDULED, Verdict.DATA_LOSS, False),
        ([on_exit("FailJob", "In", 42), IGNORE_DISRUPTION], Verdict.RESCHEDULED, Verdict.DATA_LOSS, False),
        ([on_exit("Ignore", "In", 137, 143)], Verdict.RESCHEDULED, Verdict.RESCHEDULED, True),
        ([on_exit("Ignore", "In", 143)], Verdict.UNKNOWN, Verdict.UNKNOWN, True),
    ],
)
def test_first_rule_that_matches_the_exit_code_or_the_condition_decides(rules, evicted, deleted, lost):
    job = m.job("train", "n1", backoffLimit=0, podFailurePolicy={"rules": rules})

    assert_impact(drain(NODES, job)["train"], evicted)
    assert_impact(drain(NODES, job, disable_eviction=True)["train"], deleted)
    assert (lose(NODES, job)["train"].worst_impact.verdict is Verdict.DATA_LOSS) is lost


# ---- its preStop hooks -----------------------------------------------------------------------------------------------

SERVER = {"name": "server", "ports": [{"name": "http", "containerPort": 8080}]}
SIDECAR = {"name": "logs", "restartPolicy": "Always"}
DEFAULT_SERVER = {"kubectl.kubernetes.io/default-container": "server"}


@pytest.mark.parametrize("target", [8080, "http"])
@pytest.mark.parametrize(
    ("spec", "is_protected"),
    [
        ({"containers": [SERVER], "initContainers": [SIDECAR | HOOK]}, False),
        ({"containers": [HOOK, SERVER]}, False),
        ({"containers": [{}, SERVER | HOOK]}, True),
        ({"containers": [HOOK], "initContainers": [SIDECAR | SERVER]}, True),
        ({"containers": [{}, HOOK]}, False),
        ({"containers": [HOOK, {}]}, True),
        ({"containers": [{}, {"name": "server"} | HOOK], "annotations": DEFAULT_SERVER}, True),
    ],
)
def test_pod_leaves_its_service_first_unless_a_hook_delays_its_server(spec, is_protected, target):
    service = m.service("web")
    service["spec"]["ports"] = [{"port": 80, "targetPort": target}]

    found = strategy("web-0", deployment("web", "n1", **spec), service)

    assert bool(found.service_labels) is not is_protected


def test_pod_does_not_move_first_if_its_replacement_gets_no_volume():
    shared = m.volume("data", accessModes=["ReadWriteMany"])

    found = strategy("web-0", deployment("web", "n1", claim="data"), shared, claim("data", phase="Lost"))

    assert not found.moves_first
    assert "no longer exists" in found.obstacle.why
