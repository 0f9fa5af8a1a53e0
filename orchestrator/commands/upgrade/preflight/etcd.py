"""Preflight checks of etcd. Pure.

`members` and `sizes` apply wherever etcd runs. Only the hints depend on whether it is a static pod or a service.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence

from orchestrator.cluster.facts.host import HostFacts
from orchestrator.commands.upgrade.facts import UpgradeFacts
from orchestrator.commands.upgrade.preflight import stale_members
from orchestrator.maintenance.etcd import checks as etcd_checks
from orchestrator.maintenance.etcd import members as etcd_members
from orchestrator.maintenance.etcd.checks import ETCD_HEALTH, ETCD_QUORUM
from orchestrator.maintenance.preflight import CLUSTER, Check, Finding, Severity
from orchestrator.messages import suggest
from orchestrator.messages.text import size

ETCD_SIZE = Check(
    "EtcdSize", Severity.ERROR, "etcd's database is at 95% (error) or 80% of its quota", also=(Severity.WARNING,)
)
EXTERNAL_ETCD = Check("ExternalEtcd", Severity.WARNING, "etcd is not backed up or upgraded")

ETCD_STATUS = suggest.orchestrator("etcd status")
#: Fractions of etcd's quota. etcd rejects writes beyond the quota, and an upgrade needs to write.
QUOTA_WARNING = 0.8
QUOTA_ERROR = 0.95
#: The first version of Kubernetes whose kubeadm installs etcd 3.6.
ETCD_36_SINCE = (1, 34)


def members(facts: UpgradeFacts) -> Iterator[Finding]:
    """Check alarms and health, and the quorum if the upgrade restarts members."""
    etcd = facts.service_etcd if facts.checks_services else facts.etcd
    if not etcd.members:
        return  # `static_pods` and `services.etcd_members` report that
    for alarm in etcd.alarms:
        remedy = "fix the cause (for NOSPACE: `etcdctl compact`, `etcdctl defrag`), then run `etcdctl alarm disarm`"
        # Not imported by name: other commands can accept it, but the completion of --accept must not offer it here.
        yield etcd_checks.ETCD_ALARM.finding(CLUSTER, f"etcd has an active alarm: {alarm}", remedy)
    for problem in etcd_members.find_problems(etcd):
        yield ETCD_HEALTH.finding(CLUSTER, f"etcd: {problem}", _member_remedy(facts, problem))
    restarts_members = bool(facts.etcd_switches) if facts.checks_services else _is_static_pod(facts)
    if restarts_members:
        yield from _quorum(facts, etcd)


def _member_remedy(facts: UpgradeFacts, problem: str) -> str:
    """Suggest removing the member that `problem` mentions if it has never started, and otherwise repairing it."""
    if facts.checks_services:
        return f"repair that member first: {ETCD_STATUS}"
    etcdctl = _etcdctl(facts.control_plane_hosts)
    never_started = [member for member in facts.etcd.members if not member.started]
    member = next((member for member in never_started if member.label in problem), None)
    if member is not None:
        return f"if {', '.join(member.peer_urls)} failed to join, remove it:\n{etcdctl} member remove {member.id:x}"
    return f"repair that member first; check its log with `crictl logs`, and run:\n{etcdctl} member list"


def _quorum(facts: UpgradeFacts, etcd: etcd_members.EtcdFacts) -> Iterator[Finding]:
    """Check that etcd keeps its quorum while one member restarts."""
    voters = [member for member in etcd.members if not member.learner]
    # A member is healthy if it reported its status from a healthy endpoint. It may advertise several.
    responding = {status.id for status in etcd.statuses if etcd.health.get(status.endpoint) == ""}
    healthy = {member.id for member in voters if member.id in responding}
    problem = etcd_members.why_stopping_one_loses_quorum(voters, healthy)
    if not problem:
        return
    if facts.checks_services:
        repair = f"repair all members first: {ETCD_STATUS}"
        downtime = "expect a few seconds of API downtime, or use three members to avoid it"
    else:
        health = f"{_etcdctl(facts.control_plane_hosts)} endpoint health --cluster"
        repair = f"repair all members before the upgrade; to check them:\n{health}"
        downtime = "add a third control plane node, or expect a minute of API downtime for each of the two"
    if len(healthy) < len(voters):
        yield ETCD_QUORUM.finding(CLUSTER, problem, repair, severity=Severity.FORBIDDEN)
    elif len(voters) > 1:  # two members look redundant, but the API is down while either restarts
        yield ETCD_QUORUM.finding(CLUSTER, problem, downtime)
    elif facts.checks_services:  # for a static pod, the finding SingleControlPlane covers that
        yield ETCD_QUORUM.finding(CLUSTER, problem, downtime, severity=Severity.NOTE)


def sizes(facts: UpgradeFacts) -> Iterator[Finding]:
    """Find databases that are close to their quota."""
    flags = [
        h.manifests["etcd"].flag("quota-backend-bytes") for h in facts.control_plane_hosts if "etcd" in h.manifests
    ]
    flag_bytes = max((int(flag) for flag in flags if flag.isdigit()), default=0)
    for status in facts.etcd.statuses:
        quota_bytes = status.quota_bytes or flag_bytes or etcd_members.QUOTA_BYTES
        share = status.db_size_bytes / quota_bytes
        if share >= QUOTA_WARNING:
            severity = Severity.ERROR if share >= QUOTA_ERROR else Severity.WARNING
            text = (
                f"the database of {status.endpoint} is {size(status.db_size_bytes)}, {share:.0%} of its quota of "
                f"{size(quota_bytes)}; {size(status.in_use_bytes)} is in use"
            )
            remedy = "run `etcdctl defrag` on one member at a time, or raise --quota-backend-bytes"
            yield ETCD_SIZE.finding(CLUSTER, text, remedy, severity=severity)


# ---- with kubeadm ---------------------------------------------------------------------------------------------------


def static_pods(facts: UpgradeFacts) -> Iterator[Finding]:
    """Check the members that kubeadm upgrades, or warn that it has none."""
    control_planes = facts.control_plane_hosts
    if _is_static_pod(facts):
        if not facts.etcd.members:
            text = "etcd runs on the control plane nodes, but no member responds"
            remedy = "run on a control plane node: `crictl ps -a --name etcd`"
            yield ETCD_HEALTH.finding(CLUSTER, text, remedy, severity=Severity.FORBIDDEN)
        yield from _stale_member_lists(facts)
    elif control_planes and not facts.checks_services:
        if facts.etcd.members:
            text = "etcd is not a static pod, so it will not be backed up or upgraded"
            remedy = f"take a snapshot first: {suggest.orchestrator('etcd backup')}"
        else:
            text = "etcd is external, so it will not be checked, backed up or upgraded"
            first = control_planes[0]
            remedy = f"check etcd, then take a snapshot on {first.node}:\n`{_snapshot_command(first)}`"
        yield EXTERNAL_ETCD.finding(CLUSTER, text, remedy)


def _is_static_pod(facts: UpgradeFacts) -> bool:
    return any("etcd" in host.manifests for host in facts.control_plane_hosts)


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


def hosts_to_check_for_stale_members(facts: UpgradeFacts) -> tuple[str, ...]:
    """Return the hosts with an etcd static pod, if kubeadm would install 3.6 over a possibly stale member list."""
    if facts.target is None or facts.target.major_minor < ETCD_36_SINCE:
        return ()
    if not stale_members.members_to_check(facts.etcd):
        return ()
    return tuple(host.node for host in facts.control_plane_hosts if "etcd" in host.manifests)


def _stale_member_lists(facts: UpgradeFacts) -> Iterator[Finding]:
    if hosts_to_check_for_stale_members(facts):
        # Source: kubeadm 1.33 installs etcd 3.5.21 or later (`constants.go`).
        patch_upgrade = str(suggest.orchestrator("upgrade apply --to 1.33"))
        commands = stale_members.RepairCommands(_etcdctl(facts.control_plane_hosts), patch_upgrade)
        yield from stale_members.findings(facts.etcd, facts.membership, commands)
