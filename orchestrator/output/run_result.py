"""The result of commands that change something."""

from __future__ import annotations

import msgspec

from orchestrator.output.schema import Document, Shape


class StepShape(Shape):
    """A step, and what was decided about it before anything started."""

    #: Unique in the run: the number of the wave, the node, the action, and another word if a node has several of them,
    #: such as `1/node-1/cluster.gate:before`.
    id: str
    #: `node.cordon`, `node.uncordon`, `node.drain`, `node.restore_scheduling`, `node.end_moves`, `node.return`,
    #: `node.wait_for_jobs`, `node.withdraw_requests`, `node.detach`, `workload.await`, `balancer.leave`,
    #: `balancer.rejoin`. Your commands: `command.send`, `command.prepare`, `command.run`, `kubelet.await`,
    #: `command.remove`.
    #: Backups: `etcd.snapshot`, `etcd.drill`, `etcd.recovery`, `etcd.store`, `etcd.retain`, `etcd.complete`,
    #: `etcd.unstage`, `etcd.supersede`, `etcd.discard`.
    #: etcd maintenance: `etcd.compact`, `etcd.defragment`, `etcd.disarm`. Restores:
    #: `restore.collect`, `restore.stage`, `restore.stop`, `restore.swap`, `restore.start`, `restore.quorum`,
    #: `restore.kept`, `restore.fetch`, `restore.raise`, `restore.back`, `restore.forget`, `restore.datadir`,
    #: `restore.version`, `restore.compare`, `restore.discard`, `holds.note`, `holds.keep`.
    #: Rebuilds also: `rebuild.bring`, `rebuild.place`, `rebuild.data`, `rebuild.kubelet`, `rebuild.finish`,
    #: `rebuild.nodes`, `rebuild.undo`. Added nodes: `machine.prepare`, `machine.join`, `lost.back`, `lost.follow`,
    #: `lost.out`, `machine.label`, `machine.undo`. Replaced members: `member.stop`, `member.aside`, `member.remove`,
    #: `member.add`, `member.manifest`, `member.start`, `member.promote`, `member.quorum`, `member.listed`,
    #: `member.join`, `member.joined`, `member.back`, `member.return`, `member.forget`. Removed nodes: `remove.detach`,
    #: `remove.member`, `remove.reset`, `remove.node`, `remove.return`. Upgrades and rollbacks also: `etcd.snapshot`,
    #: `packages.key`, `packages.move`,
    #: `packages.prefetch`, `packages.repository`, `packages.install`, `packages.hold`, `packages.downgrade`,
    #: `kubeadm.upgrade`, `kubeadm.rollback`, `kubeadm.settings`, `kubelet.upgrade`, `cluster.note`, `cluster.gate`,
    #: `run.pause`, `files.stage`, `service.switch`, `hook.run`, `host.tidy`, `replace.create`, `replace.destroy`.
    #: Before a node of a kubeadm cluster is drained: `kubelet.check`.
    #: With kube-proxy on loopback also: `kubeadm.proxy_server`.
    #: With patches for kubeadm also: `kubeadm.patches`, `kubeadm.edits`. Around kubeadm: `kubeadm.save`,
    #: `kubeadm.override_units`, `kubeadm.put_back`, `kubeadm.compare`; in a rollback, `kubelet.restore_settings`,
    #: `kubelet.restore_files`, `pods.delete_failing`, `kubeadm.rollback_proxy`.
    #: Chores: `containerd.upgrade`, `containerd.pause_image`, `kubelet.remove_flags`, `node.cri_socket`.
    #: Trials also: `kubeadm.emulate`, `trial.options`. Undoing a rollback: `kubeadm.reinstate`.
    #: Updates and reboots of hosts also: `system.fetch`, `system.install`, `system.update`, `system.check`,
    #: `system.reboot`, `cluster.soak`. Playbooks: `playbook.command`, `playbook.shell`, `playbook.release`. Restored
    #: resources: `resources.apply`, `resources.finish`, `resources.discard`.
    #: Stops and starts of the cluster: `power.record`, `power.taint`, `power.delete`, `power.halt`, `power.resign`,
    #: `power.unmount`, `power.flush`, `power.wake`, `power.server`, `power.nodes`, `power.admit`, `power.untaint`,
    #: `power.applications`, `power.forget`.
    #: Removing a control plane node that has the site's own files also: `remove.files`.
    #: With a virtual IP for the API: `address.hand_over`, `address.start_keepalived`, `address.disable_keepalived`.
    #: Verification: `cluster.baseline`, `node.probe`, `addons.probe`, `pods.moved`, `pods.restart`,
    #: `cluster.verify`, `probe.remove`.
    #: Certificates: `certificates.begin`, `certificates.write`, `certificates.restart`, `certificates.kubeconfig`,
    #: `certificates.gate`, `certificates.publish`, `certificates.tokens`, `certificates.pods`, `certificates.finish`.
    action: str
    node: str  # The node of the step.
    decision: str  # `needed`, or `done` if there is nothing to do.
    why: str  # The reason for the decision.


class RunResult(Document):
    """The result of commands that change something.

    These are `cordon`, `uncordon`, `drain`, `upgrade apply`, `upgrade rollback`, `os-upgrade`, `reboot`, `etcd defrag`,
    `etcd disarm`, `etcd restore`, `resources restore`, `node run`, `node lost`, `node found`, `cluster stop`,
    `cluster start`, `resume` and `undo`. In a dry run, it is also the result of `etcd backup`.
    `upgrade finish` has the same result as `upgrade apply`.
    """

    #: The id of the run. Null if none was started: in a dry run, or if there was nothing to do. `undo` starts a run of
    #: its own.
    run: str | None
    #: `cordon`, `uncordon`, `drain`, `upgrade`, `rollback`, `os-upgrade`, `reboot`, `backup`, `defrag`, `disarm`,
    #: `restore`, `rebuild` (for `etcd restore --onto`), `resources-restore`, `node-add`, `node-remove`, `node-lost`,
    #: `node-run`, `node-found`, `cluster-stop`, `cluster-start`, `certificates-renew`, `certificates-replace-ca` or
    #: `release` (for `undo`). For `resume`, this is the command that started the run.
    command: str
    #: `cordoned`, `uncordoned`, `drained`, `upgraded`, `rolled back`, `updated` (for `os-upgrade`), `rebooted`, `backed
    #: up`, `defragmented`, `cared for` (for `etcd disarm`), `restored`, `restored in part` (for `resources restore`),
    #: `confirmed` (for `etcd cleanup`), `rebuilt` (for `etcd restore --onto`), `added`, `removed`, `evacuated`
    #: (for `node lost`) or `returned` (for `node found`). After `undo`, it is `as it was found`, `ended` for a
    #: `resources restore`, or `not released` if the run's changes stay and nothing was undone. After `resume` and
    #: `node run`, it is `finished`. If a dry run found something to do, it is `needed`.
    #: With `--detach`, it is `detached`. `hold`, `unhold` and `abandon` have the command `hold`, and the outcomes
    #: `held`, `continued` and `abandoned`.
    #: `cluster` has `stopped` and `started`, `certificates` has `renewed` and `switched to the new authorities`.
    outcome: str
    dry_run: str | None = None  # `none`, `client` or `server`. `resume` leaves it out.
    #: All steps, with what was decided before the first one began. `resume` leaves it out.
    steps: list[StepShape] | None = None
    #: Only for `etcd restore`, and for a `resume` that finished one.
    restore: RestoreReportShape | None = None
    lost: LostNodeShape | None = None  # Only for `node lost`.
    #: Only for `cluster stop` and `cluster start`, and for a `resume` that finished a start.
    applications: list[PowerApplicationShape] | None = None
    hosts: list[HostUpdatesShape] | None = None  # Only for `os-upgrade`, `reboot` and `node run`.
    #: Only for the same commands: what would fail on the hosts after a reboot, and who is logged in.
    findings: list[UpgradeFinding] | None = None
    #: Only for `resources restore`, and for a `resume` that finished one.
    resources: list[RestoredObject] | None = None
    verification: VerificationShape | None = None  # Only after a run that has changed hosts.


class VerificationShape(Shape):
    """How the cluster was verified after a run."""

    checked: list[str]  # What passed.
    ignored: list[str]  # What is unhealthy but did not stop the run, each with the reason.
    not_checked: list[str]  # What could not be checked, each with the reason.
    recovered: list[str]  # Probes that failed for a while and then passed, each with its last error.


class UpgradeFinding(Shape):
    """The result of a preflight check."""

    check: str  # The name of the check, for `--accept`.
    severity: str  # `forbidden`: cannot be accepted; `error`: must be fixed or accepted; `warning`; `note`.
    where: str  # A node, or `cluster`.
    text: str  # What the check found.
    remedy: str  # How to fix it. Empty if no action is needed.
    detail: str  # Details, such as a diff. Often empty.
    accepted: bool  # Whether `--accept` named it.


class PowerApplicationShape(Shape):
    """An application of a cluster that was stopped or started."""

    namespace: str  # Its namespace.
    kind: str  # The kind of its controller, or `Pod`.
    name: str  # Its name.
    stage: str | None  # `clients`, `stateful`, `databases`, `storage` or `system`. Null if no stop was recorded.
    stays: str | None  # Why its pods are stopped in place. Null if they are deleted.
    ready_before: int  # Its ready pods before the stop; without a record of a stop, its desired replicas.
    ready: int | None  # Its ready pods after the start. Null for a stop.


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
    #: `VolumesLost` (deleted PVs), `PodsOfUnknownNodes`, `NotBack` (a workload is missing ready pods), `PodsNotReady`,
    #: `OutdatedAddons` (kube-proxy or CoreDNS needs an upgrade) or `ApiUnread` (the API did not respond).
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
    #: The snapshot that was taken just before the restore. Null if there is none.
    backup_name: str | None = msgspec.field(name="before")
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
    cleanup_command: str = msgspec.field(name="confirm")  # The command that deletes the old data.
    undo_command: str = msgspec.field(name="release")  # The command that undoes the restore.


class LostNodeShape(Shape):
    """What `node lost` leaves for you to handle."""

    unmanaged: list[str]  # The pods that no controller recreates, as `namespace/name`.
    etcd_member: str | None  # The node's etcd member, which still counts toward quorum. Null if it has none.


class RestoredObject(Shape):
    """The result for an object in `resources restore`."""

    name: str  # Resource, namespace and name, such as `deployments.apps shop/web`.
    #: `created`, `updated`, `recreated`, `existing` (it existed and was left unchanged), `owned` (it has its owner
    #: again), `left out` or `failed`.
    outcome: str
    why: str  # Why it failed or was left out, else empty.


class UpdateShape(Shape):
    """A package update."""

    name: str  # The package.
    old: str | None  # The installed version. Null for a new dependency.
    new: str  # The version that will be installed.
    size_bytes: int  # The size of the download.
    security: bool  # Whether the version comes from a security archive.


class HostUpdatesShape(Shape):
    """The updates and the reboot of one node."""

    node: str  # The name of the node.
    system: str  # The operating system, such as `Debian GNU/Linux 12 (bookworm)`. Empty for `reboot`.
    updates: list[UpdateShape]  # The packages to install.
    #: Packages with a newer version that are not updated: held or excluded ones, and those of Kubernetes and the
    #: container runtime.
    kept: list[str]
    download_bytes: int  # The size of all downloads.
    drain: bool  # Whether the node is drained, because the update would disrupt pods.
    reboot: bool | None  # Whether the host reboots. Null if that is only known after the installation.
    replaced_by: str | None  # With `--strategy replace`: the new node. The old host is not updated.
