"""What an upgrade knows about the cluster: `UpgradeFacts`, and the types of its fields. Pure.

A hop is one version on the upgrade path; workers may skip it.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from enum import StrEnum
from typing import TYPE_CHECKING

from orchestrator.cluster.facts.services import API_SERVER, ETCD, ClusterServices, SystemdService
from orchestrator.commands.upgrade.chores.table import containerd_needed
from orchestrator.kube.versions import UpgradePath, Version
from orchestrator.maintenance.drain.forecast.facts import NodeForecast
from orchestrator.maintenance.etcd.members import EtcdFacts, Member
from orchestrator.maintenance.kubeadm.edits.survey import FoundEdits
from orchestrator.maintenance.kubeadm.packages.files.locations import ReleaseFiles
from orchestrator.maintenance.nodes.updates.command import HostWork
from orchestrator.maintenance.preflight import CLUSTER, Finding
from orchestrator.maintenance.rolling.safeguards import NO_SAFEGUARDS, Safeguards

if TYPE_CHECKING:
    from orchestrator.cluster.facts.emulation import Trial
    from orchestrator.cluster.facts.host import HostFacts
    from orchestrator.cluster.facts.kubeadm import PreflightError
    from orchestrator.cluster.facts.openpgp import PgpKey
    from orchestrator.cluster.facts.packages import AvailablePackages
    from orchestrator.errors import OrchestratorError
    from orchestrator.kube.model import Budget, FieldManagerUse, Node, PersistentVolume, Pod, Workload
    from orchestrator.kube.selectors import Selector
    from orchestrator.maintenance.backups.store.records import RecordedHost
    from orchestrator.maintenance.drain.rules.filters import Reason
    from orchestrator.maintenance.kubeadm.api_address.facts import ApiAddress
    from orchestrator.maintenance.kubeadm.components.addons import OutdatedAddons
    from orchestrator.maintenance.kubeadm.edits.settings import Document, Edit
    from orchestrator.maintenance.kubeadm.removed_apis import RemovedFeature
    from orchestrator.maintenance.nodes.membership.replace.plan import Replacement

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


@dataclass(frozen=True, slots=True)
class HostBinary:
    """A binary on a host."""

    path: str
    version: Version | None = None
    kept: tuple[Version, ...] = ()  # other versions that are stored next to it
    package: str = ""  # the package that owns the file
    readonly: bool = False  # its directory is not writable
    size_bytes: int = 0
    free_bytes: int = 0  # of its file system
    units: tuple[str, ...] = ()  # the active units that start it


@dataclass(frozen=True, slots=True)
class HostService:
    """A service on its host."""

    host: str
    service: SystemdService
    binary: HostBinary
    tools: Mapping[str, str] = field(default_factory=dict)  # name -> path of clients that get the service's version

    @property
    def component(self) -> str:
        """The name of the component."""
        return self.service.component

    def behind(self, to: Version) -> bool:
        """Return whether the service has to be switched to reach a version."""
        return self.service.version is not None and self.service.version < to


class RefusalKind(StrEnum):
    """What a new binary objects to. The values are the sections that check_flags.sh prints."""

    FLAG = "flag"  # it rejects a whole flag
    LIST_ITEM = "item"  # it rejects one item of a list, such as a feature gate
    IGNORED = "ignored"  # it starts, but silently ignores the setting
    OTHER = "other"  # it fails with any other error
    UNCHECKED = "unchecked"  # it gave no answer


@dataclass(frozen=True, slots=True)
class RefusedSetting:
    """A setting of a unit that a new binary rejects or ignores."""

    kind: RefusalKind
    name: str
    file: str  # the file that has the setting; "" if it was not found
    message: str


@dataclass(frozen=True, slots=True)
class ServiceLayout:
    """Which services are where."""

    services: tuple[HostService, ...]  # of all hosts, in the order of components; the etcd leader after followers
    selected: frozenset[str]  # the hosts to upgrade
    nodes: frozenset[str] = frozenset()  # the hosts that are nodes
    etcd_hosts: tuple[str, ...] = ()  # the hosts of etcd members, whether services or static pods
    snapshot_host: str = ""  # the host that takes snapshots of etcd; "" if none can
    elected: frozenset[str] = field(default_factory=frozenset)  # the components that have a leader
    api_server_hosts: tuple[str, ...] = ()  # the hosts of API servers, whether services or static pods
    host_addresses: tuple[RecordedHost, ...] = ()  # of API server and etcd hosts, for a restore without the API

    def of(self, *components: str) -> tuple[HostService, ...]:
        """Return the services of these components."""
        return tuple(instance for instance in self.services if instance.component in components)

    def behind(self, to: Version, *components: str) -> tuple[HostService, ...]:
        """Return the selected services of these components that are older than a version."""
        return tuple(
            instance for instance in self.of(*components) if instance.host in self.selected and instance.behind(to)
        )

    @property
    def control_planes(self) -> tuple[str, ...]:
        """The hosts whose API server is a service. Unlike `api_server_hosts`, this is empty in a kubeadm cluster."""
        return tuple(instance.host for instance in self.of(API_SERVER))


@dataclass(frozen=True, slots=True)
class KeyRenewal:
    """A key for one file of a host."""

    path: str
    key: PgpKey
    previous_copy: PgpKey | None = None  # the host's copy of the same key, which expires earlier; None for a new key
    trusted_keys: tuple[PgpKey, ...] = ()  # for a new key: those that the host trusts so far


@dataclass(frozen=True, slots=True)
class RuntimeWork:
    """What an upgrade has to do about containerd on a node."""

    running: Version
    moves_pause_image: bool = False
    new: Version | None = None  # the version that it gets
    updates: tuple[str, ...] = ()  # `NAME=VERSION` of the packages for that
    findings: tuple[Finding, ...] = ()  # they only apply to an upgrade that needs a newer containerd

    def is_too_old_for(self, kubernetes: Version) -> bool:
        """Return whether that version of Kubernetes needs a newer containerd than the one that runs."""
        needed = containerd_needed(kubernetes)
        return needed is not None and self.running < needed


_UNKNOWN_VERSION = Version(0, 0, 0)


@dataclass(frozen=True, slots=True, kw_only=True)
class UpgradeFacts:
    """The cluster and its hosts before an upgrade, and what the upgrade does to them.

    `prepare` reads them in the order of these sections. A field that does not apply to a cluster keeps its default.
    """

    #: What was found while the facts were read, such as a locked package manager or a slow disk.
    survey_findings: tuple[Finding, ...] = ()

    # ---- the cluster and its hosts ----------------------------------------------------------------------------------
    nodes: tuple[Node, ...] = ()  # workers are upgraded in this order
    hosts: Mapping[str, HostFacts] = field(default_factory=dict)  # by node; only those that are reachable
    unreachable: Mapping[str, OrchestratorError] = field(default_factory=dict)  # node -> why
    clocks: Mapping[str, float] = field(default_factory=dict)  # host -> seconds that it is ahead of this machine
    services: ClusterServices = field(default_factory=ClusterServices)  # the components that run under systemd
    selected_hosts: tuple[str, ...] = ()  # including those that are not nodes; () means all
    upgrading: tuple[str, ...] = ()  # the nodes to upgrade in place
    control_planes: tuple[str, ...] = ()  # where API servers run; if a host is unreachable, according to its Node
    current: Version = _UNKNOWN_VERSION  # the version of the oldest API server
    etcd: EtcdFacts = field(default_factory=EtcdFacts)
    configuration: str = ""  # kubeadm's ClusterConfiguration, as YAML
    trial: Trial | None = None  # the trial in progress

    # ---- how nodes are taken out of service -------------------------------------------------------------------------
    safeguards: Safeguards = NO_SAFEGUARDS
    api_address: ApiAddress | None = None  # None unless control plane nodes hold the API's address
    worker_count: int = 0  # how many workers are selected
    strategy: str = "rolling"
    strategy_reason: str = ""  # why `--strategy auto` chose it

    # ---- the versions, and where they come from ---------------------------------------------------------------------
    hops: UpgradePath = ()  # empty if Kubernetes keeps its version
    missing_minor: str = ""  # the next minor version, if no repository offers it
    behind: tuple[str, ...] = ()  # without hops: the unselected hosts that are older than `current`, with versions
    files: ReleaseFiles = field(default_factory=lambda: ReleaseFiles((), lambda _: None))  # what `--files` contains
    #: Node -> minor version, as `1.37` -> what the repository of that version offers, once its key is renewed.
    available_packages: Mapping[str, Mapping[str, AvailablePackages]] = field(default_factory=dict)
    key_renewals: Mapping[str, tuple[KeyRenewal, ...]] = field(default_factory=dict)  # by node
    outdated_addons: OutdatedAddons | None = None  # if they are older than the control plane, as after a restore
    replacements: tuple[Replacement, ...] = ()  # the workers that are replaced instead of upgraded
    #: The services and their binaries. In a kubeadm cluster, only an external etcd can be among them.
    layout: ServiceLayout = field(default_factory=lambda: ServiceLayout(services=(), selected=frozenset()))
    #: etcd, as the hosts in `layout` report it. In a kubeadm cluster, `etcd` is what the control plane nodes report.
    service_etcd: EtcdFacts = field(default_factory=EtcdFacts)
    etcd_hops: tuple[Version, ...] = ()  # the versions that etcd goes through, if it is a service

    # ---- other work on the nodes of a kubeadm cluster ---------------------------------------------------------------
    edits: ClusterEdits = field(default_factory=ClusterEdits)
    host_updates: HostWork = field(default_factory=HostWork)  # OS updates and reboots
    runtimes: Mapping[str, RuntimeWork] = field(default_factory=dict)  # by node, if it runs containerd
    trial_since: float | None = None  # when the trial began, or begins
    cri_sockets: Mapping[str, str] = field(default_factory=dict)  # node -> its kubelet's socket, if kubeadm has another
    network_plugins: tuple[str, ...] = ()  # their DaemonSets; only read for a long path

    # ---- what the plan does to the API and to workloads -------------------------------------------------------------
    now: float = 0.0  # seconds since the epoch
    #: Host -> what is wrong with its API server; "" if nothing is.
    api_problems: Mapping[str, str] = field(default_factory=dict)
    pods: tuple[Pod, ...] = ()
    budgets: tuple[Budget, ...] = ()
    workloads: tuple[Workload, ...] = ()
    forecast: NodeForecast = field(default_factory=lambda: NodeForecast((), ()))  # for the drains of the plan
    #: Node -> pod -> why the plan's drain would refuse the pod.
    refused_pods: Mapping[str, Mapping[str, tuple[Reason, ...]]] = field(default_factory=dict)
    #: `GROUP/VERSION/RESOURCE@RELEASE` that clients requested, with the release that removes it, if that is known. The
    #: core group is empty. This field and the next two are None if this user may not read them.
    deprecated_requests: tuple[str, ...] | None = ()
    #: Who wrote objects in API versions that the upgrade removes.
    removed_api_uses: tuple[FieldManagerUse, ...] | None = ()
    #: Kinds of objects that the new version cannot read, and their number.
    unreadable_objects: tuple[tuple[RemovedFeature, int], ...] | None = ()
    #: The next three are only read if the upgrade affects them, and are None if this user may not read them.
    pod_security_policies: int | None = 0  # how many there are
    volumes: tuple[PersistentVolume, ...] | None = ()
    csi_drivers: frozenset[str] | None = frozenset()  # those that are registered on a node
    #: The UID of a DaemonSet -> its required node affinity, which its pods do not show. Only read on the way to 1.24.
    daemon_set_terms: Mapping[str, tuple[Selector, ...]] = field(default_factory=dict)

    # ---- what kubeadm would do --------------------------------------------------------------------------------------
    restarts_api: bool = True  # False if the plan leaves all API servers running
    keeps_edits: bool = False  # patches carry manual edits over
    renews_certificates: bool = True
    skips_etcd: bool = False  # as at the start of a trial
    #: Node -> (errors of kubeadm's preflight, why it could not run or "").
    kubeadm_checks: Mapping[str, tuple[tuple[PreflightError, ...], str]] = field(default_factory=dict)
    #: Control plane node -> images that the first hop needs.
    needed_images: Mapping[str, tuple[str, ...]] = field(default_factory=dict)
    #: Control plane node -> why its `needed_images` could not be listed.
    unlisted_images: Mapping[str, str] = field(default_factory=dict)
    imported_images: frozenset[str] = frozenset()  # those that the plan sends from `--files`
    nodes_importing_images: frozenset[str] = frozenset()
    pinned_etcd: Mapping[str, PinnedEtcd] = field(default_factory=dict)  # by node; empty without a pinned tag
    #: Node -> (the wrong data directory that kubeadm would start etcd on, remedy).
    misplaced_data: Mapping[str, tuple[str, str]] = field(default_factory=dict)
    kubelet_config: str | None = ""  # YAML from the ConfigMap; "" without one, None if this user may not read it
    proxy_config: str | None = ""  # likewise, for kube-proxy
    membership: MembershipSurvey = field(default_factory=MembershipSurvey)  # also read if etcd is a service
    #: Node, or `CLUSTER` -> the later health checks that are already failing.
    failing_gates: Mapping[str, tuple[str, ...]] = field(default_factory=dict)

    # ---- what the plan does to services -----------------------------------------------------------------------------
    #: Each service that gets a new binary, with the version, in the order of the plan.
    switches: tuple[tuple[HostService, Version], ...] = ()
    #: Host, component and new version -> the settings that the new binary rejects.
    flag_checks: Mapping[tuple[str, str, Version], tuple[RefusedSetting, ...]] = field(default_factory=dict)
    offered_etcd: frozenset[Version] = frozenset()  # the versions in `--files`
    has_unversioned_etcd: bool = False  # `--files` has an etcd, but no path shows its version
    ca_hash: str = ""  # SHA-256 of the CA in the kubeconfig

    @property
    def uses_kubeadm(self) -> bool:
        """Whether the API servers are kubeadm's static pods, and not systemd services."""
        return not self.services.units_by_host(API_SERVER)

    @property
    def checks_services(self) -> bool:
        """Whether the checks of services apply. With kubeadm, an external etcd has to respond, or be upgraded."""
        if not self.uses_kubeadm:
            return True
        return bool(self.layout.services) and bool(self.service_etcd.members or self.etcd_hops)

    @property
    def at_once(self) -> bool:
        """Whether all workers are out of service together, and drains ignore PDBs."""
        return self.strategy == "all-at-once"

    @property
    def target(self) -> Version | None:
        """The last version of the plan; None if there is nothing to do."""
        return self.hops[-1].to if self.hops else None

    def first_version_of(self, host: HostFacts) -> Version | None:
        """Return the first version that the upgrade installs on a host. Workers may skip some."""
        return next((hop.to for hop in self.hops if hop.workers or host.control_plane), None)

    @property
    def hosts_to_upgrade(self) -> tuple[HostFacts, ...]:
        """Hosts to upgrade."""
        return tuple(self.hosts[name] for name in self.upgrading if name in self.hosts)

    @property
    def control_plane_hosts(self) -> tuple[HostFacts, ...]:
        """The reachable hosts of control plane nodes."""
        return tuple(host for host in self.hosts.values() if host.control_plane)

    @property
    def services_to_upgrade(self) -> list[HostService]:
        """The services that the plan switches. Each is listed once, even if it goes through several versions."""
        return list({(instance.host, instance.component): instance for instance, _ in self.switches}.values())

    @property
    def etcd_switches(self) -> list[tuple[HostService, Version]]:
        """The switches of etcd members."""
        return [(instance, to) for instance, to in self.switches if instance.component == ETCD]

    def next_documents(self, node: str) -> Mapping[str, Document]:
        """Return a node's static pods and kubelet configuration after the upgrade, as far as they are known."""
        comparison = self.edits.nodes.get(node, FoundEdits())
        return comparison.with_edits if self.keeps_edits else comparison.planned
