"""Preflight checks of version skew, now and at each stage of the upgrade. Pure.

A hop is one version on the upgrade path; workers may skip it.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection, Iterator, Sequence
from dataclasses import dataclass

from orchestrator.cluster.facts.host import HostFacts
from orchestrator.cluster.facts.kubeadm import CONTROL_PLANE
from orchestrator.cluster.facts.services import ETCD, KUBELET
from orchestrator.commands.upgrade.facts import UpgradeFacts
from orchestrator.kube.versions import (
    POLICY,
    Component,
    Skew,
    Version,
    Violation,
    blocks_upgrade,
    kubelet_skew,
    minor,
    parse,
    violations,
)
from orchestrator.maintenance.preflight import CLUSTER, Check, Finding, Severity
from orchestrator.messages import suggest
from orchestrator.messages.text import names as format_names

SKEW = Check("Skew", Severity.ERROR, "the cluster violates the version skew policy", also=(Severity.WARNING,))
SKEW_ON_THE_WAY = Check(
    "SkewOnTheWay",
    Severity.FORBIDDEN,
    "the version skew policy would be violated during the upgrade",
    also=(Severity.WARNING,),
)
ALREADY_NEWER = Check("AlreadyNewer", Severity.FORBIDDEN, "the upgrade would downgrade a node")
KUBELET_NOT_RESTARTED = Check("KubeletNotRestarted", Severity.WARNING, "an old kubelet still runs")
MIXED_VERSIONS = Check("MixedVersions", Severity.NOTE, "the kubelets have different minor versions")

#: The components that packages install.
PACKAGED = ("kubelet", "kubectl")
SELECT_ALL_HOSTS = "upgrade all hosts instead of a selection"


#: (node, component name) -> the component with its version.
_Components = dict[tuple[str, str], Component]


@dataclass(frozen=True, slots=True)
class _SimulatedStage:
    description: str
    components: _Components


def skew(facts: UpgradeFacts) -> Iterator[Finding]:
    """Apply the version skew policy to the cluster as it is, and after each stage of the plan."""
    if facts.uses_kubeadm:
        running = _running_components(facts)
        stages = list(_simulate_kubeadm(facts, running))
    else:
        running = _running_services(facts)
        stages = list(_simulate_switches(facts, running))
    violations_now = _violations(facts, running)
    final = stages[-1].components if stages else running
    tolerated = _tolerated_proxies(facts, running, final)
    yield from _current_skew(violations_now, tolerated)
    yield from _skew_during_upgrade(facts, violations_now, stages, tolerated)


def _tolerated_proxies(facts: UpgradeFacts, running: _Components, final: _Components) -> set[Component]:
    """Return each kube-proxy that is newer than an API server, if the upgrade resolves that.

    This is the normal state after kubeadm's rollback, and must not block the next upgrade.
    """
    if not facts.uses_kubeadm:
        return set()
    unresolved = {(violation.part.node, violation.part.name) for violation in _violations(facts, final)}
    oldest_server = min((version.major_minor for version in _api_server_versions(running).values()), default=(0, 0))
    return {
        part
        for key, part in running.items()
        if part.name == "kube-proxy" and part.version.major_minor > oldest_server and key not in unresolved
    }


def _current_skew(violations_now: Sequence[Violation], tolerated: Collection[Component]) -> Iterator[Finding]:
    for violation in violations_now:
        part = violation.part
        severity = _severity(violation, default=Severity.ERROR)
        remedy = f"change that version, unless this upgrade resolves the skew; see {POLICY}"
        if part in tolerated:
            severity = Severity.WARNING
            remedy = "this upgrade resolves the skew"
        yield SKEW.finding(part.node, str(violation), remedy, severity=severity)


def _skew_during_upgrade(
    facts: UpgradeFacts,
    violations_now: Sequence[Violation],
    stages: Sequence[_SimulatedStage],
    tolerated: Collection[Component],
) -> Iterator[Finding]:
    """Report each new violation once, for the first stage that has it. A kubectl may lag until its node's turn."""

    def identity(violation: Violation) -> tuple[str, str, str]:
        # With kubeadm, a violation is new again once other versions are allowed. A service is reported only once, so
        # `--accept Skew` covers it for the whole upgrade.
        return violation.part.node, violation.part.name, violation.allowed if facts.uses_kubeadm else ""

    advice = "upgrade all nodes, with --workers each-hop" if facts.uses_kubeadm else SELECT_ALL_HOSTS
    reported = set(map(identity, violations_now))
    final_parts = set(stages[-1].components.values()) if stages else set()
    for stage in stages:
        for violation in _violations(facts, stage.components):
            is_passing_kubectl = violation.part.name == "kubectl" and violation.part not in final_parts
            if identity(violation) not in reported and violation.part not in tolerated and not is_passing_kubectl:
                reported.add(identity(violation))
                severity = _severity(violation, default=Severity.FORBIDDEN)
                text = f"{stage.description}: {violation}"
                yield SKEW_ON_THE_WAY.finding(violation.part.node, text, f"{advice}; see {POLICY}", severity=severity)


def _severity(violation: Violation, *, default: Severity) -> Severity:
    """Return a warning for kubectl: it breaks nothing unless somebody uses it on that host."""
    return Severity.WARNING if violation.part.name == "kubectl" else default


def _running_components(facts: UpgradeFacts) -> _Components:
    """Return what runs. For an unreachable host, use the kubelet version that the API reports."""
    components = [part for host in facts.hosts.values() for part in _host_components(host)]
    unreachable = [node for node in facts.nodes if node.name in facts.unreachable]
    kubelets = {node.name: parse(node.kubelet_version) for node in unreachable}
    components += [Component("kubelet", name, version) for name, version in kubelets.items() if version]
    return {(part.node, part.name): part for part in components}


def _simulate_kubeadm(facts: UpgradeFacts, components: _Components) -> Iterator[_SimulatedStage]:
    """Return what runs after each stage of the plan: a control plane node, its kubelet, the workers."""
    # Source: kubeadm 1.28 and later upgrades kube-proxy on all nodes with the last control plane node. Older versions
    # do so with the first, which no operator can avoid.
    upgrades_all_control_planes = {host.node for host in facts.control_plane_hosts} <= set(facts.upgrading)
    for hop in facts.hops:
        for host in (h for h in facts.hosts_to_upgrade if h.control_plane):
            components = _upgraded(components, hop.to, {host.node}, CONTROL_PLANE)
            yield _SimulatedStage(f"with the control plane on {host.node} at {hop.to}", components)
            components = _upgraded(components, hop.to, {host.node}, PACKAGED)
            yield _SimulatedStage(f"with the kubelet on {host.node} at {hop.to}", components)
        if upgrades_all_control_planes:
            components = _upgraded(components, hop.to, set(facts.hosts), ("kube-proxy",))
            yield _SimulatedStage(f"with kube-proxy at {hop.to}", components)
        if hop.workers:
            workers = {h.node for h in facts.hosts_to_upgrade if not h.control_plane}
            components = _upgraded(components, hop.to, workers, PACKAGED)
            yield _SimulatedStage(f"with the workers at {hop.to}", components)


def _upgraded(components: _Components, to: Version, nodes: set[str], names: tuple[str, ...]) -> _Components:
    """Return a copy in which the named components of these nodes are at least at `to`."""
    upgraded = dict(components)
    for (node, name), component in components.items():
        if node in nodes and name in names:
            version = to if name == "kubectl" else max(component.version, to)  # it is installed with the kubelet
            upgraded[node, name] = Component(name, node, version)
    return upgraded


def _running_services(facts: UpgradeFacts) -> _Components:
    """Return what runs. For a node without a known service, use the kubelet version that the API reports."""
    versions = {(node.name, KUBELET): parse(node.kubelet_version) for node in facts.nodes}
    services = (instance for instance in facts.layout.services if instance.component != ETCD)
    versions |= {(instance.host, instance.component): instance.service.version for instance in services}
    return {(host, name): Component(name, host, version) for (host, name), version in versions.items() if version}


def _simulate_switches(facts: UpgradeFacts, running: _Components) -> Iterator[_SimulatedStage]:
    """Return what runs after each switch of a service on a control plane host, and at the end."""
    components = dict(running)
    for instance, to in facts.switches:
        if instance.component == ETCD:
            continue
        components[instance.host, instance.component] = Component(instance.component, instance.host, to)
        # Workers get no stage of their own: they do not affect the skew of other nodes, and there may be thousands.
        if instance.host in facts.layout.control_planes:
            yield _SimulatedStage(f"with {instance.component} on {instance.host} at {to}", dict(components))
    yield _SimulatedStage("after the upgrade", components)


def _violations(facts: UpgradeFacts, components: _Components) -> tuple[Violation, ...]:
    """Return violations of the policy, except those that are normal while kubeadm's control plane nodes differ.

    For example, a scheduler at 1.37 is fine next to its own API server at 1.37, even if another node's is at 1.36.
    """
    found = violations(components.values())
    if not facts.uses_kubeadm:  # a service may use any API server
        return found
    # Source: kubeadm connects the kubelet, controller manager and scheduler of a control plane to its own API server,
    # and its documentation upgrades one control plane after another.
    server_versions = _api_server_versions(components)

    def follows_local_server(part: Component) -> bool:
        if part.name == "kube-apiserver" or part.node not in server_versions:
            return False
        newer_than_oldest_server = part.version.major_minor > min(server_versions.values()).major_minor
        newer_than_local_server = part.version.major_minor > server_versions[part.node].major_minor
        return newer_than_oldest_server and not newer_than_local_server

    return tuple(each for each in found if not follows_local_server(each.part))


def _api_server_versions(components: _Components) -> dict[str, Version]:
    return {part.node: part.version for part in components.values() if part.name == "kube-apiserver"}


def _host_components(host: HostFacts) -> Iterator[Component]:
    """Return what runs on a host. A static pod that does not run counts with the version of its manifest."""
    manifests = {name: manifest.version for name, manifest in host.manifests.items()}
    versions = {name: host.components.get(name) or manifests.get(name) for name in CONTROL_PLANE}
    kubectl = host.packages.get("kubectl")
    versions |= {"kubelet": host.running_kubelet_version or host.kubelet, "kube-proxy": host.kube_proxy_version}
    versions["kubectl"] = kubectl.version if kubectl else None
    return (Component(component, host.node, version) for component, version in versions.items() if version)


def kubelets(facts: UpgradeFacts) -> Iterator[Finding]:
    """Find kubelets of several minor versions, and those that were installed but not restarted."""
    by_minor: defaultdict[str, list[str]] = defaultdict(list)
    for host in facts.hosts.values():
        if running := host.running_kubelet_version or host.kubelet:
            by_minor[minor(running)].append(host.node)
        binary_changed_since_start = host.kubelet_binary_replaced or host.running_kubelet_version != host.kubelet
        if host.running_kubelet_version and host.kubelet and binary_changed_since_start:
            text = f"kubelet {host.kubelet} is installed, but {host.running_kubelet_version} is still running"
            remedy = f"run `systemctl restart kubelet` on {host.node}; drain it first if the minor versions differ"
            yield KUBELET_NOT_RESTARTED.finding(host.node, text, remedy)
    if len(by_minor) > 1:
        versions = "; ".join(f"{version}: {format_names(names)}" for version, names in sorted(by_minor.items()))
        text = f"the kubelets have different minor versions: {versions}"
        yield MIXED_VERSIONS.finding(CLUSTER, text, "")


def kubelets_left_behind(facts: UpgradeFacts) -> Iterator[Finding]:
    """Find unselected kubelets that an old kubeadm refuses, although the policy allows them."""
    if not any(host.control_plane for host in facts.hosts_to_upgrade):
        return
    for node in facts.nodes:
        kubelet = parse(node.kubelet_version)
        if kubelet is None or node.name in facts.upgrading:
            continue
        refusing = (hop.to for hop in facts.hops if blocks_upgrade(kubelet, hop.to))
        if (to := next(refusing, None)) and kubelet_skew(str(kubelet), str(to)) is Skew.WITHIN:
            text = f"kubeadm {minor(to)} refuses kubelets that are more than one minor version older, such as {kubelet}"
            yield SKEW_ON_THE_WAY.finding(node.name, text, SELECT_ALL_HOSTS)


def downgrades(facts: UpgradeFacts) -> Iterator[Finding]:
    """Find nodes that an earlier upgrade has taken beyond the version that this one would install there first."""
    for host in facts.hosts_to_upgrade:
        if not host.control_plane and host.installed_version:
            continue  # the plan leaves out a worker that has the version, or a later one
        first = facts.first_version_of(host)
        running = host.api_server_version if host.control_plane else host.running_kubelet_version
        if first and running and running > first:
            text = f"it already runs {running}, but the upgrade would install {first}"
            remedy = f"upgrade to {running} or later, or go back first: {suggest.orchestrator('upgrade rollback')}"
            yield ALREADY_NEWER.finding(host.node, text, remedy)
