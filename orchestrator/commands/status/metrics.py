"""The metrics of `status`, for node_exporter's textfile collector. Pure."""

from __future__ import annotations

from collections.abc import Iterator, Mapping

from orchestrator.commands.status.attention import findings
from orchestrator.commands.status.overview import LockHolder, StatusReport
from orchestrator.maintenance.automation.fleet.marks import is_open, marks_in
from orchestrator.maintenance.runs.holds.model import CLUSTER, OperatorDecision, blocking_decision
from orchestrator.output.prometheus import ca_label, gauge

PREFIX = "orchestrator_status_"


def render(status: StatusReport, stopped_since: Mapping[str, float] | None = None, ca_sha256: str = "") -> str:
    """Return the text of the metrics file. Samples whose value is None are omitted.

    `stopped_since` has a time for each unfinished run.
    """
    cluster = {"context": status.context or "in-cluster"} | ca_label(ca_sha256)
    credentials_expire = None if status.credentials.renews else status.credentials.expires
    holders = [status.lock_holder] if status.lock_holder else []
    metrics = (
        ("timestamp_seconds", "When the cluster was read.", [(cluster, status.at)]),
        (
            "findings",
            "How many objects need attention, by kind.",
            [(cluster | {"kind": kind}, len(objects)) for kind, objects in findings(status.overview).items()],
        ),
        (
            "node_ready",
            "1 if the node is ready.",
            [(cluster | {"node": n.node.name}, n.node.ready) for n in status.overview.nodes],
        ),
        (
            "node_reboot_required",
            "1 if the node needs a reboot.",
            [(cluster | {"node": name}, reboot.required) for name, reboot in (status.reboots or {}).items()],
        ),
        (
            "api_server_certificate_expiration_timestamp_seconds",
            "When the API server's certificate expires.",
            [(cluster, status.server_expires)],
        ),
        (
            "credentials_expiration_timestamp_seconds",
            "When the credentials of this command expire.",
            [(cluster, credentials_expire)],
        ),
        (
            "last_backup_timestamp_seconds",
            "When the newest complete snapshot in this user's state directory was taken.",
            [(cluster, status.backup.at)],
        ),
        (
            "trial_start_timestamp_seconds",
            "When the current upgrade trial started.",
            [(cluster, status.trial.since if status.trial else None)],
        ),
        (
            "run_active",
            "1 if the run that holds the cluster's lock still renews it.",
            [(cluster | {"run": run.id, "progress": _progress(run)}, run.active) for run in holders],
        ),
        (
            "run_stopped_timestamp_seconds",
            "When an unfinished run of this user stopped.",
            [(cluster | {"run": run}, at) for run, at in (stopped_since or {}).items()],
        ),
        (
            "hold_timestamp_seconds",
            "When the cluster or a rollout was held.",
            [(cluster | {"subject": hold.subject}, hold.at) for hold in _holds(status.records)],
        ),
    )
    return "".join(gauge(PREFIX + name, text, samples) for name, text, samples in metrics)


def _progress(run: LockHolder) -> str:
    """Return how far a run is. A playbook's title changes with each command."""
    return ": ".join(filter(None, (run.title, run.progress)))


def _holds(records: Mapping[str, str]) -> Iterator[OperatorDecision]:
    """Return the holds on the cluster, and on its unfinished rollouts."""
    rollouts = {mark.key for mark in marks_in(records) if is_open(mark, records)}
    return filter(None, (blocking_decision(records, subject) for subject in (CLUSTER, *sorted(rollouts))))
