"""The emulated version in kubeadm's configuration and in manifests."""

import pytest
import yaml

from orchestrator.cluster.facts.emulation import (
    Trial,
    configured_trial,
    emulated_versions,
    trial_in_pods,
    with_emulation,
)
from orchestrator.cluster.facts.manifest import Manifest
from orchestrator.kube.versions import parse
from tests.fakes.static_pods import static_pod

#: As kubeadm 1.33 wrote it, with more values that YAML could take for something else.
WRITTEN = """\
apiServer:
  certSANs:
  - localhost
  - 127.0.0.1
  - '*.example.org'
  extraArgs:
  - name: runtime-config
    value: ""
  - name: audit-log-maxage
    value: "30"
  - name: oidc-username-prefix
    value: "n"
  - name: goaway-chance
    value: "1e-3"
  - name: event-ttl
    value: 2h
apiVersion: kubeadm.k8s.io/v1beta4
caCertificateValidityPeriod: 87600h0m0s
clusterName: köln
controlPlaneEndpoint: 198.18.1.10:6443
controllerManager:
  extraArgs:
  - name: enable-hostpath-provisioner
    value: "true"
dns: {}
kind: ClusterConfiguration
kubernetesVersion: v1.33.4
networking:
  podSubnet: 198.19.0.0/17
scheduler: {}
"""
AT = 1798250361.0
ON = Trial(parse("1.33"), AT)


def test_all_three_components_emulate_and_the_start_is_kept():
    changed = with_emulation(WRITTEN, "1.33", AT)

    flags = [yaml.safe_load(changed)[name]["extraArgs"][-1] for name in ("apiServer", "controllerManager", "scheduler")]
    assert flags == [{"name": "emulated-version", "value": "1.33"}] * 3
    assert (configured_trial(WRITTEN), configured_trial(changed)) == (None, ON)
    assert with_emulation(changed, "1.33", AT) == changed


def test_the_end_of_a_trial_leaves_the_text_as_kubeadm_wrote_it():
    assert with_emulation(with_emulation(WRITTEN, "1.33", AT), "", None) == WRITTEN


def test_the_older_format_has_a_mapping_of_flags_and_no_start():
    older = "apiVersion: kubeadm.k8s.io/v1beta3\napiServer:\n  extraArgs:\n    v: '2'\n"

    changed = with_emulation(older, "1.31", AT)

    assert yaml.safe_load(changed)["apiServer"] == {"extraArgs": {"v": "2", "emulated-version": "1.31"}}
    assert configured_trial(changed) == Trial(parse("1.31"), None)


@pytest.mark.parametrize(
    ("value", "emulated"),
    [("1.33", "1.33"), ("kube=1.33", "1.33"), ("wardle=1.2,kube=1.33", "1.33"), ("wardle=1.2", ""), ("soon", "")],
)
def test_the_flag_is_read_as_kubernetes_reads_it(value, emulated):
    manifest = Manifest("kube-scheduler", static_pod("kube-scheduler", f"--emulated-version={value}"))

    assert emulated_versions({"kube-scheduler": manifest, "etcd": manifest}) == {"kube-scheduler": emulated}


def test_one_api_server_that_emulates_is_a_trial():
    servers = [{"--v": "2"}, {"--emulated-version": "1.33", "ORCHESTRATOR_TRIAL_SINCE": "2026-12-26T01:59:21Z"}]

    assert (trial_in_pods(servers), trial_in_pods(servers[:1])) == (ON, None)


def test_invalid_start_time_is_unknown():
    edited = with_emulation(WRITTEN, "1.33", AT).replace("2026-12-", "2026-13-")

    assert configured_trial(edited) == Trial(parse("1.33"), None)


@pytest.mark.parametrize("text", ["", "[", "- a", "apiServer: null", "apiServer: 3", "apiServer: {extraArgs: [a]}"])
def test_a_configuration_that_is_not_valid_has_no_trial(text):
    assert configured_trial(text) is None
