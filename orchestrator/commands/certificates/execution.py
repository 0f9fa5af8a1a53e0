"""Run a renewal or a CA replacement. One that begins while the API is down needs more runs once it is back."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from typing import Any

from orchestrator.cli import perform
from orchestrator.cli.output import discard, say, warn, write_stderr
from orchestrator.cluster.connection import DryRun
from orchestrator.commands.certificates import hosts
from orchestrator.commands.certificates.command import Options, PreparedRun, describe_skipped
from orchestrator.commands.certificates.outcomes import NOT_RESTARTED, ca_node_of, has_run, needs_another_run
from orchestrator.commands.certificates.renewal import prepare_renewal
from orchestrator.commands.certificates.replacement import ReplacementOptions, prepare_replacement
from orchestrator.commands.certificates.steps import read_host
from orchestrator.engine.runner import Preview
from orchestrator.errors import Refused
from orchestrator.messages import suggest
from orchestrator.messages.text import names
from orchestrator.operations import App, RunOutcome
from orchestrator.output import previews

#: A CA replacement that begins without the API may need one more run for the other nodes, and one for the pods.
_MAX_FOLLOW_UP_RUNS = 2


def run_prepared(app: App, prepared: PreparedRun, accepted: Sequence[str], metadata: dict[str, Any]) -> RunOutcome:
    """Show the plan with its warnings and the `accepted` safety checks, ask for confirmation, and run it."""

    def show_plan(steps: tuple[Preview, ...]) -> None:
        if steps and (app.settings.verbose or app.settings.dry_run is not DryRun.NONE):
            write_stderr(previews.text(steps))
        for warning in prepared.warnings:
            warn(f"warning: {warning}")
        if prepared.summary:
            title = prepared.plan.title
            lines = list(prepared.summary)
            if accepted:
                lines.append(f"Accepted: {', '.join(accepted)}")
            say(f"{title[0].upper()}{title[1:]} in cluster {app.cluster_label}")
            write_stderr("".join(f"  {line}\n" for line in lines))

    return app.perform(
        perform.with_health_checks(app, prepared.plan),
        on_preview=show_plan,
        metadata={**metadata, NOT_RESTARTED: prepared.not_restarted},
    )


def renew_remaining_nodes(
    app: App, outcome: RunOutcome, known: list[str], accept: tuple[str, ...]
) -> RunOutcome | None:
    """Renew the nodes that only the API knows, now that it is back. The user has already confirmed all nodes."""
    source = ca_node_of(outcome.plan)
    all_nodes = hosts.list_nodes(app, source)
    if not all_nodes:
        check = suggest.orchestrator("certificates")
        warn(f"warning: cannot list the nodes through {source}, so some may not have been renewed. To check: {check}")
        return None
    survey = hosts.Survey(has_all_nodes=True)
    survey.read(app, [node for node in all_nodes if node.name not in known], skip=())
    if new_nodes := list(survey.hosts):
        survey.hosts[source] = read_host(app.reader, source)  # only for its CAs: it is not renewed again
        app.settings = replace(app.settings, yes=True)
        options = Options(detour=False, kubeconfig=False, accept=accept)
        try:
            prepared = prepare_renewal(app, survey, new_nodes, options)
        except Refused as err:
            err.add_note(f"this only concerns {names(new_nodes)}: run {outcome.run} has renewed the other nodes")
            raise
        return run_prepared(app, prepared, accept, metadata={})
    for warning in describe_skipped(survey):
        warn(f"warning: {warning}")
    return None


def continue_replacement(
    app: App, outcome: RunOutcome, options: ReplacementOptions, *, via: Sequence[str], skip: Sequence[str]
) -> RunOutcome:
    """Finish a replacement that began without the API. Return the last outcome, with the total duration.

    If invalid CAs have taken the API down, a replacement takes up to three runs:

    1. Install the new CAs on the known hosts, which brings the API back. `outcome` is that of this run.
    2. Do the same on any other nodes that the API then lists.
    3. Restart the pods.
    """
    for _ in range(_MAX_FOLLOW_UP_RUNS):
        if not has_run(outcome) or not needs_another_run(outcome):
            break
        app.settings = replace(app.settings, yes=True)  # the user has confirmed the whole replacement
        survey = hosts.survey_hosts(app, via, skip, say=discard)
        try:
            prepared = prepare_replacement(app, survey, options)
        except Refused as err:
            err.add_note(f"before that, run {outcome.run} has installed the new CAs on its hosts")
            raise
        later = run_prepared(app, prepared, options.accept, metadata={})
        outcome = replace(later, took_s=outcome.took_s + later.took_s)
    return outcome
