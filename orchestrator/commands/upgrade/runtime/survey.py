"""Find out what containerd needs on the nodes to upgrade."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace

from orchestrator.cluster.facts.sections import sections
from orchestrator.cluster.protocols import ClusterReader
from orchestrator.commands.upgrade.chores.table import containerd_needed
from orchestrator.commands.upgrade.facts import RuntimeWork, UpgradeFacts
from orchestrator.commands.upgrade.runtime.facts import (
    CONTAINERD_STATE,
    NEW_REGISTRY_SINCE,
    parse_containerd,
)
from orchestrator.engine.parallel import run_all
from orchestrator.kube.versions import Version, parse
from orchestrator.maintenance.nodes.updates.containerd import (
    CONTAINERD_VERSIONS,
    TRY_CONTAINERD,
    parse_trial,
    smallest_upgrade,
    upstream_version,
)


def read_runtimes(reader: ClusterReader, facts: UpgradeFacts) -> Mapping[str, RuntimeWork]:
    """Return the work for each node that runs containerd."""
    target = facts.target
    if target is None or target.major_minor < NEW_REGISTRY_SINCE:
        return {}
    packages = {host.node: host.containerd_package for host in facts.hosts_to_upgrade}
    running = {}
    for node in facts.nodes:
        name, _, text = node.container_runtime.partition("://")
        if node.name in packages and name == "containerd" and (version := parse(text)):
            running[node.name] = version
    return run_all(list(running), lambda node: read_runtime(reader, node, running[node], packages[node], target))


def read_runtime(reader: ClusterReader, node: str, running: Version, package: str, target: Version) -> RuntimeWork:
    """Check a node's pause image. If its containerd is too old for `target`, choose a newer one, and try that."""
    state = parse_containerd(reader.ask(node, CONTAINERD_STATE))
    work = RuntimeWork(running, moves_pause_image=state.cri_works and state.uses_frozen_registry)
    needed = containerd_needed(target)
    if needed is None or running >= needed or not package:
        return work
    offered = sections(reader.ask(node, CONTAINERD_VERSIONS, package)).text("versions").split()
    version = smallest_upgrade(offered, needed)
    if not version:
        return work
    trial = parse_trial(node, package, version, reader.ask(node, TRY_CONTAINERD, package, version))
    return replace(work, new=upstream_version(version), updates=trial.updates, findings=trial.findings)
