"""Steps that stop and start the control plane components around a change of etcd's data.

Nothing is deleted: manifests are moved next to the kubelet's directory, and data next to the data directory. A
systemd service is kept down by a drop-in instead; only static_pod_units.sh knows the difference.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Any

from orchestrator.cluster.commands import run_command
from orchestrator.cluster.facts.sections import Section, define, sections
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
from orchestrator.errors import FactUnreadable
from orchestrator.kube.permissions import LEADERS
from orchestrator.shell import invocation, script

#: Reads the control plane's static pods and etcd's data during a restore. Its arguments are the name of the restore's
#: plan, etcd's data directory, the new data directory if any, and the units of components that are services.
RESTORE = define("restore", script(__file__, "static_pod_facts.sh"), 30.0)
#: These stop before etcd does, and start after it. Source: Kubernetes, "Restoring an etcd cluster".
SERVERS = ("kube-apiserver", "kube-controller-manager", "kube-scheduler")
RELEASE_LEASES = script(__file__, "release_leases.sh")

Arguments = Mapping[str, str | Sequence[str]]


@dataclass(frozen=True, slots=True)
class ControlPlane:
    """A host with an API server, an etcd member, or both."""

    name: str  # the node's name
    member: str  # the member's name
    peer: str  # the member's peer URL
    data: str  # the data directory on the host, with symlinks resolved
    address: str = ""  # where the host is, for a resume while the API server is down
    provider: str = ""
    #: This host's API server is up. So the kubelet has read its pods, and stops static pods itself.
    api_serves: bool = False
    components: tuple[str, ...] = ("etcd", *SERVERS)  # without etcd, `member`, `peer` and `data` are ""
    units: tuple[str, ...] = ()  # as in `HostParams`
    link: str = ""  # the data directory in etcd.yaml, if it leads to `data` through a symlink


class HostParams(StepParams, frozen=True, kw_only=True):
    """The data directory on the host. Plan builders fill it in."""

    LOCK = "both"

    data: str = ""
    target: str = ""  # a new directory for the restored data; "" if it replaces the old data
    units: tuple[str, ...] = ()  # `NAME=UNIT` of each component that is a service


class StaticPodFacts(StepFacts, frozen=True, kw_only=True):
    """The control plane components of a host, and etcd's data directories there."""

    manifests: list[str] = []  # the components that may run: a manifest is in place, or a unit is not kept down
    aside: list[str] = []  # those that the run has stopped, and can start again
    kept_down: list[str] = []  # those among them that are services
    processes: list[str] = []  # those that are running
    halted: bool = False  # the run has stopped the kubelet
    beside: bool = False  # a directory for the restored data exists
    staged: bool = False  # the restored data is complete
    raised: bool = False  # the old data has been given a higher revision
    before: bool = False  # the old data has been set aside
    before_bytes: int = 0
    old: str = ""  # where the old data is
    member: bool = False  # the data directory contains a member
    occupied: bool = False  # the new data directory is in use
    released: bool = False  # the old data has been put back
    forgotten: bool = False  # the old data has been deleted
    pointed: bool = False  # etcd.yaml points to the restored data


class ScriptStep(Converge):
    """A step that runs one script on its host."""

    shell: str  # the script
    undo_hint = "; or undo the run, which puts everything back"  # the end of the hint if the script fails

    def apply(self, writer: ClusterWriter, step: Step[Any], facts: Any, run: StepContext) -> None:
        run.guard()
        self.run_script(writer, step, self.shell, self.stdin(writer, step, facts), **self.arguments(step, facts))

    def places(self, params: Any) -> Arguments:
        """Return the parameters that every script has."""
        return {"plan": params.plan, "data": params.data, "target": params.target, "units": " ".join(params.units)}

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
        shell: str,
        stdin: bytes = b"",
        /,
        **arguments: str | Sequence[str],
    ) -> None:
        """Run any script on the step's host."""
        argv = invocation(shell, **self.places(step.params), **arguments)
        remedy = f"fix that on {step.node}, then resume{self.undo_hint}"
        run_command(writer, step.node, argv, timeout_s=step.timeout_s or 600.0, remedy=remedy, stdin=stdin)


class HostStep(ScriptStep):
    """A step that changes static pods or etcd's data. Its script sources etcd_data.sh."""

    def probe(self, reader: ClusterReader, step: Step[Any]) -> StaticPodFacts:
        answer = sections(reader.ask(step.node, RESTORE, *query_words(step.params)))
        if "end" not in answer:
            raise FactUnreadable(
                f"{step.node}: the host's response is incomplete", remedy=f"check {step.node}, then resume"
            )
        return parse_static_pods(answer)


def query_words(params: HostParams) -> tuple[str, ...]:
    """Return the arguments of `RESTORE`, without empty ones at the end."""
    if params.units:
        return params.plan, params.data, params.target, " ".join(params.units)
    return (params.plan, params.data, params.target) if params.target else (params.plan, params.data)


def needed_unless_running(
    facts: StaticPodFacts, step: Step[Any], why: str, *names: str, stopped: str = ""
) -> Needed | Blocked:
    """Return Blocked if one of these static pods runs on the host. `stopped` is the id of the step that stops it."""
    running = [name for name in names if name in facts.processes]
    if not running:
        return Needed(why)
    remedy = "resume the run, which stops it first" if stopped else "stop it, then resume"
    return Blocked(f"{step.node}: {', '.join(running)} is running", remedy, until=stopped, then=why)


def parse_static_pods(answer: Mapping[str, Sequence[Section]]) -> StaticPodFacts:
    """Return the facts in an answer to `RESTORE`."""
    before = answer["before"][0] if "before" in answer else None
    size = before.text.strip() if before else ""
    free, held = ([section.words[0] for section in answer.get(key, ())] for key in ("free", "held"))
    manifests, aside = (_manifest_names(answer[key][0].text) if key in answer else [] for key in ("manifests", "aside"))
    return StaticPodFacts(
        manifests=manifests + free,
        aside=aside + held,
        kept_down=held,  # not named `held`, a fact of packages that every undo reads
        processes=sorted({section.words[0] for section in answer.get("process", ())}),
        halted="halted" in answer,
        beside="beside" in answer,
        staged="staged" in answer,
        raised="raised" in answer,
        before="before" in answer,
        before_bytes=int(size) if size.isdigit() else 0,
        old=before.words[0] if before else "",
        member="member" in answer,
        occupied="occupied" in answer,
        released="released" in answer,
        forgotten="forgotten" in answer,
        pointed="pointed" in answer and "elsewhere" not in answer,  # while there are two copies, both must point there
    )


def _manifest_names(text: str) -> list[str]:
    return sorted(line.removeprefix("./").removesuffix(".yaml") for line in text.split())


class StopStaticPods(HostStep):
    """Move manifests out of the kubelet's directory, and wait until the processes have exited."""

    name = "restore.stop"
    label = "stop"
    label_has_mark = True
    shell = script(__file__, "stop_static_pods.sh")
    #: A restore discards what requests in flight write, and no member is left to take over from etcd's leader. This
    #: is enough for the kubelet to notice the missing manifest, and for etcd to commit, which it does every 100 ms.
    kill_after_s = 1

    class Params(HostParams, frozen=True):
        """Names of static pods."""

        names: tuple[str, ...]
        by_kubelet: bool = False  # the kubelet stops them itself, because its API server is up
        back: bool = False  # for an undo: they stop only if there is old data to put back

    def decide(self, facts: StaticPodFacts, step: Step[Params], history: History) -> Decision:
        """Done when there is neither a manifest nor a process."""
        if step.params.back and not facts.before:
            return Done("the old data is in place, so nothing has to stop")
        left = [n for n in step.params.names if n in facts.manifests or n in facts.processes]
        return Needed(f"stop {', '.join(left)}") if left else Done(f"stopped: {', '.join(step.params.names)}")

    def arguments(self, step: Step[Params], facts: StaticPodFacts) -> Arguments:
        by_kubelet = "yes" if step.params.by_kubelet else "no"
        return {"by_kubelet": by_kubelet, "kill_after_s": str(self.kill_after_s), "names": step.params.names}


class StartStaticPods(HostStep):
    """Move manifests back into the kubelet's directory, and wait for the processes."""

    name = "restore.start"
    label = "start"
    label_has_mark = True
    shell = script(__file__, "start_static_pods.sh")
    releases_leases = True

    class Params(HostParams, frozen=True):
        """Names of static pods."""

        names: tuple[str, ...]

    def decide(self, facts: StaticPodFacts, step: Step[Params], history: History) -> Decision:
        """Done when every component with a manifest is running."""
        if not history.has_started:  # a preview: nothing is stopped yet
            return Needed(f"start {', '.join(step.params.names)}")
        known = _with_manifest(step, facts)
        waiting = [n for n in known if n not in facts.manifests or n not in facts.processes or n in facts.kept_down]
        if not known:
            return Blocked(
                f"{step.node} has no manifest for {', '.join(step.params.names)}",
                f"look for it in /etc/kubernetes on {step.node}",
            )
        if not waiting and facts.halted:  # the command that stopped the kubelet was killed
            return Needed("start the kubelet")
        return Needed(f"start {', '.join(waiting)}") if waiting else Done(f"running: {', '.join(known)}")

    def arguments(self, step: Step[Params], facts: StaticPodFacts) -> Arguments:
        return {"names": _with_manifest(step, facts)}

    def apply(self, writer: ClusterWriter, step: Step[Any], facts: StaticPodFacts, run: StepContext) -> None:
        stopped_leaders = [name for name in step.params.names if name in LEADERS and name in facts.aside]
        if stopped_leaders and self.releases_leases:
            run.guard()
            self.run_script(writer, step, RELEASE_LEASES, names=stopped_leaders)
        super().apply(writer, step, facts, run)


def _with_manifest(step: Step[StartStaticPods.Params], facts: StaticPodFacts) -> list[str]:
    return [name for name in step.params.names if name in facts.manifests or name in facts.aside]
