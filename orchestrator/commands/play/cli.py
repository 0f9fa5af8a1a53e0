"""`play`: run a playbook on one cluster, or roll it out to a fleet.

A playbook is one run. Each of its commands is a child process, which has its own run if it changes something. A
rollout (`--fleet`) starts `play` again for each cluster, without that flag.
"""

from __future__ import annotations

import json
from collections.abc import Mapping
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Annotated, Any

import typer

from orchestrator.cli import command_line, perform, playbooks, run_metrics
from orchestrator.cli.command_line import options_of, root_command
from orchestrator.cli.completion import complete_checks, complete_contexts
from orchestrator.cli.context import create_app
from orchestrator.cli.declare import command, has_own_quiet
from orchestrator.cli.fleet import PANEL, FleetFile
from orchestrator.cli.lock_wait import when_unlocked
from orchestrator.cli.metrics_file import MetricsFile
from orchestrator.cli.options import Common, DryRunChoice, Quiet
from orchestrator.cli.output import write
from orchestrator.cluster.connection import DryRun
from orchestrator.commands.play.after_failure import handle_failure
from orchestrator.commands.play.dry_run import dry_run_steps
from orchestrator.commands.play.resume import continue_earlier_run
from orchestrator.commands.play.risks import describe_risks
from orchestrator.commands.play.rollout import member
from orchestrator.commands.play.rollout.command import RolloutRequest, roll_out
from orchestrator.commands.play.rollout.ports import RolloutPorts
from orchestrator.commands.play.schema import schema
from orchestrator.engine import runs
from orchestrator.engine.stopping import interrupted_by_sigterm
from orchestrator.errors import BadUsage, OrchestratorError
from orchestrator.kube.durations import duration
from orchestrator.maintenance.automation.playbooks.file import Playbook, Task
from orchestrator.maintenance.automation.playbooks.plan import play as plan_of
from orchestrator.maintenance.automation.playbooks.steps import PlayCommand
from orchestrator.operations import WORK_NEEDED, App
from orchestrator.output.text import columns, count


@dataclass(frozen=True, slots=True, kw_only=True)
class RolloutFlags:
    """The options of a rollout."""

    fleet: FleetFile = None
    approve: Annotated[
        list[str] | None,
        typer.Option("--approve", metavar="STAGE", rich_help_panel=PANEL, help="Let this stage start when it is due."),
    ] = None
    retry: Annotated[
        list[str] | None,
        typer.Option(
            "--retry",
            metavar="CLUSTER",
            rich_help_panel=PANEL,
            help="Resume this cluster's failed run, or repeat an unproven one.",
        ),
    ] = None
    accept: Annotated[
        list[str] | None,
        typer.Option(
            "--accept",
            metavar="NAME",
            autocompletion=complete_checks,
            rich_help_panel=PANEL,
            help="Let the rollout continue despite Unhealthy=NAME (a check or workload), PlaybookChanged, "
            "VariableChanged=NAME or UnprovenVersion.",
        ),
    ] = None
    label: Annotated[
        str,
        typer.Option(
            "--rollout",
            metavar="NAME",
            rich_help_panel=PANEL,
            help="Start a finished rollout over under a new name, such as 2027-01.",
        ),
    ] = ""
    on: Annotated[
        str,
        typer.Option(
            "--on",
            metavar="CONTEXT",
            rich_help_panel=PANEL,
            autocompletion=complete_contexts,
            help="Carry out the runs as Jobs in this management cluster.",
        ),
    ] = ""

    @property
    def needs_fleet(self) -> bool:
        """Whether an option is given that only applies with --fleet."""
        return any((self.approve, self.accept, self.retry, self.label, self.on))


@command(
    "orchestrator play",
    "orchestrator play rolling-upgrade -e version=1.37 --dry-run",
    "orchestrator play ./night.yaml --yes --wait 1h",
    "orchestrator play rolling-upgrade -e version=1.37 --fleet fleet.yaml",
    makes_changes=True,
    window=True,
    own_requests=False,
    exits={4: "Paused by the maintenance window, or a rollout has to wait", 11: "A step failed"},
)
def play(
    playbook: Annotated[
        str | None,
        typer.Argument(
            metavar="PLAYBOOK",
            help="A file, or the name of a built-in playbook.",
            autocompletion=playbooks.complete_playbooks,
        ),
    ] = None,
    *,
    variable: Annotated[
        list[str] | None,
        typer.Option(
            "--var",
            "-e",
            metavar="NAME=VALUE",
            help="Set a variable, or an option of steps: drain.KEY=VALUE, step2.KEY=VALUE. Can be repeated.",
        ),
    ] = None,
    show_schema: Annotated[
        bool, typer.Option("--schema", help="Print the JSON Schema of playbooks, for editors.")
    ] = False,
    wait: Annotated[
        float | None,
        typer.Option(
            "--wait",
            metavar="DURATION",
            help="Wait this long if another run holds the cluster's lock. With --fleet: for soak times and windows.",
            parser=lambda text: duration(text, "--wait"),
        ),
    ] = None,
    rollout: RolloutFlags,
    metrics_file: MetricsFile = None,
    quiet: Quiet = False,
    common: Common,
) -> None:
    """Run the commands in a playbook as one run. Without a playbook, list the built-in ones.

    Every step gets a dry run before the first one starts. If the run stops, `resume` continues inside the step.

    With --fleet, run it on several clusters in stages. Repeat the same command until it exits with 0.
    """
    if show_schema:
        write(f"{json.dumps(schema(root_command()), indent=1)}\n")
        return
    if playbook is None:
        rows = ((name, _description(path)) for name, path in playbooks.built_in_playbooks().items())
        write("\n".join(columns(("PLAYBOOK", "DESCRIPTION"), rows)) + "\n")
        return
    variables = playbooks.given_variables(variable or ())
    if rollout.fleet:
        request = RolloutRequest(
            playbook=playbook,
            variables=variables,
            fleet=rollout.fleet,
            approve=rollout.approve or (),
            retry=rollout.retry or (),
            label=rollout.label,
            on=rollout.on,
            wait_s=wait or 0.0,
            quiet=quiet,
            accept=rollout.accept or (),
            metrics_file=metrics_file,
        )
        raise typer.Exit(roll_out(request, common, RolloutPorts()))
    if rollout.needs_fleet:
        raise BadUsage("--approve, --accept, --retry, --rollout and --on need a fleet file", remedy="add --fleet FILE")
    _play_on_one_cluster(playbooks.playbook_path(playbook), variables, common, metrics_file, wait=wait, quiet=quiet)


def _play_on_one_cluster(
    path: Path, variables: dict[str, str], common: Common, metrics_file: Path | None, *, wait: float | None, quiet: bool
) -> None:
    """Run the playbook, either on its own or as one cluster's part of a rollout."""
    metadata = run_metrics.write_on_exit(metrics_file, common, command="play", playbook=path.stem)
    rollout_key, _ = runs.rollout_member()  # "" unless a rollout started this process
    if not rollout_key:
        _start_new_run(path, variables, common, metadata, wait=wait, quiet=quiet)
        return
    # A rollout may run this process as PID 1 of a pod, which ignores SIGTERM unless it has a handler.
    with interrupted_by_sigterm():
        earlier = member.earlier_run() if common.dry_run is DryRunChoice.NONE else None
        if earlier:
            continue_earlier_run(earlier, common, quiet=quiet)
        else:
            _start_new_run(path, variables, common, metadata, wait=wait, quiet=quiet)


def _start_new_run(
    path: Path,
    variables: dict[str, str],
    common: Common,
    metadata: Mapping[str, Any],
    *,
    wait: float | None,
    quiet: bool,
) -> None:
    """Check the playbook, give its steps a dry run, and start its run."""
    playbook, step_args = playbooks.read_playbook(path, variables)  # arguments by step number, counted from 1
    invocation = command_line.process.line
    if invocation and invocation.settings_file:  # the commands must have the same health checks and hooks
        playbook = replace(
            playbook, variables={**playbook.variables, "ORCHESTRATOR_CONFIG": str(invocation.settings_file)}
        )
    if not common.window:
        common = replace(common, window=playbook.window)
    app = create_app(common, quiet=quiet, live=False)
    playbooks.check_cluster(app.session.choice, playbook, path)
    member.check_identity(app)
    commands = {
        number: _command_params(app, playbook, playbook.tasks[number - 1], args) for number, args in step_args.items()
    }
    title = f"play {playbook.name or path.stem}"
    plan = plan_of(playbook, commands, name=runs.plan_name("play", app.clock.wall()), title=title)
    if app.settings.dry_run is not DryRun.NONE:
        dry_run_steps(app, playbook, commands, quiet=False)
        raise typer.Exit(WORK_NEEDED)
    steps = count(len(playbook.tasks), "step")
    summary = f"Cluster {_cluster_name(app)}: {title} ({steps}{describe_risks(step_args.values())})"

    def start() -> None:
        dry_run_steps(app, playbook, commands, quiet=quiet)
        perform.run_and_finish(app, plan, common.output, "finished", summary=summary, metadata=metadata)

    try:
        when_unlocked(app, wait, start)
    except OrchestratorError as err:
        handle_failure(app, plan, err, quiet=quiet)
        raise


def _description(path: Path) -> str:
    """Return the comment on the first line of a playbook."""
    return path.read_text(encoding="utf-8").partition("\n")[0].lstrip("# ")


def _cluster_name(app: App) -> str:
    choice = app.session.choice
    return choice.context or choice.cluster or app.session.server


def _command_params(app: App, playbook: Playbook, task: Task, args: tuple[str, ...]) -> PlayCommand.Params:
    """Return a step's command, which goes to the same cluster as this one."""
    supported_flags = options_of(args)
    settings = app.settings
    flags = {
        "--kubeconfig": settings.kubeconfig,
        "--context": settings.context,
        "--owner": settings.owner,
        "--window": settings.window,
    }
    inherited_flags = [f"{flag}={value}" for flag, value in flags.items() if value and flag in supported_flags]
    switches = {"--ssh": settings.ssh, "--verbose": settings.verbose}
    inherited_flags += [flag for flag, given in switches.items() if given and flag in supported_flags]
    return PlayCommand.Params(
        name=task.name,
        when=task.when,
        variables=playbook.environment,
        args=args,
        connection=tuple(inherited_flags),
        asks="--yes" in supported_flags,
        can_be_quiet=has_own_quiet(args),
        reverts_etcd=args[:2] == ("etcd", "restore"),  # this also reverts the run lock, which is stored in etcd
    )
