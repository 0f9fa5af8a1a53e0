"""Preflight checks for systemd services: units, binaries, flags, etcd and version skew. Pure."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from typing import TYPE_CHECKING

from orchestrator import suggest
from orchestrator.cluster.facts.services import API_SERVER, ETCD, KUBELET, PROXY, ClusterServices
from orchestrator.commands.upgrade.preflight import stale_members
from orchestrator.commands.upgrade.preflight.cluster import etcdctl_with_tls
from orchestrator.commands.upgrade.preflight.facts import MembershipSurvey
from orchestrator.commands.upgrade.services.facts import HostService, RefusedSetting, member_of, settings_diff
from orchestrator.commands.upgrade.services.plan import MANAGERS, ServiceLayout
from orchestrator.commands.upgrade.services.steps import SwitchService
from orchestrator.kube.versions import POLICY, Component, Version, parse, violations
from orchestrator.maintenance.etcd import members
from orchestrator.maintenance.etcd.members import SELF_REPAIRING
from orchestrator.maintenance.findings import CLUSTER, Finding, Severity
from orchestrator.text import size

if TYPE_CHECKING:
    from orchestrator.engine.plan import Plan
    from orchestrator.kube.model import Node

SETTINGS = suggest.orchestrator("help settings")
ETCD_STATUS = suggest.orchestrator("etcd status")
_ALL_HOSTS = "upgrade all hosts instead of a selection"
#: A new binary may be larger than the current one.
GROWTH = 1.5


@dataclass(frozen=True, slots=True)
class ServiceSituation:
    """The services before an upgrade, and what the plan does to them."""

    found: ClusterServices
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
        """Yield each switch of the plan, in its order."""
        placed = {(each.host, each.component): each for each in self.layout.services}
        for step in self.plan.steps_of(SwitchService.Params):
            yield placed[step.node, step.params.component], parse(step.params.version) or Version(0, 0, 0)

    @property
    def touched(self) -> list[HostService]:
        """The services that the plan switches."""
        return list({(placed.host, placed.component): placed for placed, _ in self.switches()}.values())


# ---- units and binaries ---------------------------------------------------------------------------------------------


def units(situation: ServiceSituation) -> Iterator[Finding]:
    """Find units that are not running, whose files have changed, or whose binary is not recognized."""
    for placed in situation.layout.services:
        host, service = placed.host, placed.service
        if host not in situation.layout.selected:
            continue
        if service.installed is None:
            text = f"{service.unit} starts {service.program}, which is not a {service.component} binary"
            text += ", so it cannot be upgraded"
            remedy = (
                f"upgrade it manually, and set services.units to [{host}/{service.component}=none]. See: {SETTINGS}"
            )
            severity = Severity.WARNING if service.component == ETCD else Severity.FORBIDDEN
            yield Finding("ProgramUnknown", severity, host, text, remedy)
        elif not service.runs:
            text = f"{service.unit} is {service.state}; the upgrade would start it"
            yield Finding("ServiceDown", Severity.ERROR, host, text, f"journalctl -u {service.unit} -n 50")
        elif service.running != service.installed:
            text = f"{service.component} {service.running} is running, but {service.installed} is installed"
            text += f", so a rollback to {service.running} is not possible"
            yield Finding("NotRestarted", Severity.WARNING, host, text, f"keep a copy of /proc/{service.pid}/exe")
    for placed in (placed for placed in situation.touched if placed.service.needs_reload):
        text = (
            f"{placed.service.unit} changed on disk after systemd loaded it; the changes would not be checked or used"
        )
        yield Finding("UnitChanged", Severity.ERROR, placed.host, text, "systemctl daemon-reload")
    for placed in situation.touched:
        running, configured = placed.service.flags.items(), placed.service.next_flags.items()
        lines = [f"-  --{name}={value}" for name, value in sorted(running - configured)]
        lines += [f"+  --{name}={value}" for name, value in sorted(configured - running)]
        if lines:
            text = f"the flags in {placed.service.unit} differ from the running process; the restart applies them"
            remedy = "check that this is intended: a rollback would keep the new flags"
            yield Finding("FlagsChanged", Severity.WARNING, placed.host, text, remedy, "\n".join(lines))


def binaries(situation: ServiceSituation) -> Iterator[Finding]:
    """Find binaries that cannot be replaced, or that a package or another unit depends on."""
    needs: defaultdict[tuple[str, str], list[HostService]] = defaultdict(list)
    for placed in situation.touched:
        host, program, path = placed.host, placed.program, placed.service.program
        directory = path.rpartition("/")[0]
        needs[host, directory].append(placed)
        if program.readonly:
            remedy = f"copy it to /opt/bin, and use that path in {placed.service.unit}"
            yield Finding("ReadOnly", Severity.FORBIDDEN, host, f"{path} is on a read-only file system", remedy)
        if program.package:
            text = f"{path} belongs to the package {program.package}, whose next update would overwrite the new binary"
            remedy = f"copy it to /usr/local/bin, and use that path in {placed.service.unit}; or hold the package"
            yield Finding("Packaged", Severity.ERROR, host, text, remedy)
        if others := [unit for unit in program.units if unit != placed.service.unit]:
            text = f"{', '.join(others)} also uses {path}, and would get the new version at its next restart"
            remedy = "give that unit its own copy of the binary, or restart it right after the upgrade"
            yield Finding("SharedProgram", Severity.ERROR, host, text, remedy)
    for (host, directory), services in needs.items():
        needed, free = GROWTH * sum(placed.program.size_bytes for placed in services), services[0].program.free_bytes
        if free < needed:
            text = f"{directory} has {size(free)} free, but the new binaries need {size(needed)}"
            yield Finding(
                "DiskSpace", Severity.ERROR, host, text, "free up space, for example: journalctl --vacuum-size=200M"
            )


def flags(situation: ServiceSituation) -> Iterator[Finding]:
    """Report the flags that new binaries reject or ignore. Each is reported once, for the first version."""
    reported: set[tuple[str, str, str]] = set()
    for placed, to in situation.switches():
        host, service = placed.host, placed.service
        said = situation.flag_checks.get((host, placed.component, to), ())
        new = [each for each in said if (host, placed.component, each.name or each.said) not in reported]
        reported |= {(host, placed.component, each.name or each.said) for each in new}
        remedy = "change the setting on the host, then run: systemctl daemon-reload"
        if not service.direct:
            remedy += f" && systemctl restart {service.unit}"
        if refused := [each for each in new if each.kind != "ignored"]:
            text = f"{placed.component} {to} would not start: {'; '.join(each.said for each in refused)}"
            yield Finding("FlagsRefused", Severity.ERROR, host, text, remedy, settings_diff(service, refused))
        if ignored := [each for each in new if each.kind == "ignored"]:
            text = f"{placed.component} {to} ignores these removed settings: {', '.join(each.name for each in ignored)}"
            remedy = "see its release notes for their replacements"
            yield Finding("FlagsIgnored", Severity.WARNING, host, text, remedy, settings_diff(service, ignored))


# ---- etcd -----------------------------------------------------------------------------------------------------------


def etcd_members(situation: ServiceSituation) -> Iterator[Finding]:
    """Check health and quorum, and that each member's host is known."""
    facts, status = situation.etcd, str(ETCD_STATUS)
    restarts = any(placed.component == ETCD for placed in situation.touched)
    if not facts.members:
        text = "cannot query any etcd member, so this upgrade can neither check nor back up etcd"
        remedy = f"install etcdctl next to etcd, and list its hosts in services.hosts. See: {SETTINGS}\n{status}"
        yield Finding("EtcdUnknown", Severity.FORBIDDEN if restarts else Severity.ERROR, CLUSTER, text, remedy)
        return
    for alarm in facts.alarms:
        yield Finding("EtcdAlarm", Severity.FORBIDDEN, CLUSTER, f"etcd has an active {alarm} alarm", status)
    for trouble in members.find_problems(facts):
        yield Finding("EtcdHealth", Severity.ERROR, CLUSTER, f"etcd: {trouble}", f"repair that member first: {status}")
    if not restarts:
        return
    known = {member_of(facts, placed.service) for placed in situation.layout.of(ETCD) if placed.service.installed}
    for member in (member for member in facts.members if member not in known):
        text = f"no service was found for etcd member {member.label} ({', '.join(member.peer_urls)})"
        remedy = f"list its host in services.hosts. See: {SETTINGS}"
        yield Finding("EtcdMemberUnknown", Severity.ERROR, CLUSTER, f"{text}, so it would not be upgraded", remedy)
    voters = [member for member in facts.members if not member.learner]
    healthy = {member.id for member in voters if not facts.health_of(member)}
    if problem := members.may_stop_one(voters, healthy):
        if len(healthy) < len(voters):
            yield Finding("EtcdQuorum", Severity.FORBIDDEN, CLUSTER, problem, f"repair all members first: {status}")
        else:
            remedy = "expect a few seconds of API downtime, or use three members to avoid it"
            yield Finding("EtcdQuorum", Severity.ERROR if len(voters) > 1 else Severity.NOTE, CLUSTER, problem, remedy)


def etcd_versions(situation: ServiceSituation) -> Iterator[Finding]:
    """Check the versions that etcd goes through."""
    at = {placed.host: placed.service.version for placed in situation.layout.of(ETCD) if placed.service.version}
    for placed, to in (switch for switch in situation.switches() if switch[0].component == ETCD):
        oldest = min(at.values())
        if oldest.line < (to.major, to.minor - 1):
            text = f"etcd {to} cannot join members that run {oldest}: they may be at most one minor version apart"
            yield Finding("EtcdSkew", Severity.FORBIDDEN, CLUSTER, text, _ALL_HOSTS)
        if to.line == (3, 6) and placed.service.flags.get("enable-v2") == "true":
            # Source: etcd, "Upgrade etcd from v3.5 to v3.6", "V2 Store".
            text = "etcd serves the v2 API, which 3.6 removed; 3.6 does not start if v2 keys exist"
            remedy = "move its clients to v3, delete the keys, and remove enable-v2. To check: etcdutl check v2store"
            yield Finding("EtcdV2", Severity.ERROR, placed.host, text, remedy)
        at[placed.host] = to
    reached, newest = max(at.values(), default=None), max(situation.offered_etcd, default=None)
    if reached and newest and newest.line > (reached.major, reached.minor + 1):
        text = f"etcd stays at {reached}: upgrading to {newest} would skip a minor version"
        remedy = f"add etcd {reached.major}.{reached.minor + 1} to --files"
        yield Finding("EtcdStays", Severity.WARNING, CLUSTER, text, remedy)


def hosts_to_check_for_stale_members(situation: ServiceSituation) -> tuple[str, ...]:
    """Return the hosts of etcd, if the plan takes it to 3.6 from a version that may have a stale member list."""
    services = situation.layout.of(ETCD)
    versions = {placed.host: placed.service.version for placed in services if placed.service.version}
    for placed, to in (switch for switch in situation.switches() if switch[0].component == ETCD):
        if to.line == (3, 6) and min(versions.values()) < SELF_REPAIRING:
            return tuple(each.host for each in services)
        versions[placed.host] = to
    return ()


def etcd_membership(situation: ServiceSituation) -> Iterator[Finding]:
    """Check that etcd 3.6 would start with the current members."""
    if not hosts_to_check_for_stale_members(situation):
        return
    placed = situation.layout.of(ETCD)[0]
    endpoints = ",".join(placed.service.urls("advertise-client-urls")) or "localhost:2379"
    commands = stale_members.RepairCommands(
        etcdctl=f"on {placed.host}: {etcdctl_with_tls(placed.service.flags.get)} --endpoints={endpoints}",
        patch_upgrade="add etcd 3.5.26 or later to --files; it is installed before 3.6",
    )
    yield from stale_members.findings(situation.etcd, situation.membership, commands)


# ---- Kubernetes -----------------------------------------------------------------------------------------------------


def hosts(situation: ServiceSituation) -> Iterator[Finding]:
    """Find hosts that are unreachable or may belong to another cluster, and components that are not services."""
    found, layout = situation.found, situation.layout
    workers = {node.name for node in situation.nodes if not node.control_plane}
    for name, (why, remedy) in sorted(found.unreached.items()):
        # A host that is not a node may be a load balancer, or an etcd that someone else operates.
        severity = Severity.FORBIDDEN if name in layout.nodes else Severity.ERROR
        if name in workers and name not in layout.selected:
            severity = Severity.WARNING
        yield Finding("HostUnknown", severity, name, f"cannot check this host: {why}", remedy)
    for name, host in found.hosts.items():
        if not host.node and situation.ca_hash and host.ca_sha256 not in ("", situation.ca_hash):
            text = "its API server trusts a different CA than your kubeconfig; the host may belong to another cluster"
            remedy = "check which machine has that address. This is harmless if client certificates have their own CA"
            yield Finding("OtherAuthority", Severity.ERROR, name, text, remedy)
        for component in sorted(host.static_pods - {ETCD}):
            text = f"{component} is a static pod in a cluster of systemd services, so it is not upgraded"
            severity = Severity.FORBIDDEN if component == API_SERVER else Severity.ERROR
            yield Finding("NoService", severity, name, text, "change the image in its manifest after each upgrade")
        if host.node and name in layout.selected and not host.of(KUBELET):
            remedy = f"list its unit in services.units. See: {SETTINGS}"
            yield Finding("NoService", Severity.ERROR, name, "no kubelet service was found", remedy)
    for component in (component for component in MANAGERS if not found.hosts_of(component)):
        text = f"no {component} service was found, so it is not upgraded"
        yield Finding("NoService", Severity.ERROR, CLUSTER, text, f"configure its host or its unit. See: {SETTINGS}")
    if not layout.of(PROXY):
        text = "kube-proxy is not a systemd service; like other addons, it is not upgraded"
        set_image = suggest.kubectl("set image ds/kube-proxy kube-proxy=IMAGE -n kube-system")
        remedy = f"if it is a DaemonSet, run afterwards: {set_image}"
        yield Finding("ProxyStays", Severity.NOTE, CLUSTER, text, remedy)


def servers(situation: ServiceSituation) -> Iterator[Finding]:
    """Check each API server."""
    everywhere = situation.layout.of(API_SERVER)
    for placed in everywhere:
        if placed.service.runs and (problem := situation.api_problems.get(placed.host)):
            text, remedy = f"the API server is not healthy: {problem}", f"journalctl -u {placed.service.unit} -n 50"
            yield Finding("ApiServer", Severity.FORBIDDEN, placed.host, text, remedy)
        elif not placed.service.runs:
            text = f"{placed.service.unit} is {placed.service.state}, but the health checks wait for every API server"
            remedy = f"start it, or disable it if it should stay off: systemctl disable {placed.service.unit}"
            yield Finding("ApiServer", Severity.FORBIDDEN, placed.host, text, remedy)
    if len(everywhere) == 1 and everywhere[0] in situation.touched:
        text = "this is the only API server, so its restart causes API downtime; workloads keep running"
        yield Finding("SingleControlPlane", Severity.NOTE, everywhere[0].host, text, "notify the users of the API")


def skew(situation: ServiceSituation) -> Iterator[Finding]:
    """Apply the version skew policy to the cluster as it is, and after each switch of the plan."""
    parts = {(node.name, KUBELET): parse(node.kubelet_version) for node in situation.nodes}
    parts |= {(p.host, p.component): p.service.version for p in situation.layout.services if p.component != ETCD}
    reported: set[tuple[str, str]] = set()

    def found(check: str, severity: Severity, when: str, remedy: str) -> Iterator[Finding]:
        for violation in violations(Component(name, host, v) for (host, name), v in parts.items() if v):
            if (key := (violation.part.node, violation.part.component)) not in reported:
                reported.add(key)
                yield Finding(check, severity, violation.part.node, f"{when}{violation}", f"{POLICY}; {remedy}")

    yield from found("Skew", Severity.ERROR, "", "change that version, unless this upgrade resolves the skew")
    for placed, to in (switch for switch in situation.switches() if switch[0].component != ETCD):
        parts[placed.host, placed.component] = to
        # A worker's services do not affect the rules for other nodes, and there may be thousands of workers.
        if placed.component == API_SERVER or placed.host in situation.layout.control_planes:
            when = f"with {placed.component} on {placed.host} at {to}: "
            yield from found("SkewOnTheWay", Severity.FORBIDDEN, when, _ALL_HOSTS)
    yield from found("SkewOnTheWay", Severity.FORBIDDEN, "after the upgrade: ", _ALL_HOSTS)


#: The checks for clusters where only etcd is a service, and for those where every component is.
OF_ETCD = (units, binaries, flags, etcd_members, etcd_versions, etcd_membership)
CHECKS = (*OF_ETCD, hosts, servers, skew)
