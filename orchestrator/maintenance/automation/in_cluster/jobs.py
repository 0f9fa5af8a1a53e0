"""Jobs that run a playbook: their retry policy, their result, and their logs."""

from __future__ import annotations

import re
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from typing import Any
from urllib.parse import quote

from orchestrator.cluster.connection import Connection
from orchestrator.errors import ApiError, BadUsage, Interrupted
from orchestrator.kube.objects import ApiObjects
from orchestrator.maintenance.automation.in_cluster.hints import for_operator
from orchestrator.maintenance.automation.in_cluster.pod import CONTAINER

#: The exit codes of a run that was told to stop or was killed, by SIGKILL or SIGTERM. It resumes in a new pod.
#: Source: containerd's CRI plugin reports 128 if a container could not start, and 255 after its node has restarted.
KILLED = (128, Interrupted.exit_code, 137, 143, 255)
#: Stands for the exit code if the Job controller gave up.
GAVE_UP = 1
#: How often a pod may be killed, as for lack of memory. Drains and preemptions do not count.
_BACKOFF_LIMIT = 6
#: Source: Kubernetes, `pkg/controller/job/pod_failure_policy.go`: the message of the Job's condition.
_EXIT_CODE = re.compile(r"failed with exit code (\d+)")
#: The prefix of lines that explain why a pod has not started.
POD_NOTE = "waiting for the pod: "
#: On a Job: the connection flags to put into suggested commands.
CONNECTION_ANNOTATION = "kube-orchestrator.io/connection"
POLL_S = 2.0
#: How long the API may be down before the watching stops. The Job continues anyway.
OUTAGE_S = 900.0


def job_spec(pod: Mapping[str, Any]) -> dict[str, Any]:
    """Return the spec of a Job whose run resumes if its pod is killed or drained, and is not retried if it fails."""
    # Source: Kubernetes, "Jobs": the first matching rule counts, and exit code 0 never matches.
    failed = {"containerName": CONTAINER, "operator": "NotIn", "values": list(KILLED)}
    rules = [
        {"action": "FailJob", "onExitCodes": failed},
        {"action": "Ignore", "onPodConditions": [{"type": "DisruptionTarget", "status": "True"}]},
    ]
    return {
        "backoffLimit": _BACKOFF_LIMIT,
        "podFailurePolicy": {"rules": rules},
        "podReplacementPolicy": "Failed",  # never two pods at a time
        "template": {
            "metadata": {"annotations": {"cluster-autoscaler.kubernetes.io/safe-to-evict": "false"}},
            "spec": pod,
        },
    }


@dataclass(frozen=True, slots=True)
class JobResult:
    """How a Job ended."""

    exit_code: int
    why: str = ""  # why the Job controller gave up


def job_result(job: Mapping[str, Any]) -> JobResult | None:
    """Return how a Job ended; None if it has not. Its pods are not needed for this, since they may be deleted."""
    for condition in job.get("status", {}).get("conditions") or ():
        if condition["status"] == "True" and condition["type"] == "Complete":
            return JobResult(exit_code=0)
        if condition["status"] == "True" and condition["type"] == "Failed":
            message = condition.get("message", "")
            code = _EXIT_CODE.search(message)
            return JobResult(int(code[1])) if code else JobResult(GAVE_UP, message)
    return None


class Jobs:
    """The Jobs of one namespace."""

    def __init__(self, cluster: Connection, namespace: str) -> None:
        self.namespace = namespace
        self.objects = ApiObjects(cluster.session, cluster.clock, cluster.sink)
        self.core_api_path = f"/api/v1/namespaces/{quote(namespace, safe='')}"
        self.jobs_path = f"/apis/batch/v1/namespaces/{quote(namespace, safe='')}/jobs"
        self._cluster = cluster

    def read(self, name: str) -> dict[str, Any] | None:
        """Return a Job; None if there is none."""
        return self.objects.get_or_none(f"{self.jobs_path}/{quote(name, safe='')}")

    def remove(self, job: Mapping[str, Any]) -> None:
        """Delete a Job and its pods."""
        self.objects.remove(f"{self.jobs_path}/{job['metadata']['name']}", job["metadata"]["uid"])

    def follow(self, name: str, show: Callable[[str], None], stopped: Callable[[], bool]) -> JobResult | None:
        """Show the lines of a Job's pods until it has ended. Return None if `stopped` came first."""
        clock = self._cluster.clock
        logs = _PodLogs(self, show)
        answered_at = clock.now()
        in_outage = False
        while not stopped():
            try:
                job = self.read(name)
                if job is None:
                    raise BadUsage(
                        f"Job {self.namespace}/{name} does not exist", remedy="check the context and the namespace"
                    )
                pods = self._pods_of(job)
                in_outage = False
                logs.show_new(job, pods)
            except ApiError as err:
                # During an outage, retry even a 403: a restarting API server has not loaded RBAC yet.
                may_recover = err.retryable or in_outage
                if clock.now() - answered_at > OUTAGE_S or not may_recover:
                    raise
                if not in_outage:
                    show(f"the Job continues, but its output is delayed: {err}")
                in_outage = True
            else:
                answered_at = clock.now()
                if result := job_result(job):
                    return result
            clock.sleep(POLL_S)
        return None

    def _pods_of(self, job: Mapping[str, Any]) -> Sequence[Mapping[str, Any]]:
        selector = f"batch.kubernetes.io/controller-uid={job['metadata']['uid']}"
        return self.objects.list_objects(f"{self.core_api_path}/pods", selector)


class _PodLogs:
    """Shows each line of a Job's pods once, and why a pod does not start."""

    def __init__(self, jobs: Jobs, show: Callable[[str], None]) -> None:
        self._jobs = jobs
        self._show = show
        self._shown_until: dict[str, str] = {}  # pod -> the timestamp of its last line
        self._last_note = ""

    def show_new(self, job: Mapping[str, Any], pods: Sequence[Mapping[str, Any]]) -> None:
        connection = (job["metadata"].get("annotations") or {}).get(CONNECTION_ANNOTATION, "")
        if not pods:
            warning_event = self._jobs.objects.newest_warning(self._jobs.namespace, job["metadata"]["uid"])
            self._note(warning_event)
        for pod in sorted(pods, key=lambda pod: pod["metadata"]["creationTimestamp"]):
            if pod["status"].get("phase") == "Pending":
                self._note(_why_pending(pod))
                continue
            with suppress(ApiError):  # its node is down
                self._show_lines(pod["metadata"]["name"], connection)

    def _note(self, why: str) -> None:
        if why and why != self._last_note:
            self._show(f"{POD_NOTE}{why}")
            self._last_note = why

    def _show_lines(self, pod: str, connection: str) -> None:
        # Source: the kubelet writes timestamps with all nine digits, so they sort as text.
        last_shown = self._shown_until.get(pod, "")
        query = {"container": CONTAINER, "timestamps": "true"}
        if last_shown:
            query["sinceTime"] = last_shown  # truncated to seconds, so some lines repeat and are filtered below
        log = self._jobs.objects.text(f"{self._jobs.core_api_path}/pods/{pod}/log", query)
        for line in log.split("\n"):  # not splitlines(): no timestamp follows a carriage return
            timestamp, _, raw_text = line.partition(" ")
            text = raw_text.rstrip("\r").rpartition("\r")[2]  # the final state of a progress bar
            has_timestamp = timestamp[:1].isdigit()
            if has_timestamp and timestamp > last_shown:
                # Suggested commands get the operator's connection flags instead of the pod's.
                self._show(for_operator(text, connection) if connection else text)
                self._shown_until[pod] = timestamp


def _why_pending(pod: Mapping[str, Any]) -> str:
    status = pod["status"]
    for container in status.get("containerStatuses") or ():
        if message := container["state"].get("waiting", {}).get("message"):
            return str(message)
    for condition in status.get("conditions") or ():
        if condition["type"] == "PodScheduled" and condition.get("message"):
            return str(condition["message"])
    return ""
