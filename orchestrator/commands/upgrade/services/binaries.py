"""Read which binaries and client tools the systemd services have on their hosts."""

from __future__ import annotations

from collections.abc import Collection, Sequence
from pathlib import Path
from typing import TYPE_CHECKING

from orchestrator.cluster.facts.services import ClusterServices
from orchestrator.commands.upgrade.facts import HostBinary, HostService
from orchestrator.commands.upgrade.services import facts
from orchestrator.engine.parallel import run_all

if TYPE_CHECKING:
    from orchestrator.cluster.protocols import ClusterReader


def read_binaries(reader: ClusterReader, discovered: ClusterServices, components: Collection[str]) -> list[HostService]:
    """Return the services in use, each with its binary and the client tools that can be replaced along with it."""
    in_use = list(facts.in_use(discovered, components))
    paths_by_host: dict[str, list[str]] = {}
    for host, service in in_use:
        paths_by_host.setdefault(host, []).extend([service.binary_path, *facts.tool_names(discovered, host, service)])

    def read_host(host: str) -> dict[str, HostBinary]:
        return facts.parse_binaries(reader.ask(host, facts.READ_BINARIES, *paths_by_host[host]))

    binaries_by_host = run_all(paths_by_host, read_host)
    instances = []
    for host, service in in_use:
        binaries = binaries_by_host[host]
        service_binary = binaries.get(service.binary_path, HostBinary(service.binary_path))
        tools = [binaries[name] for name in facts.tool_names(discovered, host, service) if name in binaries]
        instances.append(HostService(host, service, service_binary, _replaceable_paths_by_name(tools)))
    return instances


def _replaceable_paths_by_name(tools: Sequence[HostBinary]) -> dict[str, str]:
    return {Path(tool.path).name: tool.path for tool in tools if not tool.package and not tool.readonly}
