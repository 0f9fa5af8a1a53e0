"""Preflight checks of the cluster: API servers, nodes, etcd, version skew, pods. Pure.

A hop is one version on the upgrade path; workers may skip it.
An ERROR blocks the upgrade unless the user accepts it; FORBIDDEN always does.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass

from orchestrator import suggest
from orchestrator.cluster.facts.host import HostFacts
from orchestrator.cluster.facts.kubeadm import CONTROL_PLANE
from orchestrator.commands.upgrade.preflight import stale_members
from orchestrator.commands.upgrade.preflight.facts import Situation
from orchestrator.kube.model import Pod
from orchestrator.kube.versions import POLICY, Component, Version, Violation, minor, parse, violations
from orchestrator.maintenance.drain_rules.filters import EMPTY_DIR, Reason
from orchestrator.maintenance.etcd import members as etcd_members
from orchestrator.maintenance.findings import CLUSTER, Finding, Severity
from orchestrator.maintenance.forecast.facts import ClusterFacts, NodeForecast
from orchestrator.maintenance.forecast.lookup import Lookup
from orchestrator.maintenance.forecast.on_demand import opens_on_demand
from orchestrator.text import MAX_NAMES, size
from orchestrator.text import names as format_names

#: Fractions of etcd's quota. etcd rejects writes beyond the quota, and an upgrade needs to write.
QUOTA_WARNING = 0.8
QUOTA_ERROR = 0.95
#: The first version of Kubernetes whose kubeadm installs etcd 3.6.
ETCD_36_SINCE = (1, 34)
#: The components that packages install.
PACKAGED = ("kubelet", "kubectl")


# ---- API servers and nodes ------------------------------------------------------------------------------------------


def servers(situation: Situation) -> Iterator[Finding]:
    """Check the API server on each control plane node."""
    control_planes = situation.control_plane_hosts
    for host in control_planes:
        if problem := situation.api_problems.get(host.node, "it was not checked"):
            text = f"the API server is not healthy: {problem}"
            remedy = (
                f"run on {host.node}: `crictl ps -a --name kube-apiserver`\n"
                "and: `kubectl --kubeconfig=/etc/kubernetes/admin.conf get --raw '/readyz?verbose'`"
            )
            yield Finding("ApiServer", Severity.FORBIDDEN, host.node, text, remedy)
    unreachable = any(node.control_plane and node.name in situation.unreachable for node in situation.nodes)
    is_only_control_plane = len(control_planes) == 1 and not unreachable
    if is_only_control_plane and control_planes[0].node in situation.upgrading and situation.hops:
        times = "" if len(situation.hops) == 1 else f", {len(situation.hops)} times"
        # Measured on hosts with two cores.
        text = f"this is the only control plane node: expect 15-45s of API downtime{times}; pods keep running"
        yield Finding("SingleControlPlane", Severity.NOTE, control_planes[0].node, text, "warn users of the API")


def nodes(situation: Situation) -> Iterator[Finding]:
    """Find nodes that are not ready, or cordoned."""
    for node in situation.nodes:
        upgraded = node.name in situation.upgrading
        if not node.ready:
            text = f"the node is not Ready ({node.ready_reason or 'no reason given'})"
            remedy = f"check `{suggest.kubectl('describe node', node.name)}`, and `journalctl -u kubelet` on the node"
            yield Finding("NodesReady", Severity.ERROR if upgraded else Severity.WARNING, node.name, text, remedy)
        if node.unschedulable and upgraded:
            text = "the node is cordoned, and will stay cordoned after the upgrade"
            remedy = f"to uncordon it: {suggest.kubectl('uncordon', node.name)}"
            yield Finding("Cordoned", Severity.NOTE, node.name, text, remedy)


# ---- etcd -----------------------------------------------------------------------------------------------------------


def etcd(situation: Situation) -> Iterator[Finding]:
    """Check members, quorum, alarms, sizes and versions."""
    facts = situation.etcd
    control_planes = situation.control_plane_hosts
    is_static_pod = any("etcd" in host.manifests for host in control_planes)
    if not facts.members:
        if is_static_pod:
            text = "etcd runs on the control plane nodes, but no member responds"
            remedy = "run on a control plane node: `crictl ps -a --name etcd`"
            yield Finding("EtcdHealth", Severity.FORBIDDEN, CLUSTER, text, remedy)
        elif control_planes:
            text = "etcd is external, so it will not be checked, backed up or upgraded"
            first = control_planes[0]
            remedy = f"check etcd, then take a snapshot on {first.node}:\n`{_snapshot_command(first)}`"
            yield Finding("ExternalEtcd", Severity.WARNING, CLUSTER, text, remedy)
        return
    for alarm in facts.alarms:
        remedy = "fix the cause (for NOSPACE: `etcdctl compact`, `etcdctl defrag`), then run `etcdctl alarm disarm`"
        yield Finding("EtcdAlarm", Severity.FORBIDDEN, CLUSTER, f"etcd has an active alarm: {alarm}", remedy)
    for problem in etcd_members.find_problems(facts):
        remedy = _member_remedy(facts, problem, _etcdctl(control_planes))
        yield Finding("EtcdHealth", Severity.ERROR, CLUSTER, f"etcd: {problem}", remedy)
    yield from _etcd_sizes(situation)
    if is_static_pod:
        yield from _quorum(situation)
        yield from _stale_member_lists(situation)
    elif control_planes:
        text = "etcd is not a static pod, so it will not be backed up or upgraded"
        remedy = f"take a snapshot first: {suggest.orchestrator('etcd backup')}"
        yield Finding("ExternalEtcd", Severity.WARNING, CLUSTER, text, remedy)


def _member_remedy(facts: etcd_members.EtcdFacts, problem: str, etcdctl: str) -> str:
    named_in_problem = [member for member in facts.members if member.label in problem]
    member = next((member for member in named_in_problem if not member.started), None)
    if member is not None:
        return f"if {', '.join(member.peer_urls)} failed to join, remove it:\n{etcdctl} member remove {member.id:x}"
    return f"repair that member first; check its log with `crictl logs`, and run:\n{etcdctl} member list"


def _etcdctl(control_planes: Sequence[HostFacts]) -> str:
    """Return a command that runs etcdctl in an etcd pod, with the flags of its manifest."""
    host = next((host for host in control_planes if "etcd" in host.manifests), None)
    if host is None:
        return "etcdctl"
    in_pod = suggest.kubectl("-n kube-system exec", f"etcd-{host.node}")
    return f"{in_pod} -- {etcdctl_with_tls(host.manifests['etcd'].flag)}"


def etcdctl_with_tls(etcd_flag: Callable[[str], str | None]) -> str:
    """Return `etcdctl` with the certificates of a member. `etcd_flag` looks up one of the member's flags."""
    flags = {"cacert": "trusted-ca-file", "cert": "cert-file", "key": "key-file"}
    options = [f"--{name}={value}" for name, flag in flags.items() if (value := etcd_flag(flag))]
    return " ".join(["etcdctl", *options])


def _snapshot_command(host: HostFacts) -> str:
    """Return a command that takes a snapshot from `host`, with the flags of its API server."""
    # Source: etcdctl takes a snapshot of the first endpoint only.
    server = host.manifests.get("kube-apiserver")
    flags = {"endpoints": "etcd-servers", "cacert": "etcd-cafile", "cert": "etcd-certfile", "key": "etcd-keyfile"}
    values = {name: server.flag(flag).partition(",")[0] if server else "" for name, flag in flags.items()}
    options = " ".join(f"--{name}={value}" for name, value in values.items() if value)
    return f"etcdctl {options} snapshot save pre-upgrade.db"


def _quorum(situation: Situation) -> Iterator[Finding]:
    """Check that etcd keeps its quorum while one member restarts, because the upgrade restarts each one."""
    facts = situation.etcd
    voters = {member.id for member in facts.members if not member.learner}
    healthy = {s.id for s in facts.statuses if facts.health.get(s.endpoint) == ""}  # checked, and no error
    problem = etcd_members.why_stopping_one_loses_quorum(facts.members, healthy)
    all_healthy = voters <= healthy
    is_single_healthy_member = len(voters) == 1 and all_healthy  # the finding SingleControlPlane covers that
    if not problem or is_single_healthy_member:
        return
    if all_healthy:  # two members: the API is down while one of them restarts, and nothing breaks
        remedy = "add a third control plane node, or expect a minute of API downtime for each of the two"
        yield Finding("EtcdQuorum", Severity.ERROR, CLUSTER, problem, remedy)
    else:
        health = f"{_etcdctl(situation.control_plane_hosts)} endpoint health --cluster"
        remedy = f"repair all members before the upgrade; to check them:\n{health}"
        yield Finding("EtcdQuorum", Severity.FORBIDDEN, CLUSTER, problem, remedy)


def _etcd_sizes(situation: Situation) -> Iterator[Finding]:
    flags = [
        h.manifests["etcd"].flag("quota-backend-bytes") for h in situation.control_plane_hosts if "etcd" in h.manifests
    ]
    flag_bytes = max((int(flag) for flag in flags if flag.isdigit()), default=0)
    for status in situation.etcd.statuses:
        quota_bytes = status.quota_bytes or flag_bytes or etcd_members.QUOTA_BYTES
        share = status.db_size_bytes / quota_bytes
        if share >= QUOTA_WARNING:
            severity = Severity.ERROR if share >= QUOTA_ERROR else Severity.WARNING
            text = (
                f"the database of {status.endpoint} is {size(status.db_size_bytes)}, {share:.0%} of its quota of "
                f"{size(quota_bytes)}; {size(status.in_use_bytes)} is in use"
            )
            remedy = "run `etcdctl defrag` on one member at a time, or raise --quota-backend-bytes"
            yield Finding("EtcdSize", severity, CLUSTER, text, remedy)


def hosts_to_check_for_stale_members(situation: Situation) -> tuple[str, ...]:
    """Return the hosts with an etcd static pod, if kubeadm would install 3.6 over a possibly stale member list."""
    if situation.target is None or situation.target.major_minor < ETCD_36_SINCE:
        return ()
    if not stale_members.members_to_check(situation.etcd):
        return ()
    return tuple(host.node for host in situation.control_plane_hosts if "etcd" in host.manifests)


def _stale_member_lists(situation: Situation) -> Iterator[Finding]:
    if hosts_to_check_for_stale_members(situation):
        # Source: kubeadm 1.33 installs etcd 3.5.21 or later (`constants.go`).
        patch_upgrade = str(suggest.orchestrator("upgrade apply --to 1.33"))
        commands = stale_members.RepairCommands(_etcdctl(situation.control_plane_hosts), patch_upgrade)
        yield from stale_members.findings(situation.etcd, situation.membership, commands)


# ---- version skew ---------------------------------------------------------------------------------------------------

#: (node, component name) -> the component with its version.
_Components = dict[tuple[str, str], Component]


@dataclass(frozen=True, slots=True)
class _SimulatedStage:
    description: str
    components: _Components


def skew(situation: Situation) -> Iterator[Finding]:
    """Apply the version skew policy to the cluster as it is, and after each stage of the plan."""
    running = _running_components(situation)
    violations_now = _relevant_violations(running)
    stages = list(_simulate_upgrade(situation, running))
    final = stages[-1].components if stages else running
    yield from _current_skew(violations_now, running, final)
    yield from _skew_during_upgrade(violations_now, stages)


def _current_skew(violations_now: Sequence[Violation], running: _Components, final: _Components) -> Iterator[Finding]:
    unresolved = {(violation.part.node, violation.part.name) for violation in _relevant_violations(final)}
    oldest_server = min((version.major_minor for version in _api_server_versions(running).values()), default=(0, 0))
    for violation in violations_now:
        part = violation.part
        severity = _severity(violation, default=Severity.ERROR)
        remedy = f"change that version, unless this upgrade resolves the skew; see {POLICY}"
        proxy_is_ahead = part.name == "kube-proxy" and part.version.major_minor > oldest_server
        upgrade_resolves = (part.node, part.name) not in unresolved
        if proxy_is_ahead and upgrade_resolves:
            # This is the normal state after a rollback, and must not block the next upgrade.
            severity = Severity.WARNING
            remedy = "this upgrade resolves the skew"
        yield Finding("Skew", severity, part.node, str(violation), remedy)


def _skew_during_upgrade(violations_now: Sequence[Violation], stages: Sequence[_SimulatedStage]) -> Iterator[Finding]:
    """Report each new violation once, for the first stage that has it."""
    reported = {(violation.part.node, violation.part.name, violation.allowed) for violation in violations_now}
    for stage in stages:
        for violation in _relevant_violations(stage.components):
            key = (violation.part.node, violation.part.name, violation.allowed)
            if key not in reported:
                reported.add(key)
                remedy = f"upgrade all nodes, with --workers each-hop; see {POLICY}"
                severity = _severity(violation, default=Severity.FORBIDDEN)
                text = f"{stage.description}: {violation}"
                yield Finding("SkewOnTheWay", severity, violation.part.node, text, remedy)


def _severity(violation: Violation, *, default: Severity) -> Severity:
    """Return a warning for kubectl: it breaks nothing unless somebody uses it on that host."""
    return Severity.WARNING if violation.part.name == "kubectl" else default


def _running_components(situation: Situation) -> _Components:
    """Return what runs. For an unreachable host, use the kubelet version that the API reports."""
    components = [part for host in situation.hosts.values() for part in _host_components(host)]
    unreachable = [node for node in situation.nodes if node.name in situation.unreachable]
    kubelets = {node.name: parse(node.kubelet_version) for node in unreachable}
    components += [Component("kubelet", name, version) for name, version in kubelets.items() if version]
    return {(part.node, part.name): part for part in components}


def _simulate_upgrade(situation: Situation, components: _Components) -> Iterator[_SimulatedStage]:
    """Return what runs after each stage of the plan: a control plane node, its kubelet, the workers."""
    # Source: kubeadm 1.31 and later upgrades kube-proxy on all nodes with the last control plane node.
    upgrades_all_control_planes = {host.node for host in situation.control_plane_hosts} <= set(situation.upgrading)
    for hop in situation.hops:
        for host in (h for h in situation.hosts_to_upgrade if h.control_plane):
            components = _upgraded(components, hop.to, {host.node}, CONTROL_PLANE)
            yield _SimulatedStage(f"with the control plane on {host.node} at {hop.to}", components)
            components = _upgraded(components, hop.to, {host.node}, PACKAGED)
            yield _SimulatedStage(f"with the kubelet on {host.node} at {hop.to}", components)
        if upgrades_all_control_planes:
            components = _upgraded(components, hop.to, set(situation.hosts), ("kube-proxy",))
            yield _SimulatedStage(f"with kube-proxy at {hop.to}", components)
        if hop.workers:
            workers = {h.node for h in situation.hosts_to_upgrade if not h.control_plane}
            components = _upgraded(components, hop.to, workers, PACKAGED)
            yield _SimulatedStage(f"with the workers at {hop.to}", components)


def _upgraded(components: _Components, to: Version, nodes: set[str], names: tuple[str, ...]) -> _Components:
    """Return a copy in which the named components of these nodes are at least at `to`."""
    upgraded = dict(components)
    for (node, name), component in components.items():
        if node in nodes and name in names:
            upgraded[node, name] = Component(name, node, max(component.version, to))
    return upgraded


def _relevant_violations(components: _Components) -> tuple[Violation, ...]:
    """Return violations of the policy, except components that are only newer than another node's API server."""
    # Source: kubeadm connects the kubelet, controller manager and scheduler of a control plane to its own API server,
    # and its documentation upgrades one control plane after another.
    server_versions = _api_server_versions(components)

    def follows_local_server(part: Component) -> bool:
        if part.name == "kube-apiserver" or part.node not in server_versions:
            return False
        newer_than_oldest_server = part.version.major_minor > min(server_versions.values()).major_minor
        newer_than_local_server = part.version.major_minor > server_versions[part.node].major_minor
        return newer_than_oldest_server and not newer_than_local_server

    return tuple(each for each in violations(tuple(components.values())) if not follows_local_server(each.part))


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


def kubelets(situation: Situation) -> Iterator[Finding]:
    """Find kubelets of several minor versions, and those that were installed but not restarted."""
    by_minor: defaultdict[str, list[str]] = defaultdict(list)
    for host in situation.hosts.values():
        if running := host.running_kubelet_version or host.kubelet:
            by_minor[minor(running)].append(host.node)
        binary_changed_since_start = host.kubelet_binary_replaced or host.running_kubelet_version != host.kubelet
        if host.running_kubelet_version and host.kubelet and binary_changed_since_start:
            text = f"kubelet {host.kubelet} is installed, but {host.running_kubelet_version} is still running"
            remedy = f"run `systemctl restart kubelet` on {host.node}; drain it first if the minor versions differ"
            yield Finding("KubeletNotRestarted", Severity.WARNING, host.node, text, remedy)
    if len(by_minor) > 1:
        versions = "; ".join(f"{version}: {format_names(names)}" for version, names in sorted(by_minor.items()))
        text = f"the kubelets have different minor versions: {versions}"
        yield Finding("MixedVersions", Severity.NOTE, CLUSTER, text, "")


# ---- pods -----------------------------------------------------------------------------------------------------------


def pods(situation: Situation) -> Iterator[Finding]:
    """Find PDBs that allow no evictions, pods that a drain refuses, and workloads with one replica."""
    affected_pods = [
        pod for pod in situation.pods if pod.node in situation.upgrading and not pod.finished and not pod.mirror
    ]
    if blocking := list(_blocking_pdbs(situation, affected_pods)):
        text = f"PDBs that currently allow no evictions: {format_names(blocking)}"
        remedy = "add replicas or relax the PDB; otherwise the drain waits until it times out"
        if situation.at_once:
            text += "; all-at-once ignores PDBs and deletes their pods"
            remedy = "use --strategy rolling, which respects PDBs"
        yield Finding("NoDisruptionAllowed", Severity.WARNING, CLUSTER, text, remedy)
    yield from _all_at_once_downtime(situation, affected_pods)
    for node, refused in sorted(situation.refused_pods.items()):
        if refused:
            yield _refused(node, dict(sorted(refused.items())))
    single_replica = [
        f"{workload.kind} {workload.namespace}/{workload.name}"
        for workload in situation.workloads
        if workload.wanted == 1 and workload.controller is None and workload.kind in ("Deployment", "StatefulSet")
    ]
    if single_replica and situation.hops:
        listed = format_names(single_replica)
        text = f"workloads with a single replica, which may be down while it is rescheduled: {listed}"
        yield Finding("SingleReplica", Severity.NOTE, CLUSTER, text, "add a replica to avoid that")


def _blocking_pdbs(situation: Situation, affected_pods: list[Pod]) -> Iterator[str]:
    """Describe each PDB that allows no evictions, and covers a pod that has to be evicted."""
    # A pod whose replacement starts first is not blocked: the extra replica makes room in its PDB.
    exempt = _pods_replaced_before_eviction(situation.forecast)
    evicted = [pod for pod in affected_pods if pod.key not in exempt]

    lookup = Lookup(ClusterFacts(nodes=(), pods=tuple(situation.pods), workloads=tuple(situation.workloads)))
    for budget in situation.budgets:
        blocks = budget.allowed <= 0 and any(budget.covers(pod) for pod in evicted)
        # A PDB that opens on demand allows evictions once the node is cordoned. all-at-once does not wait for that.
        if blocks and (situation.at_once or not opens_on_demand(lookup, budget)):
            yield f"{budget.key} ({budget.healthy} ready, {budget.needed} needed)"


def _pods_replaced_before_eviction(forecast: NodeForecast) -> set[str]:
    """Return the pods, as NAMESPACE/NAME, whose replacement starts first, and for which no problem is forecast."""
    harmless: set[str] = set()
    for application in forecast.applications:
        harmless.update(impact.name for impact in application.impacts if impact.has_mild_verdict)
    replaced_first: set[str] = set()
    for strategy_by_pod in forecast.eviction_strategies.values():
        replaced_first.update(pod for pod, strategy in strategy_by_pod.items() if strategy.moves_first)
    return harmless & replaced_first


def _all_at_once_downtime(situation: Situation, affected_pods: list[Pod]) -> Iterator[Finding]:
    """Find workloads that lose all of their pods when all workers are drained together."""
    if not situation.at_once or not situation.hops:
        return
    control_planes = {host.node for host in situation.control_plane_hosts}
    workers = {name for name in situation.upgrading if name not in control_planes}
    drained_nodes = workers or set(situation.upgrading[:1])  # control plane nodes are still upgraded one at a time
    owners = {(w.kind, w.namespace, w.name): w.controller for w in situation.workloads}

    def workload(pod: Pod) -> str:
        if pod.controller is None:
            return f"Pod {pod.key}"
        owner = owners.get((pod.controller.kind, pod.namespace, pod.controller.name)) or pod.controller
        return f"{owner.kind} {pod.namespace}/{owner.name}"

    on_drained_nodes = [pod for pod in affected_pods if pod.node in drained_nodes]
    deleted = [pod for pod in on_drained_nodes if pod.controller is None or pod.controller.kind != "DaemonSet"]
    still_available = {
        workload(pod) for pod in situation.pods if pod.node not in drained_nodes and pod.node and pod.ready
    }
    down = sorted({workload(pod) for pod in deleted} - still_available)
    effect = f"these workloads will be down: {format_names(down)}" if down else "every workload keeps some pods"
    text = f"drained at the same time, ignoring PDBs: {format_names(sorted(drained_nodes))}; {effect}"
    detail = "\n".join(down) if len(down) > MAX_NAMES else ""  # `format_names` lists only that many
    yield Finding("AllAtOnce", Severity.WARNING, CLUSTER, text, "to avoid this, use --strategy rolling", detail)


def _refused(node: str, refused: dict[str, tuple[Reason, ...]]) -> Finding:
    """Return the finding for pods that would block a node's drain, with the flags or fixes that unblock it."""
    all_reasons = [reason for reasons in refused.values() for reason in reasons]
    if set(all_reasons) == {EMPTY_DIR}:  # the same text for all nodes; `EmptyDirData` lists what would be lost
        text = "pods with emptyDir volumes would block the drain"
        remedy = f"add {EMPTY_DIR.flag}\nto list them: {suggest.orchestrator('forecast --all --reboot -v')}"
        return Finding("PodsRefused", Severity.FORBIDDEN, node, text, remedy, override_flags=(EMPTY_DIR.flag,))
    listed = [f"{pod} ({'; '.join(reason.text for reason in reasons)})" for pod, reasons in refused.items()]
    text = f"{len(listed)} of its pods would block the drain: {format_names(listed)}"
    return Finding("PodsRefused", Severity.FORBIDDEN, node, text, _drain_remedy(all_reasons), "\n".join(listed))


def _drain_remedy(reasons: Sequence[Reason]) -> str:
    """Return one line with the flags to add, and one for each distinct manual fix."""
    flags = sorted({reason.flag for reason in reasons if reason.flag})
    flag_lines = [f"add {' '.join(flags)}"] if flags else []
    manual_fixes = [reason.remedy or "move or delete these pods manually" for reason in reasons if not reason.flag]
    return "\n".join([*flag_lines, *dict.fromkeys(manual_fixes)])


#: The checks of this module, for `all_checks`.
CHECKS = (servers, nodes, etcd, skew, kubelets, pods)
