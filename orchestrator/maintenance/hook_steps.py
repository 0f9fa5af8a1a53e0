"""The user's commands before and after each node: `--before-node` and `--after-node`."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Any

from orchestrator.cluster.protocols import ClusterWriter
from orchestrator.cluster.user_commands import Variables, exports, local_environment, with_variables
from orchestrator.engine.actions import RunOnce, StepContext
from orchestrator.engine.host import check_result
from orchestrator.engine.plan import Decision, History, Needed, Plan, PlanBuilder, Step, StepFacts, StepParams

#: The time that a hook's step has in addition to the hook's own timeout.
_EXTRA_S = 60.0


@dataclass(frozen=True, slots=True)
class HookCommand:
    """A user's command that runs before or after each node."""

    argv: tuple[str, ...]
    timeout_s: float
    on_node: bool = False  # run the command on the node, as root, instead of on this machine
    variables: Variables = ()  # the playbook variables that the command uses


@dataclass(frozen=True, slots=True)
class NodeHooks:
    """Both hooks of a command."""

    before: HookCommand | None = None
    after: HookCommand | None = None

    def before_steps(self, build: PlanBuilder, node: str) -> list[Step[Any]]:
        """Return the step of `--before-node`, if there is one."""
        return _steps(build, node, "before", self.before)

    def after_steps(self, build: PlanBuilder, node: str) -> list[Step[Any]]:
        """Return the step of `--after-node`, if there is one."""
        return _steps(build, node, "after", self.after)

    def around(self, build: PlanBuilder, node: str, steps: list[Step[Any]]) -> list[Step[Any]]:
        """Return the before hook, `steps`, and the after hook."""
        return [*self.before_steps(build, node), *steps, *self.after_steps(build, node)]


NO_HOOKS = NodeHooks()


def _steps(build: PlanBuilder, node: str, when: str, hook: HookCommand | None) -> list[Step[Any]]:
    if hook is None:
        return []
    params = RunHook.Params(
        argv=hook.argv, run_timeout_s=hook.timeout_s, on_node=hook.on_node, variables=hook.variables
    )
    return [build.step(node, params, hook.timeout_s + _EXTRA_S, f":{when}")]


def hook_names(plan: Plan) -> list[str]:
    """Return the names of a plan's hooks, such as `before-node`. Their commands may contain secrets."""
    on_node = {hook_name(step): step.params.on_node for step in plan.steps_of(RunHook.Params)}
    return [f"{name} (on the node)" if is_remote else name for name, is_remote in on_node.items()]


def hook_name(step: Step[Any]) -> str:
    """Return `before-node` or `after-node`."""
    return f"{_when(step)}-node"


def hooks_overlap(plan: Plan) -> bool:
    """Return whether one node's `--after-node` may revert what `--before-node` did for another that is still down."""
    hooks = list(plan.steps_of(RunHook.Params))
    if not any(_when(step) == "before" for step in hooks):
        return False
    after_hooks = [step for step in hooks if _when(step) == "after"]
    # A hook that does not use the node's name is assumed to affect the whole cluster.
    cluster_wide = {step.id for step in after_hooks if "ORCHESTRATOR_NODE" not in " ".join(step.params.argv)}
    for wave in plan.waves:
        step_ids = {step.id for lane in wave.lanes for step in lane.steps}
        if len(step_ids & cluster_wide) > 1:
            return True
    return False


def _when(step: Step[Any]) -> str:
    """Return `before` or `after`, which `_steps` appends to the step's ID."""
    return step.id.rpartition(":")[2]


class RunHook(RunOnce):
    """Run the user's command. After a crash in the middle of the command, it runs again."""

    name = "hook.run"
    label = "run hook"

    class Params(StepParams, frozen=True):
        """A command that the user gave."""

        # Once a hook has started, the runner does not pause the lane, so that the after hook is not left outstanding.
        PREPARES = True

        argv: tuple[str, ...]
        run_timeout_s: float
        on_node: bool  # run the command on the node, as root, instead of on this machine
        variables: Variables = ()  # the playbook variables that the command uses

    def decide(self, facts: StepFacts, step: Step[Params], history: History) -> Decision:
        return Needed("your command")  # its text may contain a token

    def result(self, facts: StepFacts, step: Step[Params]) -> str:
        return "ran"

    def apply(self, writer: ClusterWriter, step: Step[Params], facts: StepFacts, run: StepContext) -> None:
        run.guard()
        params = step.params
        env_prefix = ["env", f"ORCHESTRATOR_NODE={step.node}", f"ORCHESTRATOR_RUN={run.run_id}"]
        label = f"the {hook_name(step)} hook"
        if params.on_node:
            host = writer.host(step.node)
            # The wrapper reads the variables from stdin, which keeps secrets out of the argument list.
            argv = with_variables(params.argv) if params.variables else params.argv
            stdin = exports(params.variables)
            result = host.run([*env_prefix, *argv], timeout_s=params.run_timeout_s, stdin=stdin, label=label)
        else:
            with local_environment(writer.chosen_context(), dict(params.variables)) as env:
                host = writer.this_machine(env)
                result = host.run([*env_prefix, *params.argv], timeout_s=params.run_timeout_s, sudo=False, label=label)
        check_result(host, result, remedy="fix the hook, then resume the run")
