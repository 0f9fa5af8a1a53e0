"""Collect the facts of `cluster stop` and `cluster start`, refuse what is impossible, and build their requests.

A stop leaves a record of the hosts and applications on each control plane node, where the start reads it.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass, field

import msgspec

from orchestrator.cluster.connection import Connection
from orchestrator.cluster.facts import queries
from orchestrator.cluster.facts.host import parse_api
from orchestrator.cluster.facts.services import API_SERVER
from orchestrator.cluster.unfinished.check import refuse_unfinished
from orchestrator.commands.cluster import checks, order
from orchestrator.commands.cluster.api_steps import START, STOP, UntaintNodes
from orchestrator.commands.cluster.expiry import certificate_warnings
from orchestrator.commands.cluster.facts import ClusterHost, StopRecord
from orchestrator.commands.cluster.host_steps import Flush, ForgetRecord, WriteRecord, read_power_facts
from orchestrator.commands.cluster.node_risks import data_warnings, node_warnings
from orchestrator.commands.cluster.order import RunningCluster
from orchestrator.commands.cluster.plan import TIMEOUT_S, StartRequest, StopRequest
from orchestrator.commands.cluster.start_blockers import check_certificates, check_quorum
from orchestrator.commands.cluster.survey import MAX_CLOCK_SKEW_S, PowerSurvey, survey_hosts
from orchestrator.engine import runs
from orchestrator.engine.journal import Contents
from orchestrator.engine.parallel import run_all
from orchestrator.engine.plan import Plan
from orchestrator.errors import ApiError, HostUnreachable, OrchestratorError, Refused
from orchestrator.kube.infrastructure import find_webhook_services
from orchestrator.kube.model import Node
from orchestrator.maintenance.backups import command as backups
from orchestrator.maintenance.backups.plan import BackupRequest
from orchestrator.maintenance.drain.forecast.survey import survey_replacements
from orchestrator.maintenance.preflight import Finding, refuse_unaccepted
from orchestrator.messages import suggest
from orchestrator.messages.text import names
from orchestrator.output.bodies import utc
from orchestrator.transport.local import is_this_machine

Say = Callable[[str], None]


@dataclass(frozen=True, slots=True)
class StopOptions:
    """The flags of `cluster stop`."""

    stages: dict[str, str] = field(default_factory=dict)
    delete_emptydir_data: bool = False
    backup: BackupRequest | None = None  # None for no snapshot
    poweroff: bool = False
    via: str = ""
    skipped_hosts: tuple[str, ...] = ()
    timeout_s: float | None = TIMEOUT_S


def prepare_stop(app: Connection, options: StopOptions, say: Say, warn: Say) -> StopRequest:
    """Read the cluster. If an earlier stop has taken the API down, its record is used instead."""
    survey = survey_hosts(app, options.via, options.skipped_hosts, wait_s=0.0)
    plan_name = runs.plan_name(STOP, app.clock.wall())
    refuse_unaccepted(_check_stop(app, survey, options), (), "the stop")
    if survey.api_error:
        running = None
        earlier = _record_of_earlier_stop(app, survey, survey.api_error)
        say(f"{earlier.owner} stopped the cluster at {utc(earlier.at)}; stopping whatever still runs")
        record = msgspec.structs.replace(earlier, plan=plan_name)
        backup = None
    else:
        running = _read_cluster(app, survey.nodes, options.skipped_hosts)
        _warn_all(warn, running.forecast.notes)
        record = _new_record(app, plan_name, survey, running, options)
        _warn_all(warn, node_warnings(app, survey.nodes, options.skipped_hosts))
        backup = _prepare_backup(app, options.backup, say) if options.backup else None
    _warn_all(warn, certificate_warnings(survey, app.clock.wall()))
    local_host = next((host.name for host in survey.hosts if is_this_machine(host.as_node)), "")
    return StopRequest(
        record=record,
        hosts=survey.hosts,
        cluster_name=app.session.choice.context or app.session.server,
        running=running,
        backup=backup,
        poweroff=options.poweroff,
        local_host=local_host,
        timeout_s=options.timeout_s,
    )


def _check_stop(app: Connection, survey: PowerSurvey, options: StopOptions) -> Iterator[Finding]:
    """Yield all that would keep the stop from finishing."""
    if options.poweroff:
        yield from checks.check_can_power_off(app.reader, survey.hosts)
    if survey.api_error:  # at most, the stop completes an earlier one, which has passed the other checks
        return
    app.check_not_locked()
    yield from checks.check_etcd_accepts_writes(app.reader, survey.hosts)
    yield from checks.check_runs_outside(app.reader, {node.name for node in survey.nodes} - set(options.skipped_hosts))
    yield from checks.check_can_stop_containers(app.reader, survey.hosts, survey.nodes)


def _warn_all(warn: Say, warnings: Iterable[str]) -> None:
    for text in warnings:
        warn(f"warning: {text}")


def _record_of_earlier_stop(app: Connection, survey: PowerSurvey, api_error: ApiError) -> StopRecord:
    """Return the record of the stop that took the API down. Raise the API error if it has another cause."""
    if survey.record is None:
        raise api_error
    _check_api_is_down(app, survey.hosts, api_error)
    return survey.record


def _new_record(
    app: Connection, plan_name: str, survey: PowerSurvey, running: RunningCluster, options: StopOptions
) -> StopRecord:
    applications = order.stage_applications(running, options.stages, delete_emptydir_data=options.delete_emptydir_data)
    # An interrupted stop has already deleted pods, and the start has to wait for those too.
    before_interrupted_stop = survey.record.applications if survey.record else ()
    applications = order.with_earlier_ready_pods(applications, before_interrupted_stop)
    # `cluster start` rejects a clock that is earlier than the recorded time, so record that of the slowest host.
    slowest_clock = min(facts.clock for facts in survey.facts_by_host.values())
    return StopRecord(
        plan=plan_name,
        owner=app.owner,
        at=slowest_clock,
        ca_sha256=app.session.ca_sha256,
        hosts=survey.hosts,
        applications=applications,
    )


def _prepare_backup(app: Connection, request: BackupRequest, say: Say) -> Plan:
    try:
        return backups.prepare(app, request, say)
    except OrchestratorError as err:
        err.remedy += "\nor skip the backup with --no-snapshot"
        raise


def _check_api_is_down(app: Connection, hosts: Sequence[ClusterHost], api_error: ApiError) -> None:
    """Raise the API error if only this machine cannot reach the API. Applications may still be running then."""
    for host in hosts:
        if not host.has(API_SERVER):
            continue
        problem, _version = parse_api(app.reader.ask(host.name, queries.API, queries.CHECK_ONCE))
        if not problem:
            api_error.add_note(f"the API server responds locally on {host.name}; check your network and kubeconfig")
            raise api_error


def _read_cluster(app: Connection, nodes: Sequence[Node], skipped_hosts: Sequence[str]) -> RunningCluster:
    """Read the objects that determine the order in which applications stop."""
    reader = app.reader
    # Source: kube-controller-manager, `podgc`: the pods of a deleted node stay in the API for up to a minute.
    stopping = {node.name for node in nodes} - set(skipped_hosts)
    pods = [pod for pod in reader.pods() if not pod.node or pod.node in stopping]
    return RunningCluster(
        nodes,
        pods,
        reader.workloads(),
        survey_replacements(reader, pods, app.clock.wall(), rollout=False),
        webhooks=find_webhook_services(reader),
        volumes={volume.claim: volume.attached_as for volume in reader.volumes() if volume.attached_as},
    )


@dataclass(frozen=True, slots=True)
class StartOptions:
    """The flags of `cluster start`. A time of None means no limit."""

    via: str
    skipped_hosts: tuple[str, ...]
    timeout_s: float | None
    stage_timeout_s: float
    wait_for_hosts_s: float | None


def prepare_start(app: Connection, options: StartOptions, warn: Say) -> StartRequest:
    """Wait for the hosts, and read the record of the stop. Without one, ask the hosts what they run."""
    skipped_hosts = options.skipped_hosts
    survey = survey_hosts(app, options.via, skipped_hosts, options.wait_for_hosts_s)
    record = survey.record
    refuse_unfinished(app.reader, "cluster start", [host.name for host in survey.hosts])
    _warn_all(warn, data_warnings(record, skipped_hosts))
    now = app.clock.wall()
    clocks = _read_clocks(app, survey)
    if skewed := sorted(host for host, clock in clocks.items() if abs(clock - now) > MAX_CLOCK_SKEW_S):
        warn(f"warning: the clock on {names(skewed)} differs from this machine's by more than {MAX_CLOCK_SKEW_S:g}s")
    blockers = (*check_quorum(survey, skipped_hosts, warn), *check_certificates(survey, skipped_hosts, now, warn))
    return StartRequest(
        name=runs.plan_name(START, now),
        hosts=survey.hosts,
        record=record,
        skipped_hosts=skipped_hosts,
        api_answers=not survey.api_error,
        api_blockers=blockers,
        timeout_s=options.timeout_s,
        stage_timeout_s=options.stage_timeout_s,
    )


def _read_clocks(app: Connection, survey: PowerSurvey) -> dict[str, float]:
    """Read the clocks again, because the first host may have responded long before the last."""
    return run_all(tuple(survey.facts_by_host), lambda name: read_power_facts(app.reader, name).clock)


def why_superseded(app: Connection, run: Contents, *, for_undo: bool) -> str:
    """Return why a stop cannot continue after a start, or a start after a stop: its finished steps have been undone.

    Each run writes its plan's name into the record. So a missing record or a different name means a later run.
    """
    plan = run.plan
    finished_writes = [step for step in plan.steps_of(WriteRecord.Params) if step.id in run.done]
    began_to_remove_record = any(step.id in run.history for step in plan.steps_of(ForgetRecord.Params))
    if not finished_writes or began_to_remove_record:
        return ""
    write_step = min(finished_writes, key=lambda step: step.node)
    try:
        record = read_power_facts(app.reader, write_step.node).record
    except HostUnreachable:
        if not for_undo:
            _refuse_if_powered_off(run, write_step.node)
        raise
    if record is None:
        return "the cluster has been started since"
    return "" if record.plan == write_step.params.plan else "the cluster has been stopped or started again since"


def _refuse_if_powered_off(run: Contents, unreachable_host: str) -> None:
    """Explain that a stop cannot continue once it has powered off the host with its lock."""
    steps = [step for step in run.plan.steps_of(Flush.Params) if step.params.poweroff]
    if not any(step.node == unreachable_host and step.id in run.history for step in steps):
        return
    remedy = f"to start the cluster, power on its hosts and run: {suggest.orchestrator('cluster start')}"
    if remaining := [step.node for step in steps if step.id not in run.done and step.node != unreachable_host]:
        remedy = f"power off these hosts if they are still on: {', '.join(remaining)}\n{remedy}"
    raise Refused(
        f"there is nothing to resume: run {run.run} stopped the cluster, and began to power off {unreachable_host}",
        remedy=remedy,
    )


def find_matching_stop(start: Plan, app: Connection) -> Contents | None:
    """Return the journal of the run that stopped the cluster, if this machine has it, and if all nodes are started.

    The start has to restore the health that this journal recorded before the stop.
    """
    skips_nodes = any(step.params.skipped_hosts for step in start.steps_of(UntaintNodes.Params))
    if skips_nodes:
        return None

    # A start rewrites the stop's record with the same timestamp, so the timestamp links the two runs.
    def stop_times(plan: Plan) -> set[float]:
        return {step.params.record.at for step in plan.steps_of(WriteRecord.Params)}

    # A stop that is repeated without the API reuses the timestamp too, but only the first one saw the cluster running.
    oldest_first = reversed(runs.journals_of(STOP, app.session.server))
    return next((stop for stop in oldest_first if stop_times(stop.plan) & stop_times(start)), None)
