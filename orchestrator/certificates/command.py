"""Refuse what is impossible, and build the plans of `certificates renew` and `certificates replace-ca`."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace

from orchestrator.certificates import clients, preflight
from orchestrator.certificates import plan as planner
from orchestrator.certificates.cluster_steps import RestartPodsParams
from orchestrator.certificates.configuration import YEAR_S, CertificateSettings, missing_names, parse_settings
from orchestrator.certificates.facts import (
    ADMIN_CONF,
    Authority,
    CertificateFile,
    HostCertificates,
    PemCertificate,
    Phase,
    is_due,
    renewal_of,
    replacement_changes,
)
from orchestrator.certificates.host_api import read_through
from orchestrator.certificates.hosts import Survey
from orchestrator.certificates.issuing import BACKDATE_S
from orchestrator.certificates.own_kubeconfig import ADMIN, SUPER_ADMIN, OwnKubeconfig, read_own
from orchestrator.certificates.replaceable import default_authorities, refuse_unreplaceable
from orchestrator.certificates.steps import Renewal, UpdateKubeconfigParams, serves
from orchestrator.cluster.connection import Connection
from orchestrator.cluster.facts import queries as host_queries
from orchestrator.engine import runs
from orchestrator.engine.parallel import run_all
from orchestrator.engine.plan import Plan
from orchestrator.errors import ApiError, BadUsage, FactUnreadable, Refused
from orchestrator.etcd.quorum import leading_nodes
from orchestrator.kube.rancher import K3S, RKE2
from orchestrator.output import bodies
from orchestrator.output.text import ago, count, day
from orchestrator.text import names

_SIGN_ELSEWHERE = "have them signed there: kubeadm certs generate-csr; orchestrator help certificates"


@dataclass(frozen=True, slots=True)
class PreparedRun:
    """A plan, and what the operator reads before confirming it."""

    plan: Plan
    summary: tuple[str, ...]
    warnings: tuple[str, ...]
    not_restarted: Mapping[str, str] = field(default_factory=dict)  # workloads and pods, each with the reason


@dataclass(frozen=True, slots=True, kw_only=True)
class Options:
    """The flags of `renew` and `replace-ca`."""

    detour: bool = True
    kubeconfig: bool = True
    accept: tuple[str, ...] = ()


@dataclass(slots=True)
class _Notes:
    """What the operator reads about a plan."""

    summary: list[str] = field(default_factory=list)
    warnings: list[str] = field(default_factory=list)


# ---- renew -----------------------------------------------------------------------------------------------------------


def prepare_renewal(app: Connection, found: Survey, only: Collection[str], options: Options) -> PreparedRun:
    """Plan the renewal on these nodes; without any, on all."""
    source = _source(found)
    needed = [name for name in found.unreached if name in only or (not only and found.nodes[name].control_plane)]
    _refuse_unreached(found, needed)
    _refuse_wrong_clocks(app, found)
    now, notes = app.clock.wall(), _Notes(warnings=list(left_out(found)))
    _refuse_invalid_or_external_ca(source, now)
    hosts = [host for host in found.hosts.values() if not only or host.node in only]
    renewals = {host.node: _find_renewals(host, source, now, notes) for host in hosts}
    renewals = {node: files for node, files in sorted(renewals.items()) if files}
    notes.summary += [f"{node}: {count(len(files), 'certificate')}" for node, files in renewals.items()]
    servers = {
        node: [each.path for each in files] for node, files in renewals.items() if found.hosts[node].is_control_plane
    }
    rollout = _rollout(app, found, source, planner.RENEW, options, notes, restarts_servers=bool(servers))
    if servers:
        rollout = _with_settings(rollout, _read_settings(app, source, notes), found, servers, notes)
        rollout = _with_renewed_kubeconfig(app, rollout, source, notes) if options.kubeconfig else rollout
    notes.warnings += [
        f"{source.short_path(file.path)} expires on {day(file.first.ends)}, and so do its certificates: "
        "orchestrator certificates replace-ca"
        for file in source.signers
        if file.first.ends < now + (rollout.policy.validity_s or YEAR_S)
    ]
    verify = preflight.UNVERIFIED not in options.accept
    plan = planner.renew(rollout, renewals, verify=verify)
    if renewals and verify:
        repairs = source.node in renewals and not _can_ask_api(app, source)
        preflight.check_heartbeats(app.reader, source, repairs=repairs, optional=True)
    preflight.check_restarts(app.reader, plan)
    return PreparedRun(plan, tuple(notes.summary), tuple(notes.warnings))


def _find_renewals(host: HostCertificates, source: HostCertificates, now: float, notes: _Notes) -> tuple[Renewal, ...]:
    """Return the certificates to renew on a host, and warn of those that are due but not kubeadm's."""
    renewals, foreign = [], []
    for file in (file for file in host.leaves if is_due(file, now)):
        change = renewal_of(file, source.signers)
        if change and (host.is_control_plane or host.kubelet_name):
            renewals.append(Renewal(file.path, file.first.fingerprint, change.value))
        else:
            foreign.append(host.short_path(file.path))
    if foreign:
        notes.warnings.append(f"{host.node}: not renewed: not issued by kubeadm's CAs: {names(foreign)}")
    if copied := [host.short_path(each.path) for each in renewals if host.is_copied_by_minikube(each.path)]:
        notes.warnings.append(
            f"{host.node}: the next `minikube start` replaces {names(copied)} with minikube's own copies, "
            "and renews those if they have expired"
        )
    return tuple(renewals)


def _refuse_invalid_or_external_ca(source: HostCertificates, now: float) -> None:
    for file in source.signers:
        if not file.first.is_valid(now):
            raise Refused(
                f"the CA {source.short_path(file.path)} {_why_invalid(file, now)}: its certificates would not work",
                remedy="minikube start"
                if source.is_copied_by_minikube(file.path) and file.first.ends <= now
                else "orchestrator certificates replace-ca",
            )
    if source.in_pki(Authority.CLUSTER.public) not in (file.path for file in source.signers):
        raise Refused(
            f"no control plane node has {source.in_pki(Authority.CLUSTER.key)}: an external CA issues the certificates",
            remedy=_SIGN_ELSEWHERE,
        )


def _why_invalid(file: CertificateFile, now: float) -> str:
    if now < file.first.begins:
        return f"is not valid until {bodies.utc(file.first.begins)} (in {ago(file.first.begins - now)})"
    return f"expired on {day(file.first.ends)}"


def _with_renewed_kubeconfig(
    app: Connection, rollout: planner.Rollout, source: HostCertificates, notes: _Notes
) -> planner.Rollout:
    """Add the step for the operator's kubeconfig, if that is a copy of admin.conf."""
    own = _own_kubeconfig(app)
    client = own.client
    if not client or client.name not in (ADMIN, SUPER_ADMIN) or not client.is_issued_by(source.ca(Authority.CLUSTER)):
        return rollout
    if not own.can_take_key:
        notes.warnings.append(f"your kubeconfig cannot be edited: fetch {ADMIN_CONF} from {source.node}")
        return rollout
    notes.summary.append(f"{own.certificate.path} gets the new certificate of {client.name}; a copy is kept")
    return replace(rollout, kubeconfig=_kubeconfig_params(app, client))


# ---- replace-ca ------------------------------------------------------------------------------------------------------


@dataclass(frozen=True, slots=True, kw_only=True)
class ReplacementOptions(Options):
    """The flags of `replace-ca`."""

    only: tuple[Authority, ...] = ()
    keep_old: bool = False
    restart_pods: bool = True
    delete_emptydir_data: bool = False


_PHASES = {
    Phase.TRUST: "trust both the old and the new CAs; control plane and kubelets restart",
    Phase.SWITCH: "give each component its new certificate; they restart",
    Phase.PODS: "give pods their new tokens and CAs",
    Phase.DROP: "trust only the new CAs; control plane and kubelets restart",
}


def prepare_replacement(app: Connection, found: Survey, options: ReplacementOptions) -> PreparedRun:
    """Plan a replacement, or the rest of the one that is in progress."""
    source = _source(found)
    _refuse_unreached(found, list(found.unreached))
    staged, notes = source.replacement, _Notes(warnings=list(left_out(found)))
    authorities = staged.authorities or options.only or default_authorities(source)
    if options.only and set(options.only) != set(authorities):
        raise BadUsage(f"a replacement of {', '.join(authorities)} is in progress", remedy="leave --only out")
    if not staged.authorities:
        refuse_unreplaceable(found.hosts.values(), source, authorities)
    _refuse_wrong_clocks(app, found)
    rollout = _rollout(app, found, source, planner.REPLACE, options, notes, restarts_servers=True)
    phases = _choose_phases(app, found, source, rollout, keep_old=options.keep_old)
    drops_first = phases == (Phase.DROP,)
    repairs = drops_first or rollout.at_once
    preflight.check_heartbeats(app.reader, source, repairs=repairs, optional=False)
    if not repairs and not staged.authorities:
        preflight.check_leaders(app.reader, source)
    settings = _read_settings(app, source, notes)
    if settings.policy.ca_validity_s and not staged.authorities:
        notes.summary.append(f"the new CAs are valid for {ago(settings.policy.ca_validity_s)}")
    rollout = _with_settings(rollout, settings, found, _find_reissued(found, source, authorities), notes)
    pods = clients.PodRestarts()
    if drops_first:
        notes.summary.append("once the API is available, the remaining nodes and the pods follow")
    else:
        if Authority.CLUSTER in authorities:
            rollout = _with_own_kubeconfig(app, rollout, source, notes, wanted=options.kubeconfig)
        pods = _look_at_clients(app, source, authorities, options, notes)
    restarts = RestartPodsParams(restart=options.restart_pods, workloads=pods.rollouts)
    plan = planner.replace_authorities(rollout, authorities, phases, restarts, create=not staged.authorities)
    preflight.check_restarts(app.reader, plan)
    lines = [
        f"{'continue with the' if staged.authorities else 'create'} new CAs: {', '.join(authorities)}",
        f"hosts: {names([*rollout.servers, *rollout.workers])}",
        *(f"{number}. {_PHASES[phase]}" for number, phase in enumerate(phases, start=1)),
    ]
    return PreparedRun(plan, (*lines, *notes.summary), tuple(notes.warnings), pods.left)


def _choose_phases(
    app: Connection, found: Survey, source: HostCertificates, rollout: planner.Rollout, *, keep_old: bool
) -> tuple[Phase, ...]:
    """Return the phases of this run. If hosts lose the old CAs before the pods restart, that is a run of its own."""
    staged = source.replacement
    invalid = not all(file.first.is_valid(app.clock.wall()) for file in source.signers)
    if rollout.at_once and not invalid and Phase.DROP not in staged.began:
        raise Refused(
            "no API server is ready",
            remedy="if certificates have expired or are not valid yet: orchestrator certificates renew",
        )
    phases = planner.phases_left(staged.began, at_once=rollout.at_once, keep_old=keep_old)
    if Phase.DROP not in phases:
        return phases
    if keep_old:
        raise Refused("the old CAs are not valid, or are being removed", remedy="leave --keep-old out")
    if not found.listed and not rollout.at_once:
        raise Refused(f"{source.node}: admin.conf cannot list the nodes", remedy="orchestrator certificates renew")
    if phases[0] is Phase.DROP:
        # Whether a pod comes back can only be judged with the API, and when all nodes work again.
        hosts = (found.hosts[node] for node in (*rollout.servers, *rollout.workers))
        dropped = Phase.DROP in staged.began and not any(replacement_changes(h, staged, Phase.DROP) for h in hosts)
        if not (dropped and found.listed):
            return (Phase.DROP,)
    return phases


def _find_reissued(found: Survey, source: HostCertificates, authorities: Collection[Authority]) -> dict[str, list[str]]:
    """Return the paths of the certificates from the old CAs, for each control plane node."""
    old = [clients.old_ca(source, each) for each in authorities if each is not Authority.SERVICE_ACCOUNTS]
    return {
        host.node: [file.path for file in host.leaves if any(map(file.first.is_issued_by, old))]
        for host in found.control_planes
    }


def _with_own_kubeconfig(
    app: Connection, rollout: planner.Rollout, source: HostCertificates, notes: _Notes, *, wanted: bool
) -> planner.Rollout:
    """Add the steps for the operator's kubeconfig, or a warning if the operator will be locked out."""
    own, old = _own_kubeconfig(app), clients.old_ca(source, Authority.CLUSTER)
    client = own.client if own.client and own.client.is_issued_by(old) else None
    if not old.is_among(own.authority.certificates) and not client:
        return rollout
    if wanted and own.authority.is_writable and (not client or own.can_take_key):
        what = f"the new CA{f', and a new certificate of {client.name}' if client else ''}"
        notes.summary.append(f"{own.authority.path} gets {what}; a copy is kept")
        return replace(rollout, kubeconfig=_kubeconfig_params(app, client))
    notes.warnings.append(f"your kubeconfig stays as it is: afterwards, fetch {ADMIN_CONF} from {source.node}")
    return rollout


def _look_at_clients(
    app: Connection,
    source: HostCertificates,
    authorities: Sequence[Authority],
    options: ReplacementOptions,
    notes: _Notes,
) -> clients.PodRestarts:
    """Decide which pods restart, and say who loses access when the old CAs are removed."""
    began = source.replacement.began
    pods = clients.plan_pod_restarts(
        app, source, authorities, restart=options.restart_pods, delete_emptydir_data=options.delete_emptydir_data
    )
    removes_ca = Authority.CLUSTER in authorities and not options.keep_old and Phase.DROP not in began
    if removes_ca and preflight.STALE_PODS not in options.accept:
        _refuse_cutting_off(pods, can_pause=Phase.SWITCH not in began)
    if pods.rollouts:
        when = "when you finish" if options.keep_old else "one after another"
        notes.summary.append(f"rollouts, {when}: {names(pods.rollouts, 10)}")
    if pods.left:
        notes.warnings.append(clients.describe_left(pods.left, old_is_trusted=Phase.DROP not in began))
    notes.warnings += [*pods.warnings, *clients.warn_of_copies(app, source, authorities)]
    if Authority.CLUSTER in authorities:
        notes.warnings.append(clients.warn_of_users(app, source))
    if not began and not options.keep_old:
        notes.warnings.append("--keep-old stops while both CAs are trusted, which gives you time to update clients")
    return pods


def _refuse_cutting_off(pods: clients.PodRestarts, *, can_pause: bool) -> None:
    """Raise if a workload that others depend on would keep only the old CA."""
    if workloads := pods.infrastructure_in_doubt:
        lines = [f"  {name}: {pods.left[name]}" for name in workloads]
        pause = "pause while both CAs work: orchestrator certificates replace-ca --keep-old\n" if can_pause else ""
        raise Refused(
            "\n".join(
                ["these system workloads cannot be rolled out safely, and would lose access to the API:", *lines]
            ),
            remedy=f"{pause}restart them yourself: kubectl -n NAMESPACE rollout restart KIND/NAME\n"
            "or, to leave them running with the old CA:",
            with_flags=[f"--accept {preflight.STALE_PODS}"],
        )


# ---- both ------------------------------------------------------------------------------------------------------------


def _source(found: Survey) -> HostCertificates:
    """Return the control plane that is furthest in a replacement, or else has the most keys of authorities."""
    for distribution in (K3S, RKE2):
        if any(host.rancher == distribution.program for host in found.hosts.values()):
            raise Refused(
                f"{distribution.name} manages its certificates itself",
                remedy=f"{distribution.renewal}\nnew CAs: {distribution.program} certificate rotate-ca",
            )
    if not found.control_planes:
        _refuse_unreached(found, [name for name in found.unreached if found.nodes[name].control_plane])
        if not found.listed and not any("kube-apiserver" in f.users for h in found.hosts.values() for f in h.files):
            raise Refused(f"no API server on {names(list(found.hosts))}", remedy="name a control plane: --node HOST")
        raise Refused(
            "no host has a control plane of kubeadm, so it is not known who issues the certificates",
            remedy="use the tool that issued them; `orchestrator certificates` lists the files and who uses them",
        )
    return max(found.control_planes, key=lambda host: (len(host.replacement.began), len(host.signers)))


def _refuse_unreached(found: Survey, needed: Sequence[str]) -> None:
    if needed:
        err = found.unreached[needed[0]]
        err.remedy += f"\nor go on without: {' '.join(f'--skip {name}' for name in needed)}"
        for other in needed[1:]:
            err.add_note(str(found.unreached[other]))
        raise err


def left_out(found: Survey) -> Iterator[str]:
    """Yield the hosts and files that a run does not change."""
    for name, err in found.unreached.items():
        yield f"left out, until orchestrator certificates renew {name}: {err}"
    if found.skipped:
        yield f"left out, as asked: {names(sorted(found.skipped))}"
    for host in found.hosts.values():
        if host.damaged:
            yield f"{host.node}: no certificate can be read in {names(host.damaged)}"


def _rollout(
    app: Connection,
    found: Survey,
    source: HostCertificates,
    kind: str,
    options: Options,
    notes: _Notes,
    *,
    restarts_servers: bool,
) -> planner.Rollout:
    """Return how the hosts take turns, and note what that means for the API. Refuse while etcd is out of space."""
    planes = {host.node: host for host in found.control_planes}
    serving = run_all(planes, lambda node: not planes[node].has_invalid_server() and serves(app.reader, node))
    at_once, now = not any(serving.values()), app.clock.wall()
    locked_out = {n for n, host in found.hosts.items() if any(not f.is_valid(now) for f in host.leaves if f.users)}
    etcd = preflight.read_etcd(app.reader, sorted(planes, key=lambda node: not serving[node]))
    # Nothing delays the repair of invalid certificates: `etcd disarm` may need them itself.
    needed = [f for host in found.hosts.values() for f in host.files if f.users and not f.is_self_signed]
    urgent = not all(file.is_valid(now) for file in needed)
    notes.warnings += preflight.check_alarms(etcd, accepted=urgent or preflight.ETCD_ALARM in options.accept)
    leaders = [node for node in planes if serving[node] and node in leading_nodes(etcd)]
    leader = leaders[0] if leaders and len(planes) > 1 else ""
    rollout = planner.Rollout(
        runs.plan_name(kind, now),
        source.node,
        {node: planes[node].api_server for node in sorted(planes, key=lambda node: (serving[node], node == leader))},
        tuple(sorted(node for node, host in found.hosts.items() if node not in planes and host.kubelet_name)),
        min(planes),
        leader=leader,
        at_once=at_once,
        detour=options.detour,
        service=source.service_address,
        unready=frozenset(n for n, node in found.nodes.items() if found.listed and not node.ready) - locked_out,
    )
    if restarts_servers:
        notes.summary.append(_describe_downtime(rollout, stacked="etcd" in source.flags))
    return rollout


def _describe_downtime(rollout: planner.Rollout, *, stacked: bool) -> str:
    servers = len(rollout.servers)
    if rollout.at_once:
        return "no API server works, so all control plane nodes restart at once"
    if servers == 1 or (servers == 2 and stacked):
        return f"with {count(servers, 'control plane node')}, the API is down during each restart"
    detour = "; iptables sends new connections to another one meanwhile" if rollout.detour else ""
    return f"control plane nodes restart one after another{detour}"


def _can_ask_api(app: Connection, host: HostCertificates) -> bool:
    """Return whether a control plane node has a working API server, and an admin.conf that is still valid."""
    admin = host.file(ADMIN_CONF)
    if host.has_invalid_server() or (admin and not admin.is_valid(host.clock)):
        return False
    return serves(app.reader, host.node)


def _read_settings(app: Connection, source: HostCertificates, notes: _Notes) -> CertificateSettings:
    """Read kubeadm's ClusterConfiguration. If that fails, warn and return the defaults."""
    why = "the API is not available"
    if _can_ask_api(app, source):
        try:
            return parse_settings(read_through(app, source.node).kubeadm_configuration())
        except (ApiError, FactUnreadable) as err:
            why = str(err)
    notes.warnings.append(
        f"the certSANs, validity period and key algorithm in kubeadm-config are not applied: {why}\n"
        "if you have set any, run this once it can be read: orchestrator certificates renew"
    )
    return CertificateSettings()


def _with_settings(
    rollout: planner.Rollout,
    settings: CertificateSettings,
    found: Survey,
    issued: Mapping[str, Collection[str]],
    notes: _Notes,
) -> planner.Rollout:
    """Apply kubeadm's settings. `issued` has the paths of the certificates that the run issues on each node."""
    policy = settings.policy
    if policy.validity_s:
        notes.summary.append(f"new certificates are valid for {ago(policy.validity_s)} (certificateValidityPeriod)")
    if policy.algorithm:
        notes.summary.append(f"new keys are {policy.algorithm} (encryptionAlgorithm)")
    if settings.invalid_names:
        notes.warnings.append(f"ignored in kubeadm-config, not a DNS name or address: {names(settings.invalid_names)}")
    added = {}
    for node, paths in issued.items():
        host = found.hosts[node]
        added[node] = {path: new for path, new in missing_names(host, settings).items() if path in paths}
        notes.summary += [
            f"{node}: add to {host.short_path(path)}: {', '.join(new)}" for path, new in added[node].items()
        ]
    return replace(rollout, policy=policy, added_names=added)


def _refuse_wrong_clocks(app: Connection, found: Survey) -> None:
    """Certificates get the time of this machine. To a host whose clock is behind, they would not be valid yet."""

    def is_off(node: str) -> bool:
        before = app.clock.wall()
        there = float(app.reader.ask(node, host_queries.CLOCK).split()[-1])
        return not before - BACKDATE_S / 2 < there < app.clock.wall() + BACKDATE_S / 2

    suspects = [node for node, host in found.hosts.items() if abs(host.clock - app.clock.wall()) > BACKDATE_S / 2]
    if wrong := [node for node, off in run_all(suspects, is_off).items() if off]:
        raise Refused(
            f"the clocks of {names(wrong)} and of this machine differ by more than {BACKDATE_S / 2:g} s",
            remedy="set the wrong clock (timedatectl); it may be the only reason why certificates seem to be invalid",
        )


def _own_kubeconfig(app: Connection) -> OwnKubeconfig:
    choice = app.session.choice
    return read_own([str(path) for path in choice.files], choice.context)


def _kubeconfig_params(app: Connection, client: PemCertificate | None) -> UpdateKubeconfigParams:
    choice = app.session.choice
    files = tuple(str(path.absolute()) for path in choice.files)
    return UpdateKubeconfigParams(files=files, context=choice.context, fingerprint=client.fingerprint if client else "")
