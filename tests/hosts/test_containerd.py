"""The upgrade of containerd and of its pause image, with a real apt, and Debian's containerd 1.6 and 2."""

import hashlib
import io
import json
import tarfile

import pytest

from lab import cache, debianprograms, systempackages, versions
from lab.processes import run
from orchestrator.commands.upgrade.runtime.facts import CONTAINERD_STATE, parse_containerd
from orchestrator.commands.upgrade.runtime.steps import SetPauseImage, UpgradeContainerd
from orchestrator.commands.upgrade.runtime.survey import read_runtime
from orchestrator.engine.plan import Done, Needed
from orchestrator.errors import CommandFailed
from orchestrator.kube.versions import Version
from orchestrator.maintenance.preflight import Severity
from tests.fakes.apthost import AptHost, package, publish
from tests.fakes.updating import Node, apply

pytestmark = [pytest.mark.root, pytest.mark.lab_full]

CONFIG, FLAGS = "/etc/containerd/config.toml", "/var/lib/kubelet/kubeadm-flags.env"
LIST = "/etc/apt/sources.list.d/lab.list"
CRI = 'plugins."io.containerd.grpc.v1.cri"'
FROZEN, IMAGE = "k8s.gcr.io/pause:3.7", "registry.k8s.io/pause:3.8"
PACKAGED = f'version = 2\n[{CRI}]\n  sandbox_image = "{FROZEN}"\n'
#: The daemon runs in the host's own root directory. It fails to start with a configuration that matches /run/fails.
SYSTEMCTL = f"""
case "$*" in "restart containerd" | "stop containerd") ;; *) exit 0 ;; esac
if [ -e /run/pid ]; then
  pid=$(cat /run/pid); rm /run/pid; kill "$pid"
  while [ -e "/proc/$pid/exe" ]; do sleep 0.05; done
fi
[ "$1" = restart ] && ! grep -qsf /run/fails {CONFIG} || exit 1
setsid containerd < /dev/null > /run/log 2>&1 &
echo $! > /run/pid
timeout 30 sh -c 'until ctr version > /dev/null 2>&1; do sleep 0.1; done'
"""


def containerd_2():
    def build(out):
        systempackages.download(out, "containerd", suite=versions.NEWER_SUITE)
        run(["dpkg-deb", "--extract", str(next(out.glob("*.deb"))), str(out / "root")])

    return cache.artifact("containerd-2-binaries", [versions.NEWER_SUITE], build) / "root"


def release(directory, version, root, config, depends=""):
    programs = {f"/usr/bin/{name}": f'#!/bin/sh\nexec {root}/usr/bin/{name} "$@"\n' for name in ("containerd", "ctr")}
    return package(directory, "containerd", version, depends, files={CONFIG: config}, programs=programs)


def empty_image(name):
    config = json.dumps({"architecture": "amd64", "os": "linux", "rootfs": {"type": "layers", "diff_ids": []}})
    path = f"{hashlib.sha256(config.encode()).hexdigest()}.json"
    files = {path: config, "manifest.json": json.dumps([{"Config": path, "RepoTags": [name], "Layers": []}])}
    archive = io.BytesIO()
    with tarfile.open(fileobj=archive, mode="w") as tar:
        for file, text in files.items():
            entry = tarfile.TarInfo(file)
            entry.size = len(text)
            tar.addfile(entry, io.BytesIO(text.encode()))
    return archive.getvalue()


@pytest.fixture(scope="module")
def old(tmp_path_factory):
    """Its package claims to be 1.5. The newer ones disable CRI, as Docker's do, and one repository is gone."""
    top = tmp_path_factory.mktemp("containerd")
    first, second = debianprograms.unpacked(("containerd",)), containerd_2()
    host = AptHost(top / "host")
    host.shared_directories = (*host.shared_directories, first, second)
    host.add_tools("unshare", "ip")
    host.program("systemctl", SYSTEMCTL)
    host.program("crictl", "ctr --namespace k8s.io images import --no-unpack /root/image.tar")
    host.write("/root/image.tar", empty_image(IMAGE))
    host.write(FLAGS, f'KUBELET_KUBEADM_ARGS="--node-ip=10.0.0.1 --pod-infra-container-image={FROZEN}"\n')
    index = release(top, "1.5.9-1", first, PACKAGED) + package(top, "runc", "1.1")
    for version in ("2.1.0-1", "2.1.9-1", "2.2.0-1"):
        index += release(top, version, second, 'disabled_plugins = ["cri"]\n', depends="runc")
    publish(top, "stable", index)
    source = f"deb [trusted=yes] file:{top} ./\n"
    host.write(LIST, source)
    host.do("apt-get update && apt-get install -y containerd=1.5.9-1 && apt-mark hold containerd")
    host.write("/etc/apt/sources.list.d/gone.list", f"deb [trusted=yes] file:{top}/gone ./\n")
    return host


@pytest.fixture
def host(tmp_path, old):
    made = AptHost(tmp_path / "host", like=old)
    yield made
    made.run("systemctl stop containerd")


def start(host, config):
    if config is None:
        host.path(CONFIG).unlink()
    else:
        host.write(CONFIG, config)
    assert host.run("systemctl restart containerd").returncode == 0, host.read("/run/log")


def survey(host):
    return read_runtime(Node(host), "n", Version(1, 5, 9), "containerd", Version(1, 26, 15))


def state(host):
    return parse_containerd(host.ask("n", CONTAINERD_STATE))


def test_smallest_jump_is_tried_next_to_the_running_daemon(host):
    start(host, f'{PACKAGED}[{CRI}.registry.mirrors."docker.io"]\nendpoint = ["https://mirror.example"]\n')
    before = host.do("cat /var/lib/dpkg/status /run/pid; ls -i /run/containerd")

    work = survey(host)

    assert (work.updates, work.findings, work.moves_pause_image) == (("runc=1.1", "containerd=2.1.9-1"), (), True)
    assert host.do("cat /var/lib/dpkg/status /run/pid; ls -i /run/containerd") == before
    assert state(host).cri_works


@pytest.mark.parametrize(
    ("config", "severity", "reason"),
    [
        (f'[{CRI}]\ndrain_exec_sync_io_timeout = "x"\n', Severity.FORBIDDEN, 'invalid duration "x"'),
        (f'[{CRI}.containerd.runtimes.runc]\nruntime_type = "io.containerd.runc.v1"\n', Severity.FORBIDDEN, "runc.v2"),
        ('required_plugins = ["io.containerd.runtime.v1.linux"]\n', Severity.FORBIDDEN, "runtime.v1.linux"),
        ('[plugins."io.containerd.snapshotter.v1.overlayfs"]\nroot_path = "/data"\n', Severity.WARNING, "root_path"),
        (f'[{CRI}.registry]\nconfig_path = "/m"\nmirrors.a.endpoint = ["b"]\n', Severity.WARNING, "even the installed"),
    ],
)
def test_configuration_that_is_rejected_or_cannot_be_tried_is_a_finding(host, config, severity, reason):
    start(host, f"version = 2\n{config}")

    [finding] = survey(host).findings

    assert (finding.check, finding.severity) == ("ContainerdConfig", severity)
    assert reason in finding.text


@pytest.mark.parametrize("config", [PACKAGED, f"{PACKAGED}# edited\n", None], ids=["packaged", "edited", "deleted"])
def test_upgrade_keeps_the_configuration_and_the_hold(host, config):
    start(host, config)

    before, after, _ = apply(Node(host), UpgradeContainerd(), ["runc=1.1", "containerd=2.1.9-1"], containerd="v2.1.9")

    assert (type(before), type(after)) == (Needed, Done)
    assert (state(host).running.major, state(host).cri_works) == (2, True)
    assert host.read(CONFIG) == (config or "version = 2\n")
    assert host.do("apt-mark showhold") == "containerd\n"


@pytest.mark.parametrize(
    "config",
    [
        PACKAGED,
        f"version = 2\n[plugins]\n  [{CRI}] # CRI\n    [{CRI}.cni]\n      bin_dir = '/usr/lib/cni'\n",
        f"version = 2\n[{CRI}.containerd.runtimes.runc]\nruntime_type = 'io.containerd.runc.v2'",
        "[plugins.cri.cni]\nbin_dir = '/usr/lib/cni'\n",
        None,
    ],
    ids=["explicit", "default", "no table", "version 1", "no file"],
)
def test_pause_image_is_pulled_and_set_for_containerd_and_the_kubelet(host, config):
    start(host, config)

    before, after, _ = apply(Node(host), SetPauseImage(), image=IMAGE)

    assert (type(before), after) == (Needed, Done(f"the pause image is {IMAGE}"))
    assert (state(host).cri_works, state(host).pause_images) == (True, (IMAGE,))
    assert "pinned=pinned" in host.do("ctr --namespace k8s.io images ls")
    assert host.read(FLAGS) == f'KUBELET_KUBEADM_ARGS="--node-ip=10.0.0.1 --pod-infra-container-image={IMAGE}"\n'
    assert host.read(f"{CONFIG}.before-pause-image") == (config or "version = 2\n")


def test_pause_image_that_cannot_be_pulled_is_a_warning(host):
    start(host, PACKAGED)
    host.program("crictl", "exit 1")

    _, after, _ = apply(Node(host), SetPauseImage(), image=IMAGE)

    assert "could not be pulled" in after.warning
    assert (host.read(CONFIG), state(host).kubelet_image) == (PACKAGED, FROZEN)


def test_pause_image_of_an_imported_file_is_a_warning(host):
    host.write("/etc/containerd/conf.d/cri.toml", PACKAGED)
    start(host, 'version = 2\nimports = ["conf.d/cri.toml"]\n')

    _, after, _ = apply(Node(host), SetPauseImage(), image=IMAGE)

    assert "could not be edited" in after.warning
    assert (state(host).sandbox_image, state(host).kubelet_image) == (FROZEN, FROZEN)


def test_configuration_is_restored_if_containerd_does_not_start(host):
    start(host, PACKAGED)
    host.write("/run/fails", f"{IMAGE}\n")

    with pytest.raises(CommandFailed, match="was restored"):
        apply(Node(host), SetPauseImage(), image=IMAGE)

    assert (host.read(CONFIG), state(host).cri_works, state(host).kubelet_image) == (PACKAGED, True, FROZEN)


@pytest.mark.parametrize(
    "registry",
    [
        f'[{CRI}.registry.mirrors."k8s.gcr.io"]\nendpoint = ["https://m.example"]',
        f'[{CRI}.registry]\nconfig_path = "/m"',
    ],
)
def test_mirror_of_the_frozen_registry_is_left_alone(host, registry):
    host.write("/m/k8s.gcr.io/hosts.toml")
    host.write(CONFIG, f"{PACKAGED}{registry}\n")

    assert (state(host).sandbox_image, state(host).uses_frozen_registry) == (FROZEN, False)
