"""`certificates`, `certificates renew` and `certificates replace-ca`."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import Annotated

import typer

from orchestrator.cli import perform
from orchestrator.cli.completion import complete_checks, complete_nodes, one_of
from orchestrator.cli.context import create_app, split_commas
from orchestrator.cli.declare import command
from orchestrator.cli.exit_codes import PAUSED_BY_HOLD
from orchestrator.cli.fleet import FleetFlags, refuse_conflicting_options
from orchestrator.cli.metrics_file import MetricsFile, check_output_file
from orchestrator.cli.node_selection import NodeSelection, known_nodes
from orchestrator.cli.options import HOSTS_UNREACHABLE, NODES, READ_ONLY_RETRY_TIMEOUT_S, Common
from orchestrator.cli.output import OutputFailed, say, show, warn
from orchestrator.cli.result_lines import ResultDetails, dry_run_found_work
from orchestrator.cluster.connection import DryRun
from orchestrator.cluster.unfinished.check import refuse_unfinished
from orchestrator.commands.certificates import hints, hosts
from orchestrator.commands.certificates import output as listing
from orchestrator.commands.certificates.command import Options, read_own_kubeconfig
from orchestrator.commands.certificates.execution import continue_replacement, renew_remaining_nodes, run_prepared
from orchestrator.commands.certificates.facts import CaKind
from orchestrator.commands.certificates.fleet import show_fleet
from orchestrator.commands.certificates.outcomes import finish_renewal, has_run, wrap_up_run
from orchestrator.commands.certificates.renewal import prepare_renewal
from orchestrator.commands.certificates.replacement import ReplacementOptions, prepare_replacement
from orchestrator.errors import BadUsage, Refused
from orchestrator.kube.durations import long_duration
from orchestrator.kube.selectors import parse_selector
from orchestrator.local.paths import replace_file
from orchestrator.maintenance.declared_checks import parse_accept
from orchestrator.messages import suggest
from orchestrator.operations import App, RunOutcome

#: In a renewal's metadata: the nodes that it knew about, if the API could not list them.
_KNOWN_NODES = "seen"
#: How that metadata spells the accepted checks. Earlier releases read it too.
_STORED_SPELLING = {"EtcdAlarm": "etcd-alarm", "Unverified": "unverified"}
#: The `outcome` of `replace-ca` in JSON. Scripts compare it, so it keeps its wording.
_REPLACED = "switched to the new authorities"
_PODS = "Pods"  # a heading in the help

Via = Annotated[
    list[str] | None,
    typer.Option(
        "--via", "--node", metavar="[USER@]HOST", rich_help_panel=NODES, show_default="the saved node list",
        help="If the API is down, find the other hosts through this control plane node. Can be repeated.",
    ),
]  # fmt: skip


@dataclass(frozen=True, slots=True, kw_only=True)
class CertificateFlags:
    """The options of the commands that change certificates."""

    via: Via = None
    skip_nodes: Annotated[
        list[str] | None,
        typer.Option(
            "--skip-node", "--skip", metavar="NODE", rich_help_panel=NODES, autocompletion=complete_nodes,
            help="Do not contact this node, for example because it is down. Can be repeated.",
        ),
    ] = None  # fmt: skip
    detour: Annotated[
        bool,
        typer.Option(
            "--detour/--no-detour", help="While an API server restarts, redirect its clients to another with iptables."
        ),
    ] = True
    update_kubeconfig: Annotated[
        bool,
        typer.Option(
            "--update-kubeconfig/--no-update-kubeconfig", help="Write the new certificates to your own kubeconfig."
        ),
    ] = True


@command(
    "orchestrator certificates",
    "orchestrator certificates --expires-within 30d",
    "orchestrator certificates --via root@cp-1",
    ssh=True,
    exits={
        HOSTS_UNREACHABLE: "A host or a file could not be read; the others are listed",
        Refused.exit_code: "With --expires-within: a certificate expires within that time, or is not valid",
    },
)
def certificates(
    ctx: typer.Context,
    expires_within: Annotated[
        str | None,
        typer.Option(
            "--expires-within", "--check", metavar="DURATION",
            help="Exit with code 20 if a certificate expires within this time, such as 30d.",
        ),
    ] = None,
    metrics_file: MetricsFile = None,
    via: Via = None,
    *,
    fleet_flags: FleetFlags,
    common: Common,
) -> None:  # fmt: skip
    """List the certificates on all nodes, and when they expire.

    The list includes CAs, kubeconfigs, kubelet certificates and your own. It is read from the hosts, so it works even
    when expired certificates have taken the API down.
    """
    # Typer also calls this function before a subcommand, which would not see the options in front of it.
    if subcommand := ctx.invoked_subcommand:
        sources = [ctx.get_parameter_source(name) for name in ctx.params]
        if any(source and source.name == "COMMANDLINE" for source in sources):
            raise BadUsage(
                f"put the options after `{subcommand}`",
                remedy=suggest.orchestrator("certificates", subcommand, "--help"),
            )
        return
    within_s = 0.0 if expires_within is None else long_duration(expires_within, "--expires-within")
    if fleet_flags.given:
        refuse_conflicting_options("--via", "--metrics-file")
        show_fleet(fleet_flags.clusters(common), common)
        return
    if metrics_file:
        check_output_file(metrics_file)
    app = create_app(common, retry_timeout_s=READ_ONLY_RETRY_TIMEOUT_S, dry_run=DryRun.CLIENT)
    survey = hosts.survey_hosts(app, via or (), skip=(), say=say)
    context = app.session.choice.context
    now = app.clock.wall()
    user_config = read_own_kubeconfig(app)
    rows = listing.list_rows(survey, user_config, context, now, within_s)
    if metrics_file:
        samples = listing.metrics(survey, rows, context, now, app.session.ca_sha256)
        try:
            replace_file(metrics_file, samples.encode(), 0o644)
        except OSError as err:
            raise OutputFailed(f"{metrics_file}: {err.strerror}") from err
    show(common.output, listing.document(survey, rows), listing.table(rows, now, wide=common.wide))
    _warn_about_gaps(survey)
    for line in listing.describe_due(rows, expires_within, now):
        say(line)
    if expires_within is not None and any(row.due for row in rows):
        raise typer.Exit(Refused.exit_code)
    if listing.read_errors(survey):
        raise typer.Exit(HOSTS_UNREACHABLE)


def _warn_about_gaps(survey: hosts.Survey) -> None:
    if listing.cas_being_replaced(survey):
        warn(f"warning: both the old and the new CAs are trusted. To finish the replacement: {hints.replace_ca()}")
    if not survey.has_all_nodes:
        warn("warning: the API cannot list the nodes, so some may be missing")
    for why in listing.read_errors(survey):
        warn(f"warning: not listed: {why}")
    for remedy in dict.fromkeys(err.remedy for err in survey.unreached.values()):
        say(f"hint: {remedy}")


@command(
    "orchestrator certificates renew --dry-run",
    "orchestrator certificates renew",
    "orchestrator certificates renew node-7",
    "orchestrator certificates renew --via root@cp-1",
    ssh=True,
    makes_changes=True,
    exits={4: PAUSED_BY_HOLD},
)
def renew(
    accept: Annotated[
        list[str] | None,
        typer.Option(
            "--accept",
            metavar="NAME",
            autocompletion=complete_checks,
            help="Override a safety check: EtcdAlarm or Unverified. Can be repeated.",
        ),
    ] = None,
    *,
    flags: CertificateFlags,
    selection: NodeSelection,
    common: Common,
) -> None:
    """Renew certificates, and restart the components that use them.

    By default, all nodes are renewed. Control plane nodes restart one at a time, so with three of them there is no API
    downtime. Kubelets get new certificates only if they have not rotated their own. If your kubeconfig is a copy of
    admin.conf, it is updated too.

    New certificates use the certSANs, validity period and key algorithm from kubeadm's configuration.

    The command needs only SSH, so it works even if all certificates have expired and the API is down.
    """
    selection.check(required=False)
    selection.refuse_empty_option()
    accepted = parse_accept("certificates renew", accept)
    options = Options(detour=flags.detour, kubeconfig=flags.update_kubeconfig, accept=accepted)
    app = create_app(common, retry_timeout_s=READ_ONLY_RETRY_TIMEOUT_S)
    survey = hosts.survey_hosts(app, flags.via or (), split_commas(flags.skip_nodes), say)
    selected = _selected_nodes(survey, selection)
    refuse_unfinished(app.reader, "certificates renew", _involved_nodes(survey, selected))
    prepared = prepare_renewal(app, survey, selected, options)

    # Without the API, the list of nodes may be incomplete. A second run renews the rest once the API is back.
    renews_all = not selected
    may_miss_nodes = not survey.has_all_nodes and renews_all
    stored_accept = tuple(_STORED_SPELLING.get(name, name) for name in accepted)
    metadata = {_KNOWN_NODES: sorted(survey.nodes), "accept": stored_accept} if may_miss_nodes else {}
    first = run_prepared(app, prepared, accepted, metadata)
    outcomes = [first]
    if may_miss_nodes and has_run(first):
        second = renew_remaining_nodes(app, first, list(survey.nodes), accepted)
        if second:
            outcomes.append(second)
    perform.finish(app, first, common.output, "renewed", result_text=finish_renewal(app, outcomes))


def _selected_nodes(survey: hosts.Survey, selection: NodeSelection) -> tuple[str, ...]:
    """Return the selected nodes, or () for all of them. Unlike `NodeSelection.resolve`, this needs no credentials."""
    if not selection.selector:
        return known_nodes(selection.nodes or (), list(survey.nodes))
    if not survey.has_all_nodes:
        raise Refused(
            "--selector needs the node labels, but the API is down", remedy="pass node names or --all instead"
        )
    selector = parse_selector("--selector", selection.selector)
    # A host without any label is not a node, and must not match a selector such as `zone!=a`.
    if selected := tuple(name for name, node in survey.nodes.items() if node.labels and selector.holds(node.labels)):
        return selected
    problem = f"no node matches the selector {selection.selector}"
    if not selection.allow_empty:
        raise BadUsage(problem, remedy="check the selection, or pass --allow-empty")
    say(f"{problem}: nothing to do")
    raise typer.Exit


def _involved_nodes(survey: hosts.Survey, selected: Sequence[str]) -> list[str]:
    """Return the nodes that a renewal changes, and the control plane nodes, which have the CAs and the run's lock."""
    if not selected:
        return list(survey.hosts)
    return [node for node, host in survey.hosts.items() if node in selected or host.is_control_plane]


def resume_renewal(app: App, run: str, resume_run: Callable[[str], RunOutcome]) -> RunOutcome:
    """Resume a renewal, and then renew the nodes that the run could not know about."""
    outcome = resume_run(run)
    resumed_run = app.origin  # `resume_run` has set this to the run's journal
    if resumed_run and (known := resumed_run.meta.get(_KNOWN_NODES)):
        renew_remaining_nodes(app, outcome, known, parse_accept("certificates renew", resumed_run.meta.get("accept")))
    return outcome


@command(
    "orchestrator certificates replace-ca --dry-run",
    "orchestrator certificates replace-ca --keep-old",
    "orchestrator certificates replace-ca",
    "orchestrator certificates replace-ca --only etcd",
    ssh=True,
    makes_changes=True,
    exits={4: PAUSED_BY_HOLD},
)
def replace_ca(
    only: Annotated[
        list[str] | None,
        typer.Option(
            "--only", metavar="CA", autocompletion=one_of("cluster", "etcd", "front-proxy", "service-accounts"),
            help="Replace only these: cluster, etcd, front-proxy or service-accounts. Can be repeated.",
        ),
    ] = None,
    keep_old: Annotated[
        bool, typer.Option("--keep-old", help="Pause while both the old and the new CAs are trusted.")
    ] = False,
    restart_pods: Annotated[
        bool,
        typer.Option(
            "--restart-pods/--no-restart-pods", rich_help_panel=_PODS,
            help="Restart workloads that mount a service account token.",
        ),
    ] = True,
    delete_emptydir_data: Annotated[
        bool,
        typer.Option(
            "--delete-emptydir-data", rich_help_panel=_PODS,
            help="Also restart workloads with emptyDir volumes. Their data is lost.",
        ),
    ] = False,
    accept: Annotated[
        list[str] | None,
        typer.Option(
            "--accept",
            metavar="NAME", autocompletion=complete_checks,
            help="Override a safety check: EtcdAlarm, StalePods or NoCrossSigning. Can be repeated.",
        ),
    ] = None,
    *,
    flags: CertificateFlags,
    common: Common,
) -> None:  # fmt: skip
    """Rotate the cluster's CAs and the service account signing key.

    Both the old and the new CAs are trusted while every component and pod gets new credentials. Then the old CAs are
    removed. With three control plane nodes, there is no API downtime. Workloads that would lose data or not come back
    are listed instead of restarted.

    All other kubeconfigs stop working at the end. To distribute new ones first, use --keep-old, and later run the
    command again without it.
    """
    wanted = split_commas(only)
    if unknown := [name for name in wanted if name not in tuple(CaKind)]:
        raise BadUsage(f'invalid --only "{unknown[0]}"', remedy=f"use one or more of: {', '.join(CaKind)}")
    options = ReplacementOptions(
        only=tuple(ca for ca in CaKind if ca in wanted),
        keep_old=keep_old,
        restart_pods=restart_pods,
        delete_emptydir_data=delete_emptydir_data,
        detour=flags.detour,
        kubeconfig=flags.update_kubeconfig,
        accept=parse_accept("certificates replace-ca", accept),
    )
    app = create_app(common, retry_timeout_s=READ_ONLY_RETRY_TIMEOUT_S)
    survey = hosts.survey_hosts(app, flags.via or (), split_commas(flags.skip_nodes), say)
    refuse_unfinished(app.reader, "certificates replace-ca", survey.hosts, survey.nodes.values())
    outcome = run_prepared(app, prepare_replacement(app, survey, options), options.accept, metadata={})
    outcome = continue_replacement(app, outcome, options, via=flags.via or (), skip=split_commas(flags.skip_nodes))
    if dry_run_found_work(outcome):
        text = f"The CAs would be replaced{perform.result_suffix(app)}."
    else:
        text = wrap_up_run(app, outcome)
    perform.finish(app, outcome, common.output, _REPLACED, result_text=text or "There is nothing to do.")


def resumed_result(app: App, outcome: RunOutcome, *, shown: bool = True) -> ResultDetails:  # noqa: ARG001
    """Return the last lines of a resumed run.

    `shown` is ignored, because the node list has to be saved in any case.
    """
    return ResultDetails(json_fields={}, text=wrap_up_run(app, outcome))
