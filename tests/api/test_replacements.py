"""What a real API server says about the pods that `cluster stop` and `certificates replace-ca` want to replace."""

import pytest

from lab.api import objects
from orchestrator.maintenance.drain.forecast.replacements import RiskKind
from orchestrator.maintenance.drain.forecast.survey import survey_replacements
from tests.api.harness import real

pytestmark = pytest.mark.api


@pytest.fixture
def harness(request):
    with real(request) as made:
        yield made


def risks(harness, *, rollout=False):
    """Workload name -> its risk."""
    reader = harness.reader
    pods = [pod for pod in reader.pods() if pod.namespace == harness.namespace]
    found = survey_replacements(reader, pods, 0.0, rollout=rollout).by_application()
    return {key.name: risk.kind for key, risk in found.items()}


def test_pods_of_each_controller_are_at_risk_once_pod_security_refuses_them(harness):
    node = harness.node()
    kinds = ("Deployment", "StatefulSet", "DaemonSet", "ReplicaSet")
    for kind in kinds:
        harness.controller(kind, kind.lower(), 1, node)
    before = risks(harness)

    harness.restrict_pods()
    harness.until("the refusals", lambda: len(risks(harness)) == len(kinds))

    assert before == {}
    assert set(risks(harness).values()) == {RiskKind.NOT_ADMITTED}


def test_next_pod_of_a_stateful_set_gets_the_volumes_of_its_claim_templates(harness, load):
    made = objects.deployment("db", 0, namespace=harness.namespace) | {"kind": "StatefulSet"}
    made["spec"]["template"]["spec"]["containers"][0]["volumeMounts"] = [{"name": "data", "mountPath": "/data"}]
    claim = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}
    made["spec"] |= {"serviceName": "db", "volumeClaimTemplates": [{"metadata": {"name": "data"}, "spec": claim}]}
    load.create(made)

    admitted = harness.reader.check_new_pod(harness.namespace, "db", "StatefulSet")
    harness.restrict_pods()

    assert (admitted.admitted, admitted.pod.claims, admitted.claim_templates) == (True, ("data-db-0",), ("data",))
    assert harness.until(
        "the refusal", lambda: harness.reader.check_new_pod(harness.namespace, "db", "StatefulSet").refusal
    )


@pytest.mark.parametrize(("limit", "when_deleted"), [(2, {}), (1, {"web": RiskKind.NOT_ADMITTED})])
def test_full_quota_blocks_a_rollout_and_an_exceeded_one_any_replacement(harness, limit, when_deleted):
    harness.deployment("web", 2, harness.node(), max_surge=1)

    harness.set_quota(limit)
    harness.until("the quota to apply", lambda: "exceeded" in str(harness.reader.check_new_pod(*replica_set(harness))))

    assert risks(harness) == when_deleted
    assert risks(harness, rollout=True) == {"web": RiskKind.NOT_ADMITTED}


def replica_set(harness):
    pod = next(pod for pod in harness.reader.pods() if pod.namespace == harness.namespace)
    return pod.namespace, pod.controller.name
