"""The unfinished states, how hosts and the API show them, and the commands that resolve them. Pure.

A cluster is in an unfinished state while work such as a restore or a CA replacement has begun and not ended. Some
commands are refused meanwhile. The state is read from what the work leaves on hosts and Nodes, so any machine sees it.
"""

from __future__ import annotations

import re
import shlex
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass, replace
from enum import StrEnum

from orchestrator.cluster.facts.emulation import Trial, trial_in_manifests
from orchestrator.cluster.facts.host_manifests import STATIC_POD_DIRECTORY
from orchestrator.cluster.facts.manifest import parse_manifests
from orchestrator.cluster.facts.sections import Sections, define, sections
from orchestrator.kube.model import CLUSTER_STOPPED, Node
from orchestrator.kube.versions import minor
from orchestrator.messages import suggest
from orchestrator.messages.text import names
from orchestrator.shell import script

STATES = define("unfinished-states", script(__file__, "describe_states.sh"), 30.0)

#: Every `cluster stop` uses this plan name in the drop-ins that keep units down.
_STOP_PLAN = "cluster-stop"
#: A systemd drop-in that keeps a unit stopped. Captures the plan that wrote it.
_HOLD_DROP_IN = re.compile(r"/orchestrator-hold-([^/\s]+)\.conf$", re.MULTILINE)
#: A manifest that was moved aside to stop its static pod. Captures the plan and the component.
_MOVED_MANIFEST = re.compile(r"/orchestrator-([^/\s]+)/([^/\s]+)\.yaml$", re.MULTILINE)


class UnfinishedState(StrEnum):
    """An unfinished state. If a cluster is in several, they must be resolved in this order.

    The values are in JSON documents, and never change.
    """

    STOPPED = "stopped"
    RESTORING = "restoring"
    STRAY_MANIFEST = "stray-manifest"
    REPLACING_CA = "replacing-ca"
    PARTLY_STOPPED = "partly-stopped"
    TRIAL = "trial"


@dataclass(frozen=True, slots=True)
class UnfinishedWork:
    """Work that has begun and not ended: where it was seen, and how to resolve it."""

    state: UnfinishedState
    text: str  # what is unfinished, without the nodes
    remedies: tuple[str, ...]  # each of these commands resolves the state
    nodes: tuple[str, ...] = ()  # where it was seen; () if that is not known
    run: str = ""  # the run that has to be resumed, if any

    def __str__(self) -> str:
        return f"{self.text} ({names(self.nodes, 3)})" if self.nodes else self.text


def _start_remedies() -> tuple[str, ...]:
    return (str(suggest.orchestrator("cluster start")),)


def stopped() -> UnfinishedWork:
    """Return the state in which `cluster stop` keeps kubelets and services down."""
    return UnfinishedWork(UnfinishedState.STOPPED, "the cluster is stopped", _start_remedies())


def restoring(run: str) -> UnfinishedWork:
    """Return the state in which a restore, a rebuild or a member replacement has stopped components."""
    text = f"run {run} stopped control plane components and has not finished"
    remedies = [str(suggest.orchestrator("resume", run))]
    if run.startswith(("restore-", "rebuild-")):  # with a bad snapshot, only an undo can finish
        remedies.append(str(suggest.orchestrator("undo", run)))
    return UnfinishedWork(UnfinishedState.RESTORING, text, tuple(remedies), run=run)


def stray_manifest(node: str, component: str, path: str, *, only_manifest: bool) -> UnfinishedWork:
    """Return the state in which the kubelet may run a component from a file that kubeadm does not know."""
    if only_manifest:  # moving it away would stop the component
        text = f"{path} is the manifest of {component}, under the wrong name"
        target = f"{STATIC_POD_DIRECTORY}/{component}.yaml"
    else:
        text = f"{path} is a second manifest of {component}, which the kubelet may run"
        target = "/etc/kubernetes/"
    move = f"mv {shlex.quote(path)} {target}    # on {node}; {component} may restart"
    return UnfinishedWork(UnfinishedState.STRAY_MANIFEST, text, (move,), (node,))


def replacing_ca() -> UnfinishedWork:
    """Return the state in which the old and the new CAs are both trusted."""
    text = "a CA replacement has not finished, and the old CAs may still be trusted"
    return UnfinishedWork(UnfinishedState.REPLACING_CA, text, (str(suggest.orchestrator("certificates replace-ca")),))


def on_trial(trial: Trial) -> UnfinishedWork:
    """Return the state in which the control plane emulates the previous minor version."""
    text = f"an upgrade is on trial, and the control plane emulates {minor(trial.emulated)}"
    remedies = (
        f"{suggest.orchestrator('upgrade finish')}    # keep the new version",
        f"{suggest.orchestrator('upgrade rollback')}    # roll back, and keep all data",
    )
    return UnfinishedWork(UnfinishedState.TRIAL, text, remedies)


def states_of_host(node: str, answer: str) -> tuple[UnfinishedWork, ...]:
    """Parse a host's answer to `STATES`."""
    parts = sections(answer)
    manifests = parse_manifests(parts.get("manifest", ())).values()
    components_with_manifest = {manifest.name for manifest in manifests}
    plans = _plans_keeping_components_down(parts, components_with_manifest)
    # Hosts only know a run by its plan's name. `check.read_unfinished_work` looks up the run's ID.
    states = [stopped() if plan == _STOP_PLAN else restoring(plan) for plan in sorted(plans)]
    states += _stray_manifests(node, parts, components_with_manifest)
    if "next-authorities" in parts:  # the directory in which new CAs are staged
        states.append(replacing_ca())
    if trial := trial_in_manifests(manifests):
        states.append(on_trial(trial))
    return tuple(replace(each, nodes=(node,)) for each in states)


def _plans_keeping_components_down(parts: Sections, components_with_manifest: set[str]) -> set[str]:
    plans_holding_units = set(_HOLD_DROP_IN.findall(parts.text("holds")))
    # Someone may have copied a manifest back manually. The run's copy then stops nothing.
    moved_manifests = _MOVED_MANIFEST.findall(parts.text("moved"))
    plans_holding_pods = {plan for plan, component in moved_manifests if component not in components_with_manifest}
    return plans_holding_units | plans_holding_pods


def _stray_manifests(node: str, parts: Sections, components_with_manifest: set[str]) -> Iterator[UnfinishedWork]:
    for section in parts.get("stray", ()):
        component = section.fields[0]
        for index, path in enumerate(section.text.splitlines()):
            # Without a regular manifest, the first stray file takes its place, and the others are duplicates.
            only_manifest = index == 0 and component not in components_with_manifest
            yield stray_manifest(node, component, path, only_manifest=only_manifest)


def states_of_nodes(nodes: Iterable[Node]) -> tuple[UnfinishedWork, ...]:
    """Return what Node objects show: a stop or a start that did not finish.

    Nodes that are not Ready do not count. `cluster start --skip-node` leaves their taint, and they may never return.
    """
    tainted = tuple(n.name for n in nodes if n.ready and any(taint.key == CLUSTER_STOPPED for taint in n.taints))
    text = "a cluster stop or start has not finished, and nodes accept no pods"
    return (UnfinishedWork(UnfinishedState.PARTLY_STOPPED, text, _start_remedies(), tainted),) if tainted else ()


def states_of_controller_managers(flags: Iterable[Mapping[str, str]]) -> tuple[UnfinishedWork, ...]:
    """Return what controller managers' mirror pods show: during a CA replacement, they sign with a separate file."""
    signers = (each.get("--cluster-signing-cert-file", "") for each in flags)
    return (replacing_ca(),) if any(signer.endswith("/ca-signer.crt") for signer in signers) else ()


def merge(states: Iterable[UnfinishedWork]) -> tuple[UnfinishedWork, ...]:
    """Merge what was seen on several nodes, and sort the states in the order in which they must be resolved."""
    nodes: dict[UnfinishedWork, set[str]] = {}
    for each in states:
        nodes.setdefault(replace(each, nodes=()), set()).update(each.nodes)
    merged = (replace(each, nodes=tuple(sorted(seen_on))) for each, seen_on in nodes.items())
    return tuple(sorted(merged, key=lambda each: list(UnfinishedState).index(each.state)))
