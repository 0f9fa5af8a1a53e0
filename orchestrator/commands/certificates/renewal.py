"""Run the checks for `certificates renew`, and build its plan.

`survey` has the certificates of every host. `source` is the control plane node whose CAs sign the new ones.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping
from dataclasses import replace

from orchestrator.cluster.connection import Connection
from orchestrator.commands.certificates import hints, preflight
from orchestrator.commands.certificates import plan as planner
from orchestrator.commands.certificates.command import (
    Options,
    PlanNotes,
    PreparedRun,
    can_ask_api,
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
from orchestrator.commands.certificates.configuration import YEAR_S
from orchestrator.commands.certificates.facts import (
    ADMIN_CONF,
    CaKind,
    CertificateFile,
    HostCertificates,
    renewal_of,
    should_renew,
)
from orchestrator.commands.certificates.hosts import Survey
from orchestrator.commands.certificates.own_kubeconfig import ADMIN, SUPER_ADMIN
from orchestrator.commands.certificates.preflight import UNVERIFIED
from orchestrator.commands.certificates.steps import Renewal
from orchestrator.maintenance.preflight import CLUSTER, Check, Finding, Severity, refuse_unaccepted
from orchestrator.messages import suggest
from orchestrator.messages.text import names
from orchestrator.output import bodies
from orchestrator.output.text import count, day, short_duration

INVALID_CA = Check("InvalidCa", Severity.FORBIDDEN, "a CA has expired or is not valid yet, so a renewal cannot help")
EXTERNAL_CA = Check("ExternalCa", Severity.FORBIDDEN, "no control plane node has the key of the cluster CA")


def prepare_renewal(app: Connection, survey: Survey, only: Collection[str], options: Options) -> PreparedRun:
    """Plan the renewal on the nodes in `only`, or on all nodes if it is empty."""
    source = choose_source(survey)
    if only:
        refuse_unreached(survey, [name for name in survey.unreached if name in only])
    else:  # unreachable workers do not block the renewal
        refuse_unreached(survey, [name for name in survey.unreached if survey.nodes[name].control_plane])
    # The plan, and so every other check, depends on the time and on the CAs.
    refuse_unaccepted(_check_clocks_and_cas(app, survey, source), options.accept, "the renewal")
    now = app.clock.wall()
    notes = PlanNotes(warnings=list(describe_skipped(survey)))

    renewals = _renewals_by_node(survey, only, source, now, notes)
    rollout, alarms = _plan_restarts(app, survey, source, renewals, options, notes)
    notes.warnings += _describe_expiring_cas(source, before=now + (rollout.policy.validity_s or YEAR_S))
    verify = not UNVERIFIED.is_accepted(options.accept)
    plan = planner.renew(rollout, renewals, verify=verify)

    def check_plan() -> Iterator[Finding]:
        yield from alarms
        if renewals and verify:
            repairs_api_access = source.node in renewals and not can_ask_api(app, source)
            yield from preflight.check_can_verify_nodes(
                app.reader, source, run_repairs_api_access=repairs_api_access, severity=Severity.ERROR
            )
        yield from preflight.check_restarts(app.reader, plan)

    refuse_unaccepted(check_plan(), options.accept, "the renewal")
    return PreparedRun(plan, tuple(notes.summary), tuple(notes.warnings))


def _renewals_by_node(
    survey: Survey, only: Collection[str], source: HostCertificates, now: float, notes: PlanNotes
) -> dict[str, tuple[Renewal, ...]]:
    """Return the certificates to renew, for each selected node that has any."""
    selected = [host for host in survey.hosts.values() if not only or host.node in only]
    planned = {host.node: _plan_host_renewals(host, source, now, notes) for host in selected}
    renewals = {node: files for node, files in sorted(planned.items()) if files}
    if renewals:
        total = count(sum(map(len, renewals.values())), "certificate")
        notes.summary.append(f"{total} on {names(list(renewals))}; the components that use them restart")
    return renewals


def _plan_restarts(
    app: Connection,
    survey: Survey,
    source: HostCertificates,
    renewals: Mapping[str, tuple[Renewal, ...]],
    options: Options,
    notes: PlanNotes,
) -> tuple[planner.NodeRollout, list[Finding]]:
    """Order the restarts. kubeadm's settings and the user's kubeconfig only matter if the control plane is renewed."""
    control_plane_paths = {
        node: [each.path for each in files] for node, files in renewals.items() if survey.hosts[node].is_control_plane
    }
    renews_control_plane = bool(control_plane_paths)
    rollout, alarms = plan_rollout(
        app, survey, source, planner.RENEW, options, notes, restarts_servers=renews_control_plane
    )
    if renews_control_plane:
        rollout = with_settings(rollout, read_settings(app, survey, notes), survey, control_plane_paths, notes)
        if options.kubeconfig:
            rollout = _plan_kubeconfig_update(app, rollout, source, notes)
    return rollout, alarms


def _describe_expiring_cas(source: HostCertificates, *, before: float) -> list[str]:
    return [
        f"{source.short_path(file.path)} expires on {day(file.first.expires)}, and so will the new certificates. "
        f"To replace it: {hints.replace_ca()}"
        for file in source.cas_with_key
        if file.first.expires < before
    ]


def _plan_host_renewals(
    host: HostCertificates, source: HostCertificates, now: float, notes: PlanNotes
) -> tuple[Renewal, ...]:
    """Return the certificates to renew on a host, and warn about those that are due but not kubeadm's."""
    renewals = []
    foreign = []
    due = [file for file in host.leaves if should_renew(file, now)]
    for file in due:
        change = renewal_of(file, source.cas_with_key)
        is_node = host.is_control_plane or bool(host.kubelet_name)
        if change and is_node:
            renewals.append(Renewal(file.path, file.first.fingerprint, ca_path=change.value))
        else:
            foreign.append(host.short_path(file.path))
    if foreign:
        notes.warnings.append(f"{host.node}: not renewed (not issued by kubeadm's CAs): {names(foreign)}")
    if copied := [host.short_path(each.path) for each in renewals if host.is_copied_by_minikube(each.path)]:
        notes.warnings.append(
            f"{host.node}: the next `minikube start` replaces {names(copied)} with minikube's own copies, "
            "and renews those if they have expired"
        )
    return tuple(renewals)


def _check_clocks_and_cas(app: Connection, survey: Survey, source: HostCertificates) -> Iterator[Finding]:
    wrong_clocks = list(check_clocks(app, survey))
    yield from wrong_clocks
    cluster_ca_path = source.in_pki(CaKind.CLUSTER.public_file)
    has_cluster_ca_key = any(file.path == cluster_ca_path for file in source.cas_with_key)
    if not has_cluster_ca_key:
        key_path = source.in_pki(CaKind.CLUSTER.key_file)
        yield EXTERNAL_CA.finding(
            CLUSTER,
            f"no control plane node has {key_path}: an external CA issues the certificates",
            "have that CA sign the requests from `kubeadm certs generate-csr`; "
            f"see `{suggest.orchestrator('help certificate-details')}`",
        )
    if wrong_clocks:  # a CA may only seem invalid
        return
    now = app.clock.wall()
    for file in source.cas_with_key:
        if not file.first.is_valid(now):
            minikube_renews_it = source.is_copied_by_minikube(file.path) and file.first.expires <= now
            yield INVALID_CA.finding(
                CLUSTER,
                f"the CA {source.short_path(file.path)} {_why_invalid(file, now)}, so new certificates would not work",
                "minikube start" if minikube_renews_it else hints.replace_ca(),
            )


def _why_invalid(file: CertificateFile, now: float) -> str:
    if now < file.first.valid_from:
        return (
            f"is not valid until {bodies.utc(file.first.valid_from)} (in {short_duration(file.first.valid_from - now)})"
        )
    return f"expired on {day(file.first.expires)}"


def _plan_kubeconfig_update(
    app: Connection, rollout: planner.NodeRollout, source: HostCertificates, notes: PlanNotes
) -> planner.NodeRollout:
    """Add the step for the user's kubeconfig, if that is a copy of admin.conf."""
    user_config = read_own_kubeconfig(app)
    client = user_config.client
    if not client:
        return rollout
    is_kubeadm_admin = client.name in (ADMIN, SUPER_ADMIN) and client.is_issued_by(source.ca(CaKind.CLUSTER))
    if not is_kubeadm_admin:
        return rollout
    if not user_config.can_replace_key:
        notes.warnings.append(f"your kubeconfig cannot be edited; afterwards, copy {ADMIN_CONF} from {source.node}")
        return rollout
    notes.summary.append(f"Update your certificate in {user_config.certificate.path} (a backup is kept)")
    return replace(rollout, kubeconfig=kubeconfig_params(app, client))
