"""Queries about a machine on which a control plane is rebuilt, and the parsers of the answers. Pure."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass

from orchestrator.cluster.facts.sections import define, sections
from orchestrator.errors import FactUnreadable
from orchestrator.etcd.backup.recovery_set import NewMember, RecoverySetInfo
from orchestrator.kube.versions import Skew, kubelet_skew, parse
from orchestrator.shell import script

#: The state of a machine, and how far a rebuild came there. Takes the plan's name and etcd's data directory.
REBUILD = define("rebuild", script(__file__, "describe_machine.sh"), 30.0)

#: Node objects with their condition, and how long ago each kubelet renewed its lease, from this host's own API server.
#: Takes no words.
KUBELETS = define("kubelets", script(__file__, "list_kubelets.sh"), 30.0)


# ---- machines ---------------------------------------------------------------------------------------------------


@dataclass(frozen=True, slots=True)
class MachineState:
    name: str
    addresses: tuple[str, ...]
    kubeadm: str  # the version; "" if it is not installed
    kubelet: str
    runtime: bool
    kubectl: bool
    occupied: tuple[str, ...]  # what a fresh machine does not have, in words
    processes: tuple[str, ...]  # running programs of a control plane
    manifests: tuple[str, ...]  # static pods in the kubelet's directory
    aside: tuple[str, ...]  # static pods of this plan beside it
    own: bool  # this plan has begun there
    set: bool  # this plan has uploaded the recovery set
    snapshot: bool  # this plan has uploaded the snapshot
    placed: bool  # this plan has installed the files
    member: bool  # there is a data directory of etcd
    ended: bool  # this plan has ended there
    kubelet_runs: bool
    others: tuple[str, ...]  # other rebuild plans that have begun here and not ended


def parse_machine(node: str, answer: str) -> MachineState:
    parts = sections(answer)
    if "end" not in parts:
        raise FactUnreadable(f"{node}: its answer is not whole", remedy=f"look at {node}, then repeat")

    text = parts.text

    def pods(name: str) -> tuple[str, ...]:
        return tuple(sorted(w.removeprefix("./").removesuffix(".yaml") for w in text(name).split()))

    return MachineState(
        name=text("name").lower(),
        addresses=tuple(text("addresses").split()),
        kubeadm=text("kubeadm"),
        kubelet=text("kubelet").removeprefix("Kubernetes "),
        runtime="active" in text("runtime").split(),
        kubectl=bool(text("kubectl")),
        occupied=tuple(" ".join(section.words) for section in parts.get("occupied", ())),
        processes=tuple(sorted({section.words[0] for section in parts.get("process", ())})),
        manifests=pods("manifests"),
        aside=pods("aside"),
        **{name: name in parts for name in ("own", "set", "snapshot", "placed", "member", "ended")},
        kubelet_runs=text("service") == "active",
        others=tuple(text("others").split()),
    )


def machine_problems(host: MachineState, info: RecoverySetInfo, node: NewMember, storage: str) -> tuple[str, ...]:
    problems = [f"it has {item}: it is not fresh" for item in host.occupied]
    problems += [f"{program} runs" for program in host.processes]
    if host.others:
        problems.append(f"{', '.join(host.others)} began there: resume it, or release it")
    if node.address not in host.addresses:
        known = ", ".join(host.addresses) or "none"
        problems.append(f"it has not the address {node.address} of {node.name}, but {known}")
    if host.name.partition(".")[0] != node.name.partition(".")[0] and not info.hostname_override:
        problems.append(f"its host name is {host.name or 'not known'}, not {node.name}")
    return (*problems, *_version_problems(host, info, storage))


def _version_problems(host: MachineState, info: RecoverySetInfo, storage: str) -> Iterable[str]:
    server, etcd = info.manifests["kube-apiserver"], info.manifests["etcd"].version
    wanted = server.version
    kubeadm, stored = parse(host.kubeadm), parse(storage or "3.5.0")
    if wanted is None:
        yield f"the set's API server is {server.image}: its version cannot be told"
        return
    if kubeadm is None or kubeadm.line != wanted.line:
        yield f"kubeadm is {host.kubeadm or 'not installed'}, the set is of {wanted}"
    if parse(host.kubelet) is None or kubelet_skew(host.kubelet, str(wanted)) is not Skew.WITHIN:
        yield f"the kubelet is {host.kubelet or 'not installed'}, the set's API server {wanted}"
    if not host.kubectl:
        yield "kubectl is not installed"
    if not host.runtime:
        yield "neither containerd nor CRI-O runs"
    if etcd is not None and stored is not None and etcd.line < stored.line:
        yield f"the set's etcd is {etcd}, which cannot read data of {storage}"


# ---- kubelets ---------------------------------------------------------------------------------------------------


@dataclass(frozen=True, slots=True)
class KubeletHeartbeat:
    """The state of a node in the API."""

    name: str
    age_s: int | None  # seconds since its kubelet renewed its Lease; None if it never did
    ready: bool
    why: str  # the message of that condition


def parse_heartbeats(answer: str) -> tuple[KubeletHeartbeat, ...] | None:
    parts = sections(answer)
    if "end" not in parts:
        return None
    ages = {lease.words[0]: int(lease.words[1]) for lease in parts.get("lease", ()) if lease.words[1:]}
    return tuple(
        KubeletHeartbeat(node.words[0], ages.get(node.words[0]), "True" in node.words[1:], node.text.strip())
        for node in parts.get("node", ())
    )
