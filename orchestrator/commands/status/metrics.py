"""The metrics of `status`, for node_exporter's textfile collector. Pure."""

from __future__ import annotations

from orchestrator.commands.status.attention import findings
from orchestrator.commands.status.overview import StatusReport
from orchestrator.output.prometheus import gauge

PREFIX = "orchestrator_status_"


def render(status: StatusReport) -> str:
    """Return the text of the metrics file. Unknown values are omitted.

    So is the expiry of credentials that are renewed automatically.
    """
    cluster = {"context": status.context or "in-cluster"}
    credentials_expire = None if status.credentials.renews else status.credentials.expires
    metrics = (
        ("timestamp_seconds", "When the cluster was read.", [(cluster, status.at)]),
        (
            "findings",
            "How many objects need attention, by kind.",
            [(cluster | {"kind": kind}, len(objects)) for kind, objects in findings(status.seen).items()],
        ),
        (
            "node_ready",
            "1 if the node is ready.",
            [(cluster | {"node": n.node.name}, n.node.ready) for n in status.seen.nodes],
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
    )
    return "".join(gauge(PREFIX + name, text, samples) for name, text, samples in metrics)
