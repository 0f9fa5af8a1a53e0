"""What `etcd restore` adds to its result."""

from __future__ import annotations

from orchestrator.output.schema import Shape


class RestoreGroupShape(Shape):
    """Objects of one kind and namespace with the same difference."""

    fate: str  # `lost`, `back` or `different`, as in [RestoreReport](#restorereport).
    kind: str  # As in [Kind](#kind).
    namespace: str | None  # Null if the objects have none.
    objects: int  # The number of objects.
    names: list[str]  # The names of the first objects.


class RestoreFindingShape(Shape):
    """A problem after a restore, or something to know."""

    #: `NoLeader`, `NodeDead` (passed with `--skip-node`), `NodeBack` (recreated, without a heartbeat), `NodeSilent` (no
    #: heartbeat), `NodeNotReady`, `NodeUnknown` (joined after the snapshot), `VolumesBack` (recreated PVs),
    #: `VolumesLost` (deleted PVs), `PodsOfUnknownNodes`, `NotBack` (a workload is missing ready pods), `PodsNotReady`
    #: or `ApiUnread` (the API did not respond).
    check: str
    text: str  # What is wrong.
    remedy: str  # What to do, or what happens automatically.


class OldDataShape(Shape):
    """The etcd data from before a restore, on one control plane node."""

    node: str  # The control plane node.
    path: str | None  # The directory. Null if there is none, or if it is not known.
    size_bytes: int | None  # The size of the directory.
    why: str  # Why the directory could not be checked. Empty if it was checked.


class RestoreReportShape(Shape):
    """What a restore changed, and what to do next."""

    snapshot: str  # The restored snapshot, or the name of the file.
    before: str | None  # The snapshot that was taken just before the restore. Null if there is none.
    before_revision: int | None  # The etcd revision of the snapshot in `before`.
    unknown: str  # Why the previous state could not be compared. Empty if it was compared.
    lost: int  # The number of objects that the restore deleted.
    back: int  # The number of objects that the restore recreated.
    different: int  # The number of objects that the restore reverted.
    #: The number of routine updates, which are not in any group: Leases, Events, and the status that kubelets report
    #: for nodes and pods.
    routine: int
    groups: list[RestoreGroupShape]  # The other differences, by `fate`, kind and namespace.
    diff: str  # The command that shows all differences. Empty if there is none.
    findings: list[RestoreFindingShape]  # Problems that need attention.
    old_data: list[OldDataShape]  # Where the old data is kept.
    confirm: str  # The command that deletes the old data.
    release: str  # The command that undoes the restore.
