"""The steps that change containerd on a drained node.

Both run as a job: a command that continues on the host if the connection breaks.
"""

from __future__ import annotations

from dataclasses import replace
from typing import Any

import msgspec

from orchestrator.cluster.protocols import ClusterReader, ClusterWriter
from orchestrator.commands.upgrade.chores.table import ChoreParams
from orchestrator.commands.upgrade.runtime.facts import (
    CONTAINERD_STATE,
    FROZEN_REGISTRY,
    REGISTRY,
    parse_containerd,
    registry_of,
)
from orchestrator.engine.actions import Converge, StepContext, Tools
from orchestrator.engine.plan import Decision, Done, History, Needed, Step, StepFacts
from orchestrator.errors import CommandFailed
from orchestrator.kube.versions import parse
from orchestrator.maintenance.etcd.quorum import wait_until_member_may_restart
from orchestrator.maintenance.kubeadm.packages.steps import job_status, run_installation
from orchestrator.maintenance.nodes.updates.facts import UpdateFacts, summarize_failure
from orchestrator.maintenance.nodes.updates.package_steps import InstallUpdates
from orchestrator.shell import invocation, script

INSTALL_CONTAINERD = script(__file__, "install.sh")
SET_PAUSE_IMAGE = script(__file__, "set_pause_image.sh")


class UpgradeContainerd(Converge):
    """Install a newer containerd with `InstallUpdates`, and restart it with the configuration that it had."""

    name = "containerd.upgrade"
    label = "upgrade containerd"

    class Params(ChoreParams, frozen=True):
        """The new containerd, and its packages."""

        containerd: str  # such as `v1.6.20`
        updates: tuple[str, ...]  # `NAME=VERSION`

    class Facts(UpdateFacts, frozen=True, kw_only=True):
        running: str = ""  # the version of the daemon; "" unless its CRI plugin works

    def __init__(self, tools: Tools | None = None) -> None:
        super().__init__(tools)
        remedy = "check `journalctl -u containerd`, `df -h`, and `apt-get check` or `dnf check`"
        self._installer = InstallUpdates(tools, INSTALL_CONTAINERD, remedy)

    def probe(self, reader: ClusterReader, step: Step[Params]) -> Facts:
        installed = self._installer.probe(reader, _as_install_step(step))
        state = parse_containerd(reader.ask(step.node, CONTAINERD_STATE))
        running = str(state.running) if state.cri_works and state.running else ""
        return self.Facts(**msgspec.structs.asdict(installed), running=running)

    def decide(self, facts: Facts, step: Step[Params], history: History) -> Decision:
        installation = self._installer.decide(facts, _as_install_step(step), history)
        if not isinstance(installation, Done):
            return installation
        running, wanted = parse(facts.running), parse(step.params.containerd)
        # The package may have restarted containerd with its own configuration, which only the job's end puts back.
        is_interrupted = facts.job_state != "absent" and not facts.job_succeeded
        if is_interrupted or running is None or wanted is None or running.major_minor < wanted.major_minor:
            return Needed(f"restart containerd as {step.params.containerd}, with a working CRI plugin")
        return Done(f"{facts.running} is running")

    def apply(self, writer: ClusterWriter, step: Step[Params], facts: Facts, run: StepContext) -> None:
        self._installer.apply(writer, _as_install_step(step), facts, run)


def _as_install_step(step: Step[Any]) -> Step[InstallUpdates.Params]:
    """Return the step with the parameters that `InstallUpdates` expects. Its ID stays the same."""
    own = step.params
    params = InstallUpdates.Params(plan=own.plan, updates=own.updates, control_planes=own.control_planes)
    return replace(step, params=params)


class SetPauseImage(Converge):
    """Move containerd's pause image out of the frozen registry. The kubelet's flag follows it."""

    name = "containerd.pause_image"
    label = "set the pause image"

    class Params(ChoreParams, frozen=True):
        """The new image."""

        image: str

    class Facts(StepFacts, frozen=True, kw_only=True):
        image: str = ""  # containerd's; "" if its configuration cannot be read
        kubelet_image: str = ""
        is_pulled: bool = False  # the host has the new image
        job_state: str = "absent"
        job_succeeded: bool = False

    def probe(self, reader: ClusterReader, step: Step[Params]) -> Facts:
        job = job_status(reader, step)  # first, so that the state is at least as new
        state = parse_containerd(reader.ask(step.node, CONTAINERD_STATE))
        return self.Facts(
            image=state.sandbox_image,
            kubelet_image=state.kubelet_image,
            is_pulled=step.params.image in state.pause_images,
            job_state=job.state,
            job_succeeded=job.succeeded,
        )

    def decide(self, facts: Facts, step: Step[Params], history: History) -> Decision:
        """The old image still works, so it is only a warning if the new one cannot be used."""
        wanted = step.params.image
        if facts.job_succeeded and facts.image != wanted:
            why = "its configuration could not be edited" if facts.is_pulled else f"{wanted} could not be pulled"
            warning = (
                f"containerd keeps the pause image {facts.image}, because {why}. Change its `sandbox_image` and the "
                "kubelet's --pod-infra-container-image yourself"
            )
            return Done("left as it is", warning=warning)
        # An upgrade of containerd may have changed its default image, but not the kubelet's flag.
        is_half_done = registry_of(facts.kubelet_image) == FROZEN_REGISTRY or facts.job_state != "absent"
        registry = registry_of(facts.image)
        has_work = registry in (FROZEN_REGISTRY, "") or (registry == REGISTRY and is_half_done)
        if has_work and not facts.job_succeeded:
            return Needed(f"{facts.image or 'pause image'} to {wanted}")
        return Done(f"the pause image is {facts.image}")

    def apply(self, writer: ClusterWriter, step: Step[Params], facts: Facts, run: StepContext) -> None:
        wait_until_member_may_restart(writer, step, facts.job_state, run)
        run.guard()
        done = run_installation(
            writer, step, invocation(SET_PAUSE_IMAGE, image=step.params.image), facts.job_state, run
        )
        if done.rc:
            why = summarize_failure(done.stderr.decode(errors="replace"))
            remedy = f"check `journalctl -u containerd` on {step.node}, then resume"
            raise CommandFailed(f"{step.node}: {why}", remedy=remedy, rc=done.rc)
