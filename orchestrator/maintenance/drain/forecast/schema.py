"""The document of `forecast`."""

from __future__ import annotations

from orchestrator.output.schema import Document, Shape


class PodForecastShape(Shape):
    """What happens to one pod."""

    name: str  # `namespace/name` of the pod, or of a PVC that no pod uses.
    node: str  # The node that the pod has to leave.
    verdict: str  # The same values as for the workload.
    why: str  # The reason, as text.
    given_up_seconds: float | None  # With `--lost`: when Kubernetes deletes the pod. Null if it never does.
    hangs: bool  # With `--lost`: no new pod runs until the node is back, or is fenced with `node lost`.
    returns: bool  # With `--lost`: the pod, or its new pod, runs on the node when the node is back.


class ApplicationForecastShape(Shape):
    """What happens to one workload."""

    namespace: str  # Its namespace.
    kind: str  # The kind of its controller, or `Pod`, or `PersistentVolumeClaim`.
    name: str  # Its name.
    verdict: str  # `lost` (data loss), `never` (blocked), `unknown`, `waits`, `down meanwhile`, `moves` or `stays`.
    why: str  # The reason, as text.
    remedy: str | None  # What would change the verdict.
    gap_seconds: float | None  # About how long each pod is unavailable. 0 if its replacement starts first.
    rounds: int | None  # How many rounds of evictions its PDB requires.
    stops: bool  # The command would stop because of this workload, before it changes anything.
    flags: list[str]  # The flags that would let the command continue. Some blockers have none.
    degraded: bool  # Despite `down meanwhile`, its other pods keep serving.
    data_paths: list[str]  # Where its pods lose emptyDir volumes that seem to hold data.
    changes_revision: bool  # One of its pods comes back with a newer template.
    drops_requests: bool  # It keeps serving, but a few requests may fail.
    manual_step: str | None  # What a person may have to do after its pods restart.
    pods: list[PodForecastShape]  # Its pods on the nodes.


class Forecast(Document):
    """The result of `forecast`."""

    event: str  # `drain`, `reboot`, `remove` or `lost`.
    nodes: list[str]  # The names of the nodes.
    stops: bool  # The command would stop before it changes anything. The exit code is 20 then.
    applications: list[ApplicationForecastShape]  # Workloads with pods or volumes on the nodes, the worst first.
    notes: list[str]  # Caveats, such as objects that could not be read.
