"""The detected systemd services, as text and as JSON."""

from __future__ import annotations

from collections.abc import Sequence

from orchestrator.cluster.facts.services import ETCD, SystemdService
from orchestrator.commands.upgrade.facts import HostService
from orchestrator.commands.upgrade.schema import RecognisedService
from orchestrator.kube.versions import Version
from orchestrator.messages.text import names
from orchestrator.output.bodies import build
from orchestrator.output.text import columns


def document(services: Sequence[HostService]) -> list[RecognisedService]:
    """Return the services for a JSON document."""
    return [
        build(
            RecognisedService,
            instance.service,
            program=instance.service.binary_path,
            host=instance.host,
            version=str(instance.service.version or ""),
            files=list(filter(None, (*instance.service.files, instance.service.config_file))),
            flags=dict(sorted(instance.service.flags.items())),
        )
        for instance in services
    ]


def table(services: Sequence[HostService], *, wide: bool = False) -> list[str]:
    """Return a table in which hosts with the same service share a row. Unit and user only appear if unusual."""
    hosts_by_row: dict[tuple[str, str, str], list[str]] = {}
    for instance in services:
        hosts_by_row.setdefault(_format_cells(instance.service), []).append(instance.host)
    rows = [(*row, names(row_hosts)) for row, row_hosts in hosts_by_row.items()]
    return columns(("SERVICE", "VERSION", "BINARY", "HOSTS"), rows, optional=("BINARY",), wide=wide)


def _format_cells(service: SystemdService) -> tuple[str, str, str]:
    name = service.component
    if service.unit != f"{service.component}.service":
        name += f" ({service.unit})"
    version = str(service.version or "unknown")
    if not service.is_running:
        version += ", stopped"
    binary = service.binary_path
    if service.user != "root":
        binary += f" as {service.user}"
    return name, version, binary


def etcd_line(services: Sequence[HostService], path: Sequence[Version]) -> list[str]:
    """Return a line with the versions that etcd goes through; none if etcd is not a service."""
    versions = [
        instance.service.version for instance in services if instance.component == ETCD and instance.service.version
    ]
    if not versions:
        return []
    if not path:
        return [f"etcd stays at {min(versions)}; to upgrade it, add a newer release to --files"]
    return [f"etcd {' → '.join(map(str, (min(versions), *path)))}"]
