"""Find out whether kubeadm's add-ons are older than the control plane, as after the restore of an old snapshot."""

from __future__ import annotations

from dataclasses import dataclass

from orchestrator import suggest
from orchestrator.cluster.protocols import ClusterReader
from orchestrator.errors import ApiForbidden, ApiNotFound
from orchestrator.kube.versions import Version, parse

_DAEMON_SETS = "/apis/apps/v1/namespaces/kube-system/daemonsets"


@dataclass(frozen=True, slots=True)
class OutdatedAddons:
    """The version of kube-proxy, and the newer one of the control plane."""

    kube_proxy: Version
    control_plane: Version

    def __str__(self) -> str:
        return (
            f"the add-ons are outdated: kube-proxy is {self.kube_proxy}, but the control plane is "
            f"{self.control_plane}, and CoreDNS may be as old"
        )

    @property
    def remedy(self) -> str:
        """The command that upgrades them."""
        return str(suggest.orchestrator("upgrade apply", "--to", str(self.control_plane).removeprefix("v")))


def outdated_addons(reader: ClusterReader, control_plane: Version) -> OutdatedAddons | None:
    """Compare kube-proxy with the control plane. None if it is current, or if its version cannot be read."""
    # Source: kubeadm, `phases/addons`: kube-proxy's tag is the Kubernetes version, and CoreDNS is upgraded with it.
    try:
        daemon_sets = reader.manifests(_DAEMON_SETS, name="kube-proxy")
    except (ApiForbidden, ApiNotFound):
        return None
    for daemon_set in daemon_sets:
        image = daemon_set["spec"]["template"]["spec"]["containers"][0]["image"]
        version = parse(image.partition("@")[0].rpartition(":")[2])
        if version and (version.line, version.patch) < (control_plane.line, control_plane.patch):
            return OutdatedAddons(version, control_plane)
    return None
