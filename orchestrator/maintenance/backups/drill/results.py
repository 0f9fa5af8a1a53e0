"""Compare a temporary etcd, and an API server on it, with the snapshot from which they started. Pure.

A drill is such a test restore. `output` is what its script printed. "The member" is the etcd member that the snapshot
came from: the snapshot's record stores that member's hash of the keys. `DrillResult.wrong` lists the problems.
"""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence

from msgspec.structs import replace

from orchestrator.cluster.facts.pod_logs import crash_message
from orchestrator.cluster.facts.sections import Section, Sections, sections
from orchestrator.errors import BackupError, BadUsage
from orchestrator.kube.versions import parse
from orchestrator.maintenance.backups.drill.schema import ApiServerShape, DrillResult
from orchestrator.maintenance.backups.drill.script_output import (
    RestoredEtcd,
    end_of_output,
    parse_api_server,
    parse_etcd,
    seconds_between,
)
from orchestrator.maintenance.backups.format.contents import OTHER, Kind
from orchestrator.maintenance.backups.format.snapshot import Snapshot
from orchestrator.maintenance.backups.store.records import Record
from orchestrator.maintenance.etcd.members import is_too_old_for
from orchestrator.messages import suggest
from orchestrator.output.bodies import build

#: Kinds of which an API server deletes some objects when it starts: expired ones, and its own.
#: Source: Kubernetes 1.37: its leases and APIServices, the defaults of priority and fairness, addresses of Services.
_SERVER_MANAGED = frozenset({"APIService", "Event", "FlowSchema", "IPAddress", "Lease", "PriorityLevelConfiguration"})
#: Kinds that an API server does not serve.
_NOT_SERVED = frozenset({OTHER, "MasterLease", "PeerServerLease", "RangeAllocation"})
#: The hint for objects that are encrypted at rest.
ENCRYPTION_HINT = "pass the keys with --encryption-config FILE; a KMS plugin must be running on that host"
_WEBHOOK = "conversion webhook"
#: Source: k8s.io/apiserver 1.36, `storage/etcd3/store.go`: the error if a value cannot be decrypted.
_CANNOT_DECRYPT = "unable to transform key"
_ENCRYPTION_STAGE = "keys"
#: The STAGE in a `failed STAGE` heading -> its name in messages.
_STAGES = {
    "restore": "restore",
    "start": "start",
    _ENCRYPTION_STAGE: "reading the encryption keys",
    "server": "kube-apiserver",
}
#: The exit codes after STAGE that mean that the process did not fail by itself. The OOM killer leaves no message.
_INTERRUPTIONS = {"0": "etcd did not respond in time", "137": "killed, perhaps for lack of memory", "143": "terminated"}
#: The output of these stages is a log that may end with a stack trace.
_ETCD_STAGES = frozenset({"restore", "start"})
#: Errors that come from the machine or the binaries, not from the snapshot.
#: Source: errno(3) as Go and the shells print it; etcd `pkg/flags`; Go's `flag` and cobra; systemd-run(1).
_FAULT_OF_THE_HOST = re.compile(
    r"no space left|disk quota exceeded|file too large|cannot allocate memory|out of memory|permission denied"
    r"|operation not permitted|read-only file system|input/output error|too many open files|exec format error"
    r"|resource temporarily unavailable|no such file or directory|: not found|address already in use"
    r"|conflicting environment variable|unknown (flag|command)|flag provided but not defined"
    r"|failed to (start transient|connect to bus)",
    re.IGNORECASE,
)


def compare(name: str, node: str, output: str, expected: Snapshot, record: Record | None) -> DrillResult:
    """Compare the keys of the temporary etcd with those of the snapshot."""
    parts = sections(output)
    where = node or "this machine"
    require_binaries(parts, where)
    restored = parse_etcd(parts)
    _refuse_old_etcd(restored.version, expected.data_version, where)
    if failure := _script_failure(parts):
        problems = [failure]
        inconclusive = not _has_rejected_snapshot(parts)
    elif inconclusive := "all" not in restored.key_counts or not restored.revision:
        problems = [f"the keys could not be counted: {_quoted_errors(parts)}"]
    else:
        problems = _differences(restored, expected) + _hash_mismatch(restored, expected.revision, record)
    return build(
        DrillResult,
        snapshot=name,
        where=where,
        etcd_version=restored.version,
        ok=not problems,
        wrong=problems,
        inconclusive=inconclusive,
        restore_s=seconds_between(parts, "began", "restored"),
        start_s=seconds_between(parts, "restored", "started"),
        revision=restored.revision,
        hash=restored.hash_value,
        counts=restored.key_counts,
        member_hash=record.key_hash.value if record and record.key_hash else None,
        incomparable=_why_incomparable(restored, expected.revision, record),
        api_server=None,
    )


def _refuse_old_etcd(version: str, storage_version: str, where: str) -> None:
    """A drill with an older etcd says nothing about the snapshot, so it must not count as a failed one."""
    if is_too_old_for(parse(version), storage_version):
        raise BadUsage(
            f"etcd {version} on {where} cannot read a snapshot with storage version {storage_version}",
            remedy=f"use etcd {storage_version} or later, with --via HOST or --here --binaries DIR",
        )


def _script_failure(parts: Sections) -> str:
    # Unreadable encryption keys are not an error of the snapshot: `check_decryption` reports them.
    if failed := [section for section in parts.get("failed", ()) if section.fields[0] != _ENCRYPTION_STAGE]:
        return describe_failure(failed[0])
    return "" if "ended" in parts else "the script did not finish"


def _has_rejected_snapshot(parts: Sections) -> bool:
    """Whether etcd or its restore tool has exited with an error of its own, for which the machine is not to blame."""
    if "failed" not in parts:
        return False
    failed = parts["failed"][0]
    has_exited_by_itself = failed.fields[0] in _ETCD_STAGES and failed.fields[-1] not in _INTERRUPTIONS
    return has_exited_by_itself and bool(failed.text.strip()) and not _FAULT_OF_THE_HOST.search(failed.text)


def _quoted_errors(parts: Sections) -> str:
    errors = [end_of_output(section) for section in parts.get("errors", ())]
    return "; ".join(filter(None, errors)) or "etcdctl printed nothing"


def _hash_mismatch(restored: RestoredEtcd, revision: int, record: Record | None) -> list[str]:
    if record is None or record.key_hash is None or _why_incomparable(restored, revision, record):
        return []
    if restored.hash_value == record.key_hash.value:
        return []
    mismatch = (
        f"at revision {revision} the keys have the hash {restored.hash_value:x}, "
        f"but {record.key_hash.value:x} on the member on {record.node}"
    )
    return [mismatch]


def _why_incomparable(restored: RestoredEtcd, revision: int, record: Record | None) -> str:
    """Say why the hash of the keys cannot be compared with the one that the source member reported; "" if it can."""
    if record is None or record.key_hash is None:
        return "the member's hash is unknown"
    # A restore changes the hash only if it raises the revision, which that of a drill does not.
    if restored.key_hash is None or restored.key_hash.revision != revision:
        return "etcd did not report a hash"
    # Source: etcd 3.6, `HashByRev`, and seen on 3.6.6: the hash covers all keys up to the revision, without what was
    # compacted. So both must have the same compact revision.
    if restored.key_hash.compact_revision != record.key_hash.compact_revision:
        return f"the member had compacted up to {record.key_hash.compact_revision} when its hash was read"
    # Patch releases keep different tombstones (etcd #18274), so the versions must be equal.
    if restored.version != record.etcd:
        return f"the member's hash comes from etcd {record.etcd}"
    return ""


def _differences(restored: RestoredEtcd, expected: Snapshot) -> list[str]:
    problems = []
    if restored.revision < expected.revision:
        problems.append(f"etcd has revision {restored.revision}, but the snapshot has {expected.revision}")
    wanted = {"all": expected.keys, **{f"{name}/": count for name, count in expected.prefixes.items()}}
    for prefix, count in restored.key_counts.items():
        if count != wanted[prefix]:
            problems.append(f"{prefix}: {count} keys, but {wanted[prefix]} in the snapshot")
    return problems


def require_binaries(parts: Mapping[str, list[Section]], where: str) -> None:
    if "missing" not in parts:
        return
    binary = parts["missing"][0].fields[0]
    remedy = "use a control plane node with --via HOST, or pass --here --binaries DIR"
    if binary == "kubectl":
        remedy = f"install kubectl on {where}, or choose another node with --via HOST"
    if binary == "etcdutl":
        remedy += f"\nto install the restore tool, see: {suggest.orchestrator('help restore-tool')}"
    raise BadUsage(f"{binary} not found on {where}", remedy=remedy)


def check_decryption(parts: Mapping[str, list[Section]], where: str) -> None:
    """Raise BackupError if the encryption keys could not be read. This is not an error of the snapshot."""
    if "failed" in parts and parts["failed"][0].fields[0] == _ENCRYPTION_STAGE:
        raise BackupError(f"on {where}: {describe_failure(parts['failed'][0])}", remedy=ENCRYPTION_HINT)


def describe_failure(section: Section) -> str:
    """Return the stage that failed, and why."""
    stage = section.fields[0]
    why = crash_message(section.text) if stage in _ETCD_STAGES else end_of_output(section)
    if interruption := _INTERRUPTIONS.get(section.fields[-1]):
        why = f"{interruption}: {why}" if why else interruption
    return f"{_STAGES[stage]} failed: {why}"


# ---- the API server --------------------------------------------------------------------------------------------------


def objects_by_resource(kinds: Sequence[Kind]) -> dict[str, int]:
    """Return the number of objects of each resource that an API server serves."""
    return {_resource(kind): kind.objects for kind in kinds if kind.kind not in _NOT_SERVED}


def _resource(kind: Kind) -> str:
    return f"{kind.resource}.{kind.group}" if kind.group else kind.resource


def add_api_server(result: DrillResult, output: str, kinds: Sequence[Kind]) -> DrillResult:
    """Compare the objects that the API server read with the kinds in the snapshot, and add them to the result."""
    if result.wrong:
        return result
    reads = parse_api_server(sections(output))
    if reads is None:
        return replace(result, wrong=["the API server did not finish"], ok=False, inconclusive=True)
    expected = objects_by_resource(kinds)
    # These resources cannot be read on a temporary server, but they are not damaged.
    skipped = {name: "their API is not served" for name in expected if name not in reads.served_resources}
    skipped |= {name: "their conversion webhook is needed" for name, error in reads.errors.items() if _WEBHOOK in error}

    problems = [f"{name} could not be read: {error}" for name, error in reads.errors.items() if name not in skipped]
    problems += _missing_objects(reads.counts, kinds)
    accounted_for = {*reads.counts, *skipped, *reads.errors}
    problems += [f"{name}: not read" for name in expected if name not in accounted_for]
    if not problems and not any(reads.counts.values()):
        problems.append("the API server read no objects: the snapshot has none, or its --etcd-prefix is unknown")

    server = ApiServerShape(
        version=reads.version,
        start_s=reads.start_s,
        read_s=reads.read_s,
        objects=sum(reads.counts.values()),
        counts=reads.counts,
        unread={name: f"{why} ({expected[name]} in the snapshot)" for name, why in skipped.items()},
    )
    result = replace(result, wrong=problems, ok=not problems, api_server=server)
    return replace(result, inconclusive=only_decryption_failed(result))


def _missing_objects(counts: Mapping[str, int], kinds: Sequence[Kind]) -> list[str]:
    """Report resources with fewer objects than in the snapshot. More are fine: the API server creates what it needs."""
    server_managed = {_resource(kind) for kind in kinds if kind.kind in _SERVER_MANAGED}
    return [
        f"{name}: {counts[name]} objects, but {in_snapshot} in the snapshot"
        for name, in_snapshot in objects_by_resource(kinds).items()
        if name in counts and name not in server_managed and counts[name] < in_snapshot
    ]


def only_decryption_failed(result: DrillResult) -> bool:
    """Whether the only problem is that the API server could not decrypt objects."""
    return bool(result.wrong) and all(_CANNOT_DECRYPT in text for text in result.wrong)


def inconclusive_hint(result: DrillResult) -> str:
    return f"this says nothing about the snapshot; fix the cause on {result.where}"


def summary(result: DrillResult) -> str:
    """Return the result in one line."""
    if result.wrong:
        return "; ".join(result.wrong)
    keys = result.counts.get("all", 0)
    took_s = result.restore_s + result.start_s
    text = f"etcd {result.etcd_version} started in {took_s:.1f}s with revision {result.revision} and {keys} keys"
    if not result.incomparable:
        text += "; the hash matches the member's"
    if server := result.api_server:
        objects = f"{server.objects} objects of {len(server.counts)} kinds"
        took_s = server.start_s + server.read_s
        text += f"; kube-apiserver {server.version} read {objects} in another {took_s:.1f}s"
    return text
