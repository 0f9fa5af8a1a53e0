"""The result of commands that change something."""

from __future__ import annotations

from orchestrator.etcd.restore.schema import RestoreReportShape
from orchestrator.node.lost.schema import LostNodeShape
from orchestrator.output.schema import Document, Shape
from orchestrator.power.schema import PowerApplicationShape
from orchestrator.resources.restore.schema import RestoredObject
from orchestrator.system.schema import HostUpdatesShape
from orchestrator.upgrade.schema import UpgradeFinding


class StepShape(Shape):
    """A step, and what was decided about it before anything started."""

    #: Unique in the run: the number of the wave, the node, the action, and another word if a node has several of them,
    #: such as `1/node-1/cluster.gate:before`.
    id: str
    #: `node.cordon`, `node.uncordon`, `node.drain`, `node.restore_scheduling`, `node.end_moves`, `node.return`,
    #: `node.wait_for_jobs`, `node.withdraw_requests`.
    #: Backups: `etcd.snapshot`, `etcd.drill`, `etcd.recovery`, `etcd.store`, `etcd.retain`, `etcd.complete`,
    #: `etcd.unstage`, `etcd.supersede`. etcd maintenance: `etcd.compact`, `etcd.defragment`, `etcd.disarm`. Restores:
    #: `restore.collect`, `restore.stage`, `restore.stop`, `restore.swap`, `restore.start`, `restore.quorum`,
    #: `restore.kept`, `restore.fetch`, `restore.raise`, `restore.back`, `restore.forget`, `restore.datadir`,
    #: `restore.version`, `restore.compare`.
    #: Rebuilds also: `rebuild.bring`, `rebuild.place`, `rebuild.data`, `rebuild.kubelet`, `rebuild.finish`,
    #: `rebuild.nodes`, `rebuild.undo`. Added nodes: `machine.prepare`, `machine.join`, `lost.back`, `lost.follow`,
    #: `lost.out`, `machine.label`, `machine.undo`. Replaced members: `member.stop`, `member.aside`, `member.remove`,
    #: `member.add`, `member.manifest`, `member.start`, `member.promote`, `member.quorum`, `member.listed`,
    #: `member.join`, `member.joined`, `member.back`, `member.return`, `member.forget`. Removed nodes: `remove.detach`,
    #: `remove.member`, `remove.reset`, `remove.node`, `remove.return`. Upgrades and rollbacks also: `etcd.snapshot`,
    #: `packages.key`,
    #: `packages.prefetch`, `packages.repository`, `packages.install`, `packages.hold`, `packages.downgrade`,
    #: `kubeadm.upgrade`, `kubeadm.rollback`, `kubeadm.settings`, `kubelet.upgrade`, `cluster.note`, `cluster.gate`,
    #: `run.pause`, `files.stage`, `service.switch`, `hook.run`, `host.tidy`, `replace.create`, `replace.destroy`.
    #: With kube-proxy on loopback also: `kubeadm.proxy_server`.
    #: Trials also: `kubeadm.emulate`. Undoing a rollback: `kubeadm.reinstate`.
    #: Updates and reboots of hosts also: `system.fetch`, `system.install`, `system.update`, `system.check`,
    #: `system.reboot`, `cluster.soak`. Playbooks: `playbook.command`, `playbook.shell`, `playbook.release`. Restored
    #: resources: `resources.apply`, `resources.finish`, `resources.discard`.
    #: Stops and starts of the cluster: `power.record`, `power.taint`, `power.delete`, `power.halt`, `power.resign`,
    #: `power.unmount`, `power.flush`, `power.wake`, `power.server`, `power.nodes`, `power.admit`, `power.untaint`,
    #: `power.applications`, `power.forget`.
    #: Certificates: `certificates.begin`, `certificates.write`, `certificates.restart`, `certificates.kubeconfig`,
    #: `certificates.gate`, `certificates.publish`, `certificates.tokens`, `certificates.pods`, `certificates.finish`.
    action: str
    node: str  # The node of the step.
    decision: str  # `needed`, or `done` if there is nothing to do.
    why: str  # The reason for the decision.


class RunResult(Document):
    """The result of commands that change something.

    These are `cordon`, `uncordon`, `drain`, `upgrade apply`, `upgrade rollback`, `os-upgrade`, `reboot`, `etcd defrag`,
    `etcd disarm`, `etcd restore`, `resources restore`, `node lost`, `node found`, `cluster stop`, `cluster start`,
    `resume` and `undo`. In a dry run, it is also the result of `etcd backup`. `upgrade finish` has the same
    result as `upgrade apply`.
    """

    #: The id of the run. Null if none was started: in a dry run, or if there was nothing to do. `undo` starts a run of
    #: its own.
    run: str | None
    #: `cordon`, `uncordon`, `drain`, `upgrade`, `rollback`, `os-upgrade`, `reboot`, `backup`, `defrag`, `disarm`,
    #: `restore`, `rebuild` (for `etcd restore --onto`), `resources-restore`, `node-add`, `node-remove`, `node-lost`,
    #: `node-found`, `cluster-stop`, `cluster-start`, `certificates-renew`, `certificates-replace-ca` or `release` (for
    #: `undo`). For `resume`, this is the command that started the run.
    command: str
    #: `cordoned`, `uncordoned`, `drained`, `upgraded`, `rolled back`, `updated` (for `os-upgrade`), `rebooted`, `backed
    #: up`, `defragmented`, `cared for` (for `etcd disarm`), `restored`, `restored in part` (for `resources restore`),
    #: `confirmed` (for `etcd cleanup`), `rebuilt` (for `etcd restore --onto`), `added`, `removed`, `evacuated`
    #: (for `node lost`) or `returned` (for `node found`). After `undo`, it is `as it was found`, `ended` for a
    #: `resources restore`, or `not released` if the run's changes stay and nothing was undone. After `resume`, it is
    #: `finished`. If a dry run found something to do, it is `needed`.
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
    hosts: list[HostUpdatesShape] | None = None  # Only for `os-upgrade` and `reboot`.
    #: Only for `os-upgrade` and `reboot`: what would fail on the hosts after a reboot, and who is logged in.
    findings: list[UpgradeFinding] | None = None
    #: Only for `resources restore`, and for a `resume` that finished one.
    resources: list[RestoredObject] | None = None
