"""`certificates`, `certificates renew` and `certificates replace-ca`."""

from __future__ import annotations

import contextlib
import re
from collections.abc import Callable
from dataclasses import dataclass, replace
from typing import Annotated, Any

import typer

from orchestrator.accepting import accepted_names
from orchestrator.certificates import command as commands
from orchestrator.certificates import hosts, output, preflight
from orchestrator.certificates.clients import describe_left
from orchestrator.certificates.cluster_steps import RestartPodsParams
from orchestrator.certificates.facts import KEPT_DIRECTORY, Authority, Phase
from orchestrator.certificates.own_kubeconfig import read_own
from orchestrator.certificates.renewal import prepare_renewal
from orchestrator.certificates.replacement import ReplacementOptions, prepare_replacement
from orchestrator.certificates.steps import (
    BeginPhaseParams,
    FinishReplacementParams,
    RestartReadersParams,
    WriteFilesParams,
    read_host,
)
from orchestrator.cli import perform
from orchestrator.cli.context import application, split
from orchestrator.cli.declare import command
from orchestrator.cli.metrics_file import MetricsFile, check_output_file
from orchestrator.cli.node_selection import known_nodes
from orchestrator.cli.options import PATIENCE_S, UNREACHED, Common, Nodes
from orchestrator.cli.output import OutputFailed, discard, say, show, tell, warn
from orchestrator.cluster.connection import DryRun
from orchestrator.cluster.inventory import save_nodes
from orchestrator.cluster.unfinished.check import refuse_unfinished
from orchestrator.engine import journal, runs
from orchestrator.engine.runner import Preview
from orchestrator.errors import BadUsage, OrchestratorError, Refused
from orchestrator.kube.session import connect
from orchestrator.operations import App, RunOutcome
from orchestrator.output import previews
from orchestrator.paths import replace_file

_UNIT_S = {"h": 3600, "d": 86400, "w": 7 * 86400, "y": 365 * 86400}
#: In a run's metadata: the workloads and pods that it does not restart, each with the reason.
_NOT_RESTARTED = "not_restarted"
#: The `outcome` of `replace-ca` in JSON. Scripts compare it, so it keeps its wording.
_REPLACED = "switched to the new authorities"

ControlPlanes = Annotated[
    list[str] | None,
    typer.Option(
        "--node", metavar="HOST", help="A control plane node to SSH to, if the API is down and no node list is saved."
    ),
]


@dataclass(frozen=True, slots=True, kw_only=True)
class CertificateFlags:
    """The options of the commands that change certificates."""

    named: ControlPlanes = None
    skip: Annotated[
        list[str] | None, typer.Option("--skip", metavar="NODE", help="Leave out this node. Can be repeated.")
    ] = None
    detour: Annotated[
        bool,
        typer.Option(
            "--detour/--no-detour", help="While an API server restarts, iptables sends its clients to another one."
        ),
    ] = True
    update_kubeconfig: Annotated[
        bool,
        typer.Option(
            "--update-kubeconfig/--no-update-kubeconfig", help="Put the new certificates into your own kubeconfig."
        ),
    ] = True


@command("orchestrator certificates", "orchestrator certificates --check 30d", ssh=True)
def certificates(
    ctx: typer.Context,
    check: Annotated[
        str | None,
        typer.Option("--check", metavar="TIME", help="Exit with 20 if one expires within this time, like 30d."),
    ] = None,
    metrics_file: MetricsFile = None,
    named: ControlPlanes = None,
    *,
    common: Common,
) -> None:
    """List the certificates of all control planes and nodes: who uses them, and when they expire.

    The list includes CAs, kubeconfigs, the kubelets' own certificates, and yours. It is read from the hosts,
    so it also works when the API server accepts nobody.
    """
    if below := ctx.invoked_subcommand:
        if any(getattr(ctx.get_parameter_source(name), "name", "") == "COMMANDLINE" for name in ctx.params):
            raise BadUsage(f"options stand before `{below}`", remedy=f"orchestrator certificates {below} --help")
        return
    within_s = 0 if check is None else _seconds(check)
    if metrics_file:
        check_output_file(metrics_file)
    app = application(common, patience_s=PATIENCE_S, dry_run=DryRun.CLIENT)
    found = hosts.survey(app, named or (), (), say)
    choice, now = app.session.choice, app.clock.wall()
    own = read_own([str(path) for path in choice.files], choice.context)
    rows = output.listed(found, own, choice.context, now, within_s)
    if metrics_file:
        try:
            replace_file(metrics_file, output.metrics(found, rows, choice.context, now).encode(), 0o644)
        except OSError as err:
            raise OutputFailed(f"{metrics_file}: {err.strerror}") from err
    show(common.output, output.document(found, rows), output.table(rows, now))
    _tell_of_gaps(found)
    for line in output.complaints(rows, check, now):
        say(line)
    if check is not None and any(row.due for row in rows):
        raise typer.Exit(Refused.exit_code)
    if output.unread(found):
        raise typer.Exit(UNREACHED)


def _tell_of_gaps(found: hosts.Survey) -> None:
    if output.replacing(found):
        warn("the old and the new CAs are both trusted; to finish: orchestrator certificates replace-ca")
    if not found.listed:
        warn("the API cannot list the nodes, so some may be missing")
    for why in output.unread(found):
        warn(f"not read: {why}")
    for remedy in dict.fromkeys(err.remedy for err in found.unreached.values()):
        say(f"hint: {remedy}")


def _seconds(text: str) -> int:
    parts = re.fullmatch(r"([0-9]{1,6})([hdwy])", text.lower())
    if not parts:
        raise BadUsage(f'invalid --check "{text}": must be a number with h, d, w or y', remedy="such as --check 30d")
    return int(parts[1]) * _UNIT_S[parts[2]]


@command(
    "orchestrator certificates renew --dry-run",
    "orchestrator certificates renew --node root@cp-1",
    ssh=True,
    changes=True,
)
def renew(
    nodes: Nodes = None,
    accept: Annotated[
        list[str] | None,
        typer.Option("--accept", metavar="CHECK", help="Continue despite this failed check: etcd-alarm, unverified."),
    ] = None,
    *,
    flags: CertificateFlags,
    common: Common,
) -> None:
    """Renew the certificates of all nodes, or of some, and restart what reads them.

    Control planes restart one after another: with three, the API stays reachable. Kubelets get new certificates if
    they have not renewed their own. Your kubeconfig gets the new admin.conf's, if it is a copy of admin.conf.

    New certificates get the certSANs, the validity period and the key algorithm of kubeadm's configuration.

    This also works when all certificates have expired and the API is down, over SSH alone.
    """
    accepted = _accepted(accept, (preflight.ETCD_ALARM, preflight.UNVERIFIED))
    options = commands.Options(detour=flags.detour, kubeconfig=flags.update_kubeconfig, accept=accepted)
    app = application(common, patience_s=PATIENCE_S)
    found = hosts.survey(app, flags.named or (), split(flags.skip), say)
    only = known_nodes(nodes or (), list(found.nodes))
    involved = [node for node, host in found.hosts.items() if not only or node in only or host.is_control_plane]
    refuse_unfinished(app.reader, "certificates renew", involved)
    prepared = prepare_renewal(app, found, only, options)
    search = not found.listed and not only
    outcome = _run(app, prepared, {"seen": sorted(found.nodes), "accept": accepted} if search else {})
    later = _renew_unseen(app, outcome, list(found.nodes), accepted) if search and outcome.run else ()
    done = "would be renewed" + perform.suffix(app) if outcome.exit_code else "renewed"
    table = "\n".join(f"node/{node} {done}" for node in (*_changed_nodes(outcome), *later))
    perform.finish(app, outcome, common.output, "renewed", table=table, text=result(app, outcome)[1])


def _changed_nodes(outcome: RunOutcome) -> tuple[str, ...]:
    """Return the nodes whose files a run changes. Other nodes of its plan are only asked."""
    return tuple(step.node for step in outcome.plan.steps_of(WriteFilesParams))


def _accepted(values: list[str] | None, known: tuple[str, ...]) -> tuple[str, ...]:
    """Return the values of `--accept`."""
    accepted = split(values)
    accepted_names(accepted, known)
    return accepted


def resume_renewal(app: App, run: str, go_on: Callable[[str], RunOutcome]) -> RunOutcome:
    """Resume a renewal with `go_on`, and then renew the nodes that the run could not know."""
    outcome = go_on(run)
    if app.origin and (seen := app.origin.meta.get("seen")):
        _renew_unseen(app, outcome, seen, tuple(app.origin.meta.get("accept", ())))
    return outcome


def _renew_unseen(app: App, outcome: RunOutcome, seen: list[str], accept: tuple[str, ...]) -> tuple[str, ...]:
    """Renew and return the nodes that only the API knows, now that it is back. The operator has confirmed all nodes."""
    source = next(outcome.plan.steps_of(RestartReadersParams)).params.source
    found = hosts.Survey(listed=True)
    found.read(app, [node for node in hosts.list_nodes(app, source) if node.name not in seen], ())
    if only := list(found.hosts):
        found.hosts[source] = read_host(app.reader, source)
        app.settings = replace(app.settings, yes=True)
        options = commands.Options(detour=False, kubeconfig=False, accept=accept)
        return _changed_nodes(_run(app, prepare_renewal(app, found, only, options), {}))
    for warning in commands.left_out(found):
        warn(f"warning: {warning}")
    return ()


@command(
    "orchestrator certificates replace-ca --dry-run",
    "orchestrator certificates replace-ca --keep-old",
    ssh=True,
    changes=True,
)
def replace_ca(
    only: Annotated[
        list[str] | None,
        typer.Option("--only", metavar="WHAT", help="Replace only: cluster, etcd, front-proxy, service-accounts."),
    ] = None,
    keep_old: Annotated[
        bool, typer.Option("--keep-old", help="Stop while old and new are both trusted. Without it, finish.")
    ] = False,
    restart_pods: Annotated[
        bool, typer.Option("--restart-pods/--no-restart-pods", help="Roll out the workloads that use a token.")
    ] = True,
    delete_emptydir_data: Annotated[
        bool, typer.Option("--delete-emptydir-data", help="Also roll out workloads whose emptyDir data is then lost.")
    ] = False,
    accept: Annotated[
        list[str] | None,
        typer.Option("--accept", metavar="CHECK", help="Continue despite this failed check: etcd-alarm, stale-pods."),
    ] = None,
    *,
    flags: CertificateFlags,
    common: Common,
) -> None:
    """Replace the certificate authorities, and the key of the service accounts.

    Old and new are trusted side by side, every component and pod gets its new credentials, then the old ones go. With
    three control planes, the API stays reachable. Workloads that would lose data or not come back are listed, and
    not restarted.

    Kubeconfigs of other people stop working at the end. --keep-old stops before that: hand out new ones, then repeat
    the command without the flag.
    """
    wanted = split(only)
    if unknown := [name for name in wanted if name not in tuple(Authority)]:
        raise BadUsage(f'invalid --only "{unknown[0]}"', remedy=f"name some of: {', '.join(Authority)}")
    options = ReplacementOptions(
        only=tuple(authority for authority in Authority if authority in wanted),
        keep_old=keep_old,
        restart_pods=restart_pods,
        delete_emptydir_data=delete_emptydir_data,
        detour=flags.detour,
        kubeconfig=flags.update_kubeconfig,
        accept=_accepted(accept, (preflight.ETCD_ALARM, preflight.STALE_PODS)),
    )
    app = application(common, patience_s=PATIENCE_S)
    found = hosts.survey(app, flags.named or (), split(flags.skip), say)
    refuse_unfinished(app.reader, "certificates replace-ca", found.hosts, found.nodes.values())
    outcome = _run(app, prepare_replacement(app, found, options), {})
    # Without the API, up to two more runs follow: for the nodes that only the API knows, and then for the pods.
    for _ in range(2):
        if not outcome.run or not _awaits_other_nodes(outcome):
            break
        app.settings = replace(app.settings, yes=True)
        found = hosts.survey(app, flags.named or (), split(flags.skip), discard)
        outcome = _run(app, prepare_replacement(app, found, options), {})
    perform.finish(app, outcome, common.output, _REPLACED, text=result(app, outcome)[1])


def _awaits_other_nodes(outcome: RunOutcome) -> bool:
    """Return whether a replacement has only repaired hosts, so that other nodes or the pods are left."""
    return {step.params.phase for step in outcome.plan.steps_of(BeginPhaseParams)} == {Phase.DROP}


def _run(app: App, prepared: commands.PreparedRun, metadata: dict[str, Any]) -> RunOutcome:
    def show_plan(steps: tuple[Preview, ...]) -> None:
        if app.settings.dry_run is not DryRun.NONE and steps:
            tell(previews.text(steps))
        if prepared.summary:
            tell("".join([f"{prepared.plan.title}:\n", *(f"  {line}\n" for line in prepared.summary)]))
        for warning in prepared.warnings:
            warn(f"warning: {warning}")

    return app.perform(
        prepared.plan, on_preview=show_plan, metadata={**metadata, _NOT_RESTARTED: prepared.not_restarted}
    )


def result(app: App, outcome: RunOutcome, *, shown: bool = True) -> tuple[dict[str, Any], str, int]:  # noqa: ARG001
    """Return what is left for the operator after a run: as JSON, as text, and the exit code."""
    step = next(outcome.plan.steps_of(RestartReadersParams), None)
    if not outcome.run or not step:
        return {}, "", 0
    with contextlib.suppress(OrchestratorError):  # the saved list goes by the kubeconfig's authority, which may be new
        if nodes := hosts.list_nodes(app, step.params.source):
            save_nodes(connect(app.settings.kubeconfig, app.settings.context), nodes)
    lines = [f"the old files are in {KEPT_DIRECTORY}/certificates-… on each node"]
    if any(outcome.plan.steps_of(FinishReplacementParams)):
        lines += _describe_not_restarted(outcome, old_is_trusted=False)
        lines.append("earlier backups have the old CAs; take a new one: orchestrator etcd backup")
    elif _awaits_other_nodes(outcome):
        lines.append("the API is back; to continue with the other nodes and the pods:")
        lines.append("orchestrator certificates replace-ca")
    elif any(outcome.plan.steps_of(BeginPhaseParams)):
        lines += _describe_not_restarted(outcome, old_is_trusted=True)
        lines.append("The old CAs are still trusted. Hand out new kubeconfigs, then remove them with:")
        lines.append("orchestrator certificates replace-ca")
    return {}, "\n".join(lines), 0


def _describe_not_restarted(outcome: RunOutcome, *, old_is_trusted: bool) -> list[str]:
    """Return the text about the pods that a replacement has left running, if there are any."""
    run = journal.read(runs.directory(outcome.run))
    left: dict[str, str] = run.meta.get(_NOT_RESTARTED, {})
    for step in outcome.plan.steps_of(RestartPodsParams):  # it has seen the pods later than the plan
        seen = run.previous.get(step.id, {}).get("left", left)
        left = {name: left.get(name, "started after the run was planned") for name in seen}
    return [describe_left(left, old_is_trusted=old_is_trusted)] if left else []
