"""Steps that correct what an old node would trip over in its upgrade."""

from __future__ import annotations

from orchestrator.cluster.facts.sections import define
from orchestrator.cluster.protocols import ClusterReader, ClusterWriter
from orchestrator.commands.upgrade.chores.facts import (
    KUBELET_ENV,
    SOCKET_ANNOTATION,
    annotated_socket,
    flag_names,
    without_flags,
)
from orchestrator.commands.upgrade.chores.table import ChoreParams
from orchestrator.engine.actions import Converge, StepContext
from orchestrator.engine.plan import Decision, Done, History, Needed, Step, StepFacts

#: Prints a file's mode on the first line, and then its text.
READ_WITH_MODE = define("file with mode", 'stat -L -c %a -- "$1" && cat -- "$1"', 30.0)
NODES = "/api/v1/nodes"


class RemoveKubeletFlags(Converge):
    """Remove flags from kubeadm-flags.env. The running kubelet keeps them; `SaveOriginals` has a copy of the file."""

    name = "kubelet.remove_flags"
    label = "remove dead kubelet flags"

    class Params(ChoreParams, frozen=True):
        flags: tuple[str, ...]

    class Facts(StepFacts, frozen=True, kw_only=True):
        present: list[str] = []

    def probe(self, reader: ClusterReader, step: Step[Params]) -> Facts:
        in_file = flag_names(reader.ask(step.node, READ_WITH_MODE, KUBELET_ENV))
        return self.Facts(present=[flag for flag in step.params.flags if flag in in_file])

    def decide(self, facts: Facts, step: Step[Params], history: History) -> Decision:
        if facts.present:
            return Needed(f"remove {', '.join(facts.present)} from {KUBELET_ENV}")
        return Done(f"{KUBELET_ENV} has no {', '.join(step.params.flags)}")

    def apply(self, writer: ClusterWriter, step: Step[Params], facts: Facts, run: StepContext) -> None:
        mode, _, text = writer.ask(step.node, READ_WITH_MODE, KUBELET_ENV).partition("\n")
        contents = without_flags(text, step.params.flags).encode()
        run.guard()
        writer.host(step.node).write(KUBELET_ENV, contents, mode=int(mode, 8), owner="", timeout_s=60.0)


class CorrectCriSocket(Converge):
    """Tell kubeadm which container runtime the node uses."""

    name = "node.cri_socket"
    label = "correct the CRI socket"

    class Params(ChoreParams, frozen=True):
        socket: str

    class Facts(StepFacts, frozen=True, kw_only=True):
        annotated: str = ""

    def probe(self, reader: ClusterReader, step: Step[Params]) -> Facts:
        return self.Facts(annotated=next(map(annotated_socket, reader.manifests(NODES, name=step.node)), ""))

    def decide(self, facts: Facts, step: Step[Params], history: History) -> Decision:
        if facts.annotated in ("", step.params.socket):  # a later kubeadm has removed the annotation
            return Done(f"kubeadm uses {step.params.socket}")
        return Needed(f"{facts.annotated} to {step.params.socket}")

    def apply(self, writer: ClusterWriter, step: Step[Params], facts: Facts, run: StepContext) -> None:
        run.guard()
        annotations = {SOCKET_ANNOTATION: step.params.socket}
        writer.objects().merge(f"{NODES}/{step.node}", {"metadata": {"annotations": annotations}})
