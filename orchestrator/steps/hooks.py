"""Steps of the run itself: pauses, the user's own commands, and removing files from hosts."""

from __future__ import annotations

import shlex

from orchestrator.cluster.protocols import ClusterReader, ClusterWriter
from orchestrator.engine.host import STATE, check_result
from orchestrator.engine.plan import Decision, Done, Facts, Needed, Params, Past, Step
from orchestrator.engine.runner import StepContext
from orchestrator.errors import Paused
from orchestrator.steps.packages import host_facts

#: Removes the directory of a plan, and its parent if that is empty then.
CLEAR = 'rm -rf -- "$1" || exit; rmdir -- "${1%/*}" 2> /dev/null || true'


class PauseParams(Params, frozen=True):
    """Why the run stops."""

    ACTION = "run.pause"

    why: str


class PauseRun:
    """Stop the run once. `resume` continues it."""

    params = PauseParams

    def __init__(self) -> None:
        self._paused: set[str] = set()

    def probe(self, reader: ClusterReader, step: Step[PauseParams]) -> Facts:
        return {}

    def decide(self, facts: Facts, step: Step[PauseParams], previous: Past) -> Decision:
        """Done when an earlier process paused here."""
        if step.id in previous and step.id not in self._paused:
            return Done("resumed")
        return Needed(f"stops here: {step.params.why}")

    def apply(self, writer: ClusterWriter, step: Step[PauseParams], facts: Facts, run: StepContext) -> None:
        self._paused.add(step.id)
        raise Paused(f"run {run.run} pauses as requested: {step.params.why}", remedy=f"orchestrator resume {run.run}")


class HookParams(Params, frozen=True):
    """A command of the user."""

    ACTION = "hook.run"

    argv: tuple[str, ...]
    run_timeout_s: float
    on_node: bool  # run the command on the node, as root, instead of on this machine


def hook_command(text: str) -> tuple[str, ...]:
    """Return the command line of a hook. Several lines are for the shell, and end with the first that fails.

    Raise ValueError if a quote is not closed.
    """
    words = shlex.shlex(text.strip(), posix=True, punctuation_chars="\n")
    words.whitespace, words.whitespace_split, words.commenters = " \t\r", True, ""
    return ("sh", "-ec", text) if any(not word.strip("\n") for word in words if word) else tuple(shlex.split(text))


class RunHook:
    """Run a command of the user. After a crash in the middle of the command, it runs again."""

    params = HookParams

    def __init__(self) -> None:
        self._finished: set[str] = set()

    def probe(self, reader: ClusterReader, step: Step[HookParams]) -> Facts:
        """Read nothing: only the command knows what it changes."""
        return {}

    def decide(self, facts: Facts, step: Step[HookParams], previous: Past) -> Decision:
        """Done when the command succeeded in this process."""
        return Done("ran") if step.id in self._finished else Needed(" ".join(step.params.argv)[:120])

    def apply(self, writer: ClusterWriter, step: Step[HookParams], facts: Facts, run: StepContext) -> None:
        run.guard()
        variables = [f"ORCHESTRATOR_NODE={step.node}", f"ORCHESTRATOR_RUN={run.run}"]
        on_node = step.params.on_node
        host = writer.host(step.node) if on_node else writer.this_machine()
        argv = ["env", *variables, *step.params.argv]
        done = host.run(argv, timeout_s=step.params.run_timeout_s, sudo=on_node)
        check_result(host, done, remedy=f"fix the command, then `orchestrator resume {run.run}`")
        self._finished.add(step.id)


class TidyParams(Params, frozen=True):
    """The files of `plan`."""

    ACTION = "host.tidy"


class TidyHost:
    """Remove the files that this plan's commands left on a host."""

    params = TidyParams

    def probe(self, reader: ClusterReader, step: Step[TidyParams]) -> Facts:
        return {"left": step.params.plan in host_facts(reader, step.node).job_plans}

    def decide(self, facts: Facts, step: Step[TidyParams], previous: Past) -> Decision:
        """Done when there are none. Before the run's first step there are none yet."""
        return (
            Needed("results of its commands to remove")
            if facts["left"] or not previous
            else Done("nothing is left there")
        )

    def apply(self, writer: ClusterWriter, step: Step[TidyParams], facts: Facts, run: StepContext) -> None:
        run.guard()
        host = writer.host(step.node)
        argv = ["sh", "-c", CLEAR, "sh", f"{STATE}/{step.params.plan}"]
        check_result(host, host.run(argv, timeout_s=30.0, repeatable=True))
        writer.host(step.node)  # drops cached facts
