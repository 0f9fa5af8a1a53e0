"""The arguments and flags of `upgrade rollback`."""

from __future__ import annotations

from typing import Annotated

import typer

from orchestrator.cli import perform
from orchestrator.cli.command_line import typed_arguments
from orchestrator.cli.completion import complete_nodes
from orchestrator.cli.context import create_app
from orchestrator.cli.declare import command
from orchestrator.cli.drain_flags import DrainFlags, drain_params
from orchestrator.cli.hook_flags import HookFlags, read_hooks
from orchestrator.cli.options import Accept, Common
from orchestrator.cli.output import say
from orchestrator.cli.roll_settings import roll_settings
from orchestrator.cli.upgrade_flags import Detour
from orchestrator.cluster.connection import DryRun
from orchestrator.commands.upgrade import result, summary
from orchestrator.commands.upgrade.rollback import command as rollbacks
from orchestrator.commands.upgrade.rollback.settings import SettingsChoice
from orchestrator.errors import GoalNotReached, Refused
from orchestrator.kube.durations import duration
from orchestrator.maintenance.declared_checks import parse_accept


@command(
    "orchestrator upgrade rollback",
    "orchestrator upgrade rollback node-1 --dry-run",
    "orchestrator upgrade rollback cp-1 --old-settings",
    ssh=True,
    makes_changes=True,
    cordons=True,
)
def rollback(
    node: Annotated[
        str,
        typer.Argument(
            metavar="NODE",
            help="A node, or a host with systemd services. Omit it to roll back the whole upgrade or trial.",
            autocompletion=complete_nodes,
            show_default=False,
        ),
    ] = "",
    *,
    keep_settings: Annotated[
        bool | None,
        typer.Option(
            "--keep-settings/--old-settings",
            help="Keep the static pods' current flags and volumes, or restore those from before the upgrade.",
            show_default="keep; you must choose if the API server is down",
        ),
    ] = None,
    accept: Accept = None,
    drains: DrainFlags,
    hooks: HookFlags,
    detour: Detour = True,
    common: Common,
) -> None:
    """Roll back the last upgrade, or one node, to the previous version.

    Without a node, this rolls back the workers and then the control plane, one node at a time, and uncordons the nodes
    that a stopped upgrade has left cordoned. No data is lost. The plan lists what is not rolled back.

    Workers get their old kubelet configuration. Static pods keep the flags and volumes that you have changed since the
    upgrade. Rolling back a trial drains no node.

    If you name the node of the only etcd member, the older etcd may need its old data, so later changes are lost; you
    are asked first. If the only API server is down, name its node, on the machine that started the upgrade.
    """
    accepted = parse_accept("upgrade rollback", accept)
    choice = SettingsChoice(keep_settings, accepted, node)
    app = create_app(common)
    timeout_s = duration(drains.drain_timeout, "--drain-timeout") or None  # 0 means no limit
    # --detour redirects new connections while an API server restarts. Its default must not override the trial's option.
    detour_was_given = any(argument.option == "--detour" for argument in typed_arguments())
    prepared = rollbacks.prepare(
        app,
        node,
        flags=drain_params(drains),
        drain_timeout_s=timeout_s,
        detour=detour if detour_was_given else None,  # None: as the trial was started
        hooks=read_hooks(hooks),
        choice=choice,
        settings=roll_settings(),
        say=say,
    )
    overview = f"\n{summary.rollback_confirmation(prepared, app.cluster_label, accepted)}\n"
    if app.settings.dry_run is not DryRun.NONE:
        say(overview)
    metadata = {result.NOT_ROLLED_BACK: summary.remainder_lines(prepared)}
    try:
        outcome = perform.run_plan(app, prepared.plan, summary=overview, metadata=metadata)
    except Refused as err:
        if not err.run and (hint := rollbacks.first_worker_hint(prepared)):
            err.remedy = f"{hint}\n{err.remedy}"
        raise
    if outcome.run and any(each.is_refused for each in prepared.remainders):
        lines = ["only a part of the upgrade was rolled back", *summary.remainder_lines(prepared)]
        raise GoalNotReached("\n".join(lines), remedy="fix that, then repeat this command")
    text = result.last_lines(outcome.run, app.cluster_label, app.reader) if outcome.run else ""
    perform.finish(app, outcome, common.output, "rolled back", result_text=text)
