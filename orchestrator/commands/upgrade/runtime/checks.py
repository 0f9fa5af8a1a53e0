"""The preflight check of containerd's version. Pure."""

from __future__ import annotations

from collections.abc import Iterator

from orchestrator.commands.upgrade.chores.table import containerd_needed
from orchestrator.commands.upgrade.facts import UpgradeFacts
from orchestrator.kube.versions import minor
from orchestrator.maintenance.preflight import Check, Finding, Severity
from orchestrator.messages import suggest

CONTAINERD_TOO_OLD = Check(
    "ContainerdTooOld", Severity.FORBIDDEN, "the new kubelet needs a newer containerd, and no repository offers one"
)


def containerd(facts: UpgradeFacts) -> Iterator[Finding]:
    """Find nodes that need a newer containerd, and cannot get one that works."""
    target = facts.target
    needed = containerd_needed(target) if target else None
    if target is None or needed is None:
        return
    for node, work in facts.runtimes.items():
        if not work.is_too_old_for(target):
            continue
        yield from work.findings
        if work.new:
            continue
        wanted = f"{minor(needed)} or later"
        text = f"kubelet {minor(target)} needs containerd {wanted}, but the node runs {work.running}"
        command = suggest.orchestrator("node run", node, "--", "./SCRIPT")
        remedy = f"write a script that installs containerd {wanted} and restarts it, and run: {command}"
        if package := facts.hosts[node].containerd_package:
            text += f", and its repositories offer no such version of {package}"
            remedy = f"on {node}, add a repository that has {package} {wanted}, such as backports\nor {remedy}"
        else:
            text += ", which is not from a package"
        yield CONTAINERD_TOO_OLD.finding(node, text, remedy)
