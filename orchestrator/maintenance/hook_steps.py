"""The user's commands before and after each node: `--before-node` and `--after-node`."""

from __future__ import annotations

import shlex
from dataclasses import dataclass
from typing import Any

from orchestrator.cluster.protocols import ClusterWriter
from orchestrator.engine.actions import RunOnce, StepContext
from orchestrator.engine.host import check_result
from orchestrator.engine.plan import Decision, Needed, PlanBuilder, Previous, Step, StepFacts, StepParams

#: The time that a hook's step has in addition to the hook's own timeout.
_EXTRA_S = 60.0


@dataclass(frozen=True, slots=True)
class HookCommand:
    """A user's command that runs before or after each node."""

    argv: tuple[str, ...]
    timeout_s: float
    on_node: bool = False  # run the command on the node, as root, instead of on this machine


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
        """Return the steps between both hooks."""
        return [*self.before_steps(build, node), *steps, *self.after_steps(build, node)]


NO_HOOKS = NodeHooks()


def _steps(build: PlanBuilder, node: str, when: str, hook: HookCommand | None) -> list[Step[Any]]:
    if hook is None:
        return []
    params = RunHook.Params(argv=hook.argv, run_timeout_s=hook.timeout_s, on_node=hook.on_node)
    return [build.step(node, params, hook.timeout_s + _EXTRA_S, f":{when}")]


def hook_command(text: str) -> tuple[str, ...]:
    """Return the command line of a hook. Several lines run in a shell, which exits at the first failure.

    Raise ValueError if a quote is not closed.
    """
    words = shlex.shlex(text.strip(), posix=True, punctuation_chars="\n")
    words.whitespace, words.whitespace_split, words.commenters = " \t\r", True, ""
    return ("sh", "-ec", text) if any(not word.strip("\n") for word in words if word) else tuple(shlex.split(text))


class RunHook(RunOnce):
    """Run the user's command. After a crash in the middle of the command, it runs again."""

    name = "hook.run"
    label = "run hook"

    class Params(StepParams, frozen=True):
        """A command that the user gave."""

        PREPARES = True

        argv: tuple[str, ...]
        run_timeout_s: float
        on_node: bool  # run the command on the node, as root, instead of on this machine

    def decide(self, facts: StepFacts, step: Step[Params], previous: Previous) -> Decision:
        return Needed(" ".join(step.params.argv)[:120])

    def result(self, facts: StepFacts, step: Step[Params]) -> str:
        return "ran"

    def apply(self, writer: ClusterWriter, step: Step[Params], facts: StepFacts, run: StepContext) -> None:
        run.guard()
        variables = [f"ORCHESTRATOR_NODE={step.node}", f"ORCHESTRATOR_RUN={run.run}"]
        on_node = step.params.on_node
        host = writer.host(step.node) if on_node else writer.this_machine()
        argv = ["env", *variables, *step.params.argv]
        done = host.run(argv, timeout_s=step.params.run_timeout_s, sudo=on_node)
        check_result(host, done, remedy="fix the hook, then resume the run")
