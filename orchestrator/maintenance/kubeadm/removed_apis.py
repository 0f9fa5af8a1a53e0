"""Flags, feature gates and API versions that each minor version of Kubernetes removed or locked. Pure.

A component does not start with an unknown flag or feature gate, and a removed API version returns 404. Users have to
change these before the upgrade. In the tables, a key such as 37 means Kubernetes 1.37.

Source of all lists: the code of Kubernetes 1.20 to 1.38, compared version by version, and its changelogs
(https://git.k8s.io/kubernetes/CHANGELOG). Flags: the options of each component. Feature gates: `pkg/features` and those
of its libraries; since 1.32 also `versioned_feature_list.yaml`. API versions: `APILifecycleRemoved` in `k8s.io/api`,
https://kubernetes.io/docs/reference/using-api/deprecation-guide/, and the versions that the API server dropped.
"""

from __future__ import annotations

import re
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

    def applies_to(self, version: Version) -> bool:
        """Return whether `version` already has this change."""
        return tuple(map(int, self.since.split("."))) <= version.major_minor


def _names(text: str) -> tuple[str, ...]:
    return tuple(text.split())


#: The minor versions of Kubernetes 1 whose removals are in all tables.
KNOWN_MINORS = range(21, 39)

#: Source: changelog of 1.26 (#112120).
_KLOG_FLAGS = _names(
    """--add-dir-header --alsologtostderr --log-backtrace-at --log-dir --log-file --log-file-max-size --logtostderr
    --one-output --skip-headers --skip-log-headers --stderrthreshold"""
)

#: Component -> minor version of Kubernetes 1 -> flags that it removed.
#: Source: up to 1.31, the flags that each binary rejects; `--help` also omits deprecated flags that still work.
#: Changelogs of 1.31 (#122082, #122363, #124017, #124948), 1.33 (#130162), 1.34 (#130161, #122384),
#: 1.35 (#133779) and 1.37 (#139870, #138002). `--housekeeping-interval` of the kubelet stays.
FLAGS: Mapping[str, Mapping[int, tuple[str, ...]]] = {
    "kubelet": {
        21: ("--enable-cadvisor-json-endpoints",),
        22: _names("--chaos-chance --redirect-container-streaming"),
        23: _names("--experimental-bootstrap-kubeconfig --seccomp-profile-root"),
        24: _names(
            """--cni-bin-dir --cni-cache-dir --cni-conf-dir --docker --docker-endpoint --docker-env-metadata-whitelist
            --docker-only --docker-root --docker-tls --docker-tls-ca --docker-tls-cert --docker-tls-key
            --dynamic-config-dir --experimental-check-node-capabilities-before-mount --experimental-logging-sanitization
            --image-pull-progress-deadline --network-plugin --network-plugin-mtu --non-masquerade-cidr
            --really-crash-for-testing"""
        ),
        25: ("--experimental-kernel-memcg-notification",),
        26: _KLOG_FLAGS,
        27: _names("--container-runtime --master-service-namespace"),
        30: ("--azure-container-registry-config",),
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
        22: _names("--kubelet-https --ssh-keyfile --ssh-user"),
        24: _names(
            """--address --deserialization-cache-size --enable-swagger-ui --experimental-encryption-provider-config
            --experimental-logging-sanitization --insecure-bind-address --insecure-port --port --target-ram-mb"""
        ),
        25: ("--service-account-api-audiences",),
        26: (*_KLOG_FLAGS, "--identity-lease-duration-seconds", "--identity-lease-renew-interval-seconds"),
        27: ("--master-service-namespace",),
        31: ("--cloud-provider-gce-l7lb-src-cidrs", "--cloud-provider-gce-lb-src-cidrs"),
        33: ("--cloud-config", "--cloud-provider"),
    },
    "kube-controller-manager": {
        22: ("--horizontal-pod-autoscaler-use-rest-clients",),
        24: _names("--address --deployment-controller-sync-period --experimental-logging-sanitization --port"),
        25: _names(
            "--deleting-pods-burst --deleting-pods-qps --experimental-cluster-signing-duration --register-retry-count"
        ),
        26: _KLOG_FLAGS,
        27: _names("--enable-taint-manager --pod-eviction-timeout"),
        31: _names(
            """--cloud-provider-gce-lb-src-cidrs --horizontal-pod-autoscaler-downscale-delay
            --horizontal-pod-autoscaler-upscale-delay --volume-host-allow-local-loopback --volume-host-cidr-denylist"""
        ),
        37: ("--concurrent-service-syncs",),
    },
    "kube-scheduler": {
        22: _names("--algorithm-provider --hard-pod-affinity-symmetric-weight --scheduler-name"),
        23: _names("--policy-config-file --policy-configmap --policy-configmap-namespace --use-legacy-policy-config"),
        24: _names("--address --experimental-logging-sanitization --port"),
        26: _KLOG_FLAGS,
        28: _names("--lock-object-name --lock-object-namespace"),
    },
    # Source: the binaries of 3.4 and 3.5, and etcd's upgrade guides for 3.6 and 3.7. See `ETCD_INSTALLED_SINCE`.
    "etcd": {
        22: _names("--debug --experimental-backend-bbolt-freelist-type --log-output --log-package-levels"),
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

#: Minor version -> feature gates that all components removed.
GATES: Mapping[int, tuple[str, ...]] = {
    21: _names(
        """AttachVolumeLimit BlockVolume CSIBlockVolume CSIDriverRegistry CSIMigrationAWSComplete
        CSIMigrationAzureDiskComplete CSIMigrationAzureFileComplete CSIMigrationGCEComplete
        CSIMigrationOpenStackComplete CSINodeInfo EvenPodsSpread HyperVContainer RotateKubeletClientCertificate
        TokenRequest TokenRequestProjection VolumePVCDataSource WindowsGMSA WindowsRunAsUserName"""
    ),
    22: _names(
        """BalanceAttachedNodeVolumes CRIContainerLogRotation CSIMigrationvSphereComplete ExternalPolicyForExternalIP
        LegacyNodeRoleBehavior NodeDisruptionExclusion RootCAConfigMap RunAsGroup SCTPSupport ServiceAppProtocol
        ServiceNodeExclusion ServiceTopology VolumeSnapshotDataSource"""
    ),
    23: _names(
        """AllowInsecureBackendProxy BoundServiceAccountTokenVolume CronJobControllerV2 NodeLease
        ServiceAccountIssuerDiscovery StartupProbe SupportNodePidsLimit SupportPodPidsLimit Sysctls"""
    ),
    24: _names(
        """HugePageStorageMediumSize ImmutableEphemeralVolumes NamespaceDefaultLabelName RuntimeClass SetHostnameAsFQDN
        StreamingProxyRedirects ValidateProxyRedirects WarningHeaders csiMigrationRBD"""
    ),
    25: _names(
        """CSIServiceAccountToken CSIVolumeFSGroupPolicy ConfigurableFSGroupPolicy EndpointSlice EndpointSliceNodeName
        EndpointSliceProxying GenericEphemeralVolume IPv6DualStack IngressClassNamespacedParams PodDisruptionBudget
        SelectorIndex StorageObjectInUseProtection TTLAfterFinished VolumeSubpath WindowsEndpointSliceProxying"""
    ),
    26: _names(
        """CSIMigrationOpenStack CSRDuration DefaultPodTopologySpread DynamicKubeletConfig IndexedJob
        NonPreemptingPriority PodAffinityNamespaceSelector PodOverhead PreferNominatedNode ServiceLBNodePortControl
        ServiceLoadBalancerClass SuspendJob"""
    ),
    27: _names(
        """CSIInlineVolume CSIMigration CSIMigrationAWS CSIMigrationAzureDisk ControllerManagerLeaderMigration
        DaemonSetUpdateSurge EphemeralContainers ExpandCSIVolumes ExpandInUsePersistentVolumes ExpandPersistentVolumes
        IdentifyPodOS LocalStorageCapacityIsolation NetworkPolicyEndPort StatefulSetMinReadySeconds"""
    ),
    28: _names(
        """AdvancedAuditing CSIMigrationGCE CSIStorageCapacity DelegateFSGroupToCSIDriver DevicePlugins
        DisableAcceleratorUsageMetrics DryRun EndpointSliceTerminatingCondition KubeletCredentialProviders
        MixedProtocolLBService NetworkPolicyStatus PodHasNetworkCondition PodSecurity ServiceIPStaticSubrange
        ServiceInternalTrafficPolicy UserNamespacesStatelessPodsSupport WindowsHostProcessContainers"""
    ),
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
    21: _names(
        """AllowInsecureBackendProxy CRIContainerLogRotation EndpointSlice EndpointSliceNodeName
        ImmutableEphemeralVolumes LegacyNodeRoleBehavior NodeDisruptionExclusion PodDisruptionBudget RootCAConfigMap
        RunAsGroup ServiceAccountIssuerDiscovery ServiceNodeExclusion Sysctls"""
    ),
    22: _names(
        """BoundServiceAccountTokenVolume CSIServiceAccountToken CronJobControllerV2 EndpointSliceProxying
        HugePageStorageMediumSize NamespaceDefaultLabelName SetHostnameAsFQDN WarningHeaders
        WindowsEndpointSliceProxying"""
    ),
    23: _names(
        """CSIVolumeFSGroupPolicy ConfigurableFSGroupPolicy GenericEphemeralVolume IPv6DualStack
        IngressClassNamespacedParams StorageObjectInUseProtection TTLAfterFinished VolumeSubpath"""
    ),
    24: _names(
        """CSIMigrationOpenStack CSIStorageCapacity CSRDuration ControllerManagerLeaderMigration
        DefaultPodTopologySpread EfficientWatchResumption IndexedJob NonPreemptingPriority PodAffinityNamespaceSelector
        PodOverhead PreferNominatedNode RemoveSelfLink ServiceLBNodePortControl ServiceLoadBalancerClass SuspendJob"""
    ),
    25: _names(
        """CSIInlineVolume CSIMigration CSIMigrationAWS CSIMigrationAzureDisk CSIMigrationGCE DaemonSetUpdateSurge
        DisableAcceleratorUsageMetrics EphemeralContainers IdentifyPodOS LocalStorageCapacityIsolation
        NetworkPolicyEndPort PodSecurity StatefulSetMinReadySeconds"""
    ),
    26: _names(
        """CPUManager DelegateFSGroupToCSIDriver DevicePlugins DryRun EndpointSliceTerminatingCondition
        JobTrackingWithFinalizers KubeletCredentialProviders MixedProtocolLBService ServerSideApply
        ServiceIPStaticSubrange ServiceInternalTrafficPolicy WindowsHostProcessContainers"""
    ),
    27: _names(
        """AdvancedAuditing CSIMigrationAzureFile CSIMigrationvSphere CronJobTimeZone DownwardAPIHugePages
        GRPCContainerProbe JobMutableNodeSchedulingDirectives LegacyServiceAccountTokenNoAutoGeneration OpenAPIV3
        SeccompDefault ServerSideFieldValidation TopologyManager"""
    ),
    28: _names(
        """APISelfSubjectReview ExpandedDNSConfig ExperimentalHostUserNamespaceDefaulting IPTablesOwnershipCleanup
        KubeletPodResources KubeletPodResourcesGetAllocatable LegacyServiceAccountTokenTracking MinimizeIPTablesRestore
        NodeOutOfServiceVolumeDetach ProbeTerminationGracePeriod ProxyTerminatingEndpoints
        RetroactiveDefaultStorageClass"""
    ),
    29: _names(
        """APIListChunking APIPriorityAndFairness CSINodeExpandSecret CustomResourceValidationExpressions JobReadyPods
        KMSv2 KMSv2KDF ReadWriteOncePod RemainingItemCount ServiceNodePortStaticSubrange"""
    ),
    30: _names(
        """AdmissionWebhookMatchConditions AggregatedDiscoveryEndpoint CloudDualStackNodeIPs ConsistentHTTPGetHandlers
        HPAContainerMetrics LegacyServiceAccountTokenCleanUp MinDomainsInPodTopologySpread
        NewVolumeManagerReconstruction PodHostIPs PodSchedulingReadiness StableLoadBalancerNodeSet
        ValidatingAdmissionPolicy ZeroLimitedNominalConcurrencyShares"""
    ),
    31: _names(
        """AppArmor AppArmorFields DevicePluginCDIDevices DisableCloudProviders DisableKubeletCloudCredentialProviders
        ElasticIndexedJob JobPodFailurePolicy KubeProxyDrainingTerminatingNodes LogarithmicScaleDown
        PDBUnhealthyPodEvictionPolicy PersistentVolumeLastPhaseTransitionTime PodDisruptionConditions
        StatefulSetStartOrdinal"""
    ),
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
        ExperimentalHostUserNamespaceDefaulting GitRepoVolumeDriver LegacyNodeRoleBehavior SeparateCacheWatchRPC
        WatchFromStorageWithoutResourceVersion"""
    )
)

#: Minor version -> kubeadm's own feature gates (`featureGates` of its ClusterConfiguration) that it removed.
#: Source: `cmd/kubeadm/app/features` of 1.20 to 1.38.
KUBEADM_GATES: Mapping[int, tuple[str, ...]] = {
    24: ("IPv6DualStack",),
    26: ("UnversionedKubeletConfigMap",),
    31: ("UpgradeAddonsBeforeControlPlane",),
    33: ("EtcdLearnerMode",),
    35: ("WaitForAllControlPlaneComponents",),
    36: ("ControlPlaneKubeletLocalMode",),
    37: ("NodeLocalCRISocket", "PublicKeysECDSA"),
}

#: Minor version -> admission plugins that it removed. The API server does not start if a flag names one, even to
#: disable it. Source: `AllOrderedPlugins` in `pkg/kubeapiserver/options`; `AdmissionOptions.Validate`.
ADMISSION_PLUGINS: Mapping[int, tuple[str, ...]] = {
    25: ("PodSecurityPolicy",),
    30: ("SecurityContextDeny",),
    31: ("PersistentVolumeLabel",),
}

_ADMISSION = "admissionregistration.k8s.io"
_FLOW = "flowcontrol.apiserver.k8s.io"


def _replaced_by_v1(apis: str) -> dict[str, str]:
    return {api: f"{api.partition('/')[0]}/v1" for api in _names(apis)}


#: Minor version -> removed API (`GROUP/VERSION`, or one resource of it) -> its replacement.
APIS: Mapping[int, Mapping[str, str]] = {
    21: {f"{_FLOW}/v1alpha1": f"{_FLOW}/v1beta1", **_replaced_by_v1("batch/v2alpha1 discovery.k8s.io/v1alpha1")},
    22: {
        "extensions/v1beta1": "networking.k8s.io/v1",
        **_replaced_by_v1(
            f"""{_ADMISSION}/v1beta1/mutatingwebhookconfigurations {_ADMISSION}/v1beta1/validatingwebhookconfigurations
            apiextensions.k8s.io/v1beta1 apiregistration.k8s.io/v1beta1 authentication.k8s.io/v1beta1/tokenreviews
            authorization.k8s.io/v1beta1 certificates.k8s.io/v1beta1/certificatesigningrequests
            coordination.k8s.io/v1beta1/leases networking.k8s.io/v1beta1/ingressclasses
            networking.k8s.io/v1beta1/ingresses rbac.authorization.k8s.io/v1beta1
            scheduling.k8s.io/v1beta1/priorityclasses storage.k8s.io/v1beta1/csidrivers storage.k8s.io/v1beta1/csinodes
            storage.k8s.io/v1beta1/storageclasses storage.k8s.io/v1beta1/volumeattachments"""
        ),
    },
    23: _replaced_by_v1(
        """rbac.authorization.k8s.io/v1alpha1 scheduling.k8s.io/v1alpha1/priorityclasses
        storage.k8s.io/v1alpha1/volumeattachments"""
    ),
    24: _replaced_by_v1("node.k8s.io/v1alpha1 storage.k8s.io/v1alpha1/csistoragecapacities"),
    25: {
        "autoscaling/v2beta1": "autoscaling/v2",
        "policy/v1beta1/podsecuritypolicies": "",
        **_replaced_by_v1(
            """batch/v1beta1 discovery.k8s.io/v1beta1 events.k8s.io/v1beta1 node.k8s.io/v1beta1
            policy/v1beta1/poddisruptionbudgets"""
        ),
    },
    26: {"autoscaling/v2beta2": "autoscaling/v2", f"{_FLOW}/v1beta1": f"{_FLOW}/v1beta2"},
    27: {
        "resource.k8s.io/v1alpha1": "resource.k8s.io/v1, from 1.34 on",
        "storage.k8s.io/v1beta1/csistoragecapacities": "storage.k8s.io/v1",
    },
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

#: The API server does not start with an unknown version in `--runtime-config`. These are still known, but not served.
#: Source: k8s.io/apiserver, `server/resourceconfig`; the versions in `pkg/apis`.
_STILL_KNOWN = re.compile(r"/v\dbeta|^(node|rbac\.authorization|storage)\.k8s\.io/v1alpha1")
_STILL_KNOWN_IF_REMOVED_BY = Version(1, 32, 0)

#: API -> the last minor version whose own control plane requests it. The garbage collector, for one, watches every
#: resource, even one that only has a deprecated version.
#: Source: the metrics of new clusters, and the preferred version of each resource.
REQUESTED_BY_KUBERNETES: Mapping[str, int] = {
    "batch/v1beta1": 20,
    "discovery.k8s.io/v1beta1": 20,
    "policy/v1beta1/poddisruptionbudgets": 20,
    "extensions/v1beta1": 21,
    f"{_FLOW}/v1beta1": 22,
    "storage.k8s.io/v1beta1/csistoragecapacities": 23,
    "policy/v1beta1/podsecuritypolicies": 24,
    f"{_FLOW}/v1beta2": 25,
    f"{_FLOW}/v1beta3": 28,
}

#: Minor version -> kinds of stored objects that it cannot read: `RESOURCE.GROUP`.
#: Source: release notes of kubernetes#134784 (1.35), #136976 (1.36), #138572 and #140184 (1.37).
UNREADABLE: Mapping[int, tuple[str, ...]] = {
    35: ("storageversionmigrations.storagemigration.k8s.io",),
    36: ("workloads.scheduling.k8s.io",),
    37: ("podgroups.scheduling.k8s.io", "workloads.scheduling.k8s.io"),
}


def unreadable_kinds(current: Version, target: Version) -> tuple[RemovedFeature, ...]:
    """Return the kinds of objects that must be deleted, each with the first version that cannot read it."""
    removed: dict[str, int] = {}
    for since, names in _between(UNREADABLE, current, target):
        for name in names:
            removed.setdefault(name, since)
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
        for since, replacements in sorted(APIS.items()):
            key = name if name in replacements else _group_version(name)
            if key in replacements and (1, since) <= target.major_minor:
                removed.append(RemovedFeature(name, f"1.{since}", instead=replacements[key]))
                break
    return tuple(removed)


def rejected_runtime_config(names: Iterable[str], target: Version) -> tuple[RemovedFeature, ...]:
    """Return the APIs in `--runtime-config` with which the API server does not start at `target`."""
    return tuple(
        api
        for api in apis(names, target)
        if not (api.applies_to(_STILL_KNOWN_IF_REMOVED_BY) and _STILL_KNOWN.search(api.name))
    )


def requested_by_kubernetes_until(name: str) -> int | None:
    """Return the last minor version that requests `GROUP/VERSION/RESOURCE` itself; None if none is known to."""
    return REQUESTED_BY_KUBERNETES.get(name) or REQUESTED_BY_KUBERNETES.get(_group_version(name))


def removed_admission_plugins(names: Iterable[str], target: Version) -> tuple[RemovedFeature, ...]:
    """Return the admission plugins that the API server does not know at `target`."""
    return _listed_up_to(names, ADMISSION_PLUGINS, target)


def apis_removed_between(current: Version, target: Version) -> tuple[str, ...]:
    """Return the API versions that are served at `current`, and not at `target`."""
    return tuple(name for _, names in _between(APIS, current, target) for name in names)


def flag_name(argument: str) -> str:
    """Return the flag of `--flag=value`, with dashes."""
    return argument.partition("=")[0].replace("_", "-")


def _group_version(name: str) -> str:
    return "/".join(name.split("/")[:2])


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
