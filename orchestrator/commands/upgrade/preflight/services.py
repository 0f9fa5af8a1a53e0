"""Preflight checks for systemd services: units, binaries, flags and etcd. Pure.

An `instance` is one service on one host. To switch it is to replace its binary and restart it. The managers are the
controller manager and the scheduler. Users can override an ERROR with `--accept`, but not a FORBIDDEN finding.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator, Sequence
from dataclasses import dataclass

from orchestrator.cluster.facts.services import API_SERVER, ETCD, KUBELET, PROXY
from orchestrator.commands.upgrade.facts import (
    HostService,
    RefusalKind,
    RefusedSetting,
    UpgradeFacts,
)
from orchestrator.commands.upgrade.kubelet_check_steps import FLAGS_REFUSED
from orchestrator.commands.upgrade.preflight import stale_members
from orchestrator.commands.upgrade.preflight.cluster import API_SERVER_HEALTH, SINGLE_CONTROL_PLANE
from orchestrator.commands.upgrade.preflight.etcd import ETCD_STATUS, etcdctl_with_tls
from orchestrator.commands.upgrade.preflight.settings import cgroup_v1_deprecation
from orchestrator.commands.upgrade.preflight.version_skew import SELECT_ALL_HOSTS
from orchestrator.commands.upgrade.services.facts import member_of, settings_diff
from orchestrator.commands.upgrade.services.plan import MANAGERS
from orchestrator.kube.versions import Version
from orchestrator.maintenance.etcd.members import REPAIRS_MEMBER_LIST_SINCE
from orchestrator.maintenance.kubeadm.packages.files.locations import FORMS
from orchestrator.maintenance.kubeadm.shared_checks import DISK_SPACE, HOST_UNKNOWN
from orchestrator.maintenance.preflight import CLUSTER, Check, Finding, Severity
from orchestrator.messages import suggest
from orchestrator.messages.text import size

NO_FILES = Check(
    "NoFiles",
    Severity.FORBIDDEN,
    "the [components are systemd services](../how-to/systemd-services.md), and `--files` is missing",
)
PROGRAM_UNKNOWN = Check(
    "ProgramUnknown",
    Severity.FORBIDDEN,
    "a unit starts an unknown binary, such as a container, so it is not upgraded; a warning for etcd",
    also=(Severity.WARNING,),
)
SERVICE_DOWN = Check("ServiceDown", Severity.ERROR, "a component's unit is not running")
NOT_RESTARTED = Check("NotRestarted", Severity.WARNING, "a service runs a different version than is installed")
UNIT_CHANGED = Check("UnitChanged", Severity.ERROR, "systemd has not reloaded a changed unit")
FLAGS_CHANGED = Check("FlagsChanged", Severity.WARNING, "the restart of a service also applies changed flags")
FLAGS_IGNORED = Check("FlagsIgnored", Severity.WARNING, "the new etcd ignores a variable or a key")
READ_ONLY = Check("ReadOnly", Severity.FORBIDDEN, "a service's binary is read-only")
PACKAGED = Check("Packaged", Severity.ERROR, "a service's binary belongs to a package")
SHARED_PROGRAM = Check("SharedProgram", Severity.ERROR, "another unit uses a service's binary")
ETCD_UNKNOWN = Check(
    "EtcdUnknown",
    Severity.ERROR,
    "no etcd member can be queried; forbidden if etcd is upgraded",
    also=(Severity.FORBIDDEN,),
)
ETCD_MEMBER_UNKNOWN = Check("EtcdMemberUnknown", Severity.ERROR, "the host of an etcd member was not found")
ETCD_SKEW = Check("EtcdSkew", Severity.FORBIDDEN, "etcd members would be 2 minor versions apart")
ETCD_V2 = Check("EtcdV2", Severity.ERROR, "etcd serves the v2 API, which 3.6 lacks")
ETCD_STAYS = Check(
    "EtcdStays",
    Severity.WARNING,
    "`--files` lacks a minor version of etcd, or does not show its version",
    also=(Severity.NOTE,),
)
OTHER_AUTHORITY = Check("OtherAuthority", Severity.ERROR, "a host that is not a node may belong to a different cluster")
NO_SERVICE = Check(
    "NoService",
    Severity.ERROR,
    "a component is not a service like the others, so it is not upgraded; forbidden for an API server",
    also=(Severity.FORBIDDEN,),
)
PROXY_STAYS = Check(
    "ProxyStays", Severity.NOTE, "kube-proxy is not a service like the other components, so it is not upgraded"
)

HELP_SETTINGS = suggest.orchestrator("help settings")
#: A new binary may be larger than the current one.
BINARY_GROWTH_FACTOR = 1.5


# ---- units and binaries ---------------------------------------------------------------------------------------------


def units(facts: UpgradeFacts) -> Iterator[Finding]:
    """Find units that are not running, whose files have changed, or whose binary is not recognized."""
    for instance in facts.layout.services:
        host = instance.host
        service = instance.service
        if host not in facts.layout.selected:
            continue
        if service.installed_version is None:
            text = f"{service.unit} starts {service.binary_path}, which is not a {service.component} binary"
            text += ", so it cannot be upgraded"
            remedy = f"upgrade it manually, and set services.units to [{host}/{service.component}=none]"
            remedy += f". See: {HELP_SETTINGS}"
            # Kubernetes can be upgraded while etcd stays at its version.
            severity = Severity.WARNING if service.component == ETCD else Severity.FORBIDDEN
            yield PROGRAM_UNKNOWN.finding(host, text, remedy, severity=severity)
        elif not service.is_running:
            text = f"{service.unit} is {service.state}; the upgrade would start it"
            yield SERVICE_DOWN.finding(host, text, f"journalctl -u {service.unit} -n 50")
        elif service.running_version != service.installed_version:
            text = (
                f"{service.component} {service.running_version} is running, but {service.installed_version} is "
                f"installed, so a rollback to {service.running_version} is not possible"
            )
            yield NOT_RESTARTED.finding(host, text, f"keep a copy of /proc/{service.pid}/exe")
    yield from _changed_units(facts)
    yield from _changed_flags(facts)


def _changed_units(facts: UpgradeFacts) -> Iterator[Finding]:
    for instance in facts.services_to_upgrade:
        if not instance.service.needs_reload:
            continue
        text = (
            f"{instance.service.unit} changed on disk after systemd loaded it; the changes would not be checked or used"
        )
        yield UNIT_CHANGED.finding(instance.host, text, "systemctl daemon-reload")


def _changed_flags(facts: UpgradeFacts) -> Iterator[Finding]:
    for instance in facts.services_to_upgrade:
        running = instance.service.flags.items()
        configured = instance.service.next_flags.items()
        lines = [f"-  --{name}={value}" for name, value in sorted(running - configured)]
        lines += [f"+  --{name}={value}" for name, value in sorted(configured - running)]
        if lines:
            text = f"the flags in {instance.service.unit} differ from the running process; the restart applies them"
            remedy = "check that this is intended: a rollback would keep the new flags"
            yield FLAGS_CHANGED.finding(instance.host, text, remedy, detail="\n".join(lines))


def binaries(facts: UpgradeFacts) -> Iterator[Finding]:
    """Find binaries that cannot be replaced, or that a package or another unit depends on."""
    by_directory: defaultdict[tuple[str, str], list[HostService]] = defaultdict(list)
    for instance in facts.services_to_upgrade:
        host = instance.host
        binary = instance.binary
        path = instance.service.binary_path
        directory = path.rpartition("/")[0]
        by_directory[host, directory].append(instance)
        if binary.readonly:
            remedy = f"copy it to /opt/bin, and use that path in {instance.service.unit}"
            yield READ_ONLY.finding(host, f"{path} is on a read-only file system", remedy)
        if binary.package:
            text = f"{path} belongs to the package {binary.package}, whose next update would overwrite the new binary"
            remedy = f"copy it to /usr/local/bin, and use that path in {instance.service.unit}; or hold the package"
            yield PACKAGED.finding(host, text, remedy)
        if others := [unit for unit in binary.units if unit != instance.service.unit]:
            text = f"{', '.join(others)} also uses {path}, and would get the new version at its next restart"
            remedy = "give that unit its own copy of the binary, or restart it right after the upgrade"
            yield SHARED_PROGRAM.finding(host, text, remedy)
    for (host, directory), services in by_directory.items():
        needed = BINARY_GROWTH_FACTOR * sum(instance.binary.size_bytes for instance in services)
        free = services[0].binary.free_bytes
        if free < needed:
            text = f"{directory} has {size(free)} free, but the new binaries need {size(needed)}"
            yield DISK_SPACE.finding(host, text, "free up space, for example: journalctl --vacuum-size=200M")


def flags(facts: UpgradeFacts) -> Iterator[Finding]:
    """Report the flags that new binaries reject or ignore. Each is reported once, for the first version."""
    reported: set[tuple[str, str, str]] = set()
    for instance, to in facts.switches:
        host = instance.host
        service = instance.service
        settings = facts.flag_checks.get((host, instance.component, to), ())
        unreported = [each for each in settings if _setting_key(instance, each) not in reported]
        reported |= {_setting_key(instance, each) for each in unreported}
        if refused := [each for each in unreported if each.kind != RefusalKind.IGNORED]:
            text = f"{instance.component} {to} would not start: {'; '.join(each.message for each in refused)}"
            remedy = _change_setting_hint(instance)
            yield FLAGS_REFUSED.finding(host, text, remedy, detail=settings_diff(service, refused))
        if ignored := [each for each in unreported if each.kind == RefusalKind.IGNORED]:
            text = (
                f"{instance.component} {to} ignores these removed settings: {', '.join(each.name for each in ignored)}"
            )
            remedy = "see its release notes for their replacements"
            yield FLAGS_IGNORED.finding(host, text, remedy, detail=settings_diff(service, ignored))


def _change_setting_hint(instance: HostService) -> str:
    hint = "change the setting on the host, then run: systemctl daemon-reload"
    # If a script starts the binary, the check reads the flags of the process, which only change with a restart.
    started_by_script = not instance.service.direct
    return f"{hint} && systemctl restart {instance.service.unit}" if started_by_script else hint


def _setting_key(instance: HostService, setting: RefusedSetting) -> tuple[str, str, str]:
    """Identify a setting across versions. An error that names no setting is identified by its message."""
    return instance.host, instance.component, setting.name or setting.message


# ---- etcd -----------------------------------------------------------------------------------------------------------


def etcd_members(facts: UpgradeFacts) -> Iterator[Finding]:
    """Check that etcd can be queried, and that each member's host is known."""
    restarts_etcd = bool(facts.etcd_switches)
    if not facts.service_etcd.members:
        text = "cannot query any etcd member, so this upgrade can neither check nor back up etcd"
        remedy = f"install etcdctl next to etcd, and list its hosts in services.hosts. See: {HELP_SETTINGS}"
        remedy += f"\n{ETCD_STATUS}"
        yield ETCD_UNKNOWN.finding(
            CLUSTER, text, remedy, severity=Severity.FORBIDDEN if restarts_etcd else Severity.ERROR
        )
    elif restarts_etcd:
        yield from _members_without_service(facts)


def _members_without_service(facts: UpgradeFacts) -> Iterator[Finding]:
    etcd = facts.service_etcd
    known = {
        member_of(etcd, instance.service) for instance in facts.layout.of(ETCD) if instance.service.installed_version
    }
    unknown = [member for member in etcd.members if member not in known]
    for member in unknown:
        text = f"no service was found for etcd member {member.label} ({', '.join(member.peer_urls)})"
        remedy = f"list its host in services.hosts. See: {HELP_SETTINGS}"
        yield ETCD_MEMBER_UNKNOWN.finding(CLUSTER, f"{text}, so it would not be upgraded", remedy)


@dataclass(frozen=True, slots=True)
class _EtcdSwitch:
    instance: HostService
    to: Version
    oldest_member: Version  # the oldest version in the etcd cluster just before this switch


@dataclass(frozen=True, slots=True)
class _EtcdUpgrade:
    switches: Sequence[_EtcdSwitch]
    final_version: Version | None  # of the newest member; None if no version is known


def _simulate_etcd_upgrade(facts: UpgradeFacts) -> _EtcdUpgrade:
    """Follow the members' versions through the plan."""
    versions = {each.host: each.service.version for each in facts.layout.of(ETCD) if each.service.version}
    switches = []
    for instance, to in facts.etcd_switches:
        switches.append(_EtcdSwitch(instance, to, oldest_member=min(versions.values())))
        versions[instance.host] = to
    return _EtcdUpgrade(switches, final_version=max(versions.values(), default=None))


def etcd_versions(facts: UpgradeFacts) -> Iterator[Finding]:
    """Check the versions that etcd goes through."""
    upgrade = _simulate_etcd_upgrade(facts)
    for switch in upgrade.switches:
        instance, to, oldest = switch.instance, switch.to, switch.oldest_member
        if _skips_a_minor(oldest, to):
            text = f"etcd {to} cannot join members that run {oldest}: they may be at most one minor version apart"
            yield ETCD_SKEW.finding(CLUSTER, text, SELECT_ALL_HOSTS)
        if to.major_minor == (3, 6) and instance.service.flags.get("enable-v2") == "true":
            # Source: etcd, "Upgrade etcd from v3.5 to v3.6", "V2 Store".
            text = "etcd serves the v2 API, which 3.6 removed; 3.6 does not start if v2 keys exist"
            remedy = "move its clients to v3, delete the keys, and remove enable-v2. To check: etcdutl check v2store"
            yield ETCD_V2.finding(instance.host, text, remedy)
    final = upgrade.final_version
    newest = max(facts.offered_etcd, default=None)
    if final and newest and _skips_a_minor(final, newest):
        text = f"etcd stays at {final}: upgrading to {newest} would skip a minor version"
        remedy = f"add etcd {final.major}.{final.minor + 1} to --files"
        yield ETCD_STAYS.finding(CLUSTER, text, remedy)
    if facts.has_unversioned_etcd:
        text = "--files contains an etcd binary without an etcd version in its path, so it is not used"
        remedy = "pass etcd's release archive in a second --files, or use a directory name such as etcd-v3.6.5"
        yield ETCD_STAYS.finding(CLUSTER, text, remedy, severity=Severity.NOTE)


def _skips_a_minor(old: Version, new: Version) -> bool:
    return new.major_minor > (old.major, old.minor + 1)


def hosts_to_check_for_stale_members(facts: UpgradeFacts) -> tuple[str, ...]:
    """Return the hosts of etcd, if the plan takes it to 3.6 from a version that may have a stale member list."""
    for switch in _simulate_etcd_upgrade(facts).switches:
        # From REPAIRS_MEMBER_LIST_SINCE on, etcd repairs the list itself.
        if switch.to.major_minor == (3, 6) and switch.oldest_member < REPAIRS_MEMBER_LIST_SINCE:
            return tuple(each.host for each in facts.layout.of(ETCD))
    return ()


def etcd_membership(facts: UpgradeFacts) -> Iterator[Finding]:
    """Check that etcd 3.6 would start with the current members."""
    if not hosts_to_check_for_stale_members(facts):
        return
    instance = facts.layout.of(ETCD)[0]
    endpoints = ",".join(instance.service.urls("advertise-client-urls")) or "localhost:2379"
    commands = stale_members.RepairCommands(
        etcdctl=f"on {instance.host}: {etcdctl_with_tls(instance.service.flags.get)} --endpoints={endpoints}",
        patch_upgrade="add etcd 3.5.26 or later to --files; it is installed before 3.6",
    )
    yield from stale_members.findings(facts.service_etcd, facts.membership, commands)


# ---- Kubernetes -----------------------------------------------------------------------------------------------------


def unreachable_hosts(facts: UpgradeFacts) -> Iterator[Finding]:
    """Find hosts that cannot be checked."""
    layout = facts.layout
    workers = {node.name for node in facts.nodes if not node.control_plane}
    for name, (why, remedy) in sorted(facts.services.unreached.items()):
        is_skipped_worker = name in workers and name not in layout.selected
        if is_skipped_worker:
            severity = Severity.WARNING
        elif name in layout.nodes:
            severity = Severity.FORBIDDEN
        else:  # users may accept this: it could be a load balancer, or an etcd that someone else operates
            severity = Severity.ERROR
        yield HOST_UNKNOWN.finding(name, f"cannot check this host: {why}", remedy, severity=severity)


def foreign_hosts(facts: UpgradeFacts) -> Iterator[Finding]:
    """Find hosts that may belong to another cluster."""
    for name, host in facts.services.hosts.items():
        both_cas_known = bool(facts.ca_hash and host.ca_sha256)
        if not host.is_node and both_cas_known and host.ca_sha256 != facts.ca_hash:
            text = "its API server trusts a different CA than your kubeconfig; the host may belong to another cluster"
            remedy = "check which machine has that address. This is harmless if client certificates have their own CA"
            yield OTHER_AUTHORITY.finding(name, text, remedy)


def missing_services(facts: UpgradeFacts) -> Iterator[Finding]:
    """Find components that are not systemd services, and so are not upgraded."""
    discovered = facts.services
    layout = facts.layout
    for name, host in discovered.hosts.items():
        for component in sorted(host.static_pods - {ETCD}):
            text = f"{component} is a static pod in a cluster of systemd services, so it is not upgraded"
            severity = Severity.FORBIDDEN if component == API_SERVER else Severity.ERROR
            yield NO_SERVICE.finding(
                name, text, "change the image in its manifest after each upgrade", severity=severity
            )
        if host.is_node and name in layout.selected and not host.of(KUBELET):
            remedy = f"list its unit in services.units. See: {HELP_SETTINGS}"
            yield NO_SERVICE.finding(name, "no kubelet service was found", remedy)
    missing_managers = [component for component in MANAGERS if not discovered.hosts_of(component)]
    for component in missing_managers:
        text = f"no {component} service was found, so it is not upgraded"
        yield NO_SERVICE.finding(CLUSTER, text, f"configure its host or its unit. See: {HELP_SETTINGS}")
    if not layout.of(PROXY):
        text = "kube-proxy is not a systemd service; like other addons, it is not upgraded"
        set_image = suggest.kubectl("set image ds/kube-proxy kube-proxy=IMAGE -n kube-system")
        remedy = f"if it is a DaemonSet, run afterwards: {set_image}"
        yield PROXY_STAYS.finding(CLUSTER, text, remedy)


def servers(facts: UpgradeFacts) -> Iterator[Finding]:
    """Check each API server."""
    api_servers = facts.layout.of(API_SERVER)
    for instance in api_servers:
        if instance.service.is_running and (problem := facts.api_problems.get(instance.host)):
            text = f"the API server is not healthy: {problem}"
            remedy = f"journalctl -u {instance.service.unit} -n 50"
            yield API_SERVER_HEALTH.finding(instance.host, text, remedy)
        elif not instance.service.is_running:
            text = (
                f"{instance.service.unit} is {instance.service.state}, but the health checks wait for every API server"
            )
            remedy = f"start it, or disable it if it should stay off: systemctl disable {instance.service.unit}"
            yield API_SERVER_HEALTH.finding(instance.host, text, remedy)
    if len(api_servers) == 1 and api_servers[0] in facts.services_to_upgrade:
        text = "this is the only API server, so its restart causes API downtime; workloads keep running"
        yield SINGLE_CONTROL_PLANE.finding(api_servers[0].host, text, "notify the users of the API")


def missing_files(facts: UpgradeFacts) -> Iterator[Finding]:
    """Report that there is no source for new binaries."""
    if not facts.files.locations:
        text = "the components are not installed from packages, so the upgrade needs the new binaries"
        yield NO_FILES.finding(CLUSTER, text, f"pass --files with {FORMS}")


def cgroup_v1(facts: UpgradeFacts) -> Iterator[Finding]:
    """Only warn: the flag check starts the new kubelet on its host, and reports FlagsRefused if it rejects cgroup v1.

    Source: kubelet, `validateKubeletOSConfiguration`: `failCgroupV1` is checked with the rest of the configuration.
    """
    if facts.target:
        yield from (cgroup_v1_deprecation(host) for host in facts.hosts_to_upgrade if host.cgroup == "v1")


#: The checks wherever there are services, if only etcd; and those for clusters in which every component is one.
SERVICE_CHECKS = (units, binaries, flags, etcd_members, etcd_versions, etcd_membership)
CLUSTER_CHECKS = (unreachable_hosts, foreign_hosts, missing_services, servers, missing_files, cgroup_v1)
