"""RHEL-like nodes: Debian with dnf instead of apt and dpkg, identifying as Rocky Linux."""

from __future__ import annotations

import tempfile
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import TYPE_CHECKING

from lab import aptsite, cache, debs, layers, nodeimage, rootfs, rpms

if TYPE_CHECKING:
    from collections.abc import Iterable, Mapping, Sequence

    from lab.layers import Image

_SYSTEM, _RUNTIME = "rocky/9/BaseOS", "docker/linux/centos/9/x86_64/stable"

# The container runtime is there already: only rpm has to learn of it.
# The plugin `local`, which Debian installs with the others, is a package of its own there.
# Source: the file docker-ce.repo of download.docker.com; os-release of Rocky Linux 9.
_INSTALL = f"""
cat > /usr/lib/os-release <<'FILE'
NAME="Rocky Linux"
ID="rocky"
ID_LIKE="rhel centos fedora"
VERSION_ID="9.6"
PLATFORM_ID="platform:el9"
PRETTY_NAME="Rocky Linux 9.6 (Blue Onyx)"
FILE
mkdir -p /etc/yum.repos.d /etc/pki/rpm-gpg
cp /run/key/Release.key /etc/pki/rpm-gpg/RPM-GPG-KEY-Rocky-9
printf '%s\\n' '[main]' gpgcheck=1 installonly_limit=3 clean_requirements_on_remove=True best=True \\
  skip_if_unavailable=False > /etc/dnf/dnf.conf
printf '[main]\\nenabled=0\\n' > /etc/dnf/plugins/local.conf
cat > /etc/yum.repos.d/rocky.repo <<'FILE'
[baseos]
name=Rocky Linux $releasever - BaseOS
baseurl={aptsite.address("rocky/$releasever/BaseOS")}
gpgcheck=1
gpgkey=file:///etc/pki/rpm-gpg/RPM-GPG-KEY-Rocky-9
FILE
cat > /etc/yum.repos.d/docker-ce.repo <<'FILE'
[docker-ce-stable]
name=Docker CE Stable - $basearch
baseurl={aptsite.address("docker/linux/centos/$releasever/$basearch/stable")}
enabled=1
gpgcheck=1
gpgkey={aptsite.address(_RUNTIME)}{rpms.KEY}
FILE
rpm --install /run/system/x86_64/rocky-release-* /run/system/x86_64/*-1.0-* /run/kubernetes/x86_64/*.rpm
rpm --install --justdb /run/runtime/x86_64/*-3.1.el9.*
echo KUBELET_EXTRA_ARGS=--runtime-cgroups=/system.slice/containerd.service > /etc/sysconfig/kubelet
"""
#: What kind's files would put before the files of the packages.
_HIDDEN = ("etc/default/kubelet", "etc/systemd/system/kubelet.service.d/10-kubeadm.conf")


def image(version: str, offered: Sequence[str]) -> Image:
    """Build the node image of one version, and the repositories of all offered versions."""
    _repositories(offered)
    binds = {
        "/run/system": rpms.system(),
        "/run/runtime": rpms.runtime(),
        "/run/kubernetes": rpms.kubernetes(version),
        "/run/key": debs.signing_key(),
    }

    def build(out: Path) -> None:
        with tempfile.TemporaryDirectory(dir=out) as scratch:
            changed = rpms.with_tools(_INSTALL, Path(scratch), binds)
            programs = (path for name in ("apt*", "dpkg*") for path in (rootfs.root() / "root/usr/bin").glob(name))
            for path in (*_HIDDEN, *(f"usr/bin/{program.name}" for program in programs)):
                # Source: OCI image specification, "Whiteouts": this file removes one of a lower layer.
                (changed / path).parent.mkdir(parents=True, exist_ok=True)
                (changed / path).with_name(f".wh.{Path(path).name}").touch()
            layers.pack(changed, out)

    names = [path.name for path in binds.values()]
    installed = cache.artifact(f"dnf-node-{version}", [*names, _INSTALL, *_HIDDEN], build)
    above = rpms.tools(), nodeimage.without_programs(version), installed
    return nodeimage.of_layers(f"dnf-node-{version}", offered, *above)


def serve(offered: Iterable[str]) -> None:
    """Offer the repositories of the system, of the container runtime, and of these versions."""
    for path, directory in _repositories(offered).items():
        aptsite.offer(path, directory)


def repository_file(minor: str) -> str:
    """Return the text of kubernetes.repo. Source: Kubernetes' documentation, "Installing kubeadm"."""
    url = aptsite.address(_path(minor))
    return (
        f"[kubernetes]\nname=Kubernetes\nbaseurl={url}\nenabled=1\ngpgcheck=1\ngpgkey={url}{rpms.KEY}\n"
        "exclude=kubelet kubeadm kubectl cri-tools kubernetes-cni\n"
    )


def _path(minor: str) -> str:
    return f"core:/stable:/v{minor}/rpm"


def _repositories(offered: Iterable[str]) -> Mapping[str, Path]:
    """Return each repository by its path on the server."""

    def of_minor(minor: str, members: Sequence[str]) -> Path:
        return rpms.repository(minor, [rpms.kubernetes(version) for version in members])

    rpms.tools()
    with ThreadPoolExecutor(thread_name_prefix="build") as pool:
        waiting = {
            _path(minor): pool.submit(of_minor, minor, some) for minor, some in aptsite.by_minor(offered).items()
        }
        waiting[_SYSTEM] = pool.submit(lambda: rpms.repository("system", [rpms.system()]))
        waiting[_RUNTIME] = pool.submit(lambda: rpms.repository("runtime", [rpms.runtime()]))
        return {path: built.result() for path, built in waiting.items()}
