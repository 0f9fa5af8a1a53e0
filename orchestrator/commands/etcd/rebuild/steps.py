"""Steps that turn a fresh machine into a control plane node, from a recovery set and a snapshot, and undo that.

A recovery set is an encrypted archive of a control plane node's certificates, manifests and settings.
"""

from __future__ import annotations

import threading
import weakref
from collections.abc import Sequence
from pathlib import Path
from typing import IO, Any

import msgspec

from orchestrator.cluster.commands import drop_cached_facts
from orchestrator.cluster.protocols import ClusterReader, ClusterWriter
from orchestrator.commands.etcd.rebuild.facts import (
    KUBELETS,
    MACHINE_STATE,
    KubeletHeartbeat,
    MachineState,
    parse_heartbeats,
    parse_machine,
)
from orchestrator.commands.etcd.restore.steps import RestoredMemberParams
from orchestrator.engine.actions import StepContext, Tools, Wait
from orchestrator.engine.host import plan_directory
from orchestrator.engine.plan import Blocked, Decision, Done, History, Needed, Step, StepEffect, StepFacts
from orchestrator.errors import FactUnreadable
from orchestrator.maintenance.backups import recovery_archive
from orchestrator.maintenance.backups.recovery_archive import RecoverySet
from orchestrator.maintenance.backups.recovery_set import PER_NODE_CERTIFICATES, NewMember
from orchestrator.maintenance.backups.store.encryption import decrypt_to_memory
from orchestrator.maintenance.kubeadm.components.static_pod_steps import (
    Arguments,
    HostParams,
    ScriptStep,
)
from orchestrator.messages import suggest
from orchestrator.shell import script

SEND_S = 1800.0
#: A kubelet with an older lease is not running. Source: it renews its lease every 10 s.
HEARTBEAT_S = 40
#: How long surviving workers may take to find the API server. Source: client-go's pauses grow to 30 s; seen: 55 s.
WORKERS_S = 75.0
PAUSE_S = 1.0


class MachineParams(HostParams, frozen=True):
    LOCK_LOCATION = "host"  # the run's lock is on a host's disk, because the API cannot store it


class MachineStep(ScriptStep):
    """A step that runs a script on one new machine; the script needs machine.sh."""

    undo_hint = "; or undo the run, which removes what it installed"

    def probe(self, reader: ClusterReader, step: Step[Any]) -> MachineState:
        return parse_machine(step.node, reader.ask(step.node, MACHINE_STATE, step.params.plan, step.params.data_dir))

    def common_arguments(self, params: Any) -> Arguments:
        return {"plan": params.plan, "data": params.data_dir}


def _received_recovery_set(facts: MachineState) -> bool:
    return facts.has_recovery_set or facts.files_installed  # the upload is deleted once it is installed


def _received_snapshot(facts: MachineState) -> bool:
    return facts.has_snapshot or facts.has_member_dir  # the upload is deleted once it is restored


class UploadFiles(MachineStep):
    """Claim a fresh machine, and send it the snapshot and its part of the recovery set.

    The claim marks the machine as this plan's, so that its own files do not count as "in use" when it is resumed.
    """

    name = "rebuild.bring"
    label = "upload the recovery set and snapshot"
    script_text = script(__file__, "claim_machine.sh")

    class Params(MachineParams, frozen=True, kw_only=True):
        NEEDS_CONFIRMATION = True  # the operator must confirm the plan, even for a single node

        # Two files on the operator's machine, possibly still compressed and encrypted.
        recovery_set_file: str = msgspec.field(name="set")
        snapshot: str
        identities: tuple[str, ...]  # files that decrypt both
        members: tuple[tuple[str, str, str], ...]  # name, peer URL and address of each member
        size_bytes: int  # the size of the decrypted snapshot
        # The plan builder fills in these two for each node.
        member_name: str = msgspec.field(default="", name="name")
        peer_url: str = msgspec.field(default="", name="peer")

    def __init__(self, tools: Tools | None = None) -> None:
        super().__init__(tools)
        self._sets: dict[str, RecoverySet] = {}
        self._snapshots: dict[str, IO[bytes]] = {}
        self._mutex = threading.Lock()

    def decide(self, facts: MachineState, step: Step[Params], history: History) -> Decision:
        if facts.claimed:
            complete = _received_recovery_set(facts) and _received_snapshot(facts)
            return Done("sent") if complete else Needed("send the recovery set and the snapshot")
        used = [*facts.occupied, *(f"a running {name}" for name in facts.processes)]
        if used:
            return Blocked(
                f"{step.node} is in use: found {', '.join(used)}",
                f"check that it is the right machine; to clean it, run `kubeadm reset` on {step.node}",
            )
        return Needed("send the recovery set and the snapshot to a fresh machine")

    def apply(self, writer: ClusterWriter, step: Step[Params], facts: MachineState, run: StepContext) -> None:
        params = step.params
        directory = plan_directory(step.params.plan)
        super().apply(writer, step, facts, run)  # runs `script_text`, which claims the machine
        if not _received_recovery_set(facts):
            members = [NewMember(*member) for member in params.members]
            own = next(m for m in members if m.name == params.member_name)
            manifest_dir = f"/etc/kubernetes/orchestrator-{params.plan}"
            packed = recovery_archive.pack_for_node(self._recovery_set(writer, step), own, members, manifest_dir)
            run.guard()
            host = writer.host(step.node)
            host.write(f"{directory}/set.tar", packed, mode=0o600, owner="root:root", timeout_s=SEND_S)
        if not _received_snapshot(facts):
            path = self._snapshot(writer, step)
            run.guard()
            host = writer.host(step.node)
            host.send(path, f"{directory}/snapshot.db", mode=0o600, owner="root:root", timeout_s=SEND_S)
        drop_cached_facts(writer, step.node)

    def _recovery_set(self, writer: ClusterWriter, step: Step[Params]) -> RecoverySet:
        """Return the recovery set. A process decrypts it once."""
        name = step.params.recovery_set_file
        identities = [Path(path) for path in step.params.identities]
        with self._mutex:
            if name not in self._sets:
                limit = recovery_archive.LIMIT_BYTES
                with decrypt_to_memory(_local_file(writer, name), identities, limit) as memory:
                    self._sets[name] = recovery_archive.read(memory, name)
            return self._sets[name]

    def _snapshot(self, writer: ClusterWriter, step: Step[Params]) -> Path:
        """Return the stored file if it is plain, else a decrypted copy in memory that lasts as long as the process."""
        name = step.params.snapshot
        identities = [Path(path) for path in step.params.identities]
        stored = _local_file(writer, name)
        if is_plain(stored):
            return stored
        with self._mutex:
            if name not in self._snapshots:
                self._snapshots[name] = decrypt_to_memory(stored, identities, step.params.size_bytes)
                weakref.finalize(self, self._snapshots[name].close)
            return Path(f"/dev/fd/{self._snapshots[name].fileno()}")


def is_plain(stored: Path) -> bool:
    """Return whether a file is neither compressed nor encrypted, judging by its name."""
    return {".zst", ".age"}.isdisjoint(stored.suffixes[-2:])


def _local_file(writer: ClusterWriter, name: str) -> Path:
    path = writer.local_file(name)
    if path is None:
        raise FactUnreadable(f"{name} is missing", remedy="put it back, or start a new rebuild")
    return path


class InstallFiles(MachineStep):
    """Install the files of the recovery set, and let kubeadm create the node's own. Nothing runs yet."""

    name = "rebuild.place"
    label = "install files and certificates"
    script_text = script(__file__, "install_files.sh")

    class Params(MachineParams, frozen=True):
        """No parameters."""

    def decide(self, facts: MachineState, step: Step[Params], history: History) -> Decision:
        if facts.files_installed:
            return Done("installed")
        return Needed("also creates new certificates and kubeconfigs")  # shown after `label`

    def arguments(self, step: Step[Params], facts: MachineState) -> Arguments:
        return {"signed": PER_NODE_CERTIFICATES}  # the per-node certificates and keys, which kubeadm creates again


class RestoreMemberData(MachineStep):
    """Restore the snapshot into etcd's data directory, as a new member."""

    name = "rebuild.data"
    label = "restore etcd's data"
    script_text = script(__file__, "restore_data.sh")

    class Params(RestoredMemberParams, frozen=True):
        CHANGES = StepEffect.DATA
        LOCK_LOCATION = "host"  # the run's lock is on a host's disk, because the API cannot store it

    def decide(self, facts: MachineState, step: Step[Params], history: History) -> Decision:
        """Done when there is data, because the machine had none before."""
        if facts.claimed and facts.has_member_dir:
            return Done("restored")
        return Needed(f"restore into {step.params.data_dir}")

    def arguments(self, step: Step[Params], facts: MachineState) -> Arguments:
        return step.params.arguments


class StartKubelet(MachineStep):
    """Start the kubelet, now and at each boot. It has no static pods yet."""

    name = "rebuild.kubelet"
    label = "start the kubelet"
    script_text = script(__file__, "start_kubelet.sh")

    class Params(MachineParams, frozen=True):
        """No parameters."""

    def decide(self, facts: MachineState, step: Step[Params], history: History) -> Decision:
        """Done when its service is active: it was stopped before its settings were installed."""
        return Done("running") if facts.files_installed and facts.kubelet_runs else Needed("start the kubelet")


class FinishRebuild(MachineStep):
    """Point the kubelet's kubeconfig to the certificate that the kubelet renews."""

    name = "rebuild.finish"
    label = "enable kubelet certificate rotation"
    script_text = script(__file__, "finish.sh")

    class Params(MachineParams, frozen=True):
        """No parameters."""

    def decide(self, facts: MachineState, step: Step[Params], history: History) -> Decision:
        return Done("enabled") if facts.finished else Needed("switch to the certificate that the kubelet renews")


class UndoRebuild(MachineStep):
    """Remove everything that the rebuild installed."""

    name = "rebuild.undo"
    label = "remove what the rebuild installed"
    script_text = script(__file__, "undo.sh")

    class Params(MachineParams, frozen=True, kw_only=True):
        keep: bool  # etcd ran on the data, so it is moved aside

        def data_loss(self) -> str:
            """Return what the step discards."""
            return "the control plane, with everything written since the rebuild" if self.keep else ""

    def decide(self, facts: MachineState, step: Step[Params], history: History) -> Decision:
        if not facts.claimed:
            return Done("nothing is left to remove")
        kept = f"; etcd's data is kept in {step.params.data_dir}.rebuilt-…" if step.params.keep else ""
        return Needed(f"remove what the rebuild installed{kept}")

    def arguments(self, step: Step[Params], facts: MachineState) -> Arguments:
        return {"keep": "yes" if step.params.keep else "no"}


def _is_alive(kubelet: KubeletHeartbeat) -> bool:
    """Judge a kubelet by its lease, because restored Node objects show as Ready."""
    return kubelet.age_s is not None and kubelet.age_s <= HEARTBEAT_S


def _control_plane_problems(nodes: Sequence[str], heartbeats: Sequence[KubeletHeartbeat]) -> list[str]:
    kubelets = {kubelet.name: kubelet for kubelet in heartbeats if kubelet.name in nodes}
    missing = [f"{name} has no Node object" for name in nodes if name not in kubelets]
    unresponsive = []
    unready = []
    for name, kubelet in kubelets.items():
        if not _is_alive(kubelet):
            unresponsive.append(f"no heartbeat from {name} yet")
        elif not kubelet.ready:
            unready.append(f"{name} is not Ready: {kubelet.why}")
    return [*missing, *unresponsive, *unready]


class WaitForNodes(Wait):
    """Wait until all control plane nodes are Ready, and for the kubelets of surviving workers."""

    name = "rebuild.nodes"
    label = "wait for kubelets"

    class Params(MachineParams, frozen=True, kw_only=True):
        expected_nodes: tuple[str, ...] = msgspec.field(name="planes")  # the names of the control plane nodes

    class Facts(StepFacts, frozen=True, kw_only=True):
        problems: list[str] = msgspec.field(name="wrong")  # what is wrong with the control plane nodes
        unresponsive_workers: list[str] = msgspec.field(name="silent")  # those without a heartbeat
        running_kubelets: int = msgspec.field(name="heard")  # the number of kubelets with a heartbeat
        waited_for_workers: bool = msgspec.field(default=False, name="gave_up")

    def describe(self, step: Step[Any]) -> str:
        return "including those of surviving workers"  # shown after `label`

    def __init__(self, tools: Tools | None = None) -> None:
        super().__init__(tools)
        self._steps_done_waiting: set[str] = set()  # `watch` adds their IDs, and `probe` passes that on to `decide`

    def probe(self, reader: ClusterReader, step: Step[Params]) -> Facts:
        heartbeats = parse_heartbeats(reader.ask(step.node, KUBELETS))
        if heartbeats is None:
            return self.Facts(
                problems=["the API server does not list nodes yet"], unresponsive_workers=[], running_kubelets=0
            )
        expected_nodes = step.params.expected_nodes
        return self.Facts(
            problems=_control_plane_problems(expected_nodes, heartbeats),
            unresponsive_workers=[
                each.name for each in heartbeats if each.name not in expected_nodes and not _is_alive(each)
            ],
            running_kubelets=len([each for each in heartbeats if _is_alive(each)]),
            waited_for_workers=step.id in self._steps_done_waiting,
        )

    def decide(self, facts: Facts, step: Step[Params], history: History) -> Decision:
        is_preview = not history.has_started
        if is_preview:
            return Needed(self.describe(step))
        if facts.problems:
            return Needed("; ".join(facts.problems), again=True)
        if facts.unresponsive_workers and not facts.waited_for_workers:
            return Needed(f"no heartbeat from {', '.join(facts.unresponsive_workers)} yet", again=True)
        if facts.unresponsive_workers:
            return Done(_missing_heartbeat_message(facts.unresponsive_workers))
        return Done(f"{facts.running_kubelets} kubelets are running")

    def watch(self, reader: ClusterReader, step: Step[Params], facts: Facts, run: StepContext) -> None:
        """Give the workers `WORKERS_S` to reconnect, then warn about the missing ones."""
        start = self.clock.now()
        unresponsive = facts.unresponsive_workers
        if facts.problems:
            return  # the workers' time starts once the control plane is Ready; until then, the runner keeps probing
        if not unresponsive:
            return
        while unresponsive and self.clock.now() - start < WORKERS_S:
            run.guard()
            self.clock.sleep(PAUSE_S)  # long enough for the host's cached answer to expire
            latest = self.probe(reader, step)
            if latest.problems:
                return  # the workers' time starts again once the control plane is back
            unresponsive = latest.unresponsive_workers
        self._steps_done_waiting.add(step.id)
        if unresponsive:
            run.emit("rebuild.silent", level="warning", why=_missing_heartbeat_message(unresponsive))


def _missing_heartbeat_message(unresponsive: Sequence[str]) -> str:
    delete = suggest.kubectl("delete node", *unresponsive)
    return f"no heartbeat from {', '.join(unresponsive)}; if permanently gone, run: {delete}"
