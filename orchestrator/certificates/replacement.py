"""Refuse what is impossible, and build the plan of `certificates replace-ca`."""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import NoReturn

from orchestrator.certificates import clients, preflight
from orchestrator.certificates import plan as planner
from orchestrator.certificates.cluster_steps import RestartPodsParams
from orchestrator.certificates.command import (
    Options,
    PlanNotes,
    PreparedRun,
    choose_source,
    kubeconfig_params,
    left_out,
    plan_rollout,
    read_own_kubeconfig,
    read_settings,
    refuse_unreached,
    refuse_wrong_clocks,
    with_settings,
)
from orchestrator.certificates.facts import (
    ADMIN_CONF,
    Authority,
    HostCertificates,
    Phase,
    replacement_changes,
)
from orchestrator.certificates.hosts import Survey
from orchestrator.certificates.pods import cutoff_of
from orchestrator.certificates.replaceable import default_authorities, refuse_unreplaceable
from orchestrator.cluster.connection import Connection
from orchestrator.errors import BadUsage, Refused
from orchestrator.output.text import ago
from orchestrator.text import names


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
    source = choose_source(found)
    refuse_unreached(found, list(found.unreached))
    staged, notes = source.replacement, PlanNotes(warnings=list(left_out(found)))
    authorities = staged.authorities or options.only or default_authorities(source)
    if options.only and set(options.only) != set(authorities):
        raise BadUsage(f"a replacement of {', '.join(authorities)} is in progress", remedy="leave --only out")
    if not staged.authorities:
        refuse_unreplaceable(found.hosts.values(), source, authorities)
    refuse_wrong_clocks(app, found)
    rollout = plan_rollout(app, found, source, planner.REPLACE, options, notes, restarts_servers=True)
    phases = _choose_phases(app, found, source, rollout, keep_old=options.keep_old)
    drops_first = phases == (Phase.DROP,)
    repairs = drops_first or rollout.at_once
    preflight.check_heartbeats(app.reader, source, repairs=repairs, optional=False)
    if not repairs and not staged.authorities:
        preflight.check_leaders(app.reader, source)
    settings = read_settings(app, found, notes)
    if settings.policy.ca_validity_s and not staged.authorities:
        notes.summary.append(f"the new CAs are valid for {ago(settings.policy.ca_validity_s)}")
    rollout = with_settings(rollout, settings, found, _find_reissued(found, source, authorities), notes)
    pods = clients.PodRestarts()
    if drops_first:
        notes.summary.append("once the API is available, the remaining nodes and the pods follow")
        if options.restart_pods and not options.delete_emptydir_data:
            notes.summary.append("workloads with an emptyDir are only restarted with --delete-emptydir-data")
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
    app: Connection, rollout: planner.Rollout, source: HostCertificates, notes: PlanNotes, *, wanted: bool
) -> planner.Rollout:
    """Add the steps for the operator's kubeconfig, or a warning if the operator will be locked out."""
    own, old = read_own_kubeconfig(app), clients.old_ca(source, Authority.CLUSTER)
    client = own.client if own.client and own.client.is_issued_by(old) else None
    if not old.is_among(own.authority.certificates) and not client:
        return rollout
    if wanted and own.authority.is_writable and (not client or own.can_take_key):
        what = f"the new CA{f', and a new certificate of {client.name}' if client else ''}"
        notes.summary.append(f"{own.authority.path} gets {what}; a copy is kept")
        return replace(rollout, kubeconfig=kubeconfig_params(app, client))
    notes.warnings.append(f"your kubeconfig stays as it is: afterwards, fetch {ADMIN_CONF} from {source.node}")
    return rollout


def _look_at_clients(
    app: Connection,
    source: HostCertificates,
    authorities: Sequence[Authority],
    options: ReplacementOptions,
    notes: PlanNotes,
) -> clients.PodRestarts:
    """Decide which pods restart, and say who loses access when the old CAs are removed."""
    began = source.replacement.began
    pods = clients.plan_pod_restarts(
        app, source, authorities, restart=options.restart_pods, delete_emptydir_data=options.delete_emptydir_data
    )
    removes_ca = Authority.CLUSTER in authorities and not options.keep_old
    if removes_ca and pods.infrastructure and preflight.STALE_PODS not in options.accept:
        _refuse_cutting_off(pods, began)
    if pods.rollouts:
        when = "when you finish" if options.keep_old else "one after another"
        notes.summary.append(f"rollouts, {when}: {names(pods.rollouts, 10)}")
    if pods.left:
        notes.warnings.append(clients.describe_left(pods.left, old_is_trusted=Phase.DROP not in began))
    if pods.with_empty_dir:
        notes.warnings.append(f"--delete-emptydir-data would also roll out {names(pods.with_empty_dir, 10)}")
    notes.warnings += [*pods.warnings, *clients.warn_of_copies(app, source, authorities)]
    if Authority.CLUSTER in authorities:
        notes.warnings.append(clients.warn_of_users(app, source))
    if not began and not options.keep_old:
        notes.warnings.append("--keep-old stops while both CAs are trusted, which gives you time to update clients")
    return pods


def _refuse_cutting_off(pods: clients.PodRestarts, began: Mapping[str, str]) -> NoReturn:
    """Refuse to finish while workloads that others depend on trust only the old CA."""
    lines = [f"  {name}: {pods.left[name]}" for name in pods.infrastructure]
    steps = [] if cutoff_of(began) else ["pause while both CAs work: orchestrator certificates replace-ca --keep-old"]
    steps += [
        "restart each of them: kubectl -n NAMESPACE delete pod POD",
        "finish: orchestrator certificates replace-ca",
    ]
    remedies = [f"{number}. {step}" for number, step in enumerate(steps, start=1)]
    if not set(pods.with_empty_dir).isdisjoint(pods.infrastructure):
        remedies.append(f"or use --delete-emptydir-data, which deletes that data in {names(pods.with_empty_dir, 10)}")
    remedies.append(f"or, if they do not need the API, use --accept {preflight.STALE_PODS}")
    raise Refused(
        "\n".join(["other pods depend on these, which need the new CA and cannot be rolled out safely:", *lines]),
        remedy="\n".join(remedies),
    )
