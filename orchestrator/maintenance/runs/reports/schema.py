"""Documents of `runs` and `runs show`."""

from __future__ import annotations

from orchestrator.output.schema import Document, Shape


class RunShape(Shape):
    """A run."""

    id: str  # The ID of the run, for `resume` and `undo`.
    #: `running`, `stopped`, `failed`, `finished`, `released` (undone) or `damaged`: see [runs](../concepts/runs.md).
    state: str
    started: str  # When the run started. For a damaged run: when its directory last changed.
    title: str  # What the run does. Empty for a damaged run.
    #: Only if the cluster or a later run is known to have [overtaken](../concepts/runs.md#old-runs) the run: how.
    superseded: str | None = None
    abandoned: bool | None = None  # Only if `abandon` has closed the stopped run: true.


class RunList(Document):
    """The result of `runs`."""

    runs: list[RunShape]  # The runs that this user started on this machine, newest first.


class RunWait(Shape):
    """Something that a step waited for."""

    why: str  # What the step waited for, as last seen.
    budget: str  # The PDB that blocked the eviction. Empty for other reasons.
    pods: list[str]  # Some of the pods that waited.
    count: int  # The highest number of pods that waited.
    start_s: float  # Seconds from the start of the run until the step first waited for this.
    took_s: float  # How long the step waited for this, in seconds. Separate periods are added up.
    #: The `kind` of a drain's [wait](#waiting), or `condition` for other steps. Empty for drains of earlier releases.
    kind: str = ""


class RunStep(Shape):
    """A step of a run."""

    id: str  # Unique in the run.
    action: str  # As in [Step](#step).
    state: str  # `pending`, `running`, `stopped`, `failed`, `finished`, or `skipped` if there was nothing to do.
    what: str  # The command of a playbook's step or of `node run`, or the name of a hook, else empty.
    result: str  # What the step found out, such as `a reboot is needed` or `passed: longhorn`, else empty.
    start_s: float | None  # Seconds from the start of the run to the start of the step. Null if the step did not start.
    took_s: float | None  # Seconds from the start of the step to its end. Null if it has not ended.
    error: str  # Why the step failed, else empty.
    waits: list[RunWait]  # What the step waited for, if it took 1 s or longer.


class RunVersion(Shape):
    """The version of a component before and after a run."""

    component: str  # `kubelet`, `kube-apiserver` or a package.
    before: str  # The version before the run, such as `v1.36.3`. Empty for a new package.
    after: str | None  # The version after the run. Null if the upgrade did not finish.


class RunNode(Shape):
    """A node of a run, with its steps."""

    name: str  # The name.
    versions: list[RunVersion]  # The versions of Kubernetes, for upgrades.
    packages: list[RunVersion]  # The packages, for updates of the operating system.
    steps: list[RunStep]  # The steps in the order of the plan.


class RunCommand(Shape):
    """A command that ran on a host."""

    host: str  # The host.
    words: list[str]  # The command and its arguments. Long ones are truncated. For a hook, the words of its name.
    start_s: float  # Seconds from the start of the run.
    took_s: float  # How long the command ran, in seconds.
    exit_code: int | None  # Null if the command did not exit.
    output: str  # The last 4,000 characters of the output. Empty if none was saved.


class RunPeriod(Shape):
    """A period in which a workload or PodDisruptionBudget had a certain number of Ready pods."""

    start_s: float  # Seconds from the start of the run.
    took_s: float  # How long it lasted, in seconds.
    ready: int  # The number of Ready pods.
    wanted: int  # The desired number.


class RunOutage(Shape):
    """A period in which the run could not reach the API server."""

    start_s: float  # Seconds from the start of the run.
    took_s: float  # Seconds until the run reached it again. Retries add a few seconds, and a hang up to a minute.


class RunShortage(Shape):
    """A workload or PodDisruptionBudget that had fewer Ready pods than desired."""

    kind: str  # `Deployment`, `StatefulSet`, `ReplicaSet` or `PodDisruptionBudget`.
    name: str  # The name.
    lowest: int  # The lowest number of ready pods.
    wanted: int  # The desired number at that time: its replicas, or the healthy pods that the PDB requires.
    below_s: float  # Seconds with fewer pods than that. Gaps in the watch do not count.
    before: bool  # Whether the number was already this low when the run began, and did not get lower.
    budget: str  # The name of the PDB that covers the workload. May be empty.
    periods: list[RunPeriod] = []  # When it had too few Ready pods.


class RunInterruption(Shape):
    """A period in which a run was stopped."""

    at: str  # When the run stopped. If its process was killed: the time of its last record.
    why: str  # Why the run stopped.
    resumed: str  # When the run was resumed.


class RunDetails(Shape):
    """Everything that is known about a run."""

    id: str  # The ID of the run, for `resume` and `undo`.
    title: str  # What the run does.
    state: str  # `running`, `stopped`, `failed`, `finished` or `released` (undone).
    #: The [exit code](exit-codes.md) of the command. Null while it runs, or if its process was killed.
    exit_code: int | None
    error: str  # Why the run failed or stopped. May be empty.
    remedy: str  # What to do about the error. May be empty.
    owner: str  # Who started the run: `user@host`, or `--owner`.
    machine: str  # The machine on which the run was started or last resumed.
    server: str  # The URL of the API server.
    context: str  # The context of the kubeconfig. May be empty.
    started: str  # When the run started.
    ended: str | None  # When the run ended or stopped. Null while it runs.
    took_s: float | None  # Seconds from start to end, including the time in which the run was stopped.
    interruptions: list[RunInterruption]  # When the run stopped and was resumed.
    #: The nodes in the order of the plan. For a playbook, these are its steps; for a rollout, its clusters.
    nodes: list[RunNode]
    #: Workloads and PDBs that had too few Ready pods during the run, worst first. Null if they were not watched.
    availability: list[RunShortage] | None
    #: Seconds in which not everything was watched, such as while the API server restarted. Null if nothing was.
    unwatched_s: float | None
    commands: list[RunCommand]  # The commands on hosts, in their order.
    runs: list[RunDetails]  # For a playbook: the runs of its commands. For a rollout: the local runs of its clusters.
    api_downtime: list[RunOutage] | None = None  # Outages of 2 s or more. Null if workloads were not watched.
    moved: list[str] = []  # The Deployments whose new pods were started before the old ones were evicted.


class RunReport(Document):
    """The result of `runs show RUN -o json`. Runs of version 0.1.0 have no `waits`."""

    run: RunDetails  # The run.
