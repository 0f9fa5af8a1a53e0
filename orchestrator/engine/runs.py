"""The runs that this user started on this machine: a directory for each, with its journal and command output.

A playbook is a run whose steps are commands, which have runs of their own. A rollout runs a playbook on many clusters.
Journals call an undo `release`, and a run that was undone `released`.
A run is *open* until it has finished or was undone. A *superseded* run stays open until it has been cleaned up.
"""

from __future__ import annotations

import contextlib
import os
import platform
import re
import secrets
import shutil
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Mapping
from dataclasses import dataclass
from datetime import UTC, datetime
from pathlib import Path

from orchestrator.engine import journal
from orchestrator.engine.journal import OLD_AFTER_S, Contents, Journal
from orchestrator.engine.plan import Plan
from orchestrator.errors import BadUsage, FactUnreadable, Locked
from orchestrator.local.paths import exists, is_dir, user_directory
from orchestrator.messages import suggest
from orchestrator.messages.spelling import did_you_mean
from orchestrator.messages.text import names

# ---- keys of a run's metadata ---------------------------------------------------------------------------------------
#: The machine that started or last resumed the run.
MACHINE = "machine"
#: SHA-256 of the CA certificates in the run's kubeconfig: a new cluster can reuse the URL of an old one.
CA_SHA256 = "authority"
#: Node -> its address and provider id.
HOSTS = "hosts"
#: The file with the run's metrics, if there is one.
METRICS = "metrics_file"
#: If a playbook started the run: (the playbook's run ID, its step).
PLAYBOOK = "playbook"
#: If the run belongs to a rollout: (rollout key, cluster name). The name is "" for the rollout's own run.
ROLLOUT = "rollout"

# ---- environment variables for child processes ----------------------------------------------------------------------
#: Tells a command that it is a step of a playbook, whose run holds the cluster's lock: the run's id.
PLAYBOOK_RUN_ENV = "ORCHESTRATOR_PLAYBOOK_RUN"
#: The step: the name of the playbook's plan, and the step's ID.
PLAYBOOK_STEP_ENV = "ORCHESTRATOR_PLAYBOOK_STEP"
#: Tells `play` that it is part of a rollout: the rollout's key and the cluster's name, with a space in between.
ROLLOUT_MEMBER_ENV = "ORCHESTRATOR_ROLLOUT"

# ---- kinds and retention --------------------------------------------------------------------------------------------
#: The kind of run that records a rollout.
ROLLOUT_KIND = "rollout"
#: Kind -> the prefix of its run IDs, if they differ. Journals and JSON keep the kind, and so do the IDs of old runs.
_PREFIXES = {"release": "undo", "confirm": "cleanup"}

#: How many completed runs of each kind are kept, in addition to those that are still needed.
KEPT = 200


@dataclass(frozen=True, slots=True)
class RunSummary:
    """One run, as `orchestrator runs` lists it."""

    id: str
    state: str  # running, stopped, failed, finished, released or damaged
    started: float  # the last change of the directory, if the run is damaged
    title: str
    nothing_to_resume: bool = False  # nothing to resume or undo: the run ended, or started no step
    playbook: str = ""  # the run of the playbook that started the run
    step: str = ""  # the name of the playbook's plan, and the step's id there
    rollout: str = ""  # the key of the rollout that the run belongs to
    cluster: str = ""  # the cluster's name in that rollout
    active_at: float = 0.0  # when it last made progress, stopped or ended
    superseded: str = ""  # what has overtaken it; "" if nothing is known
    abandoned: bool = False  # it cannot be resumed, but `undo` may still have something to revert
    scheduled: bool = False  # it is an `etcd backup --scheduled`: the next one cleans up after it

    @property
    def open(self) -> bool:
        """Whether the run is running, or has stopped halfway."""
        return self.state in ("running", "stopped", "failed") and not self.nothing_to_resume


def root(environment: Mapping[str, str] = os.environ) -> Path:
    """Return the directory of all runs, for this process or for one with another environment."""
    return user_directory("XDG_STATE_HOME", ".local", "state", environment=environment) / "runs"


def snapshots() -> Path:
    """Return the default directory for etcd snapshots."""
    return root().parent / "snapshots"


def rollouts() -> Path:
    """Return the directory with the records of rollouts."""
    return root().parent / "rollouts"


def directory(run: str) -> Path:
    """Return the directory of a run."""
    return root() / run


def new_id(kind: str, wall: float) -> str:
    """Return an unused id for a run, such as `drain-20261124-0159-7f3a`, with the time in UTC."""
    prefix = _PREFIXES.get(kind, kind)
    while True:
        run = f"{prefix}-{datetime.fromtimestamp(wall, UTC):%Y%m%d-%H%M}-{secrets.token_hex(2)}"
        if not exists(directory(run)):
            return run


def id_for(plan: Plan, wall: float) -> str:
    """Return the ID for a plan's run: the plan's name if that is already an unused run ID, or else a new ID.

    Plans that leave files for the operator, as `etcd restore` does, have such a name, so files and commands match.
    """
    name = next((step.params.plan for step in plan.steps() if step.params.plan), "")
    if _is_run_id(name, plan.kind) and not exists(directory(name)):
        return name
    return new_id(plan.kind, wall)


def _is_run_id(name: str, kind: str) -> bool:
    """Return whether a name looks like `KIND-20261124-0159-7f3a`."""
    return re.fullmatch(rf"{re.escape(kind)}-\d{{8}}-\d{{4}}-[0-9a-f]{{4}}", name) is not None


def kind_of(run: str) -> str:
    """Return the kind of a run by its id."""
    prefix = run.rsplit("-", 3)[0]  # without the date, the time and the random suffix
    return next((kind for kind, shown in _PREFIXES.items() if shown == prefix), prefix)


def plan_name(kind: str, wall: float) -> str:
    """Return a name for a plan, which the plan's files on hosts carry."""
    return f"{kind}-{datetime.fromtimestamp(wall, UTC):%Y%m%dT%H%M%S}-{secrets.token_hex(2)}"


def machine() -> str:
    """Return this machine's name."""
    return platform.node()


def listing() -> tuple[RunSummary, ...]:
    """Return all runs, newest first."""
    summaries = [summary for path in _directories() if (summary := _summary(path))]
    return tuple(sorted(summaries, key=lambda r: (r.started, r.id), reverse=True))


def _directories() -> tuple[Path, ...]:
    try:
        return tuple(path for path in root().iterdir() if is_dir(path))
    except FileNotFoundError:
        return ()


def _summary(path: Path) -> RunSummary | None:
    """Summarize the run in a directory; None if the directory was removed in the meantime."""
    running = journal.locked(path)
    try:
        contents = journal.read(path)
    except BadUsage, FactUnreadable:
        return _summary_without_journal(path, running=bool(running))
    state = "running" if running else contents.state
    nothing_to_resume = not running and (contents.ended or not contents.history.has_started)
    playbook, step = contents.meta.get(PLAYBOOK) or ("", "")
    rollout, cluster = contents.meta.get(ROLLOUT) or ("", "")
    return RunSummary(
        id=path.name,
        state=state,
        started=contents.started,
        title=contents.plan.title,
        nothing_to_resume=nothing_to_resume,
        playbook=playbook,
        step=step,
        rollout=rollout,
        cluster=cluster,
        active_at=contents.active_at,
        superseded=contents.superseded,
        abandoned=contents.abandoned,
        scheduled=contents.plan.kind == "backup" and "--scheduled" in contents.meta.get("command", ()),
    )


def _summary_without_journal(path: Path, *, running: bool) -> RunSummary | None:
    try:
        modified_at = path.stat().st_mtime
    except FileNotFoundError:
        return None
    if running:
        return RunSummary(path.name, "running", modified_at, title="")
    if journal.empty(path):
        title = "stopped before its plan was written"
        return RunSummary(path.name, "stopped", modified_at, title, nothing_to_resume=True)
    return RunSummary(path.name, "damaged", modified_at, title="")


def journals(listed: Iterable[RunSummary] | None = None) -> Iterator[Contents]:
    """Yield the journals of these runs, or of all with the newest first, without those that cannot be read."""
    for run in listing() if listed is None else listed:
        with contextlib.suppress(BadUsage, FactUnreadable):
            yield journal.read(directory(run.id))


def journals_of(kind: str, server: str) -> list[Contents]:
    """Return the readable journals of a cluster's runs of one kind, newest first."""
    matching = (run for run in _read_kind(kind) if run.plan.kind == kind and run.meta.get("server") == server)
    return sorted(matching, key=lambda run: (run.started, run.run), reverse=True)


def _read_kind(kind: str) -> Iterator[Contents]:
    """Yield the readable journals whose IDs begin like those of a kind, oldest first. No others are opened."""
    for path in sorted(root().glob(f"{_PREFIXES.get(kind, kind)}-*"), key=lambda path: path.name):
        with contextlib.suppress(BadUsage, FactUnreadable):
            yield journal.read(path)


def resumable(kind: str, server: str, *, even_abandoned: bool = False) -> str:
    """Return the ID to resume if the cluster's latest run of a kind has stopped halfway; else "".

    Runs that started no step do not count. If a playbook started the run, return the playbook's ID.
    """
    stopped = _resumable_runs()
    latest_id = next((contents.run for contents in journals_of(kind, server) if contents.history.has_started), "")
    for run in stopped:
        if run.id == latest_id and (even_abandoned or not run.abandoned):
            return run.playbook or run.id
    return ""


def _resumable_runs() -> list[RunSummary]:
    return [run for run in listing() if run.open and run.state != "running" and not run.superseded]


def plans_with_durations(kind: str) -> Iterator[tuple[Plan, Mapping[str, float]]]:
    """Yield the plan of each run of a kind with the seconds that its steps took, oldest run first."""
    for contents in _read_kind(kind):
        yield contents.plan, contents.durations


def resolve(name: str) -> str:
    """Return the id of the run that an operator named by its ID, a prefix of its ID, or `last`.

    `last` is the newest run in any state, and `rollout` is the newest rollout.
    """
    ids = [run.id for run in listing()]
    if not ids:
        remedy = "use the machine and the user account that started the run"
        raise BadUsage(f'run "{name}" not found: this user has no runs on this machine', remedy=remedy)
    if name == "last":
        return ids[0]
    if name in ids:
        return name
    matches = [run for run in ids if name and run.startswith(name)]
    if len(matches) == 1:
        return matches[0]
    if matches and name == ROLLOUT_KIND:
        return matches[0]  # the newest
    if matches:
        raise BadUsage(f'"{name}" matches {len(matches)} runs', remedy=f"use one of: {names(matches, 5)}")
    hint = did_you_mean(name, ids, otherwise=f"to list the runs: {suggest.orchestrator('runs')}")
    raise BadUsage(f'run "{name}" not found', remedy=hint)


def last(*, include_undos: bool = True) -> RunSummary | None:
    """Return the default run to resume or undo: the newest open run that is not superseded, else the newest run.

    With `include_undos`, the open run can be an undo. A rollout is open for days, so being open gives it no priority.
    """
    runs = _top_level_runs()
    commands = [run for run in runs if not _is_undo(run)]
    if not include_undos:
        # Whoever undoes a run means their latest work: neither a timer's backup, nor a run that they had long left.
        commands = [run for run in commands if not run.scheduled] or commands
        runs = [run for run in commands if run.state == "running" or commands[0].started - run.active_at <= OLD_AFTER_S]
    for run in runs:
        is_over = run.superseded or (run.abandoned and include_undos)  # an abandoned run can still be undone
        if run.open and not is_over and kind_of(run.id) != ROLLOUT_KIND:
            return run
    return next(iter(commands), None)


def _top_level_runs() -> list[RunSummary]:
    """Return all runs except the commands of open playbooks: resuming a playbook resumes its command."""
    runs = listing()
    open_ids = {run.id for run in runs if run.open}
    return [run for run in runs if run.playbook not in open_ids]


def _is_undo(run: RunSummary) -> bool:
    return kind_of(run.id) == "release"


def unfinished_undo(run: Contents) -> Contents | None:
    """Return the newest undo of a run that has stopped halfway, unless the run has been resumed since."""
    summaries = filter(None, (_summary(path) for path in _directories() if kind_of(path.name) == "release"))
    stopped = journals(undo for undo in summaries if undo.open and undo.state != "running")
    undos = (undo for undo in stopped if undo.plan.undone_run == run.run and undo.active_at >= run.active_at)
    return max(undos, key=lambda undo: undo.started, default=None)


def playbook_step() -> tuple[str, str]:
    """Return the run of the playbook that this process is a step of, and the step; two empty strings otherwise."""
    return os.environ.get(PLAYBOOK_RUN_ENV, ""), os.environ.get(PLAYBOOK_STEP_ENV, "")


def rollout_member() -> tuple[str, str]:
    """Return the key of the rollout that started this process, and the cluster's name; two empty strings otherwise."""
    key, _, cluster = os.environ.get(ROLLOUT_MEMBER_ENV, "").partition(" ")
    return key, cluster


def of_rollout(key: str) -> list[RunSummary]:
    """Return the playbook runs of a rollout's clusters, newest first."""
    return [run for run in listing() if run.rollout == key and run.cluster]


def active_run(server: str) -> str:
    """Return the id of another run that is running on this cluster, or "". The enclosing playbook does not count."""
    playbook, _ = playbook_step()
    run_ids = (contents.run for contents in journals() if contents.meta.get("server") == server)
    return next((run_id for run_id in run_ids if run_id != playbook and journal.locked(directory(run_id))), "")


def open_journal(run: str, wall: Callable[[], float]) -> Journal:
    """Open the journal of a run to resume or undo it, once the children of a killed process have exited.

    Raise Locked if a process works on the run, or on a command of this playbook.
    """
    opened = Journal.open(directory(run), wall)
    try:
        _wait_for_playbook_commands(run)
    except BaseException:
        opened.close()
        raise
    return opened


def require_idle(run: str) -> None:
    """Raise Locked if a process works on the run. Its changes must not be mistaken for somebody else's."""
    if journal.locked(directory(run)):
        journal.wait_until_free(directory(run))


def _wait_for_playbook_commands(run: str) -> None:
    """Wait until the children of a playbook's killed commands have exited. Raise Locked if a command still runs."""
    for command in listing():
        if command.playbook == run and command.state == "running":
            journal.wait_until_free(directory(command.id))


def is_abandoned(run: str) -> bool:
    """Return whether `abandon` has closed a run of this machine."""
    with contextlib.suppress(BadUsage, FactUnreadable):
        return journal.read(directory(run)).abandoned
    return False


def has_stopped_here(run: str) -> bool:
    """Like `owner_process_dead`, but for screens: it neither waits nor touches the run's lock."""
    path = next((path for path in _directories() if path.name == run), None)
    with contextlib.suppress(BadUsage, FactUnreadable, OSError):
        return path is not None and journal.read(path).meta.get(MACHINE) == machine() and journal.locked(path) is False
    return False


def owner_process_dead(run: str) -> bool:
    """Return whether a run was started on this machine by this user, and its processes have certainly exited.

    Several machines can share a home directory. It then has the runs of all of them, but their file locks may not be
    visible here. `run` comes from a lock, and can be any text. Waits for the children of a process that was killed.
    """
    path = next((path for path in _directories() if path.name == run), None)
    try:
        if path is None or journal.read(path).meta.get(MACHINE) != machine():
            return False
        if journal.locked(path) is None:  # the lock file cannot be opened, so it proves nothing
            return False
        journal.wait_until_free(path)
        _wait_for_playbook_commands(run)
    except BadUsage, FactUnreadable, Locked, OSError:
        return False
    return True


def prune(kept: int = KEPT, *, is_needed: Callable[[str], bool] = lambda _run: False) -> None:
    """Remove completed runs, except the newest `kept` of each kind, and those for whose ID `is_needed` is true.

    Open runs, damaged runs, and the runs of an unfinished playbook or rollout are never removed. The exception is a
    scheduled backup that a later one has superseded.
    """
    counts = Counter(kind_of(path.name) for path in _directories())
    crowded_kinds = [kind for kind, number in counts.items() if number > kept]
    if not crowded_kinds:
        return  # without reading any journal
    listed = listing()
    open_rollouts = {run.rollout for run in listed if run.open and kind_of(run.id) == ROLLOUT_KIND}
    unfinished = {run.id for run in listed if not _is_completed(run) or run.rollout in open_rollouts}
    completed = [run.id for run in listed if run.id not in unfinished and run.playbook not in unfinished]
    for kind in crowded_kinds:
        for run in [run for run in completed if kind_of(run) == kind][kept:]:
            if not is_needed(run):
                shutil.rmtree(directory(run), ignore_errors=True)


def _is_completed(run: RunSummary) -> bool:
    return run.nothing_to_resume or (run.scheduled and bool(run.superseded) and run.state != "running")
