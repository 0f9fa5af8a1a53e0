"""The text that `node add` shows above its confirmation."""

from __future__ import annotations

from collections.abc import Sequence

from orchestrator.maintenance.nodes.membership.add import plan as planner
from orchestrator.maintenance.nodes.membership.add.inheritance import (
    Inheritance,
)
from orchestrator.maintenance.nodes.membership.add.manual_edits import ManualEdits, list_edits
from orchestrator.output.text import count, wrap_to_terminal


def describe_addition(machines: Sequence[planner.NewMachine], request: planner.AddRequest) -> str:
    """List the hosts and the nodes that they become, without the cluster's name."""
    lines = [f"add {count(len(machines), 'node')} with Kubernetes {request.version}"]
    for machine in machines:
        role = "worker" if machine.role == planner.WORKER else "control plane node"
        lines.append(f"  {machine.host} joins as {role} {machine.name}")
    if accepted := planner.kubeadm_checks(request.accept):
        lines.append(f"Accepted: {', '.join(accepted)}")
    return "\n".join(lines) + "\n"


def describe_inheritance(inheritance: Inheritance, edits: ManualEdits) -> str:
    """List what a new control plane node copies from an existing one."""
    items_by_label = {
        "Manual edits": list_edits(edits.kept),
        "Static pods": ", ".join(inheritance.pods),
        "Files": ", ".join(inheritance.files),
    }
    lines = []
    for label, items in items_by_label.items():
        if items:
            lines += wrap_to_terminal(f"{label} from {edits.node}: {items}", indent=2)
    return "".join(f"{line}\n" for line in lines)
