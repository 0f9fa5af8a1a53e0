"""`rehearse`."""

from __future__ import annotations

import os
from collections.abc import Sequence
from dataclasses import replace
from importlib import import_module
from pathlib import Path
from typing import Annotated, Any

import msgspec
import typer

from orchestrator.cli import command_line, github
from orchestrator.cli.command_line import options_of, root_command
from orchestrator.cli.context import application
from orchestrator.cli.declare import command
from orchestrator.cli.main import usage_mistake
from orchestrator.cli.metrics_file import check_output_file
from orchestrator.cli.options import Common
from orchestrator.cli.output import say, show
from orchestrator.cli.playbooks import complete_playbooks, given_variables, playbook_path, read_playbook
from orchestrator.engine.clock import SystemClock
from orchestrator.engine.stopping import interrupted_by_sigterm
from orchestrator.errors import BadUsage, Refused
from orchestrator.kube.objects import ApiObjects
from orchestrator.output.text import count
from orchestrator.paths import replace_file
from orchestrator.playbook.commands import OF_PLAY
from orchestrator.playbook.file import Task, Text
from orchestrator.rehearse import output, production
from orchestrator.rehearse.command import REPOSITORY, Rehearsal, Settings, check_upgrades
from orchestrator.rehearse.copy import read_production
from orchestrator.rehearse.production import Production
from orchestrator.rehearse.steps import rehearsed
from orchestrator.runs import markdown
from orchestrator.runs.schema import RunDetails

UPGRADE = "upgrade"
#: A larger file is something else. A cluster of 1,000 nodes and 5,000 applications has 10 MB.
MOST_BYTES = 64 << 20
_FORMATS = {".html": "html", ".md": "markdown", ".xml": "junit", ".txt": "text"}


def complete_what(incomplete: str) -> list[str]:
    """List what can be rehearsed, for the shell."""
    return [name for name in (UPGRADE, *complete_playbooks(incomplete)) if name.startswith(incomplete)]


@command(
    "orchestrator rehearse upgrade --to 1.37 --report rehearsal.html",
    "orchestrator rehearse upgrade --to 1.37 -- --max-unavailable=2",
    "orchestrator rehearse upgrade --to 1.37.2 -- --files=./release",
    "orchestrator rehearse maintenance -e version=1.37",
    "orchestrator rehearse --save prod.json",
)
def rehearse(
    what: Annotated[
        str | None,
        typer.Argument(metavar="WHAT", help="upgrade, or a playbook.", autocompletion=complete_what),
    ] = None,
    flags: Annotated[
        list[str] | None, typer.Argument(metavar="FLAGS", help="After `--`: flags of `upgrade apply`.")
    ] = None,
    *,
    to: Annotated[
        str, typer.Option("--to", metavar="VERSION", help="For upgrade: the version.", show_default="next minor")
    ] = "",
    variable: Annotated[
        list[str] | None, typer.Option("--var", "-e", metavar="NAME=VALUE", help="Set a variable. Can be repeated.")
    ] = None,
    save: Annotated[
        Path | None, typer.Option("--save", metavar="FILE", help="Only write to a file what a rehearsal must know.")
    ] = None,
    saved: Annotated[
        Path | None, typer.Option("--saved", metavar="FILE", help="Copy a saved cluster. No kubeconfig is needed.")
    ] = None,
    max_nodes: Annotated[int, typer.Option("--max-nodes", min=1, help="Most nodes of the copy.")] = 5,
    node_image: Annotated[
        str, typer.Option("--node-image", metavar="IMAGE", help="Of kind.", show_default="kindest/node")
    ] = "",
    packages: Annotated[
        str, typer.Option("--packages", metavar="URL", help="Kubernetes' packages; {minor} is such as 1.37.")
    ] = REPOSITORY,
    report: Annotated[
        Path | None, typer.Option("--report", metavar="FILE", help="Write a report: .html, .md, .xml (JUnit) or .txt.")
    ] = None,
    keep: Annotated[bool, typer.Option("--keep", help="Leave the copy there, to look into it.")] = False,
    common: Common,
) -> None:
    """Run an upgrade or a playbook on a copy of the cluster, and tell how that went.

    The cluster is only read. The copy is made with kind on this machine: with the same versions, labels, taints, flags,
    budgets and applications, whose containers do nothing.
    """
    for flag, file in (("--save", save), ("--report", report)):
        if file:
            check_output_file(file, flag)
    if save:
        known = _known(common, saved)
        replace_file(save, msgspec.json.format(msgspec.json.encode(known)))
        say(f"saved {count(len(known.nodes), 'node')} and {count(len(known.applications), 'application')} in {save}")
        return
    if what is None:
        raise BadUsage(
            "nothing to rehearse is named", remedy="orchestrator rehearse upgrade --to VERSION, or a playbook"
        )
    if report and report.suffix not in _FORMATS:
        raise BadUsage(f"--report={report} has no known format", remedy=f"end it with one of {', '.join(_FORMATS)}")
    tasks = _upgrade(to, flags or ()) if what == UPGRADE else _playbook(what, to, flags, variable or ())
    known = _known(common, saved)
    check_upgrades(known, tasks)
    # `--files` is for hosts without packages, as kind's nodes are.
    repository = "" if any("files" in task.flags for task in tasks) else packages
    rehearsal = Rehearsal(known, Settings(max_nodes, node_image, repository, keep), SystemClock(), say)
    steps, left_out = rehearsed(
        tasks, lambda name: options_of(name.split()), rehearsal.plan.names, str(rehearsal.backups)
    )
    with interrupted_by_sigterm(), rehearsal.copy() as copy:
        run = rehearsal.run(copy, steps, f"rehearsal of {what}")
    result = output.result(known, rehearsal.plan, what, run, [*left_out, *rehearsal.left_out])
    _report(run, report, [f"rehearsal of {what}: {problem}" for problem in result.wrong])
    show(common.output, result, output.text(result))
    if not result.ok:
        raise typer.Exit(Refused.exit_code)


def _report(run: RunDetails, path: Path | None, wrong: Sequence[str]) -> None:
    if path:
        replace_file(path, import_module(f"orchestrator.runs.{_FORMATS[path.suffix]}").render(run).encode())
    if os.environ.get(github.SUMMARY):
        github.add_summary(markdown.render(run).encode())
        for problem in wrong:
            github.annotate(problem)


def _known(common: Common, saved: Path | None) -> Production:
    if saved is None:
        app = application(common, live=False)
        choice = app.session.choice
        return read_production(ApiObjects(app.session, app.clock, app.sink), choice.context or choice.cluster or "prod")
    remedy = "write one with: orchestrator rehearse --save FILE"
    try:
        with saved.open("rb") as file:
            content = file.read(MOST_BYTES + 1)
        if len(content) > MOST_BYTES:
            raise BadUsage(f"{saved} is larger than {MOST_BYTES >> 20} MiB", remedy=remedy)
        return production.load(content)
    except OSError as err:
        raise BadUsage(f"{saved} cannot be read: {err.strerror}", remedy=remedy) from err
    except ValueError as err:
        raise BadUsage(f"{saved} is no saved cluster: {err}", remedy=remedy) from err


def _upgrade(to: str, flags: Sequence[str]) -> list[Task]:
    words = ("upgrade", "apply", *([f"--to={to}"] if to else []), *flags)
    if wrong := usage_mistake(words):
        raise BadUsage(wrong, remedy="orchestrator upgrade apply --help")
    task = spelled_out(root_command(), Task(0, UPGRADE, "upgrade apply"), words)
    if refused := [flag for flag in task.flags if f"--{flag}" in OF_PLAY - {"--window"}]:
        raise BadUsage(
            f"--{refused[0]} is no flag for the copy",
            remedy="leave it out: the copy has a kubeconfig of its own, and nobody is asked",
        )
    return [task]


def _playbook(what: str, to: str, flags: Sequence[str] | None, variables: Sequence[str]) -> Sequence[Task]:
    if to or flags:
        raise BadUsage("--to and flags are for `rehearse upgrade`", remedy="give variables of a playbook with -e")
    playbook, words = read_playbook(playbook_path(what), given_variables(variables))
    return [
        spelled_out(root_command(), task, words[number]) if task.command else task
        for number, task in enumerate(playbook.tasks, start=1)
    ]


def spelled_out(root: Any, task: Task, words: Sequence[str]) -> Task:
    """Return a step with the full names of its flags, and its arguments without a key."""
    parsed = command_line.parse(root, words)
    flags: dict[str, tuple[Text, ...]] = {}
    for argument in parsed.arguments if parsed else ():
        value = str(argument.value).lower() if isinstance(argument.value, bool) else argument.value
        name = argument.option.removeprefix("--")
        flags[name] = (*flags.get(name, ()), Text(value, task.line))
    return replace(task, flags=flags)
