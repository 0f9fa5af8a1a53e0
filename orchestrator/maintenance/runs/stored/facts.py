"""Compare what a run assumed with the cluster as it is now, allowing for the run's own changes. Pure."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from typing import Any

import msgspec

from orchestrator.engine.plan import History, Plan, Step, StepEffect, StepFacts
from orchestrator.features import Assumes
from orchestrator.kube.versions import Version, parse
from orchestrator.messages.text import names
from orchestrator.output.text import count

#: How far the API server's clock may be ahead of the one that wrote a journal.
_CLOCK_SKEW_S = 300.0
#: The health condition that checks the version of a node's kubelet.
_NODE_CONDITION = "node"
_NODE_CHANGES = (StepEffect.NODE_CREATED, StepEffect.NODE_DELETED)


class NodeIdentity(msgspec.Struct, frozen=True):
    """What a run relies on about a node."""

    uid: str
    version: str  # of its kubelet
    control_plane: bool
    created: float


class ClusterIdentity(StepFacts, frozen=True, kw_only=True):
    """The part of a cluster that a run relies on. Whatever is None or empty was not read."""

    nodes: dict[str, NodeIdentity] | None = None
    server_versions: tuple[str, ...] = ()  # of the API servers; they differ during an upgrade
    members: dict[str, tuple[str, ...]] | None = None  # the hex ID of each etcd member -> its peer URLs


@dataclass(frozen=True, slots=True)
class StoredRun:
    """A run, as far as its validity depends on it."""

    plan: Plan  # with typed parameters
    history: History
    done: frozenset[str]
    started: float
    assumes: Assumes
    skips_deleted_workers: bool
    assumed: ClusterIdentity  # empty in the journals of earlier releases
    includes_own_changes: bool  # `assumed` was recorded after the last step, not before the first

    @property
    def assumes_control_plane(self) -> bool:
        """Whether the other control plane nodes matter. Only its resume can bring back a half-replaced member."""
        return Assumes.CONTROL_PLANE in self.assumes and not self.has_begun(StepEffect.MEMBER_DATA)

    def has_begun(self, change: StepEffect, node: str = "") -> bool:
        """Return whether the run has begun such a change, on this node or on any, after `assumed` was recorded."""
        return not self.includes_own_changes and any(
            step.params.CHANGES is change and node in ("", step.node) and step.id in self.history
            for step in self.plan.steps()
        )


def differences(run: StoredRun, now: ClusterIdentity) -> list[str]:
    """Return how the cluster has moved on; nothing if the run is still valid."""
    found = [*_of_nodes(run, now.nodes)] if now.nodes is not None else []
    found += _of_server_versions(run, now.server_versions)
    if now.members is not None:
        found += _of_all_members(run, now.members) if Assumes.ETCD in run.assumes else _of_own_members(run, now.members)
    return found


def lost_nodes(run: StoredRun, now: ClusterIdentity) -> dict[str, str]:
    """Return the run's nodes that were deleted, or whose names now mean other machines, and what has happened."""
    if now.nodes is None or Assumes.NODES not in run.assumes:
        return {}
    names_in_use = dict.fromkeys((*run.plan.nodes(), *_assumed_control_planes(run)))
    reasons = {name: _why_lost(run, name, now.nodes.get(name)) for name in names_in_use}
    return {
        name: why
        for name, why in reasons.items()
        if why and not any(run.has_begun(change, name) for change in _NODE_CHANGES)
    }


def _why_lost(run: StoredRun, name: str, node: NodeIdentity | None) -> str:
    if run.assumed.nodes is None:
        return f"node {name} has joined since" if node and _is_newer(node, run) else ""
    assumed = run.assumed.nodes.get(name)
    if assumed is None:
        return f"node {name} has joined since" if node else ""
    if node is None:
        return f"node {name} was deleted"
    return f"node {name} was replaced by a new node of that name" if node.uid != assumed.uid else ""


def _is_newer(node: NodeIdentity, run: StoredRun) -> bool:
    return node.created > run.started + _CLOCK_SKEW_S


def _assumed_control_planes(run: StoredRun) -> list[str]:
    if not run.assumes_control_plane:
        return []
    return [name for name, node in (run.assumed.nodes or {}).items() if node.control_plane]


def _of_nodes(run: StoredRun, nodes: Mapping[str, NodeIdentity]) -> Iterator[str]:
    control_planes = set(_assumed_control_planes(run))
    # The run no longer depends on a worker that it is done with. Checks of the whole cluster only borrow its name.
    pending = (step for step in run.plan.steps() if step.id not in run.done and not step.params.ONLY_VERIFIES)
    needed = control_planes | {step.node for step in pending}
    deleted_by_plan = {step.node for step in run.plan.steps() if step.params.CHANGES in _NODE_CHANGES}

    lost = lost_nodes(run, ClusterIdentity(nodes=dict(nodes)))
    for name, why in lost.items():
        may_be_gone = name in deleted_by_plan or (run.skips_deleted_workers and name not in control_planes)
        if name in needed and (name in nodes or not may_be_gone):
            yield why
    if joined := _unplanned_nodes(run, nodes):
        kind = "node" if Assumes.ALL_NODES in run.assumes else "control plane node"
        yield f"{count(len(joined), kind)} joined since: {names(joined)}"
    if Assumes.NODES in run.assumes:
        yield from _of_kubelet_versions(
            run, {name: nodes[name] for name in sorted(needed & (nodes.keys() - lost.keys()))}
        )


def _unplanned_nodes(run: StoredRun, nodes: Mapping[str, NodeIdentity]) -> list[str]:
    """Return the nodes that have joined since, and that the plan would have had to include."""
    if Assumes.ALL_NODES not in run.assumes:
        nodes = {name: node for name, node in nodes.items() if node.control_plane and run.assumes_control_plane}
    unplanned = sorted(nodes.keys() - set(run.plan.nodes()))
    if run.assumed.nodes is None or run.has_begun(StepEffect.DATA):  # a snapshot brings back its own Node objects
        return [name for name in unplanned if _is_newer(nodes[name], run)]
    return [name for name in unplanned if name not in run.assumed.nodes]


# ---- versions -------------------------------------------------------------------------------------------------------


def planned_versions(plan: Plan) -> set[Version]:
    """Return the versions that a plan installs or waits for."""
    texts = {getattr(step.params, "version", "") for step in plan.steps()}
    return set(filter(None, map(parse, texts)))


def _of_server_versions(run: StoredRun, current: tuple[str, ...]) -> Iterator[str]:
    """A cluster in the middle of an upgrade has not moved on just because another of its API servers answers."""
    known = run.assumed.server_versions
    if not current or set(current) & set(known):
        return
    targets = planned_versions(run.plan)
    version = parse(current[0])
    is_newer = bool(version and targets and version > max(targets))
    if Assumes.ETCD in run.assumes or is_newer:
        yield from _unexpected_version(run, "the API server", current[0], next(iter(known), ""), targets)


def _of_kubelet_versions(run: StoredRun, nodes: Mapping[str, NodeIdentity]) -> Iterator[str]:
    """A node runs the version that it last proved to the run, or one that the run installs."""
    targets = planned_versions(run.plan)
    if not targets:
        return
    known = {name: node.version for name, node in (run.assumed.nodes or {}).items()}
    proved = {
        step.node: step.params.version
        for step in run.plan.steps()
        if step.id in run.done and _NODE_CONDITION in getattr(step.params, "checks", ()) and step.params.version
    }
    for name, node in nodes.items():
        floor = parse(proved.get(name, ""))
        later_targets = {version for version in targets if floor is None or version > floor}
        last_known = proved.get(name) or known.get(name, "")
        yield from _unexpected_version(run, f"node {name}", node.version, last_known, later_targets)


def _unexpected_version(run: StoredRun, what: str, current: str, known: str, targets: set[Version]) -> Iterator[str]:
    version, known_version = parse(current), parse(known)
    if version is None or version == known_version or version in targets:
        return
    if known_version:
        yield f"{what} has gone from {known_version} to {version}"
    elif Assumes.NO_NEWER_VERSION in run.assumes and targets and version > max(targets):
        yield f"{what} runs {version}, which is newer than {max(targets)}"


# ---- etcd -----------------------------------------------------------------------------------------------------------


def _of_all_members(run: StoredRun, members: Mapping[str, tuple[str, ...]]) -> Iterator[str]:
    """Source: etcd, `computeMemberID`: a restore gives all members new IDs, and so does a replacement to one."""
    steps = list(run.plan.steps())
    has_replaced_data = run.has_begun(StepEffect.DATA)
    if has_replaced_data and run.plan.undone_run:  # the old data has its own member list, with any skipped nodes
        return
    if run.assumed.members is not None and not has_replaced_data:
        if members.keys() == run.assumed.members.keys():
            return
        expected = len(run.assumed.members)
    else:  # only their number is known
        expected = len({step.node for step in steps if step.params.CHANGES is StepEffect.DATA})
        skipped = {node for step in steps for node in step.params.nodes_declared_down()}
        is_plausible = len(members) == expected if has_replaced_data else len(members) <= expected + len(skipped)
        if is_plausible or not expected:
            return
    if len(members) == expected:
        yield "etcd has other members now: one was replaced, or etcd was restored again"
    else:
        yield f"etcd has {count(len(members), 'member')} now, not {expected}"


def planned_member_changes(plan: Plan) -> list[Step[Any]]:
    """Return the steps that remove an etcd member."""
    return [step for step in plan.steps() if step.params.CHANGES is StepEffect.MEMBER]


def _of_own_members(run: StoredRun, members: Mapping[str, tuple[str, ...]]) -> Iterator[str]:
    """Until the run removes a node's member, there must be no other member at that address."""
    for step in planned_member_changes(run.plan):
        at_address = {member for member, peers in members.items() if set(peers) & set(step.params.peers)}
        if step.id not in run.history and at_address.difference(step.params.old_ids):
            yield f"the etcd member of {step.node} was replaced"
