"""The step between a cordon and a drain that lets the node's Jobs finish: `--wait-for-jobs`."""

from __future__ import annotations

from collections import defaultdict
from typing import TYPE_CHECKING

from orchestrator.accepting import accept_flag
from orchestrator.engine.actions import Wait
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
from orchestrator.errors import GoalNotReached
from orchestrator.maintenance.drain.rules.classification import runs_job
from orchestrator.maintenance.drain.rules.params import AT_RISK
from orchestrator.maintenance.poll import poll_until_resolved
from orchestrator.messages import suggest
from orchestrator.messages.text import elapsed, names
from orchestrator.output.text import count, short_duration

if TYPE_CHECKING:
    from collections.abc import Iterable, Mapping, Sequence

    from orchestrator.engine.actions import StepContext
    from orchestrator.kube.model import Pod
    from orchestrator.kube.protocols import KubeReader


def describe_jobs(pods: Iterable[Pod], now: float) -> dict[str, str]:
    """Return name -> description of the Jobs that run in `pods`, the oldest first. `now` is wall-clock time."""
    jobs: dict[str, list[Pod]] = defaultdict(list)
    for pod in sorted(pods, key=lambda pod: pod.created):
        if pod.controller and runs_job(pod):
            jobs[f"{pod.namespace}/{pod.controller.name}"].append(pod)
    return {job: f"{job} ({_details(own, now)})" for job, own in jobs.items()}


def _details(pods: Sequence[Pod], now: float) -> str:
    oldest = pods[0]
    details = [f"running for {short_duration(now - oldest.created)}"]
    if len(pods) > 1:
        details.insert(0, count(len(pods), "pod"))
    if oldest.waiting_reason:
        details.append(oldest.waiting_reason)
    return ", ".join(details)


class AwaitJobs(Wait):
    """`node.wait_for_jobs`: wait until no pod of a Job runs on the node."""

    name = "node.wait_for_jobs"
    label = "wait for Jobs"
    progress_label = "waiting for the Jobs on"

    class Params(StepParams, frozen=True):
        """Which Jobs are waited for. The timeout of the step says how long."""

        cordon: str  # the id of the step that makes the node unschedulable
        pod_selector: str = ""  # the drain's `--pod-selector`

    class Facts(StepFacts, frozen=True, kw_only=True):
        unschedulable: bool
        jobs: list[str]  # descriptions of the running Jobs

    def probe(self, reader: KubeReader, step: Step[Params]) -> Facts:
        node = reader.node(step.node)
        jobs = self._read_jobs(reader, step)
        return self.Facts(unschedulable=node.unschedulable, jobs=list(jobs.values()))

    def decide(self, facts: Facts, step: Step[Params], history: History) -> Decision:
        """Return Needed while a Job runs; Blocked if new Jobs can start on the node."""
        if not facts.jobs:
            return Done("no Jobs are running")
        jobs = facts.jobs
        what = f"{count(len(jobs), 'Job')} to finish within {elapsed(step.timeout_s or 0)}: {names(jobs)}"
        if not facts.unschedulable:
            remedy = f"resume the run, or cordon the node yourself: {suggest.orchestrator('cordon', step.node)}"
            why = f"{step.node} is not cordoned, so new Jobs could start on it"
            return Blocked(why, remedy, unblocked_by=step.params.cordon, preview_reason=what)
        return Needed(what, again=True)

    def watch(self, reader: KubeReader, step: Step[Params], facts: Facts, run: StepContext) -> None:
        """Poll until the Jobs finish. On timeout, raise an error that lists them."""
        jobs: dict[str, str] = {}  # from the latest poll, for the error

        def describe_wait() -> str:
            nonlocal jobs
            jobs = self._read_jobs(reader, step)
            return f"{count(len(jobs), 'Job')} to finish: {names(list(jobs.values()))}" if jobs else ""

        remaining_s = (run.deadline or 0.0) - run.clock.now()
        poll_until_resolved(run, describe_wait, remaining_s)
        if jobs:
            raise _timeout_error(step, jobs)

    def _read_jobs(self, reader: KubeReader, step: Step[Params]) -> dict[str, str]:
        return describe_jobs(reader.pods_on(step.node, step.params.pod_selector).pods, self.clock.wall())


def _timeout_error(step: Step[AwaitJobs.Params], jobs: Mapping[str, str]) -> GoalNotReached:
    late = f"{count(len(jobs), 'Job')} on {step.node} did not finish within {elapsed(step.timeout_s or 0)}"
    return GoalNotReached(
        "\n".join([f"{late}; no pod was evicted", *(f"  {description}" for description in jobs.values())]),
        remedy="resume to wait that long again; the node stays cordoned\n"
        "--wait-for-jobs 0 evicts the Jobs instead, and their work is lost",
        with_flags=("--wait-for-jobs 0", accept_flag(AT_RISK, ",".join(jobs))),
    )
