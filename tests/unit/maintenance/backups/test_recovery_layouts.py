"""Recovery sets of hosts that do not have kubeadm's default paths."""

import io
import tarfile

import pytest

from orchestrator.cluster.facts.layout import HostLayout
from orchestrator.errors import BackupError, FactUnreadable, Refused
from orchestrator.maintenance.backups import recovery_archive as sets
from orchestrator.maintenance.backups.recovery_set import DEFAULT_PKI, LAYOUT, NewMember
from tests.fakes.recoverysets import archive, texts

KUBESPRAY = HostLayout(pki="/etc/kubernetes/ssl", kubelet_config="/etc/kubernetes/kubelet-config.yaml")
MINIKUBE = HostLayout(pki="/var/lib/minikube/certs")
OWN_KUBELET = HostLayout(kubelet_config="/etc/kubelet.yaml")


def packed(layout, without="", **more):
    files = {path.replace(DEFAULT_PKI, layout.pki): text for path, text in (texts() | more).items()}
    files.pop(without, None)
    return io.BytesIO(sets.with_layout(archive(files), layout))


@pytest.mark.parametrize(("layout", "path"), [(KUBESPRAY, KUBESPRAY.pki), (MINIKUBE, MINIKUBE.pki)])
def test_backup_succeeds_with_a_warning_and_rebuild_is_refused(layout, path):
    (warning,) = sets.check_collected(packed(layout), "cp-1")

    assert path in warning
    with pytest.raises(Refused, match=path):
        sets.read(packed(layout), "set")


def test_another_kubelet_configuration_is_only_a_warning():
    (warning,) = sets.check_collected(packed(OWN_KUBELET), "cp-1")

    assert OWN_KUBELET.kubelet_config in warning
    assert sets.read(packed(OWN_KUBELET), "set").info.kubelet_config == OWN_KUBELET.kubelet_config


def test_missing_file_is_reported_with_its_real_path():
    with pytest.raises(BackupError, match=f"{MINIKUBE.pki}/sa.key"):
        sets.check_collected(packed(MINIKUBE, without=f"{MINIKUBE.pki}/sa.key"), "cp-1")


def test_key_of_an_external_ca_is_optional_in_any_directory():
    (warning,) = sets.check_collected(packed(MINIKUBE, without=f"{MINIKUBE.pki}/ca.key"), "cp-1")

    assert f"{MINIKUBE.pki}/ca.key" in warning


def test_additional_environment_file_is_adapted_to_the_new_node():
    layout, node = HostLayout(kubelet_env_files=("/etc/node.env",)), NewMember("cp-2", "", "198.18.0.12")
    recovery = sets.read(packed(layout, **{"/etc/node.env": "IP=198.18.0.11"}), "set")

    with tarfile.open(fileobj=io.BytesIO(sets.pack_for_node(recovery, node, [node], "/aside"))) as tar:
        assert tar.extractfile("host/etc/node.env").read() == b"IP=198.18.0.12"


def test_set_of_an_earlier_release_has_the_default_layout():
    assert sets.read(io.BytesIO(archive(texts())), "set").info == sets.read(packed(HostLayout()), "set").info


def test_damaged_layout_is_unreadable():
    with pytest.raises(FactUnreadable, match=LAYOUT):
        sets.read(io.BytesIO(archive(texts() | {LAYOUT: "{"})), "set")


def test_hard_link_is_read_as_a_copy_but_only_of_a_file_in_the_set():
    buffer = io.BytesIO(archive(texts()))
    with tarfile.open(fileobj=buffer, mode="a") as tar:
        for name, target in (("etc/oidc-ca.crt", "etc/kubernetes/pki/ca.crt"), ("etc/dangling", "not/in/the/set")):
            entry = tarfile.TarInfo(name)
            entry.type, entry.linkname = tarfile.LNKTYPE, target
            tar.addfile(entry)

    files = sets.read(io.BytesIO(buffer.getvalue()), "set").files

    assert files["/etc/oidc-ca.crt"] == files[f"{DEFAULT_PKI}/ca.crt"]
    assert "/etc/dangling" not in files


def test_file_next_to_the_manifest_directory_keeps_its_path():
    path = "/etc/kubernetes/manifests-extra/audit.yaml"
    node = NewMember("cp-2", "", "198.18.0.12")
    recovery = sets.read(io.BytesIO(archive(texts() | {path: "kind: Policy\n"})), "set")

    with tarfile.open(fileobj=io.BytesIO(sets.pack_for_node(recovery, node, [node], "/aside"))) as tar:
        assert f"host{path}" in tar.getnames()
