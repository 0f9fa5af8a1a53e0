"""What the operator should know before confirming a restore."""

from __future__ import annotations

from collections.abc import Iterator, Mapping

from orchestrator.commands.etcd.restore.origin import origin_warnings
from orchestrator.commands.etcd.restore.situation import RestoreSituation
from orchestrator.kube.versions import parse
from orchestrator.maintenance.backups.store.records import Record
from orchestrator.maintenance.etcd.hosts import (
    EtcdHost,
    manifests_to_put_back,
)


def restore_warnings(situation: RestoreSituation) -> Iterator[str]:
    """Yield the warnings about the snapshot and the hosts."""
    verified = situation.verified
    yield from _version_warnings(verified.record, situation.hosts)
    for host in situation.hosts.values():
        yield from _manifest_warnings(host)
    if situation.backup_source is None:
        yield "no etcd member responds, so the current state cannot be backed up; the old data is kept"
    for node in situation.options.skipped_nodes:
        yield f"{node} is skipped: it must never come back with its old etcd data"
    for alarm in verified.snapshot.alarms:
        yield f"the snapshot contains an alarm, which the restore clears: {alarm}"
    options = situation.options
    yield from origin_warnings(situation.hosts, verified, options.accept, is_copy=options.diff_args is not None)


def _manifest_warnings(host: EtcdHost) -> Iterator[str]:
    node = host.node
    for manifest in manifests_to_put_back(host):
        yield (
            f"{node}: {manifest.component}.yaml is missing; the restore moves it back from {manifest.path}"
            " (cancel if that is an old copy)"
        )
    for component, candidates in host.moved_manifests.items():
        if not candidates:
            yield f"{node}: {component}.yaml is missing and was not found; {component} stays down until you put it back"


def _version_warnings(record: Record | None, hosts: Mapping[str, EtcdHost]) -> list[str]:
    """Warn if the snapshot is from another minor version, whose objects the API server may be unable to read."""
    old = parse(record.kubernetes) if record else None
    for name, host in hosts.items():
        new = host.api_server_version
        minor_differs = old and new and old.major_minor != new.major_minor
        if minor_differs:
            versions = f"the snapshot is from Kubernetes {old}, but {name} runs {new}"
            return [f"{versions}: objects in API versions that {new} does not support will be unreadable"]
    return []
