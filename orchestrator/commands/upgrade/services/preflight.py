"""The options and preflight checks that apply to a cluster whose components are all systemd services."""

from __future__ import annotations

from collections.abc import Iterator
from typing import TYPE_CHECKING

from orchestrator.commands.upgrade.preflight import applications, cluster, hosts, settings
from orchestrator.commands.upgrade.services import checks
from orchestrator.commands.upgrade.services.checks import ServiceSituation
from orchestrator.errors import BadUsage
from orchestrator.maintenance.preflight import Finding
from orchestrator.messages import suggest

if TYPE_CHECKING:
    from orchestrator.commands.upgrade.options import UpgradeOptions
    from orchestrator.commands.upgrade.preflight.facts import Situation

#: The checks for kubeadm clusters that also apply without kubeadm.
_SHARED_CHECKS = (
    cluster.nodes,
    cluster.pods,
    hosts.clocks,
    hosts.reboot_and_lock_findings,
    settings.apis,
    settings.unknown_removals,
    *applications.CHECKS,
)
#: `cluster.etcd` and `settings.kubelet_requirements` apply in part: these findings need none of kubeadm's files.
_FINDINGS_WITHOUT_KUBEADM = ("EtcdSize", "Containerd", "CriO")


def check_options(options: UpgradeOptions) -> None:
    """Raise BadUsage for an option that only works with kubeadm."""
    os_upgrade = suggest.orchestrator("os-upgrade --all")
    for given, flag, remedy in (
        (options.strategy == "replace", "--strategy replace", "use --strategy rolling: new machines need kubeadm"),
        (options.host_updates, "--os-packages and --reboot", f"remove them, and run afterwards: {os_upgrade}"),
        (options.patches, "--patches", "edit the units instead"),
    ):
        if given:
            raise BadUsage(f"{flag} cannot be used when the components are systemd services", remedy=remedy)


def run_checks(situation: Situation, service_situation: ServiceSituation) -> Iterator[Finding]:
    """Run the checks for services, and those for kubeadm clusters that do not depend on kubeadm."""
    for check in _SHARED_CHECKS:
        yield from check(situation)
    for service_check in checks.CHECKS:
        yield from service_check(service_situation)
    for finding in (*cluster.etcd(situation), *settings.kubelet_requirements(situation)):
        if finding.check in _FINDINGS_WITHOUT_KUBEADM:
            yield finding
    yield from _cgroup_v1_warnings(situation)


def _cgroup_v1_warnings(situation: Situation) -> list[Finding]:
    """Only warn: the flag check starts the new kubelet on its host, and reports FlagsRefused if it rejects cgroup v1.

    Source: kubelet, `validateKubeletOSConfiguration`: `failCgroupV1` is checked with the rest of the configuration.
    """
    if situation.target is None:
        return []
    return [settings.cgroup_v1_deprecation(host) for host in situation.hosts_to_upgrade if host.cgroup == "v1"]
