"""The result of a drill, as a document and as text."""

from __future__ import annotations

from orchestrator.output.schema import Document, Shape
from orchestrator.output.text import columns, count


class ApiServerShape(Shape):
    """The temporary API server of a test restore."""

    version: str  # The version of the API server.
    start_s: float  # Seconds until it was ready.
    read_s: float  # Seconds until it had read all objects.
    objects: int  # The number of objects that it read.
    counts: dict[str, int]  # Resource, with its API group, to the number of objects.
    #: Resource, with its API group, to why its objects were not read although they are not damaged. Free text.
    unread: dict[str, str]


class DrillResult(Document):
    """The result of `etcd drill`.

    Also printed if the test restore failed, with exit code 40. Not printed if the keys for encryption at rest could not
    be read, because that says nothing about the snapshot.
    """

    snapshot: str  # The name of the snapshot, or the file.
    where: str  # The machine on which it was restored.
    etcd_version: str  # The version of the temporary etcd.
    ok: bool  # Whether the test restore succeeded.
    wrong: list[str]  # The problems found. Free text.
    restore_s: float  # Seconds that the restore took.
    start_s: float  # Seconds until the restored etcd responded.
    revision: int  # The revision of the restored etcd. 0 if it did not start.
    #: The hash of its keys at the snapshot's revision, as `etcdctl endpoint hashkv` prints it. 0 if it did not start.
    hash: int
    #: The hash on the member that the snapshot came from, at the same revision. Null if it is not known.
    member_hash: int | None
    incomparable: str  # Why the two hashes are not compared. Empty if they are: then different hashes are an error.
    counts: dict[str, int]  # Key prefix to the number of live keys. `all` is the number of all keys.
    #: What a temporary API server read. Null without `--api-server`, or if it did not start.
    api_server: ApiServerShape | None


def summary(result: DrillResult) -> str:
    """Return the result in one line."""
    if result.wrong:
        return "; ".join(result.wrong)
    keys, took_s = result.counts.get("all", 0), result.restore_s + result.start_s
    text = f"etcd {result.etcd_version} started in {took_s:.1f}s with revision {result.revision} and {keys} keys"
    if not result.incomparable:
        text += "; the hash matches the member's"
    if server := result.api_server:
        objects, took_s = f"{server.objects} objects of {len(server.counts)} kinds", server.start_s + server.read_s
        text += f"; kube-apiserver {server.version} read {objects} in another {took_s:.1f}s"
    return text


def drill(result: DrillResult) -> str:
    counts = [(name, str(number)) for name, number in result.counts.items()]
    if result.incomparable or result.member_hash is None:
        comparison = f"not compared: {result.incomparable}"
    else:
        comparison = f"the member's is {result.member_hash:x}"
    etcd = f"etcd {result.etcd_version} started in {result.start_s:.1f}s"
    lines = [
        f"Test restore of {result.snapshot} on {result.where} {'succeeded' if result.ok else 'FAILED'}.",
        *(f"  PROBLEM       {text}" for text in result.wrong),
        f"  time          restored in {result.restore_s:.1f}s, {etcd}",
        f"  revision      {result.revision}",
        f"  hash          {result.hash:x} ({comparison})",
    ]
    if server := result.api_server:
        lines += [
            f"  API server    {server.version} started in {server.start_s:.1f}s",
            f"  read          {server.objects} objects of {count(len(server.counts), 'kind')} in {server.read_s:.1f}s",
            *(f"  not read      {name}: {why}" for name, why in server.unread.items()),
        ]
    return "\n".join([*lines, "", *columns(("PREFIX", "KEYS"), counts)] if counts else lines)
