"""Versions, architectures and checksums of release files."""

import pytest

from orchestrator.kube.versions import parse
from orchestrator.maintenance.kubeadm.packages.files import facts
from orchestrator.maintenance.kubeadm.packages.files.facts import ImageArchive, qualified_image

SUM = "ab" * 32


@pytest.mark.parametrize(
    ("path", "program", "version"),
    [
        ("release/v1.37.2/bin/linux/amd64", "kubelet", "1.37.2"),
        ("k8s-1.36.3/v1.38.0-rc.0", "kubeadm", "1.38.0-rc.0"),
        ("v1.37.2/etcd-v3.6.5-linux-amd64.tar.gz", "etcd", "3.6.5"),
        ("v1.37.2/etcd-v3.6.5-linux-amd64.tar.gz", "kubelet", "1.37.2"),
        ("v1.37.2/bin", "etcdctl", None),
        ("from-1.2.3.4/bin", "kubelet", None),
    ],
)
def test_version_is_read_from_the_path(path, program, version):
    assert facts.version_in(path, program) == (version and parse(version))


@pytest.mark.parametrize(
    ("header", "architecture"),
    [
        (b"\x7fELF\x02\x01" + bytes(12) + b"\x3e\x00", "amd64"),
        (b"\x7fELF\x02\x02" + bytes(12) + b"\x00\x16", "s390x"),
        (b"\x7fELF\x01\x01" + bytes(12) + b"\x03\x00", "another"),
        (b"<?xml version='1.0'?>", ""),
        (b"", ""),
    ],
)
def test_architecture_is_read_from_the_elf_header(header, architecture):
    assert facts.architecture_of(header) == architecture


def test_the_last_architecture_of_a_path_counts():
    assert [facts.architecture_in(path) for path in ("amd64/linux-arm64/x.tar", "farm64/x.tar")] == ["arm64", ""]


@pytest.mark.parametrize(
    "line",
    [
        f"{SUM}  bin/kubelet",
        f"{SUM.upper()} *bin/kubelet\r",
        f"{SUM}  ./bin/kubelet",
        f"{SUM}\tbin\\kubelet",
        f"SHA256 (bin/kubelet) = {SUM}",
        f"bin/kubelet {SUM}",
    ],
)
def test_a_checksum_is_found_as_tools_write_it(line):
    text = f"# release\n\n{'cd' * 32}  bin/kubelet.old\n{line}\n"

    assert facts.listed_checksum(text, "bin/kubelet", ignore_names=False) == SUM
    assert facts.listed_checksum(text, "kubelet", ignore_names=False) == ""


def test_the_checksum_next_to_a_file_needs_no_name():
    assert facts.listed_checksum(SUM, "", ignore_names=True) == SUM
    assert facts.listed_checksum(SUM[1:], "", ignore_names=True) == ""


def test_images_lose_their_architecture_and_workers_get_those_of_addons():
    server = ImageArchive(("registry.k8s.io/kube-apiserver-amd64:v1.37.2",), "a.tar", SUM)
    dns = ImageArchive(("registry.k8s.io/coredns/coredns:v1.14.6",), "b.tar", SUM)

    assert server.names == {"registry.k8s.io/kube-apiserver:v1.37.2"}
    assert (server.for_workers, dns.for_workers) == (False, True)


@pytest.mark.parametrize(
    ("name", "qualified"),
    [
        ("busybox:1", "docker.io/library/busybox:1"),
        ("kindest/node:v1.37.2", "docker.io/kindest/node:v1.37.2"),
        ("mirror:5000/node", "mirror:5000/node"),
    ],
)
def test_image_without_a_registry_is_on_docker_hub(name, qualified):
    assert qualified_image(name) == qualified
