"""Choose the Kubernetes versions that systemd services go through, from `--to` and the binaries in `--files`.

The managers are the controller manager and the scheduler.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import replace

from orchestrator.cluster.facts.services import API_SERVER, COMPONENTS, ETCD, KUBELET
from orchestrator.cluster.protocols import ClusterReader
from orchestrator.commands.upgrade.facts import ServiceLayout, UpgradeFacts
from orchestrator.commands.upgrade.options import TrialPhase, UpgradeOptions, parse_target
from orchestrator.commands.upgrade.selection import select_hosts
from orchestrator.commands.upgrade.services.plan import MANAGERS, NODE_COMPONENTS
from orchestrator.commands.upgrade.services.survey import read_services, with_leaders
from orchestrator.errors import BadUsage, Refused
from orchestrator.kube.versions import Stage, UpgradePath, Version, minor, target, upgrade_path
from orchestrator.maintenance.kubeadm.packages.files.locations import ReleaseFiles
from orchestrator.messages import suggest


def choose_versions(
    reader: ClusterReader, options: UpgradeOptions, facts: UpgradeFacts, say: Callable[[str], None]
) -> UpgradeFacts:
    """Read the services and `--files`, and choose the hops. Raise if the options need kubeadm."""
    _check_options(options, facts.strategy)
    known_hosts = tuple(dict.fromkeys((*facts.services.hosts, *facts.services.unreached)))
    selected = select_hosts(known_hosts, facts.selected_hosts)
    say("Reading the new binaries" if options.files else "Reading the services")
    facts = read_services(reader, facts, ReleaseFiles(options.files, say), COMPONENTS)
    # `read_layout` only knows the reachable nodes, but the checks must also tell which unreachable hosts are nodes.
    layout = replace(with_leaders(reader, facts.layout), nodes=frozenset(node.name for node in facts.nodes))
    current = _oldest_api_server_version(layout)
    hops = _choose_path(layout, current, options, facts.files) if options.files else ()
    return replace(
        facts,
        layout=layout,
        upgrading=tuple(name for name in selected if name in layout.nodes),
        control_planes=layout.control_planes,
        etcd=facts.service_etcd,
        current=current,
        hops=hops,
        behind=() if hops else _older_unselected_hosts(layout, current),
    )


def _check_options(options: UpgradeOptions, strategy: str) -> None:
    """Raise for an option that only works with kubeadm."""
    if options.trial_phase is not TrialPhase.NONE:
        raise Refused(
            "a trial requires kubeadm, but this cluster's API servers run as systemd services",
            remedy="upgrade without --trial",
        )
    os_upgrade = suggest.orchestrator("os-upgrade --all")
    for given, flag, remedy in (
        (strategy == "replace", "--strategy replace", "use --strategy rolling: new machines need kubeadm"),
        (options.host_updates, "--os-packages and --reboot", f"remove them, and run afterwards: {os_upgrade}"),
        (options.patches, "--patches", "edit the units instead"),
    ):
        if given:
            raise BadUsage(f"{flag} cannot be used when the components are systemd services", remedy=remedy)


def _oldest_api_server_version(layout: ServiceLayout) -> Version:
    """Return the cluster's current version. Raise Refused if that of any API server is unknown."""
    versions = {instance.host: instance.service.version for instance in layout.of(API_SERVER)}
    unknown = [name for name, version in versions.items() if version is None]
    if unknown or not versions:
        raise Refused(
            f"cannot determine the API server's version on {', '.join(unknown) or 'any host'}",
            remedy="check that its service runs the kube-apiserver binary; one in a container cannot be upgraded",
        )
    return min(filter(None, versions.values()))


def _choose_path(layout: ServiceLayout, current: Version, options: UpgradeOptions, files: ReleaseFiles) -> UpgradePath:
    """Return the versions to go through; () if no selected service is outdated."""
    wanted = parse_target(options.to, current)  # decides the minor version; `release` also has the exact patch
    offered = _offered_versions(files, current, wanted, options.to)
    release = _choose_release(current, wanted, offered, options, files)

    # Like outdated kubelets, outdated managers need a stage even if the API servers already have the version.
    oldest_client = _oldest_selected(layout, (*NODE_COMPONENTS, *MANAGERS), at_most=current)
    path = upgrade_path(current, release, offered, workers=options.workers, kubelet=oldest_client)  # refuses downgrades
    if not layout.behind(release, API_SERVER, *MANAGERS, *NODE_COMPONENTS):
        return ()
    return _with_manager_catch_up(path, layout, current)


def _offered_versions(files: ReleaseFiles, current: Version, wanted: Version, to: str) -> set[Version]:
    """Return the current version, and those that `--files` has. `to` is the text of `--to`."""
    minors = [f"{current.major}.{number}" for number in range(current.minor, wanted.minor + 1)]
    to_look_for = [*minors, to] if to else minors
    return {current, *files.versions(API_SERVER, to_look_for), *files.versions(KUBELET, to_look_for)}


def _choose_release(
    current: Version, wanted: Version, offered: set[Version], options: UpgradeOptions, files: ReleaseFiles
) -> Version:
    """Return the exact version to install. Without `--to`, that is the next minor version, or else the newest patch."""
    if wanted.major_minor < current.major_minor:
        return wanted  # `upgrade_path` refuses the downgrade
    is_offered = any(version.major_minor == wanted.major_minor for version in offered)
    default_minor = minor(wanted if is_offered else current)
    try:
        return target(options.to or default_minor, offered)
    except Refused as err:
        others = ", ".join(map(str, sorted(offered - {current})))
        remedy = f"it contains {others}" if others else "if no path contains the version, give it in full: --to 1.37.2"
        raise Refused(f"{files.shown} does not contain Kubernetes {options.to}", remedy=remedy) from err


def _with_manager_catch_up(path: UpgradePath, layout: ServiceLayout, current: Version) -> UpgradePath:
    """Begin with the managers that an interrupted upgrade left behind, if they would lag by two minor versions."""
    managers_lag = _oldest_selected(layout, MANAGERS, at_most=current).major_minor < current.major_minor
    starts_with_next_minor = bool(path) and path[0].to.major_minor > current.major_minor
    if managers_lag and starts_with_next_minor:
        return (Stage(current, workers=True), *path)
    return path


def _oldest_selected(layout: ServiceLayout, components: Sequence[str], *, at_most: Version) -> Version:
    versions = (each.service.version for each in layout.of(*components) if each.host in layout.selected)
    return min(filter(None, (at_most, *versions)))


def _older_unselected_hosts(layout: ServiceLayout, current: Version) -> tuple[str, ...]:
    """Return one label for each host, such as `node-1 (v1.36.3)`."""
    labels = {}
    for instance in layout.services:
        if instance.component != ETCD and instance.host not in layout.selected and instance.behind(current):
            labels[instance.host] = f"{instance.host} ({instance.service.version})"
    return tuple(labels.values())
