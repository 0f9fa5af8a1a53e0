"""Preflight checks of CoreDNS, kube-proxy and kubeadm's health check Job."""

import json
from dataclasses import replace

import pytest

from orchestrator.kube.versions import parse
from orchestrator.maintenance.findings import Severity
from tests.fakes.situations import found, only, situation

POLICY = "ValidatingAdmissionPolicy 'limits' denied request: every container needs limits"


def addon(memory="170Mi", *, replicas=2, annotations=None, env=()):
    container = {"name": "coredns", "resources": {"limits": {"memory": memory}}, "env": list(env)}
    template = {"metadata": {"annotations": annotations} if annotations else {}, "spec": {"containers": [container]}}
    return json.dumps({"kind": "Deployment", "spec": {"replicas": replicas, "template": template}})


def answer(now, new, name="coredns"):
    return f"@@now {name}\n {now}\n@@new {name}\n {new}\n@@job\n"


def test_edited_coredns_is_reported_with_both_values():
    reported = only(situation(addons=answer(addon("512Mi"), addon())), "EditedAddons")

    line = 'containers[coredns].resources.limits.memory: "512Mi" -> "170Mi"'
    assert (reported.severity, reported.detail) == (Severity.ERROR, line)
    assert line in reported.text
    assert "corednsdeployment+strategic.yaml" in reported.remedy


def test_settings_that_kubeadm_preserves_are_ignored():
    env = [{"name": "HTTPS_PROXY", "value": "http://10.0.0.9:3128"}]
    restarted = {"kubectl.kubernetes.io/restartedAt": "2026-12-01T08:00:00Z"}
    now = addon(replicas=5, annotations=restarted, env=env)

    assert found(situation(addons=answer(now, addon())), "EditedAddons") == []


def test_a_policy_that_refuses_what_kubeadm_creates_is_quoted():
    made = situation(addons=answer(addon(), f"Error: {POLICY}", "kube-proxy") + f" {POLICY}\n")

    job, proxy = only(made, "CreateJob"), only(made, "AddonRefused")

    assert POLICY in job.text
    assert job.severity is Severity.ERROR
    assert POLICY in proxy.text


def test_kube_proxys_settings_have_patches_only_since_1_37():
    reported = only(situation(addons=answer(addon("1Gi"), addon(), "kube-proxy")), "EditedAddons")

    assert "1.37" in reported.remedy


def test_absent_kube_proxy_that_kubeadm_would_install_is_reported():
    made = situation(addons="@@absent kube-proxy\n@@job\n")
    disabled = f"{made.configuration}proxy:\n  disabled: true\n"

    assert "proxy: {disabled: true}" in only(made, "AddonReturns").remedy
    assert found(replace(made, configuration=disabled), "AddonReturns") == []


@pytest.mark.parametrize(("to", "findings"), [("1.33.4", 0), ("1.31.4", 1)])
def test_disabled_addon_is_not_compared_if_kubeadm_leaves_it_alone(to, findings):
    made = situation(addons=answer(addon("512Mi"), addon()), configuration="dns: {disabled: true}", to=(parse(to),))

    assert len(found(made, "EditedAddons")) == findings
