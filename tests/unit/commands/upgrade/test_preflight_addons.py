"""Preflight checks of CoreDNS, kube-proxy and kubeadm's health check Job."""

from dataclasses import replace

import pytest

from orchestrator.commands.upgrade.facts import ClusterEdits
from orchestrator.commands.upgrade.preflight.addons import addons
from orchestrator.kube.versions import Stage, parse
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


@pytest.mark.parametrize(("to", "needs_two_runs"), [("1.31.4", False), ("1.34.3", True)])
def test_addon_is_left_out_by_its_config_map_up_to_1_31(to, needs_two_runs):
    made = situation(edits=ClusterEdits(absent_addons=("kube-proxy",)))
    made = replace(made, hops=(Stage(parse(to), workers=True),), configuration="apiVersion: kubeadm.k8s.io/v1beta3")

    [finding] = addons(made)

    assert "delete configmap" in finding.remedy
    assert ("--to 1.31" in finding.remedy) is needs_two_runs
