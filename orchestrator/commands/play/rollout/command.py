"""One call of `play --fleet`, from its plan to its result.

A rollout takes many calls of the same command. Between them, each cluster's progress is kept in a `ClusterRecord`: in
a local file, and in the cluster itself, where other machines find it.
"""

from __future__ import annotations

import sys
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from functools import cached_property
from pathlib import Path

from orchestrator.cli import command_line, playbooks
from orchestrator.cli.context import ask_to_proceed, has_terminal
from orchestrator.cli.detach import detach
from orchestrator.cli.fleet import load_fleet
from orchestrator.cli.metrics_file import check_output_file
from orchestrator.cli.options import Common, DryRunChoice, LogFormat
from orchestrator.cli.output import say, show, warn
from orchestrator.cli.repeated_refusal import pop_stored_refusal
from orchestrator.cluster.connection import default_owner
from orchestrator.commands.play.risks import describe_risks
from orchestrator.commands.play.rollout import intake, notifications, output, prepare
from orchestrator.commands.play.rollout.model import ClusterRun, FleetRollout, RunExecutor, RunState, rollout_key
from orchestrator.commands.play.rollout.own_journal import open_journal
from orchestrator.commands.play.rollout.ports import RolloutPorts, inherited_flags
from orchestrator.commands.play.rollout.proof import with_attempt_and_version
from orchestrator.commands.play.rollout.record import (
    ClusterRecord,
    RecordFile,
    RolloutRecord,
    journal_location,
    locked_record,
)
from orchestrator.commands.play.rollout.round_state import RoundState
from orchestrator.commands.play.rollout.schema import RolloutResult, RolloutRow
from orchestrator.commands.play.rollout.sharing import SharedRecords, find_key
from orchestrator.commands.play.rollout.stages import StageRunner
from orchestrator.commands.play.rollout.status import RolloutStatus
from orchestrator.engine import journal, runs
from orchestrator.engine.events import Event
from orchestrator.engine.json_lines import JsonLines
from orchestrator.engine.stopping import Stop, stopping
from orchestrator.errors import BadUsage, OrchestratorError, Paused, Refused
from orchestrator.formats.yaml_file import near
from orchestrator.local.paths import is_file
from orchestrator.maintenance.automation.fleet.model import Fleet
from orchestrator.messages import suggest
from orchestrator.messages.text import names, without_passwords, without_secrets
from orchestrator.operations import WORK_NEEDED
from orchestrator.output.bodies import build
from orchestrator.output.console import notice
from orchestrator.output.text import count

#: With `--wait`: the time between two rounds, as a share of the time waited so far, and its limits.
_PAUSE_SHARE = 0.2
_MIN_PAUSE_S = 1.0
_MAX_PAUSE_S = 60.0
#: How often a pause checks for a request to stop.
_STOP_POLL_S = 0.2
#: Marks the previous call as refused if the digest of its error is unknown. Any non-empty text would do.
_PLACEHOLDER_REFUSAL_DIGEST = "input"


@dataclass(frozen=True, slots=True)
class RolloutRequest:
    """What the user has asked for."""

    playbook: str  # as it was typed
    variables: Mapping[str, str]
    fleet: Path
    approve: Sequence[str]  # stages
    retry: Sequence[str]  # clusters
    label: str  # the value of `--rollout`
    on: str  # the context of the management cluster; "" if the runs are local
    wait_s: float
    quiet: bool
    accept: Sequence[str] = ()
    metrics_file: Path | None = None


def roll_out(request: RolloutRequest, common: Common, ports: RolloutPorts) -> int:
    """Do what is due, show where the rollout is, and return the exit code."""
    fleet = load_fleet(request.fleet, common)
    _check_request(fleet, request)
    rollout, risks = _read_rollout(request, fleet, common)
    if not RecordFile(rollout.key).record.clusters:  # new here, but another machine may have begun it
        rollout = replace(rollout, key=find_key(rollout, ports.open_cluster))
    if common.dry_run is not DryRunChoice.NONE:
        return _RolloutCall(rollout, fleet, RecordFile(rollout.key), request, common, ports).preview(risks)
    if invocation := command_line.process.line:
        invocation.reports_own_result = True  # a rollout runs the `on-end` hook and writes its metrics itself
    with locked_record(rollout.key) as file:
        if invocation:
            _move_early_refusal(invocation, file.record)
        call = _RolloutCall(rollout, fleet, file, request, common, ports)
        try:
            call.load_records()
            call.plan_new_clusters(risks)
            call.store_flags()
            return call.carry_out()
        except OrchestratorError as err:
            call.report_refusal(err)
            raise


def _move_early_refusal(invocation: command_line.CommandLine, rollout_record: RolloutRecord) -> None:
    """Make the `on-end` hook report the recovery if the previous call could not even read its input.

    That call had no record to write to, so the CLI stored its refusal in a separate file, which is deleted here.
    """
    was_refused = pop_stored_refusal(invocation)
    if was_refused:
        rollout_record.refusal = _PLACEHOLDER_REFUSAL_DIGEST


def _check_request(fleet: Fleet, request: RolloutRequest) -> None:
    if not fleet.stages:
        raise BadUsage(f"{request.fleet} has no `stages`", remedy=f"see: {suggest.orchestrator('help fleets')}")
    intake.parse_accepted(request.accept)  # raises for an invalid value
    if request.metrics_file:
        check_output_file(request.metrics_file)
    gated = [stage.name for stage in fleet.stages if stage.approval]
    if unknown := set(request.approve) - set(gated):
        name = min(unknown)
        remedy = f"the stages with `approval: true` are: {', '.join(gated) or 'none'}"
        raise BadUsage(f'invalid --approve "{name}"{near(name, gated)}', remedy=remedy)
    if unknown := set(request.retry) - fleet.clusters.keys():
        name = min(unknown)
        raise BadUsage(f'invalid --retry "{name}"{near(name, fleet.clusters)}', remedy="pass the name of a cluster")


def _read_rollout(request: RolloutRequest, fleet: Fleet, common: Common) -> tuple[FleetRollout, str]:
    """Return the rollout, and what its commands do to hosts."""
    playbook = request.playbook
    variables = request.variables
    fleet_file = request.fleet.resolve()
    path = playbooks.playbook_path(playbook).resolve()
    # A built-in playbook has another path after each installation.
    is_built_in = playbook in playbooks.built_in_playbooks() and not is_file(Path(playbook))
    name = playbook if is_built_in else str(path)
    clusters, commands = prepare.read_clusters(path, fleet, variables, request.on)
    rollout = FleetRollout(
        key=rollout_key(name, fleet_file, variables, request.label),
        title=_title(path, request),
        playbook=path,
        clusters=clusters,
        stages=fleet.stages,
        command=_continue_command(name, fleet_file, request, common),
        management_context=request.on,
        # Without directories, so that it is the same in every checkout.
        portable_key=rollout_key(path.name, Path(fleet_file.name), variables, request.label),
        is_built_in=is_built_in,
    )
    return rollout, describe_risks(commands)


def _title(playbook: Path, request: RolloutRequest) -> str:
    title = f"roll out {playbook.stem}"
    assignments = without_secrets(playbooks.as_assignments(request.variables))
    details = ", ".join(filter(None, (without_passwords(request.label), *assignments)))
    return f"{title} ({details})" if details else title


def _continue_command(playbook: str, fleet_file: Path, request: RolloutRequest, common: Common) -> tuple[str, ...]:
    """Return the command line with which `resume` continues the rollout."""
    invocation = command_line.process.line
    options = {
        "--fleet": fleet_file,
        "--rollout": request.label,
        "--on": request.on,
        "--kubeconfig": common.kubeconfig.absolute() if common.kubeconfig else None,
        "--config": invocation.settings_file if invocation else None,
        "--window": common.window,
        "--metrics-file": request.metrics_file.absolute() if request.metrics_file else None,
    }
    variable_flags = [f"--var={text}" for text in playbooks.as_assignments(request.variables)]
    option_flags = [f"{option}={value}" for option, value in options.items() if value]
    return ("play", playbook, *variable_flags, *inherited_flags(common), *option_flags)


def _announce_stop(stop: Stop) -> None:
    notice("stopping now" if stop.hard else "stopping: no new cluster is started; local runs finish their current step")


@dataclass
class _RolloutCall:
    """One call of the command."""

    rollout: FleetRollout
    fleet: Fleet
    file: RecordFile
    request: RolloutRequest
    common: Common
    ports: RolloutPorts

    @cached_property
    def executor(self) -> RunExecutor:
        return self.ports.make_executor(self.rollout, self.fleet, self.common, quiet=self.request.quiet)

    @cached_property
    def shared(self) -> SharedRecords:
        return SharedRecords(self.rollout, self.file, self.ports.open_cluster, self.ports.clock.wall)

    def preview(self, risks: str) -> int:
        """Give each cluster that has not started a dry run, and show the stages."""
        self.shared.read()
        cluster_records = self.file.record.clusters
        reported_runs = self.executor.states()
        status = RolloutStatus(runs={})
        for name, cluster in self.rollout.clusters.items():
            cluster_record = cluster_records.get(name) or ClusterRecord(identity="")
            if cluster_record.finished:
                status.runs[name] = ClusterRun(RunState.FINISHED, cluster_record.run)
            else:
                run_name = with_attempt_and_version(cluster, cluster_record).run_name
                status.runs[name] = reported_runs.get(run_name, ClusterRun(RunState.PENDING))
        pending = [name for name, run in status.runs.items() if run.state is RunState.PENDING]
        prepare.refuse_duplicates(self._dry_run_clusters(pending, verbose=True))
        say(output.plan_text(self.rollout, risks))
        if (hold := self.shared.hold()) and hold.blocks_work:  # it has not been lifted
            say(f"The rollout was {hold}")
        self._show(status, run=None, state="finished" if self._is_finished() else "needed")
        return 0 if self._is_finished() else WORK_NEEDED

    def load_records(self) -> None:
        """Bring the local records up to date, and refuse flags that contradict them."""
        rollout = self.rollout
        self._refuse_other_executor()
        intake.migrate(self.file.record, rollout, journal_location(rollout), self._owner)
        if not self._is_finished():
            self.shared.read()
        if self.request.approve and not self.file.record.clusters:
            raise Refused(
                f"{rollout.title}: there is no such rollout to approve, here or in the clusters that could be read",
                remedy="use the same file names, -e and --rollout as its first call; to start it, leave out --approve",
            )

    def plan_new_clusters(self, risks: str) -> None:
        """Plan the clusters that the rollout does not know yet or that have changed, and ask for confirmation."""
        # A rebuilt cluster has a new kube-system UID, so reading its records fails. `--retry` plans it again.
        to_replan = self.shared.errors.keys() & self.request.retry
        planned = intake.planned_identities(self.file.record, self.rollout, to_replan)
        if new := [name for name in self.rollout.clusters if name not in planned]:
            identities = self._dry_run_and_confirm(new, planned, risks)
            intake.record_plans(self.file.record, self.rollout, identities)

    def store_flags(self) -> None:
        """Save `--on`, `--approve` and `--accept` for later calls."""
        rollout_record = self.file.record
        rollout_record.management_context = self.rollout.management_context
        intake.approve(rollout_record, self.rollout, self.request.approve, self._owner)
        intake.accept(rollout_record, self.rollout, intake.parse_accepted(self.request.accept))
        self.file.save()

    def _is_finished(self) -> bool:
        cluster_records = self.file.record.clusters
        return all(name in cluster_records and cluster_records[name].soaked for name in self.rollout.clusters)

    def _refuse_other_executor(self) -> None:
        """Refuse a change of `--on` while a run is in progress, because its journal cannot follow."""
        rollout_record = self.file.record
        if not rollout_record.run:  # the rollout has not run on this machine, so there is no `--on` to compare with
            return
        previous_context = rollout_record.management_context
        in_progress = [name for name, each in rollout_record.clusters.items() if each.is_claimed and not each.finished]
        if in_progress and previous_context != self.rollout.management_context:
            how = f"with --on {previous_context}" if previous_context else "without --on"
            raise Refused(
                f"the run of {in_progress[0]} was started {how}, and its journal is there", remedy=f"continue {how}"
            )

    def _dry_run_and_confirm(self, new: list[str], planned: dict[str, str], risks: str) -> dict[str, str]:
        """Return the kube-system UIDs of the `new` clusters, once confirmed. `planned` has those of the others."""
        if not self.common.yes and not has_terminal():
            raise Refused(
                f"{self.rollout.title}: confirmation is required, but there is no terminal to ask on",
                remedy="pass --yes, or --dry-run to see what would be done",
            )
        identities = self._dry_run_clusters(new, verbose=self.common.verbose)
        prepare.refuse_duplicates(planned | identities)
        # If there is no local record and the cluster's copy is unreadable, another machine may have run the playbook.
        if unreadable := self.shared.errors.keys() - self.file.record.clusters.keys():
            name = min(unreadable)
            raise Refused(f"cannot read the records in {name}: {self.shared.errors[name]}", remedy="try again")
        if not (self.request.quiet and self.common.yes):
            say(output.plan_text(self.rollout, risks))
        if not self.common.yes and not ask_to_proceed():
            raise Refused(f"{self.rollout.title}: not confirmed; nothing was changed", remedy="answer y, or pass --yes")
        return identities

    def carry_out(self) -> int:
        """Advance the rollout. While it is waiting or unhealthy, repeat until `--wait` has passed."""
        clock = self.ports.clock
        meta = {
            "owner": self._owner,
            "command": self.rollout.command,
            runs.MACHINE: runs.machine(),
            runs.ROLLOUT: (self.rollout.key, ""),  # no cluster name: this is the rollout's own run
        }
        with (
            open_journal(self.rollout, self.file, meta, clock.wall) as rollout_journal,
            stopping(_announce_stop) as stop,
        ):
            detach(rollout_journal.run, self.common.output)  # does nothing without --detach
            began = clock.now()
            status, result = self._advance(rollout_journal, stop, self.request.retry)
            while result.state in ("waiting", "unhealthy"):
                waited_s = clock.now() - began
                if waited_s >= self.request.wait_s:
                    break
                self._pause(waited_s, stop)
                status, result = self._advance(rollout_journal, stop, retried=())
        self._show_result(status, result, rollout_journal.run)
        return result.exit_code

    def _pause(self, waited_s: float, stop: Stop) -> None:
        """Sleep until the next round, the end of `--wait`, or a request to stop."""
        clock = self.ports.clock
        backoff_s = max(_MIN_PAUSE_S, _PAUSE_SHARE * waited_s)
        remaining_s = self.request.wait_s - waited_s
        end = clock.now() + min(backoff_s, _MAX_PAUSE_S, remaining_s)
        while clock.now() < end and not stop.soft:
            clock.sleep(_STOP_POLL_S)

    def _show_result(self, status: RolloutStatus, result: output.RolloutVerdict, run: str) -> None:
        has_failed = result.exit_code not in (0, Paused.exit_code)
        shows_only_failures = self.request.quiet and self.common.output.for_people
        if shows_only_failures and not has_failed:
            return
        self._show(status, run, result.state)
        if forbidden := sorted(self.shared.forbidden):
            roles = suggest.orchestrator("doctor --for hold --roles").plain()
            warn(f"warning: other machines cannot see or hold this rollout in {names(forbidden)}; you need: {roles}")
        say(output.closing_lines(result, run))

    def _advance(
        self, rollout_journal: journal.Journal, stop: Stop, retried: Sequence[str]
    ) -> tuple[RolloutStatus, output.RolloutVerdict]:
        """Do what is due, and record and announce the result."""
        log = self._logger(quiet=self.request.quiet)
        round_state = RoundState(
            rollout=self.rollout,
            file=self.file,
            shared=self.shared,
            sample_health=self.ports.sample_health,
            clock=self.ports.clock,
            stop=stop,
            journal_location=journal_location(self.rollout),
            retried=retried,
        )
        status = StageRunner(round_state, self.executor, rollout_journal, log=log, owner=self._owner).advance()
        result = output.verdict(self.rollout, status, stopped=stop.soft)
        rows = output.rows_of(self.rollout, status, self.file.record.clusters)
        self._record_states(status, rows, result.state)
        _record_end(rollout_journal, result, rows)
        self._write_metrics(result.state)
        notifications.notify_state(self.rollout, self.file.record, result, rows, status.held_clusters)
        self.shared.publish()
        return status, result

    def _record_states(self, status: RolloutStatus, rows: Sequence[RolloutRow], rollout_state: str) -> None:
        for row in rows:
            cluster_record = self.file.record.clusters[row.name]
            cluster_record.rollout_state = rollout_state
            if row.name in status.owned_elsewhere:  # the process that owns the run records its state
                continue
            cluster_record.state = row.state
            # Do not store a run's error: it may quote a secret.
            has_run_error = bool(status.runs[row.name].why)
            cluster_record.why = "" if has_run_error else row.why

    def report_refusal(self, err: OrchestratorError) -> None:
        """Report an error that ended the call to the metrics file and the `on-end` hook."""
        self._write_metrics("refused")
        if has_terminal():  # skip the hook: the operator sees the error
            return
        verdict = output.RolloutVerdict("refused", err.exit_code, str(err))
        notifications.notify_refusal(self.rollout, self.file.record, verdict)
        # Tell other machines that the hook knows about this error. A failure to do so must not hide `err`.
        with suppress(OrchestratorError):
            self.shared.exchange_with_synced_clusters()

    def _write_metrics(self, state: str) -> None:
        if path := self.request.metrics_file:
            notifications.write_metrics(path, self.rollout, self.file.record, state, self.ports.clock.wall())

    @property
    def _owner(self) -> str:
        return self.common.owner or default_owner()

    def _dry_run_clusters(self, new: list[str], *, verbose: bool) -> dict[str, str]:
        if new and not self.request.quiet:
            say(f"Planning {count(len(new), 'cluster')}")
        with stopping(lambda _: None) as stop:
            clusters = [self.rollout.clusters[name] for name in new]
            return prepare.plan_clusters(
                clusters, self.executor, self.ports.sample_health, stop, self._logger(quiet=False), verbose=verbose
            )

    def _logger(self, *, quiet: bool) -> Callable[[str, str], None]:
        """Return a function that shows a line of a cluster's run."""
        if quiet:
            return lambda _cluster, _line: None
        if self.common.log_format is LogFormat.JSON:
            events = JsonLines(sys.stderr)
            return lambda cluster, line: events.emit(Event("rollout.output", {"cluster": cluster, "line": line}))
        width = max(map(len, self.rollout.clusters))
        return lambda cluster, line: say(f"{cluster:<{width}} | {line}".rstrip())

    def _show(self, status: RolloutStatus, run: str | None, state: str) -> None:
        cluster_records = self.file.record.clusters
        rows = output.rows_of(self.rollout, status, cluster_records)
        outcome = output.OUTCOMES.get(state, state)
        document = build(RolloutResult, run=run, outcome=outcome, clusters=rows, name=self.rollout.key, state=state)
        show(self.common.output, document, output.table(rows, cluster_records, wide=self.common.wide))


def _record_end(rollout_journal: journal.Journal, result: output.RolloutVerdict, rows: Sequence[RolloutRow]) -> None:
    """Record where the rollout is, for `runs show`."""
    if result.state in ("finished", "abandoned") and journal.read(runs.directory(rollout_journal.run)).ended:
        return  # an earlier call has recorded the end
    if result.state == "finished":
        rollout_journal.mark("ended", outcome="finished")
        return
    details = (f"  {row.name}: {row.why}" for row in rows if row.why)
    fields = {"message": "\n".join([result.message, *details]), "remedy": result.hint, "exit_code": result.exit_code}
    if result.is_paused:
        rollout_journal.mark("stopped", **fields)
    else:
        rollout_journal.mark("failed", step=None, error=result.outcome, **fields)
    if result.state == "abandoned":
        rollout_journal.mark("released")  # closes the run, as an undo does
