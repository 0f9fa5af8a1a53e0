"""Give a worker's kubelet the configuration and the flags that it last ran with before an upgrade."""

from __future__ import annotations

from orchestrator.cluster.commands import run_command
from orchestrator.cluster.facts.layout import HostLayout
from orchestrator.cluster.facts.sections import define
from orchestrator.cluster.protocols import ClusterReader, ClusterWriter
from orchestrator.commands.upgrade.rollback.steps import rollback_directory
from orchestrator.engine.actions import Converge, StepContext
from orchestrator.engine.plan import Decision, Done, History, Needed, Step, StepFacts, StepParams
from orchestrator.shell import invocation, script

COMPARE_FILES = define("changed files", script(__file__, "compare_files.sh"), 30.0)
RESTORE_FILES = script(__file__, "restore_files.sh")
#: The default paths, of which `SaveOriginals` keeps a copy. kubeadm writes to no others.
_KUBELET_FILES = (HostLayout().kubelet_config, *HostLayout().kubelet_env_files)


def changed_kubelet_files(reader: ClusterReader, node: str, copies: str) -> list[str]:
    """Return the kubelet's files that differ from their copies below a directory."""
    return reader.ask(node, COMPARE_FILES, copies, *_KUBELET_FILES).split()


def replaced_files_directory(plan: str) -> str:
    """Return the directory on a host below which a plan keeps the kubelet's files that it replaces."""
    return f"{rollback_directory(plan)}/files"


class RestoreKubeletConfig(Converge):
    """Restore the kubelet's configuration and flags. It reads them at its next start."""

    name = "kubelet.restore_files"
    label = "restore kubelet files"

    class Params(StepParams, frozen=True):
        copies: str  # the directory below which the files have their full paths

    class Facts(StepFacts, frozen=True, kw_only=True):
        changed: list[str] = []

    def probe(self, reader: ClusterReader, step: Step[Params]) -> Facts:
        return self.Facts(changed=changed_kubelet_files(reader, step.node, step.params.copies))

    def decide(self, facts: Facts, step: Step[Params], history: History) -> Decision:
        return Needed(", ".join(facts.changed)) if facts.changed else Done(f"as in {step.params.copies}")

    def apply(self, writer: ClusterWriter, step: Step[Params], facts: Facts, run: StepContext) -> None:
        run.guard()
        replaced = replaced_files_directory(step.params.plan)
        argv = invocation(RESTORE_FILES, copies=step.params.copies, replaced=replaced, files=facts.changed)
        run_command(writer, step.node, argv, timeout_s=60.0, remedy=f"check the disk of {step.node}, then resume")
