"""Steps that stop and start the control plane components around a change of etcd's data.

A restore prepares ("stages") the snapshot's data in a separate directory, sets the old data aside while etcd is
stopped, and starts etcd on the restored data. Its undo puts the old data back.

Nothing is deleted: manifests are moved next to the kubelet's directory, and data next to the data directory. A
systemd service stays stopped because of a drop-in; only static_pod_units.sh knows the difference.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Any

import msgspec

from orchestrator.cluster.commands import run_command
from orchestrator.cluster.facts.sections import Sections, define, sections
from orchestrator.cluster.protocols import ClusterReader, ClusterWriter
from orchestrator.engine.actions import Converge, StepContext
from orchestrator.engine.plan import (
    Blocked,
    Decision,
    Done,
    History,
    Needed,
    Step,
    StepFacts,
    StepParams,
)
from orchestrator.errors import CommandFailed, FactUnreadable, ResumeHint
from orchestrator.kube.permissions import LEADERS
from orchestrator.maintenance.kubeadm.components.crashes import NODE_COMPONENTS, read_failures
from orchestrator.shell import invocation, script

#: Reads the control plane's static pods and etcd's data during a restore. Its arguments are the name of the restore's
#: plan, etcd's data directory, the new data directory if any, and the units of components that are services.
STATIC_POD_FACTS = define("restore", script(__file__, "static_pod_facts.sh"), 30.0)
#: These stop before etcd does, and start after it. Source: Kubernetes, "Restoring an etcd cluster".
KUBE_COMPONENTS = ("kube-apiserver", "kube-controller-manager", "kube-scheduler")
RELEASE_LEASES = script(__file__, "release_leases.sh")

Arguments = Mapping[str, str | Sequence[str]]


@dataclass(frozen=True, slots=True)
class ControlPlane:
    """A host with an API server, an etcd member, or both."""

    name: str  # the node's name
    member: str  # the member's name
    peer_url: str
    data_dir: str  # the data directory on the host, with symlinks resolved
    address: str = ""  # where the host is, for a resume while the API server is down
    provider_id: str = ""
    #: This host's API server is up. Until a kubelet has listed its pods from the API, it stops no static pod.
    #: Source: kubelet 1.36, `deletePod`: "skipping delete because sources aren't ready yet".
    api_server_up: bool = False
    components: tuple[str, ...] = ("etcd", *KUBE_COMPONENTS)  # without etcd, `member`, `peer_url` and `data_dir` are ""
    units: tuple[str, ...] = ()  # `NAME=UNIT` of each component that is a service
    data_dir_symlink: str = ""  # the data directory in etcd.yaml, if it leads to `data_dir` through a symlink


class HostParams(StepParams, frozen=True, kw_only=True):
    """The parameters that all steps on a control plane host share."""

    LOCK_LOCATION = "both"  # the API server stops, so the run's lock is on a node's disk as well as in the API

    data_dir: str = msgspec.field(default="", name="data")  # etcd's data directory on the host
    #: A new directory for the restored data; "" if it replaces the old data.
    new_data_dir: str = msgspec.field(default="", name="target")
    units: tuple[str, ...] = ()  # `NAME=UNIT` of each component that is a service


#: The keys under which released versions store `StaticPodFacts` in journals. They must not change.
_JOURNAL_KEYS = {
    "enabled_components": "manifests",
    "stopped_by_run": "aside",
    "stopped_services": "kept_down",
    "kubelet_stopped": "halted",
    "has_member_dir": "member",
    "has_staging_dir": "beside",
    "has_staged_data": "staged",
    "target_exists": "occupied",
    "manifest_uses_restored_dir": "pointed",
    "old_data_saved": "before",
    "old_data_bytes": "before_bytes",
    "old_data_path": "old",
    "has_bumped_copy": "raised",
    "old_data_put_back": "released",
    "deletion_started": "forgotten",
}


class StaticPodFacts(StepFacts, frozen=True, kw_only=True, rename=_JOURNAL_KEYS):
    """The control plane components of a host, and etcd's data directories there."""

    # The components
    enabled_components: list[str] = []  # static pods with a manifest in place, and services that systemd may start
    stopped_by_run: list[str] = []  # static pods and services that the run has stopped, and can start again
    stopped_services: list[str] = []  # the services among `stopped_by_run`
    processes: list[str] = []  # components that are running
    kubelet_stopped: bool = False  # the host has static pods, but its kubelet is not running
    has_member_dir: bool = False  # etcd's data directory contains a member

    # The restored data, which comes from the snapshot
    has_staging_dir: bool = False  # the directory in which it is prepared exists
    has_staged_data: bool = False  # it is complete in that directory
    target_exists: bool = False  # `HostParams.new_data_dir` exists
    manifest_uses_restored_dir: bool = False  # etcd.yaml points to where it belongs; True if etcd is a service

    # The old data, which the restored data replaces
    old_data_saved: bool = False  # it is kept at `old_data_path`, for an undo
    old_data_bytes: int = 0
    old_data_path: str = ""
    #: An undo has made a copy of it with a higher revision. Clients have seen the restored data's revisions by then,
    #: and their watches would get no events from an etcd that went back to a lower one.
    has_bumped_copy: bool = False
    old_data_put_back: bool = False  # by an undo
    deletion_started: bool = False  # a cleanup has begun to delete it


class ScriptStep(Converge):
    """A step that runs one script on its host."""

    script_text: str
    undo_hint = "; or undo the run, which puts everything back"  # follows "fix that on NODE, then resume"

    def apply(self, writer: ClusterWriter, step: Step[Any], facts: Any, run: StepContext) -> None:
        run.guard()
        self.run_script(writer, step, self.script_text, self.stdin(writer, step, facts), **self.arguments(step, facts))

    def common_arguments(self, params: Any) -> Arguments:
        """Return the parameters that every script has."""
        return {
            "plan": params.plan,
            "data": params.data_dir,
            "target": params.new_data_dir,
            "units": " ".join(params.units),
        }

    def arguments(self, step: Step[Any], facts: Any) -> Arguments:
        """Return the other parameters of this step's script."""
        return {}

    def stdin(self, writer: ClusterWriter, step: Step[Any], facts: Any) -> bytes:
        """Return the standard input of this step's script."""
        return b""

    def run_script(
        self,
        writer: ClusterWriter,
        step: Step[Any],
        script_text: str,
        stdin: bytes = b"",
        /,
        **arguments: str | Sequence[str],
    ) -> None:
        """Run any script on the step's host."""
        argv = invocation(script_text, **self.common_arguments(step.params), **arguments)
        remedy = ResumeHint(f"fix that on {step.node}", f"resume{self.undo_hint}")
        run_command(writer, step.node, argv, timeout_s=step.timeout_s or 600.0, remedy=remedy, stdin=stdin)


class HostStep(ScriptStep):
    """A step that changes static pods or etcd's data. Its script sources etcd_data.sh."""

    def probe(self, reader: ClusterReader, step: Step[Any]) -> StaticPodFacts:
        output = sections(reader.ask(step.node, STATIC_POD_FACTS, *query_args(step.params)))
        if "end" not in output:
            raise FactUnreadable(
                f"{step.node}: the host's response is incomplete", remedy=ResumeHint(f"check {step.node}")
            )
        return parse_static_pods(output)


def query_args(params: HostParams) -> tuple[str, ...]:
    """Return the arguments of static_pod_facts.sh: `PLAN DATA [TARGET [UNITS]]`."""
    if params.units:
        return params.plan, params.data_dir, params.new_data_dir, " ".join(params.units)
    if params.new_data_dir:
        return params.plan, params.data_dir, params.new_data_dir
    return params.plan, params.data_dir


def needed_or_blocked(
    facts: StaticPodFacts, step: Step[Any], why: str, *names: str, stop_step_id: str = ""
) -> Needed | Blocked:
    """Return Blocked if one of these static pods runs on the host. Otherwise return `Needed(why)`.

    `stop_step_id` is the step that stops the pod. A preview ignores the block if that step has not run yet.
    """
    running = [name for name in names if name in facts.processes]
    if not running:
        return Needed(why)
    remedy = "resume the run, which stops it first" if stop_step_id else "stop it, then resume"
    fix = "fix the cause" if stop_step_id else "stop it"
    return Blocked(
        f"{step.node}: {', '.join(running)} is running", remedy, unblocked_by=stop_step_id, preview_reason=why, fix=fix
    )


def parse_static_pods(output: Sections) -> StaticPodFacts:
    """Parse the output of static_pod_facts.sh, whose sections are named after the fields that they set."""

    def components_in(heading: str) -> list[str]:
        return [section.fields[0] for section in output.get(heading, ())]

    enabled_services = components_in("enabled_services")
    stopped_services = components_in("stopped_services")
    old_data = output["old_data_saved"][0] if "old_data_saved" in output else None
    size = old_data.text.strip() if old_data else ""
    # The script checks etcd.yaml both in the kubelet's directory and where the run moves it.
    some_manifest_matches = "manifest_uses_restored_dir" in output
    some_manifest_differs = "manifest_uses_other_dir" in output
    return StaticPodFacts(
        enabled_components=manifest_names(output.text("enabled_static_pods")) + enabled_services,
        stopped_by_run=manifest_names(output.text("stopped_static_pods")) + stopped_services,
        stopped_services=stopped_services,
        processes=sorted(set(components_in("processes"))),
        kubelet_stopped="kubelet_stopped" in output,
        has_staging_dir="has_staging_dir" in output,
        has_staged_data="has_staged_data" in output,
        has_bumped_copy="has_bumped_copy" in output,
        old_data_saved="old_data_saved" in output,
        old_data_bytes=int(size) if size.isdigit() else 0,
        old_data_path=old_data.fields[0] if old_data else "",
        has_member_dir="has_member_dir" in output,
        target_exists="target_exists" in output,
        old_data_put_back="old_data_put_back" in output,
        deletion_started="deletion_started" in output,
        manifest_uses_restored_dir=some_manifest_matches and not some_manifest_differs,
    )


def manifest_names(text: str) -> list[str]:
    """Return the components in the output of `ls ./*.yaml`."""
    return sorted(line.removeprefix("./").removesuffix(".yaml") for line in text.split())


class StopStaticPods(HostStep):
    """Move manifests out of the kubelet's directory, and wait until the processes have exited."""

    name = "restore.stop"
    label = "stop"
    label_shows_id_suffix = True
    script_text = script(__file__, "stop_static_pods.sh")
    #: Seconds until SIGKILL. A graceful shutdown is pointless: a restore discards what requests in flight write, and no
    #: member is left to take over from etcd's leader. One second lets the kubelet notice the missing manifest, and
    #: lets etcd commit, which it does every 100 ms.
    kill_after_s = 1

    class Params(HostParams, frozen=True):
        names: tuple[str, ...]  # of the static pods
        by_kubelet: bool = False  # the kubelet stops them itself, which requires `ControlPlane.api_server_up`
        #: For an undo: they stop only if there is old data to put back.
        only_if_old_data_saved: bool = msgspec.field(default=False, name="back")

    def decide(self, facts: StaticPodFacts, step: Step[Params], history: History) -> Decision:
        """Done when there is neither a manifest nor a process."""
        if step.params.only_if_old_data_saved and not facts.old_data_saved:
            return Done("the old data is in place, so nothing has to stop")
        remaining = [name for name in step.params.names if name in facts.enabled_components or name in facts.processes]
        return Needed(f"stop {', '.join(remaining)}") if remaining else Done(f"stopped: {', '.join(step.params.names)}")

    def arguments(self, step: Step[Params], facts: StaticPodFacts) -> Arguments:
        by_kubelet = "yes" if step.params.by_kubelet else "no"
        return {"by_kubelet": by_kubelet, "kill_after_s": str(self.kill_after_s), "names": step.params.names}


class StartStaticPods(HostStep):
    """Move manifests back into the kubelet's directory, and wait for the processes."""

    name = "restore.start"
    label = "start"
    label_shows_id_suffix = True
    script_text = script(__file__, "start_static_pods.sh")
    releases_leases = True  # first release this host's leader Leases, so that nobody waits for them to expire

    class Params(HostParams, frozen=True):
        names: tuple[str, ...]  # of the static pods

    def decide(self, facts: StaticPodFacts, step: Step[Params], history: History) -> Decision:
        """Done when every component with a manifest is running."""
        if not history.has_started:  # a preview: nothing is stopped yet
            return Needed(f"start {', '.join(step.params.names)}")
        startable = _startable_components(step, facts)
        if not startable:
            return Blocked(
                f"{step.node} has no manifest for {', '.join(step.params.names)}",
                f"look for it in /etc/kubernetes on {step.node}",
            )
        if waiting := [name for name in startable if not _is_started(name, facts)]:
            return Needed(f"start {', '.join(waiting)}")
        if facts.kubelet_stopped:  # the command that stopped the kubelet was killed
            return Needed("start the kubelet")
        return Done(f"running: {', '.join(startable)}")

    def arguments(self, step: Step[Params], facts: StaticPodFacts) -> Arguments:
        return {"names": _startable_components(step, facts)}

    def apply(self, writer: ClusterWriter, step: Step[Any], facts: StaticPodFacts, run: StepContext) -> None:
        stopped_lease_holders = [name for name in step.params.names if name in LEADERS and name in facts.stopped_by_run]
        if stopped_lease_holders and self.releases_leases:
            run.guard()
            self.run_script(writer, step, RELEASE_LEASES, names=stopped_lease_holders)
        try:
            super().apply(writer, step, facts, run)
        except CommandFailed as err:
            for failure in read_failures(writer, step.node, (*NODE_COMPONENTS, *step.params.names)):
                err.add_note(failure.describe(step.node))
            raise


def _is_started(name: str, facts: StaticPodFacts) -> bool:
    return name in facts.enabled_components and name in facts.processes and name not in facts.stopped_services


def _startable_components(step: Step[StartStaticPods.Params], facts: StaticPodFacts) -> list[str]:
    return [name for name in step.params.names if name in facts.enabled_components or name in facts.stopped_by_run]
