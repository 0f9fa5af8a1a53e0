"""Steps that stop and start the control plane components around a change of etcd's data.

Nothing is deleted: manifests are moved next to the kubelet's directory, and data next to the data directory. A
systemd service is kept down by a drop-in instead; only static_pod_units.sh knows the difference.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Any

from orchestrator.cluster.facts.sections import Section, define, sections
from orchestrator.cluster.protocols import ClusterReader, ClusterWriter
from orchestrator.engine.host import check_result
from orchestrator.engine.plan import Blocked, Decision, Done, Facts, Needed, Params, Previous, Step
from orchestrator.engine.runner import StepContext
from orchestrator.errors import FactUnreadable
from orchestrator.shell import script

#: Reads the control plane's static pods and etcd's data during a restore. Its arguments are the name of the restore's
#: plan, etcd's data directory, the new data directory if any, and the units of components that are services.
RESTORE = define("restore", script(__file__, "static_pod_facts.sh"), 30.0)
#: These stop before etcd does, and start after it. Source: Kubernetes, "Restoring an etcd cluster".
SERVERS = ("kube-apiserver", "kube-controller-manager", "kube-scheduler")


@dataclass(frozen=True, slots=True)
class ControlPlane:
    """A host with an API server, an etcd member, or both."""

    name: str  # the node's name
    member: str  # the member's name
    peer: str  # the member's peer URL
    data: str  # the data directory on the host
    address: str = ""  # where the host is, for a resume while the API server is down
    provider: str = ""
    #: This host's API server is up. So the kubelet has read its pods, and stops static pods itself.
    api_serves: bool = False
    components: tuple[str, ...] = ("etcd", *SERVERS)  # without etcd, `member`, `peer` and `data` are ""
    units: tuple[str, ...] = ()  # as in `HostParams`


class HostParams(Params, frozen=True, kw_only=True):
    """The data directory on the host. Plan builders fill it in."""

    LOCK = "both"

    data: str = ""
    target: str = ""  # a new directory for the restored data; "" if it replaces the old data
    units: tuple[str, ...] = ()  # `NAME=UNIT` of each component that is a service


class HostStep:
    """A step that runs a script on one host, to change static pods or etcd's data."""

    shell: str  # the script; it needs etcd_data.sh
    undo_hint = "; or undo the run, which puts everything back"  # the end of the hint if the script fails

    def probe(self, reader: ClusterReader, step: Step[Any]) -> Facts:
        answer = sections(reader.ask(step.node, RESTORE, *query_words(step.params)))
        if "end" not in answer:
            raise FactUnreadable(
                f"{step.node}: the host's response is incomplete", remedy=f"check {step.node}, then resume"
            )
        return parse_static_pods(answer)

    def apply(self, writer: ClusterWriter, step: Step[Any], facts: Facts, run: StepContext) -> None:
        run.guard()
        self.run_script(writer, step, self.shell, self.words(step, facts))

    def places(self, params: Any) -> tuple[str, ...]:
        """Return the first arguments of every script."""
        return params.plan, params.data, params.target, " ".join(params.units)

    def words(self, step: Step[Any], facts: Facts) -> Sequence[str]:
        """Return the other arguments of this step's script."""
        return ()

    def run_script(self, writer: ClusterWriter, step: Step[Any], shell: str, words: Sequence[str] = ()) -> None:
        """Run any script on the step's host."""
        host = writer.host(step.node)
        argv = ["sh", "-c", shell, "sh", *self.places(step.params), *words]
        done = host.run(argv, timeout_s=step.timeout_s or 600.0, repeatable=True)
        check_result(host, done, remedy=f"fix that on {step.node}, then resume{self.undo_hint}")
        writer.host(step.node)  # drops cached facts


def query_words(params: HostParams) -> tuple[str, ...]:
    """Return the arguments of `RESTORE`, without empty ones at the end."""
    if params.units:
        return params.plan, params.data, params.target, " ".join(params.units)
    return (params.plan, params.data, params.target) if params.target else (params.plan, params.data)


def needed_unless_running(facts: Facts, step: Step[Any], why: str, *names: str, stopped: str = "") -> Needed | Blocked:
    """Return Blocked if one of these static pods runs on the host. `stopped` is the id of the step that stops it."""
    running = [name for name in names if name in facts["processes"]]
    if not running:
        return Needed(why)
    remedy = "resume the run, which stops it first" if stopped else "stop it, then resume"
    return Blocked(f"{step.node}: {', '.join(running)} is running", remedy, until=stopped, then=why)


def parse_static_pods(answer: Mapping[str, Sequence[Section]]) -> Facts:
    """Return the facts in an answer to `RESTORE`."""
    before = answer["before"][0] if "before" in answer else None
    size = before.text.strip() if before else ""
    free, held = ([section.words[0] for section in answer.get(key, ())] for key in ("free", "held"))
    manifests, aside = (_manifest_names(answer[key][0].text) if key in answer else [] for key in ("manifests", "aside"))
    return {
        "manifests": manifests + free,
        "aside": aside + held,
        **({"kept_down": held} if held else {}),  # `held` is a fact of packages, which every undo reads
        "processes": sorted({section.words[0] for section in answer.get("process", ())}),
        **{key: key in answer for key in ("halted", "beside", "staged", "raised", "before", "member", "occupied")},
        **{key: key in answer for key in ("released", "forgotten")},
        "before_bytes": int(size) if size.isdigit() else 0,
        "old": before.words[0] if before else "",
        # Whether etcd.yaml points to the restored data. While there are two copies, both must.
        "pointed": "pointed" in answer and "elsewhere" not in answer,
    }


def _manifest_names(text: str) -> list[str]:
    return sorted(line.removeprefix("./").removesuffix(".yaml") for line in text.split())


class StopParams(HostParams, frozen=True):
    """Names of static pods."""

    ACTION = "restore.stop"

    names: tuple[str, ...]
    by_kubelet: bool = False  # the kubelet stops them itself, because its API server is up
    back: bool = False  # for an undo: they stop only if there is old data to put back


class StopStaticPods(HostStep):
    """Move manifests out of the kubelet's directory, and wait until the processes have exited."""

    params: type[Params] = StopParams
    shell = script(__file__, "stop_static_pods.sh")

    def decide(self, facts: Facts, step: Step[StopParams], previous: Previous) -> Decision:
        """Done when there is neither a manifest nor a process."""
        if step.params.back and not facts["before"]:
            return Done("the old data is in place, so nothing has to stop")
        left = [n for n in step.params.names if n in facts["manifests"] or n in facts["processes"]]
        return Needed(f"stop {', '.join(left)}") if left else Done(f"stopped: {', '.join(step.params.names)}")

    def words(self, step: Step[StopParams], facts: Facts) -> Sequence[str]:
        """Return what stops the processes, and the names."""
        return "kubelet" if step.params.by_kubelet else "hand", *step.params.names


class StartParams(HostParams, frozen=True):
    """Names of static pods."""

    ACTION = "restore.start"

    names: tuple[str, ...]


class StartStaticPods(HostStep):
    """Move manifests back into the kubelet's directory, and wait for the processes."""

    params: type[Params] = StartParams
    shell = script(__file__, "start_static_pods.sh")

    def decide(self, facts: Facts, step: Step[StartParams], previous: Previous) -> Decision:
        """Done when every component with a manifest is running."""
        if not previous:  # a preview: nothing is stopped yet
            return Needed(f"start {', '.join(step.params.names)}")
        known = self.words(step, facts)
        waiting = [
            n
            for n in known
            if n not in facts["manifests"] or n not in facts["processes"] or n in facts.get("kept_down", ())
        ]
        if not known:
            return Blocked(
                f"{step.node} has no manifest for {', '.join(step.params.names)}",
                f"look for it in /etc/kubernetes on {step.node}",
            )
        if not waiting and facts["halted"]:  # the command that stopped the kubelet was killed
            return Needed("start the kubelet")
        return Needed(f"start {', '.join(waiting)}") if waiting else Done(f"running: {', '.join(known)}")

    def words(self, step: Step[StartParams], facts: Facts) -> Sequence[str]:
        """Return the names that have a manifest."""
        return [name for name in step.params.names if name in facts["manifests"] or name in facts["aside"]]
