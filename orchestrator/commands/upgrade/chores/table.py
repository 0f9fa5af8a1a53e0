"""What each minor version of Kubernetes needs from a node, and an upgrade can do by itself. Pure.

`removed_apis.py` lists what the operator has to change.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import dataclass

from orchestrator.engine.plan import StepParams
from orchestrator.kube.versions import Version


class ChoreParams(StepParams, frozen=True):
    """The parameters of a step that the table of a long upgrade lists."""

    version: str  # the version of Kubernetes that needs it
    summary: str  # a few words for that table, such as `pause image`


@dataclass(frozen=True, slots=True)
class _Needs:
    """What changes with a minor version. An empty field keeps the value of the version before."""

    pause: str = ""  # the tag of kubeadm's pause image
    containerd: Version | None = None  # the oldest containerd that its kubelet works with
    #: Kubelet flags that it rejects, and that can be deleted without a replacement.
    dead_flags: str = ""


#: Source: `pause` is `PauseVersion` in cmd/kubeadm/app/constants. The flags are those of cmd/kubelet/app/options.
_BY_MINOR: Mapping[int, _Needs] = {
    20: _Needs(pause="3.2"),
    21: _Needs(pause="3.4.1"),
    22: _Needs(pause="3.5"),
    23: _Needs(pause="3.6"),
    # Only dockershim read these flags. Source: kubernetes#97252.
    24: _Needs(
        pause="3.7",
        dead_flags="""--cni-bin-dir --cni-cache-dir --cni-conf-dir --docker-endpoint --image-pull-progress-deadline
        --network-plugin --network-plugin-mtu --non-masquerade-cidr""",
    ),
    25: _Needs(pause="3.8"),
    # The kubelet needs CRI v1, and only logs to standard error. Source: kubernetes#110618 and #112120. The flags that
    # name a log file are left to the operator, because something may read that file.
    26: _Needs(
        pause="3.9",
        containerd=Version(1, 6, 0),
        dead_flags="""--add-dir-header --alsologtostderr --log-backtrace-at --log-file-max-size --logtostderr
        --one-output --skip-headers --skip-log-headers --stderrthreshold""",
    ),
    # Since 1.24, `remote` is the first flag's default and only value. Source: kubernetes#114017 and #114446.
    27: _Needs(dead_flags="--container-runtime --master-service-namespace"),
    # These have had no effect since 1.28. Source: kubernetes#119374.
    31: _Needs(pause="3.10", dead_flags="--iptables-drop-bit --iptables-masquerade-bit"),
    34: _Needs(pause="3.10.1"),
    # kubeadm 1.35 removes it too, but a worker may skip that version. Source: kubernetes#133779 and #135807.
    35: _Needs(dead_flags="--pod-infra-container-image"),
    36: _Needs(pause="3.10.2"),
}


def _up_to(version: Version) -> Iterator[_Needs]:
    """Return the rows that apply to a version, the newest first."""
    return (needs for minor, needs in reversed([*_BY_MINOR.items()]) if (1, minor) <= version.major_minor)


def pause_tag(version: Version) -> str:
    """Return the tag of the pause image that this version's kubeadm uses; "" before 1.20."""
    return next((needs.pause for needs in _up_to(version) if needs.pause), "")


def containerd_needed(version: Version) -> Version | None:
    """Return the oldest containerd that this version's kubelet works with; None if any will do."""
    return next((needs.containerd for needs in _up_to(version) if needs.containerd), None)


def dead_flags(version: Version) -> frozenset[str]:
    """Return the flags that this version's kubelet rejects, and that an upgrade may delete."""
    return frozenset(flag for needs in _up_to(version) for flag in needs.dead_flags.split())
