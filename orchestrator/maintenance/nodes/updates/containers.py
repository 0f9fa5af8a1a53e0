"""Find the hosts that cannot reboot or power off, because they are containers that share their host's boot ID."""

from __future__ import annotations

from collections.abc import Iterable

from orchestrator.cluster.facts.reboot import BOOT_ID, has_own_boot_id
from orchestrator.cluster.protocols import ClusterReader
from orchestrator.engine.parallel import run_all


def find_unbootable(reader: ClusterReader, hosts: Iterable[str]) -> tuple[str, ...]:
    """Return the containers among `hosts` that keep their boot ID when they restart, as those of kind and minikube do.

    A reboot of such a host cannot be detected, and its container engine may not start it again.
    """

    def is_unbootable(host: str) -> bool:
        return reader.layout(host).container and not has_own_boot_id(reader.ask(host, BOOT_ID))

    return tuple(host for host, unbootable in run_all(tuple(hosts), is_unbootable).items() if unbootable)
