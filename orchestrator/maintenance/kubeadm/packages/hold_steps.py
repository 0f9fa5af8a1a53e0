"""When a run is undone, restore the package holds that its interrupted installation lifted.

apt removes the hold (`apt-mark hold`) of a package that it installs. The install script restores the holds when it
exits, but cannot if it is killed.
"""

from __future__ import annotations

from typing import Any

import msgspec

from orchestrator.cluster.commands import run_command
from orchestrator.cluster.facts.sections import define, sections
from orchestrator.cluster.protocols import ClusterReader, ClusterWriter
from orchestrator.engine.actions import Converge, StepContext
from orchestrator.engine.plan import (
    Decision,
    Done,
    History,
    Needed,
    Plan,
    PlanBuilder,
    Step,
    StepFacts,
    StepParams,
    Wave,
    read_facts,
)
from orchestrator.errors import HostError
from orchestrator.messages.text import names
from orchestrator.shell import script

HOLDS = define("holds", script(__file__, "list_holds.sh"), 30.0)
_TIMEOUT_S = 60.0


class HoldPackages(Converge):
    """Hold packages."""

    name = "packages.hold"
    label = "hold packages"

    class Params(StepParams, frozen=True):
        """Packages that were held before the installation."""

        held: tuple[str, ...]

    class Facts(StepFacts, frozen=True, kw_only=True):
        held: list[str] = []
        why_unreachable: str = msgspec.field(name="away", default="")

    def probe(self, reader: ClusterReader, step: Step[Params]) -> Facts:
        try:
            return self.Facts(held=sections(reader.ask(step.node, HOLDS)).text("held").split())
        except HostError as err:
            # An error here would fail the undo's preview, before any node is uncordoned. Let `apply` fail instead.
            return self.Facts(why_unreachable=str(err))

    def decide(self, facts: Facts, step: Step[Params], history: History) -> Decision:
        lost = sorted(set(step.params.held) - set(facts.held))
        if not lost:
            return Done("held as before")
        return Needed(facts.why_unreachable or f"no longer held: {names(lost, 5)}")

    def apply(self, writer: ClusterWriter, step: Step[Params], facts: Facts, run: StepContext) -> None:
        run.guard()
        remedy = f"check `dpkg --audit` on {step.node}, then resume the run"
        run_command(writer, step.node, ["apt-mark", "hold", *step.params.held], timeout_s=_TIMEOUT_S, remedy=remedy)


class _Holds(StepFacts, frozen=True, kw_only=True):
    """The part of an installation step's recorded facts that concerns holds."""

    held: list[str] = []
    source: str = "apt"


def hold_again(run: str, plan: Plan, history: History) -> tuple[Wave, ...]:
    """Return the wave that restores the holds of nodes whose last step in `run` was an installation."""
    build = PlanBuilder(undone_run=run)
    lanes = []
    for node, step in _last_started_step_by_node(plan, history).items():
        before = read_facts(history[step.id], _Holds)  # other kinds of steps record no holds
        if before.held and before.source == "apt":  # only apt lifts holds
            # A new machine may not be a node yet: then only the plan knows where it is.
            location = step.with_typed_params(StepParams).params
            params = HoldPackages.Params(held=tuple(before.held), address=location.address, provider=location.provider)
            lanes.append([build.step(node, params, _TIMEOUT_S)])
    if lanes:
        build.wave(*lanes)
    return tuple(build.waves)


def _last_started_step_by_node(plan: Plan, history: History) -> dict[str, Step[Any]]:
    return {step.node: step for step in plan.steps() if step.id in history}  # later steps overwrite earlier ones
