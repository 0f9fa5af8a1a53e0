"""Steps for the updates of a host's operating system: download, installation."""

from __future__ import annotations

import math
from collections.abc import Iterable
from dataclasses import replace
from typing import Any

from orchestrator.cluster.protocols import ClusterReader, ClusterWriter
from orchestrator.engine.host import Completed
from orchestrator.engine.plan import Decision, Done, Facts, Needed, Params, Past, Step
from orchestrator.engine.runner import StepContext
from orchestrator.errors import CommandFailed
from orchestrator.etcd.quorum import wait_for_quorum_without
from orchestrator.shell import script
from orchestrator.steps.packages import job_status, run_installation, run_job
from orchestrator.steps.poll import poll_until_clear
from orchestrator.system import facts
from orchestrator.text import names

FETCH = script(__file__, "fetch_updates.sh")
INSTALL = script(__file__, "install_updates.sh")
#: The same arguments. What is installed is downloaded first.
FETCH_AND_INSTALL = script(__file__, "fetch_and_install.sh")
#: How many packages a message names.
_NAMED = 5
_RUNS = "an installation that began earlier still runs"


def read_updates(reader: ClusterReader, node: str, selection: facts.UpdateSelection) -> facts.HostUpdates:
    """Ask a node's host what it would install. Raise an error if it cannot install that."""
    return facts.parse_updates(node, reader.ask(node, facts.UPDATES, *facts.ask_for(selection)))


class UpdatesParams(Params, frozen=True):
    """Packages with the versions that they get."""

    updates: tuple[str, ...]  # such as `curl=7.88.1-10+deb12u5`


class FetchParams(UpdatesParams, frozen=True):
    """What is downloaded."""

    ACTION = "system.fetch"


class FetchUpdates:
    """Download packages while the node is in service."""

    params = FetchParams

    def probe(self, reader: ClusterReader, step: Step[FetchParams]) -> Facts:
        status = job_status(reader, step)
        return {**_state(reader, step), "fetched": status.succeeded, "trace": status.state}

    def decide(self, facts: Facts, step: Step[FetchParams], previous: Past) -> Decision:
        if not facts["missing"]:
            return Done("installed already")
        return Done("downloaded") if facts["fetched"] else Needed(f"to download: {names(facts['missing'], _NAMED)}")

    def apply(self, writer: ClusterWriter, step: Step[FetchParams], facts: Facts, run: StepContext) -> None:
        if _waited_for_earlier(writer, step, facts, run, "a download that began earlier still runs"):
            facts = self.probe(writer, step)
            if isinstance(self.decide(facts, step, {}), Done):
                return
        run.guard()
        done = run_job(writer, step, ["sh", "-c", FETCH, "sh", *_missing(step, facts)], run)
        _check(step, run, done, f"see that {step.node} reaches its package repositories, and `df -h`")


class InstallUpdatesParams(UpdatesParams, frozen=True):
    """What is installed. It has `control_planes` if it restarts the container runtime, the kubelet or the network."""

    ACTION = "system.install"


class InstallUpdates:
    """Install packages. Holds, and changed configuration files, stay."""

    params = InstallUpdatesParams

    def __init__(self, shell: str = INSTALL) -> None:
        self._shell = shell

    def probe(self, reader: ClusterReader, step: Step[InstallUpdatesParams]) -> Facts:
        return {**_state(reader, step), "trace": job_status(reader, step).state}

    def decide(self, now: Facts, step: Step[InstallUpdatesParams], previous: Past) -> Decision:
        """Done when the packages have these versions or newer ones, and are held and marked as before."""
        if now["trace"] == "running":
            return Needed(_RUNS)
        if now["missing"]:
            return Needed(f"to install: {names(now['missing'], _NAMED)}")
        before = previous.get(step.id, now)
        for mark, problem in (("held", "no longer held"), ("auto", "no longer marked as installed automatically")):
            if lost := sorted(set(before[mark]) - set(now[mark])):
                return Needed(f"{problem}: {names(lost, _NAMED)}")
        if not now["services"] or facts.needs_reboot(update.partition("=")[0] for update in step.params.updates):
            return Done("installed")
        return Done(f"installed; these services use old files until they restart: {names(now['services'], _NAMED)}")

    def apply(self, writer: ClusterWriter, step: Step[InstallUpdatesParams], now: Facts, run: StepContext) -> None:
        """Install what is missing, so that nothing goes back to an older version."""
        before = run.before or now
        if _waited_for_earlier(writer, step, now, run, _RUNS):
            now = self.probe(writer, step)
            if isinstance(self.decide(now, step, {step.id: before}), Done):
                return
        used = facts.needs_reboot(now["missing"])
        marks = (" ".join(words) for words in (before["held"], before["auto"], used))
        argv = ["sh", "-c", self._shell, "sh", *marks, *_missing(step, now)]
        wait_for_quorum_without(writer, step, now, run)
        run.guard()
        done = run_installation(writer, step, argv, now, run)
        remedy = (
            f"see `df -h`, and `apt-get check` or `dnf check`, on {step.node}; then `orchestrator resume {run.run}`"
        )
        _check(step, run, done, remedy)


class UpdateMachineParams(Params, frozen=True, kw_only=True):
    """Which updates a new machine gets. The machine may not exist when the plan is made, so no version is named."""

    ACTION = "system.update"

    packages: tuple[str, ...]  # as in `UpdateSelection`
    exclude: tuple[str, ...] = ()


class UpdateMachine:
    """Install the updates that a machine has, before it becomes a node."""

    params = UpdateMachineParams

    def __init__(self) -> None:
        self._install = InstallUpdates(FETCH_AND_INSTALL)

    def probe(self, reader: ClusterReader, step: Step[UpdateMachineParams]) -> Facts:
        found = read_updates(reader, step.node, facts.UpdateSelection(step.params.packages, step.params.exclude))
        updates = [f"{update.name}={update.new}" for update in found.updates]
        state = self._install.probe(reader, _installation(step, updates)) if updates else {}
        return {**state, "updates": updates, "trace": job_status(reader, step).state}

    def decide(self, facts: Facts, step: Step[UpdateMachineParams], previous: Past) -> Decision:
        if facts["trace"] == "running":
            return Needed(_RUNS)
        return Needed(f"to install: {names(facts['updates'], _NAMED)}") if facts["updates"] else Done("up to date")

    def apply(self, writer: ClusterWriter, step: Step[UpdateMachineParams], facts: Facts, run: StepContext) -> None:
        if _waited_for_earlier(writer, step, facts, run, _RUNS):
            facts = self.probe(writer, step)
        if facts["updates"]:
            install = _installation(step, facts["updates"])
            self._install.apply(writer, install, self._install.probe(writer, install), run)


def _installation(step: Step[Any], updates: Iterable[str]) -> Step[InstallUpdatesParams]:
    return replace(step, params=InstallUpdatesParams(plan=step.params.plan, updates=tuple(updates)))


def _state(reader: ClusterReader, step: Step[Any]) -> Facts:
    return facts.parse_installed_updates(
        reader.ask(step.node, facts.INSTALLED, *step.params.updates), step.params.updates
    )


def _waited_for_earlier(writer: ClusterWriter, step: Step[Any], facts: Facts, run: StepContext, why: str) -> bool:
    """Wait for the step's command if it outlived its run. Return whether it did.

    The command cannot be continued: it has all packages that were missing when it began, and now there may be fewer.
    """
    if facts["trace"] != "running":
        return False
    poll_until_clear(
        run, lambda: why if job_status(writer, step).state == "running" else "", step.timeout_s or math.inf
    )
    return True


def _missing(step: Step[Any], facts: Facts) -> list[str]:
    return [update for update in step.params.updates if update.partition("=")[0] in facts["missing"]]


def _check(step: Step[Any], run: StepContext, done: Completed, remedy: str) -> None:
    """Raise an error if the command failed, or if a repository has replaced a version since the run was planned."""
    output = (done.stdout + b"\n" + done.stderr).decode(errors="replace")
    if gone := facts.no_longer_offered(output):
        raise CommandFailed(
            f"{step.node}: the repository no longer offers {names(gone, _NAMED)}",
            remedy=f"`orchestrator release {run.run}`, then start a new run with the versions that are offered now",
        )
    if done.rc:
        raise CommandFailed(f"{step.node}: {facts.explain(output)}", remedy=remedy, rc=done.rc)
