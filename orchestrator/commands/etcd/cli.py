"""`orchestrator etcd status`, `defrag` and `disarm`."""

from __future__ import annotations

from typing import Annotated

import typer

from orchestrator.cli import perform
from orchestrator.cli.context import create_app
from orchestrator.cli.declare import command
from orchestrator.cli.options import HOSTS_UNREACHABLE, READ_ONLY_RETRY_TIMEOUT_S, Common, From
from orchestrator.cli.output import say, show
from orchestrator.cluster.connection import DryRun
from orchestrator.commands.etcd import command as etcd_command
from orchestrator.commands.etcd import output as report
from orchestrator.commands.etcd.command import defragment
from orchestrator.engine import journal, runs
from orchestrator.engine.plan import Needed, Plan
from orchestrator.maintenance.backups import offline_etcd as offline
from orchestrator.maintenance.backups.repository import Repository, default_directory
from orchestrator.messages.text import bare_node_name, elapsed
from orchestrator.operations import App, RunOutcome
from orchestrator.output.text import count

#: The JSON `outcome` of `etcd disarm`. It has been released, so it cannot change.
_DISARMED_IN_JSON = "cared for"


@command(
    "orchestrator etcd status",
    "orchestrator etcd status --via cp-1 -v",
    "orchestrator etcd status -o json | jq .members",
    ssh=True,
    exits={
        0: "At least one host responded, even if etcd is unhealthy",
        HOSTS_UNREACHABLE: "No host could be reached",
        20: "etcd is managed by a provider, k3s or RKE2",
    },
)
def status(
    node: Annotated[
        list[str] | None,
        typer.Option(
            "--via", "--node", metavar="HOST",
            help="Connect to this control plane node instead of asking the API server. Can be repeated.",
        ),
    ] = None,
    source: From = None,
    *,
    common: Common,
) -> None:  # fmt: skip
    """Show the etcd members with their role, version, health and size.

    With several members, add -v for each member's addresses, certificates, data directory and latencies.

    The command queries the members directly, so it also works while the API server is down. It then finds the control
    plane nodes in the saved node list, the newest snapshot, or an earlier run on this machine.
    """
    app = create_app(common, retry_timeout_s=READ_ONLY_RETRY_TIMEOUT_S)
    names = tuple(dict.fromkeys(bare_node_name(name) for name in node or ()))
    # If the API is down, the newest snapshot can tell which hosts to ask.
    repository = Repository(app, [*(source or ()), str(default_directory())])
    etcd = offline.read_status(app, repository, names, say)
    show(common.output, report.document(etcd), report.table(etcd, verbose=common.verbose, wide=common.wide))
    if not etcd.hosts:
        raise typer.Exit(HOSTS_UNREACHABLE)


@command(
    "orchestrator etcd defrag --dry-run",
    "orchestrator etcd defrag",
    "orchestrator etcd defrag --above 0.2 --at-least 10",
    ssh=True,
    makes_changes=True,
)
def defrag(
    above: Annotated[
        float,
        typer.Option(
            "--above", metavar="FRACTION", min=0.0, max=1.0,
            help="Defragment a member only if more than this fraction of its database is unused.",
        ),
    ] = 0.5,
    min_freed_mb: Annotated[
        int,
        typer.Option("--at-least", metavar="MB", min=0, help="Defragment a member only if that frees more than this."),
    ] = 64,
    *,
    common: Common,
) -> None:  # fmt: skip
    """Defragment etcd one member at a time, the leader last.

    A member serves no requests while it is being defragmented, so all other members must be healthy. With a single
    member, API requests wait until it has finished.
    """
    app = create_app(common)
    plan = defragment(app, min_unused_fraction=above, min_bytes=min_freed_mb * 1_000_000)
    outcome = _run_defragmentation(app, plan)
    members = count(len(plan.nodes()), "etcd member")
    if not _needed_steps(outcome):
        summary = "Nothing to do: no member has enough unused space (see --above and --at-least)."
    elif app.settings.dry_run is not DryRun.NONE:
        summary = f"Would defragment {_needed_steps(outcome)} of {members}{perform.result_suffix(app)}."
    else:
        summary = f"Defragmented {_changed_steps(outcome)} of {members} in {elapsed(outcome.took_s)}."
    perform.finish(app, outcome, common.output, "defragmented", result_text=summary)


@command("orchestrator etcd disarm --dry-run", "orchestrator etcd disarm", ssh=True, makes_changes=True)
def disarm(*, common: Common) -> None:
    """Free space in etcd and clear the NOSPACE alarm.

    The command compacts old revisions, defragments each member, and clears the alarm. The API server rejects writes
    during the alarm, so the run keeps its lock on the disk of a control plane node.
    """
    app = create_app(common)
    plan = etcd_command.disarm(app, say)
    outcome = _run_defragmentation(app, plan)
    if not _needed_steps(outcome):
        summary = "Nothing to do: etcd has no active alarm."
    elif app.settings.dry_run is not DryRun.NONE:
        summary = f"Would compact and defragment etcd, and clear the NOSPACE alarm{perform.result_suffix(app)}."
    else:
        summary = f"Cleared the NOSPACE alarm in {elapsed(outcome.took_s)}. etcd accepts writes again."
    perform.finish(app, outcome, common.output, _DISARMED_IN_JSON, result_text=summary)


def _run_defragmentation(app: App, plan: Plan) -> RunOutcome:
    """Run a plan that defragments each member. A single member has no other that serves requests meanwhile."""
    if len(plan.nodes()) != 1:
        return perform.run_plan(app, plan)
    title = perform.describe_plan(plan, app.cluster_label)
    summary = f"{title}\nAPI downtime: requests wait while the only etcd member is defragmented."
    return perform.run_plan(app, plan, summary=summary, terminal_asks=True)


def _needed_steps(outcome: RunOutcome) -> int:
    return sum(isinstance(preview.decision, Needed) for preview in outcome.previews)


def _changed_steps(outcome: RunOutcome) -> int:
    """Count from the journal: each step decides again when its turn comes, and may differ from its preview."""
    return len(journal.read(runs.directory(outcome.run)).durations)
