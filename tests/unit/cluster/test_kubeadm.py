"""What kubeadm says, out of captured answers."""

import json
import re

import pytest

from lab.installation import CHECKOUT
from orchestrator.cluster.facts import kubeadm
from orchestrator.cluster.facts.sections import sections
from tests.fakes.pki import DAY_S, NOW, Pair
from tests.fakes.services import section

FACTS = CHECKOUT / "tests/facts/kubeadm"
MANIFESTS = "/etc/kubernetes/manifests"


def captured(name):
    return (FACTS / name).read_text()


def test_preflight_errors_are_parsed_from_colored_output_fatal_first():
    found = kubeadm.parse_failed_checks(captured("preflight.refused.txt"))

    assert [(c.check, c.fatal) for c in found] == [("SystemVerification", True), ("ContainerRuntimeVersion", False)]
    assert found[0].text.startswith("cgroups v1 support is deprecated")


def test_a_complaint_that_is_printed_twice_is_one():
    twice = captured("preflight.refused.txt") * 2

    assert kubeadm.parse_failed_checks(twice) == kubeadm.parse_failed_checks(captured("preflight.refused.txt"))


@pytest.mark.parametrize(("name", "checks"), [("node.txt", []), ("preflight.refused.txt", ["SystemVerification"])])
def test_warnings_are_not_fatal(name, checks):
    assert [failed.check for failed in kubeadm.parse_fatal_checks(b"", captured(name).encode())] == checks


def certificate(*fields, pem):
    return section("certificate", *fields, text=pem.decode())


def test_certificates_are_sorted_by_expiry():
    ca = Pair("ca", days=(-1, 3000))
    answer = certificate("ca", "external", pem=ca.pem + Pair("next", days=(-1, 4000)).pem)
    answer += certificate("admin.conf", pem=Pair("admin", ca, days=(-400, -35)).pem)

    found, problem = kubeadm.parse_certificates(sections(answer)["certificate"])

    assert problem == ""
    assert found == (
        kubeadm.Certificate("admin.conf", NOW - 35 * DAY_S, is_ca=False, external=False),
        kubeadm.Certificate("ca", NOW + 3000 * DAY_S, is_ca=True, external=True),
    )


def test_progress_is_parsed_in_the_wording_before_1_31():
    line = '[upgrade/staticpods] Moved new manifest to "/m/etcd.yaml" and backed up old manifest to "/b/etcd.yaml"'

    assert kubeadm.parse_progress(line).replaced == {"/m/etcd.yaml": "/b/etcd.yaml"}


def test_its_progress_has_each_manifest_with_the_place_of_the_old_one():
    found = kubeadm.parse_progress(captured("apply.txt"))

    names = ("etcd", "kube-apiserver", "kube-controller-manager", "kube-scheduler")
    assert list(found.replaced) == [f"{MANIFESTS}/{name}.yaml" for name in names]
    assert all(kept.startswith(f"{kubeadm.BACKUPS}/kubeadm-backup-manifests-") for kept in found.replaced.values())
    assert not found.recovered
    assert len(kubeadm.parse_progress(captured("node.txt")).replaced) == 4


def test_a_run_that_was_cut_short_has_what_it_replaced_so_far():
    lines = captured("apply.txt").splitlines()
    cut = next(i for i, line in enumerate(lines) if "kube-controller-manager.yaml" in line and "Moving new" in line)

    found = kubeadm.parse_progress("\n".join(lines[:cut]))

    assert list(found.replaced) == [f"{MANIFESTS}/etcd.yaml", f"{MANIFESTS}/kube-apiserver.yaml"]


def test_recovery_by_kubeadm_is_detected():
    said = (
        "couldn't upgrade control plane. kubeadm has tried to recover everything into the earlier state. Errors faced"
    )

    assert kubeadm.parse_progress(said).recovered


@pytest.mark.parametrize(
    ("configuration", "name"),
    [
        ("clusterName: prod\n", "prod"),
        ("kubernetesVersion: v1.37.2\n", "kubernetes"),
        ("", "kubernetes"),
        ("- a list\n", "kubernetes"),
        ("a: [broken\n", "kubernetes"),
    ],
)
def test_a_cluster_that_reports_no_name_has_kubeadms_default(configuration, name):
    assert kubeadm.cluster_name(configuration) == name


@pytest.mark.parametrize("name", ["=", "<<", "2027-13-45", "2027-01-02", "1:30", "0x_"])
def test_unquoted_text_is_read_as_kubeadm_reads_it(name):
    """Source: `kubeadm config migrate` of 1.33.4 keeps these. PyYAML rejects them, or reads a date or a number."""
    configuration = f"clusterName: {name}\n"

    assert kubeadm.load_yaml_mapping(configuration) == {"clusterName": name}


@pytest.mark.parametrize(
    ("settings", "disabled"), [("dns: {disabled: true}", True), ("dns: {}", False), ("proxy: {disabled: true}", False)]
)
def test_an_addon_can_be_disabled(settings, disabled):
    assert kubeadm.disables(settings, "dns") is disabled


def test_other_data_directory_is_described_with_its_state():
    other = kubeadm.parse_data_dir_mismatch("@@other /var/lib/etcd\n 2026-01-02\n@@end\n", "/srv/etcd")

    assert re.search("/srv/etcd.*/var/lib/etcd.*2026-01-02", str(other))
    assert kubeadm.parse_data_dir_mismatch("@@other\n@@end\n", "/srv/etcd") is None


@pytest.mark.parametrize(
    ("endpoint", "host"),
    [("api.example:6443", "api.example"), ("[fd00::1]:6443", "fd00::1"), ("10.0.0.1", "10.0.0.1"), ("", "")],
)
def test_the_endpoint_of_the_control_plane_is_known_by_its_host(endpoint, host):
    assert kubeadm.control_plane_endpoint(json.dumps({"controlPlaneEndpoint": endpoint})) == host


def test_etcd_copy_is_found_across_the_end_of_a_month():
    manifests = "/b/kubeadm-backup-manifests-2026-11-30-23-59-59"
    copy = "/b/kubeadm-backup-etcd-2026-12-01-00-00-00"
    manifest = f"@@manifest {manifests}/etcd.yaml {manifests}\n spec: {{containers: [image: etcd:3.6.8-0]}}\n"

    [backup] = kubeadm.parse_backups(f"{manifest}@@data {copy}/etcd {copy}\n")

    assert backup.data == f"{copy}/etcd"


def test_data_directories_only_mismatch_if_the_host_reports_another():
    assert kubeadm.parse_data_dir_mismatch("", "/a") is None
    assert kubeadm.parse_data_dir_mismatch("@@other /b\n", "/a") == kubeadm.DataDirMismatch("/a", "/b", "")


def test_hint_writes_the_new_manifest_before_it_moves_any_data():
    hint = kubeadm.data_dir_remedy("cp-1", kubeadm.DataDirMismatch("/a", "/b", ""), "", ("/a", "/b"))

    assert hint.index("sed -i") < hint.index("mv -T")


def test_addons_cannot_be_disabled_before_v1beta4():
    assert not kubeadm.disables("apiVersion: kubeadm.k8s.io/v1beta3\nproxy: {disabled: true}", "proxy")
