"""The result of `etcd status`, as text and as JSON.

A "stray" is a member at whose address a different etcd cluster responds.
"""

from __future__ import annotations

from collections.abc import Iterator

from orchestrator.maintenance.etcd.hosts import Etcd, EtcdHost
from orchestrator.maintenance.etcd.members import Member, serves_reads_despite
from orchestrator.maintenance.etcd.status import describe_stray, stray_nodes
from orchestrator.messages.text import size
from orchestrator.output.bodies import build, iso
from orchestrator.output.schema import Document, Shape
from orchestrator.output.text import bullets, columns, count, day, short_duration, wrap_to_terminal

_LABEL_WIDTH = 14
_COLUMNS = ("NODE", "MEMBER", "ID", "ROLE", "VERSION", "HEALTH", "SIZE", "IN USE", "QUOTA", "RAFT INDEX")
_PEER_FILES = ("peer-cert-file", "peer-key-file", "peer-trusted-ca-file")


# ---- text -------------------------------------------------------------------------------------------------------


def table(etcd: Etcd, *, verbose: bool = False, wide: bool = False) -> str:
    """Format the status. With several responding members, the details of their hosts need `verbose`."""
    cluster = f"etcd of cluster {etcd.cluster}" if etcd.cluster else "etcd"
    lines = wrap_to_terminal(f"{cluster}: {_health_summary(etcd)}", 2)
    if etcd.external:
        through = f" (queried from {etcd.queried_from})" if etcd.queried_from else ""
        lines += wrap_to_terminal(f"External etcd: {etcd.external}{through}", 2)
    if etcd.facts.members:
        lines += ["", *_members_table(etcd, wide=wide)]
    if attention := _needs_attention(etcd):
        lines += ["", "ATTENTION", *bullets(attention)]
    hosts = [host for host in etcd.hosts.values() if host.has_etcd]
    not_responding = [host for host in hosts if not host.status]
    shown = hosts if verbose or len(hosts) == 1 else not_responding
    for host in shown:
        lines += ["", *_host_details(host, etcd.at)]
    if len(shown) < len(hosts):
        lines += ["", "Add -v for addresses, certificates, data directories and latencies."]
    return "\n".join(lines)


def _needs_attention(etcd: Etcd) -> list[str]:
    alarms = [f"alarm {alarm}" for alarm in etcd.facts.alarms]
    problems = _problems(etcd)
    if alarms:  # every member repeats an alarm in its health and its errors
        problems = [problem for problem in problems if not _is_alarm(problem)]
    slow_disks = [f"{name} has a slow disk: {host.slow_disk}" for name, host in etcd.hosts.items() if host.slow_disk]
    return [*_unreached(etcd), *alarms, *problems, *slow_disks, *_duplicate_manifests(etcd)]


def _is_alarm(problem: str) -> bool:
    """Return whether a problem is an alarm, the only kind with which a member still serves reads."""
    return serves_reads_despite(problem)


def _problems(etcd: Etcd) -> list[str]:
    """Return the problems. A stray on a known node comes first, with the command that repairs it."""
    stray_messages = [describe_stray(etcd, node) for node in stray_nodes(etcd)]
    all_strays_described = all(etcd.node_of(member) for member in etcd.facts.strays)
    if stray_messages and all_strays_described:  # drop the shorter messages about the same strays
        return [*stray_messages, *etcd.problems_except_strays]
    return [*stray_messages, *etcd.problems]


def _unreached(etcd: Etcd) -> list[str]:
    return [f"{node} is unreachable: {why.removeprefix(f'{node}: ')}" for node, why in etcd.unreached.items()]


def _duplicate_manifests(etcd: Etcd) -> Iterator[str]:
    for host in etcd.hosts.values():
        for component, file in host.duplicate_manifests:
            yield f"{host.node}: {file} is a second manifest for {component}"


def _health_summary(etcd: Etcd) -> str:
    """Summarize the members' health. If no member responds, say where etcd is installed."""
    if members := etcd.facts.members:
        healthy = [m for m in members if m.id in etcd.facts.status_by_id and not etcd.facts.problem_of(m)]
        # A member that was started with --force-new-cluster keeps the cluster's ID, and is healthy on its own.
        leaders = [m.label for m in healthy if etcd.facts.status_by_id[m.id].is_leader]
        if len(leaders) > 1:
            return f"split brain: {' and '.join(leaders)} each act as the leader"
        return f"{len(healthy)} of {count(len(members), 'member')} healthy"
    if etcd.unreached and not etcd.hosts:
        return "no host could be reached"
    running = [name for name, _ in etcd.running]
    stopped = [name for name, host in etcd.hosts.items() if host.start_method == "stopped"]
    if not running and not stopped:
        return "no member found on these hosts"
    summary = "no member responds"
    if running:
        summary += f"; running on {', '.join(running)}"
    if stopped:
        summary += f"; stopped on {', '.join(stopped)}"
    return summary


def _members_table(etcd: Etcd, *, wide: bool) -> list[str]:
    members = etcd.facts.members
    optional = ["RAFT INDEX", "ID", "QUOTA", "VERSION", "IN USE"]  # dropped if the table is too wide
    if all(etcd.node_of(member) == member.name for member in members):
        optional.insert(0, "MEMBER")
    return columns(_COLUMNS, (_row(etcd, member) for member in members), optional=optional, wide=wide)


def _row(etcd: Etcd, member: Member) -> tuple[str, ...]:
    status = etcd.facts.status_by_id.get(member.id)
    node = etcd.node_of(member) or "-"
    identity = (node, member.name or "(never started)", f"{member.id:x}")
    if status is None:
        health = "other cluster" if member in etcd.facts.strays else "unreachable"
        return (*identity, "-", "-", health, "-", "-", "-", "-")
    problem = etcd.facts.problem_of(member)
    health = "healthy"
    if problem:
        health = "alarm" if _is_alarm(problem) else "unhealthy"
    role = "leader" if status.is_leader else "follower"
    if status.learner:
        role = "learner"
    sizes = (size(status.db_size_bytes), size(status.in_use_bytes), size(status.limit_bytes))
    return (*identity, role, status.version, health, *sizes, str(status.raft_index))


def _host_details(host: EtcdHost, at: float) -> Iterator[str]:
    version = f", etcd {host.version}" if host.version else ""
    yield f"{host.node}  ({host.start_method}{version})"
    for label, text in _host_rows(host, at):
        if text:
            yield from wrap_to_terminal(f"  {label:<{_LABEL_WIDTH}}{text}", _LABEL_WIDTH + 2)


def _host_rows(host: EtcdHost, at: float) -> Iterator[tuple[str, str]]:
    """Yield the label and the text of each detail. The text is empty if there is nothing to show."""
    flags = host.flags
    is_stopped = host.start_method == "stopped"
    if host.service:
        yield "unit", host.service.unit
    if is_stopped:
        yield "process", f"not running, but its {'unit' if host.service else 'manifest'} exists"
    if is_stopped and host.manifest:
        yield "image", host.manifest.image
    yield "client URLs", flags.get("listen-client-urls", "")
    yield "peer URLs", flags.get("listen-peer-urls", "")
    yield "certificate", " ".join(filter(None, [flags.get("cert-file", ""), _expiry(host, at)]))
    yield "key", flags.get("key-file", "")
    yield "CA", flags.get("trusted-ca-file", "")
    yield "peer TLS", " ".join(flags[name] for name in _PEER_FILES if flags.get(name))
    yield "data", _data(host)
    yield "WAL", flags.get("wal-dir", "")
    if host.tools:
        yield "tools", ", ".join(sorted(host.tools))
    elif host.is_running:
        yield "tools", "no etcdctl or etcdutl found"
    yield "latency", _latency(host)
    yield "defragmented", _defragmented(host, at)
    if host.data_directory is None and not is_stopped:
        yield "", "cannot read the data directory"


def _expiry(host: EtcdHost, at: float) -> str:
    expires = host.certificate_expires
    if expires is None:
        return ""
    if expires > at:
        return f"(expires {day(expires)}, in {short_duration(expires - at)})"
    return f"(EXPIRED {day(expires)}, {short_duration(at - expires)} ago)"


def _data(host: EtcdHost) -> str:
    data_dir = host.data_directory
    if data_dir is None:
        return ""
    mount = "a mount point" if data_dir.is_mount_point else f"on {data_dir.disk.mount}"
    free = f"{size(data_dir.disk.free_bytes)} of {size(data_dir.disk.size_bytes)} free"
    permissions = f"owner {data_dir.owner}, mode {data_dir.mode}"
    return f"{data_dir.path} ({size(data_dir.size_bytes)}, {mount}, {free}; {permissions})"


def _latency(host: EtcdHost) -> str:
    latencies = [("health check", host.health_check_s), ("WAL fsync", host.sync_s), ("commit", host.commit_s)]
    return ", ".join(f"{name} {value * 1000:.1f} ms" for name, value in latencies if value is not None)


def _defragmented(host: EtcdHost, at: float) -> str:
    if host.defragmented_at is not None:
        return f"{short_duration(at - host.defragmented_at)} ago"
    if not host.is_running:
        return ""
    return f"{count(host.defrag_count, 'time')} since etcd started" if host.defrag_count else "not since etcd started"


# ---- JSON -------------------------------------------------------------------------------------------------------


class EtcdMemberShape(Shape, kw_only=True):
    """A member in the cluster's list, with its status."""

    id: str  # In hexadecimal, as etcd prints it.
    name: str  # Empty until the member has started for the first time.
    node: str  # The node or host of the member. Empty if it is unknown.
    health: str  # The problem of this member. Empty if it is healthy.
    learner: bool  # Whether it is a learner, which has no vote.
    leader: bool  # Whether it reports itself as the leader.
    version: str = ""  # The version of etcd. Empty if the member does not respond.
    #: The version of the data format. Empty before etcd 3.6, and if the member does not respond.
    storage_version: str = ""
    peer_urls: list[str]  # The addresses for other members.
    client_urls: list[str]  # The addresses for clients.
    #: The size of the database. This and all following fields are null if the member does not respond.
    db_size_bytes: int | None = None
    #: The part of the database that is in use, and would remain after a defragmentation.
    in_use_bytes: int | None = None
    #: The size at which etcd refuses writes. If the member does not report it, this is etcd's default of 2 GiB.
    quota_bytes: int | None
    revision: int | None = None  # The revision of the keys.
    raft_index: int | None = None  # The index of the raft log.
    raft_term: int | None = None  # The raft term.


class EtcdHostShape(Shape):
    """A host with a member.

    Paths are those from etcd's flags or environment. For a static pod, kubeadm mounts them at the same paths as on the
    host.
    """

    node: str  # The node.
    how: str  # How etcd runs: `static pod`, `service` or `process`; `stopped` if there is no process.
    unit: str  # The systemd unit that starts etcd. Empty if there is none.
    listen_client_urls: list[str]  # The addresses on which it listens for clients.
    listen_peer_urls: list[str]  # The addresses on which it listens for other members.
    cert_file: str  # The server certificate. This and the next five fields are empty if not set.
    key_file: str  # The key of this certificate.
    ca_file: str  # The CA for client certificates.
    peer_cert_file: str  # The peer certificate.
    peer_key_file: str  # The key of this certificate.
    peer_ca_file: str  # The CA for peer certificates.
    data_dir: str  # The data directory on the host.
    wal_dir: str  # The directory of the write-ahead log. Empty if the log is in the data directory.
    mount: bool  # Whether `dataDir` is a mount point.
    free_bytes: int | None  # The free space of the disk. Null if the directory cannot be read.
    size_bytes: int | None  # The size of the data directory. Null if it cannot be read.
    tools: list[str]  # Which of `etcdctl` and `etcdutl` are installed, in etcd's container or on the host.
    latency_s: float | None  # Seconds that a health check took.
    sync_s: float | None  # Mean WAL fsync time in seconds since etcd started. Null if the metrics cannot be read.
    #: Mean commit time in seconds since etcd started. Null if the metrics cannot be read.
    commit_s: float | None
    defragmented: str | None  # When this tool last defragmented the member. Null if it never did.
    certificate_ends: str | None  # When the server certificate expires. Null if this is not known.
    slow_disk: str  # How the disk's latencies exceed etcd's recommendations. Empty if they do not, or are unknown.


class EtcdStatus(Document):
    """The result of `etcd status`."""

    read_at: str  # When the hosts were queried.
    cluster: str  # The name of the cluster in kubeadm's configuration. Empty if the API server is down.
    external: str  # The addresses that API servers use if etcd is on other machines, else empty.
    alarms: list[str]  # Active alarms, such as `NOSPACE on member b369c18053cfcd8f`.
    troubles: list[str]  # All other problems, including unreachable hosts. Free text.
    #: The members in the cluster's list, by name, including external ones. Empty if no member responds.
    members: list[EtcdMemberShape]
    hosts: list[EtcdHostShape]  # The hosts that have a member, or the manifest or unit of one.


def document(etcd: Etcd) -> EtcdStatus:
    return build(
        EtcdStatus,
        etcd,
        read_at=iso(etcd.at) or "",
        alarms=etcd.facts.alarms,
        troubles=[*_unreached(etcd), *_problems(etcd)],
        members=[_member_shape(etcd, m) for m in etcd.facts.members],
        hosts=[_host_shape(host) for host in etcd.hosts.values() if host.has_etcd],
    )


def _member_shape(etcd: Etcd, member: Member) -> EtcdMemberShape:
    status = etcd.facts.status_by_id.get(member.id)
    return build(
        EtcdMemberShape,
        member,
        status,
        id=f"{member.id:x}",
        node=etcd.node_of(member),
        health=etcd.facts.problem_of(member),
        leader=status is not None and status.is_leader,
        quota_bytes=status.limit_bytes if status else None,
    )


def _host_shape(host: EtcdHost) -> EtcdHostShape:
    flags = host.flags
    data_dir = host.data_directory

    def urls(name: str) -> list[str]:
        return [url for url in flags.get(name, "").split(",") if url]

    return build(
        EtcdHostShape,
        host,
        how=host.start_method,
        unit=host.service.unit if host.service else "",
        listen_client_urls=urls("listen-client-urls"),
        listen_peer_urls=urls("listen-peer-urls"),
        cert_file=flags.get("cert-file", ""),
        key_file=flags.get("key-file", ""),
        ca_file=flags.get("trusted-ca-file", ""),
        peer_cert_file=flags.get("peer-cert-file", ""),
        peer_key_file=flags.get("peer-key-file", ""),
        peer_ca_file=flags.get("peer-trusted-ca-file", ""),
        data_dir=data_dir.path if data_dir else flags.get("data-dir", ""),
        wal_dir=flags.get("wal-dir", ""),
        mount=bool(data_dir and data_dir.is_mount_point),
        free_bytes=data_dir.disk.free_bytes if data_dir else None,
        size_bytes=data_dir.size_bytes if data_dir else None,
        tools=sorted(host.tools),
        latency_s=host.health_check_s,
        defragmented=iso(host.defragmented_at),
        certificate_ends=iso(host.certificate_expires),
    )
