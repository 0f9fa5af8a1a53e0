"""Check that new hosts can install the Kubernetes packages, from their own repositories or a copied one."""

from __future__ import annotations

import fnmatch
from collections.abc import Iterator, Mapping

from orchestrator.cluster.facts.packages import parse_available, pattern
from orchestrator.cluster.protocols import ClusterReader
from orchestrator.engine.parallel import run_all
from orchestrator.kube.versions import Version, minor
from orchestrator.maintenance.kubeadm.packages.checks import expiring_keys, unusable_repository
from orchestrator.maintenance.kubeadm.packages.files.locations import FORMS
from orchestrator.maintenance.kubeadm.packages.sources import DNF, FILES, SOURCES
from orchestrator.maintenance.kubeadm.packages.steps import host_facts
from orchestrator.maintenance.nodes.membership.add.facts import (
    HostState,
)
from orchestrator.maintenance.preflight import CLUSTER, Check, Finding, Severity
from orchestrator.messages import suggest

PACKAGE_SOURCE = Check(
    "PackageSource", Severity.FORBIDDEN, "a new host cannot get the cluster's version from any package repository"
)
INSTALLING = "https://kubernetes.io/docs/setup/production-environment/tools/kubeadm/install-kubeadm/"


def package_source_findings(
    reader: ClusterReader, source_node: str, version: Version, states: Mapping[str, HostState], now: float
) -> Iterator[Finding]:
    """Check the source node's repository, which is copied to the hosts whose own repositories lack the version.

    They must be able to install the version from it. It is only a warning if its signing key expires soon.
    """
    minor_version = minor(version)
    lacking_version = _hosts_lacking_version(reader, states, version)
    if not lacking_version:
        return
    source_facts = host_facts(reader, source_node)
    package_manager = source_facts.install_method
    if incompatible := [name for name in lacking_version if states[name].package_manager != package_manager]:
        installation = "was installed without packages" if package_manager == FILES.name else f"uses {package_manager}"
        yield PACKAGE_SOURCE.finding(
            CLUSTER,
            f"no repository on {', '.join(incompatible)} has Kubernetes {version}, and {source_node} {installation}",
            remedy=f"add such a repository there: {INSTALLING}\nor pass the binaries with --files: {FORMS}",
        )
        return
    available = parse_available(reader.ask(source_node, SOURCES[package_manager].offers, minor_version))
    if available.error:
        finding = unusable_repository(source_facts, minor_version, available, Severity.ERROR)
        yield PACKAGE_SOURCE.finding(
            CLUSTER,
            f"{', '.join(lacking_version)} would get the packages of {source_node}: {finding.text}",
            remedy=finding.remedy,
        )
    elif version not in available.versions:
        yield PACKAGE_SOURCE.finding(
            CLUSTER,
            f"{version} is not in the package repository of {source_node} or of {', '.join(lacking_version)}",
            remedy=f"add a repository with {version} to these hosts, or upgrade first: "
            f"{suggest.orchestrator('upgrade plan')}",
        )
    else:
        yield from expiring_keys(source_facts, available.key_expiry_by_file, minor_version, now)


def _hosts_lacking_version(reader: ClusterReader, states: Mapping[str, HostState], version: Version) -> list[str]:
    def offers_version(host: str) -> bool:
        if states[host].package_manager == DNF.name:  # a new machine has no package lists yet
            return version in parse_available(reader.ask(host, DNF.offers, minor(version))).versions
        apt_versions = states[host].offered_kubeadm_versions
        return bool(fnmatch.filter(apt_versions, pattern(version)))

    return [host for host, is_offered in run_all(list(states), offers_version).items() if not is_offered]
