"""Tell the `on-end` hook and the metrics file about the state of a rollout.

A timer may call `play --fleet` many times, but the user's hook should only run when something has changed. So the
records keep digests of the last state and the last refusal (an error that ended a call) that it received. The cluster
records are also stored in the clusters, so that another machine does not repeat a notification.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence
from pathlib import Path

from orchestrator.cli import command_line, on_end, run_metrics
from orchestrator.commands.play.rollout.model import FleetRollout, digest_of
from orchestrator.commands.play.rollout.output import OUTCOMES, RolloutVerdict
from orchestrator.commands.play.rollout.record import RolloutRecord
from orchestrator.commands.play.rollout.schema import RolloutRow
from orchestrator.output.prometheus import gauge

_PREFIX = "orchestrator_rollout_"


def notify_state(
    rollout: FleetRollout,
    rollout_record: RolloutRecord,
    result: RolloutVerdict,
    rows: Sequence[RolloutRow],
    held: Collection[str],
) -> None:
    """Run the hook unless it knows this state already. If it fails, the next call tries again."""
    cluster_records = {name: rollout_record.clusters[name] for name in rollout.clusters}
    cluster_states = [(name, record.state, record.attempt) for name, record in cluster_records.items()]
    state_digest = digest_of(result.state, cluster_states, sorted(held))
    first_record = rollout_record.clusters[rows[0].name]  # it stores what the hook was last sent
    was_refused = rollout_record.refusal or any(record.notified_refusal for record in cluster_records.values())
    # After a refusal, even an unchanged state is sent, to report the recovery.
    if first_record.notified_state == state_digest and not was_refused:
        return
    delivered = _run_hook(rollout, rollout_record.run, result, rows)
    if delivered:
        first_record.notified_state = state_digest
        _set_notified_refusal(rollout_record, refusal="")


def notify_refusal(rollout: FleetRollout, rollout_record: RolloutRecord, result: RolloutVerdict) -> None:
    """Run the hook for a call that could not do its work, unless the call before had the same error."""
    refusal = digest_of(result.message.partition("\n")[0])
    if rollout_record.refusal:
        already_notified = rollout_record.refusal == refusal
    else:  # a fresh machine only has the copies from the clusters
        already_notified = any(record.notified_refusal == refusal for record in rollout_record.clusters.values())
    if already_notified:
        return
    delivered = _run_hook(rollout, run="", result=result, rows=())
    if delivered:
        _set_notified_refusal(rollout_record, refusal)


def _set_notified_refusal(rollout_record: RolloutRecord, refusal: str) -> None:
    rollout_record.refusal = refusal
    for record in rollout_record.clusters.values():  # any of them may be the only one that a fresh machine can read
        record.notified_refusal = refusal


def _run_hook(rollout: FleetRollout, run: str, result: RolloutVerdict, rows: Sequence[RolloutRow]) -> bool:
    """Run the hook, and return whether there is one and it succeeded."""
    affected = [row for row in rows if row.why]
    details = "; ".join([result.message, *(f"{row.name}: {row.why}" for row in affected)])
    notification = on_end.Notification(
        event="rollout",
        title=rollout.title,
        cluster=",".join([row.name for row in affected] or rollout.clusters),
        exit_code=result.exit_code,
        error=details if result.exit_code else "",
        run=run,
        variables={"ORCHESTRATOR_ROLLOUT_NAME": rollout.key, "ORCHESTRATOR_ROLLOUT_STATE": result.state},
    )
    line = command_line.process.line
    return on_end.notify(line.settings if line else {}, notification)


def write_metrics(path: Path, rollout: FleetRollout, rollout_record: RolloutRecord, state: str, now: float) -> None:
    """Write the state of the rollout, and how far it is."""
    labels = {"rollout": rollout.key}
    finished = sum(record.finished for name, record in rollout_record.clusters.items() if name in rollout.clusters)
    states = [({**labels, "state": each}, each == state) for each in OUTCOMES]
    metrics = (
        gauge(f"{_PREFIX}state", "1 for the state after the last call.", states),
        gauge(f"{_PREFIX}timestamp_seconds", "When the last call ended.", [(labels, now)]),
        gauge(f"{_PREFIX}clusters", "The clusters of the rollout.", [(labels, len(rollout.clusters))]),
        gauge(f"{_PREFIX}finished_clusters", "The clusters whose runs have finished.", [(labels, finished)]),
    )
    run_metrics.update_file(path, "".join(metrics))
