"""The steps that start or end a trial: in kubeadm's ClusterConfiguration, and in the record of its options.

In a trial, the control plane runs the next minor version but emulates the current one, so it can still be rolled back.
Its command-line options are saved in a file on each control plane node, for the command that later ends it.
"""

from __future__ import annotations

from orchestrator.cluster.commands import drop_cached_facts, run_command
from orchestrator.cluster.facts.emulation import configured_trial, with_emulation
from orchestrator.cluster.protocols import ClusterReader, ClusterWriter
from orchestrator.commands.upgrade.timeouts import FILE_S
from orchestrator.commands.upgrade.trial.record import PATH
from orchestrator.engine.actions import Converge, StepContext
from orchestrator.engine.plan import Decision, Done, History, Needed, PlanBuilder, Step, StepFacts, StepParams
from orchestrator.kube.versions import minor
from orchestrator.maintenance.kubeadm.components.kubeadm_config import write_cluster_configuration
from orchestrator.maintenance.kubeadm.edits.queries import read_file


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

    def decide(self, facts: Facts, step: Step[Params], history: History) -> Decision:
        wanted = step.params.minor
        if facts.emulated == wanted:
            return Done(f"{wanted} is emulated" if wanted else "no version is emulated")
        return Needed(f"emulate {wanted}" if wanted else f"stop emulating {facts.emulated} (irreversible)")

    def apply(self, writer: ClusterWriter, step: Step[Params], facts: Facts, run: StepContext) -> None:
        run.guard()
        changed = with_emulation(writer.kubeadm_configuration(), step.params.minor, step.params.since)
        write_cluster_configuration(writer, step.node, changed)


class StoreTrialOptions(Converge):
    """Write or delete the file with the options of a trial."""

    name = "trial.options"
    label = "update the trial's options"

    class Params(StepParams, frozen=True):
        """What the file has to contain."""

        text: str  # "" for no file

    class Facts(StepFacts, frozen=True, kw_only=True):
        text: str = ""

    def probe(self, reader: ClusterReader, step: Step[Params]) -> Facts:
        return self.Facts(text=read_file(reader, step.node, PATH))

    def decide(self, facts: Facts, step: Step[Params], history: History) -> Decision:
        if step.params.text:
            return Done(f"they are in {PATH}") if facts.text == step.params.text else Needed(f"save them in {PATH}")
        return Needed(f"delete {PATH}") if facts.text else Done("none are saved")

    def apply(self, writer: ClusterWriter, step: Step[Params], facts: Facts, run: StepContext) -> None:
        run.guard()
        if step.params.text:
            writer.host(step.node).write(PATH, step.params.text.encode(), mode=0o600, owner="", timeout_s=30.0)
            drop_cached_facts(writer, step.node)
        else:
            run_command(writer, step.node, ["rm", "-f", "--", PATH], timeout_s=30.0)


def store_options(build: PlanBuilder, node: str, text: str) -> Step[StoreTrialOptions.Params]:
    """Return the step that stores a trial's options on a node. An empty text deletes them."""
    return build.step(node, StoreTrialOptions.Params(text=text), FILE_S)
