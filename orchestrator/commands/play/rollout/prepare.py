"""Check the playbook for each cluster of a fleet, and give each cluster a dry run."""

from __future__ import annotations

import hashlib
import json
import os
import threading
from collections.abc import Callable, Collection, Mapping, Sequence
from functools import cache
from pathlib import Path

from orchestrator.cli import command_line, playbooks, settings_file
from orchestrator.cli.fleet import PROCESSES, first_error
from orchestrator.cli.output import warn
from orchestrator.cli.roll_settings import roll_settings_of
from orchestrator.commands.play.rollout import health
from orchestrator.commands.play.rollout.model import RolloutCluster, RunExecutor, digest_of
from orchestrator.engine.parallel import attempt_all
from orchestrator.engine.stopping import Stop
from orchestrator.errors import BadUsage, Interrupted, Refused
from orchestrator.formats.yaml_file import near, read_text
from orchestrator.maintenance.automation.fleet.model import Fleet, FleetCluster
from orchestrator.maintenance.automation.in_cluster.jobs import POD_NOTE
from orchestrator.maintenance.automation.playbooks.file import Playbook, parse
from orchestrator.messages.text import names
from orchestrator.operations import WORK_NEEDED

CommandLines = list[tuple[str, ...]]


def read_clusters(
    path: Path, fleet: Fleet, cli_variables: Mapping[str, str], management_context: str
) -> tuple[dict[str, RolloutCluster], CommandLines]:
    """Read the playbook with each cluster's variables. Return the clusters, and the command lines of all steps."""
    text = read_text(path, kind="playbook", remedy="check its path")
    declared_defaults = _parse_declared_defaults(text, path)
    _warn_about_misspelled_variables(fleet, declared_defaults)
    # Most clusters share a settings file.
    load_roll_settings = cache(roll_settings_of)
    load_flag_defaults = cache(_load_flag_defaults)
    clusters = {}
    commands = set[tuple[str, ...]]()
    for name, entry in fleet.clusters.items():
        overrides = _collect_overrides(entry, declared_defaults, cli_variables)
        try:
            playbook, step_args = playbooks.read_playbook(path, overrides)
        except BadUsage as err:
            err.add_note(f"with the variables of cluster {name}")
            raise
        commands.update(step_args.values())
        checks = load_roll_settings(entry.config).overridden_by(playbook.settings).enabled_checks
        clusters[name] = RolloutCluster(
            entry=entry,
            variables=overrides,
            window=entry.window or playbook.window,
            checks=checks,
            dry_run_digest=_dry_run_digest(text, overrides, entry.context, management_context),
            steps_digest=_steps_digest(playbook, step_args),
            environment=playbook.variables,
            upgrade_to_by_step=_find_upgrade_targets(step_args),
            hooks=_find_hook_names(load_flag_defaults(entry.config), step_args.values()),
        )
    _refuse_pause_after(path, commands)
    return clusters, sorted(commands)


def _parse_declared_defaults(text: str, path: Path) -> Mapping[str, str]:
    playbook, _mistakes = parse(text, given={}, path=path)  # `read_playbook` reports the mistakes later
    return playbook.variables


def _collect_overrides(entry: FleetCluster, declared: Collection[str], from_cli: Mapping[str, str]) -> dict[str, str]:
    from_fleet_file = {name: value for name, value in entry.variables.items() if name in declared}
    return {**from_fleet_file, **from_cli}


def _warn_about_misspelled_variables(fleet: Fleet, declared: Mapping[str, str]) -> None:
    """Warn only about near misses. An undeclared variable is not an error: one fleet file serves several playbooks."""
    fleet_variables = {name for cluster in fleet.clusters.values() for name in cluster.variables}
    for name in sorted(fleet_variables - declared.keys()):
        if similar := near(name, declared):
            warn(f"warning: the playbook has no variable `{name}`{similar}")


def _dry_run_digest(playbook_text: str, variables: Mapping[str, str], context: str, management_context: str) -> str:
    """Return a digest of the inputs of a dry run. Any edit of the playbook changes it."""
    inputs = json.dumps([playbook_text, variables, context, management_context], sort_keys=True)
    return hashlib.sha256(inputs.encode()).hexdigest()


def _steps_digest(playbook: Playbook, step_args: Mapping[int, Sequence[str]]) -> str:
    """Return a digest of what the steps do. Edits of comments, checks and windows do not change it."""
    steps = [(step_args.get(number), task.shell, task.when) for number, task in enumerate(playbook.tasks, start=1)]
    return digest_of(steps, dict(playbook.variables))


def _refuse_pause_after(path: Path, commands: Collection[Sequence[str]]) -> None:
    if any(arg.startswith("--pause-after") for args in commands for arg in args):
        raise BadUsage(
            f"{path}: a rollout cannot use `pause-after`, because its next call would resume the run",
            remedy="remove it, and give a stage `approval: true` instead",
        )


def _find_upgrade_targets(step_args: Mapping[int, Sequence[str]]) -> dict[int, str]:
    """Return the `--to` of each `upgrade apply` step, by the number of the step."""
    targets = {}
    for number, args in step_args.items():
        command = command_line.parse(command_line.root_command(), args)
        if command and command.path == ("upgrade", "apply"):
            targets[number] = command.value_of("--to")
    return targets


def _load_flag_defaults(path: Path | None) -> Mapping[str, object]:
    """Return a cluster's own settings, or else this command's. The keys are names of environment variables."""
    if path:
        return settings_file.read_settings(path)
    line = command_line.process.line
    return line.settings if line else {}


def _find_hook_names(flag_defaults: Mapping[str, object], commands: Collection[Sequence[str]]) -> tuple[str, ...]:
    """Return the names of the hooks that are set, but not their commands, which may contain secrets."""
    values = {**flag_defaults, **os.environ}
    flags = {arg.partition("=")[0] for args in commands for arg in args}
    hooks = []
    for hook in ("before-node", "after-node", "on-end"):
        variable = f"ORCHESTRATOR_{hook.upper().replace('-', '_')}"
        if f"--{hook}" in flags or values.get(variable):
            hooks.append(hook)
    return tuple(hooks)


def plan_clusters(
    clusters: Sequence[RolloutCluster],
    executor: RunExecutor,
    sample_health: health.SampleHealth,
    stop: Stop,
    log: Callable[[str, str], None],
    *,
    verbose: bool,
) -> dict[str, str]:
    """Give each cluster a dry run, and return its kube-system UID. Raise Refused if any cluster has a problem.

    The output of a dry run is shown in one piece: with `verbose`, or if it fails.
    """
    by_name = {cluster.name: cluster for cluster in clusters}
    output_lock = threading.Lock()

    def plan(name: str) -> str:
        if stop.soft:
            return ""  # never used: Interrupted is raised below
        sample = sample_health(by_name[name], None)
        _refuse_unreadable(sample)
        identity = sample.identity
        if sample.problems:
            log(name, f"warning: already failing: {names(list(sample.problems.values()))}")
        code, lines = _dry_run(executor, by_name[name], identity, stop, log)
        succeeded = code in (0, WORK_NEEDED)
        with output_lock:
            if (verbose or not succeeded) and not stop.soft:
                for line in lines:
                    log(name, line)
        if not succeeded:
            raise Refused(first_error(lines) or f"its dry run exited with code {code}", remedy="see its output")
        return identity

    outcomes = attempt_all(by_name, plan, at_once=PROCESSES)
    if stop.soft:
        raise Interrupted("stopped while planning", remedy="no cluster was changed")
    if failed := [outcome for outcome in outcomes if outcome.error]:
        summary = f"cannot plan {names([outcome.item for outcome in failed])}; no cluster was changed"
        details = (f"  {outcome.item}: {outcome.error}" for outcome in failed)
        remedy = "fix that, or remove the cluster from the fleet file"
        raise Refused("\n".join([summary, *details]), remedy=remedy)
    return {outcome.item: outcome.value or "" for outcome in outcomes}


def _dry_run(
    executor: RunExecutor, cluster: RolloutCluster, identity: str, stop: Stop, log: Callable[[str, str], None]
) -> tuple[int, list[str]]:
    """Return the exit code and the output of a dry run. If its pod does not start, log the reason immediately."""
    lines: list[str] = []

    def collect(line: str) -> None:
        if line.startswith(POD_NOTE):
            log(cluster.name, line)
        else:
            lines.append(line)

    code = executor.dry_run(cluster, identity, collect, stop)
    return code, lines


def _refuse_unreadable(sample: health.HealthSample) -> None:
    if sample.errors:
        is_reachable = bool(sample.identity)  # then it is a health check that cannot run
        why = f"its soak could never end: {sample.errors[0]}" if is_reachable else sample.errors[0]
        raise Refused(why, remedy="fix that")


def refuse_duplicates(identities: Mapping[str, str]) -> None:
    """Refuse two names for one cluster: a copied context could make production a part of the first stage."""
    first_names: dict[str, str] = {}
    for name, identity in identities.items():
        if (first := first_names.setdefault(identity, name)) != name:
            raise Refused(
                f"{first} and {name} are the same cluster, or one was restored from a snapshot of the other",
                remedy="check their contexts; put copies of a cluster into separate fleet files",
            )
