"""The static pod manifests of a host. Pure."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field

from orchestrator.cluster.facts.kubeadm import STATIC
from orchestrator.cluster.facts.manifest import Manifest
from orchestrator.cluster.facts.sections import Section, define, sections
from orchestrator.shell import script

#: The files that define static pods. With the argument `moved`, also those that were moved away by hand.
HOST_MANIFESTS = define("manifests", script(__file__, "read_manifests.sh"), 30.0)
KUBELET_DIRECTORY = "/etc/kubernetes/manifests"


@dataclass(frozen=True, slots=True)
class HostManifests:
    """The manifests on one host, in the order of their paths."""

    pods: tuple[Manifest, ...] = ()  # every file that the kubelet reads, whatever its extension, valid or not
    aside: tuple[Manifest, ...] = ()  # those that an unfinished run has moved out of the kubelet's directory
    #: Component -> the files elsewhere that define it, if the kubelet's directory lacks its manifest.
    moved: Mapping[str, tuple[Manifest, ...]] = field(default_factory=dict)

    def of(self, component: str) -> Manifest | None:
        """Return the manifest of one of kubeadm's components, also while a run has moved it aside."""
        return next((each for each in (*self.pods, *self.aside) if each.path.endswith(f"/{component}.yaml")), None)

    def duplicates(self, component: str) -> tuple[Manifest, ...]:
        """Return the other files that define a component's pod. The kubelet runs only one pod of that name."""
        own = f"{KUBELET_DIRECTORY}/{component}.yaml"
        return tuple(each for each in self.pods if each.pod_name == component and each.path != own)


def parse_host_manifests(answer: str) -> HostManifests:
    """Parse the answer to HOST_MANIFESTS."""
    parts = sections(answer)
    moved = {}
    for component in STATIC:
        candidates = map(_manifest, parts.get(f"moved-{component}", ()))
        # Source: kubeadm labels its static pods with `component`.
        moved[component] = tuple(each for each in candidates if each.labels.get("component") == component)
    return HostManifests(
        pods=tuple(map(_manifest, parts.get("pod", ()))),
        aside=tuple(map(_manifest, parts.get("aside", ()))),
        moved={component: files for component, files in moved.items() if files},
    )


def _manifest(section: Section) -> Manifest:
    return Manifest(" ".join(section.words), f"{section.text}\n")
