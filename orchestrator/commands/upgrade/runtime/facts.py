"""What the container runtime of a node needs for an upgrade. Pure."""

from __future__ import annotations

from dataclasses import dataclass

from orchestrator.cluster.facts.sections import define, sections
from orchestrator.kube.versions import Version, parse
from orchestrator.shell import script

#: `parse_containerd` parses its answer.
CONTAINERD_STATE = define("containerd state", script(__file__, "describe.sh"), 60.0)

#: Source: Kubernetes' blog, "k8s.gcr.io Image Registry Will Be Frozen From the 3rd of April 2023".
FROZEN_REGISTRY = "k8s.gcr.io"
REGISTRY = "registry.k8s.io"
#: The first minor version whose kubeadm uses `REGISTRY` in every patch.
NEW_REGISTRY_SINCE = (1, 25)


@dataclass(frozen=True, slots=True)
class ContainerdState:
    """containerd on a host."""

    running: Version | None
    cri_works: bool
    sandbox_image: str  # according to its configuration, or its default
    pause_images: tuple[str, ...]  # those that the host has
    kubelet_image: str  # `--pod-infra-container-image` in kubeadm-flags.env
    mirrored: tuple[str, ...]  # registries

    @property
    def uses_frozen_registry(self) -> bool:
        """Whether it would pull its pause image from the frozen registry itself."""
        return registry_of(self.sandbox_image) == FROZEN_REGISTRY and FROZEN_REGISTRY not in self.mirrored


def registry_of(image: str) -> str:
    """Return the registry in the name of an image."""
    return image.partition("/")[0]


def parse_containerd(answer: str) -> ContainerdState:
    """Parse the answer of `CONTAINERD_STATE`."""
    parts = sections(answer)
    return ContainerdState(
        running=parse(parts.text("running")),
        cri_works="cri" in parts,
        sandbox_image=parts.text("sandbox"),
        pause_images=tuple(parts.text("pulled").split()),
        kubelet_image=parts.text("flag"),
        mirrored=tuple(parts.text("mirrored").split()),
    )
