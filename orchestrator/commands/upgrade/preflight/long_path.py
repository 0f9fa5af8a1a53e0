"""Preflight checks of upgrades that start at an old version, or pass many. Pure."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from typing import Any

from orchestrator.commands.upgrade.facts import UpgradeFacts
from orchestrator.kube.versions import OLDEST_TESTED_UPGRADE, Version, minor
from orchestrator.maintenance.preflight import CLUSTER, Check, Finding, Severity
from orchestrator.messages import suggest
from orchestrator.messages.text import names

UNTESTED = Check("Untested", Severity.ERROR, "upgrades from versions before 1.24 are not tested")
NETWORK_PLUGIN = Check(
    "NetworkPlugin", Severity.WARNING, "the upgrade passes so many versions that the network plugin needs its own"
)

#: A plugin's release is usually tested with three or four minor versions of Kubernetes.
_MINORS_PER_PLUGIN_RELEASE = 3
_CNI_CONFIGURATION = "/etc/cni/net.d"


def untested(facts: UpgradeFacts) -> Iterator[Finding]:
    """Require consent for an upgrade from a version before the tested ones, and describe the alternative."""
    if facts.target and facts.current.major_minor < OLDEST_TESTED_UPGRADE.major_minor:
        text = f"upgrades are tested from {minor(OLDEST_TESTED_UPGRADE)} on, but the cluster is at {facts.current}"
        yield UNTESTED.finding(CLUSTER, text, new_cluster_hint())


def new_cluster_hint() -> str:
    """Describe the alternative to an upgrade."""
    return (
        "it may be quicker to create a new cluster, and move there:\n"
        f"1. {suggest.orchestrator('resources export DIR')}\n"
        f"2. {suggest.orchestrator('resources restore DIR --context NEW_CLUSTER').plain()}\n"
        "3. copy the data in the volumes, which an export does not have"
    )


def plugin_checkpoints(facts: UpgradeFacts) -> list[Version]:
    """Return the versions on the path after which the network plugin has probably reached its limit."""
    passed = (hop.to for hop in facts.hops[:-1] if hop.to.minor > facts.current.minor)
    return [version for version in passed if (version.minor - facts.current.minor) % _MINORS_PER_PLUGIN_RELEASE == 0]


def find_network_plugins(daemon_sets: Iterable[Mapping[str, Any]]) -> tuple[str, ...]:
    """Return the DaemonSets that mount the CNI's configuration, each with the name and tag of its first image."""
    plugins = []
    for daemon_set in daemon_sets:
        metadata, pod = daemon_set["metadata"], daemon_set["spec"]["template"]["spec"]
        host_paths = (volume["hostPath"]["path"] for volume in pod.get("volumes") or () if volume.get("hostPath"))
        if _CNI_CONFIGURATION in (path.rstrip("/") for path in host_paths):
            image = pod["containers"][0]["image"].partition("@")[0].rpartition("/")[2]
            plugins.append(f"{metadata['namespace']}/{metadata['name']} ({image})")
    return tuple(plugins)


def network_plugin(facts: UpgradeFacts) -> Iterator[Finding]:
    """Remind the operator that nothing here upgrades the network plugin."""
    if checkpoints := plugin_checkpoints(facts):
        plugin = (
            f"the network plugin, {names(facts.network_plugins)}" if facts.network_plugins else "the network plugin"
        )
        text = f"this does not upgrade {plugin}. A release of it usually supports three or four Kubernetes versions"
        remedy = (
            f"look up which versions yours supports\n"
            f"to upgrade it on the way, stop at {names(list(map(minor, checkpoints)))}: --to {minor(checkpoints[0])}"
        )
        yield NETWORK_PLUGIN.finding(CLUSTER, text, remedy)
