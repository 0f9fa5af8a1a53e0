"""Give kube-proxy the version of the control plane again. Source: "Version Skew Policy": it must not be newer."""

from __future__ import annotations

import json
from typing import Any

from orchestrator.cluster.commands import run_command
from orchestrator.cluster.protocols import ClusterReader, ClusterWriter
from orchestrator.engine.actions import Converge, StepContext
from orchestrator.engine.plan import Decision, Done, History, Needed, Step, StepFacts, StepParams
from orchestrator.errors import FactUnreadable
from orchestrator.maintenance.kubeadm.edits.put_back_steps import WRITE_OBJECTS
from orchestrator.maintenance.kubeadm.edits.queries import read_all_objects
from orchestrator.maintenance.kubeadm.edits.settings import KUBE_PROXY, Document
from orchestrator.shell import invocation


class RollBackProxy(Converge):
    """Change the tag of kube-proxy's image, if it is the one that the upgrade has set."""

    name = "kubeadm.rollback_proxy"
    label = "roll back kube-proxy"

    class Params(StepParams, frozen=True):
        upgraded_to: str
        version: str

    class Facts(StepFacts, frozen=True, kw_only=True):
        is_upgraded: bool = False
        problem: str = ""  # why that is unknown

    def probe(self, reader: ClusterReader, step: Step[Params]) -> Facts:
        try:
            return self.Facts(is_upgraded=has_proxy_of(reader, step.node, step.params.upgraded_to))
        except FactUnreadable as err:  # the node's API server may be down until an earlier step
            return self.Facts(problem=str(err))

    def decide(self, facts: Facts, step: Step[Params], history: History) -> Decision:
        if facts.problem or facts.is_upgraded:
            return Needed(facts.problem or f"kube-proxy to {step.params.version}", again=bool(facts.problem))
        return Done(f"no kube-proxy has {step.params.upgraded_to}")

    def apply(self, writer: ClusterWriter, step: Step[Params], facts: Facts, run: StepContext) -> None:
        daemon_set = read_all_objects(writer, step.node)[KUBE_PROXY]
        containers = _containers_with_tag(daemon_set, step.params.upgraded_to)
        if not containers:
            return
        for container in containers:
            container["image"] = container["image"].removesuffix(step.params.upgraded_to) + step.params.version
        daemon_set["metadata"]["resourceVersion"] = ""  # its controller keeps updating the status
        run.guard()
        argv = invocation(WRITE_OBJECTS, verb="replace")
        stdin = json.dumps(daemon_set).encode()
        run_command(writer, step.node, argv, timeout_s=60.0, stdin=stdin, remedy="fix the cause, then resume")


def has_proxy_of(reader: ClusterReader, node: str, version: str) -> bool:
    """Return whether kube-proxy's DaemonSet has this version, as a control plane node reads it."""
    return bool(_containers_with_tag(read_all_objects(reader, node)[KUBE_PROXY], version))


def _containers_with_tag(daemon_set: Document, tag: str) -> list[dict[str, Any]]:
    containers = daemon_set["spec"]["template"]["spec"]["containers"] if daemon_set else ()
    return [each for each in containers if each["image"].endswith(f":{tag}")]
