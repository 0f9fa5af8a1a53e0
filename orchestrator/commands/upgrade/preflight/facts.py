"""The input of an upgrade's preflight checks: a `Situation`, which is read once before they run. Pure."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import TYPE_CHECKING

from orchestrator.maintenance.kubeadm.edits.survey import FoundEdits
from orchestrator.maintenance.preflight import CLUSTER, Finding

if TYPE_CHECKING:
    from orchestrator.cluster.facts.host import HostFacts
    from orchestrator.cluster.facts.kubeadm import PreflightError
    from orchestrator.cluster.facts.packages import AvailablePackages
    from orchestrator.commands.upgrade.preflight.removed_apis import RemovedFeature
    from orchestrator.kube.model import Budget, FieldManagerUse, Node, Pod, Workload
    from orchestrator.kube.versions import UpgradePath, Version
    from orchestrator.maintenance.drain.forecast.facts import NodeForecast
    from orchestrator.maintenance.drain.rules.filters import Reason
    from orchestrator.maintenance.etcd.members import EtcdFacts, Member
    from orchestrator.maintenance.kubeadm.edits.settings import Document, Edit

#: Addon -> its section in ClusterConfiguration.
ADDON_SECTIONS = {"coredns": "dns", "kube-proxy": "proxy"}


@dataclass(frozen=True, slots=True)
class ClusterEdits:
    """How a cluster differs from what kubeadm would write, and which of kubeadm's objects it would not accept."""

    nodes: Mapping[str, FoundEdits] = field(default_factory=dict)  # the nodes that are upgraded
    addons: FoundEdits = field(default_factory=FoundEdits)  # also the objects that belong to no addon
    always_kept: tuple[Edit, ...] = ()  # the edits of objects that are kept even without `--keep-edits`
    kubelets_compared: bool = True  # false if this user may not read the cluster's kubelet configuration
    absent_addons: tuple[str, ...] = ()  # those that kubeadm would install
    rejected_addons: Mapping[str, str] = field(default_factory=dict)  # target -> the API server's message
    rejected_job: str = ""  # the same for kubeadm's health check

    @property
    def by_place(self) -> dict[str, FoundEdits]:
        """The comparison of each node, and that of the objects under `CLUSTER`."""
        return {**self.nodes, CLUSTER: self.addons}


@dataclass(frozen=True, slots=True)
class Membership:
    """The two copies of the member list that one etcd member keeps. etcd 3.6 switches to the stored one."""

    member_id: int
    active: tuple[Member, ...]  # the list that the member uses now
    stored: tuple[Member, ...]  # the list in its v3 database
    removed_ids: frozenset[int] = frozenset()  # members that its v3 database lists as removed


@dataclass(frozen=True, slots=True)
class MembershipSurvey:
    """The membership data of the etcd members. Empty unless the upgrade takes an affected etcd to 3.6."""

    by_host: Mapping[str, Membership] = field(default_factory=dict)
    failures: Mapping[str, str] = field(default_factory=dict)  # host -> why its data could not be read


@dataclass(frozen=True, slots=True)
class PinnedEtcd:
    """What the first hop's kubeadm and the etcd of `etcd.local.imageTag` say about each other."""

    default_version: Version | None  # the etcd that kubeadm would install without the tag
    unknown_flags: tuple[str, ...] = ()  # those of kubeadm's flags and feature gates that the pinned etcd rejects
    why_unchecked: str = ""


@dataclass(frozen=True, slots=True, kw_only=True)
class Situation:
    """The cluster and its hosts before an upgrade, and what the plan does to them."""

    # ---- the upgrade and its options --------------------------------------------------------------------------------
    hops: UpgradePath  # the versions to go through; empty if Kubernetes keeps its version
    upgrading: tuple[str, ...]  # nodes to upgrade
    now: float  # seconds since the epoch
    restarts_api: bool = True  # False if the plan leaves all API servers running
    at_once: bool = False  # all workers are out of service together, and drains ignore PDBs
    keeps_edits: bool = False  # patches carry manual edits over
    renews_certificates: bool = True  # kubeadm renews certificates
    skips_etcd: bool = False  # kubeadm leaves etcd alone, as at the start of a trial

    # ---- nodes and their hosts --------------------------------------------------------------------------------------
    nodes: tuple[Node, ...]
    #: Node -> facts of its host, if it is reachable.
    hosts: Mapping[str, HostFacts]
    #: Node -> (why its host is unreachable, remedy).
    unreachable: Mapping[str, tuple[str, str]] = field(default_factory=dict)
    #: Node -> seconds that its clock is ahead of this machine's.
    clocks: Mapping[str, float] = field(default_factory=dict)
    #: Node -> (errors of kubeadm's preflight, why it could not run or "").
    kubeadm_checks: Mapping[str, tuple[tuple[PreflightError, ...], str]]
    #: What a reboot would break, and conflicts such as a locked package manager.
    host_findings: tuple[Finding, ...] = ()

    # ---- the control plane ------------------------------------------------------------------------------------------
    etcd: EtcdFacts
    membership: MembershipSurvey = field(default_factory=MembershipSurvey)
    pinned_etcd: Mapping[str, PinnedEtcd] = field(default_factory=dict)  # by node; empty without a pinned tag
    #: Node -> (the wrong data directory that kubeadm would start etcd on, remedy).
    misplaced_data: Mapping[str, tuple[str, str]] = field(default_factory=dict)
    #: Node -> what is wrong with its API server; "" if nothing is.
    api_problems: Mapping[str, str]
    #: Node, or `CLUSTER` -> the later health checks that are already failing.
    failing_gates: Mapping[str, tuple[str, ...]] = field(default_factory=dict)

    # ---- configuration ----------------------------------------------------------------------------------------------
    configuration: str  # kubeadm's ClusterConfiguration, as YAML
    kubelet_config: str | None = ""  # YAML from the ConfigMap; "" without one, None if this user may not read it
    proxy_config: str | None = ""  # likewise, for kube-proxy
    edits: ClusterEdits = field(default_factory=ClusterEdits)

    # ---- packages and images ----------------------------------------------------------------------------------------
    #: Node -> minor version, as `1.37` -> what the repository of that version offers.
    available_packages: Mapping[str, Mapping[str, AvailablePackages]]
    #: The next minor version, if no repository offers it.
    missing_minor: str = ""
    #: Control plane node -> images that the first hop needs.
    needed_images: Mapping[str, tuple[str, ...]] = field(default_factory=dict)
    #: Control plane node -> why its `needed_images` could not be listed.
    unlisted_images: Mapping[str, str] = field(default_factory=dict)
    #: Images that the plan sends from `--files`.
    imported_images: frozenset[str] = frozenset()
    nodes_importing_images: frozenset[str] = frozenset()

    # ---- workloads --------------------------------------------------------------------------------------------------
    pods: tuple[Pod, ...]
    budgets: tuple[Budget, ...]
    workloads: tuple[Workload, ...]
    #: What the drains of the plan do to each application.
    forecast: NodeForecast
    #: Node -> pod -> why the plan's drain would refuse the pod.
    refused_pods: Mapping[str, Mapping[str, tuple[Reason, ...]]]

    # ---- removed APIs; each field is None if this user may not read it ----------------------------------------------
    #: `GROUP/VERSION/RESOURCE@RELEASE` that clients requested, with the release that removes it, if that is known. The
    #: core group is empty.
    deprecated_requests: tuple[str, ...] | None
    #: Who wrote objects in API versions that the upgrade removes.
    removed_api_uses: tuple[FieldManagerUse, ...] | None = ()
    #: Kinds of objects that the new version cannot read, and their number.
    unreadable_objects: tuple[tuple[RemovedFeature, int], ...] | None = ()

    @property
    def target(self) -> Version | None:
        """The last version of the plan; None if there is nothing to do."""
        return self.hops[-1].to if self.hops else None

    @property
    def hosts_to_upgrade(self) -> tuple[HostFacts, ...]:
        """Hosts to upgrade."""
        return tuple(self.hosts[name] for name in self.upgrading if name in self.hosts)

    @property
    def control_plane_hosts(self) -> tuple[HostFacts, ...]:
        """The hosts of all control plane nodes."""
        return tuple(host for host in self.hosts.values() if host.control_plane)

    def next_documents(self, node: str) -> Mapping[str, Document]:
        """Return a node's static pods and kubelet configuration after the upgrade, as far as they are known."""
        comparison = self.edits.nodes.get(node, FoundEdits())
        return comparison.with_edits if self.keeps_edits else comparison.planned
