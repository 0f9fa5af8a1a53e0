"""What others do while pods move first: autoscalers, GitOps controllers, and operators after `kill -9`."""

import pytest

from lab.api import objects
from lab.api.kubelets import NEVER_READY, READY_AFTER
from tests.api.conftest import Observer, World

pytestmark = pytest.mark.api

DEPLOYMENT = "/apis/apps/v1/namespaces/default/deployments/web"
APPLY = "application/apply-patch+yaml"


def scale(world, replicas):
    """As the HorizontalPodAutoscaler does. Source: `pkg/controller/podautoscaler/horizontal.go`: it updates `scale`."""
    world.client.patch(f"{DEPLOYMENT}/scale", {"spec": {"replicas": replicas}})


def apply(world, manager, image):
    """As GitOps controllers do: with their field manager, and by force.

    Source: argo-cd 3.5, `common.ArgoCDSSAManager` and `resource_ops.go`; fluxcd/pkg, `ssa/manager_apply.go`.
    """
    template = {"metadata": {"labels": {"app": "web"}}, "spec": {"containers": [{"name": "c", "image": image}]}}
    made = {"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": "web"}}
    spec = {"selector": {"matchLabels": {"app": "web"}}, "template": template}
    path = f"{DEPLOYMENT}?fieldManager={manager}&force=true"
    world.client.ask("PATCH", path, {**made, "spec": spec}, content_type=APPLY)


@pytest.mark.parametrize(
    ("replicas", "change"),
    [
        pytest.param(4, lambda world: scale(world, 4), marks=pytest.mark.lab_full),
        (1, lambda world: scale(world, 1)),
        pytest.param(2, lambda world: apply(world, "argocd-controller", objects.IMAGE), marks=pytest.mark.lab_full),
        (2, lambda world: apply(world, "kustomize-controller", "lab.invalid/new")),
    ],
    ids=["scaled up", "scaled down", "applied again", "rolled out"],
)
@pytest.mark.lab_full
def test_a_deployment_that_changes_while_its_pods_move_keeps_serving(world, service, orchestrator, replicas, change):
    world.deploy("web", 2, moves=True, annotations={READY_AFTER: "2s"})
    serving = service("web")
    world.until("its service", lambda: serving() == 2)

    with Observer(serving) as web:
        run = orchestrator.start("drain", "n1")
        world.until("a pod to move", world.moving)
        change(world)
        code = run.wait(300)

    said = orchestrator.stderr
    assert code == 0, said
    assert "without" not in said
    assert world.pods("n1") == []
    assert web.least == min(2, replicas)
    world.until("its pods", lambda: world.ready("n2", "web") == len(world.pods()) == replicas)


def test_new_pod_that_never_becomes_ready_causes_no_downtime(world, service, orchestrator):
    world.deploy("web", 0, moves=True, annotations={NEVER_READY: "yes"})
    scale(world, 1)
    world.until("its pod", lambda: world.pods("n1"))
    [name] = world.names("n1")
    world.client.patch(f"/api/v1/namespaces/default/pods/{name}", {"metadata": {"annotations": {NEVER_READY: None}}})
    serving = service("web")
    world.until("its service", lambda: serving() == 1)

    with Observer(serving) as web:
        said = orchestrator("drain", "n1", "--move-first", "always", "--timeout", "5s", code=30)
        world.until("the new pod to go", lambda: world.names("n1") == {name} and len(world.pods()) == 1)

    assert web.least == 1
    assert " on n2" in said.stderr
    assert world.without_controller() == []


def apart(**spec):
    """A workload with a pod on each of the two nodes, as `spec` wants it."""
    made = objects.deployment("web", 2, spec=spec)
    made["spec"]["strategy"] = {"rollingUpdate": {"maxSurge": 1}}
    return made


SELECTOR, NODE = {"labelSelector": {"matchLabels": {"app": "web"}}}, {"topologyKey": "kubernetes.io/hostname"}


@pytest.mark.lab_full
def test_node_can_be_drained_when_each_replica_needs_its_own_node(world, service, orchestrator):
    rule = {"requiredDuringSchedulingIgnoredDuringExecution": [{**SELECTOR, **NODE}]}
    world.client.create(apart(affinity={"podAntiAffinity": rule}))
    serving = service("web")
    world.until("its service", lambda: serving() == 2)

    with Observer(serving) as web:
        said = orchestrator("drain", "n1")

    assert world.pods("n1") == []
    assert web.least == 1
    assert "anti-affinity" in said.stderr


def test_replicas_that_are_spread_over_nodes_are_spread_again_after_the_uncordon(world, orchestrator):
    """A move would put both on one node permanently. An evicted pod's replacement waits for the cordoned node."""
    spread = {"maxSkew": 1, "whenUnsatisfiable": "DoNotSchedule", **SELECTOR, **NODE}
    world.client.create(apart(topologySpreadConstraints=[spread]))
    world.until("a pod on each node", lambda: world.ready("n1", "web") == world.ready("n2", "web") == 1)

    said = orchestrator("drain", "n1")
    orchestrator("uncordon", "n1")

    assert "default/web" in said.stderr
    world.until("a pod on each node again", lambda: world.ready("n1", "web") == world.ready("n2", "web") == 1)


@pytest.mark.lab_full
def test_a_pod_has_an_owner_as_long_as_it_exists(world, orchestrator):
    """GitOps controllers and policies delete pods without any.

    Source: argo-cd 3.5, `gitops-engine/pkg/cache/cluster.go`, GetManagedLiveObjs; kyverno/policies, cleanup-bare-pods.
    """
    world.deploy("web", 1, moves=True, annotations={READY_AFTER: "2s"})

    with Observer(lambda: all(pod["metadata"].get("ownerReferences") for pod in world.pods())) as owned:
        orchestrator("drain", "n1")

    assert owned.least


@pytest.mark.parametrize("policy", ["externalTrafficPolicy", "internalTrafficPolicy"])
def test_pod_stays_in_a_service_with_node_local_traffic(world, service, orchestrator, requests, policy):
    """Its node drops them without it, but sends them to a pod that terminates.

    Source: Kubernetes documentation, "Virtual IPs and Service Proxies", "Traffic to terminating endpoints".
    """
    world.deploy("web", 1, moves=True)
    serving = service("web", type="NodePort", **{policy: "Local"})
    world.until("its service", lambda: serving() == 1)

    orchestrator("drain", "n1")

    changes = [verb for verb, uri, _ in requests.changing() if "/pods/web-" in uri]
    assert changes == ["patch", "create"]  # leaves its ReplicaSet, and is evicted


POLICIES = "/apis/admissionregistration.k8s.io/v1/validatingadmissionpolic"


@pytest.fixture
def policy(world):
    """Makes the API server deny pods for which an expression is false, when they are created and when they change."""

    def deny(expression):
        rule = {"apiGroups": [""], "apiVersions": ["v1"], "operations": ["CREATE", "UPDATE"], "resources": ["pods"]}
        rules, checks = {"resourceRules": [rule]}, [{"expression": expression}]
        named, spec = {"metadata": {"name": "pods"}}, {"matchConstraints": rules, "validations": checks}
        world.client.ask("POST", f"{POLICIES}ies", {**named, "spec": spec})
        binding = {"policyName": "pods", "validationActions": ["Deny"]}
        world.client.ask("POST", f"{POLICIES}ybindings", {**named, "spec": binding})
        bare = objects.pod("bare", "n1")
        path = "/api/v1/namespaces/default/pods?dryRun=All"
        world.until("the policy to count", lambda: world.client.attempt("POST", path, bare)[0] == 422)

    yield deny
    world.client.delete([f"{POLICIES}ybindings/pods", f"{POLICIES}ies/pods"])


@pytest.mark.parametrize(
    "expression", ["'app' in object.metadata.?labels.orValue({})", "has(object.metadata.ownerReferences)"]
)
@pytest.mark.lab_full
def test_a_policy_for_all_pods_does_not_keep_them_from_moving(world, service, orchestrator, policy, expression):
    """As with Kyverno's policies `require-labels` and `prevent-bare-pods`."""
    world.deploy("web", 1, moves=True)
    serving = service("web")
    world.until("its service", lambda: serving() == 1)
    policy(expression)

    with Observer(serving) as web:
        orchestrator("drain", "n1", timeout_s=60)

    assert world.pods("n1") == []
    assert web.least == 1


def left_service(world):
    """Whether a pod that moves has no longer the label of its Service."""
    return any(pod["metadata"].get("labels", {}).get("app") != "web" for pod in world.moving())


@pytest.mark.parametrize(
    ("killed_at", "then"),
    [
        pytest.param(World.moving, ("drain", "n1"), marks=pytest.mark.lab_full),
        (World.moving, ("uncordon", "n1")),
        pytest.param(left_service, ("drain", "n1"), marks=pytest.mark.lab_full),
        pytest.param(left_service, ("resume", "last"), marks=pytest.mark.lab_full),
        (left_service, ("release", "last")),
    ],
)
@pytest.mark.lab_full
def test_a_run_that_is_killed_leaves_no_pod_without_a_controller(world, service, orchestrator, killed_at, then):
    world.deploy("web", 1, moves=True)
    serving = service("web")
    world.until("its service", lambda: serving() == 1)
    run = orchestrator.start("drain", "n1")
    world.until("the moment", lambda: killed_at(world))
    run.kill()
    run.wait()

    with Observer(serving) as web:
        orchestrator(*then)

    world.until("one pod with a controller", lambda: len(world.pods()) == 1 and not world.without_controller())
    assert web.least == 1
    assert world.moving() == []
