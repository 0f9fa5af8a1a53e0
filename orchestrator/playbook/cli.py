"""`play`."""

from __future__ import annotations

import json
import os
from collections.abc import Callable, Iterable, Mapping
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from typing import Annotated

import typer

from orchestrator import child_process
from orchestrator.child_process import own_command
from orchestrator.cli import perform, playbooks, run_metrics
from orchestrator.cli.command_line import STEP_PLACE, options_of, root_command
from orchestrator.cli.context import application
from orchestrator.cli.declare import command
from orchestrator.cli.metrics_file import MetricsFile
from orchestrator.cli.options import Common, Quiet
from orchestrator.cli.output import discard, say, write
from orchestrator.cluster.connection import DryRun
from orchestrator.engine import runs
from orchestrator.engine.plan import Done, Plan
from orchestrator.errors import (
    ApiError,
    ApiUnreachable,
    CommandFailed,
    Interrupted,
    Locked,
    OrchestratorError,
    Refused,
)
from orchestrator.kube.durations import duration
from orchestrator.operations import WORK_NEEDED, App, RunOutcome
from orchestrator.output.text import columns, count
from orchestrator.playbook import after_failure
from orchestrator.playbook.file import Playbook, Task
from orchestrator.playbook.held_output import program_output
from orchestrator.playbook.plan import play as plan_of
from orchestrator.playbook.schema import schema
from orchestrator.playbook.steps import CommandParams

_WHEN = {"ok": "", "always": ", also after a failure", "failed": ", only after a failure"}
#: Exit codes of a dry run that may go on.
_FINE = (0, WORK_NEEDED)


@command("orchestrator play", "orchestrator play rolling-upgrade -e version=1.37 --dry-run", changes=True, window=True)
def play(
    playbook: Annotated[
        str | None,
        typer.Argument(
            metavar="PLAYBOOK", help="A file, or the name of a playbook.", autocompletion=playbooks.complete_playbooks
        ),
    ] = None,
    *,
    variable: Annotated[
        list[str] | None, typer.Option("--var", "-e", metavar="NAME=VALUE", help="Set a variable. Can be repeated.")
    ] = None,
    show_schema: Annotated[
        bool, typer.Option("--schema", help="Print the JSON Schema of playbooks, for editors.")
    ] = False,
    wait: Annotated[
        float | None,
        typer.Option(
            "--wait",
            metavar="DURATION",
            help="Wait while another run holds the cluster.",
            parser=lambda text: duration(text, "--wait"),
        ),
    ] = None,
    metrics_file: MetricsFile = None,
    quiet: Quiet = False,
    common: Common,
) -> None:
    """Run several commands as one: a playbook lists them. Without a playbook, list those that are there.

    All steps are checked and shown before the first one starts. If the run stops, `resume` goes on inside the step.
    """
    if show_schema:
        write(f"{json.dumps(schema(root_command()), indent=1)}\n")
        return
    if playbook is None:
        rows = ((name, _summary(path)) for name, path in playbooks.shipped().items())
        write("\n".join(columns(("PLAYBOOK", "WHAT"), rows)) + "\n")
        return
    path = playbooks.playbook_path(playbook)
    metadata = run_metrics.begin(metrics_file, common, command="play", playbook=path.stem)
    known, words = playbooks.read_playbook(path, playbooks.given_variables(variable or ()))
    if not common.window:
        common = replace(common, window=known.window)
    app = application(common, quiet=quiet, live=False)
    playbooks.check_cluster(app.session.choice, known, path)
    commands = {number: _command(app, known, known.tasks[number - 1], line) for number, line in words.items()}
    title = f"play {known.name or path.stem}"
    plan = plan_of(known, commands, name=runs.plan_name("play", app.clock.wall()), title=title)
    if app.settings.dry_run is not DryRun.NONE:
        _rehearse(path, known, commands, quiet=False)
        raise typer.Exit(WORK_NEEDED)
    short = f"{title} on {_place(app)}: {count(len(known.tasks), 'step')}{_warning(commands.values())}\n"
    deadline = app.clock.now() + (wait or 0.0)
    while True:
        if wait:
            wait_for_others(app, deadline)
        _rehearse(path, known, commands, quiet=quiet)
        try:
            perform.carry_out(app, plan, common.output, "finished", short=short, metadata=metadata)
        except OrchestratorError as err:
            if isinstance(err, Locked) and app.clock.now() < deadline:  # another one that waited was faster
                app.begun = None
                continue
            tell_of_failure(app, plan, err, quiet=quiet)
            raise
        return


def wait_for_others(app: App, deadline: float) -> None:
    """Wait while another run holds the cluster, such as another schedule of the same hour. Raise Locked in the end.

    That run may restart the only API server, or reboot its host. Without another run, a silent API server is an error.
    """
    pause_s, held = 0.5, False
    while True:
        try:
            return app.check_not_locked()
        except (Locked, ApiUnreachable) as err:
            held = held or isinstance(err, Locked)
            if not held or app.clock.now() >= deadline:
                raise
            if not app.settings.quiet:
                say(f"waiting: {err}")
        app.clock.sleep(min(pause_s, max(0.0, deadline - app.clock.now())))
        pause_s = min(30.0, 2 * pause_s)


def tell_of_failure(app: App, plan: Plan, err: OrchestratorError, *, quiet: bool) -> None:
    """Run the steps that are for failures, if a playbook failed, and note which nodes it leaves out of service."""
    if err.run and not isinstance(err, Interrupted):
        for failed in after_failure.run(plan, err.run, str(err), quiet=quiet):
            err.add_note(failed)
    for cordoned in cordoned_by_commands(app, err.run) if err.run else ():
        err.add_note(f"still cordoned: {cordoned}")


def resume(app: App, run: str, go_on: Callable[[str], RunOutcome]) -> RunOutcome:
    """Resume the run of a playbook with `go_on`. If it fails again, do what `play` does."""
    try:
        return go_on(run)
    except OrchestratorError as err:
        if app.origin:
            tell_of_failure(app, app.origin.plan, err, quiet=app.settings.quiet)
        raise


def released(app: App, outcome: RunOutcome) -> tuple[str, str]:
    """Return the result of the release of a playbook, as a word and as text."""
    done = "as it was found"
    if not outcome.previews:
        return done, ""
    would = "would be" if perform.suffix(app) else "was"
    idle = all(isinstance(p.decision, Done) for p in outcome.previews)
    undone = "nothing" if idle else outcome.previews[0].step.node
    what = f"{undone} {would} undone{'' if idle else '; installed packages stay'}"
    cordoned = cordoned_by_commands(app, outcome.plan.of_run)
    lines = [f"{what}. Still cordoned:", *cordoned] if cordoned else [f"{what}. The others stay as they are"]
    return done, "\n  ".join(lines)


def cordoned_by_commands(app: App, playbook: str) -> list[str]:
    """Name the nodes that commands of a playbook's run keep out of service, with what takes each back."""
    commands = {run.id: run for run in runs.listing() if run.playbook == playbook}
    cordoned = []
    with suppress(ApiError):
        for node in app.reader.nodes():
            command = commands.get(node.cordon.run) if node.cordon and node.unschedulable else None
            if command:
                cordoned.append(f"{node.name}: orchestrator release {playbook if command.open else command.id}")
    return cordoned


def _summary(path: Path) -> str:
    return path.read_text(encoding="utf-8").partition("\n")[0].lstrip("# ")


def _place(app: App) -> str:
    choice = app.session.choice
    return choice.context or choice.cluster or app.session.server


def _warning(commands: Iterable[CommandParams]) -> str:
    """Say what the commands do to hosts. The plan with the details has left the screen when the question comes."""
    names = {" ".join(command.words[:2]) for command in commands}
    firsts = {name.partition(" ")[0] for name in names}
    risks = {
        "hosts may reboot": firsts & {"reboot", "os-upgrade"},
        "control planes restart": names & {"upgrade apply", "upgrade finish", "upgrade rollback", "etcd restore"},
        "nodes are drained": firsts & {"drain", "reboot", "os-upgrade"}
        or names & {"upgrade apply", "upgrade finish", "node remove"},
    }
    return "".join(f"; {risk}" for risk, found in risks.items() if found)


def _command(app: App, playbook: Playbook, task: Task, words: tuple[str, ...]) -> CommandParams:
    """Return a step's command, which goes to the same cluster as this one."""
    known = options_of(words)
    settings = app.settings
    flags = {"--kubeconfig": settings.kubeconfig, "--context": settings.context, "--owner": settings.owner}
    flags["--window"] = settings.window
    connection = [f"{flag}={value}" for flag, value in flags.items() if value and flag in known]
    return CommandParams(
        name=task.name,
        when=task.when,
        variables=dict(playbook.variables),
        words=words,
        connection=(*connection, *(["--ssh"] if settings.ssh and "--ssh" in known else [])),
        asks="--yes" in known,
        can_be_quiet="--quiet" in known,
        turns_back=words[:2] in (("etcd", "restore"), ("etcd", "rebuild")),
    )


def _rehearse(path: Path, playbook: Playbook, commands: Mapping[int, CommandParams], *, quiet: bool) -> None:
    """Show what each command would do, before the first one starts. With `quiet`, show only what would be refused."""
    log, wrong = discard if quiet else say, []
    for number, task in enumerate(playbook.tasks, start=1):
        log(f"step {number} of {len(playbook.tasks)}: {task.name}{_WHEN[task.when]}")
        if task.shell and task.name != task.shell.strip():
            log("\n".join(f"  {line}" for line in task.shell.strip().splitlines()))
        elif task.command and task.when != "failed" and "--dry-run" in options_of(commands[number].words):
            argv = own_command(*commands[number].line("--dry-run"))
            try:
                with program_output(quiet=quiet) as output:
                    env = {**os.environ, STEP_PLACE: f"{path}:{task.line + 1}"}
                    code = child_process.run(argv, env=env, **output).returncode
                    if code not in _FINE:
                        raise CommandFailed(f"{task.name}: its dry run ended with exit code {code}", remedy="")
            except CommandFailed as err:
                wrong.append(str(err))
    if wrong:
        raise Refused("\n".join(wrong), remedy="the lines above say why; nothing was changed")
