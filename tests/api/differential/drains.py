"""Drain one copy of each workload with kubectl and the other with orchestrator, and collect the results."""

import json
from contextlib import suppress
from dataclasses import dataclass

from lab.errors import LabError
from tests.api.command import Command
from tests.api.differential import cluster, manifests
from tests.api.differential.manifests import Copy
from tests.api.differential.recorder import History, Recorder

#: Far more than a drain needs. orchestrator gives up on a late replacement after a third to a half of this.
DRAIN_TIMEOUT = "150s"
COMMAND_TIMEOUT_S = 600
#: A ReplicaSet retries with exponential backoff after a quota has rejected its pods.
RECOVERY_TIMEOUT_S = 180


@dataclass(frozen=True, slots=True)
class Forecast:
    verdict: str
    why: str
    gap_s: float | None
    stops: bool
    flags: list[str]


@dataclass(frozen=True, slots=True)
class Run:
    """A finished `orchestrator` command."""

    exit_code: int
    stdout: str
    stderr: str

    @property
    def output(self):
        return self.stdout + self.stderr


@dataclass(frozen=True, slots=True)
class Outcome:
    """What happened to one copy of a workload."""

    copy: Copy
    history: History

    @property
    def left_node(self):
        return all(pod.node != self.copy.node for pod in self.history.final)

    @property
    def serving_at_end(self):
        return [pod for pod in self.history.final if pod.serves(self.copy.labels)]

    @property
    def degraded(self):
        return len(self.serving_at_end) < self.copy.workload.final_replicas

    @property
    def succeeded(self):
        return self.left_node and not self.degraded

    @property
    def zones(self):
        return {manifests.zone_of(pod.node) for pod in self.serving_at_end}

    def fewest_serving(self, labels=None):
        labels = labels or self.copy.labels
        return min(sum(pod.serves(labels) for pod in pods) for pods in self.history.states())


@dataclass(frozen=True, slots=True)
class Comparison:
    """Both copies of a workload."""

    kubectl: Outcome
    orchestrator: Outcome
    forecast: Forecast
    drained: bool  # False if orchestrator was only asked for the forecast and the refusal
    left_down: set[str]  # the applications that only run in kubectl's copy, after the emptied nodes are uncordoned

    @property
    def workload(self):
        return self.kubectl.copy.workload


@dataclass(frozen=True, slots=True)
class Batch:
    comparisons: list[Comparison]
    refusal: Run | None  # the drain without --despite, if the forecast says that it stops
    changed_by_refusal: list[str]
    drain: Run | None


def compare(plane, client, workloads, directory, max_unavailable):
    """Run the whole experiment on an empty control plane."""
    pace = ("--max-unavailable", max_unavailable)
    kubectl_copies = cluster.assign_nodes(workloads, cluster.KUBECTL)
    our_copies = cluster.assign_nodes(workloads, cluster.ORCHESTRATOR)
    orchestrator = Command(plane.kubeconfig, directory / "orchestrator")
    kubectls = {
        node: Command(plane.kubeconfig_of("other"), directory / node, program=str(plane.kubectl))
        for node in _nodes(kubectl_copies)
    }
    try:
        with Recorder(plane, client) as recorder:
            cluster.populate(plane, client, recorder, kubectl_copies + our_copies)
            recorder.start_histories()
            forecasts = _forecast(orchestrator, our_copies, *pace)

            refusal, changed_by_refusal = None, []
            if any(forecast.stops for forecast in forecasts.values()):
                refusal = _finish(orchestrator, _start_drain(orchestrator, our_copies, *pace))
                changed_by_refusal = _changed_objects(client, recorder, our_copies)

            drained = [copy for copy in our_copies if not _can_only_time_out(copy.workload, forecasts[copy])]
            flags = [word for copy in drained for flag in forecasts[copy].flags for word in flag.split()]
            databases = (f"{copy.namespace}/{manifests.DATABASE}" for copy in drained if copy.workload.database)
            flags += [f"--accept=ApplicationsAtRisk={name}" for name in databases]  # they may have no other node
            for node, kubectl in kubectls.items():
                kubectl.start("drain", node, "--ignore-daemonsets")
            process = _start_drain(orchestrator, drained, *pace, *flags) if drained else None
            _wait_for_drains(client, recorder, kubectl_copies + our_copies, kubectls, process)
            drain = _finish(orchestrator, process) if process else None
            outcomes = _outcomes_after_recovery(client, recorder, kubectl_copies + our_copies)
            running = _running_after_uncordon(client, recorder, kubectl_copies + our_copies)

            comparisons = [
                Comparison(
                    outcomes[theirs],
                    outcomes[ours],
                    forecasts[ours],
                    drained=ours in drained,
                    left_down=running[theirs] - running[ours],
                )
                for theirs, ours in zip(kubectl_copies, our_copies, strict=True)
            ]
            return Batch(comparisons, refusal, changed_by_refusal, drain)
    finally:
        for command in (orchestrator, *kubectls.values()):
            command.end()


def _nodes(copies):
    return sorted({node for copy in copies for node in copy.drained_nodes})


def _can_only_time_out(workload, forecast):
    return workload.blocks_kubectl and (forecast.stops or forecast.verdict == "never")


def _forecast(orchestrator, copies, *flags):
    run = _finish(orchestrator, orchestrator.start("forecast", *_nodes(copies), *flags, "-o", "json"))
    assert run.exit_code in {0, 20}, run.output
    by_namespace = {
        each["namespace"]: Forecast(each["verdict"], each["why"], each["gapSeconds"], each["stops"], each["flags"])
        for each in json.loads(run.stdout)["applications"]
        if each["name"] != manifests.DATABASE
    }
    return {copy: by_namespace[copy.namespace] for copy in copies}


def _start_drain(orchestrator, copies, *flags):
    common = ("--ignore-daemonsets", "--timeout", DRAIN_TIMEOUT, "--yes")
    return orchestrator.start("drain", *_nodes(copies), *common, *flags)


def _finish(command, process):
    exit_code = process.wait(COMMAND_TIMEOUT_S)
    return Run(exit_code, (command.home / "stdout").read_text(), command.stderr)


def _changed_objects(client, recorder, copies):
    recorder.catch_up()
    nodes = [node for node in client.get("/api/v1/nodes")["items"] if node["spec"].get("unschedulable")]
    pods = {pod.name for copy in copies for pod in recorder.history(copy.namespace).events}
    return [node["metadata"]["name"] for node in nodes] + sorted(pods)


def _wait_for_drains(client, recorder, copies, kubectls, process):
    """Wait for both tools. Meanwhile, change each workload when its time has come."""
    unchanged = [copy for copy in copies if copy.workload.change]
    blocked_nodes = {copy.node for copy in copies if copy.workload.blocks_kubectl}

    def apply_change(copy):
        path = f"/apis/apps/v1/namespaces/{copy.namespace}/deployments/{copy.workload.name}"
        client.patch(path, manifests.change(copy.workload))
        unchanged.remove(copy)

    def kubectl_is_done(node):
        kubectl = kubectls[node]
        exit_code = kubectl.started[0].poll()
        assert exit_code in {None, 0}, f"kubectl drain {node} failed:\n{kubectl.stderr}"
        return exit_code == 0 or (node in blocked_nodes and "disruption budget" in kubectl.stderr)

    def all_are_done():
        for copy in list(unchanged):
            history = recorder.history(copy.namespace)
            is_due = history.has_ready_replacement if copy.workload.changes_late else history.events
            if is_due:
                apply_change(copy)
        if process and process.poll() is None:
            return False
        return all(map(kubectl_is_done, kubectls))

    client.wait("the drains", all_are_done, timeout_s=COMMAND_TIMEOUT_S)
    for kubectl in kubectls.values():
        kubectl.end()
    for copy in list(unchanged):  # their drains were blocked, and the checks expect the final number of replicas
        apply_change(copy)


def _outcomes_after_recovery(client, recorder, copies):
    """Return the outcomes at a moment when no pod is terminating and every workload that can recover has recovered."""
    outcomes = {}

    def is_stable(outcome):
        pods, workload = outcome.history.final, outcome.copy.workload
        if any(pod.terminating for pod in pods):
            return False
        if not workload.recovers:
            return True
        return len(pods) == workload.final_replicas and all(pod.ready for pod in pods)

    def all_are_stable():
        outcomes.update({copy: Outcome(copy, recorder.history(copy.namespace)) for copy in copies})
        return all(map(is_stable, outcomes.values()))

    recorder.catch_up()
    with suppress(LabError):  # the checks report the workloads that did not recover
        client.wait("the workloads to recover", all_are_stable, timeout_s=RECOVERY_TIMEOUT_S, pause_s=0.2)
    return outcomes


def _running_after_uncordon(client, recorder, copies):
    """Uncordon as an unattended run does: only after a complete drain. Return the running applications of each copy."""
    occupied = {pod.node for copy in copies for pod in recorder.pods(copy.namespace)}
    cordoned = set(_nodes(copy for copy in copies if copy.drained_nodes & occupied))
    for node in set(_nodes(copies)) - cordoned:
        client.patch(f"/api/v1/nodes/{node}", {"spec": {"unschedulable": False}})

    def running(copy):
        return {pod.labels.get("app") for pod in recorder.pods(copy.namespace) if pod.serves({}) and not pod.is_rival}

    def has_settled(copy):
        workload = copy.workload
        if copy.drained_nodes & cordoned or not workload.recovers_after_uncordon or not workload.final_replicas:
            return True
        return len(running(copy)) == 1 + bool(workload.database)

    with suppress(LabError):  # the checks report the workloads that did not return
        client.wait("the workloads to return", lambda: all(map(has_settled, copies)), timeout_s=RECOVERY_TIMEOUT_S)
    return {copy: running(copy) for copy in copies}
