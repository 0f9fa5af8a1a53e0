"""The steps that download and install operating system updates."""

from __future__ import annotations

import math
from collections.abc import Iterable
from dataclasses import replace
from typing import Any

from orchestrator.cluster.protocols import ClusterReader, ClusterWriter
from orchestrator.engine.host import Completed
from orchestrator.engine.plan import Decision, Done, Facts, Needed, Params, Previous, Step
from orchestrator.engine.runner import StepContext
from orchestrator.errors import CommandFailed
from orchestrator.maintenance.etcd.quorum import wait_for_quorum_without
from orchestrator.maintenance.packages.steps import job_status, run_installation, run_job
from orchestrator.maintenance.poll import poll_until_clear
from orchestrator.maintenance.system.facts import (
    INSTALLED,
    UPDATES,
    HostUpdates,
    UpdateSelection,
    ask_for,
    explain,
    needs_reboot,
    no_longer_offered,
    parse_installed_updates,
    parse_updates,
)
from orchestrator.shell import script
from orchestrator.text import names

FETCH = script(__file__, "fetch_updates.sh")
INSTALL = script(__file__, "install_updates.sh")
#: Like `INSTALL`, but downloads the packages first.
FETCH_AND_INSTALL = script(__file__, "fetch_and_install.sh")
#: How many packages a message lists.
_NAMED = 5
STILL_INSTALLING = "an earlier installation is still running"


def read_updates(reader: ClusterReader, node: str, selection: UpdateSelection) -> HostUpdates:
    """Ask a node's host what it would install. Raise an error if it cannot install that."""
    return parse_updates(node, reader.ask(node, UPDATES, *ask_for(selection)))


class UpdatesParams(Params, frozen=True):
    """Packages and their target versions."""

    updates: tuple[str, ...]  # such as `curl=7.88.1-10+deb12u5`


class FetchParams(UpdatesParams, frozen=True):
    """The packages to download."""

    ACTION = "system.fetch"


class FetchUpdates:
    """Download packages while the node is in service."""

    params = FetchParams

    def probe(self, reader: ClusterReader, step: Step[FetchParams]) -> Facts:
        status = job_status(reader, step)
        return {**_state(reader, step), "fetched": status.succeeded, "trace": status.state}

    def decide(self, facts: Facts, step: Step[FetchParams], previous: Previous) -> Decision:
        if not facts["missing"]:
            return Done("already installed")
        return Done("downloaded") if facts["fetched"] else Needed(f"to download: {names(facts['missing'], _NAMED)}")

    def apply(self, writer: ClusterWriter, step: Step[FetchParams], facts: Facts, run: StepContext) -> None:
        if _waited_for_earlier(writer, step, facts, run, "an earlier download is still running"):
            facts = self.probe(writer, step)
            if isinstance(self.decide(facts, step, {}), Done):
                return
        run.guard()
        done = run_job(writer, step, ["sh", "-c", FETCH, "sh", *_missing(step, facts)], run)
        _check(step, done, f"check that {step.node} can reach its package repositories and has free disk space")


class InstallUpdatesParams(UpdatesParams, frozen=True):
    """The packages to install. `control_planes` is set if they restart the runtime, the kubelet or the network."""

    ACTION = "system.install"


class InstallUpdates:
    """Install packages, keeping holds and modified configuration files."""

    params = InstallUpdatesParams

    def __init__(self, shell: str = INSTALL) -> None:
        self._shell = shell

    def probe(self, reader: ClusterReader, step: Step[InstallUpdatesParams]) -> Facts:
        return {**_state(reader, step), "trace": job_status(reader, step).state}

    def decide(self, facts: Facts, step: Step[InstallUpdatesParams], previous: Previous) -> Decision:
        """Done when the packages have these versions or newer ones, and are held and marked as before."""
        if facts["trace"] == "running":
            return Needed(STILL_INSTALLING)
        if facts["missing"]:
            return Needed(f"to install: {names(facts['missing'], _NAMED)}")
        before = previous.get(step.id, facts)
        for mark, problem in (("held", "no longer held"), ("auto", "no longer marked as automatically installed")):
            if lost := sorted(set(before[mark]) - set(facts[mark])):
                return Needed(f"{problem}: {names(lost, _NAMED)}")
        if not facts["services"] or needs_reboot(update.partition("=")[0] for update in step.params.updates):
            return Done("installed")
        return Done(f"installed; these services use old files until they restart: {names(facts['services'], _NAMED)}")

    def apply(self, writer: ClusterWriter, step: Step[InstallUpdatesParams], facts: Facts, run: StepContext) -> None:
        """Install only what is missing, so that no package is downgraded."""
        before = run.before or facts
        if _waited_for_earlier(writer, step, facts, run, STILL_INSTALLING):
            facts = self.probe(writer, step)
            if isinstance(self.decide(facts, step, {step.id: before}), Done):
                return
        in_use = needs_reboot(facts["missing"])
        marks = (" ".join(words) for words in (before["held"], before["auto"], in_use))
        argv = ["sh", "-c", self._shell, "sh", *marks, *_missing(step, facts)]
        wait_for_quorum_without(writer, step, facts, run)
        run.guard()
        done = run_installation(writer, step, argv, facts, run)
        _check(step, done, f"check `df -h` and `apt-get check` or `dnf check` on {step.node}, then resume")


class UpdateMachineParams(Params, frozen=True, kw_only=True):
    """Which updates a new machine gets. There are no versions, because it may not exist at planning time."""

    ACTION = "system.update"

    packages: tuple[str, ...]  # as in `UpdateSelection`
    exclude: tuple[str, ...] = ()


class UpdateMachine:
    """Install a machine's pending updates before it joins the cluster."""

    params = UpdateMachineParams

    def __init__(self) -> None:
        self._install = InstallUpdates(FETCH_AND_INSTALL)

    def probe(self, reader: ClusterReader, step: Step[UpdateMachineParams]) -> Facts:
        found = read_updates(reader, step.node, UpdateSelection(step.params.packages, step.params.exclude))
        updates = [f"{update.name}={update.new}" for update in found.updates]
        state = self._install.probe(reader, _installation(step, updates)) if updates else {}
        return {**state, "updates": updates, "trace": job_status(reader, step).state}

    def decide(self, facts: Facts, step: Step[UpdateMachineParams], previous: Previous) -> Decision:
        if facts["trace"] == "running":
            return Needed(STILL_INSTALLING)
        return Needed(f"to install: {names(facts['updates'], _NAMED)}") if facts["updates"] else Done("up to date")

    def apply(self, writer: ClusterWriter, step: Step[UpdateMachineParams], facts: Facts, run: StepContext) -> None:
        if _waited_for_earlier(writer, step, facts, run, STILL_INSTALLING):
            facts = self.probe(writer, step)
        if facts["updates"]:
            install = _installation(step, facts["updates"])
            self._install.apply(writer, install, self._install.probe(writer, install), run)


def _installation(step: Step[Any], updates: Iterable[str]) -> Step[InstallUpdatesParams]:
    return replace(step, params=InstallUpdatesParams(plan=step.params.plan, updates=tuple(updates)))


def _state(reader: ClusterReader, step: Step[Any]) -> Facts:
    return parse_installed_updates(reader.ask(step.node, INSTALLED, *step.params.updates), step.params.updates)


def _waited_for_earlier(writer: ClusterWriter, step: Step[Any], facts: Facts, run: StepContext, why: str) -> bool:
    """Wait for the step's command if it outlived its run. Return whether it did.

    The command cannot be reattached: its arguments are the packages that were missing then, and fewer may be now.
    """
    if facts["trace"] != "running":
        return False
    poll_until_clear(
        run, lambda: why if job_status(writer, step).state == "running" else "", step.timeout_s or math.inf
    )
    return True


def _missing(step: Step[Any], facts: Facts) -> list[str]:
    return [update for update in step.params.updates if update.partition("=")[0] in facts["missing"]]


def _check(step: Step[Any], done: Completed, remedy: str) -> None:
    """Raise an error if the command failed, or if a repository has replaced a version since the run was planned."""
    output = (done.stdout + b"\n" + done.stderr).decode(errors="replace")
    if gone := no_longer_offered(output):
        raise CommandFailed(
            f"{step.node}: the repository no longer offers {names(gone, _NAMED)}",
            remedy="undo this run, then start a new one to get the current versions",
        )
    if done.rc:
        raise CommandFailed(f"{step.node}: {explain(output)}", remedy=remedy, rc=done.rc)
