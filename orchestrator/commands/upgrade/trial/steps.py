"""The step that starts or ends a trial in kubeadm's ClusterConfiguration."""

from __future__ import annotations

from orchestrator.cluster.facts.emulation import configured_trial, with_emulation
from orchestrator.cluster.protocols import ClusterReader, ClusterWriter
from orchestrator.engine.actions import Converge, StepContext
from orchestrator.engine.plan import Decision, Done, Needed, Previous, Step, StepFacts, StepParams
from orchestrator.kube.versions import minor
from orchestrator.maintenance.components.kubeadm_config import write_cluster_configuration


class SetEmulation(Converge):
    """Set or remove `--emulated-version` for all components. The next `kubeadm upgrade` writes it into manifests."""

    name = "kubeadm.emulate"
    label = "set emulated version"

    class Params(StepParams, frozen=True):
        """The minor version that the control plane emulates."""

        minor: str  # such as `1.36`; "" for none
        since: float | None = None  # when the trial started

    class Facts(StepFacts, frozen=True, kw_only=True):
        emulated: str  # the minor version in kubeadm's configuration, or ""

    def probe(self, reader: ClusterReader, step: Step[Params]) -> Facts:
        trial = configured_trial(reader.kubeadm_configuration())
        return self.Facts(emulated=minor(trial.emulated) if trial else "")

    def decide(self, facts: Facts, step: Step[Params], previous: Previous) -> Decision:
        wanted = step.params.minor
        if facts.emulated == wanted:
            return Done(f"{wanted} is emulated" if wanted else "no version is emulated")
        return Needed(f"emulate {wanted}" if wanted else f"stop emulating {facts.emulated} (irreversible)")

    def apply(self, writer: ClusterWriter, step: Step[Params], facts: Facts, run: StepContext) -> None:
        run.guard()
        changed = with_emulation(writer.kubeadm_configuration(), step.params.minor, step.params.since)
        write_cluster_configuration(writer, step.node, changed)
