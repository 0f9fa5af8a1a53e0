"""What the checks of a run keep in its journal.

A run records the cluster's health before its first change (the baseline). Later it tests changed nodes with a
temporary pod (a probe), and compares the cluster with the baseline. The results are saved as notes: entries in the
run's `History` whose key is one of the names below instead of a step ID.
"""

from __future__ import annotations

import msgspec
from msgspec.structs import replace

from orchestrator.engine.plan import History, StepFacts, recorded
from orchestrator.maintenance.health.custom.model import HealthCheck
from orchestrator.maintenance.health.gates.baseline_steps import NoteBaseline
from orchestrator.maintenance.health.probe.facts import ProbeResult
from orchestrator.maintenance.health.verification.expectations import updated
from orchestrator.maintenance.health.verification.facts import ClusterHealth

#: The names of the notes.
BASELINE = "baseline"
RAISED = "raised baseline"
SUMMARY = "summary"
#: Followed by the stage of the run and the role of the nodes.
REAL_PODS = "real pods "
#: These are followed by a node's name.
PROBED = "probed "
RECOVERED = "recovered "
DELETED = "deleted "


class RunBaseline(StepFacts, frozen=True, kw_only=True):
    """The cluster before the run's first change."""

    health: ClusterHealth | None = None
    why_unreadable: str = msgspec.field(name="unread", default="")  # why `health` is None
    probes: dict[str, ProbeResult] | None = None  # by node; None if no probe could run before the change
    is_repair: bool = False  # the cluster may have been broken, so this run did not probe it first
    probes_enabled: bool = False
    checks: tuple[HealthCheck, ...] = ()  # the user's checks, unless the plan has steps of its own for them
    skipped_checks: dict[str, str] = {}  # name of a check -> why it could not be run for the baseline
    displaced: tuple[str, ...] = ()  # workloads for which the forecast found no node
    changed_nodes: tuple[str, ...] = ()  # by the unfinished run that this one follows
    evicted: tuple[str, ...] = ()  # the workloads whose pods that run has evicted, and that have not recovered


class RaisedBaseline(StepFacts, frozen=True, kw_only=True):
    """The entries of the baseline that have become better during the run."""

    health: ClusterHealth = msgspec.field(default_factory=ClusterHealth)


class NodeProbe(StepFacts, frozen=True, kw_only=True):
    """The latest probe that a node has passed."""

    step: str = ""
    passed: tuple[str, ...] = ()
    not_checked: str = ""


class ProbeRecovery(StepFacts, frozen=True, kw_only=True):
    """A node's probe has failed for a while, and then passed."""

    failed_s: float = 0.0
    problem: str = ""  # that of the last failed attempt


class RealPodProof(StepFacts, frozen=True, kw_only=True):
    """A changed node on which a new pod of an application has become Ready."""

    node: str = ""


class HealthSummary(StepFacts, frozen=True, kw_only=True):
    """The latest comparison that the cluster has passed."""

    nodes: int = 0
    workloads: int = 0
    ignored: tuple[str, ...] = ()
    deleted: tuple[str, ...] = ()  # nodes that the run had changed
    not_compared: str = ""  # why there was no comparison


def baseline_of(history: History) -> RunBaseline | None:
    """Return the run's baseline, raised by recoveries. Runs of earlier releases have none."""
    baseline = recorded(history, BASELINE, RunBaseline)
    raised = recorded(history, RAISED, RaisedBaseline)
    if baseline and baseline.health and raised:
        return replace(baseline, health=updated(baseline.health, raised.health))
    return baseline


def changed_nodes(history: History) -> set[str]:
    """Return the nodes that the run has worked on. The baseline and the facts of each check list some of them."""
    return {node for facts in history.values() for node in facts.get("changed_nodes", ())}


def evicted_workloads(history: History) -> set[str]:
    """Return the workloads that had a pod on a node when its turn came, by `workload_key`."""
    node_baselines = (facts for step_id, facts in history.items() if step_id.endswith(f"/{NoteBaseline.name}"))
    inherited = history.get(BASELINE, {}).get("evicted", ())
    return {key for facts in node_baselines for key in facts.get("workloads", {}).values()}.union(inherited)


def noted_nodes(history: History, prefix: str) -> list[str]:
    """Return the nodes that have a note of one kind."""
    return [name.removeprefix(prefix) for name in history if name.startswith(prefix)]
