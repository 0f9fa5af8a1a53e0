"""`schedule install`, `schedule manifest`, `schedule show` and `schedule remove`."""

from __future__ import annotations

import os
import sys
import time
from collections.abc import Iterable, Sequence
from datetime import datetime, tzinfo
from enum import StrEnum
from pathlib import Path
from typing import Annotated
from zoneinfo import ZoneInfo, available_timezones

import typer

from orchestrator.cli import playbooks
from orchestrator.cli.declare import command, explicit_settings_path
from orchestrator.cli.metrics_file import MetricsFile, check_output_file
from orchestrator.cli.options import Context, DryRunChoice, Kubeconfig
from orchestrator.cli.output import say, write
from orchestrator.cli.pod_settings import LocalSettings
from orchestrator.commands.schedule.calendar_event import calendar_of
from orchestrator.commands.schedule.cron import Cron
from orchestrator.commands.schedule.expression import Expression
from orchestrator.commands.schedule.invocation import job_environment, play_argv
from orchestrator.commands.schedule.job import Job
from orchestrator.commands.schedule.manifest import SSH_SECRET, PodJob, cron_job_schedule, manifests
from orchestrator.commands.schedule.pod_access import uses_ssh, with_drain_settings
from orchestrator.commands.schedule.systemd import Systemd
from orchestrator.commands.schedule.times import EXAMPLE
from orchestrator.engine.window import local_zone
from orchestrator.errors import BadUsage, OrchestratorError, Refused
from orchestrator.formats.yaml_file import read_text
from orchestrator.kube import kubeconfig as kubeconfigs
from orchestrator.local.paths import exists
from orchestrator.messages import suggest
from orchestrator.operations import WORK_NEEDED
from orchestrator.output.manifests import all_as_yaml
from orchestrator.output.text import columns

Scheduler = Systemd | Cron


class Width(StrEnum):
    """The output formats of `schedule show`."""

    TABLE = "table"
    WIDE = "wide"


Playbook = Annotated[
    str,
    typer.Argument(
        metavar="PLAYBOOK",
        help="A file, or the name of a built-in playbook.",
        autocompletion=playbooks.complete_playbooks,
    ),
]
At = Annotated[
    str,
    typer.Option(
        "--at",
        metavar="TIMES",
        help=f"A cron expression such as '17 */6 * * *', or days and times such as '{EXAMPLE}'.",
    ),
]
Variables = Annotated[
    list[str] | None, typer.Option("--var", "-e", metavar="NAME=VALUE", help="Set a variable. Can be repeated.")
]


@command(
    f"orchestrator schedule install nightly-etcd-backup --at '{EXAMPLE}'",
    "orchestrator schedule install ./export.yaml --at '17 */6 * * *'",
    "orchestrator schedule install ./night.yaml --at 'sat,sun 22:30' --dry-run",
    own_requests=False,
    exits={3: "--dry-run printed the files", 11: "systemctl or crontab failed", 20: "Refused by a safety check"},
)
def install(
    ctx: typer.Context,
    playbook: Playbook,
    at: At,
    variables: Variables = None,
    metrics_file: MetricsFile = None,
    cron: Annotated[bool, typer.Option("--cron", help="Use your crontab, even if systemd is running.")] = False,
    dry_run: Annotated[
        DryRunChoice,
        typer.Option("--dry-run", metavar="[=client]", show_default=False, help="Only print what would be written."),
    ] = DryRunChoice.NONE,
    kubeconfig: Kubeconfig = None,
    context: Context = None,
) -> None:
    """Run a playbook on a schedule, without confirmation.

    This installs a systemd timer: a system timer for root, otherwise a user timer. Without systemd, it adds a line to
    your crontab. An existing schedule for the same playbook is replaced. With systemd, --at also accepts OnCalendar
    syntax.
    """
    path = playbooks.playbook_path(playbook)
    parsed, _ = playbooks.read_playbook(path, playbooks.given_variables(variables or ()))
    choice = kubeconfigs.choose(str(kubeconfig) if kubeconfig else None, context)
    playbooks.check_cluster(choice, parsed, path)
    if metrics_file:
        check_output_file(metrics_file)
    is_built_in = path == playbooks.built_in_playbooks().get(playbook)
    name_or_path = playbook if is_built_in else os.path.abspath(path)  # noqa: PTH100  it also removes `..`
    refuse_cache(Path(sys.prefix))
    scheduler, others = _choose_scheduler(only_cron=cron)
    argv = play_argv(name_or_path, choice.context, variables or (), metrics_file, scheduler.lock_wait_s(at))
    environment = job_environment(choice.files, explicit_settings_path(ctx))
    job = Job(playbook=name_or_path, at=at, argv=argv, directory=str(Path.cwd()), environment=environment)
    _install_job(job, scheduler, others, dry_run)


def _choose_scheduler(*, only_cron: bool) -> tuple[Scheduler, Sequence[Scheduler]]:
    """Return the first scheduler that is available, and the others."""
    systemd, cron = _schedulers()
    if not only_cron and systemd.available():
        return systemd, [cron]
    if cron.available():
        return cron, [systemd]
    if only_cron:
        raise Refused("cron is not available to this user", remedy="install cron; to check it, run `crontab -l`")
    raise Refused(
        "neither systemd nor cron is available to this user", remedy="install cron, or log in without su or sudo"
    )


def _install_job(job: Job, scheduler: Scheduler, others: Sequence[Scheduler], dry_run: DryRunChoice) -> None:
    """Install a job, and show the result."""
    files = scheduler.files(job)
    if isinstance(scheduler, Systemd):
        calendar = calendar_of(job.at)
        if calendar.warning:
            say(f"warning: {calendar.warning}")
        # Unlike systemd, cron catches up on a time that daylight saving time skips.
        _warn_if_skipped(calendar.expressions, local_zone())
    text = "\n".join(f"# {location}\n{content}" for location, content in files.items())
    if dry_run is not DryRunChoice.NONE:
        write(text)
        raise typer.Exit(WORK_NEEDED)
    replace_schedule(job, scheduler, others)
    write("".join(f"wrote {location}\n" for location in files))
    for schedule in scheduler.scheduled():
        if schedule.playbook == job.playbook and schedule.next:
            write(f"next: {schedule.next}\n")
    if hint := scheduler.hint():
        say(hint)


@command(
    f"orchestrator schedule manifest night.yaml --at '{EXAMPLE}' --image IMAGE",
    "orchestrator schedule manifest etcd.yaml --at hourly --image IMAGE --secret s3",
    own_requests=False,
    exits={12: "The kubeconfig cannot be read", 20: "The playbook could evict its own pod, or is for another cluster"},
)
def manifest(
    ctx: typer.Context,
    playbook: Playbook,
    at: At,
    image: Annotated[str, typer.Option("--image", metavar="IMAGE", help="The image that `make image` builds.")],
    time_zone: Annotated[
        str, typer.Option("--time-zone", metavar="ZONE", help="Time zone of --at, such as Europe/Berlin.")
    ] = "UTC",
    namespace: Annotated[
        str, typer.Option("--namespace", "-n", metavar="NAMESPACE", help="Namespace of the CronJob.")
    ] = "orchestrator",
    secret: Annotated[
        list[str] | None,
        typer.Option(
            "--secret", metavar="NAME", help="A Secret with environment variables for the pod. Can be repeated."
        ),
    ] = None,
    storage_class: Annotated[
        str,
        typer.Option(
            "--storage-class", metavar="NAME", help="StorageClass of the PVC.", show_default="the default class"
        ),
    ] = "",
    variables: Variables = None,
    kubeconfig: Kubeconfig = None,
    context: Context = None,
) -> None:
    """Print a CronJob that runs a playbook in the cluster, with the permissions that the playbook needs.

    Nothing is sent to the cluster: pipe the output to `kubectl apply -f -`.
    """
    path = playbooks.playbook_path(playbook)
    parsed, commands = playbooks.read_playbook(path, playbooks.given_variables(variables or ()))
    choice = kubeconfigs.choose(str(kubeconfig) if kubeconfig else None, context)
    playbooks.check_cluster(choice, parsed, path)
    schedule = cron_job_schedule(at)
    if time_zone not in available_timezones():
        raise BadUsage(f'invalid --time-zone "{time_zone}"', remedy="for example --time-zone Europe/Berlin")
    settings = LocalSettings.read(explicit_settings_path(ctx))
    root = ctx.find_root().command
    # A playbook may identify its cluster by URL. The pod connects to kubernetes.default.svc, so use the playbook's URL
    # as the cluster's name in its kubeconfig. Then the playbook's `cluster:` check still passes.
    cluster_name = parsed.cluster if "://" in parsed.cluster else choice.cluster
    context_name = choice.context or choice.cluster
    job = PodJob(
        playbook=path.name,
        text=read_text(path, kind="playbook", remedy=""),
        commands=tuple(with_drain_settings(args, settings, root) for args in commands.values()),
        variables=tuple(variables or ()),
        schedule=schedule,
        time_zone=time_zone,
        image=image,
        namespace=namespace,
        cluster=(context_name, cluster_name),
        reaches_hosts=any(uses_ssh(root, args) for args in commands.values()),
        secrets=tuple(secret or ()),
        settings=settings.for_config_map(),
        storage_class=storage_class,
    )
    write(all_as_yaml(manifests(job)))
    _describe_settings(settings)
    _warn_if_skipped([schedule], ZoneInfo(time_zone))
    if not storage_class:
        say(f"The PVC needs a default StorageClass (`{suggest.kubectl('get storageclass')}`), or pass --storage-class.")
    if job.reaches_hosts:
        say(f"Create the Secret {SSH_SECRET} for SSH access to the nodes: {suggest.orchestrator('help schedules')}")


@command("orchestrator schedule show", "orchestrator schedule show -o wide", reads_settings=False)
def show(
    output: Annotated[
        Width, typer.Option("--output", "-o", metavar="FORMAT", help="table, or wide (all columns).")
    ] = Width.TABLE,
) -> None:
    """List the scheduled playbooks with their next run and last result.

    Root's timers are listed for every user.
    """
    listed = [schedule for scheduler in visible_to(os.geteuid()) for schedule in scheduler.scheduled()]
    rows = ((each.playbook, each.at, each.next, each.last or "?", each.location) for each in listed)
    table = columns(("PLAYBOOK", "AT", "NEXT", "LAST", "IN"), rows, optional=("IN", "AT"), wide=output is Width.WIDE)
    write("\n".join(table) + "\n" if listed else "no schedules yet\n")


@command(
    "orchestrator schedule remove nightly-etcd-backup",
    "orchestrator schedule remove ./night.yaml",
    reads_settings=False,
    exits={11: "systemctl or crontab failed"},
)
def remove(playbook: Playbook) -> None:
    """Remove a playbook's schedule. Other timers and crontab lines are not changed."""
    names = {playbook, os.path.abspath(playbook)}  # noqa: PTH100  the name that `install` stores
    scheduled = {schedule.playbook for scheduler in _schedulers() for schedule in scheduler.scheduled()}
    if names.isdisjoint(scheduled):  # also accept `night` for /path/to/night.yaml
        names = {name for name in scheduled if Path(name).stem == playbook}
        if len(names) > 1:
            raise BadUsage(f"{playbook} matches {' and '.join(sorted(names))}", remedy="pass one of these paths")
    removed = _remove(_schedulers(), *names)
    if not removed:
        raise BadUsage(
            f"{playbook} is not scheduled", remedy=f"to list schedules: {suggest.orchestrator('schedule show')}"
        )
    write("".join(f"{line}\n" for line in removed))


@command("orchestrator schedule alerts > orchestrator.rules.yml", reads_settings=False)
def alerts() -> None:
    """Print Prometheus alerting rules for the files that --metrics-file writes.

    They cover missed backups, failed and stuck runs, expiring certificates, forgotten holds, and rollouts.
    """
    write(Path(__file__).with_name("alerts.yaml").read_text(encoding="utf-8"))


def refuse_cache(program: Path) -> None:
    """Refuse to schedule a program in a cache directory, as `uvx` uses. Source: bford.info/cachedir."""
    for directory in program.parents:
        if exists(directory / "CACHEDIR.TAG"):
            raise Refused(
                f"this program runs from the cache {directory}; cleaning the cache would break the schedule",
                remedy="install it with `uv tool install .` in a clone of the project, then try again",
            )


def _describe_settings(settings: LocalSettings) -> None:
    if settings.sources:
        say(f"The pod gets the settings of {', '.join(settings.sources)}.")
    if settings.omitted_variables:
        left_out = ", ".join(settings.omitted_variables)
        say(f"warning: not in the manifest, to protect secrets: {left_out}; set them in a Secret, and pass --secret")
    for warning in settings.warnings():
        say(f"warning: {warning}")


def _warn_if_skipped(expressions: Iterable[Expression], zone: tzinfo | None) -> None:
    """Warn if daylight saving time skips a time. Source: systemd.time(7) and robfig/cron: then nothing runs."""
    for expression in expressions:
        if skipped := expression.next_skipped_time(datetime.now(zone)):
            wanted, instead = skipped
            say(
                f"warning: daylight saving time skips {wanted:%H:%M} on {wanted:%a %Y-%m-%d}, "
                f"so that run is left out; use {instead:%H:%M} instead"
            )


def visible_to(user: int) -> tuple[Scheduler, ...]:
    """Return the schedulers that a user can see, including root's timers: people rarely check those as root."""
    is_root = user == 0
    return _schedulers() if is_root else (Systemd.of_system(), *_schedulers())


def _schedulers() -> tuple[Systemd, Cron]:
    return Systemd.of_this_user(), Cron(time.time)


def replace_schedule(job: Job, scheduler: Scheduler, others: Sequence[Scheduler]) -> None:
    """Install a schedule, then remove those of the same playbook elsewhere. If that fails, the old ones stay."""
    scheduler.install(job)
    try:
        _remove(others, job.playbook)
    except OrchestratorError:
        _remove([scheduler], job.playbook)
        raise


def _remove(schedulers: Sequence[Scheduler], *names: str) -> list[str]:
    """Remove the schedules of a playbook. Return what was deleted."""
    deleted: list[str] = []
    for scheduler in schedulers:
        for schedule in scheduler.scheduled():
            if schedule.playbook in names:
                deleted += scheduler.remove(schedule)
    return deleted
