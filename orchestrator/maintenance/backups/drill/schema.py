"""The result of a drill: a test restore of a snapshot into a temporary etcd."""

from __future__ import annotations

from orchestrator.output.schema import Document, Shape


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
    #: Whether it failed for a reason other than the snapshot, such as a full disk or a missing encryption key. The
    #: snapshot is then not marked.
    inconclusive: bool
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
