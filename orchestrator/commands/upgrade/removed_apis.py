"""Flags, feature gates and API versions that each minor version of Kubernetes removed or locked. Pure.

A component does not start with an unknown flag or feature gate, and a removed API version returns 404. Users have to
change these before the upgrade. In the tables, a key such as 37 means Kubernetes 1.37.

Source of all lists: the code of Kubernetes 1.28 to 1.38, compared version by version, and its changelogs
(https://git.k8s.io/kubernetes/CHANGELOG). Flags: the options of each component. Feature gates: `pkg/features` and those
of its libraries; since 1.32 also `versioned_feature_list.yaml`. API versions: `APILifecycleRemoved` in `k8s.io/api`,
https://kubernetes.io/docs/reference/using-api/deprecation-guide/, and the versions that the API server dropped.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, replace

from orchestrator.kube.versions import Version


@dataclass(frozen=True, slots=True)
class RemovedFeature:
    """A removed flag, feature gate or API, or a locked feature gate that is set to the other value."""

    name: str  # a flag with its dashes, a feature gate, or `GROUP/VERSION/RESOURCE`
    since: str  # the first minor version without the feature, as `1.37`
    instead: str = ""  # the replacement; "" without one
    locked_value: bool | None = None  # the only value of a locked feature gate; None if the feature was removed


def _names(text: str) -> tuple[str, ...]:
    return tuple(text.split())


#: The minor versions of Kubernetes 1 whose removals are in all tables.
KNOWN_MINORS = range(31, 39)

#: Component -> minor version of Kubernetes 1 -> flags that it removed.
#: Source: changelogs of 1.31 (#122082, #122363, #124017, #124948), 1.33 (#130162), 1.34 (#130161, #122384),
#: 1.35 (#133779) and 1.37 (#139870, #138002). `--housekeeping-interval` of the kubelet stays.
FLAGS: Mapping[str, Mapping[int, tuple[str, ...]]] = {
    "kubelet": {
        31: _names("--iptables-drop-bit --iptables-masquerade-bit --keep-terminated-pod-volumes"),
        34: ("--cloud-config", "--register-schedulable"),
        35: ("--pod-infra-container-image",),
        37: _names(
            """--application-metrics-count-limit --boot-id-file --container-hints --containerd --containerd-namespace
            --enable-load-reader --event-storage-age-limit --event-storage-event-limit --global-housekeeping-interval
            --log-cadvisor-usage --machine-id-file --storage-driver-buffer-duration --storage-driver-db
            --storage-driver-host --storage-driver-password --storage-driver-secure --storage-driver-table
            --storage-driver-user"""
        ),
    },
    "kube-apiserver": {
        31: ("--cloud-provider-gce-lb-src-cidrs",),
        33: ("--cloud-config", "--cloud-provider"),
    },
    "kube-controller-manager": {
        31: _names(
            """--horizontal-pod-autoscaler-downscale-delay --horizontal-pod-autoscaler-upscale-delay
            --volume-host-allow-local-loopback --volume-host-cidr-denylist"""
        ),
        37: ("--concurrent-service-syncs",),
    },
    # Source: etcd's upgrade guides for 3.6 and 3.7; kubeadm brings 3.6 with 1.34, 3.7 with 1.37.
    "etcd": {
        34: _names(
            """--enable-v2 --experimental-enable-v2v3 --proxy --proxy-dial-timeout --proxy-failure-wait
            --proxy-read-timeout --proxy-refresh-interval --proxy-write-timeout"""
        ),
    },
}

#: From Kubernetes 1.37 on, kubeadm's etcd has no `--experimental-` flags: all got another name, or became an
#: entry of `--feature-gates`. Source: etcd's upgrade guide to 3.7, "Flags removed".
ETCD_EXPERIMENTAL_PREFIX = "--experimental-"
ETCD_EXPERIMENTAL_REMOVED_IN = 37

#: A minor version of etcd -> the first Kubernetes whose kubeadm installs it. Source: kubeadm, `SupportedEtcdVersion`.
ETCD_INSTALLED_SINCE = {Version(3, 5, 0): (1, 22), Version(3, 6, 0): (1, 34), Version(3, 7, 0): (1, 37)}

#: Flags that kubeadm removes from `/var/lib/kubelet/kubeadm-flags.env`, and the only minor version that does.
#: Source: `phases/upgrade/postupgrade.go` of kubeadm 1.35; 1.36 takes out none (kubernetes#135807).
REMOVED_BY_KUBEADM: Mapping[str, tuple[int, int]] = {"--pod-infra-container-image": (1, 35)}

#: Minor version -> feature gates that all components removed.
GATES: Mapping[int, tuple[str, ...]] = {
    29: _names(
        """CSIMigrationvSphere CronJobTimeZone DownwardAPIHugePages GRPCContainerProbe
        JobMutableNodeSchedulingDirectives JobTrackingWithFinalizers LegacyServiceAccountTokenNoAutoGeneration
        MultiCIDRRangeAllocator OpenAPIV3 ProbeTerminationGracePeriod RetroactiveDefaultStorageClass SeccompDefault
        TopologyManager"""
    ),
    30: _names(
        """APISelfSubjectReview CSIMigrationAzureFile ExpandedDNSConfig ExperimentalHostUserNamespaceDefaulting
        IPTablesOwnershipCleanup KubeletPodResources KubeletPodResourcesGetAllocatable
        LegacyServiceAccountTokenTracking MinimizeIPTablesRestore ProxyTerminatingEndpoints RemoveSelfLink
        SecurityContextDeny"""
    ),
    31: _names(
        """APIPriorityAndFairness CSIMigrationRBD CSINodeExpandSecret ConsistentHTTPGetHandlers
        CustomResourceValidationExpressions DefaultHostNetworkHostPortsInPodTemplates InTreePluginAWSUnregister
        InTreePluginAzureDiskUnregister InTreePluginAzureFileUnregister InTreePluginGCEUnregister
        InTreePluginOpenStackUnregister InTreePluginRBDUnregister InTreePluginvSphereUnregister JobReadyPods
        ReadWriteOncePod ServiceNodePortStaticSubrange SkipReadOnlyValidationGCE"""
    ),
    32: _names(
        """CloudDualStackNodeIPs DRAControlPlaneController HPAContainerMetrics KMSv2 KMSv2KDF
        LegacyServiceAccountTokenCleanUp MinDomainsInPodTopologySpread NewVolumeManagerReconstruction
        NodeOutOfServiceVolumeDetach PodHostIPs ServerSideApply ServerSideFieldValidation StableLoadBalancerNodeSet
        ValidatingAdmissionPolicy ZeroLimitedNominalConcurrencyShares"""
    ),
    33: _names(
        """APIListChunking AdmissionWebhookMatchConditions AggregatedDiscoveryEndpoint AppArmor AppArmorFields
        CPUManager DisableCloudProviders DisableKubeletCloudCredentialProviders EfficientWatchResumption
        JobPodFailurePolicy KubeProxyDrainingTerminatingNodes PDBUnhealthyPodEvictionPolicy
        PersistentVolumeLastPhaseTransitionTime RemainingItemCount VolumeCapacityPriority WatchBookmark"""
    ),
    34: _names(
        """DevicePluginCDIDevices ElasticIndexedJob LegacySidecarContainers PodDisruptionConditions
        StatefulSetStartOrdinal"""
    ),
    35: _names(
        """AllowServiceLBStatusOnNonLB ComponentSLIs CronJobsScheduledAnnotation LoadBalancerIPMode PodIndexLabel
        ProbeHostPodSecurityStandards SizeMemoryBackedVolumes StatefulSetAutoDeletePVC StrictCostEnforcementForVAP
        StrictCostEnforcementForWebhooks UserNamespacesPodSecurityStandards"""
    ),
    36: _names(
        """CSIMigrationPortworx HonorPVReclaimPolicy InPlacePodVerticalScalingAllocatedStatus
        InTreePluginPortworxUnregister MemoryManager ServiceTrafficDistribution StructuredAuthorizationConfiguration
        TopologyAwareHints WatchFromStorageWithoutResourceVersion"""
    ),
    37: _names(
        """APIServerTracing AnonymousAuthConfigurableEndpoints AnyVolumeDataSource AuthorizeNodeWithSelectors
        AuthorizeWithSelectors BtreeWatchCache ConsistentListFromCache GangScheduling JobBackoffLimitPerIndex
        JobPodReplacementPolicy JobSuccessPolicy LogarithmicScaleDown OrderedNamespaceDeletion
        PodLifecycleSleepAction PodLifecycleSleepActionAllowZero PreventStaticPodAPIReferences
        RelaxedDNSSearchValidation ResilientWatchCacheInitialization RetryGenerateName SchedulerQueueingHints
        SidecarContainers StreamingCollectionEncodingToJSON StreamingCollectionEncodingToProtobuf
        StructuredAuthenticationConfiguration WorkloadAwarePreemption"""
    ),
    38: _names(
        """AggregatedDiscoveryRemoveBetaType AllowOverwriteTerminationGracePeriodSeconds CRDValidationRatcheting
        CustomResourceFieldSelectors DisableAllocatorDualWrite DynamicResourceAllocation ExecProbeTimeout
        InPlacePodVerticalScaling JobManagedBy KubeletTracing MatchLabelKeysInPodAffinity MultiCIDRServiceAllocator
        NFTablesProxyMode NodeSwap PodGroupPreemptionPolicy PodSchedulingReadiness PreferSameTrafficDistribution
        RecoverVolumeExpansionFailure RecursiveReadOnlyMounts RelaxedEnvironmentVariableValidation
        SeparateTaintEvictionController ServiceAccountTokenJTI ServiceAccountTokenNodeBinding
        ServiceAccountTokenNodeBindingValidation ServiceAccountTokenPodNodeInfo SupplementalGroupsPolicy
        SystemdWatchdog WinDSR WinOverlay WindowsHostNetwork"""
    ),
}

#: Minor version -> feature gates that all components locked to their default. A component does not start with the other
#: value. Source: `lockToDefault` in `versioned_feature_list.yaml` of each version; `component-base/featuregate`, `Set`.
LOCKED: Mapping[int, tuple[str, ...]] = {
    32: _names(
        """AllowServiceLBStatusOnNonLB ComponentSLIs CronJobsScheduledAnnotation CustomResourceFieldSelectors
        LoadBalancerIPMode MemoryManager PodIndexLabel RetryGenerateName ServiceAccountTokenJTI
        ServiceAccountTokenNodeBindingValidation ServiceAccountTokenPodNodeInfo SizeMemoryBackedVolumes
        StatefulSetAutoDeletePVC StrictCostEnforcementForVAP StrictCostEnforcementForWebhooks
        StructuredAuthorizationConfiguration"""
    ),
    33: _names(
        """AnyVolumeDataSource BtreeWatchCache CPUManagerPolicyOptions CRDValidationRatcheting CSIMigrationPortworx
        HonorPVReclaimPolicy JobBackoffLimitPerIndex JobSuccessPolicy MatchLabelKeysInPodAffinity NFTablesProxyMode
        NodeInclusionPolicyInPodTopologySpread RecursiveReadOnlyMounts ServiceAccountTokenNodeBinding
        ServiceTrafficDistribution SidecarContainers TopologyAwareHints WatchFromStorageWithoutResourceVersion"""
    ),
    34: _names(
        """APIServerTracing AnonymousAuthConfigurableEndpoints AuthorizeNodeWithSelectors AuthorizeWithSelectors
        ConsistentListFromCache JobPodReplacementPolicy KubeletCgroupDriverFromCRI KubeletTracing
        MultiCIDRServiceAllocator NodeSwap OrderedNamespaceDeletion PodLifecycleSleepAction
        PodLifecycleSleepActionAllowZero ProbeHostPodSecurityStandards RecoverVolumeExpansionFailure
        RelaxedDNSSearchValidation RelaxedEnvironmentVariableValidation ResilientWatchCacheInitialization
        SchedulerQueueingHints SeparateTaintEvictionController StreamingCollectionEncodingToJSON
        StreamingCollectionEncodingToProtobuf StructuredAuthenticationConfiguration WinDSR WinOverlay"""
    ),
    35: _names(
        """AggregatedDiscoveryRemoveBetaType AllowOverwriteTerminationGracePeriodSeconds DisableAllocatorDualWrite
        DynamicResourceAllocation ExecProbeTimeout ImageMaximumGCAge InPlacePodVerticalScaling JobManagedBy
        PodObservedGenerationTracking PreferSameTrafficDistribution SupplementalGroupsPolicy SystemdWatchdog"""
    ),
    36: _names(
        """CSIServiceAccountTokenSecrets DRAAdminAccess DeclarativeValidation DisableNodeKubeProxyVersion
        ExternalServiceAccountTokenSigner GitRepoVolumeDriver ImageVolume KubeletFineGrainedAuthz KubeletPSI
        KubeletPodResourcesDynamicResources KubeletPodResourcesGet MutableCSINodeAllocatableCount NodeLogQuery
        ProcMountType SELinuxChangePolicy SELinuxMountReadWriteOncePod SeparateCacheWatchRPC
        TopologyManagerPolicyOptions UserNamespacesSupport VolumeAttributesClass"""
    ),
    37: _names(
        """DRAExtendedResource DRAPrioritizedList DRAResourceClaimDeviceStatus DeclarativeValidationTakeover
        DisableCPUQuotaWithExclusiveCPUs HPAConfigurableTolerance HostnameOverride
        InPlacePodVerticalScalingInitContainers NodeDeclaredFeatures PLEGOnDemandRelist
        PodReadyToStartContainersCondition RelaxedServiceNameValidation WatchCacheInitializationPostStartHook"""
    ),
    38: _names(
        """AuthorizePodWebsocketUpgradeCreatePermission DRADeviceBindingConditions DRADeviceTaintRules DRADeviceTaints
        DRAPartitionableDevices ExtendWebSocketsToKubelet HPAGeneration InPlacePodLevelResourcesVerticalScaling
        PodCertificateRequest PodLevelResources PodLevelResourcesFixDefaulting PodLevelResourcesFixKubeletQOSClass
        PortForwardWebsockets StrictIPCIDRValidation TranslateStreamCloseWebsocketRequests WatchList"""
    ),
}
#: The gates in `LOCKED` that are locked to false. All others are locked to true.
LOCKED_TO_FALSE = frozenset(
    _names(
        """AllowOverwriteTerminationGracePeriodSeconds AllowServiceLBStatusOnNonLB DeclarativeValidationTakeover
        GitRepoVolumeDriver SeparateCacheWatchRPC WatchFromStorageWithoutResourceVersion"""
    )
)

#: Minor version -> kubeadm's own feature gates (`featureGates` of its ClusterConfiguration) that it removed.
#: Source: `cmd/kubeadm/app/features` of 1.28 to 1.38.
KUBEADM_GATES: Mapping[int, tuple[str, ...]] = {
    31: ("UpgradeAddonsBeforeControlPlane",),
    33: ("EtcdLearnerMode",),
    35: ("WaitForAllControlPlaneComponents",),
    36: ("ControlPlaneKubeletLocalMode",),
    37: ("NodeLocalCRISocket", "PublicKeysECDSA"),
}

_ADMISSION = "admissionregistration.k8s.io"
_FLOW = "flowcontrol.apiserver.k8s.io"

#: Minor version -> removed API (`GROUP/VERSION`, or one resource of it) -> its replacement.
APIS: Mapping[int, Mapping[str, str]] = {
    29: {f"{_FLOW}/v1beta2": f"{_FLOW}/v1", "networking.k8s.io/v1alpha1/clustercidrs": ""},
    31: {"resource.k8s.io/v1alpha2": "resource.k8s.io/v1, from 1.34 on"},
    32: {
        f"{_ADMISSION}/v1alpha1/validatingadmissionpolicies": f"{_ADMISSION}/v1",
        f"{_ADMISSION}/v1alpha1/validatingadmissionpolicybindings": f"{_ADMISSION}/v1",
        "authentication.k8s.io/v1alpha1/selfsubjectreviews": "authentication.k8s.io/v1",
        "coordination.k8s.io/v1alpha1": "coordination.k8s.io/v1alpha2",
        f"{_FLOW}/v1beta3": f"{_FLOW}/v1",
        "resource.k8s.io/v1alpha3/podschedulingcontexts": "",
    },
    33: {
        "authentication.k8s.io/v1beta1/selfsubjectreviews": "authentication.k8s.io/v1",
        "networking.k8s.io/v1alpha1": "networking.k8s.io/v1",
    },
    34: {
        f"{_ADMISSION}/v1beta1/validatingadmissionpolicies": f"{_ADMISSION}/v1",
        f"{_ADMISSION}/v1beta1/validatingadmissionpolicybindings": f"{_ADMISSION}/v1",
        "resource.k8s.io/v1alpha3/deviceclasses": "resource.k8s.io/v1",
        "resource.k8s.io/v1alpha3/resourceclaims": "resource.k8s.io/v1",
        "resource.k8s.io/v1alpha3/resourceclaimtemplates": "resource.k8s.io/v1",
        "resource.k8s.io/v1alpha3/resourceslices": "resource.k8s.io/v1",
    },
    35: {
        "certificates.k8s.io/v1alpha1/podcertificaterequests": "certificates.k8s.io/v1beta1",
        "storage.k8s.io/v1alpha1/volumeattributesclasses": "storage.k8s.io/v1",
        "storagemigration.k8s.io/v1alpha1": "storagemigration.k8s.io/v1beta1",
    },
    36: {"scheduling.k8s.io/v1alpha1": "scheduling.k8s.io/v1alpha2"},
    37: {
        "certificates.k8s.io/v1alpha1/clustertrustbundles": "certificates.k8s.io/v1beta1",
        "networking.k8s.io/v1beta1/ipaddresses": "networking.k8s.io/v1",
        "networking.k8s.io/v1beta1/servicecidrs": "networking.k8s.io/v1",
        "scheduling.k8s.io/v1alpha2": "scheduling.k8s.io/v1beta1",
        "storage.k8s.io/v1beta1/volumeattributesclasses": "storage.k8s.io/v1",
    },
    38: {"resource.k8s.io/v1beta1": "resource.k8s.io/v1"},
}

#: Minor version -> kinds of stored objects that it cannot read: `RESOURCE.GROUP`.
#: Source: release notes of kubernetes#134784 (1.35), #136976 (1.36), #138572 and #140184 (1.37).
UNREADABLE: Mapping[int, tuple[str, ...]] = {
    35: ("storageversionmigrations.storagemigration.k8s.io",),
    36: ("workloads.scheduling.k8s.io",),
    37: ("podgroups.scheduling.k8s.io", "workloads.scheduling.k8s.io"),
}


def unreadable_kinds(current: Version, target: Version) -> tuple[RemovedFeature, ...]:
    """Return the kinds of objects that must be deleted before the upgrade."""
    removed = {name: since for since, names in _between(UNREADABLE, current, target) for name in names}
    return tuple(RemovedFeature(name, f"1.{since}") for name, since in removed.items())


def removed_flags(arguments: Iterable[str], target: Version, component: str = "kubelet") -> tuple[RemovedFeature, ...]:
    """Return the flags among a component's arguments that it does not know at `target`. `_` counts as `-`."""
    names = dict.fromkeys(flag_name(argument) for argument in arguments if argument.startswith("--"))
    removed_by_minor = FLAGS.get(component, {})
    if component == "etcd":
        experimental = tuple(name for name in names if name.startswith(ETCD_EXPERIMENTAL_PREFIX))
        # The later entry wins, so a flag that is also in `FLAGS` is reported with the version given there.
        removed_by_minor = {ETCD_EXPERIMENTAL_REMOVED_IN: experimental, **removed_by_minor}
    return _listed_up_to(names, removed_by_minor, target)


def held_back_by_etcd(target: Version, *, pinned: Version | None) -> Version:
    """Return the version up to which etcd's removed flags apply: `target`, unless an older etcd is pinned."""
    if pinned is None:
        return target
    newer = (since for etcd, since in ETCD_INSTALLED_SINCE.items() if etcd.major_minor > pinned.major_minor)
    return min([target, *(Version(major, number - 1, 0) for major, number in newer)])


def rejected_gates(values: Mapping[str, bool], target: Version, *, kubeadm: bool = False) -> tuple[RemovedFeature, ...]:
    """Return the feature gates with which components do not start at `target`, or those of `kubeadm` itself."""
    if kubeadm:
        return _listed_up_to(values, KUBEADM_GATES, target)
    rejected = list(_listed_up_to(values, GATES, target))
    removed_names = {gate.name for gate in rejected}
    for gate in _listed_up_to(values, LOCKED, target):
        locked_value = gate.name not in LOCKED_TO_FALSE
        if gate.name not in removed_names and values[gate.name] is not locked_value:
            rejected.append(replace(gate, locked_value=locked_value))
    return tuple(rejected)


def apis(names: Iterable[str], target: Version) -> tuple[RemovedFeature, ...]:
    """Return the API versions, or their resources, that are not served at `target`."""
    removed = []
    for name in dict.fromkeys(names):
        group_version = "/".join(name.split("/")[:2])
        for since, replacements in sorted(APIS.items()):
            key = name if name in replacements else group_version
            if key in replacements and (1, since) <= target.major_minor:
                removed.append(RemovedFeature(name, f"1.{since}", instead=replacements[key]))
                break
    return tuple(removed)


def apis_removed_between(current: Version, target: Version) -> tuple[str, ...]:
    """Return the API versions that are served at `current`, and not at `target`."""
    return tuple(name for _, names in _between(APIS, current, target) for name in names)


def flag_name(argument: str) -> str:
    """Return the flag of `--flag=value`, with dashes."""
    return argument.partition("=")[0].replace("_", "-")


def _between(lists: Mapping[int, Iterable[str]], current: Version, target: Version) -> list[tuple[int, Iterable[str]]]:
    """Return the lists of the minor versions after `current`, up to `target`."""
    return [(since, lists[since]) for since in sorted(lists) if current.major_minor < (1, since) <= target.major_minor]


def _listed_up_to(
    names: Iterable[str], lists: Mapping[int, tuple[str, ...]], target: Version
) -> tuple[RemovedFeature, ...]:
    """Return those of `names` that are in the lists up to `target`, in the order of `names`."""
    listed_since: dict[str, str] = {}
    for since, listed in lists.items():
        if (1, since) <= target.major_minor:
            listed_since.update(dict.fromkeys(listed, f"1.{since}"))
    return tuple(RemovedFeature(name, listed_since[name]) for name in dict.fromkeys(names) if name in listed_since)
