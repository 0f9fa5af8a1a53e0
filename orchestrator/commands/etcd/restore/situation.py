"""The facts from which a restore is checked and planned."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass

from orchestrator.commands.etcd.restore.options import RestoreOptions
from orchestrator.maintenance.backups.repository import VerifiedSnapshot
from orchestrator.maintenance.etcd.hosts import (
    EtcdHost,
)
from orchestrator.maintenance.etcd.members import is_corrupt, serves_reads_despite
from orchestrator.maintenance.preflight import Finding


@dataclass(frozen=True, slots=True, kw_only=True)
class RestoreSituation:
    """A snapshot, and the hosts that it is to be restored on."""

    plan_name: str
    options: RestoreOptions
    verified: VerifiedSnapshot
    hosts: Mapping[str, EtcdHost]  # all API server and etcd hosts, except those of --skip-node
    is_api_up: bool
    missing_members: tuple[Finding, ...]  # see `RestoreHosts`

    @property
    def member_hosts(self) -> dict[str, EtcdHost]:
        """The hosts that must have a member, because they do not use an external etcd."""
        return {name: host for name, host in self.hosts.items() if not host.uses_external_etcd}

    @property
    def backup_source(self) -> str | None:
        """The node from which the current state is backed up before the restore; None if no member serves reads.

        A member without a CORRUPT alarm is preferred.
        """
        working = {
            name: host.status
            for name, host in self.member_hosts.items()
            if host.status and serves_reads_despite(host.problem)
        }
        for name, status in working.items():
            if not is_corrupt(status):
                return name
        return next(iter(working), None)
