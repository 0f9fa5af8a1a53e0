"""A pod's scheduling constraints, other than its requests, tolerations and node selector. Pure."""

from __future__ import annotations

from dataclasses import dataclass

from orchestrator.kube.selectors import Selector

DEFAULT_SCHEDULER = "default-scheduler"
HOSTNAME = "kubernetes.io/hostname"
ZONE = "topology.kubernetes.io/zone"
#: The key that node affinity terms use for a node's name. No node label has this key.
NODE_NAME = "metadata.name"


@dataclass(frozen=True, slots=True)
class PodTerm:
    """A term of pod affinity or anti-affinity."""

    topology_key: str
    selector: Selector | None  # None selects no pod
    namespaces: tuple[str, ...] = ()  # if this and `namespace_selector` are unset, the pod's own namespace
    namespace_selector: Selector | None = None


@dataclass(frozen=True, slots=True)
class Spread:
    """A topology spread constraint with `DoNotSchedule`."""

    topology_key: str
    max_skew: int
    selector: Selector | None  # None selects no pod
    label_keys: tuple[str, ...] = ()  # `matchLabelKeys`
    min_domains: int = 1
    honors_affinity: bool = True  # only nodes that the pod selects are counted
    honors_taints: bool = False  # only nodes whose taints the pod tolerates are counted


@dataclass(frozen=True, slots=True)
class HostPort:
    """A port that a pod occupies on its node."""

    port: int
    protocol: str = "TCP"
    address: str = ""  # "" for all addresses

    def conflicts(self, other: HostPort) -> bool:
        """Return whether two pods with these ports exclude each other."""
        # Source: kube-scheduler, `framework/types.go`, HostPortInfo.CheckConflict.
        overlap = self.address == other.address or "" in (self.address, other.address)
        return (self.port, self.protocol) == (other.port, other.protocol) and overlap


@dataclass(frozen=True, slots=True)
class Scheduling:
    """The scheduling rules of a pod. All are hard requirements, except `avoided_pods`."""

    node_terms: tuple[Selector, ...] | None = None  # a node has to match one of them; None for any node
    affinity: tuple[PodTerm, ...] = ()
    anti_affinity: tuple[PodTerm, ...] = ()
    spread: tuple[Spread, ...] = ()
    ports: tuple[HostPort, ...] = ()
    scheduler: str = DEFAULT_SCHEDULER
    priority: int = 0
    preempts: bool = True  # the scheduler may delete pods of a lower priority for it
    devices: bool = False  # it claims devices by dynamic resource allocation
    shares_devices: bool = False  # it refers to a ResourceClaim by name, so its replacement needs the same devices
    #: The pods that the scheduler tries to keep it away from: its preferred anti-affinity, and all its topology spread
    #: constraints, even with `ScheduleAnyway`. Starting a replacement while the old pod runs could worsen that spread.
    avoided_pods: tuple[PodTerm, ...] = ()


#: Most pods have no rules.
NO_RULES = Scheduling()
