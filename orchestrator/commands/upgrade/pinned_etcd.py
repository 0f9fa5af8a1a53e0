"""Ask the etcd that `etcd.local.imageTag` pins about the flags that the new kubeadm would give it."""

from __future__ import annotations

from orchestrator.cluster.facts.host import HostFacts
from orchestrator.cluster.facts.manifest import Manifest
from orchestrator.cluster.facts.sections import sections
from orchestrator.cluster.protocols import ClusterReader
from orchestrator.commands.upgrade.facts import PinnedEtcd
from orchestrator.commands.upgrade.known_flags import unknown_settings
from orchestrator.errors import HostError
from orchestrator.kube.versions import parse


def ask_pinned_etcd(reader: ClusterReader, host: HostFacts, preflight_answer: str) -> PinnedEtcd | None:
    """Return None unless the answer of kubeadm's preflight has a pinned etcd. No image is pulled."""
    parts = sections(preflight_answer)
    if "etcd-manifest" not in parts:
        return None
    default_tags = (image.rpartition(":")[2] for image in parts.text("default-images").split() if "/etcd:" in image)
    default_version = parse(next(default_tags, ""))
    manifest = Manifest("etcd", parts.text("etcd-manifest"))
    if not manifest.image:
        return PinnedEtcd(default_version, why_unchecked="kubeadm did not write a manifest in its dry run")
    if manifest.image not in host.images:
        return PinnedEtcd(default_version, why_unchecked=f"{host.node} does not have {manifest.image}")
    try:
        unknown = unknown_settings(reader, host.node, manifest.image, "etcd", manifest.argv)
    except HostError as err:
        return PinnedEtcd(default_version, why_unchecked=str(err))
    if unknown is None:
        return PinnedEtcd(default_version, why_unchecked=f"the binary in its image does not run on {host.node}")
    return PinnedEtcd(default_version, tuple(unknown))
