"""What an upgrade would do to the addons, according to the real kubeadm and a real API server."""

import json

import pytest

from orchestrator.commands.upgrade.edits import read_edits
from orchestrator.kube.versions import Stage, parse
from orchestrator.maintenance.kubeadm.edits import patches, queries
from orchestrator.maintenance.kubeadm.edits.settings import describe
from tests.fakes.kubeadmhost import NEW, NODE, OLD, KubeadmHost
from tests.fakes.situations import at
from tests.fakes.situations import plane as control_plane_node

pytestmark = pytest.mark.api

MESSAGE = "every container needs limits"
ROLE = "node-role.kubernetes.io/control-plane"
EDIT = [
    {"op": "add", "path": f"/spec/template/spec/nodeSelector/{ROLE.replace('/', '~1')}", "value": ""},
    {"op": "add", "path": "/spec/template/spec/tolerations/-", "value": {"key": "infra", "operator": "Exists"}},
    {"op": "replace", "path": "/spec/template/spec/containers/0/resources/limits/memory", "value": "512Mi"},
    {"op": "replace", "path": "/spec/replicas", "value": 0},
]
EDITS = [
    "coredns",
    "  resources.limits.memory: 512Mi (kubeadm: 170Mi)",
    f'  nodeSelector.{ROLE}: ""',
    "  tolerations[key=infra,operator=Exists]",
]


def kubectl(host, *arguments, document=None):
    command = 'kubectl --kubeconfig=/etc/kubernetes/admin.conf -n kube-system "$@"'
    return host.do(command, *arguments, stdin=json.dumps(document) if document else "")


def write_coredns(host, verb, files=None):
    """Like kubeadm, but without pods, which other tests would see."""
    deployment = host.kubeadm()[0].render(["coredns"], files or {})["coredns"]
    deployment["spec"]["replicas"] = 0
    kubectl(host, verb, "--field-manager=kubeadm", "-f", "-", document=deployment)


def compare(host):
    facts = at(control_plane_node(NODE), parse(host.version))
    return read_edits(host, [facts], host.kubeadm_configuration(), (Stage(parse(NEW), workers=True),), "")


def of_coredns(edits):
    """Only its Deployment exists here, so kubeadm's other objects count as deleted."""
    return [edit for edit in edits if edit.target == "coredns"]


@pytest.fixture
def host(plane, tmp_path):
    made = KubeadmHost(tmp_path)
    made.shares_network = True
    made.shared_directories += (plane.kubectl.resolve().parent, plane.kubeconfig.parent)
    made.write("/etc/kubernetes/admin.conf", plane.kubeconfig.read_text())
    made.path("/usr/bin/kubectl").symlink_to(plane.kubectl.resolve())
    made.write_manifests()
    write_coredns(made, "create")
    yield made
    kubectl(made, "delete", "deployment/coredns")


def test_edits_of_coredns_are_found_by_both_kubeadms_and_survive(host):
    unedited = compare(host)
    kubectl(host, "patch", "deployment/coredns", "--type=json", "--patch", json.dumps(EDIT))
    found = compare(host).addons
    edited = queries.read_all_objects(host, NODE)["coredns"]
    host.install(NEW)
    during_a_trial = compare(host).addons

    write_coredns(host, "replace", patches.patch_files(of_coredns(found.edits), during_a_trial.planned, {}))

    assert (of_coredns(unedited.addons.edits), unedited.addons.problem, unedited.rejected_job) == ([], "", "")
    assert unedited.absent_addons == ("kube-proxy",)
    assert describe(of_coredns(found.keepable)) == describe(of_coredns(during_a_trial.edits)) == EDITS
    upgraded = queries.read_all_objects(host, NODE)["coredns"]
    assert all(edit.is_present_in(upgraded) for edit in of_coredns(found.edits))
    assert upgraded["spec"]["template"] != edited["spec"]["template"], f"CoreDNS is that of {OLD}"


def policy():
    rule = {"apiGroups": ["batch"], "apiVersions": ["v1"], "operations": ["CREATE"], "resources": ["jobs"]}
    limits = "object.spec.template.spec.containers.all(c, has(c.resources) && has(c.resources.limits))"
    metadata, kind = {"name": "limits"}, "ValidatingAdmissionPolicy"
    version = "admissionregistration.k8s.io/v1"
    checks = {
        "matchConstraints": {"resourceRules": [rule]},
        "matchConditions": [{"name": "own", "expression": "request.namespace == 'kube-system'"}],
        "validations": [{"expression": limits, "message": MESSAGE}],
    }
    binding = {"policyName": "limits", "validationActions": ["Deny"]}
    items = [
        {"apiVersion": version, "kind": kind, "metadata": metadata, "spec": checks},
        {"apiVersion": version, "kind": f"{kind}Binding", "metadata": metadata, "spec": binding},
    ]
    return {"apiVersion": "v1", "kind": "List", "items": items}


def test_policy_that_rejects_the_health_check_job_is_quoted_without_warnings(host, world):
    warn = "pod-security.kubernetes.io/warn"
    kubectl(host, "apply", "-f", "-", document=policy())
    kubectl(host, "label", "namespace", "kube-system", f"{warn}=restricted")
    try:
        world.until("the policy to be enforced", lambda: compare(host).rejected_job)
        found = compare(host)
    finally:
        kubectl(host, "label", "namespace", "kube-system", f"{warn}-")
        kubectl(host, "delete", "-f", "-", document=policy())

    assert MESSAGE in found.rejected_job
    assert "Warning" not in found.rejected_job
    assert found.rejected_addons == {}
