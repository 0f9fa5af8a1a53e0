"""Preflight checks of hosts: packages, disks, kubeadm's own checks, certificates, clocks. Pure.

A hop is one version on the upgrade path; workers may skip it.
An ERROR blocks the upgrade unless the user accepts it; FORBIDDEN always does.
"""

from __future__ import annotations

from collections.abc import Iterator
from statistics import median_low

from orchestrator.cluster.facts.kubeadm import SYSTEM_VERIFICATION
from orchestrator.cluster.facts.limits import (
    CLOCK_ERROR_S,
    CLOCK_WARNING_S,
)
from orchestrator.commands.upgrade.facts import UpgradeFacts
from orchestrator.commands.upgrade.preflight.certificate_expiry import certificates
from orchestrator.commands.upgrade.preflight.disk_space import disks
from orchestrator.commands.upgrade.preflight.packages import (
    installed,
    keys,
    newer_packages,
    next_minor_repository,
    repositories,
    unreplaceable_binaries,
)
from orchestrator.maintenance.kubeadm.shared_checks import HOST_UNKNOWN, MISSING_BINARY, UNFINISHED_PACKAGES
from orchestrator.maintenance.preflight import CLUSTER, Check, Finding, Severity
from orchestrator.messages import suggest
from orchestrator.messages.text import elapsed

HEALTH_CHECK = Check(
    "HealthCheck", Severity.ERROR, "a static pod, a leader or the control plane endpoint has been failing for 30s"
)
KUBESPRAY = Check("Kubespray", Severity.WARNING, "Kubespray's inventory will still have the old version")
IMAGES_TO_PULL = Check("ImagesToPull", Severity.NOTE, "images will be pulled before the first drain")
IMAGES_UNKNOWN = Check("ImagesUnknown", Severity.ERROR, "kubeadm could not list its images")
KUBEADM_PREFLIGHT = Check("KubeadmPreflight", Severity.ERROR, "kubeadm could not run its checks")
SYSTEM_CHECK = Check(
    SYSTEM_VERIFICATION,
    Severity.ERROR,
    "kubeadm's system check failed; only a note on nodes that are containers",
    also=(Severity.WARNING, Severity.NOTE),
)
STRAY_MANIFEST = Check("StrayManifest", Severity.ERROR, "a copy of a manifest is in the kubelet's directory")
CLOCK_SKEW = Check(
    "ClockSkew",
    Severity.ERROR,
    "a clock, possibly this machine's, is off by more than 10s (error) or 3s",
    also=(Severity.WARNING,),
)

#: Source: Kubespray, `roles/kubernetes/node/templates/kubelet.env.v1beta1.j2`.
KUBESPRAY_KUBELET_CONFIG = "/etc/kubernetes/kubelet-config.yaml"


def unreachable_hosts(facts: UpgradeFacts) -> Iterator[Finding]:
    """Find unreachable hosts."""
    control_planes = {node.name for node in facts.nodes if node.control_plane}
    can_upgrade_others = any(name not in facts.unreachable for name in facts.upgrading)
    for name, error in sorted(facts.unreachable.items()):
        severity = Severity.FORBIDDEN
        remedy = error.remedy
        text = f"cannot check the host: {error}"
        if name in control_planes:
            text += "; all control plane nodes must be checked, because no kubelet may be newer than an API server"
        elif name in facts.upgrading:
            if can_upgrade_others:
                remedy += f"\nor upgrade the other nodes: --skip-node {name}"
        else:
            severity = Severity.WARNING
            text += "; this upgrade does not touch it"
        yield HOST_UNKNOWN.finding(name, text, remedy, severity=severity)


def survey_findings(facts: UpgradeFacts) -> Iterator[Finding]:
    """Report what was found while reading, such as a locked package manager, or what a reboot would break."""
    # `packages.installed` already reports half-installed packages.
    yield from (finding for finding in facts.survey_findings if finding.check != UNFINISHED_PACKAGES.name)


def binaries(facts: UpgradeFacts) -> Iterator[Finding]:
    """Find hosts that lack a binary that the upgrade will call there."""
    runtimes = {node.name: node.container_runtime for node in facts.nodes}
    if not facts.hops:
        return
    for host in facts.hosts.values():
        upgrades_static_pods = host.control_plane and host.node in facts.upgrading
        if upgrades_static_pods and "kubectl" in host.missing_binaries:
            text = "kubectl is not installed, and the upgrade needs it to read and change kubeadm's configuration"
            remedy = (
                f"install kubectl {host.api_server_version} on {host.node}: https://kubernetes.io/docs/tasks/tools/"
            )
            yield MISSING_BINARY.finding(host.node, text, remedy)
        # With another runtime, ctr would not help, and the check `Runtime` reports the node instead.
        pulls_with_ctr = upgrades_static_pods and runtimes.get(host.node, "").startswith("containerd://")
        imports_image_files = host.node in facts.nodes_importing_images
        needs_ctr = pulls_with_ctr or imports_image_files
        if needs_ctr and "ctr" in host.missing_binaries:
            text = "containerd's ctr is not installed, and the upgrade needs it to list and import images"
            remedy = f"install ctr on {host.node}, from the containerd package or archive"
            yield MISSING_BINARY.finding(host.node, text, remedy)


def failing_health_checks(facts: UpgradeFacts) -> Iterator[Finding]:
    """Report the health checks that the upgrade will wait for, if they are already failing."""
    for where, problems in facts.failing_gates.items():
        text = f"the upgrade would stop at a health check that is already failing: {'; '.join(problems)}"
        remedy = f"fix this first, unless the upgrade is meant to fix it; see `{suggest.orchestrator('status')}`"
        yield HEALTH_CHECK.finding(where, text, remedy)


def kubespray(facts: UpgradeFacts) -> Iterator[Finding]:
    """Warn that Kubespray's inventory will still have the old version."""
    if facts.target and any(host.layout.kubelet_config == KUBESPRAY_KUBELET_CONFIG for host in facts.hosts_to_upgrade):
        version = str(facts.target).removeprefix("v")
        text = "Kubespray set up this cluster. Its next run installs the version in its inventory, even an older one"
        remedy = (
            f"afterwards, set kube_version: {version} in the inventory. Or upgrade with Kubespray, which also "
            "upgrades the network plugin, CoreDNS and containerd:\n"
            f"`ansible-playbook upgrade-cluster.yml -b -i INVENTORY -e kube_version={version}`"
        )
        yield KUBESPRAY.finding(CLUSTER, text, remedy)


def images(facts: UpgradeFacts) -> Iterator[Finding]:
    """Find images that a control plane node has yet to pull."""
    for name, wanted in sorted(facts.needed_images.items()):
        available_images = facts.hosts[name].images | facts.imported_images
        if missing := [image for image in wanted if image not in available_images]:
            text = f"images to pull before any node is cordoned: {', '.join(missing)}"
            if later := [str(hop.to) for hop in facts.hops[1:]]:
                text += f"; the images for {', '.join(later)} are not known yet"
            yield IMAGES_TO_PULL.finding(name, text, "make sure that the node can reach its registry")
    for name, reason in sorted(facts.unlisted_images.items()):
        text = f"cannot list the images that the node needs: {reason}"
        remedy = f"run `kubeadm config images list` on {name}; if that fails, the upgrade will fail to pull them"
        yield IMAGES_UNKNOWN.finding(name, text, remedy)


def kubeadm(facts: UpgradeFacts) -> Iterator[Finding]:
    """Report kubeadm's own preflight checks, and duplicate static pod manifests."""
    checked_nodes = [host.node for host in facts.hosts_to_upgrade] if facts.hops else []
    for name in checked_nodes:
        errors, problem = facts.kubeadm_checks.get(name, ((), "the node was not checked"))
        for error in errors:
            if error.check == SYSTEM_VERIFICATION and facts.hosts[name].layout.container:
                yield SYSTEM_CHECK.finding(
                    name, error.text, "this is expected, because the node is a container", severity=Severity.NOTE
                )
                continue
            severity = Severity.ERROR if error.fatal else Severity.WARNING
            # `installable` (packages/*/unpack.sh) reports in kubeadm's format.
            origin = "" if error.check == "Packages" else "; it is one of kubeadm's own checks"
            remedy = f"fix this on {name}{origin}" if error.fatal else ""
            yield Finding(error.check, severity, name, error.text, remedy)  # kubeadm's checks keep their names
        if problem:
            text = f"kubeadm's preflight checks could not run: {problem}"
            remedy = f"run them on {name}: `kubeadm upgrade node phase preflight`"
            yield KUBEADM_PREFLIGHT.finding(name, text, remedy)
    for host in facts.hosts_to_upgrade:
        for path in host.stray_manifests:  # kubeadm would wait for a pod that the kubelet may not run
            text = f"{path} duplicates another static pod manifest, and the kubelet may run either one"
            remedy = (
                f"move it away on {host.node}; the pod restarts if it was using this file:\n"
                f"`mv '{path}' /etc/kubernetes/`"
            )
            yield STRAY_MANIFEST.finding(host.node, text, remedy)


def clocks(facts: UpgradeFacts) -> Iterator[Finding]:
    """Compare all clocks, including this machine's, with their median. Certificates, tokens and leases need them."""
    own_offset_s = 0.0  # the hosts' offsets are relative to this machine
    median_s = median_low([own_offset_s, *facts.clocks.values()])
    hosts = [(name, "the clock", offset_s) for name, offset_s in sorted(facts.clocks.items())]
    for where, clock, offset_s in [*hosts, (CLUSTER, "this machine's clock", own_offset_s)]:
        distance_s = offset_s - median_s
        if abs(distance_s) > CLOCK_WARNING_S:
            severity = Severity.ERROR if abs(distance_s) > CLOCK_ERROR_S else Severity.WARNING
            text = f"{clock} is {elapsed(abs(distance_s))} {'ahead of' if distance_s > 0 else 'behind'} most others"
            remedy = "synchronize it with `timedatectl set-ntp true` or `chronyc makestep`"
            yield CLOCK_SKEW.finding(where, text, remedy, severity=severity)


#: The checks of a kubeadm cluster's hosts, for `all_checks`.
CHECKS = (
    unreachable_hosts,
    repositories,
    next_minor_repository,
    keys,
    newer_packages,
    installed,
    unreplaceable_binaries,
    binaries,
    failing_health_checks,
    kubespray,
    images,
    disks,
    kubeadm,
    certificates,
)
