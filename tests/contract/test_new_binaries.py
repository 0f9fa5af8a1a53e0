"""What an upgrade asks the binaries of a new version, against the real ones."""

import re
from types import SimpleNamespace

import pytest
import yaml

from lab import programs, versions
from orchestrator.cluster.facts.kubeadm import parse_preflight
from orchestrator.commands.upgrade.known_flags import unknown_settings
from orchestrator.commands.upgrade.pinned_etcd import ask_pinned_etcd
from orchestrator.kube.versions import minor, parse
from orchestrator.maintenance.kubeadm.packages.sources import FILES
from tests.fakes.kubeadmhost import ADDRESS, NEW, NODE, KubeadmHost
from tests.fakes.shellhost import ShellHost

OLDEST = pytest.param(versions.OLDEST, marks=pytest.mark.lab_full)


class HostWithAddress(KubeadmHost):
    """It has an address in its own network namespace, without which kubeadm lists no images."""

    def execute(self, argv, *, stdin=b"", before=""):
        self.add_tools("ip")
        interface = f"ip link add eth0 up type veth; ip address add {ADDRESS}/24 dev eth0"
        return super().execute(argv, stdin=stdin, before=f"{interface}\n{before}")


def ask_kubeadm(host, version):
    """Return the answer of that version's preflight checks."""
    binary = programs.node(version) / "kubeadm"
    return host.ask(NODE, FILES.preflight, minor(parse(version)), version, f"v{version}", stdin=binary)


def add_image(host, binary):
    """Give the host a ctr that mounts any image as one with this binary."""
    host.shared_directories = (*host.shared_directories, binary.resolve().parent)
    mount = f'mkdir -p "$6/usr/local/bin"; ln -s {binary.resolve()} "$6/usr/local/bin/"'
    host.program("ctr", f'[ "$4" != mount ] || {{ {mount}; }}')


@pytest.mark.parametrize("control_plane", [True, False], ids=["control plane", "worker"])
@pytest.mark.parametrize("version", [OLDEST, NEW])
def test_kubeadm_understands_its_preflight_command(tmp_path, version, control_plane):
    host = KubeadmHost(tmp_path)
    host.program("kubectl", "exit 1")
    if control_plane:
        host.write_manifests()

    _, problem = parse_preflight(ask_kubeadm(host, version))

    # There is neither a cluster nor a network, so it gets as far as its credentials or its address.
    assert re.search(r"/etc/kubernetes/\w+\.conf|unicast address", problem)


def test_api_server_is_asked_about_what_its_help_omits_or_only_mentions(tmp_path):
    host = ShellHost(tmp_path)
    add_image(host, programs.control_plane(NEW) / "kube-apiserver")
    arguments = (
        "--v=2",
        "--cloud-provider=external",
        "--feature-gates=kube:SidecarContainers=true, ValidatingAdmissionPolicy=true",  # stable; only a plugin by now
        "--enable-admission-plugins=NodeRestriction,WatchList",  # the second is a feature gate
    )

    unknown = unknown_settings(host, NODE, "image", "kube-apiserver", arguments)

    assert unknown == ["--cloud-provider", "ValidatingAdmissionPolicy", "WatchList"]


@pytest.mark.root
@pytest.mark.parametrize(
    ("tag", "etcd_of", "unknown"),
    [
        # For such a tag, kubeadm writes the flags of etcd 3.6. It is what kubeadm 1.36 does for every tag.
        ("3.6.1-0", "conda-forge", ("--feature-gates", "--watch-progress-notify-interval")),
        ("3.4.16-0", "conda-forge", ()),
        pytest.param("3.6.1-0", NEW, (), marks=pytest.mark.compiled),
    ],
)
def test_pinned_etcd_is_asked_about_the_flags_of_the_new_kubeadm(tmp_path, tag, etcd_of, unknown):
    host = HostWithAddress(tmp_path)
    host.configuration["etcd"] = {"local": {"imageTag": tag}}
    host.program("kubectl", "cat /root/cluster.yaml")
    host.write("/root/cluster.yaml", yaml.safe_dump(host.configuration))
    host.write_manifests()
    add_image(host, programs.etcd(NEW, ready_made=etcd_of != NEW) / "etcd")
    facts, before = SimpleNamespace(node=NODE, images={f"registry.k8s.io/etcd:{tag}"}), host.pod("etcd")

    pinned = ask_pinned_etcd(host, facts, ask_kubeadm(host, NEW))

    assert (pinned.unknown_flags, pinned.why_unchecked) == (unknown, "")
    assert str(pinned.default_version).startswith(f"v{versions.KUBERNETES[NEW].etcd}")
    assert host.pod("etcd") == before
