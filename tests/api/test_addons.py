"""What an upgrade would write into the cluster, as a real API server answers for it: nothing is stored."""

import json

import pytest

from orchestrator.cluster.facts import queries
from orchestrator.shell import command_line
from tests.fakes.shellhost import ShellHost
from tests.fakes.situations import found, only, situation

pytestmark = pytest.mark.api

DEPLOYMENT = """apiVersion: apps/v1
kind: Deployment
metadata:
  name: coredns
  namespace: kube-system
spec:
  selector: {matchLabels: {k8s-app: kube-dns}}
  template:
    metadata: {labels: {k8s-app: kube-dns}}
    spec:
      containers:
      - name: coredns
        image: registry.k8s.io/coredns:v1.12.1
        resources: {limits: {memory: MEMORY}}
"""
SETTINGS = "apiVersion: kubeadm.k8s.io/v1beta4\nkind: ClusterConfiguration\nkubernetesVersion: v1.36.3\n"
MESSAGE = "every container needs limits"


def policy():
    rule = {"apiGroups": ["batch"], "apiVersions": ["v1"], "operations": ["CREATE"], "resources": ["jobs"]}
    limits = "object.spec.template.spec.containers.all(c, has(c.resources) && has(c.resources.limits))"
    metadata, kind = {"name": "limits"}, "ValidatingAdmissionPolicy"
    version = "admissionregistration.k8s.io/v1"
    checks = {
        "matchConstraints": {"resourceRules": [rule]},
        "validations": [{"expression": limits, "message": MESSAGE}],
    }
    binding = {"policyName": "limits", "validationActions": ["Deny"]}
    yield {"apiVersion": version, "kind": kind, "metadata": metadata, "spec": checks}
    yield {"apiVersion": version, "kind": f"{kind}Binding", "metadata": metadata, "spec": binding}


def test_lost_settings_and_a_policy_message_come_from_the_api_server(plane, world, tmp_path):
    shell = ShellHost(tmp_path)
    shell.shares_network, shell.shared_directories = True, (plane.kubectl.resolve().parent, plane.kubeconfig.parent)
    shell.write("/etc/kubernetes/admin.conf", plane.kubeconfig.read_text())
    shell.path("/usr/bin/kubectl").symlink_to(plane.kubectl.resolve())
    host, kubeadm = shell.machine(), shell.path("/usr/bin/kubeadm")
    new = DEPLOYMENT.replace("MEMORY", "170Mi")
    kubeadm.write_text(
        f"#!/bin/sh\ncase $* in *images*) echo registry.k8s.io/pause:3.10 ;; *coredns*) cat <<'END'\n---{new}---\n"
        "kind: Service\nEND\nesac\n"
    )
    kubeadm.chmod(0o755)
    kubectl = ["kubectl", "--kubeconfig=/etc/kubernetes/admin.conf"]
    objects = [SETTINGS, DEPLOYMENT.replace("MEMORY", "512Mi"), *map(json.dumps, policy())]
    objects[0] = json.dumps({
        "apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "kubeadm-config", "namespace": "kube-system"},
        "data": {"ClusterConfiguration": SETTINGS},
    })  # fmt: skip

    def ask():
        done = host.run(command_line(queries.ADDONS.script, ["v1.36.3", ""]), timeout_s=60.0)
        assert done.rc == 0, done.stderr
        return situation(addons=done.text)

    for text in objects:
        assert host.run([*kubectl, "apply", "-f", "-"], timeout_s=60.0, stdin=text.encode()).rc == 0
    warn = [*kubectl, "label", "namespace", "kube-system", "pod-security.kubernetes.io/warn"]
    host.run([*warn[:-1], f"{warn[-1]}=restricted"], timeout_s=60.0)
    try:
        world.until("the policy to be enforced", lambda: found(ask(), "CreateJob"))
        made = ask()
    finally:
        host.run([*warn[:-1], f"{warn[-1]}-"], timeout_s=60.0)
        for text in objects:
            host.run([*kubectl, "delete", "-f", "-"], timeout_s=60.0, stdin=text.encode())

    assert only(made, "EditedAddons").detail.endswith('limits.memory: "512Mi" -> "170Mi"')
    assert MESSAGE in only(made, "CreateJob").text
