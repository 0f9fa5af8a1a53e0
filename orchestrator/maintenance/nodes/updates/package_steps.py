"""The steps that download and install operating system updates.

apt and dnf run as a job: a command on the host that continues if the run is interrupted.
"""

from __future__ import annotations

import math
from collections.abc import Iterable
from dataclasses import replace
from typing import Any

import msgspec

from orchestrator.cluster.protocols import ClusterReader, ClusterWriter
from orchestrator.engine.actions import Converge, StepContext, Tools
from orchestrator.engine.host import Completed
from orchestrator.engine.plan import Decision, Done, History, Needed, Step, StepParams, recorded
from orchestrator.errors import CommandFailed, Refused
from orchestrator.maintenance.etcd.quorum import wait_until_member_may_restart
from orchestrator.maintenance.kubeadm.packages.steps import job_status, run_installation, run_job
from orchestrator.maintenance.nodes.updates.facts import (
    INSTALLED,
    UPDATES,
    HostUpdates,
    UpdateFacts,
    UpdateSelection,
    no_longer_offered,
    parse_installed_updates,
    parse_updates,
    query_arguments,
    summarize_failure,
    those_requiring_reboot,
)
from orchestrator.maintenance.poll import poll_until_resolved
from orchestrator.messages.text import names
from orchestrator.shell import invocation, script

FETCH = script(__file__, "fetch_updates.sh")
INSTALL = script(__file__, "install_updates.sh")
#: Like `INSTALL`, but downloads the packages first.
FETCH_AND_INSTALL = script(__file__, "fetch_and_install.sh")
#: How many packages a message lists.
_MAX_NAMES = 5
STILL_INSTALLING = "an earlier installation is still running"


def read_updates(reader: ClusterReader, node: str, selection: UpdateSelection) -> HostUpdates:
    """Ask a node's host what it would install. Raise an error if it cannot install that."""
    host = parse_updates(node, reader.ask(node, UPDATES, *query_arguments(selection)))
    if host.findings:
        problem = host.findings[0]
        raise Refused(f"{node}: {problem.text}", remedy=problem.remedy, with_flags=problem.override_flags)
    return host


class UpdatesParams(StepParams, frozen=True):
    """Packages and their target versions."""

    updates: tuple[str, ...]  # such as `curl=7.88.1-10+deb12u5`


class FetchUpdates(Converge):
    """Download packages while the node is in service."""

    name = "system.fetch"
    label = "download updates"

    class Params(UpdatesParams, frozen=True):
        """The packages to download."""

    def probe(self, reader: ClusterReader, step: Step[Params]) -> UpdateFacts:
        return _read_facts(reader, step)

    def decide(self, facts: UpdateFacts, step: Step[Params], history: History) -> Decision:
        if not facts.missing:
            return Done("already installed")
        return Done("downloaded") if facts.job_succeeded else Needed(f"to download: {names(facts.missing, _MAX_NAMES)}")

    def apply(self, writer: ClusterWriter, step: Step[Params], facts: UpdateFacts, run: StepContext) -> None:
        if facts.job_state == "running":
            _wait_for_earlier_job(writer, step, run, "an earlier download is still running")
            facts = self.probe(writer, step)
            if isinstance(self.decide(facts, step, History()), Done):
                return
        run.guard()
        done = run_job(writer, step, invocation(FETCH, updates=_missing_updates(step, facts)), run)
        _raise_if_failed(
            step, done, f"check that {step.node} can reach its package repositories and has free disk space"
        )


class InstallUpdates(Converge):
    """Install packages, keeping holds and modified configuration files."""

    name = "system.install"
    label = "install updates"

    class Params(UpdatesParams, frozen=True):
        """The packages to install. Set `control_planes` for disruptive ones: the step then waits for etcd quorum."""

    def __init__(
        self,
        tools: Tools | None = None,
        install_script: str = INSTALL,
        remedy: str = "check `df -h` and `apt-get check` or `dnf check`",
    ) -> None:
        super().__init__(tools)
        self._remedy = remedy
        self._install_script = install_script

    def probe(self, reader: ClusterReader, step: Step[Params]) -> UpdateFacts:
        return _read_facts(reader, step)

    def decide(self, facts: UpdateFacts, step: Step[Params], history: History) -> Decision:
        before = recorded(history, step.id, UpdateFacts) or facts
        return self._decide(facts, before, step)

    def _decide(self, facts: UpdateFacts, before: UpdateFacts, step: Step[Params]) -> Decision:
        """Done when the packages have these versions or newer ones, and are held and marked as before."""
        if facts.job_state == "running":
            return Needed(STILL_INSTALLING)
        if facts.missing:
            return Needed(f"to install: {names(facts.missing, _MAX_NAMES)}")
        if lost := sorted(set(before.held) - set(facts.held)):
            return Needed(f"no longer held: {names(lost, _MAX_NAMES)}")
        if lost := sorted(set(before.auto) - set(facts.auto)):
            return Needed(f"no longer marked as automatically installed: {names(lost, _MAX_NAMES)}")
        packages = (update.partition("=")[0] for update in step.params.updates)
        outdated_services = facts.outdated_services
        reboot_restarts_services = bool(those_requiring_reboot(packages))
        if not outdated_services or reboot_restarts_services:
            return Done("installed")
        listed = names(outdated_services, _MAX_NAMES)
        warning = f"these services use old files until they restart or the host reboots: {listed}"
        return Done(f"installed; {warning}", warning=warning)

    def apply(self, writer: ClusterWriter, step: Step[Params], facts: UpdateFacts, run: StepContext) -> None:
        """Install only what is missing, so that no package is downgraded."""
        # Holds and marks are restored as they were before the first attempt, which may have lost some.
        before = run.first_facts(facts)
        if facts.job_state == "running":
            _wait_for_earlier_job(writer, step, run, STILL_INSTALLING)
            facts = self.probe(writer, step)
            if isinstance(self._decide(facts, before, step), Done):
                return
        packages_requiring_reboot = those_requiring_reboot(facts.missing)
        argv = invocation(
            self._install_script,
            held=" ".join(before.held),
            auto=" ".join(before.auto),
            reboot_packages=" ".join(packages_requiring_reboot),  # the script lists them in /run/reboot-required.pkgs
            updates=_missing_updates(step, facts),
        )
        wait_until_member_may_restart(writer, step, facts.job_state, run)
        run.guard()
        done = run_installation(writer, step, argv, facts.job_state, run)
        _raise_if_failed(step, done, f"{self._remedy} on {step.node}, then resume")


class UpdateMachine(Converge):
    """Install a machine's pending updates before it joins the cluster.

    This step only finds out which updates are pending. It delegates their installation to `InstallUpdates`.
    """

    name = "system.update"
    label = "update the new machine"

    class Params(StepParams, frozen=True, kw_only=True):
        """Which updates a new machine gets. There are no versions, because it may not exist at planning time."""

        packages: tuple[str, ...]  # as in `UpdateSelection`
        exclude: tuple[str, ...] = ()

    class Facts(UpdateFacts, frozen=True, kw_only=True):
        updates: list[str] = []  # `NAME=VERSION` of what is left to install

    def __init__(self, tools: Tools | None = None) -> None:
        super().__init__(tools)
        self._installer = InstallUpdates(tools, FETCH_AND_INSTALL)

    def probe(self, reader: ClusterReader, step: Step[Params]) -> Facts:
        pending = read_updates(reader, step.node, UpdateSelection(step.params.packages, step.params.exclude))
        updates = [f"{update.name}={update.new}" for update in pending.updates]
        if not updates:
            return self.Facts(job_state=job_status(reader, step).state)
        installed = _read_facts(reader, _as_install_step(step, updates))
        return self.Facts(**msgspec.structs.asdict(installed), updates=updates)

    def decide(self, facts: Facts, step: Step[Params], history: History) -> Decision:
        if facts.job_state == "running":
            return Needed(STILL_INSTALLING)
        return Needed(f"to install: {names(facts.updates, _MAX_NAMES)}") if facts.updates else Done("up to date")

    def apply(self, writer: ClusterWriter, step: Step[Params], facts: Facts, run: StepContext) -> None:
        if facts.job_state == "running":
            _wait_for_earlier_job(writer, step, run, STILL_INSTALLING)
            facts = self.probe(writer, step)
        if facts.updates:
            self._install(writer, _as_install_step(step, facts.updates), run)

    def _install(self, writer: ClusterWriter, step: Step[InstallUpdates.Params], run: StepContext) -> None:
        facts = self._installer.probe(writer, step)
        self._installer.apply(writer, step, facts, run)


def _as_install_step(step: Step[Any], updates: Iterable[str]) -> Step[InstallUpdates.Params]:
    """Return an `UpdateMachine` step with the parameters that `InstallUpdates` expects. Its ID stays the same."""
    return replace(step, params=InstallUpdates.Params(plan=step.params.plan, updates=tuple(updates)))


def _read_facts(reader: ClusterReader, step: Step[Any]) -> UpdateFacts:
    facts = parse_installed_updates(reader.ask(step.node, INSTALLED, *step.params.updates), step.params.updates)
    job = job_status(reader, step)
    return msgspec.structs.replace(facts, job_state=job.state, job_succeeded=job.succeeded)


def _wait_for_earlier_job(writer: ClusterWriter, step: Step[Any], run: StepContext, why: str) -> None:
    """Wait for the job that an interrupted run left behind.

    `run_job` only reattaches to a job with the same arguments, and the list of missing packages may have shrunk.
    """

    def why_waiting() -> str:
        return why if job_status(writer, step).state == "running" else ""

    # A timeout is not an error here: every caller probes the job again.
    poll_until_resolved(run, why_waiting, step.timeout_s or math.inf)


def _missing_updates(step: Step[Any], facts: UpdateFacts) -> list[str]:
    return [update for update in step.params.updates if update.partition("=")[0] in facts.missing]


def _raise_if_failed(step: Step[Any], done: Completed, remedy: str) -> None:
    """Raise an error if the command failed, or if a repository has replaced a version since the run was planned."""
    output = (done.stdout + b"\n" + done.stderr).decode(errors="replace")
    if gone := no_longer_offered(output):
        raise CommandFailed(
            f"{step.node}: the repository no longer offers {names(gone, _MAX_NAMES)}",
            remedy="undo this run, then start a new one to get the current versions",
        )
    if done.rc:
        raise CommandFailed(f"{step.node}: {summarize_failure(output)}", remedy=remedy, rc=done.rc)
