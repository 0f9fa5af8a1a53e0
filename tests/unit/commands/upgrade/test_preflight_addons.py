"""Preflight checks of CoreDNS, kube-proxy and kubeadm's health check Job."""

from orchestrator.commands.upgrade.facts import ClusterEdits
from orchestrator.maintenance.preflight import Severity
from tests.fakes.situations import only, situation

POLICY = "ValidatingAdmissionPolicy 'limits' denied request: every container needs limits"


def test_a_policy_that_refuses_what_kubeadm_creates_is_quoted():
    made = situation(edits=ClusterEdits(rejected_addons={"kube-proxy": POLICY}, rejected_job=POLICY))

    job, proxy = only(made, "CreateJob"), only(made, "AddonRefused")

    assert POLICY in job.text
    assert job.severity is Severity.ERROR
    assert POLICY in proxy.text


def test_absent_kube_proxy_that_kubeadm_would_install_is_reported():
    made = situation(edits=ClusterEdits(absent_addons=("kube-proxy",)))

    assert "proxy: {disabled: true}" in only(made, "AddonReturns").remedy
