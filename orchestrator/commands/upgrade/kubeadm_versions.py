"""Find which versions a kubeadm upgrade installs, on which nodes, and where they come from.

A version is offered if a repository or `--files` has it.
In a trial, the control plane runs the new version but emulates the old one, so that a rollback loses no data.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import replace

from orchestrator.cluster.connection import Connection
from orchestrator.cluster.facts.host import HostFacts
from orchestrator.cluster.facts.services import ETCD
from orchestrator.cluster.protocols import ClusterReader
from orchestrator.commands.upgrade import offers
from orchestrator.commands.upgrade.facts import UpgradeFacts
from orchestrator.commands.upgrade.legacy_repository import find_moves
from orchestrator.commands.upgrade.offers import NodePackages
from orchestrator.commands.upgrade.options import TrialPhase, UpgradeOptions, parse_target
from orchestrator.commands.upgrade.services.survey import read_services
from orchestrator.commands.upgrade.signing_key.command import ConfirmKey, find_renewals
from orchestrator.commands.upgrade.trial import facts as trials
from orchestrator.errors import Refused
from orchestrator.kube.versions import Stage, Version, WorkerOrder, downgrade_error, minor, parse, upgrade_path
from orchestrator.kube.versions import target as resolve_version
from orchestrator.maintenance.kubeadm.components.addons import outdated_addons
from orchestrator.maintenance.kubeadm.packages.files.locations import ReleaseFiles
from orchestrator.maintenance.kubeadm.packages.sources import FILES
from orchestrator.maintenance.nodes.membership.add.plan import AddRequest
from orchestrator.maintenance.nodes.membership.replace.command import find_machines
from orchestrator.maintenance.nodes.membership.replace.plan import Replacement
from orchestrator.maintenance.rolling.provisioning import version_suffix

#: Older clusters default to `--workers last`. Newer ones keep the default that earlier releases had for them.
_DRAINS_RARELY_BEFORE = (1, 31)


def choose_versions(
    app: Connection,
    options: UpgradeOptions,
    facts: UpgradeFacts,
    say: Callable[[str], None],
    confirm_key: ConfirmKey | None,
) -> UpgradeFacts:
    """Read the repositories or `--files`, and choose the hops. Raise if the requested version cannot be reached."""
    to = options.to
    if options.trial_phase is not TrialPhase.NONE:
        to = trials.target(options.trial_phase, facts.trial, facts.control_plane_hosts, to)
    say("Reading --files" if options.files else "Checking the package repositories")
    wanted = parse_target(to, facts.current)
    if wanted.major_minor < facts.current.major_minor:
        raise downgrade_error(facts.current, wanted)

    # New workers get the same packages as the control plane nodes, so the old workers' repositories do not matter.
    replaces_workers = facts.strategy == "replace"
    nodes_needing_packages = facts.control_planes if replaces_workers else facts.upgrading
    hosts = [facts.hosts[name] for name in nodes_needing_packages if name in facts.hosts]
    locations = _kubernetes_locations(options, facts, hosts)
    offers.check_files_given(hosts, locations)
    facts = read_services(app.reader, facts, ReleaseFiles(options.files, say), components=(ETCD,))
    packages = _read_packages(app.reader, facts, nodes_needing_packages, to)
    moves = find_moves(app.reader, hosts, packages, options, confirm_key, app.clock.wall())
    keys = find_renewals(app.reader, moves.packages, options.trusted_keys, confirm_key, app.clock.wall())
    facts = replace(
        facts,
        available_packages=keys.packages_after_renewal,
        key_renewals=keys.renewals,
        survey_findings=(*facts.survey_findings, *moves.notes, *keys.notes),
    )

    if facts.upgrading:
        facts = _with_offered_hops(facts, to, locations, _worker_order(options, facts))
    if options.trial_phase is TrialPhase.BEGIN:  # keep what remains to be done; etcd stays at its version
        remaining = trials.remaining_path(facts.hops, facts.control_plane_hosts, facts.configuration)
        facts = replace(facts, hops=remaining, etcd_hops=())
    elif options.trial_phase is TrialPhase.FINISH:  # even without a new version, the emulation has to end
        facts = replace(facts, hops=facts.hops or (Stage(facts.current, workers=True),))
    else:
        facts = _with_outdated_addons(app.reader, facts)
    if replaces_workers:  # only the control plane nodes are upgraded in place
        replacements = _find_replacements(app, options, facts) if facts.hops else ()
        facts = replace(facts, upgrading=_selected_control_planes(facts), replacements=replacements)
    return replace(facts, behind=() if facts.hops else _older_nodes(facts))


def _worker_order(options: UpgradeOptions, facts: UpgradeFacts) -> WorkerOrder:
    is_catching_up = facts.current.major_minor < _DRAINS_RARELY_BEFORE and "--workers" not in options.explicit_flags
    return WorkerOrder.LAST if is_catching_up or facts.strategy == "replace" else options.workers


def _kubernetes_locations(options: UpgradeOptions, facts: UpgradeFacts, hosts: Sequence[HostFacts]) -> tuple[str, ...]:
    """Return `--files`, unless it can only be meant for etcd: errors about the Kubernetes version must not blame it."""
    etcd_is_service = bool(facts.services.units_by_host(ETCD))
    all_use_packages = all(host.install_method != FILES.name for host in hosts)
    return () if etcd_is_service and all_use_packages else options.files


def _read_packages(reader: ClusterReader, facts: UpgradeFacts, nodes: Sequence[str], to: str) -> NodePackages:
    """Find the versions available to each node, from the current minor version up to the target."""
    current = facts.current
    wanted = parse_target(to, current)
    minors = [f"{current.major}.{number}" for number in range(current.minor, max(current.minor, wanted.minor) + 1)]
    hosts = [facts.hosts[name] for name in nodes if name in facts.hosts]
    offered = offers.read_offers(reader, hosts, facts.files, minors, to)
    return {name: offered.get(name, {}) for name in nodes}


def _with_offered_hops(facts: UpgradeFacts, to: str, locations: Sequence[str], workers: WorkerOrder) -> UpgradeFacts:
    """Find the path to `to`. Without one, go to the next minor version if it is offered, or else the newest patch."""
    wanted = parse_target(to, facts.current)
    offered = _offered_versions(facts.available_packages, wanted)
    is_minor_offered = any(version.major_minor == wanted.major_minor for version in offered)
    stays_on_current_minor = not to and not is_minor_offered
    target = facts.current if stays_on_current_minor else wanted
    release = _choose_release(facts, target, to, offered, locations)
    hops = upgrade_path(facts.current, release, offered | {release}, workers=workers, kubelet=_oldest_kubelet(facts))
    return replace(facts, hops=hops, missing_minor=minor(wanted) if stays_on_current_minor else "")


def _choose_release(
    facts: UpgradeFacts, target: Version, to: str, offered: set[Version], locations: Sequence[str]
) -> Version:
    """Return the exact version to install, or raise an error that explains why it is not offered."""
    candidates = set(offered)
    if target == facts.current:  # a valid target even if it is no longer offered
        candidates.add(target)
    version_text = to or minor(target)  # without a patch number, it selects the newest patch
    try:
        return resolve_version(version_text, candidates)
    except Refused as err:
        if locations:
            raise _not_in_files(locations, version_text, offered) from err
        for text in _distinct_repository_errors(facts.available_packages):
            err.add_note(f"the package manager reported: {text}")
        raise


def _distinct_repository_errors(packages: NodePackages) -> list[str]:
    errors = [offer.error for by_minor in packages.values() for offer in by_minor.values() if offer.error]
    return list(dict.fromkeys(errors))


def _not_in_files(locations: Sequence[str], requested: str, offered: set[Version]) -> Refused:
    if offered:
        remedy = f"available versions: {', '.join(map(str, sorted(offered)))}"
    else:
        remedy = "if neither a path nor stable-MINOR.txt shows the version, pass it in full, such as --to 1.37.2"
    return Refused(f"{', '.join(locations)} does not contain Kubernetes {requested}", remedy=remedy)


def _offered_versions(packages: NodePackages, wanted: Version) -> set[Version]:
    """Return the versions that all nodes can get. If the wanted minor is not among them, those that any node can."""
    # A preflight check then reports the nodes that lack the version.
    by_node = []
    for by_minor in packages.values():
        versions = {version for offer in by_minor.values() for version in offer.versions}
        by_node.append(versions)
    common = set.intersection(*by_node) if by_node else set()
    if any(version.major_minor == wanted.major_minor for version in common):
        return common
    return set().union(*by_node)


def _oldest_kubelet(facts: UpgradeFacts) -> Version:
    """Return the oldest kubelet version of the selected nodes, or the API server's version if that is older."""
    versions = []
    for node in facts.nodes:
        if node.name in facts.upgrading:
            host = facts.hosts.get(node.name)
            # After an interrupted upgrade, the old kubelet can still be running although the new one is installed.
            versions += [host.kubelet, host.running_kubelet_version] if host else [parse(node.kubelet_version)]
    return min([*filter(None, versions), facts.current])


def _with_outdated_addons(reader: ClusterReader, facts: UpgradeFacts) -> UpgradeFacts:
    """Find addons that are older than every API server, if this upgrade can fix that."""
    control_planes = _selected_control_planes(facts)
    addons = outdated_addons(reader, facts.current) if control_planes else None
    if not addons or facts.hops:
        return replace(facts, outdated_addons=addons)
    # Repeat `kubeadm upgrade apply` with the current version on one node, which brings the addons up to date.
    hops = (Stage(facts.current, workers=False),)
    return replace(facts, outdated_addons=addons, hops=hops, upgrading=control_planes[:1])


def _older_nodes(facts: UpgradeFacts) -> tuple[str, ...]:
    """Return the nodes that were not selected and are older than the API servers, with their versions."""
    versions = {n.name: parse(n.kubelet_version) for n in facts.nodes if n.name not in facts.upgrading}
    return tuple(f"{name} ({version})" for name, version in versions.items() if version and version < facts.current)


def _selected_control_planes(facts: UpgradeFacts) -> tuple[str, ...]:
    return tuple(name for name in facts.upgrading if name in facts.control_planes)


def _find_replacements(app: Connection, options: UpgradeOptions, facts: UpgradeFacts) -> tuple[Replacement, ...]:
    """Find a new machine for each selected worker that is older than the target version."""
    to = facts.hops[-1].to

    def is_outdated(name: str) -> bool:
        version = facts.hosts[name].installed_version if name in facts.hosts else None
        return version is None or version < to

    # Workers are replaced once, at the end. An earlier hop includes them only if the version skew policy requires it.
    if intermediate := next((hop.to for hop in facts.hops[:-1] if hop.workers), None):
        raise Refused(
            f"the workers are too old for a control plane at {to}",
            remedy=f"upgrade to {minor(intermediate)} first",
            with_flags=(f"--to {minor(intermediate)}",),
        )
    old_workers = [
        node
        for node in facts.nodes
        if node.name in facts.upgrading and node.name not in facts.control_planes and is_outdated(node.name)
    ]
    behind = [name for name in facts.control_planes if name not in facts.upgrading and is_outdated(name)]
    if old_workers and behind:
        raise Refused(
            f"new workers would be newer than {', '.join(behind)}",
            remedy="upgrade the control plane nodes first, or select them too",
        )
    request = AddRequest(str(to), facts.control_planes, accept=options.accept)
    suffix = version_suffix(to)
    return find_machines(
        app,
        old_workers,
        options.machines,
        suffix,
        request,
        plan_name=options.name,
        nodes=facts.nodes,
        files=facts.files,
    )
