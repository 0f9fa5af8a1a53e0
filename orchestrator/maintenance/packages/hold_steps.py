"""When a run is undone, restore the package holds that its interrupted installation lifted."""

from __future__ import annotations

from orchestrator.cluster.facts.sections import define, sections
from orchestrator.cluster.protocols import ClusterReader, ClusterWriter
from orchestrator.engine.host import check_result
from orchestrator.engine.plan import Decision, Done, Facts, Needed, Params, Plan, PlanBuilder, Previous, Step, Wave
from orchestrator.engine.runner import StepContext
from orchestrator.errors import HostError
from orchestrator.shell import script
from orchestrator.text import names

HOLDS = define("holds", script(__file__, "list_holds.sh"), 30.0)
_HOLD_S = 60.0


class HoldParams(Params, frozen=True):
    """Packages that were held before the installation."""

    ACTION = "packages.hold"

    held: tuple[str, ...]


class HoldPackages:
    """Hold packages."""

    params = HoldParams

    def probe(self, reader: ClusterReader, step: Step[HoldParams]) -> Facts:
        """Read the holds. A host that is down must not keep the undo from uncordoning nodes."""
        try:
            return {"held": sections(reader.ask(step.node, HOLDS)).text("held").split(), "away": ""}
        except HostError as err:
            return {"held": [], "away": str(err)}

    def decide(self, facts: Facts, step: Step[HoldParams], previous: Previous) -> Decision:
        lost = sorted(set(step.params.held) - set(facts["held"]))
        return Needed(facts["away"] or f"no longer held: {names(lost, 5)}") if lost else Done("held as before")

    def apply(self, writer: ClusterWriter, step: Step[HoldParams], facts: Facts, run: StepContext) -> None:
        run.guard()
        host = writer.host(step.node)
        done = host.run(["apt-mark", "hold", *step.params.held], timeout_s=_HOLD_S, repeatable=True)
        check_result(host, done, remedy=f"check `dpkg --audit` on {step.node}, then resume the run")


def hold_again(run: str, plan: Plan, previous: Previous) -> tuple[Wave, ...]:
    """Return the wave that restores the holds of nodes whose last step in `run` was an installation."""
    last = {step.node: step.read(Params) for step in plan.steps() if step.id in previous}
    # Only apt lifts holds.
    last = {node: step for node, step in last.items() if previous[step.id].get("source", "apt") == "apt"}
    build = PlanBuilder(of_run=run)
    steps = [
        # A new machine may not be a node yet: then only the plan knows where it is.
        build.step(node, HoldParams(held=tuple(held), address=p.address, provider=p.provider), _HOLD_S)
        for node, p, held in ((node, step.params, previous[step.id].get("held")) for node, step in last.items())
        if held
    ]
    if steps:
        build.wave(*([step] for step in steps))
    return tuple(build.waves)
