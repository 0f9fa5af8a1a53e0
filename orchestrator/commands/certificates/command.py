"""What the plans of `certificates renew` and `certificates replace-ca` share.

Both start from a `Survey`, the certificates of every host. They choose one control plane node as the `source` of the
CAs, and then the order in which nodes restart: the `NodeRollout`. On the way, they collect `PlanNotes` for the user.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace

from orchestrator.cluster.connection import Connection
from orchestrator.cluster.facts import queries as host_queries
from orchestrator.commands.certificates import hints, preflight
from orchestrator.commands.certificates import plan as planner
from orchestrator.commands.certificates.configuration import CertificateSettings, missing_names, parse_settings
from orchestrator.commands.certificates.downtime import describe_downtime
from orchestrator.commands.certificates.facts import ADMIN_CONF, HostCertificates, PemCertificate
from orchestrator.commands.certificates.host_api import read_through
from orchestrator.commands.certificates.hosts import Survey
from orchestrator.commands.certificates.issuing import BACKDATE_S
from orchestrator.commands.certificates.own_kubeconfig import OwnKubeconfig, read_context
from orchestrator.commands.certificates.steps import UpdateKubeconfig, api_server_responds
from orchestrator.engine import runs
from orchestrator.engine.parallel import run_all
from orchestrator.engine.plan import Plan
from orchestrator.errors import ApiError, FactUnreadable, Refused
from orchestrator.kube.rancher import K3S, RKE2
from orchestrator.maintenance.etcd.checks import ETCD_ALARM
from orchestrator.maintenance.etcd.members import NOSPACE, EtcdFacts
from orchestrator.maintenance.etcd.quorum import leader_member_names
from orchestrator.maintenance.kubeadm.api_address.survey import find_address
from orchestrator.maintenance.preflight import CLUSTER, Check, Finding, Severity, unaccepted
from orchestrator.messages import suggest
from orchestrator.messages.text import names
from orchestrator.output.text import short_duration

#: A host's clock may differ by this much, which the backdating of new certificates safely covers.
MAX_CLOCK_SKEW_S = BACKDATE_S / 2
WRONG_CLOCK = Check(
    "WrongClock",
    Severity.FORBIDDEN,
    "a host's clock differs from this machine's by more than 150s, so new certificates may not be valid there",
)


@dataclass(frozen=True, slots=True)
class PreparedRun:
    """A plan, and what the user reads before confirming it."""

    plan: Plan
    summary: tuple[str, ...]
    warnings: tuple[str, ...]
    not_restarted: Mapping[str, str] = field(default_factory=dict)  # workloads and pods, each with the reason


@dataclass(frozen=True, slots=True, kw_only=True)
class Options:
    """The flags of `renew` and `replace-ca`."""

    detour: bool = True  # redirect the clients of a restarting API server to another one, with iptables
    kubeconfig: bool = True  # update the user's own kubeconfig
    accept: tuple[str, ...] = ()  # the safety checks to override


@dataclass(slots=True)
class PlanNotes:
    """What the user reads about a plan."""

    summary: list[str] = field(default_factory=list)
    warnings: list[str] = field(default_factory=list)


def choose_source(survey: Survey) -> HostCertificates:
    """Return the node whose CAs a run uses: the furthest along in a replacement, or else the one with most CA keys."""
    _refuse_without_kubeadm(survey)
    return max(survey.control_planes, key=lambda host: (len(host.replacement.phase_starts), len(host.cas_with_key)))


def _refuse_without_kubeadm(survey: Survey) -> None:
    """Raise unless the survey has reached a control plane node that kubeadm has set up."""
    for distribution in (K3S, RKE2):
        if any(host.rancher_distribution == distribution.program for host in survey.hosts.values()):
            raise Refused(
                f"{distribution.name} manages its own certificates",
                remedy=f"{distribution.renewal}\nnew CAs: {distribution.program} certificate rotate-ca",
            )
    if not survey.control_planes:
        refuse_unreached(survey, [name for name in survey.unreached if survey.nodes[name].control_plane])
        api_has_listed_nodes = survey.has_all_nodes
        found_api_server = api_has_listed_nodes or any("kube-apiserver" in file.used_by for file in survey.files)
        if not found_api_server:
            raise Refused(
                f"no API server on {names(list(survey.hosts))}", remedy="pass a control plane node with --via HOST"
            )
        raise Refused(
            "no host has a kubeadm control plane, so the issuer of the certificates is unknown",
            remedy=f"use the tool that issued them; to list them: {suggest.orchestrator('certificates -o wide')}",
        )


def refuse_unreached(survey: Survey, unreached_names: Sequence[str]) -> None:
    """Raise the error of the first of these unreached hosts, if there are any."""
    if unreached_names:
        err = survey.unreached[unreached_names[0]]
        err.remedy += f"\nor continue without {names(unreached_names)}"
        err.with_flags = tuple(f"--skip-node {name}" for name in unreached_names)
        for other in unreached_names[1:]:
            err.add_note(str(survey.unreached[other]))
        raise err


def describe_skipped(survey: Survey) -> Iterator[str]:
    """Yield warnings about the hosts and files that a run does not change."""
    for name, err in survey.unreached.items():
        yield f"skipping {name}: {err}\n  to renew it later: {hints.renew(name)}"
    if survey.skipped:
        yield f"skipping {names(sorted(survey.skipped))} (--skip-node)"
    for host in survey.hosts.values():
        if host.damaged:
            yield f"{host.node}: no valid certificate in {names(host.damaged)}"


def plan_rollout(
    app: Connection,
    survey: Survey,
    source: HostCertificates,
    kind: str,
    options: Options,
    notes: PlanNotes,
    *,
    restarts_servers: bool,
) -> tuple[planner.NodeRollout, list[Finding]]:
    """Return the order of the restarts, and the etcd alarm that blocks them, if any. Note the API downtime."""
    control_planes = {host.node: host for host in survey.control_planes}
    with_valid_certificates = [
        node for node, host in control_planes.items() if not host.has_invalid_server_certificate()
    ]
    serving = _serving_nodes(app, with_valid_certificates)
    api_is_down = not serving
    now = app.clock.wall()

    etcd = preflight.read_etcd(app.reader, _etcd_query_order(with_valid_certificates, serving))
    alarms = list(_check_alarms(etcd))
    # Never delay the repair of invalid certificates, because `etcd disarm` may need them too.
    blocking = [] if _uses_invalid_certificates(survey, now) else list(unaccepted(alarms, options.accept))
    notes.warnings += [f"{alarm.text}\n{alarm.remedy}" for alarm in alarms if alarm not in blocking]
    leader = _etcd_leader_node(control_planes, serving, leader_member_names(etcd))

    restart_order = _restart_order(control_planes, serving, leader)
    workers = [node for node, host in survey.hosts.items() if node not in control_planes and host.kubelet_name]
    rollout = planner.NodeRollout(
        name=runs.plan_name(kind, now),
        source=source.node,
        control_planes={node: control_planes[node].api_server for node in restart_order},
        workers=tuple(sorted(workers)),
        lock_node=min(control_planes),  # the first reachable one by name keeps the run lock on its disk
        leader=leader,
        api_is_down=api_is_down,
        detour=options.detour,
        service=source.service_address,
        unready=_unready_for_other_reasons(survey, now),
    )
    if not restarts_servers:
        return rollout, blocking

    if not api_is_down and len(control_planes) > 1:
        rollout = replace(rollout, api_address=find_address(app.reader, control_planes, app.session.server))
    notes.summary += describe_downtime(rollout, stacked_etcd="etcd" in source.static_pod_flags)
    return rollout, blocking


def _serving_nodes(app: Connection, nodes: Sequence[str]) -> list[str]:
    """Return the nodes whose API server responds."""
    responds = run_all(nodes, lambda node: api_server_responds(app.reader, node))
    return [node for node in nodes if responds[node]]


def _etcd_query_order(with_valid_certificates: Sequence[str], serving: Collection[str]) -> list[str]:
    """Return the nodes on which to read etcd's status, those with a working API server first.

    On a node with invalid certificates, each call of etcdctl would only wait for its timeout.
    """
    return sorted(with_valid_certificates, key=lambda node: node not in serving)


def _etcd_leader_node(control_planes: Collection[str], serving: Sequence[str], leader_names: Collection[str]) -> str:
    """Return the node that restarts last because it has the etcd leader, or ""."""
    if len(control_planes) <= 1:  # there is no order to choose
        return ""
    return next((node for node in serving if node in leader_names), "")


def _check_alarms(etcd: EtcdFacts) -> Iterator[Finding]:
    # Source: etcd, "Maintenance", "Space quota": the cluster then only accepts reads and deletes. Leases are writes.
    if any(alarm.startswith(NOSPACE) for alarm in etcd.alarms):
        yield ETCD_ALARM.finding(
            CLUSTER,
            f"etcd has the {NOSPACE} alarm, so it rejects the heartbeats that the run waits for",
            f"to clear the alarm: {suggest.orchestrator('etcd disarm')}",
            severity=Severity.ERROR,
        )


def _uses_invalid_certificates(survey: Survey, now: float) -> bool:
    files_in_use = [file for file in survey.files if file.used_by and not file.is_kubelet_generated]
    return not all(file.is_valid(now) for file in files_in_use)


def _restart_order(control_planes: Collection[str], serving: Collection[str], etcd_leader: str) -> list[str]:
    """Put the nodes whose API server is already down first, and the etcd leader last."""
    return sorted(control_planes, key=lambda node: (node in serving, node == etcd_leader))


def _unready_for_other_reasons(survey: Survey, now: float) -> frozenset[str]:
    """Return the nodes that are not Ready although their certificates are valid. A run does not wait for them."""
    if not survey.has_all_nodes:
        return frozenset()
    unready = {name for name, node in survey.nodes.items() if not node.ready}
    for name, host in survey.hosts.items():
        # A node is Ready even if the kubelet's self-signed server certificate has expired.
        needed = [file for file in host.leaves if file.used_by and not file.is_kubelet_generated]
        if not all(file.is_valid(now) for file in needed):
            unready.discard(name)
    return frozenset(unready)


def can_ask_api(app: Connection, host: HostCertificates) -> bool:
    """Return whether a control plane node has a working API server, and an admin.conf that is still valid."""
    admin = host.file(ADMIN_CONF)
    if host.has_invalid_server_certificate() or (admin and not admin.is_valid(host.clock)):
        return False
    return api_server_responds(app.reader, host.node)


def read_settings(app: Connection, survey: Survey, notes: PlanNotes) -> CertificateSettings:
    """Read kubeadm's ClusterConfiguration. If that fails, warn and return the defaults."""
    why = "the API is not available"
    if working := next((host for host in survey.control_planes if can_ask_api(app, host)), None):
        try:
            return parse_settings(read_through(app, working.node).kubeadm_configuration())
        except (ApiError, FactUnreadable) as err:
            why = str(err)
    notes.warnings.append(
        f"the certSANs, validity period and key algorithm in kubeadm-config are not applied: {why}\n"
        f"if you have set any, renew again once it can be read: {hints.renew()}"
    )
    return CertificateSettings()


def with_settings(
    rollout: planner.NodeRollout,
    settings: CertificateSettings,
    survey: Survey,
    issued: Mapping[str, Collection[str]],
    notes: PlanNotes,
) -> planner.NodeRollout:
    """Apply kubeadm's settings. `issued` has the paths of the certificates that the run issues on each node."""
    policy = settings.policy
    if policy.validity_s:
        notes.summary.append(
            f"New certificates are valid for {short_duration(policy.validity_s)} (certificateValidityPeriod)"
        )
    if policy.algorithm:
        notes.summary.append(f"New keys use {policy.algorithm} (encryptionAlgorithm)")
    if settings.invalid_names:
        notes.warnings.append(f"ignoring invalid SANs in kubeadm-config: {names(settings.invalid_names)}")
    added = {}
    for node, paths in issued.items():
        host = survey.hosts[node]
        added[node] = {path: new for path, new in missing_names(host, settings).items() if path in paths}
        notes.summary += [
            f"Add to {host.short_path(path)} on {node}: {', '.join(new)}" for path, new in added[node].items()
        ]
    return replace(rollout, policy=policy, added_names=added)


def check_clocks(app: Connection, survey: Survey) -> Iterator[Finding]:
    """Report clocks that differ. Certificates get this machine's time, so a host that is behind would reject them."""

    def is_skewed(node: str) -> bool:
        earliest = app.clock.wall() - MAX_CLOCK_SKEW_S
        host_time = float(app.reader.ask(node, host_queries.CLOCK).split()[-1])
        latest = app.clock.wall() + MAX_CLOCK_SKEW_S
        return host_time <= earliest or host_time >= latest

    # The survey's clock readings may be old by now, so those that look wrong are read again.
    suspects = [node for node, host in survey.hosts.items() if abs(host.clock - app.clock.wall()) > MAX_CLOCK_SKEW_S]
    for node, skewed in run_all(suspects, is_skewed).items():
        if skewed:
            yield WRONG_CLOCK.finding(
                node,
                f"the clock differs from this machine's by more than {MAX_CLOCK_SKEW_S:g}s",
                "correct the wrong clock (timedatectl); it may be the only reason why certificates seem invalid",
            )


def read_own_kubeconfig(app: Connection) -> OwnKubeconfig:
    """Read the user's kubeconfig context."""
    choice = app.session.choice
    return read_context([str(path) for path in choice.files], choice.context)


def kubeconfig_params(app: Connection, client: PemCertificate | None) -> UpdateKubeconfig.Params:
    """Return the step that updates the user's context, and replaces this client certificate if there is one."""
    choice = app.session.choice
    files = tuple(str(path.absolute()) for path in choice.files)
    return UpdateKubeconfig.Params(
        files=files, context=choice.context, fingerprint=client.fingerprint if client else ""
    )
