"""Steps of the run itself: pauses, the user's own commands, and removing files from hosts."""

from __future__ import annotations

import shlex

from orchestrator.cluster.protocols import ClusterReader, ClusterWriter
from orchestrator.engine.host import STATE, check_result
from orchestrator.engine.plan import Decision, Done, Facts, Needed, Params, Previous, Step
from orchestrator.engine.runner import StepContext
from orchestrator.errors import Paused
from orchestrator.maintenance.packages.steps import host_facts

#: Removes the directory of a plan, and its parent if that is then empty.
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

    def decide(self, facts: Facts, step: Step[PauseParams], previous: Previous) -> Decision:
        """Done when an earlier process paused here."""
        if step.id in previous and step.id not in self._paused:
            return Done("resumed")
        return Needed(f"pause here: {step.params.why}")

    def apply(self, writer: ClusterWriter, step: Step[PauseParams], facts: Facts, run: StepContext) -> None:
        self._paused.add(step.id)
        raise Paused(f"run {run.run}: {step.params.why}", remedy="resume the run when you are ready")


class HookParams(Params, frozen=True):
    """A command that the user gave."""

    ACTION = "hook.run"

    argv: tuple[str, ...]
    run_timeout_s: float
    on_node: bool  # run the command on the node, as root, instead of on this machine


def hook_command(text: str) -> tuple[str, ...]:
    """Return the command line of a hook. Several lines run in a shell, which exits at the first failure.

    Raise ValueError if a quote is not closed.
    """
    words = shlex.shlex(text.strip(), posix=True, punctuation_chars="\n")
    words.whitespace, words.whitespace_split, words.commenters = " \t\r", True, ""
    return ("sh", "-ec", text) if any(not word.strip("\n") for word in words if word) else tuple(shlex.split(text))


class RunHook:
    """Run the user's command. After a crash in the middle of the command, it runs again."""

    params = HookParams

    def __init__(self) -> None:
        self._finished: set[str] = set()

    def probe(self, reader: ClusterReader, step: Step[HookParams]) -> Facts:
        """Read nothing: only the command knows what it changes."""
        return {}

    def decide(self, facts: Facts, step: Step[HookParams], previous: Previous) -> Decision:
        """Done when the command succeeded in this process."""
        return Done("ran") if step.id in self._finished else Needed(" ".join(step.params.argv)[:120])

    def apply(self, writer: ClusterWriter, step: Step[HookParams], facts: Facts, run: StepContext) -> None:
        run.guard()
        variables = [f"ORCHESTRATOR_NODE={step.node}", f"ORCHESTRATOR_RUN={run.run}"]
        on_node = step.params.on_node
        host = writer.host(step.node) if on_node else writer.this_machine()
        argv = ["env", *variables, *step.params.argv]
        done = host.run(argv, timeout_s=step.params.run_timeout_s, sudo=on_node)
        check_result(host, done, remedy="fix the hook, then resume the run")
        self._finished.add(step.id)


class TidyParams(Params, frozen=True):
    """The files of `plan`."""

    ACTION = "host.tidy"


class TidyHost:
    """Remove the files that this plan's commands left on a host."""

    params = TidyParams

    def probe(self, reader: ClusterReader, step: Step[TidyParams]) -> Facts:
        return {"left": step.params.plan in host_facts(reader, step.node).job_plans}

    def decide(self, facts: Facts, step: Step[TidyParams], previous: Previous) -> Decision:
        """Done when there are none. Before the run's first step there are none yet."""
        return Needed("temporary files to remove") if facts["left"] or not previous else Done("no temporary files")

    def apply(self, writer: ClusterWriter, step: Step[TidyParams], facts: Facts, run: StepContext) -> None:
        run.guard()
        host = writer.host(step.node)
        argv = ["sh", "-c", CLEAR, "sh", f"{STATE}/{step.params.plan}"]
        check_result(host, host.run(argv, timeout_s=30.0, repeatable=True))
        writer.host(step.node)  # drops cached facts
