"""Queries about a machine on which a control plane node is rebuilt, and their parsers. Pure.

A rebuild (`etcd restore --onto`) installs a snapshot and a recovery set, the archive of a lost node's certificates,
manifests and settings. So the new machine needs the old name and address, and compatible versions.
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass

import msgspec

from orchestrator.cluster.facts.sections import define, sections
from orchestrator.engine.plan import StepFacts
from orchestrator.errors import FactUnreadable
from orchestrator.kube.versions import Skew, kubelet_skew, parse
from orchestrator.maintenance.backups.recovery_set import NewMember, RecoverySetInfo
from orchestrator.maintenance.etcd.members import DEFAULT_STORAGE_VERSION, is_too_old_for
from orchestrator.maintenance.kubeadm.components.static_pod_steps import manifest_names
from orchestrator.shell import script

#: The state of a machine, and a rebuild's progress on it.
#: Arguments: the plan's name, etcd's data directory, and any further ports that must be free.
MACHINE_STATE = define("rebuild", script(__file__, "describe_machine.sh"), 30.0)

#: Node objects with their condition, and how long ago each kubelet renewed its lease, from this host's own API server.
#: No arguments.
KUBELETS = define("kubelets", script(__file__, "list_kubelets.sh"), 30.0)


# ---- machines ---------------------------------------------------------------------------------------------------


class MachineState(StepFacts, frozen=True):
    hostname: str = msgspec.field(name="name")
    addresses: tuple[str, ...]
    kubeadm_version: str = msgspec.field(name="kubeadm")  # "" if it is not installed
    kubelet_version: str = msgspec.field(name="kubelet")
    runtime_is_running: bool = msgspec.field(name="runtime")  # containerd or CRI-O
    has_kubectl: bool = msgspec.field(name="kubectl")
    occupied: tuple[str, ...]  # files and ports that show that the machine is in use
    processes: tuple[str, ...]  # running control plane components
    manifests: tuple[str, ...]  # static pods in the kubelet's directory
    staged_manifests: tuple[str, ...] = msgspec.field(name="aside")  # this plan's static pods, next to that directory
    claimed: bool = msgspec.field(name="own")  # this plan has begun there
    has_recovery_set: bool = msgspec.field(name="set")  # this plan has uploaded the recovery set
    has_snapshot: bool = msgspec.field(name="snapshot")  # this plan has uploaded the snapshot
    files_installed: bool = msgspec.field(name="placed")  # this plan has installed the files
    has_member_dir: bool = msgspec.field(name="member")  # etcd's data directory contains a member
    finished: bool = msgspec.field(name="ended")  # this plan has finished there
    kubelet_runs: bool
    unfinished_rebuilds: tuple[str, ...] = msgspec.field(name="others")  # other plans that have begun there


def parse_machine(node: str, output: str) -> MachineState:
    parts = sections(output)
    if "end" not in parts:
        raise FactUnreadable(f"{node}: the output is incomplete", remedy=f"check {node}, then try again")

    text = parts.text

    return MachineState(
        hostname=text("name").lower(),
        addresses=tuple(text("addresses").split()),
        kubeadm_version=text("kubeadm"),
        kubelet_version=text("kubelet").removeprefix("Kubernetes "),
        runtime_is_running="active" in text("runtime").split(),
        has_kubectl=bool(text("kubectl")),
        occupied=tuple(" ".join(section.fields) for section in parts.get("occupied", ())),
        processes=tuple(sorted({section.fields[0] for section in parts.get("process", ())})),
        manifests=tuple(manifest_names(text("manifests"))),
        staged_manifests=tuple(manifest_names(text("aside"))),
        claimed="own" in parts,
        has_recovery_set="set" in parts,
        has_snapshot="snapshot" in parts,
        files_installed="placed" in parts,
        has_member_dir="member" in parts,
        finished="ended" in parts,
        kubelet_runs=text("service") == "active",
        unfinished_rebuilds=tuple(text("others").split()),
    )


def machine_problems(
    machine: MachineState, recovery_set: RecoverySetInfo, member: NewMember, snapshot_storage_version: str
) -> tuple[str, ...]:
    """Return why this machine cannot become the control plane node of `member`."""
    problems = [f"the machine is in use: found {item}" for item in machine.occupied]
    problems += [f"{program} is running" for program in machine.processes]
    if machine.unfinished_rebuilds:
        problems.append(f"{', '.join(machine.unfinished_rebuilds)} did not finish there: resume or undo it")
    if member.address not in machine.addresses:
        known = ", ".join(machine.addresses) or "none"
        problems.append(f"it needs {member.name}'s address {member.address}, but has {known}")
    short_names_differ = machine.hostname.partition(".")[0] != member.name.partition(".")[0]
    if short_names_differ and not recovery_set.hostname_override:
        problems.append(f"its hostname is {machine.hostname or 'unknown'}, not {member.name}")
    return (*problems, *_software_problems(machine, recovery_set, snapshot_storage_version))


def _software_problems(
    machine: MachineState, recovery_set: RecoverySetInfo, snapshot_storage_version: str
) -> Iterable[str]:
    """Compare the machine's software with the recovery set."""
    server = recovery_set.manifests["kube-apiserver"]
    kubernetes_version = server.version
    if kubernetes_version is None:
        yield f"cannot determine the version of the recovery set's API server, {server.image}"
        return
    kubeadm_version = parse(machine.kubeadm_version)
    if kubeadm_version is None or kubeadm_version.major_minor != kubernetes_version.major_minor:
        yield (
            f"kubeadm is {machine.kubeadm_version or 'not installed'}, "
            f"but the recovery set is from {kubernetes_version}"
        )
    has_kubelet = parse(machine.kubelet_version) is not None
    if not has_kubelet or kubelet_skew(machine.kubelet_version, str(kubernetes_version)) is not Skew.WITHIN:
        yield (
            f"the kubelet is {machine.kubelet_version or 'not installed'}, "
            f"but the recovery set is from {kubernetes_version}"
        )
    if not machine.has_kubectl:
        yield "kubectl is not installed"
    if not machine.runtime_is_running:
        yield "neither containerd nor CRI-O is running"
    etcd_version = recovery_set.manifests["etcd"].version
    if is_too_old_for(etcd_version, snapshot_storage_version):
        yield (
            f"the recovery set's etcd {etcd_version} cannot read a snapshot "
            f"with storage version {snapshot_storage_version or DEFAULT_STORAGE_VERSION}"
        )


# ---- kubelets ---------------------------------------------------------------------------------------------------


@dataclass(frozen=True, slots=True)
class KubeletHeartbeat:
    """The state of a node in the API."""

    name: str
    age_s: int | None  # seconds since its kubelet renewed its Lease; None if it never did
    ready: bool
    why: str  # the message of the Ready condition


def parse_heartbeats(output: str) -> tuple[KubeletHeartbeat, ...] | None:
    """Parse the answer to `KUBELETS`; None if the API server does not list nodes yet."""
    parts = sections(output)
    if "end" not in parts:
        return None
    renewed_leases = [lease.fields for lease in parts.get("lease", ()) if len(lease.fields) > 1]
    age_s_by_node = {name: int(age_s) for name, age_s, *_ in renewed_leases}
    heartbeats = []
    for node in parts.get("node", ()):
        if not node.fields:  # without any nodes, the script prints one heading without a name
            continue
        name, *ready_status = node.fields
        ready = "True" in ready_status
        heartbeats.append(KubeletHeartbeat(name, age_s=age_s_by_node.get(name), ready=ready, why=node.text.strip()))
    return tuple(heartbeats)
