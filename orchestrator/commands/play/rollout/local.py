"""Carry out the runs of a rollout in child processes.

A rollout runs one playbook on many clusters. Each `play` process checks that it has reached the right cluster by its
`identity`, the UID of kube-system.
"""

from __future__ import annotations

import os
import subprocess
import tempfile
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from typing import Any

from orchestrator.commands.play.rollout.member import member_environment
from orchestrator.commands.play.rollout.model import (
    ClusterRun,
    FleetRollout,
    RolloutCluster,
    RunState,
    Show,
    state_after,
)
from orchestrator.engine import runs
from orchestrator.engine.stopping import Stop
from orchestrator.local.child_process import ChildProcess, own_command
from orchestrator.maintenance.runs.reports import report

#: The state of a run after `undo`.
_UNDONE = "released"
_POLL_S = 0.2
_READ_BYTES = 1 << 16


class LocalExecutor:
    """A `RunExecutor` that starts one `play` process for each cluster, and passes `flags` on to it."""

    def __init__(self, rollout: FleetRollout, flags: Sequence[str]) -> None:
        self._rollout = rollout
        self._flags = flags

    def states(self) -> Mapping[str, ClusterRun]:
        """Return each cluster's newest run, from the journals."""
        oldest_first = runs.listing()[::-1]
        # The rollout also has a run of its own, which has no cluster.
        cluster_runs = [run for run in oldest_first if run.rollout == self._rollout.key and run.cluster]
        newest_by_cluster = {run.cluster: run for run in cluster_runs}  # later runs overwrite earlier ones
        partly_undone = _partly_undone_playbooks(oldest_first)
        states = {}
        for cluster, summary in newest_by_cluster.items():
            run = _as_cluster_run(summary)
            if run.state is RunState.FINISHED and run.id in partly_undone:
                run = replace(run, undone=True)
            states[cluster] = run
        return states

    def dry_run(self, cluster: RolloutCluster, identity: str, show: Show, stop: Stop) -> int:
        """Run `play --dry-run`."""
        return self._play(cluster, identity, "--dry-run", show, stop)

    def run(self, cluster: RolloutCluster, identity: str, show: Show, stop: Stop) -> ClusterRun:
        """Run `play`, which resumes its earlier run if there is one."""
        code = self._play(cluster, identity, "--yes", show, stop)
        cluster_runs = (run for run in runs.of_rollout(self._rollout.key) if run.cluster == cluster.run_name)
        newest = next(cluster_runs, None)
        exit_state = state_after(code)
        if newest is None:
            return ClusterRun(exit_state)
        return _reconcile(_as_cluster_run(newest), exit_state)

    def _play(self, cluster: RolloutCluster, identity: str, mode: str, show: Show, stop: Stop) -> int:
        window = [f"--window={cluster.window}"] if cluster.window else []
        flags = [*cluster.entry.flags, *cluster.play_flags, *window, *self._flags, mode]
        argv = own_command("play", str(self._rollout.playbook), *flags)
        environment = {**os.environ, **member_environment(self._rollout.key, cluster.run_name, identity)}
        environment["ORCHESTRATOR_METRICS_FILE"] = ""  # each cluster would overwrite it
        # A file, not a pipe: a run must never block because this process cannot write its output.
        with tempfile.TemporaryFile("a+b") as output:
            lines = _LineReader(output.fileno(), show)
            stop_forwarded = False
            child: ChildProcess[Any]
            with ChildProcess(argv, env=environment, stdin=subprocess.DEVNULL, stdout=output, stderr=output) as child:
                # The terminal sends Ctrl-C to the child too. Forward only an earlier request, or SIGTERM.
                stopped_before_child_started = stop.soft
                while child.returncode is None:
                    child_missed_stop = stopped_before_child_started or stop.terminated
                    if child_missed_stop and not stop_forwarded:
                        child.stop()
                        stop_forwarded = True
                    with suppress(subprocess.TimeoutExpired):
                        child.wait(_POLL_S)
                    lines.show_new()
            lines.show_unterminated()
            return child.returncode


def _reconcile(journal_run: ClusterRun, exit_state: RunState) -> ClusterRun:
    """Choose between the state in a run's journal and the state that the exit code of `play` implies."""
    if journal_run.state is exit_state:
        return journal_run
    if journal_run.state in (RunState.RUNNING, RunState.FINISHED):
        return journal_run  # another process may have taken over the run
    return ClusterRun(exit_state, journal_run.id)  # the journal may still show how an earlier attempt ended


def _partly_undone_playbooks(oldest_first: Sequence[runs.RunSummary]) -> set[str]:
    """Return the IDs of the playbook runs with an undone step. Each step has its own runs, and the newest counts."""
    newest_by_step = {run.step: run for run in oldest_first if run.step}
    return {run.playbook for run in newest_by_step.values() if run.state == _UNDONE}


def _as_cluster_run(run: runs.RunSummary) -> ClusterRun:
    if run.state in (RunState.RUNNING, RunState.FINISHED):
        return ClusterRun(RunState(run.state), run.id)
    if run.state == _UNDONE:
        return ClusterRun(RunState.FAILED, run.id, "its run was undone", undone=True)
    details = report.load(run.id)
    state = RunState.STOPPED if details.exit_code is None else state_after(details.exit_code)
    return ClusterRun(state, run.id, details.error.partition("\n")[0])


class _LineReader:
    """Shows the complete lines of a file that another process appends to."""

    def __init__(self, descriptor: int, show: Show) -> None:
        self._descriptor = descriptor
        self._show = show
        self._offset = 0
        self._partial_line = b""

    def show_new(self) -> None:
        while chunk := os.pread(self._descriptor, _READ_BYTES, self._offset):
            self._offset += len(chunk)
            *lines, self._partial_line = (self._partial_line + chunk).split(b"\n")
            for line in lines:
                self._show(line.decode(errors="replace"))

    def show_unterminated(self) -> None:
        """Show a last line that has no newline, once the process has exited."""
        if self._partial_line:
            self._show(self._partial_line.decode(errors="replace"))
