"""Find and read playbooks, for the commands that take one.

`--var` sets either a variable of the playbook, or a step option: a flag of its commands, as `drain.KEY` or `stepN.KEY`.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import replace
from pathlib import Path

from orchestrator.cli.command_line import root_command
from orchestrator.cli.main import usage_mistake
from orchestrator.cli.step_options import STEP_OPTION, with_options
from orchestrator.errors import BadUsage, Refused
from orchestrator.formats.yaml_file import format_mistakes, read_text
from orchestrator.kube.kubeconfig import Choice
from orchestrator.local.paths import is_file
from orchestrator.maintenance.automation.playbooks.commands import command_line_of
from orchestrator.maintenance.automation.playbooks.file import NAME, Playbook, parse
from orchestrator.messages import suggest

#: Where the built-in playbooks are: in a wheel, and in a checkout.
SHIPPED = (Path(__file__).parents[1] / "playbooks", Path(__file__).parents[2] / "playbooks")
#: Default names that many clusters share. Source: kubeadm's `DefaultClusterName`, whose context is
#: `kubernetes-admin@kubernetes`; kubespray's `cluster_name`.
_DEFAULT_NAMES = ("kubernetes", "cluster.local")


def built_in_playbooks() -> dict[str, Path]:
    """Return the built-in playbooks, by name."""
    return {path.stem: path for directory in SHIPPED for path in sorted(directory.glob("*.yaml"))}


def complete_playbooks(incomplete: str) -> list[str]:
    """List names of playbooks, for the shell."""
    return [name for name in built_in_playbooks() if name.startswith(incomplete)]


def playbook_path(name: str) -> Path:
    """Return the file of a playbook, by its path or its name."""
    path = Path(name)
    if is_file(path):
        return path
    if name in built_in_playbooks():
        return built_in_playbooks()[name]
    if path.suffix in (".yaml", ".yml") or len(path.parts) > 1:
        return path  # meant as a file; reading it reports what is wrong
    raise BadUsage(f'playbook "{name}" not found', remedy=_list_hint())


def _list_hint() -> str:
    return f"pass the path of a file, or list the built-in playbooks: {suggest.orchestrator('play')}"


def given_variables(given: Sequence[str]) -> dict[str, str]:
    """Return the values of `--var`. The values of a repeated step option are joined with newlines."""
    values: dict[str, str] = {}
    for assignment in given:
        name, value = _parse_assignment(assignment)
        if name in values and STEP_OPTION.fullmatch(name):
            values[name] += f"\n{value}"
        else:
            values[name] = value
    return values


def _parse_assignment(text: str) -> tuple[str, str]:
    """Split `NAME=VALUE`. A variable may be set to an empty value, but a step option may not."""
    name, equals_sign, value = text.partition("=")
    if STEP_OPTION.fullmatch(name):
        if not value:
            raise _missing_value(name)
        return name, value
    variable = name.strip()
    if not NAME.fullmatch(variable):
        raise BadUsage(
            f'invalid --var "{name}": must be NAME=VALUE',
            remedy="repeat the flag for each variable: -e version=1.37 -e node=node-1",
        )
    if not equals_sign:
        raise _missing_value(variable)
    return variable, value


def _missing_value(name: str) -> BadUsage:
    return BadUsage(f"--var {name} has no value", remedy=f"use --var {name}=VALUE")


def as_assignments(variables: Mapping[str, str]) -> list[str]:
    """Return the result of `given_variables` as it was typed: `NAME=VALUE` for each `--var`."""
    assignments = []
    for name, value in variables.items():
        values = value.split("\n") if STEP_OPTION.fullmatch(name) else [value]
        assignments += [f"{name}={each}" for each in values]
    return assignments


def read_playbook(path: Path, given: dict[str, str]) -> tuple[Playbook, dict[int, tuple[str, ...]]]:
    """Read and check a playbook. Return it with the command line of each step, by its number.

    The error lists each mistake with its line.
    """
    text = read_text(path, kind="playbook", remedy=_list_hint())
    options = {name: value for name, value in given.items() if STEP_OPTION.fullmatch(name)}
    variables = {name: value for name, value in given.items() if name not in options}
    playbook, mistakes = parse(text, variables, path)
    step_args: dict[int, tuple[str, ...]] = {}  # by number, because several steps can be on one line of YAML
    root = root_command()
    if not mistakes:
        playbook = replace(playbook, tasks=with_options(playbook.tasks, options, root))
    for number, task in enumerate(playbook.tasks, start=1):
        if task.command:
            args, problems = command_line_of(task, root)
            step_args[number] = args
            if problems:
                mistakes += problems
            elif usage_error := usage_mistake(args):
                mistakes.append((task.line, usage_error))
    if mistakes:
        remedy = f"for the format, see: {suggest.orchestrator('help playbooks')}"
        raise BadUsage(format_mistakes(path, mistakes), remedy=remedy)
    return playbook, step_args


def check_cluster(choice: Choice, playbook: Playbook, path: Path) -> None:
    """Refuse a playbook that is for another cluster. A default name that any cluster can have is also refused."""
    address = choice.cluster_entry.server if choice.cluster_entry else ""
    names = dict.fromkeys(name for name in (choice.context, choice.cluster, address) if name)
    if playbook.cluster.removeprefix("kubernetes-admin@") in _DEFAULT_NAMES:
        address_hint = f"use the address (`cluster: {address}`), or " if address else ""
        rename = suggest.kubectl("config rename-context", choice.context or playbook.cluster, "NAME")
        raise Refused(
            f"{path}: `cluster: {playbook.cluster}` does not identify a cluster: it is an installer's default name",
            remedy=f"{address_hint}give the context a unique name and use that: {rename}",
        )
    if playbook.cluster and playbook.cluster not in names:
        raise Refused(
            f"{path} is for cluster {playbook.cluster}, but this is {' or '.join(names) or 'the cluster of this pod'}",
            remedy="use the context of that cluster",
            with_flags=("--context", playbook.cluster),
        )
