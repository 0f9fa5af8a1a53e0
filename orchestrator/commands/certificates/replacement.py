"""Run the checks for `certificates replace-ca`, and build its plan.

`source` is the control plane node that has the CAs. A replacement in progress is "staged" there: the new CAs, and
when each phase started.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import cached_property

from orchestrator.accepting import accept_flag
from orchestrator.cluster.connection import Connection
from orchestrator.commands.certificates import clients, hints, preflight
from orchestrator.commands.certificates import plan as planner
from orchestrator.commands.certificates.cluster_steps import RestartPods
from orchestrator.commands.certificates.command import (
    Options,
    PlanNotes,
    PreparedRun,
    check_clocks,
    choose_source,
    describe_skipped,
    kubeconfig_params,
    plan_rollout,
    read_own_kubeconfig,
    read_settings,
    refuse_unreached,
    with_settings,
)
from orchestrator.commands.certificates.facts import ADMIN_CONF, CaKind, HostCertificates, Phase, replacement_changes
from orchestrator.commands.certificates.hosts import Survey
from orchestrator.commands.certificates.pods import trusts_new_cas_since
from orchestrator.commands.certificates.replaceable import (
    NO_CROSS_SIGNING,
    check_can_cross_sign,
    check_replaceable,
    default_cas,
)
from orchestrator.commands.certificates.steps import api_server_responds, is_restart_pending
from orchestrator.engine.events import Event
from orchestrator.errors import BadUsage, Refused
from orchestrator.maintenance.poll import PAUSE_S
from orchestrator.maintenance.preflight import CLUSTER, Check, Finding, Severity, refuse_unaccepted
from orchestrator.messages.text import names
from orchestrator.output.text import short_duration

API_OUTAGE = Check("ApiOutage", Severity.FORBIDDEN, "no API server is ready, and the CAs are not the cause")
CANNOT_KEEP_OLD = Check(
    "CannotKeepOld", Severity.FORBIDDEN, "`--keep-old` would keep CAs that are not valid, or are already being removed"
)
STALE_PODS = Check(
    "StalePods",
    Severity.ERROR,
    "system workloads need the new CA, but [cannot be restarted safely](certificate-details.md)",
)


@dataclass(frozen=True, slots=True, kw_only=True)
class ReplacementOptions(Options):
    """The flags of `replace-ca`."""

    only: tuple[CaKind, ...] = ()
    keep_old: bool = False
    restart_pods: bool = True
    delete_emptydir_data: bool = False


_PHASE_DESCRIPTIONS = {
    Phase.TRUST: "Trust both the old and the new CAs; restart the control plane and kubelets",
    Phase.SWITCH: "Issue new certificates; restart the control plane and kubelets",
    Phase.PODS: "Give pods their new tokens and CAs",
    Phase.DROP: "Trust only the new CAs; restart the control plane and kubelets",
}
#: The phases of a run that only brings the API and the nodes back. A later run restarts the pods.
REPAIR_ONLY_PHASES = (Phase.DROP,)
#: How long to wait for a restart that an interrupted run has started.
_RESTART_WAIT_S = 120.0


def prepare_replacement(app: Connection, survey: Survey, options: ReplacementOptions) -> PreparedRun:
    """Plan a replacement, or the rest of the one that is in progress."""
    source = choose_source(survey)
    refuse_unreached(survey, list(survey.unreached))
    is_new = not source.replacement.cas
    notes = PlanNotes(warnings=list(describe_skipped(survey)))
    cas = _choose_cas(source, options.only)
    what = "the replacement" if is_new else "the rest of the replacement"
    # The phases, and so every other check, depend on the CAs and on the time.
    refuse_unaccepted(_check_cas_and_clocks(app, survey, source, cas), options.accept, what)

    rollout, alarms = plan_rollout(app, survey, source, planner.REPLACE, options, notes, restarts_servers=True)
    phases = _choose_phases(survey, source, rollout, keep_old=options.keep_old)
    draft = _Draft(app, survey, source, options, cas, phases, rollout)
    try:
        refuse_unaccepted(draft.check(alarms), options.accept, what)
    except Refused as err:
        # Do not offer the typed command with both flags: pods would have no API access during the whole pause.
        if options.keep_old and accept_flag(NO_CROSS_SIGNING.name) in err.with_flags:
            err.with_flags = ()
        raise

    settings = read_settings(app, survey, notes)
    if settings.policy.ca_validity_s and is_new:
        notes.summary.append(f"The new CAs are valid for {short_duration(settings.policy.ca_validity_s)}")
    rollout = with_settings(rollout, settings, survey, _find_reissued(survey, source, cas), notes)

    if phases == REPAIR_ONLY_PHASES:
        notes.summary += _describe_follow_up(options)
    else:
        if CaKind.CLUSTER in cas:
            rollout = _plan_kubeconfig_update(app, rollout, source, notes, wanted=options.kubeconfig)
        _note_pod_restarts(draft.pod_restarts, source, options, notes)
        notes.warnings += _warnings_about_other_clients(app, source, cas, options)

    restart_params = RestartPods.Params(restart=options.restart_pods, workloads=draft.pod_restarts.rollouts)
    plan = planner.replace_cas(rollout, cas, phases, restart_params, create=is_new)
    summary = (*_describe_scope(cas, rollout, phases, is_new=is_new), *notes.summary)
    return PreparedRun(plan, summary, tuple(notes.warnings), draft.pod_restarts.not_restarted)


def _check_cas_and_clocks(
    app: Connection, survey: Survey, source: HostCertificates, cas: Sequence[CaKind]
) -> Iterator[Finding]:
    if not source.replacement.cas:
        yield from check_replaceable(survey.hosts.values(), source, cas)
    yield from check_clocks(app, survey)


@dataclass(frozen=True)
class _Draft:
    """A replacement whose phases are chosen, but not checked yet."""

    app: Connection
    survey: Survey
    source: HostCertificates
    options: ReplacementOptions
    cas: tuple[CaKind, ...]
    phases: tuple[Phase, ...]
    rollout: planner.NodeRollout

    @cached_property
    def pod_restarts(self) -> clients.PodRestarts:
        """Which pods restart. This reads the API, so `check` only uses it once it knows that admin.conf works."""
        # If invalid CAs have taken the API down, this run only repairs the hosts. Clients are checked in the next one.
        if self.phases == REPAIR_ONLY_PHASES:
            return clients.PodRestarts()
        restart, delete = self.options.restart_pods, self.options.delete_emptydir_data
        return clients.plan_pod_restarts(self.app, self.source, self.cas, restart=restart, delete_emptydir_data=delete)

    def check(self, alarms: Sequence[Finding]) -> Iterator[Finding]:
        """Yield all that blocks these phases, beginning with etcd's `alarms`."""
        app, source, phases = self.app, self.source, self.phases
        is_new = not source.replacement.cas
        yield from alarms
        if self.rollout.api_is_down and not _cas_explain_outage(source, app.clock.wall()):
            remedy = f"if certificates have expired or are not valid yet: {hints.renew()}"
            yield API_OUTAGE.finding(CLUSTER, "no API server is ready", remedy)
            return  # with a working API, the phases are different ones
        # With this flag, a run only includes DROP if the API is down or DROP has already begun.
        if self.options.keep_old and Phase.DROP in phases:
            text = "the old CAs cannot be kept: they are not valid, or are already being removed"
            yield CANNOT_KEEP_OLD.finding(CLUSTER, text, f"continue without --keep-old: {hints.replace_ca()}")
            return
        if is_new and Phase.SWITCH in phases:
            yield from check_can_cross_sign(source, self.cas)
        yield from self._check_with_admin_conf(has_alarm=bool(alarms))
        # The restarts of hosts do not depend on pods, or on kubeadm's settings.
        plan = planner.replace_cas(self.rollout, self.cas, phases, RestartPods.Params(), create=is_new)
        yield from preflight.check_restarts(app.reader, plan)

    def _check_with_admin_conf(self, *, has_alarm: bool) -> Iterator[Finding]:
        """Check that admin.conf works on `source`, and then the heartbeats and the pods that it shows."""
        app, source = self.app, self.source
        is_new = not source.replacement.cas
        if Phase.DROP in self.phases and not self.rollout.api_is_down and not self.survey.has_all_nodes:
            text = "admin.conf cannot list the nodes"
            yield preflight.UNVERIFIED.finding(source.node, text, hints.renew(), severity=Severity.FORBIDDEN)
            return
        repairs_api = self.phases == REPAIR_ONLY_PHASES or self.rollout.api_is_down
        if not is_new and not repairs_api and _is_down_for_restart(app, source.node):
            if has_alarm:  # the run is refused anyway, so do not wait
                return
            _await_restart(app, source.node)
        if unverified := list(
            preflight.check_can_verify_nodes(
                app.reader, source, run_repairs_api_access=repairs_api, severity=Severity.FORBIDDEN
            )
        ):
            yield from unverified
            return
        if is_new and not repairs_api and not has_alarm:  # an alarm also keeps leaders from renewing their leases
            yield from preflight.check_leaders(app.reader, source)
        removes_ca = CaKind.CLUSTER in self.cas and not self.options.keep_old
        if removes_ca:
            yield from _check_stale_infrastructure(self.pod_restarts, source.replacement.phase_starts)


def _await_restart(app: Connection, node: str) -> None:
    """Wait for the API server that the checks read from. Its restart continues after a run is killed."""
    app.sink.emit(Event("status.waiting", {"why": f"the API server on {node} has not finished restarting"}))
    deadline = app.clock.now() + _RESTART_WAIT_S
    while app.clock.now() < deadline and _is_down_for_restart(app, node):
        app.clock.sleep(PAUSE_S)


def _is_down_for_restart(app: Connection, node: str) -> bool:
    """Return whether a node's API server is down in a restart that an interrupted run has left unfinished."""
    return is_restart_pending(app.reader, node) and not api_server_responds(app.reader, node)


def _describe_follow_up(options: ReplacementOptions) -> list[str]:
    lines = ["The remaining nodes and the pods follow once the API is back"]
    if options.restart_pods and not options.delete_emptydir_data:
        lines.append("Workloads with an emptyDir are only restarted with --delete-emptydir-data")
    return lines


def _describe_scope(
    cas: Sequence[CaKind], rollout: planner.NodeRollout, phases: Sequence[Phase], *, is_new: bool
) -> list[str]:
    return [
        f"CAs{'' if is_new else ' (in progress)'}: {', '.join(cas)}",
        f"Hosts: {names([*rollout.control_planes, *rollout.workers])}",
        *(f"{number}. {_PHASE_DESCRIPTIONS[phase]}" for number, phase in enumerate(phases, start=1)),
    ]


def _choose_cas(source: HostCertificates, only: tuple[CaKind, ...]) -> tuple[CaKind, ...]:
    """Return the CAs to replace. Raise BadUsage if `--only` contradicts an earlier run."""
    if in_progress := source.replacement.cas:
        if only and set(only) != set(in_progress):
            raise BadUsage(
                f"a replacement of {', '.join(in_progress)} is in progress", remedy="omit --only to finish it"
            )
        return in_progress
    return only or default_cas(source)


def _choose_phases(
    survey: Survey, source: HostCertificates, rollout: planner.NodeRollout, *, keep_old: bool
) -> tuple[Phase, ...]:
    """Return the phases of this run.

    TRUST, SWITCH, PODS, DROP   the usual order, from the phase that an earlier run has reached
    DROP                        the API is down, or an earlier DROP is unfinished; this also issues new certificates
    DROP, PODS                  the run after that, once all hosts have dropped the old CAs
    """
    phases = planner.phases_left(source.replacement.phase_starts, api_is_down=rollout.api_is_down, keep_old=keep_old)
    pods_follow_drop = phases == (Phase.DROP, Phase.PODS)
    if not pods_follow_drop:
        return phases
    # Pods are only restarted if they would come back. Checking that needs a working API, and working nodes.
    can_restart_pods = _hosts_have_dropped_old_cas(survey, source, rollout) and survey.has_all_nodes
    return phases if can_restart_pods else REPAIR_ONLY_PHASES


def _cas_explain_outage(source: HostCertificates, now: float) -> bool:
    """Return whether the CAs explain why the API is down: one is invalid, or the old ones are being removed."""
    has_invalid_ca = not all(file.first.is_valid(now) for file in source.cas_with_key)
    return has_invalid_ca or Phase.DROP in source.replacement.phase_starts


def _hosts_have_dropped_old_cas(survey: Survey, source: HostCertificates, rollout: planner.NodeRollout) -> bool:
    staged = source.replacement
    if Phase.DROP not in staged.phase_starts:
        return False
    nodes = (*rollout.control_planes, *rollout.workers)
    return not any(replacement_changes(survey.hosts[node], staged, Phase.DROP) for node in nodes)


def _find_reissued(survey: Survey, source: HostCertificates, cas: Collection[CaKind]) -> dict[str, list[str]]:
    """Return the paths of the certificates from the old CAs, for each control plane node."""
    old = [clients.old_ca(source, each) for each in cas if each is not CaKind.SERVICE_ACCOUNTS]
    return {
        host.node: [file.path for file in host.leaves if any(map(file.first.is_issued_by, old))]
        for host in survey.control_planes
    }


def _plan_kubeconfig_update(
    app: Connection, rollout: planner.NodeRollout, source: HostCertificates, notes: PlanNotes, *, wanted: bool
) -> planner.NodeRollout:
    """Add the steps for the user's kubeconfig, or a warning if the user will be locked out."""
    user_config = read_own_kubeconfig(app)
    old = clients.old_ca(source, CaKind.CLUSTER)
    client_to_replace = user_config.client if user_config.client and user_config.client.is_issued_by(old) else None
    depends_on_old_ca = old.shares_key_with_any(user_config.ca.certificates) or client_to_replace is not None
    if not depends_on_old_ca:
        return rollout
    will_update = wanted and user_config.ca.is_writable
    if will_update and client_to_replace:
        will_update = user_config.can_replace_key
    if will_update:
        what = "the CA and your certificate" if client_to_replace else "the CA"
        notes.summary.append(f"Update {what} in {user_config.ca.path} (a backup is kept)")
        return replace(rollout, kubeconfig=kubeconfig_params(app, client_to_replace))
    notes.warnings.append(f"your kubeconfig is not updated; afterwards, copy {ADMIN_CONF} from {source.node}")
    return rollout


def _note_pod_restarts(
    pods: clients.PodRestarts, source: HostCertificates, options: ReplacementOptions, notes: PlanNotes
) -> None:
    """Say which workloads restart, and warn about those that do not."""
    if pods.rollouts:
        when = "when you finish the replacement" if options.keep_old else "one at a time"
        notes.summary.append(f"Restart workloads {when}: {names(pods.rollouts)}")
    if pods.not_restarted:
        old_is_trusted = Phase.DROP not in source.replacement.phase_starts
        notes.warnings.append(clients.describe_not_restarted(pods.not_restarted, old_is_trusted=old_is_trusted))
    if pods.with_empty_dir:
        notes.warnings.append(f"--delete-emptydir-data would also restart {names(pods.with_empty_dir, 10)}")
    notes.warnings += pods.warnings


def _warnings_about_other_clients(
    app: Connection, source: HostCertificates, cas: Sequence[CaKind], options: ReplacementOptions
) -> list[str]:
    """Say who else loses access when the old CAs are removed."""
    warnings = list(clients.describe_copies(app, source, cas))
    if CaKind.CLUSTER in cas:
        warnings.append(clients.describe_users(app, source))
    has_begun = bool(source.replacement.phase_starts)
    if not has_begun and not options.keep_old:
        warnings.append("to get time to update clients, use --keep-old: it pauses while both CAs are trusted")
    return warnings


def _check_stale_infrastructure(pods: clients.PodRestarts, phase_starts: Mapping[str, str]) -> Iterator[Finding]:
    """Report the workloads that others depend on, and that would be left with only a removed CA."""
    if not pods.infrastructure:
        return
    new_pods_get_new_cas = bool(trusts_new_cas_since(phase_starts))
    steps = [] if new_pods_get_new_cas else [f"pause while both CAs work: {hints.replace_ca('--keep-old')}"]
    steps += [f"restart each of them: {hints.delete_pod()}", f"finish: {hints.replace_ca()}"]
    remedies = [f"{number}. {step}" for number, step in enumerate(steps, start=1)]
    if any(name in pods.with_empty_dir for name in pods.infrastructure):
        remedies.append(f"or use --delete-emptydir-data, which deletes that data in {names(pods.with_empty_dir, 10)}")
    remedies.append("only continue anyway if they do not need the API")
    yield STALE_PODS.finding(
        CLUSTER,
        "these system workloads need the new CA, but cannot be restarted safely:",
        "\n".join(remedies),
        detail="\n".join(f"{name}: {pods.not_restarted[name]}" for name in pods.infrastructure),
    )
