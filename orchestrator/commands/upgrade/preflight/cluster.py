"""Preflight checks of the cluster: API servers, nodes, etcd, version skew, pods. Pure.

A hop is one version on the upgrade path; workers may skip it.
An ERROR blocks the upgrade unless the user accepts it; FORBIDDEN always does.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence

from orchestrator.cluster.facts.host import HostFacts
from orchestrator.commands.upgrade.preflight import stale_members
from orchestrator.commands.upgrade.preflight.drain_effects import (
    all_at_once_downtime,
    blocking_pdbs,
    refused_pods_finding,
)
from orchestrator.commands.upgrade.preflight.facts import Situation
from orchestrator.commands.upgrade.preflight.version_skew import kubelets, skew
from orchestrator.maintenance.etcd import members as etcd_members
from orchestrator.maintenance.preflight import CLUSTER, Finding, Severity
from orchestrator.messages import suggest
from orchestrator.messages.text import names as format_names
from orchestrator.messages.text import size

#: Fractions of etcd's quota. etcd rejects writes beyond the quota, and an upgrade needs to write.
QUOTA_WARNING = 0.8
QUOTA_ERROR = 0.95
#: The first version of Kubernetes whose kubeadm installs etcd 3.6.
ETCD_36_SINCE = (1, 34)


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
    upgrades_api = situation.restarts_api and bool(situation.hops)
    if is_only_control_plane and control_planes[0].node in situation.upgrading and upgrades_api:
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
    """Suggest removing the member that `problem` mentions if it has never started, and otherwise repairing it."""
    never_started = [member for member in facts.members if not member.started]
    member = next((member for member in never_started if member.label in problem), None)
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


# ---- pods -----------------------------------------------------------------------------------------------------------


def pods(situation: Situation) -> Iterator[Finding]:
    """Find PDBs that allow no evictions, pods that a drain refuses, and workloads with one replica."""
    affected_pods = [
        pod for pod in situation.pods if pod.node in situation.upgrading and not pod.finished and not pod.mirror
    ]
    if blocking := list(blocking_pdbs(situation, affected_pods)):
        text = f"PDBs that currently allow no evictions: {format_names(blocking)}"
        remedy = "add replicas or relax the PDB; otherwise the drain waits until it times out"
        if situation.at_once:
            text += "; all-at-once ignores PDBs and deletes their pods"
            remedy = "use --strategy rolling, which respects PDBs"
        yield Finding("NoDisruptionAllowed", Severity.WARNING, CLUSTER, text, remedy)
    yield from all_at_once_downtime(situation, affected_pods)
    for node, refused in sorted(situation.refused_pods.items()):
        if refused:
            yield refused_pods_finding(node, dict(sorted(refused.items())))
    single_replica = [
        f"{workload.kind} {workload.namespace}/{workload.name}"
        for workload in situation.workloads
        if workload.wanted == 1 and workload.controller is None and workload.kind in ("Deployment", "StatefulSet")
    ]
    if single_replica and situation.hops:
        listed = format_names(single_replica)
        text = f"workloads with a single replica, which may be down while it is rescheduled: {listed}"
        yield Finding("SingleReplica", Severity.NOTE, CLUSTER, text, "add a replica to avoid that")


#: The checks of the cluster, for `all_checks`.
CHECKS = (servers, nodes, etcd, skew, kubelets, pods)
