"""Find out whether kubeadm's add-ons are older than the control plane, as after the restore of an old snapshot."""

from __future__ import annotations

import json
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any

from orchestrator.cluster.facts.kubeadm import disables, load_yaml_mapping
from orchestrator.cluster.facts.manifest import Manifest, value_at
from orchestrator.cluster.protocols import ClusterReader
from orchestrator.errors import ApiForbidden, ApiNotFound
from orchestrator.kube.versions import Version
from orchestrator.messages import suggest

_KUBE_SYSTEM = "/apis/apps/v1/namespaces/kube-system"
#: kubeadm version -> the minimum CoreDNS version from that release on.
#: Source: kubeadm, `constants.CoreDNSVersion`.
COREDNS_SINCE = {
    Version(1, 33, 4): Version(1, 12, 0),
    Version(1, 34, 3): Version(1, 12, 1),
    Version(1, 35, 4): Version(1, 13, 1),
    Version(1, 36, 3): Version(1, 14, 2),
    Version(1, 37, 2): Version(1, 14, 6),
}


@dataclass(frozen=True, slots=True)
class OutdatedAddons:
    """The versions of the add-ons that are outdated, and that of the control plane."""

    kube_proxy: Version | None
    coredns: Version | None
    control_plane: Version

    def __str__(self) -> str:
        return f"the add-ons are outdated: the control plane is {self.control_plane}, but the cluster has {self.listed}"

    @property
    def versions(self) -> dict[str, Version]:
        """The outdated add-ons, by name."""
        both = {"kube-proxy": self.kube_proxy, "CoreDNS": self.coredns}
        return {name: version for name, version in both.items() if version}

    @property
    def listed(self) -> str:
        """Their names and versions, as text."""
        return " and ".join(f"{name} {version}" for name, version in self.versions.items())

    @property
    def remedy(self) -> str:
        """The command that upgrades them."""
        return str(suggest.orchestrator("upgrade apply", "--to", str(self.control_plane).removeprefix("v")))


@dataclass(frozen=True, slots=True)
class _AddonImage:
    """The image of an add-on. The defaults are for one that is missing, or cannot be read."""

    version: Version | None = None
    by_kubeadm: bool = False  # kubeadm is the image's only field manager, and the image is not pinned by digest

    def is_older_than(self, expected: Version | None) -> bool:
        if not self.version or not expected:
            return False
        return (self.version.major_minor, self.version.patch) < (expected.major_minor, expected.patch)


def outdated_addons(reader: ClusterReader, control_plane: Version) -> OutdatedAddons | None:
    """Return the add-ons that kubeadm would upgrade. None if they are current, or their versions cannot be read."""
    # Source: kubeadm, `phases/addons`: kube-proxy's tag is the Kubernetes version, and CoreDNS is upgraded with it.
    proxy = _read_image(reader, "daemonsets", "kube-proxy")
    proxy_is_outdated = proxy.is_older_than(control_plane)
    if proxy.by_kubeadm and not proxy_is_outdated:
        return None  # kubeadm has upgraded the add-ons, so an older CoreDNS was patched or skipped on purpose
    dns = _read_image(reader, "deployments", "coredns")
    dns_is_outdated = dns.by_kubeadm and dns.is_older_than(_expected_coredns(control_plane))
    if not proxy_is_outdated and not dns_is_outdated:
        return None

    configuration = _read_configuration_if_allowed(reader)
    manages_proxy = not disables(configuration, "proxy")
    manages_dns = _kubeadm_manages_dns(configuration)
    outdated = OutdatedAddons(
        kube_proxy=proxy.version if proxy_is_outdated and manages_proxy else None,
        coredns=dns.version if dns_is_outdated and manages_dns else None,
        control_plane=control_plane,
    )
    return outdated if outdated.versions else None


def _expected_coredns(control_plane: Version) -> Version | None:
    return max((coredns for since, coredns in COREDNS_SINCE.items() if since <= control_plane), default=None)


def _read_configuration_if_allowed(reader: ClusterReader) -> str:
    try:
        return reader.kubeadm_configuration()
    except ApiForbidden:
        return ""


def _kubeadm_manages_dns(configuration: str) -> bool:
    if not configuration:
        return False  # a pinned CoreDNS cannot be ruled out
    is_pinned = value_at(load_yaml_mapping(configuration), "dns", "imageTag")
    return not is_pinned and not disables(configuration, "dns")


def _read_image(reader: ClusterReader, resource: str, name: str) -> _AddonImage:
    try:
        found = reader.manifests(f"{_KUBE_SYSTEM}/{resource}", name=name)
    except ApiForbidden, ApiNotFound:
        found = []
    if not found:
        return _AddonImage()
    addon = found[0]
    pod = Manifest(name, json.dumps(addon["spec"]["template"]))
    is_pinned_by_digest = "@" in pod.image
    return _AddonImage(pod.version, by_kubeadm=_image_managers(addon, name) == {"kubeadm"} and not is_pinned_by_digest)


def _image_managers(addon: Mapping[str, Any], container: str) -> set[str]:
    # Source: Kubernetes' documentation, "Server-Side Apply": whoever changes a field becomes its manager.
    path = ("fieldsV1", "f:spec", "f:template", "f:spec", "f:containers", f'k:{{"name":"{container}"}}', "f:image")
    entries = addon["metadata"].get("managedFields") or ()
    return {entry.get("manager") for entry in entries if value_at(entry, *path) is not None}
