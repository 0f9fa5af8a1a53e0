"""Start an old restore again, instead of continuing it.

The cluster has been in use since. The restore's backup lacks those writes, the revision that it chose is too low, and
its checks are out of date. So a new run restores the same snapshot, with the same options.
"""

from __future__ import annotations

import shutil
from dataclasses import replace
from functools import partial
from pathlib import Path

from orchestrator.cli import perform
from orchestrator.cli.output import discard, say, warn
from orchestrator.commands.etcd.restore import command as restores
from orchestrator.commands.etcd.restore import plan as planner
from orchestrator.commands.etcd.restore import staging
from orchestrator.commands.etcd.restore.options import RestoreOptions
from orchestrator.commands.etcd.restore.steps import CompareStates
from orchestrator.engine.journal import Contents
from orchestrator.errors import FactUnreadable, OrchestratorError
from orchestrator.maintenance.backups.repository import Repository, temp_directory
from orchestrator.maintenance.runs.stored.assumptions import api_responds
from orchestrator.messages import suggest
from orchestrator.operations import App, RunOutcome


def restart_restore(app: App, run: Contents) -> RunOutcome | None:
    """Undo a confirmed old restore, and run it again. Return None if nothing can have been written since."""
    keeps_api_down = bool(planner.stop_steps(run.plan, run.history)) and not api_responds(app, run.plan)
    if keeps_api_down or planner.has_begun_swap(run.plan, run.history):
        return None
    params = next(run.plan.steps_of(CompareStates.Params)).params
    staged = app.reader.local_file(params.restored_file)
    if staged is None:
        abandon = suggest.orchestrator("undo", run.run, "--abandon")
        raise FactUnreadable(f"{params.restored_file} is missing", remedy=f"run `{abandon}`, and start a new restore")

    log = discard if app.settings.quiet else say
    log("Starting the restore again, with a new backup of the current state.")
    app.settings = replace(app.settings, yes=True)  # the resume was just confirmed
    with temp_directory() as directory:
        snapshot = Path(shutil.copy(staged, directory / params.snapshot_name))  # the cleanup deletes the staged file
        app.clean_up(run)
        app.started_journal = None  # the hook and the metrics report the new restore, not the cleanup
        options = RestoreOptions(
            snapshot=str(snapshot),
            skipped_nodes=params.skipped_nodes,
            accept=params.accepted,
            target=params.new_data_dir,
            diff_args=params.diff_args,
        )
        try:
            repository = Repository(app, (), expects_checksum_trailer=params.trailer)
            prepared = restores.prepare(app, repository, options, log, drill=True)
        except OrchestratorError as err:
            again = suggest.orchestrator("etcd restore", *(params.diff_args or ["SNAPSHOT"]))
            err.add_note(f"run {run.run} is closed, and etcd's data is unchanged")
            err.remedy = f"{err.remedy}\nto restore again: {' '.join([str(again), *err.with_flags])}"
            err.with_flags = ()  # `resume` does not have them
            raise
    for warning in prepared.warnings:
        warn(f"warning: {warning}")
    return perform.run_plan_or_clean_up(
        app,
        prepared.plan,
        summary=prepared.summary_for(app.cluster_label),
        on_not_started=partial(staging.clear, prepared.name),
        on_failure=lambda _err: None,  # `resume_restore` undoes a run that fails early
    )
