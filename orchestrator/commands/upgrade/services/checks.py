"""Preflight checks for systemd services: units, binaries, flags, etcd and version skew. Pure.

An `instance` is one service on one host. To switch it is to replace its binary and restart it. The managers are the
controller manager and the scheduler. Users can override an ERROR with `--accept`, but not a FORBIDDEN finding.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from typing import TYPE_CHECKING

from orchestrator.cluster.facts.services import API_SERVER, ETCD, KUBELET, PROXY, ClusterServices
from orchestrator.commands.upgrade.preflight import stale_members
from orchestrator.commands.upgrade.preflight.cluster import etcdctl_with_tls
from orchestrator.commands.upgrade.preflight.facts import MembershipSurvey
from orchestrator.commands.upgrade.services.facts import (
    HostService,
    RefusalKind,
    RefusedSetting,
    member_of,
    settings_diff,
)
from orchestrator.commands.upgrade.services.plan import MANAGERS, ServiceLayout
from orchestrator.commands.upgrade.services.steps import SwitchService
from orchestrator.kube.versions import POLICY, Component, Version, parse, violations
from orchestrator.maintenance.etcd import members
from orchestrator.maintenance.etcd.members import REPAIRS_MEMBER_LIST_SINCE
from orchestrator.maintenance.preflight import CLUSTER, Finding, Severity
from orchestrator.messages import suggest
from orchestrator.messages.text import size

if TYPE_CHECKING:
    from orchestrator.engine.plan import Plan
    from orchestrator.kube.model import Node

HELP_SETTINGS = suggest.orchestrator("help settings")
ETCD_STATUS = suggest.orchestrator("etcd status")
_ALL_HOSTS = "upgrade all hosts instead of a selection"
#: A new binary may be larger than the current one.
BINARY_GROWTH_FACTOR = 1.5


@dataclass(frozen=True, slots=True)
class ServiceSituation:
    """The services before an upgrade, and what the plan does to them."""

    discovered: ClusterServices
    layout: ServiceLayout
    plan: Plan
    etcd: members.EtcdFacts
    offered_etcd: frozenset[Version] = frozenset()
    #: Host, component and new version -> the settings that the new binary rejects.
    flag_checks: Mapping[tuple[str, str, Version], Sequence[RefusedSetting]] = field(default_factory=dict)
    nodes: tuple[Node, ...] = ()
    api_problems: Mapping[str, str] = field(default_factory=dict)  # host -> what is wrong with its API server, or ""
    ca_hash: str = ""  # SHA-256 of the CA in the kubeconfig
    membership: MembershipSurvey = field(default_factory=MembershipSurvey)

    def switches(self) -> Iterator[tuple[HostService, Version]]:
        """Yield each service that the plan switches to a new binary, with its new version, in the plan's order."""
        by_host_and_component = {(each.host, each.component): each for each in self.layout.services}
        for step in self.plan.steps_of(SwitchService.Params):
            yield (
                by_host_and_component[step.node, step.params.component],
                parse(step.params.version) or Version(0, 0, 0),  # only for the type: the plan's versions are valid
            )

    def etcd_switches(self) -> list[tuple[HostService, Version]]:
        """Return the switches of etcd members."""
        return [(instance, to) for instance, to in self.switches() if instance.component == ETCD]

    @property
    def services_to_upgrade(self) -> list[HostService]:
        """The services that the plan switches. Each is listed once, even if it goes through several versions."""
        return list({(instance.host, instance.component): instance for instance, _ in self.switches()}.values())


# ---- units and binaries ---------------------------------------------------------------------------------------------


def units(situation: ServiceSituation) -> Iterator[Finding]:
    """Find units that are not running, whose files have changed, or whose binary is not recognized."""
    for instance in situation.layout.services:
        host = instance.host
        service = instance.service
        if host not in situation.layout.selected:
            continue
        if service.installed_version is None:
            text = f"{service.unit} starts {service.binary_path}, which is not a {service.component} binary"
            text += ", so it cannot be upgraded"
            remedy = f"upgrade it manually, and set services.units to [{host}/{service.component}=none]"
            remedy += f". See: {HELP_SETTINGS}"
            # Kubernetes can be upgraded while etcd stays at its version.
            severity = Severity.WARNING if service.component == ETCD else Severity.FORBIDDEN
            yield Finding("ProgramUnknown", severity, host, text, remedy)
        elif not service.is_running:
            text = f"{service.unit} is {service.state}; the upgrade would start it"
            yield Finding("ServiceDown", Severity.ERROR, host, text, f"journalctl -u {service.unit} -n 50")
        elif service.running_version != service.installed_version:
            text = (
                f"{service.component} {service.running_version} is running, but {service.installed_version} is "
                f"installed, so a rollback to {service.running_version} is not possible"
            )
            yield Finding("NotRestarted", Severity.WARNING, host, text, f"keep a copy of /proc/{service.pid}/exe")
    yield from _changed_units(situation)
    yield from _changed_flags(situation)


def _changed_units(situation: ServiceSituation) -> Iterator[Finding]:
    for instance in situation.services_to_upgrade:
        if not instance.service.needs_reload:
            continue
        text = (
            f"{instance.service.unit} changed on disk after systemd loaded it; the changes would not be checked or used"
        )
        yield Finding("UnitChanged", Severity.ERROR, instance.host, text, "systemctl daemon-reload")


def _changed_flags(situation: ServiceSituation) -> Iterator[Finding]:
    for instance in situation.services_to_upgrade:
        running = instance.service.flags.items()
        configured = instance.service.next_flags.items()
        lines = [f"-  --{name}={value}" for name, value in sorted(running - configured)]
        lines += [f"+  --{name}={value}" for name, value in sorted(configured - running)]
        if lines:
            text = f"the flags in {instance.service.unit} differ from the running process; the restart applies them"
            remedy = "check that this is intended: a rollback would keep the new flags"
            yield Finding("FlagsChanged", Severity.WARNING, instance.host, text, remedy, "\n".join(lines))


def binaries(situation: ServiceSituation) -> Iterator[Finding]:
    """Find binaries that cannot be replaced, or that a package or another unit depends on."""
    by_directory: defaultdict[tuple[str, str], list[HostService]] = defaultdict(list)
    for instance in situation.services_to_upgrade:
        host = instance.host
        binary = instance.binary
        path = instance.service.binary_path
        directory = path.rpartition("/")[0]
        by_directory[host, directory].append(instance)
        if binary.readonly:
            remedy = f"copy it to /opt/bin, and use that path in {instance.service.unit}"
            yield Finding("ReadOnly", Severity.FORBIDDEN, host, f"{path} is on a read-only file system", remedy)
        if binary.package:
            text = f"{path} belongs to the package {binary.package}, whose next update would overwrite the new binary"
            remedy = f"copy it to /usr/local/bin, and use that path in {instance.service.unit}; or hold the package"
            yield Finding("Packaged", Severity.ERROR, host, text, remedy)
        if others := [unit for unit in binary.units if unit != instance.service.unit]:
            text = f"{', '.join(others)} also uses {path}, and would get the new version at its next restart"
            remedy = "give that unit its own copy of the binary, or restart it right after the upgrade"
            yield Finding("SharedProgram", Severity.ERROR, host, text, remedy)
    for (host, directory), services in by_directory.items():
        needed = BINARY_GROWTH_FACTOR * sum(instance.binary.size_bytes for instance in services)
        free = services[0].binary.free_bytes
        if free < needed:
            text = f"{directory} has {size(free)} free, but the new binaries need {size(needed)}"
            yield Finding(
                "DiskSpace", Severity.ERROR, host, text, "free up space, for example: journalctl --vacuum-size=200M"
            )


def flags(situation: ServiceSituation) -> Iterator[Finding]:
    """Report the flags that new binaries reject or ignore. Each is reported once, for the first version."""
    reported: set[tuple[str, str, str]] = set()
    for instance, to in situation.switches():
        host = instance.host
        service = instance.service
        settings = situation.flag_checks.get((host, instance.component, to), ())
        unreported = [each for each in settings if _setting_key(instance, each) not in reported]
        reported |= {_setting_key(instance, each) for each in unreported}
        if refused := [each for each in unreported if each.kind != RefusalKind.IGNORED]:
            text = f"{instance.component} {to} would not start: {'; '.join(each.message for each in refused)}"
            remedy = _change_setting_hint(instance)
            yield Finding("FlagsRefused", Severity.ERROR, host, text, remedy, settings_diff(service, refused))
        if ignored := [each for each in unreported if each.kind == RefusalKind.IGNORED]:
            text = (
                f"{instance.component} {to} ignores these removed settings: {', '.join(each.name for each in ignored)}"
            )
            remedy = "see its release notes for their replacements"
            yield Finding("FlagsIgnored", Severity.WARNING, host, text, remedy, settings_diff(service, ignored))


def _change_setting_hint(instance: HostService) -> str:
    hint = "change the setting on the host, then run: systemctl daemon-reload"
    # If a script starts the binary, the check reads the flags of the process, which only change with a restart.
    started_by_script = not instance.service.direct
    return f"{hint} && systemctl restart {instance.service.unit}" if started_by_script else hint


def _setting_key(instance: HostService, setting: RefusedSetting) -> tuple[str, str, str]:
    """Identify a setting across versions. An error that names no setting is identified by its message."""
    return instance.host, instance.component, setting.name or setting.message


# ---- etcd -----------------------------------------------------------------------------------------------------------


def etcd_members(situation: ServiceSituation) -> Iterator[Finding]:
    """Check health and quorum, and that each member's host is known."""
    facts = situation.etcd
    status_command = str(ETCD_STATUS)
    restarts_etcd = any(instance.component == ETCD for instance in situation.services_to_upgrade)
    if not facts.members:
        text = "cannot query any etcd member, so this upgrade can neither check nor back up etcd"
        remedy = f"install etcdctl next to etcd, and list its hosts in services.hosts. See: {HELP_SETTINGS}"
        remedy += f"\n{status_command}"
        yield Finding("EtcdUnknown", Severity.FORBIDDEN if restarts_etcd else Severity.ERROR, CLUSTER, text, remedy)
        return
    for alarm in facts.alarms:
        yield Finding("EtcdAlarm", Severity.FORBIDDEN, CLUSTER, f"etcd has an active {alarm} alarm", status_command)
    for problem in members.find_problems(facts):
        yield Finding(
            "EtcdHealth", Severity.ERROR, CLUSTER, f"etcd: {problem}", f"repair that member first: {status_command}"
        )
    if restarts_etcd:
        yield from _members_without_service(situation)
        yield from _quorum_findings(facts)


def _members_without_service(situation: ServiceSituation) -> Iterator[Finding]:
    facts = situation.etcd
    known = {
        member_of(facts, instance.service)
        for instance in situation.layout.of(ETCD)
        if instance.service.installed_version
    }
    unknown = [member for member in facts.members if member not in known]
    for member in unknown:
        text = f"no service was found for etcd member {member.label} ({', '.join(member.peer_urls)})"
        remedy = f"list its host in services.hosts. See: {HELP_SETTINGS}"
        yield Finding("EtcdMemberUnknown", Severity.ERROR, CLUSTER, f"{text}, so it would not be upgraded", remedy)


def _quorum_findings(facts: members.EtcdFacts) -> Iterator[Finding]:
    """Report if etcd loses its quorum while one member restarts."""
    voters = [member for member in facts.members if not member.learner]
    healthy = {member.id for member in voters if not facts.problem_of(member)}
    problem = members.why_stopping_one_loses_quorum(voters, healthy)
    if not problem:
        return
    if len(healthy) < len(voters):
        yield Finding("EtcdQuorum", Severity.FORBIDDEN, CLUSTER, problem, f"repair all members first: {ETCD_STATUS}")
        return
    # With one member, downtime is unavoidable. Two members look redundant, but either restart loses the quorum.
    severity = Severity.ERROR if len(voters) > 1 else Severity.NOTE
    remedy = "expect a few seconds of API downtime, or use three members to avoid it"
    yield Finding("EtcdQuorum", severity, CLUSTER, problem, remedy)


@dataclass(frozen=True, slots=True)
class _EtcdSwitch:
    instance: HostService
    to: Version
    oldest_member: Version  # the oldest version in the etcd cluster just before this switch


@dataclass(frozen=True, slots=True)
class _EtcdUpgrade:
    switches: Sequence[_EtcdSwitch]
    final_version: Version | None  # of the newest member; None if no version is known


def _simulate_etcd_upgrade(situation: ServiceSituation) -> _EtcdUpgrade:
    """Follow the members' versions through the plan."""
    versions = {each.host: each.service.version for each in situation.layout.of(ETCD) if each.service.version}
    switches = []
    for instance, to in situation.etcd_switches():
        switches.append(_EtcdSwitch(instance, to, oldest_member=min(versions.values())))
        versions[instance.host] = to
    return _EtcdUpgrade(switches, final_version=max(versions.values(), default=None))


def etcd_versions(situation: ServiceSituation) -> Iterator[Finding]:
    """Check the versions that etcd goes through."""
    upgrade = _simulate_etcd_upgrade(situation)
    for switch in upgrade.switches:
        instance, to, oldest = switch.instance, switch.to, switch.oldest_member
        if _skips_a_minor(oldest, to):
            text = f"etcd {to} cannot join members that run {oldest}: they may be at most one minor version apart"
            yield Finding("EtcdSkew", Severity.FORBIDDEN, CLUSTER, text, _ALL_HOSTS)
        if to.major_minor == (3, 6) and instance.service.flags.get("enable-v2") == "true":
            # Source: etcd, "Upgrade etcd from v3.5 to v3.6", "V2 Store".
            text = "etcd serves the v2 API, which 3.6 removed; 3.6 does not start if v2 keys exist"
            remedy = "move its clients to v3, delete the keys, and remove enable-v2. To check: etcdutl check v2store"
            yield Finding("EtcdV2", Severity.ERROR, instance.host, text, remedy)
    final = upgrade.final_version
    newest = max(situation.offered_etcd, default=None)
    if final and newest and _skips_a_minor(final, newest):
        text = f"etcd stays at {final}: upgrading to {newest} would skip a minor version"
        remedy = f"add etcd {final.major}.{final.minor + 1} to --files"
        yield Finding("EtcdStays", Severity.WARNING, CLUSTER, text, remedy)


def _skips_a_minor(old: Version, new: Version) -> bool:
    return new.major_minor > (old.major, old.minor + 1)


def hosts_to_check_for_stale_members(situation: ServiceSituation) -> tuple[str, ...]:
    """Return the hosts of etcd, if the plan takes it to 3.6 from a version that may have a stale member list."""
    for switch in _simulate_etcd_upgrade(situation).switches:
        # From REPAIRS_MEMBER_LIST_SINCE on, etcd repairs the list itself.
        if switch.to.major_minor == (3, 6) and switch.oldest_member < REPAIRS_MEMBER_LIST_SINCE:
            return tuple(each.host for each in situation.layout.of(ETCD))
    return ()


def etcd_membership(situation: ServiceSituation) -> Iterator[Finding]:
    """Check that etcd 3.6 would start with the current members."""
    if not hosts_to_check_for_stale_members(situation):
        return
    instance = situation.layout.of(ETCD)[0]
    endpoints = ",".join(instance.service.urls("advertise-client-urls")) or "localhost:2379"
    commands = stale_members.RepairCommands(
        etcdctl=f"on {instance.host}: {etcdctl_with_tls(instance.service.flags.get)} --endpoints={endpoints}",
        patch_upgrade="add etcd 3.5.26 or later to --files; it is installed before 3.6",
    )
    yield from stale_members.findings(situation.etcd, situation.membership, commands)


# ---- Kubernetes -----------------------------------------------------------------------------------------------------


def unreachable_hosts(situation: ServiceSituation) -> Iterator[Finding]:
    """Find hosts that cannot be checked."""
    layout = situation.layout
    workers = {node.name for node in situation.nodes if not node.control_plane}
    for name, (why, remedy) in sorted(situation.discovered.unreached.items()):
        is_skipped_worker = name in workers and name not in layout.selected
        if is_skipped_worker:
            severity = Severity.WARNING
        elif name in layout.nodes:
            severity = Severity.FORBIDDEN
        else:  # users may accept this: it could be a load balancer, or an etcd that someone else operates
            severity = Severity.ERROR
        yield Finding("HostUnknown", severity, name, f"cannot check this host: {why}", remedy)


def foreign_hosts(situation: ServiceSituation) -> Iterator[Finding]:
    """Find hosts that may belong to another cluster."""
    for name, host in situation.discovered.hosts.items():
        both_cas_known = bool(situation.ca_hash and host.ca_sha256)
        if not host.is_node and both_cas_known and host.ca_sha256 != situation.ca_hash:
            text = "its API server trusts a different CA than your kubeconfig; the host may belong to another cluster"
            remedy = "check which machine has that address. This is harmless if client certificates have their own CA"
            yield Finding("OtherAuthority", Severity.ERROR, name, text, remedy)


def missing_services(situation: ServiceSituation) -> Iterator[Finding]:
    """Find components that are not systemd services, and so are not upgraded."""
    discovered = situation.discovered
    layout = situation.layout
    for name, host in discovered.hosts.items():
        for component in sorted(host.static_pods - {ETCD}):
            text = f"{component} is a static pod in a cluster of systemd services, so it is not upgraded"
            severity = Severity.FORBIDDEN if component == API_SERVER else Severity.ERROR
            yield Finding("NoService", severity, name, text, "change the image in its manifest after each upgrade")
        if host.is_node and name in layout.selected and not host.of(KUBELET):
            remedy = f"list its unit in services.units. See: {HELP_SETTINGS}"
            yield Finding("NoService", Severity.ERROR, name, "no kubelet service was found", remedy)
    missing_managers = [component for component in MANAGERS if not discovered.hosts_of(component)]
    for component in missing_managers:
        text = f"no {component} service was found, so it is not upgraded"
        yield Finding(
            "NoService", Severity.ERROR, CLUSTER, text, f"configure its host or its unit. See: {HELP_SETTINGS}"
        )
    if not layout.of(PROXY):
        text = "kube-proxy is not a systemd service; like other addons, it is not upgraded"
        set_image = suggest.kubectl("set image ds/kube-proxy kube-proxy=IMAGE -n kube-system")
        remedy = f"if it is a DaemonSet, run afterwards: {set_image}"
        yield Finding("ProxyStays", Severity.NOTE, CLUSTER, text, remedy)


def servers(situation: ServiceSituation) -> Iterator[Finding]:
    """Check each API server."""
    api_servers = situation.layout.of(API_SERVER)
    for instance in api_servers:
        if instance.service.is_running and (problem := situation.api_problems.get(instance.host)):
            text = f"the API server is not healthy: {problem}"
            remedy = f"journalctl -u {instance.service.unit} -n 50"
            yield Finding("ApiServer", Severity.FORBIDDEN, instance.host, text, remedy)
        elif not instance.service.is_running:
            text = (
                f"{instance.service.unit} is {instance.service.state}, but the health checks wait for every API server"
            )
            remedy = f"start it, or disable it if it should stay off: systemctl disable {instance.service.unit}"
            yield Finding("ApiServer", Severity.FORBIDDEN, instance.host, text, remedy)
    if len(api_servers) == 1 and api_servers[0] in situation.services_to_upgrade:
        text = "this is the only API server, so its restart causes API downtime; workloads keep running"
        yield Finding("SingleControlPlane", Severity.NOTE, api_servers[0].host, text, "notify the users of the API")


@dataclass(frozen=True, slots=True)
class _SkewStage:
    """The versions at one point of the upgrade, and how to report a violation there."""

    versions: Mapping[tuple[str, str], Version | None]  # by host and component
    prefix: str
    check: str = "SkewOnTheWay"
    severity: Severity = Severity.FORBIDDEN
    remedy: str = _ALL_HOSTS


def skew(situation: ServiceSituation) -> Iterator[Finding]:
    """Apply the version skew policy before, during and after the upgrade. Report each component only once."""
    reported: set[tuple[str, str]] = set()
    for stage in _skew_stages(situation):
        components = (Component(name, host, version) for (host, name), version in stage.versions.items() if version)
        for violation in violations(components):
            key = (violation.part.node, violation.part.name)
            if key not in reported:
                reported.add(key)
                text = f"{stage.prefix}{violation}"
                yield Finding(stage.check, stage.severity, violation.part.node, text, f"{POLICY}; {stage.remedy}")


def _skew_stages(situation: ServiceSituation) -> Iterator[_SkewStage]:
    versions = {(node.name, KUBELET): parse(node.kubelet_version) for node in situation.nodes}
    versions |= {
        (instance.host, instance.component): instance.service.version
        for instance in situation.layout.services
        if instance.component != ETCD
    }
    remedy = "change that version, unless this upgrade resolves the skew"
    yield _SkewStage(dict(versions), prefix="", check="Skew", severity=Severity.ERROR, remedy=remedy)
    for instance, to in situation.switches():
        if instance.component == ETCD:
            continue
        versions[instance.host, instance.component] = to
        # Workers get no stage of their own: they do not affect the skew of other nodes, and there may be thousands.
        if instance.component == API_SERVER or instance.host in situation.layout.control_planes:
            yield _SkewStage(dict(versions), prefix=f"with {instance.component} on {instance.host} at {to}: ")
    yield _SkewStage(versions, prefix="after the upgrade: ")


#: The checks for clusters where only etcd is a service, and for those where every component is.
ETCD_CHECKS = (units, binaries, flags, etcd_members, etcd_versions, etcd_membership)
CHECKS = (*ETCD_CHECKS, unreachable_hosts, foreign_hosts, missing_services, servers, skew)
