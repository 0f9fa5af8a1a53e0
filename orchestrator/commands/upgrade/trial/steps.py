"""The step that starts or ends a trial in kubeadm's ClusterConfiguration."""

from __future__ import annotations

from orchestrator.cluster.facts.emulation import configured_trial, with_emulation
from orchestrator.cluster.protocols import ClusterReader, ClusterWriter
from orchestrator.engine.plan import Decision, Done, Facts, Needed, Params, Previous, Step
from orchestrator.engine.runner import StepContext
from orchestrator.kube.versions import minor
from orchestrator.maintenance.components.kubeadm_config import write_cluster_configuration


class EmulationParams(Params, frozen=True):
    """The minor version that the control plane emulates."""

    ACTION = "kubeadm.emulate"

    minor: str  # such as `1.36`; "" for none
    since: float | None = None  # when the trial started


class SetEmulation:
    """Set or remove `--emulated-version` for all components. The next `kubeadm upgrade` writes it into manifests."""

    params = EmulationParams

    def probe(self, reader: ClusterReader, step: Step[EmulationParams]) -> Facts:
        trial = configured_trial(reader.kubeadm_configuration())
        return {"emulated": minor(trial.emulated) if trial else ""}

    def decide(self, facts: Facts, step: Step[EmulationParams], previous: Previous) -> Decision:
        wanted = step.params.minor
        if facts["emulated"] == wanted:
            return Done(f"{wanted} is emulated" if wanted else "no version is emulated")
        return Needed(f"emulate {wanted}" if wanted else f"stop emulating {facts['emulated']} (irreversible)")

    def apply(self, writer: ClusterWriter, step: Step[EmulationParams], facts: Facts, run: StepContext) -> None:
        run.guard()
        changed = with_emulation(writer.kubeadm_configuration(), step.params.minor, step.params.since)
        write_cluster_configuration(writer, step.node, changed)
