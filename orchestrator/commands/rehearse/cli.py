"""`rehearse`: run an upgrade or a playbook on a copy of the cluster. A `Task` is one step of a playbook."""

from __future__ import annotations

import os
from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path
from typing import Annotated, Any

import msgspec
import typer

from orchestrator.cli import command_line, github
from orchestrator.cli.command_line import options_of, root_command
from orchestrator.cli.context import create_app
from orchestrator.cli.declare import command
from orchestrator.cli.main import usage_mistake
from orchestrator.cli.metrics_file import check_output_file
from orchestrator.cli.options import Common
from orchestrator.cli.output import say, show, warn
from orchestrator.cli.playbooks import complete_playbooks, given_variables, playbook_path, read_playbook
from orchestrator.commands.rehearse import output, production
from orchestrator.commands.rehearse.command import REPOSITORY, Rehearsal, Settings, check_upgrades
from orchestrator.commands.rehearse.copy import read_production
from orchestrator.commands.rehearse.production import Production
from orchestrator.commands.rehearse.steps import BINARY_PATH_FLAGS, steps_for_copy
from orchestrator.engine.clock import SystemClock
from orchestrator.engine.stopping import interrupted_by_sigterm
from orchestrator.errors import BadUsage, Refused
from orchestrator.kube.objects import ApiObjects
from orchestrator.local.paths import replace_file
from orchestrator.maintenance.automation.playbooks.commands import PLAYBOOK_OPTIONS
from orchestrator.maintenance.automation.playbooks.file import Task, Text
from orchestrator.maintenance.runs.reports import markdown
from orchestrator.maintenance.runs.reports.formats import render
from orchestrator.maintenance.runs.reports.schema import RunDetails
from orchestrator.messages import suggest
from orchestrator.output.text import count

UPGRADE = "upgrade"
#: A larger file is not a saved cluster: one with 1,000 nodes and 5,000 workloads takes 10 MB.
MAX_BYTES = 64 << 20
_PANEL = "Cluster copy"
_FORMATS = {".html": "html", ".md": "markdown", ".xml": "junit", ".txt": "text"}


def complete_what(incomplete: str) -> list[str]:
    """List what can be rehearsed, for the shell."""
    return [name for name in (UPGRADE, *complete_playbooks(incomplete)) if name.startswith(incomplete)]


@command(
    "orchestrator rehearse upgrade --to 1.37 --report rehearsal.html",
    "orchestrator rehearse upgrade --to 1.37 -- --max-unavailable=2",
    "orchestrator rehearse maintenance -e version=1.37",
    "orchestrator rehearse --save prod.json",
    own_requests=False,
    exits={
        0: "The rehearsal passed",
        11: "The copy could not be created",
        20: "The rehearsal failed, or this cluster cannot be copied",
        30: "The copy did not become ready in time",
        130: "Interrupted",
    },
)
def rehearse(
    what: Annotated[
        str | None,
        typer.Argument(metavar="WHAT", help="`upgrade`, or a playbook.", autocompletion=complete_what),
    ] = None,
    flags: Annotated[
        list[str] | None, typer.Argument(metavar="FLAGS", help="Flags for `upgrade apply`, after `--`.")
    ] = None,
    *,
    to: Annotated[
        str, typer.Option("--to", metavar="VERSION", help="The version to upgrade to.", show_default="next minor")
    ] = "",
    variable: Annotated[
        list[str] | None,
        typer.Option("--var", "-e", metavar="NAME=VALUE", help="Set a playbook variable. Can be repeated."),
    ] = None,
    report: Annotated[
        Path | None, typer.Option("--report", metavar="FILE", help="Write a report: .html, .md, .xml (JUnit) or .txt.")
    ] = None,
    save_to: Annotated[
        Path | None,
        typer.Option("--save", metavar="FILE", help="Save a description of the cluster for --saved, and exit."),
    ] = None,
    load_from: Annotated[
        Path | None,
        typer.Option("--saved", metavar="FILE", help="Copy the cluster described in this file. Needs no kubeconfig."),
    ] = None,
    max_nodes: Annotated[
        int,
        typer.Option("--max-nodes", metavar="N", min=1, rich_help_panel=_PANEL, help="The maximum number of nodes."),
    ] = 5,
    node_image: Annotated[
        str,
        typer.Option(
            "--node-image", metavar="IMAGE", show_default="kindest/node", rich_help_panel=_PANEL,
            help="The kind node image to use.",
        ),
    ] = "",
    package_repo: Annotated[
        str,
        typer.Option(
            "--package-repo", "--packages", metavar="URL", show_default="pkgs.k8s.io", rich_help_panel=_PANEL,
            help="The apt repository for Kubernetes. {minor} is replaced with a version such as 1.37.",
        ),
    ] = REPOSITORY,
    keep_cluster: Annotated[
        bool,
        typer.Option("--keep-cluster", "--keep", rich_help_panel=_PANEL, help="Keep the copy afterwards, to inspect."),
    ] = False,
    common: Common,
) -> None:  # fmt: skip
    """Run an upgrade or a playbook on a disposable copy of the cluster, and report the result.

    Your cluster is only read. The copy is a kind cluster on this machine, with the same versions, labels, taints,
    control plane flags, PDBs and workloads. Its pods run a placeholder container instead of your images.
    """
    for flag, file in (("--save", save_to), ("--report", report)):
        if file:
            check_output_file(file, flag)
    if save_to:
        _save_cluster(_read_cluster(common, load_from), save_to)
        return
    if what is None:
        example = suggest.orchestrator("rehearse upgrade")
        raise BadUsage("nothing to rehearse: WHAT is missing", remedy=f"pass a playbook, or run: {example}")
    if report and report.suffix not in _FORMATS:
        raise BadUsage(f'invalid --report "{report}": unknown format', remedy=f"use one of {', '.join(_FORMATS)}")
    if what == UPGRADE and variable:
        warn("warning: -e is ignored without a playbook. To choose a version, pass --to VERSION")

    tasks = _upgrade_tasks(to, flags or ()) if what == UPGRADE else _playbook_tasks(what, to, flags, variable or ())
    original = _read_cluster(common, load_from)
    check_upgrades(original, tasks)
    # An upgrade from binaries (--files) is for hosts without packages, so the copy then gets no repository.
    uses_binaries = any(task.command.startswith("upgrade ") and task.flags.keys() & BINARY_PATH_FLAGS for task in tasks)
    repository = "" if uses_binaries else package_repo
    settings = Settings(max_nodes=max_nodes, image=node_image, repository=repository, keep=keep_cluster)
    _run_rehearsal(what, tasks, original, settings, report, common)


def _run_rehearsal(
    what: str, tasks: Sequence[Task], original: Production, settings: Settings, report: Path | None, common: Common
) -> None:
    """Run the tasks on a copy of `original`, show the result, and exit with an error if the rehearsal failed."""
    rehearsal = Rehearsal(original, settings, SystemClock(), say)
    steps, left_out = steps_for_copy(
        tasks,
        flags_of=lambda command_name: options_of(command_name.split()),
        copy_by_node=rehearsal.plan.copy_by_node,
        backup_directory=str(rehearsal.backups),
    )
    with interrupted_by_sigterm(), rehearsal.temporary_cluster() as session:
        run = rehearsal.run(session, steps, f"rehearsal of {what}")

    result = output.result(original, rehearsal.plan, what, run, [*left_out, *rehearsal.left_out])
    _write_reports(run, report, [f"rehearsal of {what}: {problem}" for problem in result.wrong])
    show(common.output, result, output.text(result))
    if not result.ok:
        raise typer.Exit(Refused.exit_code)


def _write_reports(run: RunDetails, path: Path | None, problems: Sequence[str]) -> None:
    if path:
        replace_file(path, render(run, _FORMATS[path.suffix]).encode())
    if os.environ.get(github.SUMMARY):
        github.add_summary(markdown.render(run).encode())
        for problem in problems:
            github.annotate(problem)


def _read_cluster(common: Common, load_from: Path | None) -> Production:
    """Describe the cluster to copy: from the file of --saved, or else from its API."""
    if load_from is not None:
        return _load_cluster(load_from)
    app = create_app(common, live=False)
    cluster_name = app.session.choice.context or app.session.choice.cluster or "prod"
    return read_production(ApiObjects(app.session, app.clock, app.sink), cluster_name)


def _save_cluster(original: Production, save_to: Path) -> None:
    replace_file(save_to, msgspec.json.format(msgspec.json.encode(original)))
    contents = f"{count(len(original.nodes), 'node')} and {count(len(original.applications), 'workload')}"
    say(f"Saved {contents} to {save_to}")


def _load_cluster(load_from: Path) -> Production:
    remedy = f"to create one: {suggest.orchestrator('rehearse --save FILE')}"
    try:
        with load_from.open("rb") as file:
            content = file.read(MAX_BYTES + 1)
        if len(content) > MAX_BYTES:
            raise BadUsage(f"{load_from} is larger than {MAX_BYTES >> 20} MiB", remedy=remedy)
        return production.load(content)
    except OSError as err:
        raise BadUsage(f"cannot read {load_from}: {err.strerror}", remedy=remedy) from err
    except ValueError as err:
        raise BadUsage(f"{load_from} is not a saved cluster: {err}", remedy=remedy) from err


def _upgrade_tasks(to: str, flags: Sequence[str]) -> list[Task]:
    """Turn `rehearse upgrade` into a playbook whose only step is `upgrade apply`."""
    version_flags = [f"--to={to}"] if to else []
    args = ("upgrade", "apply", *version_flags, *flags)
    if mistake := usage_mistake(args):
        raise BadUsage(mistake, remedy=suggest.orchestrator("upgrade apply --help"))
    task = with_canonical_flags(root_command(), Task(line=0, name=UPGRADE, command="upgrade apply"), args)
    # These apply to a whole playbook, not to a step. --window is allowed, because `steps_for_copy` drops it.
    unsupported = PLAYBOOK_OPTIONS - {"--window"}
    if refused := [flag for flag in task.flags if f"--{flag}" in unsupported]:
        raise BadUsage(
            f"--{refused[0]} cannot be used in a rehearsal",
            remedy="remove it: the copy has its own kubeconfig, and runs without confirmation",
        )
    return [task]


def _playbook_tasks(what: str, to: str, flags: Sequence[str] | None, variables: Sequence[str]) -> Sequence[Task]:
    if to or flags:
        raise BadUsage(
            "--to and flags after `--` only apply to `rehearse upgrade`",
            remedy="set playbook variables with -e NAME=VALUE",
        )
    playbook, args_by_step = read_playbook(playbook_path(what), given_variables(variables))
    return [
        with_canonical_flags(root_command(), task, args_by_step[number]) if task.command else task
        for number, task in enumerate(playbook.tasks, start=1)
    ]


def with_canonical_flags(root: Any, task: Task, args: Sequence[str]) -> Task:
    """Return a step with each flag under its primary name, and positional arguments under an empty key."""
    parsed = command_line.parse(root, args)
    flags: dict[str, tuple[Text, ...]] = {}
    for argument in parsed.arguments if parsed else ():
        value = str(argument.value).lower() if isinstance(argument.value, bool) else argument.value
        name = argument.option.removeprefix("--")
        flags[name] = (*flags.get(name, ()), Text(value, task.line))
    return replace(task, flags=flags)
