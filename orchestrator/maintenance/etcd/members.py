"""Parse etcdctl's output about members, and decide whether a member may be stopped. Pure.

Source of all formats: etcdctl 3.6 and 3.7 with `-w json`, on clusters of one and of three members. IDs are unsigned
64-bit numbers there, and hex elsewhere. Fields that are zero, false or empty are omitted.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Iterable, Mapping
from dataclasses import dataclass, field, replace

import msgspec

from orchestrator.cluster.facts.sections import sections
from orchestrator.kube.versions import Version, parse
from orchestrator.maintenance.etcd.etcdctl_json import decode_endpoints, decode_output, unreadable_output

#: From this version on, etcd repairs a stale member list, which would break 3.6.
#: Source: https://etcd.io/blog/2025/zombie_members_upgrade
REPAIRS_MEMBER_LIST_SINCE = Version(3, 5, 26)
#: etcd only records a storage version since 3.6.
DEFAULT_STORAGE_VERSION = "3.5.0"


#: How many Raft entries a healthy follower may lag behind. A busy cluster writes a few hundred per second, and the
#: members are queried one after another.
MAX_RAFT_LAG = 1000
#: The leader's ID in the status of a member that has no leader.
NO_LEADER = 0
#: Source: etcd's documentation, `--quota-backend-bytes`: the default is 2 GB.
QUOTA_BYTES = 2 * 2**30
#: The alarms: the quota is reached; a member's data differs from the others'. Every member reports every alarm
#: in its health and errors, and still serves reads and snapshots.
NOSPACE = "NOSPACE"
CORRUPT = "CORRUPT"
#: A stray is an etcd at a member's address that belongs to a different cluster. This is its `EtcdFacts.health`.
#: Source: seen on etcd 3.5 and 3.6. A member that lost its data starts a new cluster, unless it has
#: `--initial-cluster-state=existing`. etcdctl reports it as healthy, and it may even have the ID of the lost member.
STRAY_MESSAGE = "it serves a different etcd cluster"
#: Why Go rejects a certificate, in a line of etcdctl's log.
_X509 = re.compile(r'x509: [^"\\]+')


class Member(msgspec.Struct, frozen=True):
    """A member in the cluster's list. It may be dead."""

    id: int = msgspec.field(name="ID")
    name: str = ""  # "" until the member has started for the first time
    peer_urls: tuple[str, ...] = msgspec.field(default=(), name="peerURLs")
    client_urls: tuple[str, ...] = msgspec.field(default=(), name="clientURLs")
    learner: bool = msgspec.field(default=False, name="isLearner")  # the member does not vote

    @property
    def started(self) -> bool:
        return bool(self.name)

    @property
    def hex_id(self) -> str:
        """The ID as etcdctl accepts it."""
        return f"{self.id:x}"

    @property
    def label(self) -> str:
        return self.name or self.hex_id


class MemberStatus(msgspec.Struct, frozen=True):
    """One member's response to `etcdctl endpoint status`."""

    endpoint: str = msgspec.field(name="Endpoint")
    id: int = msgspec.field(name="member_id")
    version: str
    storage_version: str = msgspec.field(default="", name="storageVersion")
    db_size_bytes: int = msgspec.field(default=0, name="dbSize")
    #: The size that the database file would have after defragmentation.
    in_use_bytes: int = msgspec.field(default=0, name="dbSizeInUse")
    #: The size at which the member stops accepting writes; 0 if unknown.
    quota_bytes: int = msgspec.field(default=0, name="dbSizeQuota")
    leader: int = 0  # the id of the leader; 0 if there is none
    raft_term: int = msgspec.field(default=0, name="raftTerm")
    raft_index: int = msgspec.field(default=0, name="raftIndex")
    raft_applied: int = msgspec.field(default=0, name="raftAppliedIndex")
    learner: bool = msgspec.field(default=False, name="isLearner")
    errors: tuple[str, ...] = ()
    revision: int = 0  # the revision of the member's keys
    cluster: int = msgspec.field(default=0, name="cluster_id")

    @property
    def is_leader(self) -> bool:
        return self.leader == self.id

    @property
    def limit_bytes(self) -> int:
        return self.quota_bytes or QUOTA_BYTES

    @property
    def quota_usage(self) -> float:
        """The fraction of the quota that is in use."""
        return self.in_use_bytes / self.limit_bytes


@dataclass(frozen=True, slots=True)
class EtcdFacts:
    """The members as one of them lists them, and the status of each."""

    members: tuple[Member, ...] = ()  # empty if no etcd runs on the host that was queried
    statuses: tuple[MemberStatus, ...] = ()
    health: Mapping[str, str] = field(default_factory=dict)  # endpoint -> "" if it is healthy, else the reason
    alarms: tuple[str, ...] = ()  # in etcd's words
    #: The host should run etcd: it has the manifest, or its API server connects to etcd on localhost.
    stacked: bool = False
    stray_urls: tuple[str, ...] = ()  # the endpoints at which a different cluster responds

    @property
    def strays(self) -> tuple[Member, ...]:
        """The members at whose address a different cluster responds. They have no status."""
        return tuple(member for member in self.members if set(member.client_urls) & set(self.stray_urls))

    @property
    def status_by_id(self) -> dict[int, MemberStatus]:
        """ID -> status of each member that responds."""
        return {status.id: status for status in self.statuses}

    def problem_of(self, member: Member) -> str:
        """Return why a member is not healthy; "" if it is."""
        return next((self.health[url] for url in member.client_urls if url in self.health), "not responding")

    def without(self, gone: Collection[int]) -> EtcdFacts:
        """Return the facts without the members that have these IDs, and without their health. Statuses stay."""
        urls = {url for m in self.members if m.id in gone for url in m.client_urls}
        return replace(
            self,
            members=tuple(m for m in self.members if m.id not in gone),
            health={url: why for url, why in self.health.items() if url not in urls},
        )


class MemberHash(msgspec.Struct, frozen=True):
    """The hash of a member's keys at a revision. It must be the same on all members."""

    hash: int
    revision: int = msgspec.field(default=0, name="hash_revision")
    compact_revision: int = 0


class _ResponseHeader(msgspec.Struct, frozen=True):
    cluster_id: int = 0


class _Members(msgspec.Struct):
    members: tuple[Member, ...]
    header: _ResponseHeader = _ResponseHeader()


class _Health(msgspec.Struct):
    endpoint: str
    health: bool
    error: str = ""


class _Alarm(msgspec.Struct, rename={"member": "memberID"}):
    member: int = 0
    alarm: int = 0


class _Alarms(msgspec.Struct):
    alarms: tuple[_Alarm, ...] = ()


def parse_members(stdout: str) -> tuple[Member, ...]:
    """Parse `etcdctl member list`. The result is ordered by name and id: etcd's order changes after a restore."""
    members = decode_output(_Members, stdout, "etcdctl member list").members
    if not members:
        raise unreadable_output("etcdctl member list", "it lists no member")
    return tuple(sorted(members, key=lambda m: (m.name, m.id)))


def parse_status(stdout: str) -> tuple[MemberStatus, ...]:
    """Parse `etcdctl endpoint status`, which omits members that do not respond."""
    return decode_endpoints(MemberStatus, stdout, "Status", "etcdctl endpoint status")


def parse_health(stdout: str) -> Mapping[str, str]:
    """Parse `etcdctl endpoint health`. Return endpoint -> "" if it is healthy, else the reason."""
    endpoints = decode_output(list[_Health], stdout, "etcdctl endpoint health")
    return {e.endpoint: "" if e.health else (e.error or "no reason given") for e in endpoints}


def parse_hashes(stdout: str) -> tuple[MemberHash, ...]:
    return decode_endpoints(MemberHash, stdout, "HashKV", "etcdctl endpoint hashkv")


def parse_alarms(stdout: str) -> tuple[str, ...]:
    """Parse `etcdctl alarm list`. Return texts such as `NOSPACE on member 8e9e05c52164694d`."""
    # Source: etcdserverpb `AlarmType`: 1 is NOSPACE, 2 is CORRUPT.
    names = {1: NOSPACE, 2: CORRUPT}
    alarms = decode_output(_Alarms, stdout, "etcdctl alarm list").alarms
    return tuple(f"{names.get(a.alarm, a.alarm)} on member {a.member:x}" for a in alarms)


def parse_etcd(output: str) -> EtcdFacts:
    """Parse the output of list_members.sh or list_external_members.sh."""
    texts = {name: occurrences[0].text for name, occurrences in sections(output).items()}
    stacked = "stacked" in texts
    if not texts.get("members"):
        return EtcdFacts(stacked=stacked)
    facts = EtcdFacts(
        members=parse_members(texts["members"]),
        statuses=parse_status(texts["status"]) if texts.get("status") else (),
        health=parse_health(texts["health"]) if texts.get("health") else {},
        alarms=parse_alarms(texts.get("alarms", "")),
        stacked=stacked,
    )
    cluster_id = decode_output(_Members, texts["members"], "etcdctl member list").header.cluster_id
    facts = _with_tls_errors(facts, texts.get("tls", ""))
    facts = _under_advertised_url(facts)
    return _with_strays_marked(facts, cluster_id)


def _with_tls_errors(facts: EtcdFacts, log: str) -> EtcdFacts:
    """Take the cause of a failed TLS handshake from etcdctl's log. Its output only reports a timeout."""
    causes = {url: _tls_error(url, log) or why for url, why in facts.health.items() if why}
    return replace(facts, health={**facts.health, **causes})


def _under_advertised_url(facts: EtcdFacts) -> EtcdFacts:
    """List a single member under the URL that it advertises. ask_members.sh queries it on loopback."""
    is_single_member = len(facts.members) == 1 and len(facts.health) == 1
    if not is_single_member or not facts.members[0].client_urls:
        return facts
    url = facts.members[0].client_urls[0]
    (problem,) = facts.health.values()
    statuses = tuple(msgspec.structs.replace(status, endpoint=url) for status in facts.statuses)
    return replace(facts, health={url: problem}, statuses=statuses)


def _with_strays_marked(facts: EtcdFacts, cluster_id: int) -> EtcdFacts:
    """Drop the statuses that come from another cluster, and mark their endpoints as unhealthy."""
    strays = {status.endpoint: STRAY_MESSAGE for status in facts.statuses if is_stray(status, cluster_id)}
    statuses = tuple(status for status in facts.statuses if not is_stray(status, cluster_id))
    return replace(facts, health={**facts.health, **strays}, statuses=statuses, stray_urls=tuple(strays))


def is_stray(status: MemberStatus, cluster: int) -> bool:
    """Whether a response comes from another cluster than the one with this ID. False if either ID is unknown."""
    are_both_known = bool(cluster and status.cluster)
    return are_both_known and status.cluster != cluster


def main_cluster(statuses: Iterable[MemberStatus]) -> int:
    """Return the ID of the cluster with the most responding members, or else the most writes; 0 if none is known."""
    revisions: dict[int, list[int]] = {}
    for status in statuses:
        if status.cluster:
            revisions.setdefault(status.cluster, []).append(status.revision)
    return max(revisions, key=lambda cluster: (len(revisions[cluster]), max(revisions[cluster])), default=0)


def _tls_error(url: str, log: str) -> str:
    """Return why etcdctl rejected the certificate of an endpoint; "" if its log has no such error."""
    _, _, host_and_port = url.rpartition("//")
    quoted_url_end = f'/{host_and_port}"'
    matches = (_X509.search(line) for line in log.splitlines() if quoted_url_end in line)
    return next((match[0] for match in matches if match), "")


def quorum(voters: int) -> int:
    """Return how many of these voting members must be up. Source: Raft requires a majority."""
    return voters // 2 + 1


def find_problems(facts: EtcdFacts) -> tuple[str, ...]:
    """Return everything that must be fixed before a member may be changed."""
    answered = facts.status_by_id
    never_started = [member for member in facts.members if not member.started]
    not_responding = [member for member in _absent(facts) if member.started]
    problems = [_describe_absence(member) for member in (*never_started, *not_responding)]
    problems += _describe_unhealthy(facts.health)
    for status in answered.values():
        problems += [f"{status.endpoint} reports: {error}" for error in status.errors]
    return tuple(problems + _disagreements(tuple(answered.values())))


def absent_members(facts: EtcdFacts) -> dict[str, str]:
    """Return each member that never started or does not respond, with its problems."""
    return {member.label: "; ".join(_problems_of_absent(member, facts)) for member in _absent(facts)}


def _problems_of_absent(member: Member, facts: EtcdFacts) -> list[str]:
    """Describe the absence, and the errors of the member's own endpoints and of those that no member advertises."""
    urls_of_others = {url for other in facts.members if other.id != member.id for url in other.client_urls}
    own_health = {url: why for url, why in facts.health.items() if url not in urls_of_others}
    return [_describe_absence(member), *_describe_unhealthy(own_health)]


def _describe_absence(member: Member) -> str:
    return f"member {member.label} does not respond" if member.started else f"member {member.label} has never started"


def _describe_unhealthy(health: Mapping[str, str]) -> list[str]:
    return [f"{endpoint} is not healthy: {why}" for endpoint, why in sorted(health.items()) if why]


def without_absent(facts: EtcdFacts) -> EtcdFacts:
    return facts.without({member.id for member in _absent(facts)})


def _absent(facts: EtcdFacts) -> list[Member]:
    """Return the members that do not respond. A stray does respond, and its API server may be accepting writes."""
    return [member for member in facts.members if member.id not in facts.status_by_id and member not in facts.strays]


def _disagreements(statuses: tuple[MemberStatus, ...]) -> list[str]:
    """Return where members contradict each other."""
    if not statuses:
        return []
    problems = []
    leaders = {s.leader for s in statuses}
    if NO_LEADER in leaders:
        problems.append("there is no leader")
    elif len(leaders) > 1:
        problems.append(f"members report different leaders: {', '.join(f'{leader:x}' for leader in sorted(leaders))}")
    terms = {s.raft_term for s in statuses}
    if len(terms) > 1:
        problems.append(f"members are in different Raft terms: {', '.join(str(term) for term in sorted(terms))}")
    max_raft_index = max(s.raft_index for s in statuses)
    for status in statuses:
        lag = max_raft_index - status.raft_applied
        if lag > MAX_RAFT_LAG:
            problems.append(f"{status.endpoint} is {lag} entries behind")
    return problems


def serves_reads_despite(why: str) -> bool:
    """Whether a member serves reads and snapshots. `why` is the reason it is unhealthy, or "".

    An alarm does not prevent that. Every member reports an alarm, whichever member raised it.
    """
    return not why or NOSPACE in why or CORRUPT in why


def quota_of(flag: str) -> int:
    """Return the quota in bytes that `--quota-backend-bytes` sets; 0 for etcd's default."""
    # Source: etcd's documentation, "Configuration options": 0 is the default of 2 GB.
    return int(flag) if flag.isdigit() else 0


def with_quota(statuses: Iterable[MemberStatus], quota_bytes: int) -> tuple[MemberStatus, ...]:
    """Fill in the quota where a status has none. Source: `dbSizeQuota` is new in etcd 3.6."""
    return tuple(s if s.quota_bytes else msgspec.structs.replace(s, quota_bytes=quota_bytes) for s in statuses)


def is_corrupt(status: MemberStatus) -> bool:
    """Whether the CORRUPT alarm was raised for this member, because its data differs from the others'."""
    # Source: etcd, `maintenanceServer.Status`: errors are alarms as `memberID:ID alarm:CORRUPT`, the id in decimal.
    return any(CORRUPT in error and f"memberID:{status.id} " in error for error in status.errors)


def keys_differ(hashes: Iterable[MemberHash]) -> bool:
    """Whether members have different keys. Only hashes with the same compact revision are compared."""
    # Source: etcd, `corrupt.go`: a mismatch counts only "if h.CompactRevision == p.resp.CompactRevision".
    by_compaction: dict[int, set[int]] = {}
    for member_hash in hashes:
        by_compaction.setdefault(member_hash.compact_revision, set()).add(member_hash.hash)
    return any(len(different) > 1 for different in by_compaction.values())


def why_stopping_one_loses_quorum(members: Iterable[Member], healthy: Iterable[int]) -> str:
    """Return why no healthy member may be stopped now; "" if one may. Dead members also count toward quorum."""
    voters = {m.id for m in members if not m.learner}
    healthy_count = len(voters & set(healthy))
    needed = quorum(len(voters))
    if healthy_count - 1 >= needed:
        return ""
    if len(voters) == 1:
        return "the only member: etcd and the API are down while it is stopped"
    return (
        f"{healthy_count} of {len(voters)} etcd members healthy; stopping one more would lose quorum (needs {needed})"
    )


def is_too_old_for(etcd: Version | None, storage_version: str) -> bool:
    """Return whether this etcd is known to be older than the format of the data."""
    storage = parse(storage_version or DEFAULT_STORAGE_VERSION)
    return bool(etcd and storage and etcd.major_minor < storage.major_minor)
